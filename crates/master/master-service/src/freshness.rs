//! goosefs.v1.DataFreshness, and the official RPCs for active sync and consistency checks.

use super::access_keys::describe_key;
use super::credentials::requester::Requester;
use super::credentials::{PAGE_TOKENS, describe_token};
use super::{path, require_principal};
use crate::background::Services;
use futures::stream;
use master_background::active_sync::{ConsistencyCheck, Inconsistency, SyncStatus};
use master_fs::mounts::name;
use master_fs::{FileSystem, Freshness};
use master_shared::error::Error;
use meta::{ActiveSyncOp, Difference, FreshnessOp, Op, Read, StoreError, Ttl, TtlOp};
use proto::admin::data_freshness_server::DataFreshness;
use proto::admin::{self as wire, TtlAction};
use proto::convert::freshness;
use proto::convert::operation_id::from_admin;
use proto::grpc::file::{CheckConsistencyPResponse, SyncPointInfo, SyncPointStatus};
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};
use types::{GfsPath, InodeId, Principal, UnixMs};

/// Maximum rules in one response. With the longest paths, the response stays below the message limit.
const TTL_PAGE: usize = 500;
/// Maximum bytes of paths in a CheckConsistency response. Official clients refuse messages of 4 MiB.
const INCONSISTENT_BYTES_MAX: usize = 2 << 20;

