//! goosefs.v1.Upgrades: shows and ends the hold on the feature level.

use super::require_principal;
use crate::background::Services;
use master_shared::Shared;
use master_shared::error::Error;
use meta::{MAX_FEATURE_LEVEL, Op, RaiseRules};
use proto::admin::upgrades_server::Upgrades;
use proto::admin::{FinalizeUpgradeRequest, FinalizeUpgradeResponse, GetUpgradeRequest, GetUpgradeResponse};
use tonic::{Request, Response, Status};

type RpcResult<T> = Result<Response<T>, Status>;

pub struct UpgradeService(pub Services);

#[tonic::async_trait]
impl Upgrades for UpgradeService {
    async fn get_upgrade(&self, request: Request<GetUpgradeRequest>) -> RpcResult<GetUpgradeResponse> {
        require_principal(&request)?;
        let shared = self.0.shared();
        shared.must_lead()?;
        let feature_level = shared.feature_level();
        let is_held = shared.level_hold().is_some_and(|hold| hold.max(feature_level) < MAX_FEATURE_LEVEL);
        Ok(Response::new(GetUpgradeResponse { feature_level, supported_feature_level: MAX_FEATURE_LEVEL, is_held }))
    }

    async fn finalize_upgrade(&self, request: Request<FinalizeUpgradeRequest>) -> RpcResult<FinalizeUpgradeResponse> {
        let principal = require_principal(&request)?;
        self.0.fs.caller(&principal).check_superuser("finalize an upgrade").map_err(Error::from)?;
        let shared = self.0.shared();
        shared.must_lead()?;
        if shared.feature_level() < MAX_FEATURE_LEVEL {
            check_masters(shared)?;
            self.0.handle.submit(&principal, None, Op::RaiseRules(RaiseRules { version: MAX_FEATURE_LEVEL })).await?;
            tracing::info!(level = MAX_FEATURE_LEVEL, user = %principal.user, "upgrade finalized");
        }
        Ok(Response::new(FinalizeUpgradeResponse { feature_level: MAX_FEATURE_LEVEL }))
    }
}

/// Fails unless every master supports this release's level. A master that is down may be in the middle of a rollback,
/// so its last announcement does not count.
fn check_masters(shared: &Shared) -> Result<(), Error> {
    let outdated = format!("does not support feature level {MAX_FEATURE_LEVEL}; upgrade it first");
    if shared.level_limit() < MAX_FEATURE_LEVEL {
        return Err(Error::Refused(format!("a master that is registered in ZooKeeper {outdated}")));
    }
    let group = shared.group();
    let Some(members) = &group.members else { return Ok(()) };
    for (id, member) in members.iter().filter(|(id, _)| Some(*id) != group.own_id) {
        let is_active = group.followers.iter().any(|follower| follower.id == id && follower.active);
        let obstacle = match group.peers.get(&id).filter(|_| is_active) {
            None => "is unavailable; start or remove it first",
            Some(peer) if peer.rules < MAX_FEATURE_LEVEL => outdated.as_str(),
            Some(_) => continue,
        };
        return Err(Error::Refused(format!("the master {} {obstacle}", member.address)));
    }
    Ok(())
}
