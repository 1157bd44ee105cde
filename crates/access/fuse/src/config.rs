//! The configuration of a mount.

use crate::Options;
use client::ClientOptions;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use types::GfsPath;

/// The configuration of a [`crate::Mount`]. Defaults are listed in `docs/reference/settings.md`.
#[derive(Clone, Debug)]
pub struct Config {
    /// The cluster and the daemon's user. Its timeouts are capped by `timeout`.
    pub cluster: ClientOptions,
    /// The settings with which commands can reach the cluster. Every user of the mount can read them.
    pub cluster_settings: BTreeMap<String, String>,
    /// The GooseFS directory to mount.
    pub root: GfsPath,
    pub mount_point: PathBuf,
    /// A mount there whose processes have died is removed, once the new one is ready to take its place.
    pub replaces_stale_mount: bool,
    /// The first column of the mount table.
    pub source: String,
    pub options: Options,
    /// The memory budget, which is at least [`Config::MEMORY_BYTES_MIN`].
    pub memory_bytes: u64,
    pub spool_dir: PathBuf,
    pub spool_bytes: u64,
    /// A new file that streams gives up its copy in the spool at this length.
    pub stream_copy_bytes: u64,
    /// How soon a new file or an append that stays open is committed.
    pub commit_interval: Option<Duration>,
    /// How long locks outlive a mount that has stopped responding.
    pub session_timeout: Duration,
    /// How long a request waits for an unresponsive master or worker.
    pub timeout: Duration,
    /// Requests that take longer are logged.
    pub slow_request: Option<Duration>,
    /// The host and port of the metrics server.
    pub web: Option<(String, u16)>,
}

impl Config {
    /// The smallest budget in which every kind of buffer fits.
    pub const MEMORY_BYTES_MIN: u64 = 128 << 20;

    /// Returns how long a request repeats transient failures.
    pub(crate) fn retry_time(&self) -> Duration {
        if self.options.hard { Duration::MAX } else { self.timeout }
    }
}
