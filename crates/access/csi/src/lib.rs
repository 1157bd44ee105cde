//! The Kubernetes CSI driver, which runs as two processes on each node, and an optional `controller` that
//! provisions directories.
//!
//! The privileged `plugin` serves the kubelet: it checks a request (`volume`, `credential`), mounts, and describes the
//! volume in the `state` directory. The unprivileged `mounts` process runs a daemon for each volume that it finds
//! there. The binary supplies the FUSE side of both. `design/kubernetes.md` explains the design.

mod controller;
mod credential;
mod endpoint;
mod error;
mod health;
mod mounts;
mod plugin;
mod state;
mod volume;
mod volume_id;

mod wire {
    tonic::include_proto!("csi.v1");
}

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;

pub use controller::serve_controller;
pub use credential::Login;
pub use error::Error;
pub use health::serve_health;
pub use mounts::{Assignment, serve_mounts};
pub use plugin::{Mount, PluginConfig, Usage, serve_plugin};
pub use state::has_mounts_process;
pub use volume::Volume;
