//! goosefs.v1.Credentials: tokens and revoked certificates.

pub mod delegation;
pub mod requester;

use crate::authentication::token_text::{SECRET_BYTES, TokenText};
use crate::authentication::tokens::TokenState;
use crate::background::Services;
use master_shared::error::Error;
use meta::{CredentialOp, Read, RevokedCertificate, StoreError, Token, TokenId};
use proto::admin as wire;
use proto::admin::credentials_server::Credentials;
use requester::{Requester, check_name};
use std::time::Duration;
use tonic::{Request, Response, Status};
use types::UnixMs;

/// The tokens in one response. They fit even with the longest names.
pub const PAGE_TOKENS: usize = 1_000;
const USER_LIFETIME_DAYS_MAX: u64 = 365;
const SUPERUSER_LIFETIME_DAYS_MAX: u64 = 3650;
const DAY_MS: u64 = 86_400_000;
/// RFC 5280 allows 40 digits, which some CAs exceed.
const SERIAL_DIGITS_MAX: usize = 64;

type RpcResult<T> = Result<Response<T>, Status>;

pub struct CredentialService(pub Services);

#[tonic::async_trait]
impl Credentials for CredentialService {
    async fn create_token(&self, request: Request<wire::CreateTokenRequest>) -> RpcResult<wire::CreateTokenResponse> {
        let requester = Requester::direct(&self.0, &request).await?;
        let wire::CreateTokenRequest { id, secret, user, lifetime_ms } = request.into_inner();
        let user = user.as_deref().unwrap_or(requester.user());
        requester.check_manages(user)?;
        let days_max = if requester.is_superuser() { SUPERUSER_LIFETIME_DAYS_MAX } else { USER_LIFETIME_DAYS_MAX };
        if !(1..=days_max * DAY_MS).contains(&lifetime_ms) {
            return Err(Error::Invalid(format!("the lifetime must be positive and at most {days_max} days")).into());
        }
        let secret = <[u8; SECRET_BYTES]>::try_from(&secret[..])
            .map_err(|_| Error::Invalid(format!("a token's secret consists of {SECRET_BYTES} random bytes")))?;
        let text = TokenText::new(self.0.key.group_id(), TokenId(id), &secret);
        let token = requester.new_token(&text, user, requester.limit_lifetime(Duration::from_millis(lifetime_ms)))?;
        requester.submit(CredentialOp::CreateToken(Box::new(token))).await?;
        // After a retry, the record is that of the first attempt.
        let (token, shared) = (stored_token(&self.0, text.id).await?, self.0.shared());
        let info = shared.read_any(|read| describe_token(read, &token, shared.clock.unix()))?;
        Ok(Response::new(wire::CreateTokenResponse { token: text.expose(), info: Some(info) }))
    }

    async fn list_tokens(&self, request: Request<wire::ListTokensRequest>) -> RpcResult<wire::ListTokensResponse> {
        let requester = Requester::direct(&self.0, &request).await?;
        let wire::ListTokensRequest { user, cursor } = request.into_inner();
        let user = user.as_deref().or_else(|| (!requester.is_superuser()).then(|| requester.user()));
        user.map_or(Ok(()), |user| requester.check_manages(user))?;
        let now = self.0.shared().clock.unix();
        Ok(Response::new(self.0.handle.read(|read| token_page(read, TokenId(cursor), user, now)).await?))
    }

    async fn revoke_token(&self, request: Request<wire::RevokeTokenRequest>) -> RpcResult<wire::RevokeTokenResponse> {
        let requester = Requester::direct(&self.0, &request).await?;
        let id = TokenId::parse(&request.get_ref().id).ok_or_else(|| {
            Error::Invalid("a token's id has 16 hexadecimal digits; see `goosefs token ls`".to_owned())
        })?;
        requester.check_manages(&stored_token(&self.0, id).await?.user)?;
        requester.submit(CredentialOp::RevokeToken(id)).await?;
        Ok(Response::new(wire::RevokeTokenResponse {}))
    }

