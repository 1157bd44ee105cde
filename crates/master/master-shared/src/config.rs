//! The master's parsed and validated configuration.

pub mod prices;
pub mod reuse;
pub mod ui;

use crate::change_counter::ChangeCounter;
use prices::Prices;
use reuse::ReuseWindows;
use rpc::security::{Security, Superusers};
use std::collections::BTreeMap;
use std::net::SocketAddr;
#[cfg(any(test, feature = "test-support"))]
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use store::CacheConfig;
use types::Secret;
use ui::UiConfig;

/// The database that holds the namespace's records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Metastore {
    /// An in-memory store that is saved to files at each flush.
    Heap,
    /// A RocksDB database.
    Rocks,
}

impl Metastore {
    /// Returns the value of the `goosefs.master.metastore` setting that selects this metastore.
    pub fn name(self) -> &'static str {
        match self {
            Metastore::Heap => "HEAP",
            Metastore::Rocks => "ROCKS",
        }
    }
}

/// Configuration of the Raft group that this master belongs to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupConfig {
    /// The peer address (`host:port`) of every member, including this one.
    pub members: Vec<String>,
    /// This member's peer address, as it is written in `members`.
    pub own: String,
    /// The address on which this member listens for its peers.
    pub listen: SocketAddr,
    /// Time without a message from the leader after which a member starts an election. Members with higher ids wait up
    /// to 50% longer.
    pub election_timeout: Duration,
    /// Interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// Number of applied entries that are retained for lagging members. A member that lags further needs a snapshot.
    pub retained_entries: u64,
    /// Rate limit for sending snapshots, in bytes per second. None means unlimited.
    pub snapshot_bandwidth: Option<u64>,
    /// `goosefs.master.embedded.journal.leader.priority`. Among the masters that have caught up, one with the highest
    /// priority leads.
    pub priority: u32,
    /// Set by the operator for a single start, after a permanent loss of quorum. This member then continues as a single
    /// master.
    pub recover: bool,
}

/// High availability with a ZooKeeper election and a shared journal.
#[derive(Clone, Debug)]
pub struct ZooKeeperMode {
    pub election: election::ZooKeeper,
    pub journal: JournalStore,
}

/// The location of a shared journal, and the options of its store.
#[derive(Clone, Debug)]
pub struct JournalStore {
    pub uri: String,
    pub properties: BTreeMap<String, String>,
    pub secrets: BTreeMap<String, Secret>,
}

/// The location and rotation limits of the audit log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuditLogConfig {
    pub file: PathBuf,
    /// The file is rotated before it exceeds this size.
    pub file_bytes_max: u64,
    pub rotated_files_max: usize,
}

#[derive(Clone, Debug)]
pub struct MasterConfig {
    /// Start-up warnings about settings, shown by `fsadmin doctor`.
    pub setting_warnings: Vec<String>,
    /// The host name under which clients and workers reach this master.
    pub hostname: String,
    /// `goosefs.master.rpc.port`: serves official clients and `goosefs.v1`.
    pub rpc_addr: SocketAddr,
    /// `goosefs.master.web.port`: serves the web UI, health checks and metrics.
    pub web_addr: SocketAddr,
    pub ui: UiConfig,
    /// None turns the audit log off.
    pub audit_log: Option<AuditLogConfig>,
    /// Serves `goosefs.internal.v1` to workers.
    pub internal_addr: SocketAddr,
    /// The Raft group of this master. None for a single master and in ZooKeeper mode.
    pub group: Option<GroupConfig>,
    /// Set instead of `group` in ZooKeeper mode.
    pub zookeeper: Option<ZooKeeperMode>,
    /// `goosefs.master.journal.folder`. In ZooKeeper mode there is no local journal, and this is the metastore's
    /// directory.
    pub journal_dir: PathBuf,
    /// `goosefs.master.metastore.dir`
    pub metastore_dir: PathBuf,
    pub metastore: Metastore,
    /// Directory for this master's small local files, such as channel registrations.
    pub work_dir: PathBuf,
    /// `goosefs.security.secret.key.file`
    pub key_file: PathBuf,
    /// `goosefs.master.backup.directory`: a path in the root under store.
    pub backup_dir: String,
    /// `goosefs.feature.level.hold`: the highest feature level that is adopted without an operator's command.
    pub level_hold: Option<u32>,
    /// Whether the master changes no store until the program that embeds it has released it.
    pub holds_store_changes: bool,
    /// Lets the mount of the program that embeds the master reuse lookups, also in a writable namespace.
    pub change_counter: Option<Arc<ChangeCounter>>,

    /// `goosefs.master.mount.table.root.ufs`. It is recorded when the namespace is created, and must not change
    /// afterwards.
    pub root_ufs: String,
    pub root_properties: BTreeMap<String, String>,
    pub root_secrets: BTreeMap<String, Secret>,
    /// The mode that `/` gets when the namespace is created.
    pub root_mode: u16,

