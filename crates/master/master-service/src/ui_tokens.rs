//! Issues and verifies the web UI's tokens for login links, sessions and forms. A token has a holder and an expiry
//! time, sealed with the cluster key, so every master accepts it without shared state.

use super::web::origin_with_scheme;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use master_fs::FileSystem;
use prost::Message;
use proto::internal::Ticket;
use rpc::ClusterKey;
use rpc::security::Credential;
use std::net::SocketAddr;
use std::time::Duration;
use types::UnixMs;

/// The superuser who requested a login link.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Holder {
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
            Purpose::Login => "web login 2".to_owned(),
            Purpose::Session => "web session 2".to_owned(),
            Purpose::Form(session) => format!("web form 2 {session}"),
        }
    }
}

/// Returns a token for `holder` that expires `lifetime` after `now`.
pub fn issue(key: &ClusterKey, purpose: Purpose<'_>, holder: &Holder, now: UnixMs, lifetime: Duration) -> String {
    let contents = Ticket {
        user: holder.user.clone(),
        // Groups could exceed the size of a cookie, and a superuser needs none.
        credential: holder.credential.clone().map(|it| Credential { groups: Vec::new(), ..it }.to_wire()),
        expires_unix_ms: now.0.saturating_add(i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX)),
        ..Ticket::default()
    };
    URL_SAFE_NO_PAD.encode(key.seal(&contents.encode_to_vec(), purpose.context().as_bytes()))
}

/// Returns the holder of a token that is authentic and has not expired. The caller must check the holder's credential.
pub fn verify(key: &ClusterKey, purpose: Purpose<'_>, token: &str, now: UnixMs) -> Option<Holder> {
    let plain = key.open(&URL_SAFE_NO_PAD.decode(token).ok()?, purpose.context().as_bytes()).ok()?;
    let contents = Ticket::decode(plain.expose()).ok().filter(|contents| now.0 < contents.expires_unix_ms)?;
    Some(Holder { user: contents.user, credential: contents.credential.map(Credential::from_wire).transpose().ok()? })
}

/// Links end up in terminals and browser histories, so they expire long before a session does.
const LINK_LIFETIME: Duration = Duration::from_secs(600);

/// Returns a link that logs `user` in to the UI, and the link's lifetime. `bound` is the web port's bound address.
pub fn login_link(
    fs: &FileSystem,
    bound: SocketAddr,
    user: &str,
    credential: Option<Credential>,
) -> (String, Duration) {
    let config = &fs.shared().config;
    let host = if bound.ip().is_unspecified() { config.hostname.clone() } else { bound.ip().to_string() };
    let lifetime = LINK_LIFETIME.min(config.ui.session_lifetime);
    let scheme = if credential.is_some() { "https" } else { "http" };
    let holder = Holder { user: user.to_owned(), credential };
    let token = issue(&fs.key, Purpose::Login, &holder, fs.shared().clock.unix(), lifetime);
    (format!("{}/login?token={token}", origin_with_scheme(scheme, &host, bound.port())), lifetime)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn ann() -> Holder {
        Holder { user: "ann".to_owned(), credential: None }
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
