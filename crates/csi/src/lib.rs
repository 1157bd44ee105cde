//! The Kubernetes CSI driver, which runs as two processes on each node.
//!
//! The privileged `plugin` serves the kubelet: it checks a request (`volume`, `credential`), mounts, and describes the
//! volume in the `state` directory. The unprivileged `mounts` process runs a daemon for each volume that it finds
//! there. The binary supplies the FUSE side of both. `docs/design/0043-csi.md` explains the design.

mod credential;
mod error;
mod mounts;
mod plugin;
mod state;
mod volume;

mod wire {
    tonic::include_proto!("csi.v1");
}

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;

pub use credential::Login;
pub use error::Error;
pub use mounts::{Assignment, serve_mounts};
pub use plugin::{Mount, PluginConfig, serve_plugin};
pub use volume::Volume;