    /// The operating-system user that runs the master.
    pub superuser: String,
    pub security: Security,
    /// `None` unless `goosefs.security.authentication.type` is KERBEROS.
    pub kerberos: Option<Arc<kerberos::Acceptor>>,
    /// `goosefs.security.oidc.*`
    pub oidc: Arc<oidc::Issuers>,
    /// The maximum age of a delegation token.
    pub delegation_lifetime: Duration,
    /// The time for which a delegation token is valid after its creation or renewal.
    pub delegation_renew_interval: Duration,
    /// `goosefs.security.kerberos.token.lifetime.max`
    pub kerberos_token_lifetime: Duration,
    pub supergroup: String,
    pub permission_enabled: bool,
    /// A recursive delete checks every directory even if TLS is not required.
    pub strict_recursive_delete: bool,
    /// Whether users have their groups in the operating system. Those lookups run on threads, so a simulation has none.
    pub system_groups: bool,
    /// `goosefs.security.authentication.type` = NOSASL
    pub nosasl: bool,
    /// The user that NOSASL clients act as.
    pub nosasl_user: String,
    pub strict_channel: bool,
    /// The proxy users. The superuser is always a proxy user and need not be listed.
    pub impersonation: rpc::Impersonation,

    /// Whether readiness requires a live worker. `goosefs local` sets it, because it is ready only when all its roles
    /// are.
    pub ready_with_worker: bool,

    /// Number of threads that serve connections.
    pub rpc_threads: usize,
    /// Maximum number of connections to the client port.
    pub connections_max: usize,
    /// Maximum number of concurrent metadata requests to one under store.
    pub store_calls_max: usize,
    /// Size of each log segment.
    pub segment_bytes: u64,
    /// Number of entries after which the metastore is flushed and the log is truncated
    /// (`goosefs.master.journal.checkpoint.period.entries`).
    pub checkpoint_entries: u64,
    /// The cache in front of the database.
    pub cache: CacheConfig,
    /// `goosefs.master.process.memory.budget`
    pub memory_budget_bytes: u64,
    /// Queueing delay limit. While the delay stays above it, the master rejects some requests. Zero disables load
    /// shedding.
    pub late: Duration,
    /// How long a client's mutation may wait for its outcome.
    pub request_timeout: Duration,
    /// How long a request waits for an under-store operation that has reserved its name.
    pub intent_wait: Duration,
    /// Number of objects that one rename copies concurrently.
    pub rename_parallelism: usize,
    /// How long the outcome of an operation id is retained, in cluster age.
    pub operation_retention: Duration,
    /// How long an incomplete file without a live stream is kept, in cluster age.
    pub incomplete_expiry: Duration,
    /// How long an unmodified entry of the staging directory is kept.
    pub staging_lifetime: Duration,
    /// Delay before the first attempt to persist a file.
    pub persist_delay: Duration,
    /// The leader's background scan of all inodes, for statistics and expiry. None turns it off.
    pub walk: Option<WalkConfig>,
    /// Expiry of unused metadata, which requires `walk`. None turns it off.
    pub expiry: Option<ExpiryConfig>,
    /// Maximum number of files that are persisted concurrently. With `None`, it follows the number of live workers.
    pub persist_concurrency: Option<usize>,
    /// Time between the starts of two polls of a sync point.
    pub active_sync_interval: Duration,
    /// Bearer token of the event webhook. None turns the webhook off.
    pub active_sync_token: Option<Secret>,
    /// Time between TTL checks. None turns them off.
    pub ttl_check_interval: Option<Duration>,
    /// The maximum number of forgotten entries whose rights are remembered.
    pub rights_limit: u64,
    /// The time after which the remembered rights of an absent object lapse. `None` keeps them.
    pub rights_lifetime: Option<Duration>,
    /// Time between two saves of the savings report's counts. None keeps them in memory only.
    pub savings_save_interval: Option<Duration>,
    pub prices: Prices,
    /// Time between periodic checks of the replication bounds (`goosefs.master.replication.check.interval`). With None,
    /// only a change of the bounds or of the workers starts a check.
    pub replication_check: Option<Duration>,
    /// `goosefs.master.zone.cache.enabled`: whether each zone caches persisted data for itself.
    pub caches_per_zone: bool,
    /// `goosefs.master.hot.block.copies.max`: the number of extra copies that a hot block may gain. `None` follows the
    /// number of workers.
    pub hot_block_copies_max: Option<usize>,
    /// How long the master remembers that the under store lacks a name. Zero disables the negative cache.
    pub negative_cache: Duration,
    pub reuse_windows: ReuseWindows,
    /// `goosefs.master.mount.table.root.freshness`
    pub root_freshness: types::FreshnessPolicy,
    /// How long a worker may cache a principal's permission.
    pub right_valid: Duration,
    /// `goosefs.master.worker.heartbeat.interval`
    pub heartbeat_interval: Duration,
    /// Time without a heartbeat after which a worker is considered lost (`goosefs.master.worker.timeout`).
    pub worker_timeout: Duration,
    /// How long clients may keep using a worker list.
    pub worker_list_lifetime: Duration,
    /// Number of points per worker on the hash ring (`goosefs.master.consistent.hash.virtual.node.num.per.worker`).
    pub virtual_nodes: u32,
}