    async fn revoke_certificate(
        &self,
        request: Request<wire::RevokeCertificateRequest>,
    ) -> RpcResult<wire::RevokeCertificateResponse> {
        let requester = Requester::direct(&self.0, &request).await?;
        requester.check_superuser("revoke a certificate")?;
        let wire::RevokeCertificateRequest { serial, name, expires_unix_ms, force } = request.into_inner();
        check_serial(&serial)?;
        self.check_unused_by_masters(&serial, force).await?;
        // The name is only a label, so an odd one must not prevent the revocation.
        let name = if check_name(&name).is_ok() { name } else { String::new() };
        let (revoked, expires) = (self.0.shared().clock.unix(), expires_unix_ms.map(UnixMs));
        requester
            .submit(CredentialOp::RevokeCertificate(RevokedCertificate { serial, name, revoked, expires }))
            .await?;
        Ok(Response::new(wire::RevokeCertificateResponse {}))
    }

    async fn list_revoked_certificates(
        &self,
        request: Request<wire::ListRevokedCertificatesRequest>,
    ) -> RpcResult<wire::ListRevokedCertificatesResponse> {
        Requester::direct(&self.0, &request).await?.check_superuser("list the revoked certificates")?;
        let describe = |it: RevokedCertificate| wire::RevokedCertificate {
            serial: it.serial,
            name: it.name,
            revoked_unix_ms: it.revoked.0,
        };
        let certificates = self.0.handle.read(meta::revoked_certificates).await?.into_iter().map(describe).collect();
        Ok(Response::new(wire::ListRevokedCertificatesResponse { certificates }))
    }
}

impl CredentialService {
    async fn check_unused_by_masters(&self, serial: &str, force: bool) -> Result<(), Error> {
        let shared = self.0.shared();
        let why = if self.own_serial().await.is_some_and(|own| own == serial) {
            "the leading master; give every master a new certificate first"
        } else if !force && shared.master_certificates.lock().is_in_use(serial, shared.clock.monotonic()) {
            "another master; replace it there and wait 10 s, or pass --force to cut that master off"
        } else {
            return Ok(());
        };
        Err(Error::Refused(format!("the certificate {serial} is in use by {why}")))
    }

    async fn own_serial(&self) -> Option<String> {
        let path = self.0.shared().config.security.config().certificate?.certificate;
        let pem = tokio::fs::read_to_string(path).await.ok()?;
        Some(pki::Certificate::from_pem(pem.trim_start_matches('\u{feff}').as_bytes()).ok()?.serial)
    }
}

pub fn describe_token(read: &dyn Read, token: &Token, now: UnixMs) -> Result<wire::TokenInfo, StoreError> {
    Ok(wire::TokenInfo {
        id: token.id.to_string(),
        user: token.user.clone(),
        creator: token.creator.clone(),
        created_unix_ms: token.created.0,
        expires_unix_ms: token.expires.0,
        state: TokenState::of(read, token, now)?.name().to_owned(),
        renewer: token.delegation.as_ref().map(|delegation| delegation.renewer.clone()),
    })
}

fn token_page(
    read: &dyn Read,
    first: TokenId,
    user: Option<&str>,
    now: UnixMs,
) -> Result<wire::ListTokensResponse, StoreError> {
    let page = meta::tokens(read, first, PAGE_TOKENS + 1)?;
    let selected = page.iter().take(PAGE_TOKENS).filter(|token| user.is_none_or(|user| user == token.user));
    let tokens = selected.map(|token| describe_token(read, token, now)).collect::<Result<_, _>>()?;
    Ok(wire::ListTokensResponse { tokens, next: page.get(PAGE_TOKENS).map(|token| token.id.0) })
}

async fn stored_token(services: &Services, id: TokenId) -> Result<Token, Error> {
    let token = services.handle.read(|read| meta::token(read, id)).await?;
    token.ok_or_else(|| Error::NotFound(format!("there is no token {id}; see `goosefs token ls`")))
}

/// Accepts only the form in which credentials carry a serial number, because any other would never match.
fn check_serial(serial: &str) -> Result<(), Error> {
    let is_hex = serial.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    if is_hex && (1..=SERIAL_DIGITS_MAX).contains(&serial.len()) && (serial == "0" || !serial.starts_with('0')) {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "a serial number has up to {SERIAL_DIGITS_MAX} lower-case hexadecimal digits and no leading zero"
    )))
}
