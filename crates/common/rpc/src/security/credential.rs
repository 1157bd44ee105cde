//! Verified credentials, and the identity of an authenticated connection.

use super::{format_time, unauthenticated};
use crate::auth::assertion::Subject;
use pki::Role;
use proto::internal as wire;
use rustls::pki_types::CertificateDer;
use std::fmt;
use std::sync::{Arc, OnceLock};
use tonic::Status;
use types::{ErrorKind, UnixMs};

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum CredentialKind {
    Certificate,
    Token,
    DelegationToken,
    Kerberos,
    Oidc,
}

/// A verified credential, without its secret.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Credential {
    pub kind: CredentialKind,
    /// A certificate's serial number, a token's id, a Kerberos principal or an OIDC subject.
    pub id: String,
    pub role: Role,
    /// The holder's user name.
    pub name: String,
    /// The holder's groups according to an OIDC token. Empty for other kinds.
    pub groups: Vec<String>,
    pub expires: UnixMs,
}

impl Credential {
    pub fn check_expiry(&self, now: UnixMs) -> Result<(), Status> {
        if now < self.expires {
            return Ok(());
        }
        Err(unauthenticated(format!("the {self} expired at {}; obtain a new one", format_time(self.expires))))
    }

    pub fn to_wire(&self) -> wire::Credential {
        let kind = match self.kind {
            CredentialKind::Certificate => wire::credential::Kind::Certificate,
            CredentialKind::Token => wire::credential::Kind::Token,
            CredentialKind::DelegationToken => wire::credential::Kind::DelegationToken,
            CredentialKind::Kerberos => wire::credential::Kind::Kerberos,
            CredentialKind::Oidc => wire::credential::Kind::Oidc,
        };
        let (id, role, name) = (self.id.clone(), self.role.to_string(), self.name.clone());
        wire::Credential {
            kind: kind.into(),
            id,
            role,
            name,
            groups: self.groups.clone(),
            expires_unix_ms: self.expires.0,
        }
    }

    pub fn from_wire(message: wire::Credential) -> Result<Credential, Status> {
        let unknown = || unauthenticated("this kind of credential is unknown here; upgrade the server");
        let kind = match message.kind() {
            wire::credential::Kind::Certificate => CredentialKind::Certificate,
            wire::credential::Kind::Token => CredentialKind::Token,
            wire::credential::Kind::DelegationToken => CredentialKind::DelegationToken,
            wire::credential::Kind::Kerberos => CredentialKind::Kerberos,
            wire::credential::Kind::Oidc => CredentialKind::Oidc,
            wire::credential::Kind::Unknown => return Err(unknown()),
        };
        let role = Role::from_name(&message.role).ok_or_else(unknown)?;
        Ok(Credential {
            kind,
            id: message.id,
            role,
            name: message.name,
            groups: message.groups,
            expires: UnixMs(message.expires_unix_ms),
        })
    }
}

impl fmt::Display for Credential {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            CredentialKind::Certificate => "certificate",
            CredentialKind::Token => "token",
            CredentialKind::DelegationToken => "delegation token",
            CredentialKind::Kerberos => "Kerberos ticket of",
            CredentialKind::Oidc => "OIDC token of",
        };
        write!(out, "{kind} {}", self.id)
    }
}

/// The identity of a connection that has passed a [`super::Gate`].
#[derive(Debug)]
pub struct Authenticated {
    pub credential: Credential,
    /// The subject that the client has requested.
    pub(super) subject: Subject,
    /// Empty unless the client logged in with its certificate.
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) has_ticket: bool,
    /// The reason why the identity has ended.
    pub(super) ended: OnceLock<String>,
}

impl Authenticated {
    /// Returns the user that the connection acts as.
    pub fn user(&self) -> &str {
        &self.subject.user
    }

    /// Returns whether the connection acts as another user than the holder of its credential.
    pub fn is_impersonating(&self) -> bool {
        self.credential.role != Role::Master && self.subject.user != self.credential.name
    }

    pub fn asserts_groups(&self) -> bool {
        self.subject.groups.is_some()
    }

    /// Returns the subject for permission checks. The groups of an OIDC token apply like asserted ones, but do not
    /// entitle its holder to assert others.
    pub(crate) fn effective_subject(&self) -> Subject {
        let mut subject = self.subject.clone();
        if self.credential.kind == CredentialKind::Oidc && !self.is_impersonating() && !self.asserts_groups() {
            subject.groups = Some(self.credential.groups.clone());
        }
        subject
    }

    /// Fails once the identity has ended. The error is transient, because the client may have a new credential.
    pub(crate) fn check_live(&self) -> Result<(), Status> {
        self.ended.get().map_or(Ok(()), |why| Err(crate::status(ErrorKind::Unavailable, why.clone())))
    }
}

/// Returns the identity of the connection on which a request arrived, or `None` for a plaintext connection.
pub fn authenticated(extensions: &http::Extensions) -> Option<&Arc<Authenticated>> {
    extensions.get()
}
