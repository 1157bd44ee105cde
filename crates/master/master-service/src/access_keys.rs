//! goosefs.v1.AccessKeys: the access keys of the S3 gateway.

use super::require_principal;
use master_driver::Handle;
use master_shared::Shared;
use master_shared::error::Error;
use meta::{AccessKeyOp, Op};
use proto::admin::access_keys_server::AccessKeys;
use proto::admin::{
    AccessKey, CreateAccessKeyRequest, CreateAccessKeyResponse, ListAccessKeysRequest, ListAccessKeysResponse,
    ResolveAccessKeyRequest, ResolveAccessKeyResponse, RevokeAccessKeyRequest, RevokeAccessKeyResponse,
};
use proto::convert::operation_id;
use rpc::security::{CredentialKind, Role, authenticated};
use rpc::{ClusterKey, SessionKey, WorkerToken};
use std::ops::RangeInclusive;
use std::sync::Arc;
use tonic::{Extensions, Request, Response, Status};
use types::Secret;

const ID_CHARS: RangeInclusive<usize> = 16..=64;
const SECRET_CHARS: RangeInclusive<usize> = 32..=128;
const USER_BYTES_MAX: usize = 256;

type RpcResult<T> = Result<Response<T>, Status>;

pub struct AccessKeyService {
    pub handle: Handle,
    pub key: Arc<ClusterKey>,
}

#[tonic::async_trait]
impl AccessKeys for AccessKeyService {
    async fn create_access_key(&self, request: Request<CreateAccessKeyRequest>) -> RpcResult<CreateAccessKeyResponse> {
        let principal = require_principal(&request)?;
        let is_superuser = self.handle.shared.authority.superusers.is_listed(&principal.user, &principal.groups);
        // A key outlasts the TLS mode, so the rule for OIDC logins holds in every mode.
        let is_oidc = authenticated(request.extensions()).is_some_and(|it| it.credential.kind == CredentialKind::Oidc);
        let needs_own_credential = is_oidc || self.handle.shared.config.security.is_required();
        if needs_own_credential && !has_own_credential(request.extensions(), is_superuser) {
            let why = "an access key does not expire, so creating one needs the user's own certificate, token or Kerberos login";
            return Err(Status::permission_denied(why));
        }
        let CreateAccessKeyRequest { operation, id, user, secret } = request.into_inner();
        check_token("an access key id", &id, ID_CHARS)?;
        check_token("a secret access key", &secret, SECRET_CHARS)?;
        if user.is_empty() || user.len() > USER_BYTES_MAX || user.contains(char::is_control) {
            let message = format!("a user name has 1 to {USER_BYTES_MAX} bytes and no control characters");
            return Err(Error::Invalid(message).into());
        }
        if self.handle.shared.authority.caller(&principal).superuser {
            check_gateway_may_act_as(&self.handle.shared, &user).await?;
        }
        let secret = self.key.seal(secret.as_bytes(), &seal_context(&id, &user));
        let op = Op::AccessKey(AccessKeyOp::Create { id, user, secret });
        self.handle.submit(&principal, operation.map(operation_id::from_admin), op).await?;
        Ok(Response::new(CreateAccessKeyResponse {}))
    }

    async fn list_access_keys(&self, request: Request<ListAccessKeysRequest>) -> RpcResult<ListAccessKeysResponse> {
        let requester = self.handle.shared.authority.caller(&*require_principal(&request)?);
        let user = request.into_inner().user.or_else(|| (!requester.superuser).then(|| requester.user.to_string()));
        let mut keys = self.handle.read(meta::access_keys).await?;
        if let Some(user) = user {
            requester.check_manages_keys_of(&user).map_err(Error::from)?;
            keys.retain(|key| key.user == user);
        }
        Ok(Response::new(ListAccessKeysResponse { keys: keys.into_iter().map(describe_key).collect() }))
    }

    async fn revoke_access_key(&self, request: Request<RevokeAccessKeyRequest>) -> RpcResult<RevokeAccessKeyResponse> {
        let principal = require_principal(&request)?;
        let RevokeAccessKeyRequest { operation, id } = request.into_inner();
        check_token("an access key id", &id, ID_CHARS)?;
        let op = Op::AccessKey(AccessKeyOp::Revoke { id });
        self.handle.submit(&principal, operation.map(operation_id::from_admin), op).await?;
        Ok(Response::new(RevokeAccessKeyResponse {}))
    }

