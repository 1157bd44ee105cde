//! The node plugin: it mounts and unmounts for the kubelet, and never contacts the cluster.

mod service;
mod volumes;

use crate::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use volumes::Volumes;

const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub struct PluginConfig {
    pub driver_name: String,
    pub node_id: String,
    /// The UNIX socket that the kubelet calls.
    pub endpoint: PathBuf,
    pub state_dir: PathBuf,
    pub volumes_max: u16,
}

/// The statistics of a volume.
pub struct Usage {
    pub used_bytes: u64,
    pub free_bytes: u64,
    pub used_inodes: u64,
    pub free_inodes: u64,
}

/// The plugin's hold on a mount. Dropping it does not unmount.
pub trait Mount: Sized + Send + Sync + 'static {
    /// Listens on `socket` for the supervisor of the mount at `target`, which need not exist yet.
    fn listen(socket: &Path, target: &Path) -> Result<Self, Error>;

    fn mount(&self, options: &str) -> Result<(), Error>;

    /// Removes the GooseFS mount at `target`, if there is one, without waiting for its daemon.
    fn unmount(target: &Path) -> Result<(), Error>;

    /// Waits until a first daemon has accepted or refused the mount. Cancel-safe.
    fn established(&self) -> impl Future<Output = Result<(), Error>> + Send;

    /// Waits for a recent count of the mounted tree. Cancel-safe.
    fn tree_usage(&self) -> impl Future<Output = Result<Usage, Error>> + Send;

    /// Waits for the usage that `df` shows. Cancel-safe.
    fn cache_usage(&self) -> impl Future<Output = Result<Usage, Error>> + Send;

    /// Returns whether the mount is gone, or can never work again.
    fn is_lost(&self) -> impl Future<Output = bool> + Send;

    /// Returns whether the mount would end with this process.
    fn is_last_holder(&self) -> bool;
}

/// Serves the kubelet until `stop` has finished and no mount depends on this process.
///
/// It needs a single-threaded runtime that ends with it, so that no supervisor is allowed to leave after that check.
pub async fn serve_plugin<M: Mount>(config: PluginConfig, stop: impl Future<Output = ()>) -> Result<(), Error> {
    let volumes = Arc::new(Volumes::<M>::recover(&config)?);
    let released = async {
        stop.await;
        tracing::info!("stopping as soon as the mounts process holds all volumes");
        while volumes.depend_on_this_process() {
            tokio::time::sleep(STOP_CHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        ended = Box::pin(service::serve(config, volumes.clone())) => ended,
        () = released => Ok(()),
    }
}
