//! goosefs.v1.Limits: sets limits, and lists them with their usage.

pub mod report;

use super::require_principal;
use crate::background::Services;
use master_shared::error::Error;
use meta::{Limit, LimitScope, Op, Reject, SetLimits};
use proto::admin::limits_server::Limits;
use proto::admin::{
    LimitChange, LimitScopeKind, ListLimitsRequest, ListLimitsResponse, SetLimitsRequest, SetLimitsResponse,
};
use proto::convert::operation_id;
use tonic::{Request, Response, Status};

const USER_NAME_BYTES_MAX: usize = 256;

type RpcResult<T> = Result<Response<T>, Status>;

pub struct LimitService(pub Services);

#[tonic::async_trait]
impl Limits for LimitService {
    async fn set_limits(&self, request: Request<SetLimitsRequest>) -> RpcResult<SetLimitsResponse> {
        let principal = require_principal(&request)?;
        self.0.fs.caller(&principal).check_superuser("set limits").map_err(Error::from)?;
        let request = request.into_inner();
        let scope = self.scope(request.scope(), &request.name).await?;
        let changes = request.changes.iter().map(parse_change).collect::<Result<_, Error>>()?;
        let operation = request.operation.map(operation_id::from_admin);
        self.0.handle.submit(&principal, operation, Op::SetLimits(SetLimits { scope, changes })).await?;
        self.0.shared().load_rates()?;
        self.0.shared().recount_unevictable().await?;
        Ok(Response::new(SetLimitsResponse {}))
    }

    async fn list_limits(&self, request: Request<ListLimitsRequest>) -> RpcResult<ListLimitsResponse> {
        let principal = require_principal(&request)?;
        let caller = self.0.fs.caller(&principal);
        let shared = self.0.shared();
        shared.recount_unevictable().await?;
        let rows = self.0.handle.read(|read| report::rows(shared, read, &caller)).await?;
        Ok(Response::new(ListLimitsResponse { rows }))
    }
}

impl LimitService {
    async fn scope(&self, kind: LimitScopeKind, name: &str) -> Result<LimitScope, Error> {
        match kind {
            LimitScopeKind::Unspecified => Err(Error::Invalid("name a user, a namespace or the cluster".to_owned())),
            LimitScopeKind::Cluster => Ok(LimitScope::Cluster),
            LimitScopeKind::DefaultUser => Ok(LimitScope::DefaultUser),
            LimitScopeKind::User if (1..=USER_NAME_BYTES_MAX).contains(&name.len()) => {
                Ok(LimitScope::User(name.to_owned()))
            }
            LimitScopeKind::User => Err(Error::Invalid(format!("a user name has 1 to {USER_NAME_BYTES_MAX} bytes"))),
            LimitScopeKind::Namespace => {
                let mounts = self.0.handle.read(meta::mounts).await?;
                let mount = mounts.iter().find(|mount| namespace_name(mount) == name || mount.path.as_str() == name);
                Ok(LimitScope::Namespace(mount.ok_or_else(|| Reject::NoNamespace(name.to_owned()))?.id))
            }
        }
    }
}

fn namespace_name(mount: &meta::Mount) -> &str {
    mount.path.names().next().unwrap_or("/")
}

fn parse_change(change: &LimitChange) -> Result<(Limit, Option<u64>), Error> {
    let limit = Limit::ALL.iter().find(|limit| limit.name() == change.limit);
    let limit = limit.ok_or_else(|| Error::Invalid(format!("the master knows no limit named {:?}", change.limit)))?;
    Ok((*limit, change.value))
}
