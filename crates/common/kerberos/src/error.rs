//! Errors, and the cause and remedy of the library's status codes.

use std::path::PathBuf;
use types::ErrorKind;

#[derive(thiserror::Error, Debug)]
pub enum Error {
    #[error("cannot load the Kerberos library ({0}); install libgssapi-krb5-2 (Debian) or krb5-libs (Red Hat)")]
    Library(String),
    #[error("cannot read the keytab {}: {cause}", path.display())]
    Keytab { path: PathBuf, cause: std::io::Error },
    #[error("there is no Kerberos ticket ({0}); run kinit, or set goosefs.security.kerberos.client.keytab.file")]
    NoTicket(String),
    #[error("the Kerberos ticket has expired; run kinit, or set goosefs.security.kerberos.client.keytab.file")]
    Expired,
    #[error("the clocks of the client, the master and the KDC differ too much ({0}); synchronise them with NTP")]
    ClockSkew(String),
    #[error("cannot reach the KDC ({0}); check that it is running, and its address in krb5.conf")]
    KdcUnreachable(String),
    #[error(
        "the KDC does not know the master's principal ({0}); create it, or correct \
         goosefs.security.kerberos.server.principal or goosefs.security.kerberos.unified.instance.name"
    )]
    UnknownServer(String),
    #[error(
        "the client's keytab has no valid key for its principal ({0}); compare `klist -k` with \
         goosefs.security.kerberos.client.principal, and export the keytab again if the key has changed"
    )]
    ClientKey(String),
    #[error(
        "the master's keytab has no matching key ({0}); compare `klist -k` with \
         goosefs.security.kerberos.server.principal on the master and the client, and run kinit if the key has changed"
    )]
    ServerKey(String),
    #[error("the Kerberos login was made for another TLS connection; remove any proxy that terminates TLS")]
    WrongConnection,
    #[error("{0} cannot be used for a Kerberos login")]
    Unsupported(&'static str),
    #[error("the rule at {rule:?} is invalid: {why}")]
    BadRule { rule: String, why: String },
    #[error("the principal {principal:?} has no user name: {why}; check goosefs.security.auth_to_local on the masters")]
    Unmapped { principal: String, why: String },
    #[error("Kerberos failed: {}", .0.text)]
    Call(Failure),
    #[error("{0}")]
    Other(String),
}

/// The status of a failed GSS-API call.
#[derive(Debug)]
pub struct Failure {
    pub(crate) major: u32,
    pub(crate) minor: u32,
    pub(crate) text: String,
}

// Major statuses, from RFC 2744.
const NO_CREDENTIAL: u32 = 7 << 16;
const CREDENTIAL_EXPIRED: u32 = 11 << 16;
const FAILURE: u32 = 13 << 16;

// Minor statuses, from MIT's krb5.h. The offsets below 128 are the error codes of RFC 4120.
const BASE: u32 = 0x96c7_3a00;
const CLIENT_UNKNOWN: u32 = BASE + 6;
const SERVER_UNKNOWN: u32 = BASE + 7;
const PREAUTHENTICATION_FAILED: u32 = BASE + 24;
const BAD_INTEGRITY: u32 = BASE + 31;
const TICKET_EXPIRED: u32 = BASE + 32;
const NOT_YET_VALID: u32 = BASE + 33;
const NOT_US: u32 = BASE + 35;
const SKEW: u32 = BASE + 37;
const BAD_KEY_VERSION: u32 = BASE + 44;
const NO_KEY: u32 = BASE + 45;
const NOT_IN_CACHE: u32 = BASE + 141;
const PRINCIPAL_MISMATCH: u32 = BASE + 146;
const REPLY_SKEW: u32 = BASE + 148;
const REALM_UNKNOWN: u32 = BASE + 154;
const KDC_UNREACHABLE: u32 = BASE + 156;
const NOT_IN_KEYTAB: u32 = BASE + 181;
const NO_CACHE: u32 = BASE + 195;
const REALM_UNRESOLVED: u32 = BASE + 220;

impl Failure {
    /// Returns whether the minor status describes a failure better than the major one.
    pub(crate) fn is_specific(major: u32, minor: u32) -> bool {
        minor != 0 && matches!(major, NO_CREDENTIAL | FAILURE)
    }
}

/// The origin of the credential with which a call failed.
#[derive(Clone, Copy)]
pub(crate) enum Origin {
    TicketCache,
    ClientKeytab,
    ServerKeytab,
}

impl Error {
    /// Returns Unavailable if a retry may succeed, and otherwise Unauthenticated.
    pub fn kind(&self) -> ErrorKind {
        if matches!(self, Error::KdcUnreachable(_)) { ErrorKind::Unavailable } else { ErrorKind::Unauthenticated }
    }

    /// Replaces a known status with its cause and remedy.
    pub(crate) fn explain(self, origin: Origin) -> Error {
        let Error::Call(Failure { major, minor, text }) = self else { return self };
        let is_expired = major == CREDENTIAL_EXPIRED || minor == TICKET_EXPIRED;
        let is_missing =
            major == NO_CREDENTIAL || matches!(minor, NO_CACHE | NOT_IN_CACHE | NOT_IN_KEYTAB | PRINCIPAL_MISMATCH);
        match (origin, minor) {
            (_, SKEW | REPLY_SKEW | NOT_YET_VALID) => Error::ClockSkew(text),
            (_, KDC_UNREACHABLE | REALM_UNKNOWN | REALM_UNRESOLVED) => Error::KdcUnreachable(text),
            (_, SERVER_UNKNOWN) => Error::UnknownServer(text),
            (Origin::TicketCache | Origin::ClientKeytab, _) if is_expired => Error::Expired,
            // A client sends only a ticket that is valid by its own clock.
            (Origin::ServerKeytab, _) if is_expired => Error::ClockSkew(text),
            (Origin::TicketCache, _) if is_missing => Error::NoTicket(text),
            (Origin::ClientKeytab, CLIENT_UNKNOWN | PREAUTHENTICATION_FAILED | BAD_INTEGRITY) => Error::ClientKey(text),
            // The library's text would blame the empty in-memory cache.
            (Origin::ClientKeytab, _) if is_missing => Error::ClientKey("no entry matches".to_owned()),
            (Origin::ServerKeytab, NOT_US | BAD_KEY_VERSION | NO_KEY | BAD_INTEGRITY) => Error::ServerKey(text),
            (Origin::ServerKeytab, _) if is_missing => Error::ServerKey(text),
            _ => Error::Call(Failure { major, minor, text }),
        }
    }
}

impl From<Error> for tonic::Status {
    fn from(error: Error) -> tonic::Status {
        rpc::status(error.kind(), error.to_string())
    }
}
