//! Opens connections and classifies their errors.

use crate::{Auth, ClientConfig, MasterTransport};
use bytes::Bytes;
use futures::future::BoxFuture;
use rpc::{AuthType, Connection, Frames, Identity};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout_at};
use tonic::Status;
use types::ErrorKind;

pub(crate) use rpc::{Service, kind_of};

/// Messages of the master may be this long; ours stay below 4 MiB, as the official clients need.
pub(crate) const MAX_MESSAGE_BYTES: usize = 16 << 20;
/// When a call to a master is tried again. The deadline of the call ends it earlier than the tries do.
pub(crate) const RETRIES: rpc::RetryPolicy =
    rpc::RetryPolicy { tries: 64, base: Duration::from_millis(50), cap: Duration::from_secs(3) };

/// The way to one master: frames if it knows them, and gRPC for what they do not carry and for older masters.
pub(crate) struct Link {
    address: String,
    identity: Identity,
    connect_timeout: Duration,
    /// Instead of all that follows.
    way: Option<Arc<dyn MasterTransport>>,
    frames: Option<Frames>,
    /// Opened when first needed.
    grpc: OnceCell<Connection>,
}

impl Link {
    /// Connects and says who we are. Error: what went wrong, with a kind that tells whether it may pass.
    pub(crate) async fn open(
        host: &str,
        port: u16,
        identity: Identity,
        config: &ClientConfig,
        way: Option<&Arc<dyn MasterTransport>>,
        until: Instant,
    ) -> Result<Link, rpc::Error> {
        if let (Some(_), Some(user)) = (way, &identity.acting_as) {
            return Err(rpc::Error::BadUser { user: user.clone(), why: "a custom transport cannot impersonate users" });
        }
        let until = until.min(Instant::now() + config.connect_timeout);
        let (address, way, grpc) = (address(host, port), way.cloned(), OnceCell::new());
        let frames = if way.is_some() { None } else { Frames::open(&address, &identity, until).await? };
        let link = Link { address, identity, connect_timeout: config.connect_timeout, way, frames, grpc };
        if link.way.is_none() && link.frames.is_none() {
            link.connection(until).await?;
        }
        Ok(link)
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Whether nothing can be asked here any more.
    pub(crate) fn is_over(&self) -> bool {
        self.frames.as_ref().is_some_and(Frames::is_over)
    }

    /// Returns the native connection if it serves `method`. It detects a silent master by itself.
    pub(crate) fn native_for(&self, method: &str) -> Option<&Frames> {
        self.frames.as_ref().filter(|frames| frames.has_method(method))
    }

    /// Makes one attempt at a unary call, over the native protocol if possible.
    pub(crate) fn call_encoded(
        &self,
        method: &'static str,
        request: Bytes,
        until: Instant,
    ) -> BoxFuture<'_, Result<Bytes, Status>> {
        Box::pin(async move {
            if let Some(native) = self.native_for(method) {
                return native.call_encoded(method, &request, until).await;
            }
            let call = async {
                match &self.way {
                    Some(transport) => transport.ask(&self.address, method, request).await,
                    None => self.grpc().await?.call_encoded(method, request, MAX_MESSAGE_BYTES).await,
                }
            };
            in_time(until, call).await
        })
    }

    /// For a generated client, for what is more than one answer.
    pub(crate) async fn service(&self) -> Result<Service, Status> {
        if self.way.is_some() {
            return Err(rpc::status(ErrorKind::Unimplemented, "this transport supports only unary calls"));
        }
        Ok(self.grpc().await?.service())
    }

    async fn grpc(&self) -> Result<&Connection, Status> {
        self.connection(Instant::now() + self.connect_timeout).await.map_err(|error| status_of(&error))
    }

    async fn connection(&self, until: Instant) -> Result<&Connection, rpc::Error> {
        self.grpc.get_or_try_init(|| Connection::open(&self.address, &self.identity, until)).await
    }
}

/// A call with a timer of its own.
pub(crate) async fn in_time<T>(until: Instant, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let late = |_| Err(rpc::status(ErrorKind::Timeout, "the request timed out"));
    timeout_at(until, call).await.unwrap_or_else(late)
}

/// Who we are, to workers and masters alike.
pub(crate) fn identity(config: &ClientConfig) -> Identity {
    let auth = match config.auth {
        Auth::Simple => AuthType::Simple,
        Auth::Nosasl => AuthType::NoSasl,
    };
    Identity { user: config.user.clone(), auth, acting_as: None }
}

/// `host:port`, with brackets around an IPv6 host.
pub(crate) fn address(host: &str, port: u16) -> String {
    if host.contains(':') && !host.starts_with('[') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// A failure to connect as that of a call, so that both are judged alike.
pub(crate) fn status_of(error: &rpc::Error) -> Status {
    rpc::unanswered(error.kind(), types::sentence(error))
}

/// Whether the connection itself is in doubt after such an answer.
pub(crate) fn spoils_connection(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::Unavailable | ErrorKind::Unauthenticated)
}
