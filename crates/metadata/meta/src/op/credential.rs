//! Creates, renews and revokes tokens, and revokes certificates.
//!
//! An entry that adds a record also deletes the outdated ones of its kind, so no background task is needed. The limits
//! keep that scan short. From feature level 23, [`indexed`] replaces the scans and the limits of tokens.
//!
//! Expiry is judged by the time in the operation. Below feature level 21 the namespace's wall time never decreases, so
//! one wrong clock would make every later credential look expired.

mod indexed;

use crate::credentials::*;
use crate::op::NOTHING;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::{Family, StoreError};
use crate::suspended::clear_marker;
use crate::token_index;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use types::UnixMs;

const LIVE_TOKENS_MAX: usize = 20_000;
const LIVE_TOKENS_PER_USER_MAX: usize = 2_000;
/// Expired and revoked tokens are kept only so that a refusal can name its cause.
const ENDED_TOKENS_MAX: usize = 2_000;
/// All of them fit in one response.
const REVOKED_CERTIFICATES_MAX: usize = 10_000;
/// How long a record outlives its credential.
const RETENTION_MS: i64 = 7 * 86_400_000;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &CredentialOp) -> Outcome {
    match op {
        CredentialOp::CreateToken(new) => create(step, new),
        CredentialOp::RenewToken { id, expires } => renew(step, *id, *expires),
        CredentialOp::RevokeToken(id) => {
            if let Some(token) = token(step.read(), *id)? {
                mark_revoked(step, token)?;
            }
            revoke_descendants(step, Revocable::Token(*id))
        }
        CredentialOp::RevokeCertificate(certificate) => revoke_certificate(step, certificate),
    }
}

fn create(step: &mut Step<'_, '_>, new: &Token) -> Outcome {
    match token(step.read(), new.id)? {
        Some(old) if old.hash == new.hash && old.user == new.user => return NOTHING,
        Some(_) => return Err(Reject::Refused(format!("the token id {} is taken; try again", new.id)).into()),
        None => {}
    }
    // A revocation may have been committed since the leader checked the caller.
    let has_valid_parent = match &new.parent {
        Some(Revocable::Token(id)) => token(step.read(), *id)?.is_some_and(|parent| parent.is_live(new.created)),
        Some(Revocable::Certificate(serial)) => revoked_certificate(step.read(), serial)?.is_none(),
        None => true,
    };
    if !has_valid_parent {
        return Err(Reject::Refused("the caller's own credential has expired or was revoked".to_owned()).into());
    }
    if token_index::exists(step) {
        return indexed::create(step, new);
    }
    let (live, ended): (Vec<_>, Vec<_>) = all_tokens(step.read())?.into_iter().partition(|it| it.is_live(new.created));
    check_limits(&new.user, &live)?;
    for id in outdated(&ended, new.created) {
        step.txn.delete(Family::State, token_key(id));
        clear_marker(step, &token_key(id))?;
    }
    step.txn.put(Family::State, token_key(new.id), new);
    NOTHING
}

fn check_limits(user: &str, live: &[Token]) -> Result<(), Reject> {
    let (holder, limit) = if live.iter().filter(|token| token.user == user).count() >= LIVE_TOKENS_PER_USER_MAX {
        (user, LIVE_TOKENS_PER_USER_MAX)
    } else if live.len() >= LIVE_TOKENS_MAX {
        ("the cluster", LIVE_TOKENS_MAX)
    } else {
        return Ok(());
    };
    Err(too_many_tokens(holder, limit))
}

fn too_many_tokens(holder: &str, limit: impl std::fmt::Display) -> Reject {
    Reject::Refused(format!("{holder} already has {limit} tokens; see `goosefs token ls`, and revoke some"))
}

