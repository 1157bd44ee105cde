//! goosefs.v1.Savings: the savings report, the usage of rate limits, and clients' reports of their fallback reads.

use super::require_principal;
use crate::background::Services;
use master_background::savings::{PERIOD_MAX, Report, Row};
use master_shared::config::prices::{FORMULA, Prices};
use master_shared::error::Error;
use proto::admin::savings_server::Savings;
use proto::admin::{
    ExpectedHitRatios, GetRatesRequest, GetRatesResponse, ReportFallbackRequest, ReportFallbackResponse, SavingsPrices,
    SavingsRequest, SavingsResponse, SavingsRow,
};
use proto::convert::{operation_id, usage};
use std::time::Duration;
use tonic::{Request, Response, Status};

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
        let period = match request.into_inner().period_ms {
            0 => DEFAULT_PERIOD,
            ms => Duration::from_millis(ms),
        };
        if period > PERIOD_MAX {
            return Err(Error::Invalid("the history covers 366 days; choose a shorter period".to_owned()).into());
        }
        let Report { from, to, prices, total, namespaces, advice } = self.0.savings.report(period)?;
        let Prices { currency, get_per_1000, list_per_1000, traffic_per_gib, cache_per_gib_month } = prices;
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

    async fn get_rates(&self, request: Request<GetRatesRequest>) -> RpcResult<GetRatesResponse> {
        require_principal(&request)?;
        self.0.shared().must_lead()?;
        Ok(Response::new(GetRatesResponse { rates: self.0.shared().rates.report() }))
    }

    async fn report_fallback(&self, request: Request<ReportFallbackRequest>) -> RpcResult<ReportFallbackResponse> {
        require_principal(&request)?;
        self.0.shared().must_lead()?;
        let ReportFallbackRequest { operation, mounts } = request.into_inner();
        if mounts.len() > MOUNTS_MAX {
            let message = format!("a report of {} mounts exceeds the limit of {MOUNTS_MAX}; split it", mounts.len());
            return Err(Error::Invalid(message).into());
        }
        self.0.savings.ledger.add_fallback(self.0.shared(), operation.map(operation_id::from_admin), &mounts);
        Ok(Response::new(ReportFallbackResponse {}))
    }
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
