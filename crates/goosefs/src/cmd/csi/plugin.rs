//! `goosefs csi plugin`

use super::health::Health;
use super::mount_error;
use ::csi::{Error, PluginConfig, Usage};
use ::fuse::{Keeper, Mounted};
use std::path::{Path, PathBuf};

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Example:\n  goosefs csi plugin --endpoint /csi/csi.sock --node-id node1 --state-dir /run/volumes"
)]
pub struct Args {
    /// The UNIX socket that the kubelet calls
    #[arg(long, value_name = "PATH")]
    endpoint: PathBuf,
    /// The name of this node
    #[arg(long, value_name = "NAME")]
    node_id: String,
    /// An existing directory on a tmpfs, shared with `goosefs csi mounts`
    #[arg(long, value_name = "DIR")]
    state_dir: PathBuf,
    /// The name of the CSIDriver object
    #[arg(long, value_name = "NAME", default_value = "csi.goosefs.io")]
    driver_name: String,
    /// Limit of claims per node, and inline volumes per pod
    #[arg(long, value_name = "COUNT", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    max_volumes: u16,
    #[command(flatten)]
    health: Health,
}

pub async fn run(args: Args, stop: impl Future<Output = ()>) -> anyhow::Result<()> {
    let Args { endpoint, node_id, state_dir, driver_name, max_volumes, health } = args;
    let config =
        PluginConfig { driver_name, node_id, endpoint, state_dir: state_dir.clone(), volumes_max: max_volumes };
    let plugin = Box::pin(::csi::serve_plugin::<FuseMount>(config, stop));
    Ok(health.serve_during(plugin, move || ::csi::has_mounts_process(&state_dir)).await?)
}

struct FuseMount(Keeper);

impl ::csi::Mount for FuseMount {
    fn listen(socket: &Path, target: &Path) -> Result<FuseMount, Error> {
        Keeper::listen(socket, target.to_owned()).map(FuseMount).map_err(mount_error)
    }

    fn mount(&self, options: &str) -> Result<(), Error> {
        options.parse().and_then(|options| self.0.mount(&options)).map_err(mount_error)
    }

    fn unmount(target: &Path) -> Result<(), Error> {
        match Mounted::at_resolved(target.to_owned()) {
            Err(::fuse::Error::NotMounted(_)) => Ok(()),
            mounted => mounted.and_then(|mounted| mounted.force_unmount()).map_err(mount_error),
        }
    }

    async fn established(&self) -> Result<(), Error> {
        self.0.established().await.map_err(mount_error)
    }

    async fn tree_usage(&self) -> Result<Usage, Error> {
        self.0.tree_usage().await.map(volume_usage).map_err(mount_error)
    }

    async fn cache_usage(&self) -> Result<Usage, Error> {
        self.0.cache_usage().await.map(volume_usage).map_err(mount_error)
    }

    async fn is_lost(&self) -> bool {
        self.0.is_lost().await
    }

    fn is_last_holder(&self) -> bool {
        self.0.is_last_holder()
    }
}

fn volume_usage(usage: ::fuse::Usage) -> Usage {
    let ::fuse::Usage { used_bytes, free_bytes, used_inodes, free_inodes } = usage;
    Usage { used_bytes, free_bytes, used_inodes, free_inodes }
}
