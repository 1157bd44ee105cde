//! goosefs.v1.Users: journaled groups and disabled users.

mod holdings;

use crate::background::Services;
use crate::credentials::requester::{Requester, check_name};
use crate::require_principal;
use crate::responses::RpcResult;
use master_shared::error::Error;
use meta::{Op, Reject, UserOp};
use proto::admin as wire;
use proto::admin::users_server::Users;
use proto::convert::operation_id::from_admin;
use rpc::security::TlsMode;
use std::collections::BTreeMap;
use tonic::{Request, Response};
use types::{MAX_NAME_BYTES, Principal};

const USERS_PER_REQUEST_MAX: usize = 1_000;

pub struct UserService(pub Services);

#[tonic::async_trait]
impl Users for UserService {
    async fn change_group(&self, request: Request<wire::ChangeGroupRequest>) -> RpcResult<wire::ChangeGroupResponse> {
        let principal = require_principal(&request)?;
        self.check_superuser(&principal)?;
        let config = &self.0.shared().config;
        // Its members can create credentials, so the change needs the same proof as that does.
        if request.get_ref().group == config.supergroup && config.security.mode() != TlsMode::Off {
            Requester::direct(&self.0, &request).await?.check_superuser("change the supergroup")?;
        }
        let wire::ChangeGroupRequest { operation, group, users, remove } = request.into_inner();
        check_names(&group, &users)?;
        let op = match remove {
            false => UserOp::AddMembers { group, users },
            true if users.is_empty() => UserOp::RemoveGroup(group),
            true => UserOp::RemoveMembers { group, users },
        };
        self.0.handle.submit(&principal, operation.map(from_admin), Op::User(op)).await?;
        Ok(Response::new(wire::ChangeGroupResponse {}))
    }

    async fn list_groups(&self, request: Request<wire::ListGroupsRequest>) -> RpcResult<wire::ListGroupsResponse> {
        self.check_superuser(&*require_principal(&request)?)?;
        let table = self.0.handle.read(meta::user_table).await?;
        let mut members: BTreeMap<String, Vec<String>> =
            table.groups.into_iter().map(|name| (name, Vec::new())).collect();
        for (user, groups) in table.memberships {
            groups.into_iter().for_each(|group| members.entry(group).or_default().push(user.clone()));
        }
        let groups = members.into_iter().map(|(name, users)| wire::UserGroup { name, users }).collect();
        Ok(Response::new(wire::ListGroupsResponse { groups }))
    }

    async fn set_user_disabled(
        &self,
        request: Request<wire::SetUserDisabledRequest>,
    ) -> RpcResult<wire::SetUserDisabledResponse> {
        let principal = require_principal(&request)?;
        self.check_superuser(&principal)?;
        let wire::SetUserDisabledRequest { operation, user, disabled } = request.into_inner();
        check_name(&user)?;
        if disabled {
            self.check_dispensable(&user)?;
        }
        let op = if disabled { UserOp::Disable(user) } else { UserOp::Enable(user) };
        self.0.handle.submit(&principal, operation.map(from_admin), Op::User(op)).await?;
        Ok(Response::new(wire::SetUserDisabledResponse {}))
    }

    async fn describe_user(
        &self,
        request: Request<wire::DescribeUserRequest>,
    ) -> RpcResult<wire::DescribeUserResponse> {
        let principal = require_principal(&request)?;
        self.check_superuser(&principal)?;
        let user = request.into_inner().user;
        check_name(&user)?;
        let holdings = holdings::collect(&self.0.fs, &user).await?;
        let shared = self.0.shared();
        let groups = shared.groups.lookup(&user).await.to_vec();
        Ok(Response::new(wire::DescribeUserResponse {
            disabled: shared.groups.table().is_disabled(&user),
            superuser: shared.authority.superusers.contains(&user, &groups),
            groups,
            holdings: holdings.listed,
            omitted_holdings: holdings.omitted_count,
        }))
    }
}

impl UserService {
    /// Applies even while permissions are disabled, because a change outlasts that setting.
    fn check_superuser(&self, principal: &Principal) -> Result<(), Error> {
        let shared = self.0.shared();
        shared.must_lead()?;
        if shared.authority.superusers.contains(&principal.user, &principal.groups) {
            return Ok(());
        }
        Err(Reject::NotSuperuser { user: principal.user.clone(), what: "manage users and groups" }.into())
    }

    /// Protects the users that the settings name, so that no journaled change can lock the operators out.
    fn check_dispensable(&self, user: &str) -> Result<(), Error> {
        let shared = self.0.shared();
        let superusers = &shared.authority.superusers;
        let why = if superusers.is_listed(user, &[]) {
            "remove the name from goosefs.security.superusers first"
        } else if user == superusers.account {
            "it is the account of the servers"
        } else if shared.config.nosasl && user == shared.config.nosasl_user {
            "every anonymous client and worker acts as that user"
        } else {
            return Ok(());
        };
        Err(Error::Refused(format!("{user} cannot be disabled: {why}")))
    }
}

/// Refuses the separators of `chown` and `setfacl`, which could not name such a group.
fn check_names(group: &str, users: &[String]) -> Result<(), Error> {
    if !(1..=MAX_NAME_BYTES).contains(&group.len()) || group.contains(char::is_control) || group.contains([':', ',']) {
        let why = format!("a group name has 1 to {MAX_NAME_BYTES} bytes, and no colon, comma or control character");
        return Err(Error::Invalid(why));
    }
    if users.len() > USERS_PER_REQUEST_MAX {
        return Err(Error::Invalid(format!("one request takes at most {USERS_PER_REQUEST_MAX} users; split the list")));
    }
    users.iter().try_for_each(|user| check_name(user))
}
