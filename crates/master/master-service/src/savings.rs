//! goosefs.v1.Savings: the savings report, recent activity, the usage of rate limits, and reads that no worker sees.

use super::require_principal;
use crate::background::Services;
use master_background::savings::{PERIOD_MAX, Report, Row};
use master_shared::config::prices::{FORMULA, Prices};
use master_shared::error::Error;
use proto::REPORTED_OPENS_MAX;
use proto::admin::savings_server::Savings;
use proto::admin::{
    ExpectedHitRatios, GetActivityReportRequest, GetActivityReportResponse, GetActivityRequest, GetActivityResponse,
    GetRatesRequest, GetRatesResponse, GetZonesRequest, GetZonesResponse, ReportFallbackRequest,
    ReportFallbackResponse, ReportOpensRequest, ReportOpensResponse, SavingsPrices, SavingsRequest, SavingsResponse,
    SavingsRow, ZoneRow,
};
use proto::convert::{operation_id, usage};
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::{Request, Response, Status};
use types::Usage;

const DEFAULT_PERIOD: Duration = Duration::from_secs(86_400);
/// Maximum mounts in one client report.
const MOUNTS_MAX: usize = 10_000;

type RpcResult<T> = Result<Response<T>, Status>;

pub struct SavingsService(pub Services);

#[tonic::async_trait]
impl Savings for SavingsService {
    async fn get_savings(&self, request: Request<SavingsRequest>) -> RpcResult<SavingsResponse> {
        require_principal(&request)?;
        self.0.shared().must_lead()?;
        let report = self.0.savings.report(period(request.get_ref().period_ms)?)?;
        let Report { from, to, prices, total, mut namespaces, cross_zone_bytes, advice } = report;
        if cross_zone_bytes > 0 {
            // This row makes the costs add up to the total.
            let usage = Usage::default();
            let estimate = prices.estimate_with_zones(&usage, cross_zone_bytes);
            namespaces.push(Row { path: Usage::CROSS_ZONE.to_owned(), usage, estimate });
        }
        let Prices { currency, get_per_1000, list_per_1000, traffic_per_gib, cache_per_gib_month, .. } = prices;
        Ok(Response::new(SavingsResponse {
            from_unix_ms: from.0,
            to_unix_ms: to.0,
            total: Some(row(total)),
            namespaces: namespaces.into_iter().map(row).collect(),
            prices: Some(SavingsPrices { currency, get_per_1000, list_per_1000, traffic_per_gib, cache_per_gib_month }),
            formula: FORMULA.map(str::to_owned).to_vec(),
            expected: advice.map(|it| ExpectedHitRatios { half: it.half, current: it.current, twice: it.double }),
        }))
    }

    async fn get_zones(&self, request: Request<GetZonesRequest>) -> RpcResult<GetZonesResponse> {
        require_principal(&request)?;
        let shared = self.0.shared();
        shared.must_lead()?;
        let Report { prices, cross_zone_bytes, .. } = self.0.savings.report(period(request.get_ref().period_ms)?)?;
        Ok(Response::new(GetZonesResponse {
            zones: zone_rows(shared),
            caches_per_zone: shared.config.caches_per_zone,
            cross_zone_bytes,
            price_per_gib: prices.cross_zone_per_gib,
            cost: prices.cross_zone_cost(cross_zone_bytes),
            currency: prices.currency,
        }))
    }

    async fn get_rates(&self, request: Request<GetRatesRequest>) -> RpcResult<GetRatesResponse> {
        require_principal(&request)?;
        self.0.shared().must_lead()?;
        Ok(Response::new(GetRatesResponse { rates: self.0.shared().rates.report() }))
    }

    async fn get_activity(&self, request: Request<GetActivityRequest>) -> RpcResult<GetActivityResponse> {
        let request = request.map(|request| GetActivityReportRequest { period_ms: request.period_ms });
        Ok(self.get_activity_report(request).await?.map(|report| report.activity.unwrap_or_default()))
    }

    async fn get_activity_report(
        &self,
        request: Request<GetActivityReportRequest>,
    ) -> RpcResult<GetActivityReportResponse> {
        let caller = self.0.shared().authority.caller(&*require_principal(&request)?);
        self.0.shared().must_lead()?;
        let services = self.0.clone();
        let period_ms = request.get_ref().period_ms;
        // Adding up a full history takes milliseconds.
        let report = tokio::task::spawn_blocking(move || crate::activity::report(&services, &caller, period_ms));
        Ok(Response::new(report.await.map_err(|error| Status::internal(error.to_string()))??))
    }

    async fn report_fallback(&self, request: Request<ReportFallbackRequest>) -> RpcResult<ReportFallbackResponse> {
        let user = require_principal(&request)?.user.clone();
        self.0.shared().must_lead()?;
        let ReportFallbackRequest { operation, mounts } = request.into_inner();
        if mounts.len() > MOUNTS_MAX {
            let message = format!("a report of {} mounts exceeds the limit of {MOUNTS_MAX}; split it", mounts.len());
            return Err(Error::Invalid(message).into());
        }
        self.0.savings.ledger.add_fallback(self.0.shared(), &user, operation.map(operation_id::from_admin), &mounts);
        Ok(Response::new(ReportFallbackResponse {}))
    }

    async fn report_opens(&self, request: Request<ReportOpensRequest>) -> RpcResult<ReportOpensResponse> {
        let principal = require_principal(&request)?;
        self.0.shared().must_lead()?;
        let request = request.into_inner();
        let count: usize = request.opens.iter().map(|hits| hits.containers.len().max(1)).sum();
        if count > REPORTED_OPENS_MAX {
            let message = format!("a report of {count} opens exceeds the limit of {REPORTED_OPENS_MAX}; split it");
            return Err(Error::Invalid(message).into());
        }
        Ok(Response::new(ReportOpensResponse { trees: self.0.jobs.report_opens(&principal, &request).await }))
    }
}

fn period(period_ms: u64) -> Result<Duration, Error> {
    let period = if period_ms == 0 { DEFAULT_PERIOD } else { Duration::from_millis(period_ms) };
    if period > PERIOD_MAX {
        return Err(Error::Invalid("the history covers 366 days; choose a shorter period".to_owned()));
    }
    Ok(period)
}

/// Sums the live workers of each zone. A zone whose workers are all lost has an empty row.
fn zone_rows(shared: &master_shared::Shared) -> Vec<ZoneRow> {
    let registry = shared.registry.lock();
    if registry.list().all(|worker| worker.zone().is_none()) {
        return Vec::new();
    }
    let mut rows = BTreeMap::new();
    for worker in registry.list() {
        let name = worker.zone().unwrap_or_default();
        let row = rows.entry(name).or_insert_with(|| ZoneRow { name: name.to_owned(), ..ZoneRow::default() });
        if registry.is_live(worker.id) {
            row.workers.push(worker.address());
            row.capacity_bytes += worker.capacity_bytes();
            row.used_bytes += worker.used_bytes();
        }
    }
    rows.into_values().collect()
}

fn row(Row { path, usage, estimate }: Row) -> SavingsRow {
    SavingsRow {
        path,
        usage: Some(usage::to_wire(usage)),
        cost_without_cache: estimate.without_cache,
        cost_with_cache: estimate.with_cache,
        cache_cost: estimate.cache,
        saved: estimate.saved(),
    }
}
