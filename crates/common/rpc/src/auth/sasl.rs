//! The SASL handshake of official clients, for SIMPLE and NOSASL. Neither checks a password.
//!
//! Each handshake stream stays open until the client disconnects or the server drains.

mod impersonation;
mod plain;

use crate::auth::assertion::{MAX_ASSERTED_BYTES, Subject};
use crate::auth::channels::{Channels, MAX_ID_BYTES, Registration};
use crate::auth::groups::Groups;
use crate::auth::identify::{AuthType, IdentityRules};
use crate::server::Stopping;
use crate::status::status;
use futures::stream::{self, StreamExt};
pub use impersonation::Impersonation;
use plain::PlainError;
pub(crate) use plain::{Plain, check_user};
use proto::grpc::sasl::sasl_authentication_service_server::{
    SaslAuthenticationService, SaslAuthenticationServiceServer,
};
use proto::grpc::sasl::{ChannelAuthenticationScheme as Scheme, SaslMessage, SaslMessageType};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};
use types::ErrorKind;

/// Maximum number of handshakes that have started but have no response yet. Further clients are told to retry.
pub const MAX_PENDING_HANDSHAKES: usize = 1024;
/// How long a client may take to send its single message. The client's own timeout is also 30 s.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a handshake message in either protocol. Apart from asserted groups, it holds only a few names.
pub(crate) const MAX_HANDSHAKE_BYTES: usize = (16 << 10) + MAX_ASSERTED_BYTES;

/// The SASL service. A server has one, shared by its threads.
pub struct Sasl {
    rules: Arc<IdentityRules>,
    impersonation: Impersonation,
    channels: Arc<Channels>,
    groups: Arc<Groups>,
    stopping: Stopping,
    pending: Semaphore,
}

impl Sasl {
    /// Creates the service. `channels` and `groups` must be those of the [`crate::Identify`] on the same port.
    /// `stopping` ends open handshakes.
    pub fn new(
        rules: IdentityRules,
        impersonation: Impersonation,
        channels: Arc<Channels>,
        groups: Arc<Groups>,
        stopping: Stopping,
    ) -> Arc<Sasl> {
        let pending = Semaphore::new(MAX_PENDING_HANDSHAKES);
        Arc::new(Sasl { rules: Arc::new(rules), impersonation, channels, groups, stopping, pending })
    }

    /// Returns the gRPC server to pass to [`crate::Routes::service`].
    pub fn server(self: &Arc<Sasl>) -> SaslAuthenticationServiceServer<Sasl> {
        SaslAuthenticationServiceServer::from_arc(self.clone()).max_decoding_message_size(MAX_HANDSHAKE_BYTES)
    }

    /// Validates the client's first message and registers its channel.
    async fn admit(&self, first: SaslMessage) -> Result<Registration, Status> {
        let claim = read_claim(&first, &self.rules)?;
        let proxy = claim.on_behalf_of.is_some().then(|| claim.user.clone());
        let plain = Plain { authzid: claim.on_behalf_of, user: claim.user, groups: claim.groups };
        let subject = authorize(plain, &self.impersonation, &self.groups).await?;
        // Warm the group cache, so that the first call does not wait for the lookup.
        self.groups.lookup(&subject.user).await;
        let channels = self.channels.clone();
        let register = move || channels.register(&claim.channel_id, &subject.to_text());
        let registered = tokio::task::spawn_blocking(register).await;
        let registered = registered.map_err(|error| {
            status(ErrorKind::Internal, format!("the handshake failed because of a server bug: {error}"))
        })?;
        let registration = registered.map_err(|why| status(why.kind(), why.to_string()))?;
        if let Some(proxy) = proxy {
            registration.set_proxy(proxy);
        }
        Ok(registration)
    }
}

/// The identity that a client claims in its handshake.
#[derive(PartialEq, Eq, Debug)]
struct Claim {
    channel_id: String,
    user: String,
    /// The user that the client wants to impersonate.
    on_behalf_of: Option<String>,
    /// The groups that the client asserts.
    groups: Option<Vec<String>>,
}

fn unauthenticated(why: impl Into<String>) -> Status {
    status(ErrorKind::Unauthenticated, why)
}

pub(crate) fn parse_plain(bytes: &[u8]) -> Result<Plain, Status> {
    Plain::parse(bytes).map_err(|why| {
        // The client omitted its groups because its first attempt failed, so a new attempt may succeed.
        let kind = if why == PlainError::GroupsOmitted { ErrorKind::Unavailable } else { ErrorKind::Unauthenticated };
        status(kind, why.to_string())
    })
}

