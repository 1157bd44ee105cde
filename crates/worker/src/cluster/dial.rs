//! Opens connections to a master's internal port. [`crate::cluster::master_link`] implements the protocol.

use crate::error::WorkerError;
use std::time::Duration;
use tokio::runtime::Handle;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Endpoint;
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;

/// Takes requests to one master. A request without an answer ends with a status.
pub type Wire = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Status>;

/// Opens ways to masters.
#[tonic::async_trait]
pub trait Dial: Send + Sync + 'static {
    /// - `address`: `host:port`, as the settings name it.
    ///
    /// Errors: what is wrong with the address, or why nobody answers there. Cancel-safe.
    async fn dial(&self, address: &str) -> Result<Wire, WorkerError>;

    /// Returns the current address for an entry in the worker's list of masters, or `None` if it has none.
    fn resolve(&self, master: &str) -> Option<String> {
        Some(master.to_owned())
    }
}

/// Over TCP.
pub struct Tcp {
    patience: Duration,
    /// Connections live here, however short-lived the runtime of a caller is.
    runtime: Handle,
}

impl Tcp {
    /// Connections belong to the present runtime. `patience`: how long opening one may take.
    pub fn new(patience: Duration) -> Tcp {
        Tcp { patience, runtime: Handle::current() }
    }
}

#[tonic::async_trait]
impl Dial for Tcp {
    async fn dial(&self, address: &str) -> Result<Wire, WorkerError> {
        let verb = "connect to the master";
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| WorkerError::Invalid(format!("{address:?} is not a valid master address: {error}")))?
            .connect_timeout(self.patience)
            .tcp_nodelay(true);
        // The connection's task must not end with the runtime of whoever asked first.
        match self.runtime.spawn(async move { endpoint.connect().await }).await {
            Ok(Ok(channel)) => {
                Ok(BoxCloneSyncService::new(channel.map_err(|error| Status::from_error(Box::new(error)))))
            }
            Ok(Err(error)) => {
                let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}")).unwrap_or_default();
                Err(WorkerError::NoMaster { verb, words: format!("{address}: {error}{cause}") })
            }
            Err(_) => Err(WorkerError::Stopping),
        }
    }
}
