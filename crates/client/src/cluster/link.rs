//! Opens connections and classifies their errors.

use crate::{Auth, ClientConfig, MasterTransport};
use bytes::Bytes;
use futures::future::BoxFuture;
use rpc::{AuthType, Connection, Identity, Login, NativeConnection};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout_at};
use tonic::Status;
use types::ErrorKind;

pub(crate) use rpc::{Service, kind_of};

/// Maximum size of a message from the master. Our masters stay below 4 MiB, which official clients require.
pub(crate) const MAX_MESSAGE_BYTES: usize = 16 << 20;
/// The backoff between attempts at a call to a master. The call's deadline expires before the attempts run out.
pub(crate) const RETRIES: rpc::RetryPolicy =
    rpc::RetryPolicy { tries: 64, base: Duration::from_millis(50), cap: Duration::from_secs(3) };

/// A connection to one master. It prefers the native protocol, and uses gRPC for other methods and older masters.
pub(crate) struct Link {
    address: String,
    login: Login,
    /// The generation of the login with which the link was opened.
    generation: u64,
    connect_timeout: Duration,
    /// A custom transport, which replaces both connections.
    transport: Option<Arc<dyn MasterTransport>>,
    native: Option<NativeConnection>,
    /// The gRPC connection is opened at its first use.
    grpc: OnceCell<Connection>,
}

impl Link {
    /// Connects and authenticates. The kind of an error tells whether it is transient.
    pub(crate) async fn open(
        host: &str,
        port: u16,
        login: Login,
        config: &ClientConfig,
        transport: Option<&Arc<dyn MasterTransport>>,
        deadline: Instant,
    ) -> Result<Link, rpc::Error> {
        if let (Some(_), Some(user)) = (transport, &login.identity.acting_as) {
            return Err(rpc::Error::BadUser { user: user.clone(), why: "a custom transport cannot impersonate users" });
        }
        let deadline = deadline.min(Instant::now() + config.connect_timeout);
        let (address, transport, grpc) = (address(host, port), transport.cloned(), OnceCell::new());
        let generation = login.generation();
        let native =
            if transport.is_some() { None } else { NativeConnection::open(&address, &login, deadline).await? };
        let link =
            Link { address, login, generation, connect_timeout: config.connect_timeout, transport, native, grpc };
        if link.transport.is_none() && link.native.is_none() {
            link.connect_grpc(deadline).await?;
        }
        Ok(link)
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Returns whether the native connection has ended or the credentials have changed, so that the link must be
    /// replaced.
    pub(crate) fn is_closed(&self) -> bool {
        self.native.as_ref().is_some_and(NativeConnection::is_closed) || self.generation != self.login.generation()
    }

    /// Returns the native connection if it serves `method`. It detects a silent master by itself.
    pub(crate) fn native_for(&self, method: &str) -> Option<&NativeConnection> {
        self.native.as_ref().filter(|native| native.has_method(method))
    }

    /// Makes one attempt at a unary call, over the native protocol if possible.
    pub(crate) fn call_encoded(
        &self,
        method: &'static str,
        request: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Bytes, Status>> {
        Box::pin(async move {
            if let Some(native) = self.native_for(method) {
                return native.call_encoded(method, &request, deadline).await;
            }
            let call = async {
                match &self.transport {
                    Some(transport) => transport.ask(&self.address, method, request).await,
                    None => self.grpc().await?.call_encoded(method, request, MAX_MESSAGE_BYTES).await,
                }
            };
            with_deadline(deadline, call).await
        })
    }

    /// Returns the gRPC service for a generated client, which streaming calls need.
    pub(crate) async fn service(&self) -> Result<Service, Status> {
        if self.transport.is_some() {
            return Err(rpc::status(ErrorKind::Unimplemented, "this transport supports only unary calls"));
        }
        Ok(self.grpc().await?.service())
    }

    async fn grpc(&self) -> Result<&Connection, Status> {
        self.connect_grpc(Instant::now() + self.connect_timeout).await.map_err(|error| status_of(&error))
    }

    async fn connect_grpc(&self, deadline: Instant) -> Result<&Connection, rpc::Error> {
        self.grpc.get_or_try_init(|| Connection::open(&self.address, &self.login, deadline)).await
    }
}

/// Applies a deadline to a call that has none of its own.
pub(crate) async fn with_deadline<T>(
    deadline: Instant,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let timed_out = |_| Err(rpc::status(ErrorKind::Timeout, "the request timed out"));
    timeout_at(deadline, call).await.unwrap_or_else(timed_out)
}

/// Returns the identity that this client presents to masters and workers.
pub(crate) fn login(config: &ClientConfig) -> Login {
    let auth = match config.auth {
        Auth::Simple => AuthType::Simple,
        Auth::Nosasl => AuthType::NoSasl,
    };
    Identity { user: config.user.clone(), auth, acting_as: None }.into()
}

/// Formats `host:port`, with brackets around an IPv6 host.
pub(crate) fn address(host: &str, port: u16) -> String {
    if host.contains(':') && !host.starts_with('[') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Converts a connection error to a status, so that it is handled like a failed call.
pub(crate) fn status_of(error: &rpc::Error) -> Status {
    rpc::transport_error(error.kind(), types::sentence(error))
}

/// Returns whether an error of this kind casts doubt on the connection itself.
pub(crate) fn requires_reconnect(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::Unavailable | ErrorKind::Unauthenticated)
}