/// Checks that the client may impersonate the user that it names, and may assert groups if it does. Rules are matched
/// against the server's own `mapping`, and never against asserted groups.
pub(crate) async fn authorize(
    plain: Plain,
    impersonation: &Impersonation,
    mapping: &Groups,
) -> Result<Subject, Status> {
    let Plain { authzid, user, groups } = plain;
    let target = authzid.unwrap_or_else(|| user.clone());
    if (target == user && groups.is_none())
        || impersonation.is_proxy_for(&user, &target, &mapping.lookup(&target).await)
    {
        return Ok(Subject { user: target, groups });
    }
    let action = if target == user { "assert the groups of" } else { "impersonate" };
    Err(unauthenticated(format!(
        "user {user:?} may not {action} {target:?}; allow it with \
         goosefs.master.security.impersonation.{user}.users, or connect as yourself"
    )))
}

/// Parses and validates the single message of a handshake.
fn read_claim(message: &SaslMessage, rules: &IdentityRules) -> Result<Claim, Status> {
    // An absent type means CHALLENGE and an absent scheme means NOSASL, the zero values of their enums.
    match SaslMessageType::try_from(message.message_type.unwrap_or(0)) {
        Ok(SaslMessageType::Challenge) => {}
        Ok(SaslMessageType::Success) | Err(_) => {
            return Err(unauthenticated("a handshake must begin with a CHALLENGE message from the client"));
        }
    }
    let channel_id = message.client_id.as_deref().unwrap_or("");
    if channel_id.is_empty()
        || channel_id.len() > MAX_ID_BYTES
        || !channel_id.bytes().all(|byte| byte.is_ascii_graphic())
    {
        return Err(unauthenticated(format!(
            "the handshake's clientId must be 1 to {MAX_ID_BYTES} visible ASCII characters, such as a UUID"
        )));
    }
    let number = message.authentication_scheme.unwrap_or(0);
    let scheme = Scheme::try_from(number)
        .map_err(|_| unauthenticated(format!("authentication scheme {number} is unknown; use SIMPLE")))?;
    match (scheme, rules.auth) {
        (Scheme::Simple, AuthType::Simple | AuthType::NoSasl) => {
            let plain = parse_plain(message.message.as_deref().unwrap_or(&[]))?;
            let on_behalf_of = plain.authzid.filter(|authzid| *authzid != plain.user);
            Ok(Claim { channel_id: channel_id.to_owned(), user: plain.user, on_behalf_of, groups: plain.groups })
        }
        (Scheme::Nosasl, AuthType::NoSasl) => Ok(Claim {
            channel_id: channel_id.to_owned(),
            user: rules.nosasl_user.clone(),
            on_behalf_of: None,
            groups: None,
        }),
        (Scheme::Nosasl, AuthType::Simple) => Err(unauthenticated(
            "this server requires authentication; set goosefs.security.authentication.type=SIMPLE on the client",
        )),
        (Scheme::Custom | Scheme::Kerberos | Scheme::DelegationToken | Scheme::CapabilityToken, _) => {
            Err(unauthenticated(format!("authentication scheme {} is not supported; use SIMPLE", scheme.as_str_name())))
        }
    }
}

/// Returns the success response. The type must be explicit: a client reads an absent type as CHALLENGE and resends its
/// message forever.
fn success() -> SaslMessage {
    SaslMessage { message_type: Some(i32::from(SaslMessageType::Success)), ..SaslMessage::default() }
}

#[tonic::async_trait]
impl SaslAuthenticationService for Sasl {
    async fn authenticate(
        &self,
        request: Request<Streaming<SaslMessage>>,
    ) -> Result<Response<BoxStream<SaslMessage>>, Status> {
        let Ok(_pending) = self.pending.try_acquire() else {
            let why = format!("the limit of {MAX_PENDING_HANDSHAKES} pending handshakes is reached; retry shortly");
            return Err(status(ErrorKind::Busy, why));
        };
        // The identity of a TLS connection is fixed already, and must not become reachable through a channel id.
        if crate::security::authenticated(request.extensions()).is_some() {
            return Ok(Response::new(Box::pin(stream::once(async { Ok(success()) }))));
        }
        let stopping = request.extensions().get().unwrap_or(&self.stopping).clone();
        let mut incoming = request.into_inner();
        let handshake = async {
            match incoming.message().await? {
                Some(first) => self.admit(first).await,
                None => Err(unauthenticated("the handshake ended before the client identified itself")),
            }
        };
        let registration = tokio::select! {
            result = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake) => result.map_err(|_| {
                let why = format!("no handshake message within {} s; connect again", HANDSHAKE_TIMEOUT.as_secs());
                status(ErrorKind::Timeout, why)
            })??,
            _ = stopping.begun() => return Err(stopping_error()),
        };
        let final_message = hold_registration(incoming, registration, stopping);
        let responses =
            stream::once(async { Ok(success()) }).chain(stream::once(final_message).filter_map(std::future::ready));
        Ok(Response::new(Box::pin(responses)))
    }
}

fn stopping_error() -> Status {
    status(ErrorKind::Unavailable, "this server is stopping; connect to another server, or retry shortly")
}

