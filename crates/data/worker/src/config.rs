//! The worker's configuration, already parsed and validated.

use crate::block_store::RateLimit;
use rpc::security::{Security, Superusers};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use tier::{AdmissionRules, Allocator, DirectorySpec, Eviction, Medium, Permille, Settings, Volatile, Watermarks};
use types::{DirIndex, Ordinal};
use ufs::LayerOptions;

/// One storage directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirectoryConfig {
    /// `goosefs.worker.tieredstore.level{x}.dirs.path`
    pub path: PathBuf,
    /// The x of `level{x}`; 0 is the fastest.
    pub tier: Ordinal,
    /// `…dirs.mediumtype`
    pub medium: Medium,
    /// `…dirs.quota`
    pub quota_bytes: u64,
    /// `…watermark.high.ratio` and `…watermark.low.ratio`
    pub watermarks: Watermarks,
}

impl DirectoryConfig {
    pub(crate) fn spec(&self, index: DirIndex) -> DirectorySpec {
        let DirectoryConfig { path: _, tier, medium, quota_bytes: capacity_bytes, watermarks } = *self;
        DirectorySpec { index, tier, medium, capacity_bytes, watermarks }
    }
}

#[derive(Clone, Debug)]
pub struct WorkerConfig {
    /// Start-up warnings about settings, shown by `fsadmin doctor`.
    pub setting_warnings: Vec<String>,
    /// The settings that are not at their defaults, with secrets hidden. Reports compare them between servers.
    pub shown_settings: Vec<(String, String)>,
    /// The name clients, masters and other workers use for this worker.
    pub hostname: String,
    /// The worker's availability zone. Empty if it has none.
    pub zone: String,
    /// `goosefs.worker.rpc.port`: BlockWorker and SASL. Port 0 picks a free one.
    pub rpc_addr: SocketAddr,
    /// `goosefs.worker.web.port`: health and metrics.
    pub web_addr: SocketAddr,
    /// `goosefs.worker.data.server.domain.socket.address`: the socket for short-circuit reads. `None` uses an abstract
    /// socket, which needs no shared file system.
    pub domain_socket: Option<PathBuf>,
    /// `host:port` of each master's `goosefs.internal.v1`.
    pub masters: Vec<String>,
    /// Set in ZooKeeper mode, where it replaces `masters`.
    pub zookeeper: Option<election::ZooKeeper>,
    pub directories: Vec<DirectoryConfig>,
    /// `goosefs.worker.read.cache.min.ratio`
    pub read_share_min: Permille,
    /// `goosefs.worker.tieredstore.free.ahead.bytes`
    pub free_ahead_bytes: u64,
    /// `goosefs.worker.tieredstore.move.bandwidth`: the rate limit for migrations between tiers.
    pub carry_pace: RateLimit,
    /// `goosefs.worker.scrub.bandwidth`: the rate limit for background verification. `None` disables it.
    pub scrub_pace: Option<RateLimit>,
    /// `goosefs.worker.activity.enabled`
    pub counts_activity: bool,
    /// Whether unpersisted blocks may be stored in MEM directories.
    pub volatile: Volatile,
    /// `goosefs.worker.allocator.class`
    pub allocator: Allocator,
    /// `goosefs.worker.block.annotator.class`
    pub eviction: Eviction,
    /// Decides which blocks are cached when they are read.
    pub admission: AdmissionRules,
    /// The other eviction policies with their configured parameters, which the advisor simulates.
    pub others: Vec<Eviction>,
    /// Holds channel registrations, records of running uploads, and upload spill files.
    pub work_dir: PathBuf,
    /// `goosefs.security.secret.key.file`, or a token file made from it.
    pub key_file: PathBuf,

