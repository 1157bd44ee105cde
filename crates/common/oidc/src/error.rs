//! The reasons why a token is not accepted.

use types::ErrorKind;

#[derive(thiserror::Error, PartialEq, Eq, Debug)]
pub enum Error {
    #[error("the OIDC token is malformed, or its signature algorithm is not supported")]
    Malformed,
    #[error("the OIDC token's issuer {0:?} is not trusted; see goosefs.security.oidc.NAME.issuer on the masters")]
    UnknownIssuer(String),
    #[error("the OIDC token is not signed by a current key of its issuer; obtain a new one")]
    Signature,
    #[error("the OIDC token is meant for another service; request one with the audience {0:?}")]
    Audience(String),
    #[error("the OIDC token is not valid yet; check the clocks of its issuer and of the masters")]
    NotYetValid,
    #[error("the OIDC token has no usable claim {0:?}")]
    Claim(String),
    #[error("the OIDC token cannot be mapped to a user: {0}")]
    Unmapped(&'static str),
    #[error("the signing keys of the OIDC token's issuer are unavailable; the master's log has the cause")]
    KeysUnavailable,
    /// A source of keys cannot be read. Clients never see the text.
    #[error("{0}")]
    Source(String),
}

impl Error {
    pub fn kind(&self) -> ErrorKind {
        match self {
            Error::Malformed
            | Error::UnknownIssuer(_)
            | Error::Signature
            | Error::Audience(_)
            | Error::NotYetValid
            | Error::Claim(_)
            | Error::Unmapped(_) => ErrorKind::Unauthenticated,
            Error::KeysUnavailable | Error::Source(_) => ErrorKind::Unavailable,
        }
    }
}
