//! MetricsMasterClientService: collects client metrics and serves the master's.

use super::require_principal;
use crate::background::Services;
use proto::grpc::MetricType;
use proto::grpc::metric::metrics_master_client_service_server::MetricsMasterClientService;
use proto::grpc::metric::*;
use tonic::{Request, Response, Status};
use types::{Activity, GfsPath};

/// The Hadoop client's counter of bytes that it read through the original connector.
const CONNECTOR_FALLBACK: &str = "BytesReadFallback";

pub struct ClientMetrics(pub Services);

#[tonic::async_trait]
impl MetricsMasterClientService for ClientMetrics {
    async fn metrics_heartbeat(
        &self,
        request: Request<MetricsHeartbeatPRequest>,
    ) -> Result<Response<MetricsHeartbeatPResponse>, Status> {
        self.0.shared().must_lead()?;
        let user = require_principal(&request).map(|principal| principal.user.clone()).unwrap_or_default();
        let options = request.into_inner().options.unwrap_or_default();
        for metric in options.client_metrics.iter().flat_map(|client| &client.metrics) {
            let is_counter = metric.metric_type == MetricType::Counter as i32;
            if let (true, Some(name), Some(value)) = (is_counter, &metric.name, metric.value) {
                self.0.shared().metrics.clients.add(name, value);
                if name == CONNECTOR_FALLBACK {
                    self.0.savings.ledger.add_connector_fallback(value as u64);
                    let activity = Activity { direct_bytes: value as u64, ..Activity::default() };
                    self.0.shared().record_activity(&user, &GfsPath::root(), activity);
                }
            }
        }
        Ok(Response::new(MetricsHeartbeatPResponse {}))
    }

    async fn get_metrics(&self, request: Request<GetMetricsPOptions>) -> Result<Response<GetMetricsPResponse>, Status> {
        require_principal(&request)?;
        self.0.shared().must_lead()?;
        let value = |(name, value)| {
            (
                name,
                MetricValue {
                    double_value: Some(value),
                    metric_type: Some(MetricType::Gauge as i32),
                    ..Default::default()
                },
            )
        };
        let metrics = crate::monitoring::values(&self.0).into_iter().map(value).collect();
        Ok(Response::new(GetMetricsPResponse { metrics }))
    }

    async fn clear_metrics(
        &self,
        request: Request<ClearMetricsPRequest>,
    ) -> Result<Response<ClearMetricsPResponse>, Status> {
        let requester = self.0.shared().authority.caller(&*require_principal(&request)?);
        requester.check_superuser("clear metrics").map_err(master_shared::error::Error::from)?;
        self.0.shared().metrics.clients.clear();
        Ok(Response::new(ClearMetricsPResponse {}))
    }
}
