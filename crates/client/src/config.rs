//! The client's configuration, already parsed and validated.

use crate::StoreAccess;
use std::time::Duration;
use types::{ChecksumKind, LoadMetadata, WriteType};

/// The authentication method of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Auth {
    /// SASL PLAIN with the user name. The server trusts the name.
    Simple,
    /// No handshake. Servers treat the caller as their configured NOSASL user.
    Nosasl,
}

/// The configuration of a [`crate::FileSystem`]. Defaults are listed in `docs/reference/settings.md`.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// The host and port of every master. Must not be empty.
    pub masters: Vec<(String, u16)>,
    /// The user name sent to servers.
    pub user: String,
    /// The authentication method.
    pub auth: Auth,
    /// Timeout for opening a connection, including the handshake.
    pub connect_timeout: Duration,
    /// Timeout for one metadata call, including retries.
    pub rpc_timeout: Duration,
    /// How long a previously connected client searches for a leader.
    pub polling_timeout: Duration,
    /// Idle timeout of a stream to a worker.
    pub data_timeout: Duration,
    /// Size of each data message sent to a worker.
    pub write_chunk_bytes: usize,
    /// Size of each data message requested from a worker. Must be below 4 MiB.
    pub read_chunk_bytes: usize,
    /// Number of messages that a worker may send ahead of a sequential reader.
    pub prefetch_window: u32,
    /// Block size of new files.
    pub block_bytes: u64,
    /// Write type of new files. `None` uses the directory's `innerWriteType`, or CACHE_THROUGH if it has none.
    pub write_type: Option<WriteType>,
    /// The checksum computed for new files.
    pub checksum: ChecksumKind,
    /// Whether reads populate the cache.
    pub read_caches: bool,
    /// When the master loads metadata from the under store.
    pub load: LoadMetadata,
    /// Age after which metadata is synchronised with the under store. `None` means never.
    pub sync_interval: Option<Duration>,
    /// Target number of replicas of an ASYNC_THROUGH file.
    pub replicas: usize,
    /// Minimum number of replicas of an ASYNC_THROUGH file.
    pub replicas_min: usize,
    /// Delay before an ASYNC_THROUGH file is uploaded. `None` waits for an explicit persist.
    pub persist_wait: Option<Duration>,
    /// Whether a rename also schedules a persist.
    pub persist_on_rename: bool,
    /// Maximum number of workers tried for one block.
    pub read_workers: usize,
    /// Number of workers queried for a block before it is read. 0 disables the check.
    pub check_replicas: usize,
    /// Free space that a worker needs to accept ASYNC_THROUGH writes.
    pub worker_remain_bytes: u64,
    /// Free space that a worker needs to accept ASYNC_THROUGH writes, as a fraction of its capacity.
    pub worker_remain_ratio: f64,
    /// Under stores that this client may read directly when workers fail or are slow.
    pub stores: Vec<StoreAccess>,
    /// How long a read waits for a worker before it also tries the under store.
    pub store_patience: Duration,
}

impl Default for ClientConfig {
    fn default() -> ClientConfig {
        ClientConfig {
            masters: vec![("localhost".into(), 9200)],
            user: "nobody".into(),
            auth: Auth::Simple,
            connect_timeout: Duration::from_secs(30),
            rpc_timeout: Duration::from_secs(300),
            polling_timeout: Duration::from_secs(30),
            data_timeout: Duration::from_secs(3600),
            write_chunk_bytes: 1 << 20,
            read_chunk_bytes: 1 << 20,
            prefetch_window: 8,
            block_bytes: 64 << 20,
            write_type: None,
            checksum: ChecksumKind::Crc32c,
            read_caches: true,
            load: LoadMetadata::Once,
            sync_interval: None,
            replicas: 2,
            replicas_min: 1,
            persist_wait: Some(Duration::ZERO),
            persist_on_rename: false,
            read_workers: 3,
            check_replicas: 0,
            worker_remain_bytes: 128 << 20,
            worker_remain_ratio: 0.015,
            stores: Vec::new(),
            store_patience: Duration::from_millis(200),
        }
    }
}
