//! Issues and verifies the web UI's tokens for login links, sessions and forms.
//!
//! A token has a holder and an expiry time, sealed with the cluster key. Each link also has a journaled [`Token`]
//! record, which its sessions share. A logout revokes that record.

use super::web::origin_with_scheme;
use crate::authentication::tokens::TokenState;
use crate::background::Services;
use crate::credentials::requester::after;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use master_fs::FileSystem;
use master_shared::error::Error;
use meta::{CredentialOp, Op, Token, TokenId};
use prost::Message;
use proto::internal::Ticket;
use ring::digest;
use rpc::ClusterKey;
use rpc::security::Credential;
use std::net::SocketAddr;
use std::time::Duration;
use types::{OperationId, Principal, UnixMs};

/// The superuser who requested a login link.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Holder {
    /// The id of the link's record.
    pub record: TokenId,
    pub user: String,
    /// `None` if the user has not authenticated, or if the link has crossed the network in plaintext.
    pub credential: Option<Credential>,
}

/// The use of a token. A token is valid only for the purpose that it was issued for.
#[derive(Clone, Copy, Debug)]
pub enum Purpose<'a> {
    Login,
    Session,
    /// Submitting an HTML form in one session. The value is the token of that session.
    Form(&'a str),
}

impl Purpose<'_> {
    fn context(self) -> String {
        match self {
            Purpose::Login => "web login 3".to_owned(),
            Purpose::Session => "web session 3".to_owned(),
            Purpose::Form(session) => format!("web form 3 {session}"),
        }
    }
}

/// Returns a token for `holder` that expires `lifetime` after `now`.
pub fn issue(key: &ClusterKey, purpose: Purpose<'_>, holder: &Holder, now: UnixMs, lifetime: Duration) -> String {
    let contents = Ticket {
        user: holder.user.clone(),
        // Groups could exceed the size of a cookie, and a superuser needs none.
        credential: holder.credential.clone().map(|it| Credential { groups: Vec::new(), ..it }.to_wire()),
        expires_unix_ms: after(now, lifetime).0,
        ..Ticket::default()
    };
    let plain = [&holder.record.0.to_be_bytes()[..], &contents.encode_to_vec()].concat();
    URL_SAFE_NO_PAD.encode(key.seal(&plain, purpose.context().as_bytes()))
}

/// Returns the holder of a token that is authentic and has not expired. The caller must check the holder's record and
/// credential.
pub fn verify(key: &ClusterKey, purpose: Purpose<'_>, token: &str, now: UnixMs) -> Option<Holder> {
    let plain = key.open(&URL_SAFE_NO_PAD.decode(token).ok()?, purpose.context().as_bytes()).ok()?;
    let (record, contents) = plain.expose().split_first_chunk()?;
    let contents = Ticket::decode(contents).ok().filter(|contents| now.0 < contents.expires_unix_ms)?;
    let credential = contents.credential.map(Credential::from_wire).transpose().ok()?;
    Some(Holder { record: TokenId(u64::from_be_bytes(*record)), user: contents.user, credential })
}

/// Returns whether this master's state holds a valid record for `holder`.
pub fn has_valid_record(services: &Services, holder: &Holder) -> bool {
    let shared = services.shared();
    let group = shared.group();
    // After a start, the state may lack a logout until this master has caught up, as a follower or as the leader.
    let is_taking_over = shared.config.zookeeper.is_none() && group.leader == group.own_id;
    if !shared.leads() && (is_taking_over || services.is_catching_up()) {
        return false;
    }
    let state = shared.read_any(|read| {
        meta::token(read, holder.record)?.map(|token| TokenState::of(read, &token, shared.clock.unix())).transpose()
    });
    matches!(state, Ok(Some(TokenState::Valid)))
}

/// Ends a link and all of its sessions. Only the leader can do that.
pub async fn revoke(fs: &FileSystem, holder: &Holder) -> Result<(), Error> {
    fs.submit(&Principal::system(), None, Op::Credential(CredentialOp::RevokeToken(holder.record))).await.map(drop)
}