    async fn resolve_access_key(
        &self,
        request: Request<ResolveAccessKeyRequest>,
    ) -> RpcResult<ResolveAccessKeyResponse> {
        require_principal(&request)?;
        let ResolveAccessKeyRequest { challenge, sealed_id } = request.get_ref();
        let (session, id) =
            open_from_gateway(&self.handle.shared, &self.key, request.extensions(), challenge, sealed_id, b"")?;
        let id = id.expose_str().unwrap_or_default();
        let Some(key) = self.handle.read(|read| meta::access_key(read, id)).await? else {
            return Ok(Response::new(ResolveAccessKeyResponse::default()));
        };
        let is_disabled = self.handle.shared.groups.table().is_disabled(&key.user);
        if is_disabled || self.handle.read(|read| meta::is_access_key_suspended(read, id)).await? {
            return Ok(Response::new(ResolveAccessKeyResponse::default()));
        }
        let secret = self.key.open(&key.secret, &seal_context(id, &key.user)).map_err(|_| {
            Error::Refused(format!("the access key {id} was sealed with another cluster key; revoke and replace it"))
        })?;
        let sealed_secret = session.seal(secret.expose(), key.user.as_bytes()).into();
        Ok(Response::new(ResolveAccessKeyResponse { user: key.user, sealed_secret }))
    }
}

/// Returns whether a request comes from a gateway's certificate, and not on behalf of one of its users.
pub fn is_gateway(extensions: &Extensions) -> bool {
    authenticated(extensions)
        .is_some_and(|identity| identity.credential.role == Role::Gateway && !identity.is_impersonating())
}

fn has_own_credential(extensions: &Extensions, is_superuser: bool) -> bool {
    authenticated(extensions).is_some_and(|identity| {
        let is_sufficient = match identity.credential.kind {
            CredentialKind::Certificate | CredentialKind::Token | CredentialKind::Kerberos => true,
            CredentialKind::Oidc => is_superuser,
            CredentialKind::DelegationToken => false,
        };
        is_sufficient && !identity.is_impersonating()
    })
}

/// Opens a message that only gateways may send, and returns it with the key for the response. A gateway proves its role
/// with its certificate or, unless authentication is required, with the cluster's token.
pub fn open_from_gateway(
    shared: &Shared,
    key: &ClusterKey,
    extensions: &Extensions,
    challenge: &[u8],
    sealed: &[u8],
    context: &[u8],
) -> Result<(SessionKey, Secret), Status> {
    let is_required = shared.config.security.is_required();
    let by_certificate = is_gateway(extensions).then(|| WorkerToken::certified().gateway_session(challenge));
    let by_key = (!is_required).then(|| key.token().gateway_session(challenge));
    for session in by_certificate.into_iter().chain(by_key) {
        if let Ok(message) = session.open(sealed, context) {
            return Ok((session, message));
        }
    }
    Err(Status::permission_denied(match is_required {
        true => "the caller lacks a gateway certificate; check goosefs.security.tls.gateway.certificate.file",
        false => "the caller lacks this cluster's key; check goosefs.security.secret.key.file",
    }))
}

/// Refuses a key that could never be used.
async fn check_gateway_may_act_as(shared: &Shared, user: &str) -> Result<(), Error> {
    if shared.config.security.dials_tls() {
        let groups = shared.groups.lookup(user).await;
        if shared.authority.superusers.is_listed(user, &groups) {
            return Err(Error::Refused(format!(
                "{user:?} is a superuser, and the gateway of a secured cluster cannot act as one; name an ordinary user"
            )));
        }
    }
    Ok(())
}

pub fn describe_key(key: meta::AccessKey) -> AccessKey {
    AccessKey { id: key.id, user: key.user, created_unix_ms: key.created.0 }
}

/// Binds a sealed secret to its record, so that it cannot be moved to another user.
fn seal_context(id: &str, user: &str) -> Vec<u8> {
    format!("s3 access key {id} {user}").into_bytes()
}

fn check_token(label: &str, text: &str, length: RangeInclusive<usize>) -> Result<(), Error> {
    if length.contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Ok(());
    }
    Err(Error::Invalid(format!("{label} consists of {} to {} letters and digits", length.start(), length.end())))
}