/// Holds the registration until the stream ends. Returns `None` if the client disconnects, or the error to send if the
/// server closes the stream.
async fn hold_registration(
    mut incoming: Streaming<SaslMessage>,
    registration: Registration,
    stopping: Stopping,
) -> Option<Result<SaslMessage, Status>> {
    let final_message = tokio::select! {
        message = incoming.message() => match message {
            Ok(Some(_)) => Some(Err(status(
                ErrorKind::Invalid,
                "the channel is already authenticated; open a new channel for another user",
            ))),
            Ok(None) | Err(_) => None,
        },
        _ = stopping.begun() => Some(Err(stopping_error())),
    };
    drop(registration);
    final_message
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(auth: AuthType) -> IdentityRules {
        IdentityRules { auth, nosasl_user: "nobody".into(), strict_channel: false }
    }

    /// Returns a handshake recorded from the official client 0.2.2, for user `testuser`.
    fn golden() -> SaslMessage {
        SaslMessage {
            message_type: Some(0),
            message: Some(b"\0testuser\0noPassword"[..].into()),
            client_id: Some("5e0d6a1c-8f0a-4a55-9d0b-0c1f7b3ad001".into()),
            authentication_scheme: Some(1),
            channel_ref: Some("rust-client-5e0d6a1c".into()),
        }
    }

    #[test]
    fn handshake_golden_bytes() {
        use prost::Message;
        let mut bytes = vec![0x08, 0x00, 0x12, 0x14];
        bytes.extend_from_slice(b"\0testuser\0noPassword");
        bytes.extend_from_slice(&[0x1a, 36]);
        bytes.extend_from_slice(b"5e0d6a1c-8f0a-4a55-9d0b-0c1f7b3ad001");
        bytes.extend_from_slice(&[0x20, 0x01, 0x2a, 20]);
        bytes.extend_from_slice(b"rust-client-5e0d6a1c");
        assert_eq!(SaslMessage::decode(&bytes[..]).expect("the message decodes"), golden());
        assert_eq!(success().encode_to_vec(), [0x08, 0x01], "the type of SUCCESS is on the wire");
    }

    #[test]
    fn claimed_identity_is_accepted() {
        let claim = read_claim(&golden(), &rules(AuthType::Simple)).expect("the handshake is valid");
        assert_eq!((claim.user.as_str(), claim.on_behalf_of), ("testuser", None));
        let claim = read_claim(&golden(), &rules(AuthType::NoSasl)).expect("a NOSASL server accepts SIMPLE");
        assert_eq!(claim.user, "testuser");
        let equal = SaslMessage { message: Some(b"ann\0ann\0x"[..].into()), ..golden() };
        assert_eq!(
            read_claim(&equal, &rules(AuthType::Simple)).expect("a user may name itself as the authzid").on_behalf_of,
            None
        );
        let other = SaslMessage { message: Some(b"bob\0ann\0x"[..].into()), ..golden() };
        let claim = read_claim(&other, &rules(AuthType::Simple)).expect("impersonation is checked later");
        assert_eq!((claim.user.as_str(), claim.on_behalf_of.as_deref()), ("ann", Some("bob")));
        let open = SaslMessage { authentication_scheme: Some(0), message: None, ..golden() };
        assert_eq!(read_claim(&open, &rules(AuthType::NoSasl)).expect("a NOSASL server accepts NOSASL").user, "nobody");
    }

    #[test]
    fn invalid_handshakes_get_a_descriptive_error() {
        for (message, expected_text) in [
            (SaslMessage { authentication_scheme: Some(3), ..golden() }, "KERBEROS is not supported"),
            (SaslMessage { authentication_scheme: Some(2), ..golden() }, "CUSTOM is not supported"),
            (SaslMessage { authentication_scheme: Some(4), ..golden() }, "DELEGATION_TOKEN is not supported"),
            (SaslMessage { authentication_scheme: Some(5), ..golden() }, "CAPABILITY_TOKEN is not supported"),
            (SaslMessage { authentication_scheme: Some(77), ..golden() }, "scheme 77 is unknown"),
            (SaslMessage { authentication_scheme: None, ..golden() }, "requires authentication"),
            (SaslMessage { message_type: Some(1), ..golden() }, "must begin with a CHALLENGE"),
            (SaslMessage { message_type: Some(9), ..golden() }, "must begin with a CHALLENGE"),
            (SaslMessage { client_id: None, ..golden() }, "visible ASCII"),
            (SaslMessage { client_id: Some("x".repeat(129)), ..golden() }, "visible ASCII"),
            (SaslMessage { client_id: Some("a b".into()), ..golden() }, "visible ASCII"),
            (SaslMessage { message: None, ..golden() }, "three parts"),
        ] {
            let status = read_claim(&message, &rules(AuthType::Simple)).expect_err(expected_text);
            assert_eq!(status.code(), tonic::Code::Unauthenticated);
            assert!(status.message().contains(expected_text), "{}", status.message());
        }
    }
}
