//! Opens connections to a master's internal port. [`crate::master_client`] implements the protocol.

use crate::error::WorkerError;
use rpc::security::{Dialer, Security};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Endpoint;
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;
use types::ErrorKind;

/// While a call waits, a master that has been quiet for this long is sent a ping.
const PING_AFTER: Duration = Duration::from_millis(500);
/// Its calls fail if it does not answer within this time.
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// Limits the wait for a new connection to a master of a group. No ping can be sent before the connection is open,
/// and the master may have returned at another address.
const GROUP_CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(10);

/// A channel to one master. A request that gets no response fails with a status.
pub type MasterChannel = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Status>;

/// Opens channels to masters.
#[tonic::async_trait]
pub trait Dial: Send + Sync + 'static {
    /// Connects to `address`, which has the form `host:port`. Fails if the address is invalid or unreachable.
    /// Cancel-safe.
    async fn dial(&self, address: &str) -> Result<MasterChannel, WorkerError>;

    /// Returns the current address for an entry in the worker's list of masters, or `None` if it has none.
    fn resolve(&self, master: &str) -> Option<String> {
        Some(master.to_owned())
    }

    /// Makes calls on later connections fail quickly if their master is silent, so that they can go to another one.
    fn enable_pings(&self) {}

    /// Returns whether new connections authenticate both ends by their certificates.
    fn uses_certificates(&self) -> bool {
        false
    }
}

/// Connects to masters over TCP.
pub struct TcpDialer {
    connect_timeout: Duration,
    dialer: Dialer,
    sends_pings: AtomicBool,
    /// Connections run here, so that they outlive the runtime of the caller that opens them.
    runtime: Handle,
}

impl TcpDialer {
    /// Creates a dialer whose connections run on the current runtime.
    pub fn new(connect_timeout: Duration) -> TcpDialer {
        let (dialer, sends_pings) = Default::default();
        TcpDialer { connect_timeout, dialer, sends_pings, runtime: Handle::current() }
    }

    pub fn with_security(self, security: &Security) -> TcpDialer {
        TcpDialer { dialer: Dialer::to_masters(security), ..self }
    }
}

#[tonic::async_trait]
impl Dial for TcpDialer {
    async fn dial(&self, address: &str) -> Result<MasterChannel, WorkerError> {
        let verb = "connect to the master";
        let mut endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| WorkerError::Invalid(format!("{address:?} is not a valid master address: {error}")))?
            .connect_timeout(self.connect_timeout);
        if self.sends_pings.load(Ordering::Relaxed) {
            endpoint = endpoint
                .connect_timeout(self.connect_timeout.min(GROUP_CONNECT_TIMEOUT_MAX))
                .http2_keep_alive_interval(PING_AFTER)
                .keep_alive_timeout(PING_TIMEOUT);
        }
        let dialer = self.dialer.clone();
        match self.runtime.spawn(async move { dialer.channel(&endpoint).await }).await {
            Ok(Ok(channel)) => {
                Ok(BoxCloneSyncService::new(channel.map_err(|error| Status::from_error(Box::new(error)))))
            }
            Ok(Err(error)) if error.kind() == ErrorKind::Unauthenticated => {
                Err(WorkerError::Refused(error.to_string()))
            }
            Ok(Err(error)) => Err(WorkerError::NoMaster { verb, words: types::sentence(&error) }),
            Err(_) => Err(WorkerError::Stopping),
        }
    }

    fn uses_certificates(&self) -> bool {
        self.dialer.security().dials_tls()
    }

    fn enable_pings(&self) {
        self.sends_pings.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::internal::HelloRequest;
    use proto::internal::worker_master_client::WorkerMasterClient;

    #[tokio::test]
    async fn call_to_a_silent_master_fails_as_unavailable() {
        let limit = Duration::from_secs(60);
        let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = silent.local_addr().expect("it is bound").to_string();
        let dialer = TcpDialer::new(limit);
        dialer.enable_pings();
        let channel = dialer.dial(&address).await.expect("the kernel accepts it");
        let mut client = WorkerMasterClient::new(channel);
        let response = tokio::time::timeout(limit, client.hello(HelloRequest::default())).await.expect("the call ends");
        assert_eq!(rpc::kind_of(&response.expect_err("nothing responds")), types::ErrorKind::Unavailable);
    }

    #[tokio::test(start_paused = true)]
    async fn dial_to_a_vanished_master_ends_before_a_long_request_timeout() {
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
        let listener = socket.listen(0).expect("it listens");
        let address = listener.local_addr().expect("it is bound");
        // This fills the backlog, so the kernel ignores further attempts.
        let _queued = std::net::TcpStream::connect(address).expect("the kernel accepts it");
        let dialer = TcpDialer::new(Duration::from_secs(3600));
        dialer.enable_pings();
        let outcome = tokio::time::timeout(Duration::from_secs(11), dialer.dial(&address.to_string())).await;
        assert!(matches!(outcome, Ok(Err(WorkerError::NoMaster { .. }))));
    }
}