type RpcResult<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl DataFreshness for Services {
    async fn set_freshness(
        &self,
        request: Request<wire::SetFreshnessRequest>,
    ) -> RpcResult<wire::SetFreshnessResponse> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        self.require_superuser(&principal, "change a namespace")?;
        if request.name.trim_matches('/').is_empty() {
            let message = "the freshness of the root store is a setting: goosefs.master.mount.table.root.freshness";
            return Err(Error::Invalid(message.to_owned()).into());
        }
        let op =
            FreshnessOp::SetPolicy { name: name(&request.name)?, policy: freshness::from_wire(request.max_age_ms) };
        self.submit(&principal, None, Op::Freshness(op)).await?;
        Ok(Response::new(wire::SetFreshnessResponse {}))
    }

    async fn list_freshness(
        &self,
        request: Request<wire::ListFreshnessRequest>,
    ) -> RpcResult<wire::ListFreshnessResponse> {
        require_principal(&request)?;
        let describe = |mount: meta::Mount| wire::NamespaceFreshness {
            path: mount.path.to_string(),
            max_age_ms: freshness::to_wire(self.freshness_policy(&mount)),
        };
        let namespaces = self.mounts().await?.into_iter().map(describe).collect();
        Ok(Response::new(wire::ListFreshnessResponse { namespaces }))
    }

    async fn list_suspended_rules(
        &self,
        request: Request<wire::ListSuspendedRulesRequest>,
    ) -> RpcResult<wire::ListSuspendedRulesResponse> {
        self.require_superuser(&*require_principal(&request)?, "list the suspended rules")?;
        let last = InodeId(request.get_ref().cursor);
        let mut page = self.handle.read(|read| suspended_page(read, last, self.shared().clock.unix())).await?;
        let has_tls = self.shared().config.security.mode() != rpc::security::TlsMode::Off;
        page.logins = has_tls && self.handle.read(meta::are_logins_suspended).await?;
        Ok(Response::new(page))
    }

    async fn resume_rules(&self, request: Request<wire::ResumeRulesRequest>) -> RpcResult<wire::ResumeRulesResponse> {
        let has_tls = self.shared().config.security.mode() != rpc::security::TlsMode::Off;
        if has_tls && !self.handle.read(meta::suspended_tokens).await?.is_empty() {
            Requester::direct(self, &request).await?.check_superuser("confirm restored tokens")?;
        }
        self.submit(&*require_principal(&request)?, None, Op::Freshness(FreshnessOp::ResumeRules)).await?;
        Ok(Response::new(wire::ResumeRulesResponse {}))
    }

    async fn add_sync_point(
        &self,
        request: Request<wire::AddSyncPointRequest>,
    ) -> RpcResult<wire::AddSyncPointResponse> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        let op = ActiveSyncOp::Start { path: path(Some(&request.path))?, prefetch: request.prefetch };
        self.active_sync.change_sync_point(&principal, request.operation.map(from_admin), op).await?;
        Ok(Response::new(wire::AddSyncPointResponse {}))
    }

    async fn list_sync_points(
        &self,
        request: Request<wire::ListSyncPointsRequest>,
    ) -> RpcResult<wire::ListSyncPointsResponse> {
        let points =
            self.active_sync.sync_points(&*require_principal(&request)?).await?.into_iter().map(|(point, status)| {
                wire::SyncPoint {
                    path: point.path.to_string(),
                    prefetch: point.prefetch,
                    synced_unix_ms: status.synced.map(|time| time.0),
                    lag_ms: u64::try_from(status.lag.as_millis()).unwrap_or(u64::MAX),
                    overdue: status.is_overdue(self.shared().config.active_sync_interval),
                    last_error: status.last_error.unwrap_or_default(),
                    polls: status.polls,
                    changes: status.changes,
                }
            });
        Ok(Response::new(wire::ListSyncPointsResponse { points: points.collect() }))
    }

    async fn compare_with_store(
        &self,
        request: Request<wire::CompareWithStoreRequest>,
    ) -> RpcResult<BoxStream<wire::CompareWithStoreResponse>> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        let mut check = ConsistencyCheck::new(self, &principal, path(Some(&request.path))?, request.repair).await?;
        check.set_concurrency(request.concurrency as usize);
        Ok(Response::new(Box::pin(stream::try_unfold(check, next_findings))))
    }

    async fn set_ttl(&self, request: Request<wire::SetTtlRequest>) -> RpcResult<wire::SetTtlResponse> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        let action = match TtlAction::try_from(request.action) {
            Ok(TtlAction::Free) => meta::TtlAction::Free,
            Ok(TtlAction::DeleteOnlyGoosefs) => meta::TtlAction::DeleteOnlyGoosefs,
            Ok(TtlAction::Delete) => meta::TtlAction::Delete,
            Err(_) => {
                return Err(Error::Invalid(format!("{} is not a TTL action; pass 0, 1 or 2", request.action)).into());
            }
        };
        let (path, operation) = (path(Some(&request.path))?, request.operation.map(from_admin));
        let prepared = self.prepare(&principal, operation, &path).await;
        let op = TtlOp::Set { path, ttl: request.ttl_ms.map(|lifetime_ms| Ttl { lifetime_ms, action }) };
        self.submit_after(prepared, &principal, operation, Op::Ttl(op)).await?;
        Ok(Response::new(wire::SetTtlResponse {}))
    }

    async fn get_ttl(&self, request: Request<wire::GetTtlRequest>) -> RpcResult<wire::GetTtlResponse> {
        let (principal, path) = (require_principal(&request)?, path(Some(&request.get_ref().path))?);
        self.status(&principal, &path, Freshness::Once).await?;
        let caller = self.caller(&principal);
        let resolved = self.handle.read(|read| meta::resolve(read, &caller, &path)).await?.map_err(Error::from)?;
        let rule = self.handle.read(|read| meta::effective_ttl(read, &resolved)).await?;
        Ok(Response::new(wire::GetTtlResponse { rule: rule.map(|(path, rule)| ttl_rule(&path, &rule)) }))
    }

    async fn list_ttls(&self, request: Request<wire::ListTtlsRequest>) -> RpcResult<wire::ListTtlsResponse> {
        self.caller(&*require_principal(&request)?).check_superuser("list all TTLs").map_err(Error::from)?;
        let last = InodeId(request.get_ref().cursor);
        Ok(Response::new(self.handle.read(|read| ttl_page(read, last, |_| Ok(true))).await?))
    }
}

async fn next_findings(
    mut check: ConsistencyCheck,
) -> Result<Option<(wire::CompareWithStoreResponse, ConsistencyCheck)>, Status> {
    let to_wire = |Inconsistency { path, difference, repaired }| {
        let change = match difference {
            Difference::NotLoaded | Difference::Added => "added",
            Difference::Changed => "changed",
            Difference::Deleted => "deleted",
        };
        wire::Inconsistency { path: path.to_string(), change: change.to_owned(), repaired }
    };
    let found = check.next().await?;
    Ok(found.map(|found| (wire::CompareWithStoreResponse { found: found.into_iter().map(to_wire).collect() }, check)))
}