/// The speed and frequency of the leader's background scan of all inodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WalkConfig {
    /// Number of inodes that are scanned per second.
    pub per_second: u64,
    /// Delay between the end of one scan and the start of the next.
    pub every: Duration,
}

/// The limits for the expiry of unused metadata.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExpiryConfig {
    /// Metadata expires after it has been unused for this long, in cluster age.
    pub unused: Duration,
    /// Maximum number of inodes that expire per second.
    pub per_second: u64,
}

impl ExpiryConfig {
    pub fn unused_ms(&self) -> u64 {
        u64::try_from(self.unused.as_millis()).unwrap_or(u64::MAX)
    }
}

impl MasterConfig {
    pub fn superusers(&self) -> Superusers {
        Superusers {
            security: self.security.clone(),
            account: self.superuser.clone(),
            supergroup: self.supergroup.clone(),
        }
    }

    /// Returns whether other masters hold the same state. The metastore is then bound to the cluster key.
    pub fn has_peers(&self) -> bool {
        self.group.is_some() || self.zookeeper.is_some()
    }
}

#[cfg(any(test, feature = "test-support"))]
impl MasterConfig {
    /// Returns a configuration with small sizes, short timeouts and no real directories.
    pub fn for_tests() -> MasterConfig {
        let any_port = "127.0.0.1:0".parse().expect("a valid address");
        MasterConfig {
            setting_warnings: Vec::new(),
            hostname: "localhost".into(),
            rpc_addr: any_port,
            web_addr: any_port,
            ui: UiConfig { session_lifetime: Duration::from_secs(3600), settings: Vec::new(), doctor: None },
            audit_log: None,
            internal_addr: any_port,
            group: None,
            zookeeper: None,
            journal_dir: "/none".into(),
            metastore_dir: "/none".into(),
            metastore: Metastore::Heap,
            work_dir: "/none".into(),
            key_file: "/none".into(),
            backup_dir: String::new(),
            level_hold: None,
            holds_store_changes: false,
            change_counter: None,
            root_ufs: "mem://root".into(),
            root_properties: BTreeMap::new(),
            root_secrets: BTreeMap::new(),
            root_mode: 0o755,
            superuser: "root".into(),
            security: Security::default(),
            kerberos: None,
            oidc: Arc::default(),
            delegation_lifetime: Duration::from_secs(7 * 86_400),
            delegation_renew_interval: Duration::from_secs(86_400),
            kerberos_token_lifetime: Duration::from_secs(7 * 86_400),
            supergroup: "supergroup".into(),
            permission_enabled: true,
            strict_recursive_delete: false,
            system_groups: true,
            nosasl: false,
            nosasl_user: "nobody".into(),
            strict_channel: false,
            impersonation: rpc::Impersonation::none(),
            ready_with_worker: false,
            rpc_threads: 1,
            segment_bytes: 1 << 20,
            checkpoint_entries: 50,
            cache: CacheConfig::of_bytes(1 << 20),
            memory_budget_bytes: 1 << 30,
            late: Duration::from_secs(1),
            request_timeout: Duration::from_secs(5),
            intent_wait: Duration::from_secs(2),
            rename_parallelism: 32,
            operation_retention: Duration::from_secs(900),
            staging_lifetime: Duration::from_secs(24 * 3600),
            incomplete_expiry: Duration::from_secs(3600),
            persist_delay: Duration::from_secs(1),
            persist_concurrency: Some(4),
            active_sync_interval: Duration::from_millis(300),
            active_sync_token: None,
            ttl_check_interval: None,
            rights_limit: meta::RightsLimit::default().entries,
            rights_lifetime: Some(Duration::from_secs(30 * 24 * 3600)),
            savings_save_interval: None,
            prices: Prices::default(),
            caches_per_zone: false,
            replication_check: Some(Duration::from_secs(60)),
            hot_block_copies_max: None,
            connections_max: 10_000,
            store_calls_max: 128,
            walk: Some(WalkConfig { per_second: 10_000, every: Duration::from_secs(60) }),
            expiry: None,
            negative_cache: Duration::ZERO,
            reuse_windows: ReuseWindows::STANDARD,
            root_freshness: types::FreshnessPolicy::Unset,
            right_valid: Duration::from_secs(30),
            heartbeat_interval: Duration::from_secs(1),
            worker_timeout: Duration::from_secs(10),
            worker_list_lifetime: Duration::ZERO,
            virtual_nodes: 100,
        }
    }

    /// Moves the journal, metastore, work directory, key file and root under store below `dir`.
    pub fn below(self, dir: &Path) -> MasterConfig {
        MasterConfig {
            journal_dir: dir.join("journal"),
            metastore_dir: dir.join("metastore"),
            work_dir: dir.join("work"),
            key_file: dir.join("key"),
            root_ufs: dir.join("ufs").to_str().expect("the path is valid UTF-8").to_owned(),
            ..self
        }
    }
}