/// Selects the ended tokens whose records are no longer kept.
fn outdated(ended: &[Token], now: UnixMs) -> Vec<TokenId> {
    let mut ends: Vec<_> = ended.iter().map(|token| (token.revoked.unwrap_or(token.expires), token.id)).collect();
    ends.sort_by_key(|end| Reverse(*end));
    let kept = ends.partition_point(|(end, _)| !is_long_past(*end, now)).min(ENDED_TOKENS_MAX);
    ends[kept..].iter().map(|(_, id)| *id).collect()
}

fn is_long_past(time: UnixMs, now: UnixMs) -> bool {
    now.0.saturating_sub(time.0) > RETENTION_MS
}

fn renew(step: &mut Step<'_, '_>, id: TokenId, expires: UnixMs) -> Outcome {
    let live = token(step.read(), id)?.filter(|token| token.revoked.is_none());
    let mut token = live.ok_or_else(|| Reject::Refused(format!("the token {id} has expired or was revoked")))?;
    token.expires = expires.max(token.expires).min(token.max_expires());
    step.txn.put(Family::State, token_key(id), &token);
    NOTHING
}

fn revoke_certificate(step: &mut Step<'_, '_>, new: &RevokedCertificate) -> Outcome {
    let is_outdated = |old: &RevokedCertificate| old.expires.is_some_and(|expires| is_long_past(expires, new.revoked));
    let (outdated, kept): (Vec<_>, Vec<_>) = revoked_certificates(step.read())?.into_iter().partition(is_outdated);
    let record = match kept.iter().find(|old| old.serial == new.serial) {
        // Two CAs may use the same serial number, so a repetition never shortens a revocation.
        Some(old) => RevokedCertificate { expires: old.expires.zip(new.expires).map(|(a, b)| a.max(b)), ..old.clone() },
        None if kept.len() < REVOKED_CERTIFICATES_MAX => new.clone(),
        None => {
            let reason = format!("{REVOKED_CERTIFICATES_MAX} certificates are already revoked; replace the CA instead");
            return Err(Reject::Refused(reason).into());
        }
    };
    outdated.iter().for_each(|old| step.txn.delete(Family::State, revoked_key(&old.serial)));
    step.txn.put(Family::State, revoked_key(&record.serial), &record);
    revoke_descendants(step, Revocable::Certificate(record.serial))
}

fn revoke_descendants(step: &mut Step<'_, '_>, ancestor: Revocable) -> Outcome {
    if token_index::exists(step) {
        return indexed::revoke_descendants(step, ancestor);
    }
    let mut children = BTreeMap::<Revocable, Vec<Token>>::new();
    for token in all_tokens(step.read())? {
        if let Some(parent) = token.parent.clone() {
            children.entry(parent).or_default().push(token);
        }
    }
    let mut parents = vec![ancestor];
    while let Some(parent) = parents.pop() {
        for child in children.remove(&parent).unwrap_or_default() {
            parents.push(Revocable::Token(child.id));
            mark_revoked(step, child)?;
        }
    }
    NOTHING
}

fn mark_revoked(step: &mut Step<'_, '_>, mut token: Token) -> Result<(), StoreError> {
    token.revoked.get_or_insert(step.wall);
    step.txn.put(Family::State, token_key(token.id), &token);
    clear_marker(step, &token_key(token.id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::credentials::new_token;

    #[test]
    fn live_tokens_are_limited_per_user_and_per_cluster() {
        let all: Vec<Token> = (0..).take(LIVE_TOKENS_MAX).map(|id| new_token(id, None)).collect();
        for (user, limit) in [("ann", LIVE_TOKENS_PER_USER_MAX), ("bob", LIVE_TOKENS_MAX)] {
            assert!(check_limits(user, &all[..limit - 1]).is_ok());
            assert!(check_limits(user, &all[..limit]).is_err());
        }
    }

    #[test]
    fn only_the_most_recently_ended_tokens_are_kept() {
        let mut ended: Vec<Token> = (0..).take(ENDED_TOKENS_MAX + 1).map(|id| new_token(id, None)).collect();
        ended[7].revoked = Some(UnixMs(1));
        assert_eq!(outdated(&ended, ended[0].expires), [TokenId(7)]);
    }
}
