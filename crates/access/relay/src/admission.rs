//! Decides which local clients may act as the relay's user: those that know the secret, or, without a secret, the
//! processes of the relay's own account.

mod secret;
mod socket_owner;

use crate::error::{Error, relay_status};
use futures::stream::{self, StreamExt};
use http::HeaderMap;
use proto::grpc::sasl::sasl_authentication_service_server::SaslAuthenticationService;
use proto::grpc::sasl::{SaslMessage, SaslMessageType};
use rpc::{Channels, Registration};
use std::net::SocketAddrV4;
use std::path::Path;
use std::sync::Arc;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};
use types::ErrorKind;

pub(crate) struct Admission {
    secret: Option<SecretRule>,
    /// Ends the handshake streams, which would otherwise prevent a drain.
    stopping: CancellationToken,
}

struct SecretRule {
    digest: String,
    /// Maps each channel to the digest of the secret that it presented, so a new secret ends all channels. The table is
    /// saved, because official clients never repeat the handshake of a channel that writes.
    channels: Arc<Channels>,
}

impl Admission {
    pub fn open(secret_file: Option<&Path>, channel_file: &Path, stopping: CancellationToken) -> Result<Self, Error> {
        let secret = match secret_file {
            Some(file) => {
                Some(SecretRule { digest: secret::read_digest(file)?, channels: Channels::open(channel_file)? })
            }
            None => None,
        };
        Ok(Admission { secret, stopping })
    }

    pub async fn check_connection(&self, client: SocketAddrV4, relay: SocketAddrV4) -> Result<(), Status> {
        // With route_localnet, other hosts can reach a loopback address.
        if !client.ip().is_loopback() {
            return Err(refusal("only loopback clients are served"));
        }
        if self.secret.is_some() {
            return Ok(());
        }
        let own = rustix::process::geteuid().as_raw();
        let why = match spawn_blocking(move || socket_owner::find(client, relay)).await {
            Ok(Some(uid)) if uid == own => return Ok(()),
            Ok(Some(uid)) => format!("the client runs as uid {uid}, but only uid {own} is served"),
            Ok(None) | Err(_) => "/proc/net/tcp does not show the client's account".to_owned(),
        };
        Err(refusal(&format!("{why}; start the relay with --secret-file to serve other accounts")))
    }

    pub fn check_call(&self, headers: &HeaderMap) -> Result<(), Status> {
        let Some(rule) = &self.secret else { return Ok(()) };
        let presented = headers.get(rpc::CHANNEL_ID).and_then(|id| rule.channels.user_of(id.to_str().ok()?));
        if presented.as_deref() != Some(rule.digest.as_str()) {
            return Err(refusal("this channel has not presented the secret; connect again with SIMPLE authentication"));
        }
        Ok(())
    }

    async fn register(&self, hello: &SaslMessage) -> Result<Option<Registration>, Status> {
        let Some(rule) = &self.secret else { return Ok(None) };
        // A PLAIN message is `authzid NUL user NUL password`. Comparing digests reveals nothing through timing.
        let digest = secret::digest(hello.message().split(|byte| *byte == 0).nth(1).unwrap_or_default());
        if digest != rule.digest {
            return Err(refusal("the user name must be the content of --secret-file; set GOOSEFS_AUTH_USERNAME to it"));
        }
        let (id, channels) = (hello.client_id().to_owned(), rule.channels.clone());
        uuid::Uuid::try_parse(&id).map_err(|_| refusal("the handshake's clientId must be a UUID"))?;
        let registered = spawn_blocking(move || channels.register(&id, &digest)).await;
        let registered = registered.map_err(|error| relay_status(ErrorKind::Internal, error))?;
        registered.map(Some).map_err(|why| relay_status(ErrorKind::Full, why))
    }
}

#[tonic::async_trait]
impl SaslAuthenticationService for Admission {
    async fn authenticate(
        &self,
        request: Request<Streaming<SaslMessage>>,
    ) -> Result<Response<BoxStream<SaslMessage>>, Status> {
        let mut incoming = request.into_inner();
        let hello = incoming.message().await?.ok_or_else(|| refusal("the handshake has no message"))?;
        let (registration, stopping) = (self.register(&hello).await?, self.stopping.clone());
        let closed = async move {
            let _registration = registration;
            stopping.run_until_cancelled(incoming.message()).await;
        };
        let success = SaslMessage { message_type: Some(SaslMessageType::Success.into()), ..SaslMessage::default() };
        Ok(Response::new(stream::iter([Ok(success)]).chain(stream::pending().take_until(closed)).boxed()))
    }
}

fn refusal(why: &str) -> Status {
    relay_status(ErrorKind::Unauthenticated, why)
}
