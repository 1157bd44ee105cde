//! The records of tokens and of revoked certificates.
//!
//! Expiry uses the wall clock, as it does for certificates. The leader authorises each entry, because only it knows how
//! the caller has authenticated.

use crate::key::StateKey;
use crate::record::Record;
use crate::store::{Family, Read, StoreError};
use crate::txn::fetch;
use serde::{Deserialize, Serialize};
use std::fmt;
use types::UnixMs;

/// The public name of a token, written as 16 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct TokenId(pub u64);

impl TokenId {
    pub fn parse(text: &str) -> Option<TokenId> {
        u64::from_str_radix(text, 16).ok().map(TokenId).filter(|id| id.to_string() == text)
    }
}

impl fmt::Display for TokenId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:016x}", self.0)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Token {
    pub id: TokenId,
    /// A one-way hash of the token's text.
    pub hash: Vec<u8>,
    pub user: String,
    /// The holder of the credential that created the token.
    pub creator: String,
    /// The credential whose revocation also revokes this token.
    pub parent: Option<Revocable>,
    pub created: UnixMs,
    pub expires: UnixMs,
    pub revoked: Option<UnixMs>,
    /// Present for a delegation token.
    pub delegation: Option<Delegation>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Delegation {
    /// Empty if the token cannot be renewed.
    pub renewer: String,
    /// The limit for renewals.
    pub max_expires: UnixMs,
}

/// A credential that can be revoked.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Revocable {
    Token(TokenId),
    /// The serial number.
    Certificate(String),
}

impl Token {
    /// Returns whether the token has neither expired nor been revoked.
    pub fn is_live(&self, now: UnixMs) -> bool {
        self.revoked.is_none() && now < self.expires
    }

    /// Returns the time after which no renewal can keep the token valid.
    pub fn max_expires(&self) -> UnixMs {
        self.delegation.as_ref().map_or(self.expires, |delegation| delegation.max_expires)
    }
}

impl Record for Token {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "token";
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RevokedCertificate {
    /// In lower-case hexadecimal, without leading zeros.
    pub serial: String,
    /// The holder's name. It is empty if only the serial number is known.
    pub name: String,
    pub revoked: UnixMs,
    /// Without a known expiry, the record is kept for ever.
    pub expires: Option<UnixMs>,
}

impl Record for RevokedCertificate {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "revoked certificate";
}

/// Proposed only from [`crate::LEVEL_CREDENTIALS`]. Each operation is idempotent, so a retry needs no operation id.
/// Ids: 0.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CredentialOp {
    CreateToken(Box<Token>),
    /// Extends a token unless it is revoked, at most to its maximum age.
    RenewToken {
        id: TokenId,
        expires: UnixMs,
    },
    RevokeToken(TokenId),
    RevokeCertificate(RevokedCertificate),
}

pub fn token(read: &dyn Read, id: TokenId) -> Result<Option<Token>, StoreError> {
    fetch(read, Family::State, token_key(id))
}

/// Returns up to `limit` tokens in the order of their ids, starting at `first`. Includes those that ended recently.
pub fn tokens(read: &dyn Read, first: TokenId, limit: usize) -> Result<Vec<Token>, StoreError> {
    let records = read.scan(Family::State, &token_key(first), &StateKey::Token.end(), limit)?;
    records.iter().map(|(_, value)| Token::decode(value)).collect()
}

pub fn revoked_certificate(read: &dyn Read, serial: &str) -> Result<Option<RevokedCertificate>, StoreError> {
    fetch(read, Family::State, revoked_key(serial))
}

pub fn revoked_certificates(read: &dyn Read) -> Result<Vec<RevokedCertificate>, StoreError> {
    readable(read, StateKey::RevokedCertificate)
}

pub(crate) fn all_tokens(read: &dyn Read) -> Result<Vec<Token>, StoreError> {
    readable(read, StateKey::Token)
}

/// Skips corrupt records, so that they prevent neither a revocation nor a restore. Their own credentials cannot log in,
/// and the audit reports them.
fn readable<R: Record>(read: &dyn Read, prefix: StateKey) -> Result<Vec<R>, StoreError> {
    let mut records = Vec::new();
    crate::for_each_between::<StoreError>(read, Family::State, (prefix.bytes(), &prefix.end()), |_, value| {
        records.extend(R::decode(value).ok());
        Ok(())
    })?;
    Ok(records)
}

pub(crate) fn token_key(id: TokenId) -> Vec<u8> {
    [StateKey::Token.bytes(), &id.0.to_be_bytes()].concat()
}

pub(crate) fn revoked_key(serial: &str) -> Vec<u8> {
    [StateKey::RevokedCertificate.bytes(), serial.as_bytes()].concat()
}
