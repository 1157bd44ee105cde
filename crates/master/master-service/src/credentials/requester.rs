//! Decides which callers may manage credentials.
//!
//! A token outlasts the settings under which it was created. These rules therefore hold in every TLS mode, and with
//! permissions disabled.

use crate::authentication::Authenticator;
use crate::authentication::token_text::TokenText;
use crate::background::Services;
use crate::require_principal;
use master_shared::error::Error;
use meta::{CredentialOp, Op, Revocable, Token, TokenId};
use rpc::security::{Authenticated, CredentialKind, Role, Verifier, authenticated};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Status};
use types::{Principal, UnixMs};

/// An authenticated user whose credential is valid now.
pub struct Requester<'a> {
    services: &'a Services,
    principal: Arc<Principal>,
    identity: Arc<Authenticated>,
}

impl<'a> Requester<'a> {
    /// Admits users, including proxy users and the holders of delegation tokens.
    pub async fn any<T>(services: &'a Services, request: &Request<T>) -> Result<Requester<'a>, Status> {
        let principal = require_principal(request)?;
        let identity = authenticated(request.extensions()).cloned().ok_or_else(|| {
            Status::permission_denied(
                "tokens and certificates are managed only over an authenticated TLS connection; set \
                 goosefs.security.tls.ca.file and a certificate or token",
            )
        })?;
        let credential = &identity.credential;
        if !matches!(credential.role, Role::User | Role::Master) {
            return Err(refusal(&format!("a {}", credential.role)));
        }
        services.shared().must_lead()?;
        // The connection's own check may be seconds old.
        credential.check_expiry(services.shared().clock.unix())?;
        Authenticator::new(services).check(credential).await?;
        Ok(Requester { services, principal, identity })
    }

    /// Admits only users who act as themselves, with a credential of their own.
    pub async fn direct<T>(services: &'a Services, request: &Request<T>) -> Result<Requester<'a>, Status> {
        let requester = Requester::any(services, request).await?.undelegated()?;
        if requester.identity.is_impersonating() {
            return Err(refusal("a connection that impersonates another user"));
        }
        Ok(requester)
    }

    pub fn undelegated(self) -> Result<Requester<'a>, Status> {
        if self.identity.credential.kind == CredentialKind::DelegationToken {
            return Err(refusal("a delegation token"));
        }
        Ok(self)
    }

    pub fn user(&self) -> &str {
        &self.principal.user
    }

    pub fn is_superuser(&self) -> bool {
        self.services.shared().authority.superusers.is_listed(self.user(), &self.principal.groups)
    }

    pub fn check_superuser(&self, action: &str) -> Result<(), Status> {
        if self.is_superuser() {
            return Ok(());
        }
        let user = self.user();
        Err(Status::permission_denied(format!(
            "only a superuser may {action}; {user} is not in goosefs.security.superusers"
        )))
    }

    pub fn check_manages(&self, user: &str) -> Result<(), Status> {
        if user == self.user() { Ok(()) } else { self.check_superuser("manage another user's tokens") }
    }

    /// Shortens the lifetime of a token that a Kerberos login creates, because the KDC cannot revoke it.
    pub fn limit_lifetime(&self, lifetime: Duration) -> Duration {
        let is_kerberos = self.identity.credential.kind == CredentialKind::Kerberos;
        if is_kerberos { lifetime.min(self.services.shared().config.kerberos_token_lifetime) } else { lifetime }
    }

    /// Builds the record of a new token. A token for the caller ends with the revocation of the caller's credential, so
    /// a thief cannot exchange a stolen credential for a lasting one.
    pub fn new_token(&self, text: &TokenText, user: &str, lifetime: Duration) -> Result<Token, Error> {
        check_name(user)?;
        let (credential, now) = (&self.identity.credential, self.services.shared().clock.unix());
        let expires = after(now, lifetime);
        let (parent, expires) = match credential.kind {
            CredentialKind::Certificate => (Some(Revocable::Certificate(credential.id.clone())), expires),
            CredentialKind::Token | CredentialKind::DelegationToken => {
                (TokenId::parse(&credential.id).map(Revocable::Token), expires.min(credential.expires))
            }
            CredentialKind::Kerberos => (None, expires),
            CredentialKind::Oidc if self.is_superuser() => (None, expires),
            // Even a short-lived token could create an access key, which would outlast the account at the issuer.
            CredentialKind::Oidc => {
                return Err(Error::Refused("an OIDC login cannot create tokens; ask a superuser for one".to_owned()));
            }
        };
        Ok(Token {
            id: text.id,
            hash: text.hash(),
            user: user.to_owned(),
            creator: credential.name.clone(),
            parent: parent.filter(|_| user == self.user()),
            created: now,
            expires,
            revoked: None,
            delegation: None,
        })
    }

    pub async fn submit(&self, op: CredentialOp) -> Result<(), Error> {
        self.services.handle.submit(&self.principal, None, Op::Credential(op)).await.map(drop)
    }
}

pub fn check_name(name: &str) -> Result<(), Error> {
    pki::check_holder_name(name).map_err(|error| Error::Invalid(error.to_string()))
}

pub fn after(start: UnixMs, duration: Duration) -> UnixMs {
    UnixMs(start.0.saturating_add(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)))
}

fn refusal(caller: &str) -> Status {
    Status::permission_denied(format!(
        "{caller} cannot create or manage credentials; log in with a user's own credential"
    ))
}
