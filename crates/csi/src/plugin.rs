//! The node plugin: it mounts and unmounts for the kubelet, and never contacts the cluster.

mod service;
mod volumes;

use crate::Error;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixListener;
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

/// The plugin's hold on a mount. Dropping it does not unmount.
pub trait Mount: Sized + Send + Sync + 'static {
    /// Listens on `socket` for the supervisor of the mount at `target`, which need not exist yet.
    fn listen(socket: &Path, target: &Path) -> Result<Self, Error>;

    fn mount(&self, options: &str) -> Result<(), Error>;

    /// Removes the GooseFS mount at `target`, if there is one, without waiting for its daemon.
    fn unmount(target: &Path) -> Result<(), Error>;

    /// Waits until a first daemon has accepted or refused the mount. Cancel-safe.
    fn established(&self) -> impl Future<Output = Result<(), Error>> + Send;

    /// Returns whether the mount is gone, or can never work again.
    fn is_lost(&self) -> impl Future<Output = bool> + Send;

    /// Returns whether the mount would end with this process.
    fn is_last_holder(&self) -> bool;
}

/// Serves the kubelet until `stop` has finished and no mount depends on this process.
///
/// It needs a single-threaded runtime that ends with it, so that no supervisor is allowed to leave after that check.
pub async fn serve_plugin<M: Mount>(config: PluginConfig, stop: impl Future<Output = ()>) -> Result<(), Error> {
    let endpoint = config.endpoint.clone();
    let volumes = Arc::new(Volumes::<M>::recover(&config)?);
    let listener = listen(&endpoint).map_err(Error::system("listen on", &endpoint))?;
    tracing::info!(driver = config.driver_name, endpoint = %endpoint.display(), "the CSI plugin is ready");
    let released = async {
        stop.await;
        tracing::info!("stopping as soon as the mounts process holds all volumes");
        while volumes.depend_on_this_process() {
            tokio::time::sleep(STOP_CHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        ended = Box::pin(service::serve(listener, config, volumes.clone())) => {
            ended.map_err(Error::system("serve", &endpoint))
        }
        () = released => Ok(()),
    }
}

fn listen(endpoint: &Path) -> io::Result<UnixListener> {
    if fs::metadata(endpoint).is_ok_and(|metadata| metadata.file_type().is_socket()) {
        fs::remove_file(endpoint)?;
    }
    let listener = UnixListener::bind(endpoint)?;
    fs::set_permissions(endpoint, Permissions::from_mode(0o600))?;
    Ok(listener)
}
