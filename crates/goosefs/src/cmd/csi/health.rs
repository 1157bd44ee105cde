//! The flag `--health`, which all processes of the driver have.

use std::net::SocketAddr;

#[derive(clap::Args, Debug)]
pub struct Health {
    /// Serve /healthz and /readyz at this address
    #[arg(long = "health", value_name = "IP:PORT")]
    health_address: Option<SocketAddr>,
}

impl Health {
    /// Runs `work`, and answers probes once it has started.
    pub async fn serve_during(
        self,
        work: impl Future<Output = Result<(), ::csi::Error>>,
        is_ready: impl Fn() -> bool + Clone + Send + Sync + 'static,
    ) -> Result<(), ::csi::Error> {
        let Some(address) = self.health_address else { return work.await };
        tokio::select! {
            biased;
            ended = work => ended,
            failed = Box::pin(::csi::serve_health(address, is_ready)) => failed,
        }
    }
}