    /// `goosefs.security.authentication.type` = NOSASL
    pub nosasl: bool,
    /// The user name given to NOSASL clients.
    pub nosasl_user: String,
    /// `goosefs.security.authentication.strict.channel`
    pub strict_channel: bool,
    /// The proxy users, apart from the superuser, who is always one.
    pub impersonation: rpc::Impersonation,
    /// The user that runs this worker. This user and the supergroup may administer it.
    pub superuser: String,
    pub security: Security,
    /// `goosefs.security.authorization.permission.supergroup`
    pub supergroup: String,

    /// Threads that serve connections.
    pub rpc_threads: usize,
    /// Maximum number of connections to the RPC port.
    pub connections_max: usize,
    /// Maximum number of concurrent calls to the disk of one directory.
    pub disk_calls_max: usize,
    /// The least free space that the cache leaves on a disk, up to a quarter of its size.
    pub reserve_bytes_min: u64,
    /// `goosefs.worker.process.memory.budget`: the memory that this process may use besides its tiers.
    pub memory_budget_bytes: u64,
    /// Maximum number of concurrent ranged reads per under store.
    pub fetches_per_store: usize,
    /// How long a ranged read is retried without progress.
    pub fetch_timeout: Duration,
    /// `goosefs.worker.ufs.read.parallelism`: concurrent ranged requests for one sequential reader. With `None`,
    /// they follow the measured rate.
    pub read_parallelism: Option<usize>,
    /// `goosefs.worker.ufs.write.parallelism`: parts of one file that are uploaded concurrently. With `None`, they
    /// follow the measured rate.
    pub write_parallelism: Option<usize>,
    /// Maximum number of files persisted concurrently.
    pub persist_concurrency: usize,
    /// `goosefs.job.worker.threadpool.size`
    pub job_slots: usize,
    /// Timeout of one call to a master.
    pub master_timeout: Duration,
}

impl WorkerConfig {
    pub(crate) fn superusers(&self) -> Superusers {
        Superusers {
            security: self.security.clone(),
            account: self.superuser.clone(),
            supergroup: self.supergroup.clone(),
        }
    }

    /// Returns a default configuration for `directories` that listens on free loopback ports.
    pub fn local(directories: Vec<DirectoryConfig>, work_dir: PathBuf, key_file: PathBuf) -> WorkerConfig {
        let loopback = SocketAddr::from(([127, 0, 0, 1], 0));
        WorkerConfig {
            setting_warnings: Vec::new(),
            shown_settings: Vec::new(),
            hostname: "127.0.0.1".into(),
            zone: String::new(),
            rpc_addr: loopback,
            web_addr: loopback,
            domain_socket: None,
            masters: Vec::new(),
            zookeeper: None,
            directories,
            read_share_min: Settings::default().read_share_min,
            free_ahead_bytes: 0,
            carry_pace: RateLimit { bytes_per_s: None },
            scrub_pace: None,
            counts_activity: false,
            volatile: Volatile::Refuse,
            allocator: Allocator::MaxFree,
            eviction: Eviction::default(),
            admission: AdmissionRules::default(),
            others: Settings::default().others_than(Eviction::default()),
            work_dir,
            key_file,
            nosasl: false,
            nosasl_user: "nobody".into(),
            strict_channel: false,
            impersonation: rpc::Impersonation::none(),
            superuser: "root".into(),
            security: Security::default(),
            supergroup: "supergroup".into(),
            rpc_threads: 2,
            memory_budget_bytes: 512 * 1024 * 1024,
            connections_max: 10_000,
            disk_calls_max: crate::block_store::DEFAULT_DISK_CALLS,
            reserve_bytes_min: 0,
            fetches_per_store: 64,
            fetch_timeout: LayerOptions::default().read_timeout,
            read_parallelism: None,
            write_parallelism: None,
            persist_concurrency: 4,
            job_slots: 32,
            master_timeout: Duration::from_secs(10),
        }
    }

    pub(crate) fn tier_settings(&self) -> Settings {
        Settings {
            read_share_min: self.read_share_min,
            free_ahead_bytes: self.free_ahead_bytes,
            volatile: self.volatile,
            allocator: self.allocator,
            eviction: self.eviction,
            others: self.others.clone(),
        }
    }
}
