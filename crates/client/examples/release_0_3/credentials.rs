//! Identities, tokens and revocations.

use client::{CallerIdentity, DelegationToken, FileSystem, Result, Revocation, RevokedCertificate, TokenInfo};
use std::fmt::Debug;
use std::time::Duration;
use types::{Secret, UnixMs};

extensible_structs! {
    CallerIdentity: Clone, Eq, Debug {
        user: String, groups: Vec<String>, is_superuser: bool, role: Option<String>, credential: Option<String>,
        expires: Option<UnixMs>,
    }
    TokenInfo: Clone, Eq, Debug {
        id: String, user: String, creator: String, created: UnixMs, expires: UnixMs, state: String,
        renewer: Option<String>,
    }
    Revocation: Clone, Eq, Debug, Default { serial: String, name: String, expires: Option<UnixMs>, force: bool }
    RevokedCertificate: Clone, Eq, Debug { serial: String, name: String, revoked: UnixMs }
    DelegationToken: Clone, Debug {
        token: Secret, id: u64, owner: String, renewer: String, real_user: String, issued: UnixMs, expires: UnixMs,
        max_expires: UnixMs,
    }
}

functions! {
    impl FileSystem {
        fn as_user_in_groups(self: &Self, user: &str, groups: &[String]) -> FileSystem;
        async fn identity(self: &Self) -> Result<CallerIdentity>;
        async fn create_token(self: &Self, user: Option<&str>, lifetime: Duration) -> Result<(Secret, TokenInfo)>;
        async fn tokens(self: &Self, user: Option<&str>) -> Result<Vec<TokenInfo>>;
        async fn revoke_token(self: &Self, id: &str) -> Result<()>;
        async fn revoke_certificate(self: &Self, revocation: Revocation) -> Result<()>;
        async fn revoked_certificates(self: &Self) -> Result<Vec<RevokedCertificate>>;
        async fn delegation_token(self: &Self, renewer: &str) -> Result<DelegationToken>;
        async fn renew_delegation_token(self: &Self, token: &Secret) -> Result<UnixMs>;
        async fn cancel_delegation_token(self: &Self, token: &Secret) -> Result<()>;
    }
}
