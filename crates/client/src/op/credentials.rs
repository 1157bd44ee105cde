//! Manages tokens and revokes certificates. Every call fails with Denied unless the client has authenticated as a user.

use crate::{FileSystem, Result};
use proto::admin as wire;
use rpc::SystemEntropy;
use std::time::Duration;
use types::{Entropy, Secret, UnixMs};

/// A token without its secret.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct TokenInfo {
    pub id: String,
    /// The user that the token authenticates.
    pub user: String,
    pub creator: String,
    pub created: UnixMs,
    pub expires: UnixMs,
    /// `valid`, `expired`, `revoked`, or `suspended` after a restore.
    pub state: String,
    /// Present for a delegation token. It is empty if the token cannot be renewed.
    pub renewer: Option<String>,
}

/// A certificate to revoke.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Revocation {
    /// The serial number in lower-case hexadecimal, without leading zeros.
    pub serial: String,
    /// The holder's name, if it is known.
    pub name: String,
    /// The certificate's expiry, after which the cluster may forget it.
    pub expires: Option<UnixMs>,
    /// Revokes the certificate even if a master other than the leader uses it.
    pub force: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct RevokedCertificate {
    pub serial: String,
    /// The holder's name. It is empty if the certificate was revoked by its serial number.
    pub name: String,
    pub revoked: UnixMs,
}

impl FileSystem {
    /// Creates a token for `user`, or for the caller. It expires no later than the caller's own token.
    ///
    /// Errors: Denied for another user except for superusers, Invalid, and Precondition at the limit on tokens.
    pub async fn create_token(&self, user: Option<&str>, lifetime: Duration) -> Result<(Secret, TokenInfo)> {
        let request = wire::CreateTokenRequest {
            id: SystemEntropy.next_u64(),
            secret: [(); 2].map(|()| SystemEntropy.next_u128().to_be_bytes()).concat().into(),
            user: user.map(str::to_owned),
            lifetime_ms: u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX),
        };
        let response = self.shared.master.call("create", "a token", request).await?;
        Ok((Secret::new(response.token), token_info(response.info.unwrap_or_default())))
    }

    /// Lists the tokens of `user`, or all that the caller may manage. Includes those that ended recently.
    pub async fn tokens(&self, user: Option<&str>) -> Result<Vec<TokenInfo>> {
        let (mut tokens, mut next) = (Vec::new(), Some(0));
        while let Some(cursor) = next {
            let request = wire::ListTokensRequest { user: user.map(str::to_owned), cursor };
            let page = self.shared.master.call("list", "tokens", request).await?;
            tokens.extend(page.tokens.into_iter().map(token_info));
            next = page.next;
        }
        Ok(tokens)
    }

    /// Revokes a token, and the tokens that its holder created for themselves with it. Errors: Denied, NotFound.
    pub async fn revoke_token(&self, id: &str) -> Result<()> {
        self.shared.master.call("revoke", "the token", wire::RevokeTokenRequest { id: id.to_owned() }).await.map(drop)
    }

    /// Revokes a certificate, and the tokens that its holder created for themselves with it.
    ///
    /// Errors: Denied except for superusers, and Precondition if a master uses the certificate.
    pub async fn revoke_certificate(&self, revocation: Revocation) -> Result<()> {
        let Revocation { serial, name, expires, force } = revocation;
        let request = wire::RevokeCertificateRequest { serial, name, expires_unix_ms: expires.map(|it| it.0), force };
        self.shared.master.call("revoke", "the certificate", request).await.map(drop)
    }

    /// Lists the revoked certificates. Errors: Denied except for superusers.
    pub async fn revoked_certificates(&self) -> Result<Vec<RevokedCertificate>> {
        let request = wire::ListRevokedCertificatesRequest {};
        let listed = self.shared.master.call("list", "revoked certificates", request).await?.certificates.into_iter();
        Ok(listed
            .map(|it| RevokedCertificate { serial: it.serial, name: it.name, revoked: UnixMs(it.revoked_unix_ms) })
            .collect())
    }
}

pub(super) fn token_info(message: wire::TokenInfo) -> TokenInfo {
    let wire::TokenInfo { id, user, creator, created_unix_ms, expires_unix_ms, state, renewer } = message;
    TokenInfo { id, user, creator, created: UnixMs(created_unix_ms), expires: UnixMs(expires_unix_ms), state, renewer }
}
