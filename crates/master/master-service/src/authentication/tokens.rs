//! Verifies tokens against the local state, so that a standby can do it too.
//!
//! A standby may lack a recent creation, renewal or confirmation. Only the leader gives a refusal that one of those
//! would reverse; a standby fails with `NotLeader`, and the client tries another master.

use super::token_text::TokenText;
use super::{Authenticator, SUSPENDED, revoked};
use master_shared::error::Error;
use meta::{Read, StoreError, Token, TokenId};
use rpc::security::{Credential, CredentialKind, Role, format_time};
use types::UnixMs;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TokenState {
    Valid,
    Expired(UnixMs),
    Revoked(UnixMs),
    Suspended,
}

impl TokenState {
    pub fn of(read: &dyn Read, token: &Token, now: UnixMs) -> Result<TokenState, StoreError> {
        Ok(match token.revoked {
            Some(time) => TokenState::Revoked(time),
            None if token.expires <= now => TokenState::Expired(token.expires),
            None if meta::is_token_suspended(read, token.id)? => TokenState::Suspended,
            None => TokenState::Valid,
        })
    }

    pub fn name(self) -> &'static str {
        match self {
            TokenState::Valid => "valid",
            TokenState::Expired(_) => "expired",
            TokenState::Revoked(_) => "revoked",
            TokenState::Suspended => "suspended",
        }
    }
}

impl Authenticator {
    /// Returns the record of a token whose secret is correct. The token may have ended.
    pub async fn find_token(&self, text: &[u8]) -> Result<Token, Error> {
        let refuse = |why: String| Err(Error::Unauthenticated(why));
        let Some(text) = TokenText::parse(text) else {
            return refuse("the token is malformed; use the whole word that `goosefs token create` printed".to_owned());
        };
        let (id, is_foreign) = (text.id, !text.is_from(self.key.group_id()));
        match self.read_confirmed(|read| meta::token(read, id), |token| token.is_some() || is_foreign).await? {
            Some(token) if text.has_hash(&token.hash) => Ok(token),
            Some(_) => refuse(format!("the token {id} has a wrong secret; copy it again, or obtain a new one")),
            None if is_foreign => {
                refuse(format!("the token {id} belongs to another cluster; obtain one from this cluster"))
            }
            None => Err(unknown(id)),
        }
    }

    /// Fails unless a token is still valid.
    pub async fn check_token(&self, credential: &Credential) -> Result<(), Error> {
        let id = TokenId::parse(&credential.id).ok_or_else(|| unknown(&credential.id))?;
        let now = self.handle.shared.clock.unix();
        let state = |read: &dyn Read| {
            let token = meta::token(read, id)?.filter(|token| token.user == credential.name);
            token.map(|token| TokenState::of(read, &token, now)).transpose()
        };
        let is_final = |state: &Option<TokenState>| matches!(state, Some(TokenState::Valid | TokenState::Revoked(_)));
        let why = match self.read_confirmed(state, is_final).await?.ok_or_else(|| unknown(id))? {
            TokenState::Valid => return Ok(()),
            TokenState::Revoked(time) => return Err(revoked(credential, time)),
            TokenState::Expired(time) if time < credential.expires => {
                format!("expired at {} because it was not renewed; obtain a new one", format_time(time))
            }
            // The gate enforces the final expiry, and lets calls in progress finish.
            TokenState::Expired(_) => return Ok(()),
            TokenState::Suspended => SUSPENDED.to_owned(),
        };
        Err(Error::Unauthenticated(format!("the {credential} {why}")))
    }

    /// Reads the local state. Unless the result is final, reads again as the leader.
    async fn read_confirmed<R>(
        &self,
        read: impl Fn(&dyn Read) -> Result<R, StoreError>,
        is_final: impl Fn(&R) -> bool,
    ) -> Result<R, Error> {
        let local = self.handle.shared.read_any(&read)?;
        if is_final(&local) {
            return Ok(local);
        }
        self.handle.shared.must_lead()?;
        self.handle.read(read).await
    }
}

/// Returns the credential of a token's holder. It lasts to the maximum age, so a renewal keeps connections open.
pub fn credential(token: &Token) -> Credential {
    let kind = if token.delegation.is_some() { CredentialKind::DelegationToken } else { CredentialKind::Token };
    Credential {
        kind,
        id: token.id.to_string(),
        role: Role::User,
        name: token.user.clone(),
        groups: Vec::new(),
        expires: token.max_expires(),
    }
}

fn unknown(id: impl std::fmt::Display) -> Error {
    Error::Unauthenticated(format!(
        "the token {id} is unknown: it ended some time ago, or was lost in a restore; obtain a new one"
    ))
}