/// Derives the id of the operation that a form requests from `target`. Each rendering of a form has another token, so
/// only a repeated submission, such as a double click, has the same id.
pub fn form_operation(token: &str, target: &str) -> OperationId {
    let hash = digest::digest(&digest::SHA256, format!("{token} {target}").as_bytes());
    OperationId(u128::from_be_bytes(*hash.as_ref().first_chunk().expect("the hash has 32 bytes")))
}

/// Links end up in terminals and browser histories, so they expire long before a session does.
const LINK_LIFETIME: Duration = Duration::from_secs(600);

/// Returns a link that logs `principal` in to the UI, and the link's lifetime. `bound` is the web port's bound address.
pub async fn login_link(
    fs: &FileSystem,
    bound: SocketAddr,
    principal: &Principal,
    credential: Option<Credential>,
) -> Result<(String, Duration), Error> {
    let shared = fs.shared();
    shared.check_feature(meta::Feature::CREDENTIALS)?;
    let host = link_host(&shared.config.hostname, bound).await;
    let session_lifetime = shared.config.ui.session_lifetime;
    let lifetime = LINK_LIFETIME.min(session_lifetime);
    let scheme = if credential.is_some() { "https" } else { "http" };
    let holder = Holder { record: TokenId(shared.entropy.next_u64()), user: principal.user.clone(), credential };
    let now = shared.clock.unix();
    let record = Token {
        id: holder.record,
        // No text has this hash, so the record admits no RPC client.
        hash: Vec::new(),
        user: holder.user.clone(),
        creator: holder.user.clone(),
        parent: None,
        created: now,
        expires: after(now, lifetime.saturating_add(session_lifetime)),
        revoked: None,
        delegation: None,
    };
    fs.submit(principal, None, Op::Credential(CredentialOp::CreateToken(Box::new(record)))).await?;
    let token = issue(&fs.key, Purpose::Login, &holder, now, lifetime);
    Ok((format!("{}/login?token={token}", origin_with_scheme(scheme, &host, bound.port())), lifetime))
}

/// Returns the master's host name, which its certificate has, unless the web port listens on another address.
async fn link_host(hostname: &str, bound: SocketAddr) -> String {
    let is_reachable = bound.ip().is_unspecified()
        || tokio::net::lookup_host((hostname, 0)).await.is_ok_and(|mut found| found.any(|it| it.ip() == bound.ip()));
    if is_reachable { hostname.to_owned() } else { bound.ip().to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn ann() -> Holder {
        Holder { record: TokenId(7), user: "ann".to_owned(), credential: None }
    }

    fn key() -> ClusterKey {
        ClusterKey::create(&tempfile::tempdir().expect("a directory").path().join("key")).expect("a key")
    }

    #[test]
    fn a_token_is_bound_to_its_key_purpose_and_lifetime() {
        let (key, other_key) = (key(), key());
        let token = issue(&key, Purpose::Form("one"), &ann(), UnixMs(0), SECOND);
        assert_eq!(verify(&key, Purpose::Form("one"), &token, UnixMs(999)), Some(ann()));
        assert_eq!(verify(&key, Purpose::Form("one"), &token, UnixMs(1000)), None);
        assert_eq!(verify(&other_key, Purpose::Form("one"), &token, UnixMs(0)), None);
        for purpose in [Purpose::Form("two"), Purpose::Login, Purpose::Session] {
            assert_eq!(verify(&key, purpose, &token, UnixMs(0)), None, "{purpose:?}");
        }
    }

    #[tokio::test]
    async fn a_link_has_the_host_name_unless_the_port_listens_elsewhere() {
        for (bound, host) in [("0.0.0.0:1", "localhost"), ("127.0.0.1:1", "localhost"), ("127.0.0.2:1", "127.0.0.2")] {
            assert_eq!(link_host("localhost", bound.parse().expect("an address")).await, host);
        }
    }

    #[test]
    fn fuzz_web_token() {
        let key = key();
        let token = issue(&key, Purpose::Login, &ann(), UnixMs(0), SECOND);
        testkit::fuzz::fuzz("web_token", &[token.clone().into_bytes()], |bytes| {
            let text = String::from_utf8_lossy(bytes);
            assert_eq!(verify(&key, Purpose::Login, &text, UnixMs(0)).is_some(), text == token);
        });
    }
}
