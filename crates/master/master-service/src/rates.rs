//! Keeps the leader's rate limits up to date, and serves the official RPCs for the cluster's limit.
//!
//! The official limit is on loads into the cache. Here it is the cluster's `store-bandwidth`, in bytes per second.

mod throttle;

pub use throttle::Throttle;

use super::require_principal;
use crate::audit_log::{Audited, Call};
use crate::background::Services;
use master_shared::Shared;
use master_shared::error::Error;
use meta::{Limit, LimitScope, Op, SetLimits};
use proto::grpc::block::{UpdateClusterRateLimitPRequest, UpdateClusterRateLimitPResponse};
use std::time::Duration;
use tonic::{Request, Response, Status};
use types::RateKind;
use ufs::RateKey;

/// Interval at which the leader looks for new and deleted namespaces. A change of a limit takes effect at once.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Enforces the limits on this master until the future is dropped.
pub(crate) async fn run(shared: &Shared) {
    let _guard = ClearOnDrop(shared);
    let mut loaded_at = None;
    loop {
        let applied = Some(shared.applied());
        if applied != loaded_at {
            match shared.load_rates() {
                Ok(()) => loaded_at = applied,
                Err(error) => tracing::warn!(%error, "cannot read the rate limits"),
            }
        }
        shared.sleep(RELOAD_INTERVAL).await;
    }
}

struct ClearOnDrop<'a>(&'a Shared);

impl Drop for ClearOnDrop<'_> {
    fn drop(&mut self) {
        self.0.rates.clear();
    }
}

/// Sets the cluster's limit. Zero or a negative value lifts it.
pub(crate) async fn update_cluster_limit(
    services: &Services,
    request: Request<UpdateClusterRateLimitPRequest>,
) -> Result<Response<UpdateClusterRateLimitPResponse>, Status> {
    let principal = require_principal(&request)?;
    services.fs.caller(&principal).check_superuser("set limits").map_err(Error::from)?;
    let Some(rate) = request.get_ref().rate_limit.filter(|rate| rate.is_finite()) else {
        return Err(Error::Invalid("set rateLimit to bytes per second, or to 0 for no limit".to_owned()).into());
    };
    let changes = vec![(Limit::StoreBandwidth, (rate > 0.0).then_some(rate.ceil() as u64))];
    let op = Op::SetLimits(SetLimits { scope: LimitScope::Cluster, changes });
    services.handle.submit(&principal, None, op).await?;
    services.shared().load_rates()?;
    Ok(Response::new(UpdateClusterRateLimitPResponse {}))
}

/// Returns the cluster's limit, or zero if there is none.
pub(crate) async fn cluster_limit(services: &Services) -> Result<f64, Error> {
    let limits = services.handle.read(meta::limits).await?;
    Ok(limits.get(&LimitScope::Cluster, Limit::StoreBandwidth).unwrap_or(0) as f64)
}

/// Returns a worker's share of the cluster's limit while all `worker_count` workers are busy.
pub(crate) fn worker_share(shared: &Shared, worker_count: usize) -> Option<f64> {
    let limiter = shared.rates.limits.get(RateKey { mount: None, kind: RateKind::StoreBandwidth })?;
    Some(limiter.per_second() as f64 / worker_count.max(1) as f64)
}

impl Audited<UpdateClusterRateLimitPResponse> for UpdateClusterRateLimitPRequest {
    fn describe(&self, call: &mut Call) {
        call.paths([""; 0]).text("rateLimit", &self.rate_limit().to_string());
    }
}