fn suspended_page(read: &dyn Read, last: InodeId, now: UnixMs) -> Result<wire::ListSuspendedRulesResponse, StoreError> {
    if meta::count_suspended(read, 1)? == 0 {
        return Ok(wire::ListSuspendedRulesResponse::default());
    }
    let wire::ListTtlsResponse { rules: ttls, next } =
        ttl_page(read, last, |inode| meta::is_ttl_suspended(read, inode))?;
    let mut page = wire::ListSuspendedRulesResponse { ttls, next, ..Default::default() };
    if last == InodeId(0) {
        let tokens = meta::suspended_tokens(read)?;
        page.access_keys = meta::suspended_access_keys(read)?.into_iter().map(describe_key).collect();
        page.token_count = u64::try_from(tokens.len()).unwrap_or(u64::MAX);
        page.tokens =
            tokens.iter().take(PAGE_TOKENS).map(|it| describe_token(read, it, now)).collect::<Result<_, _>>()?;
    }
    Ok(page)
}

fn ttl_page(
    read: &dyn Read,
    last: InodeId,
    is_wanted: impl Fn(InodeId) -> Result<bool, StoreError>,
) -> Result<wire::ListTtlsResponse, StoreError> {
    let (page, mut rules) = (meta::ttl_rules(read, last, TTL_PAGE)?, Vec::new());
    for (inode, rule) in &page {
        if is_wanted(*inode)? {
            rules.extend(meta::by_inode(read, *inode)?.map(|status| ttl_rule(&status.spot.path, rule)));
        }
    }
    Ok(wire::ListTtlsResponse { rules, next: page.get(TTL_PAGE - 1).map(|(inode, _)| inode.0) })
}

fn ttl_rule(path: &GfsPath, rule: &meta::TtlRule) -> wire::TtlRule {
    let action = match rule.ttl.action {
        meta::TtlAction::Free => TtlAction::Free,
        meta::TtlAction::DeleteOnlyGoosefs => TtlAction::DeleteOnlyGoosefs,
        meta::TtlAction::Delete => TtlAction::Delete,
    };
    wire::TtlRule {
        path: path.to_string(),
        ttl_ms: rule.ttl.lifetime_ms,
        action: action.into(),
        user: rule.owner.user.to_string(),
    }
}

pub fn sync_point_info((point, status): (meta::SyncPoint, SyncStatus)) -> SyncPointInfo {
    let state = match (status.synced, status.last_error) {
        (Some(_), _) => SyncPointStatus::InitiallySynced,
        (None, None) => SyncPointStatus::Syncing,
        (None, Some(_)) => SyncPointStatus::NotInitiallySynced,
    };
    SyncPointInfo {
        sync_point_uri: Some(point.path.to_string()),
        sync_status: Some(state.into()),
        timestamp_sec: status.synced.map(|time| time.0 / 1000),
    }
}

/// Serves the official CheckConsistency, whose result must fit one message.
pub async fn inconsistent_paths(
    fs: &FileSystem,
    principal: &Principal,
    path: GfsPath,
) -> Result<CheckConsistencyPResponse, Error> {
    let mut check = ConsistencyCheck::new(fs, principal, path.clone(), false).await?;
    let (mut inconsistent_paths, mut bytes) = (Vec::new(), 0);
    while let Some(found) = check.next().await? {
        bytes += found.iter().map(|it| it.path.as_str().len()).sum::<usize>();
        if bytes > INCONSISTENT_BYTES_MAX {
            let message =
                format!("{path} has too many inconsistencies for one response; use `goosefs fs checkConsistency`");
            return Err(Error::Refused(message));
        }
        inconsistent_paths.extend(found.iter().map(|it| it.path.to_string()));
    }
    Ok(CheckConsistencyPResponse { inconsistent_paths })
}
