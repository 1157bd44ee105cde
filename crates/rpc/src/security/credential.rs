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
}

/// A verified credential, without its secret.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Credential {
    pub kind: CredentialKind,
    /// A certificate's serial number, a token's id or a Kerberos principal.
    pub id: String,
    pub role: Role,
    /// The holder's user name.
    pub name: String,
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
        };
        let (id, role, name) = (self.id.clone(), self.role.to_string(), self.name.clone());
        wire::Credential { kind: kind.into(), id, role, name, expires_unix_ms: self.expires.0 }
    }

    pub fn from_wire(message: wire::Credential) -> Result<Credential, Status> {
        let unknown = || unauthenticated("this kind of credential is unknown here; upgrade the server");
        let kind = match message.kind() {
            wire::credential::Kind::Certificate => CredentialKind::Certificate,
            wire::credential::Kind::Token => CredentialKind::Token,
            wire::credential::Kind::DelegationToken => CredentialKind::DelegationToken,
            wire::credential::Kind::Kerberos => CredentialKind::Kerberos,
            wire::credential::Kind::Unknown => return Err(unknown()),
        };
        let role = Role::from_name(&message.role).ok_or_else(unknown)?;
        Ok(Credential { kind, id: message.id, role, name: message.name, expires: UnixMs(message.expires_unix_ms) })
    }
}

impl fmt::Display for Credential {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            CredentialKind::Certificate => "certificate",
            CredentialKind::Token => "token",
            CredentialKind::DelegationToken => "delegation token",
            CredentialKind::Kerberos => "Kerberos ticket of",
        };
        write!(out, "{kind} {}", self.id)
    }
}

/// The identity of a connection that has passed a [`super::Gate`].
#[derive(Debug)]
pub struct Authenticated {
    pub credential: Credential,
    pub(crate) subject: Subject,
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

    /// Fails once the identity has ended. The error is transient, because the client may have a new credential.
    pub(crate) fn check_live(&self) -> Result<(), Status> {
        self.ended.get().map_or(Ok(()), |why| Err(crate::status(ErrorKind::Unavailable, why.clone())))
    }
}

/// Returns the identity of the connection on which a request arrived, or `None` for a plaintext connection.
pub fn authenticated(extensions: &http::Extensions) -> Option<&Arc<Authenticated>> {
    extensions.get()
}
