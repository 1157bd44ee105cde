//! Verifies the read grants that clients present, with the key from the leader's last heartbeat response.

use proto::internal::{GrantIssuer, ResolveResponse};
use rpc::{GrantKey, SessionKey};
use std::time::Duration;
use tokio::time::Instant;
use types::{Principal, UserTable};

/// The leader's key, and a reading of its clock. The clocks of the two hosts need not agree.
pub(super) struct GrantVerifier {
    key: GrantKey,
    leader_time: Duration,
    /// A moment before the leader read `leader_time`. A slow response therefore makes grants seem older, never newer.
    requested_at: Instant,
}

pub(super) struct ValidGrant {
    pub file: ResolveResponse,
    pub remaining: Duration,
}

impl GrantVerifier {
    pub fn new(issuer: &GrantIssuer, session: &SessionKey, requested_at: Instant) -> Option<GrantVerifier> {
        let key = GrantKey::unseal(&issuer.sealed_key, session)?;
        Some(GrantVerifier { key, leader_time: Duration::from_millis(issuer.now_ms), requested_at })
    }

    /// Returns the content of a grant that was issued to `reader` and has not expired.
    pub fn verify(&self, signed: &[u8], reader: &Principal, users: &UserTable) -> Option<ValidGrant> {
        let grant = self.key.verify(signed, reader, users)?;
        let file = grant.file?;
        let lifetime = Duration::from_millis(file.right_valid_ms.into());
        let leader_now = self.leader_time + self.requested_at.elapsed();
        let age = leader_now.saturating_sub(Duration::from_millis(grant.issued_ms));
        Some(ValidGrant { file, remaining: lifetime.checked_sub(age)? })
    }
}
