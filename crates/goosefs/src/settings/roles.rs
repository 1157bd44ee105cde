//! Builds the configuration of each role from the settings. Defaults belong in the table, not here.

pub use super::client::process_user;
use super::client::{LOGIN, is_nosasl, size, small};
use super::compatibility::JOURNAL_TYPE;
use super::memory::budget;
use super::network::{GROUP, distinct, join, listen, masters, own_master_hostname, worker_hostname};
use super::stores::{self, root_properties};
use super::{Error, Role, Settings, Source, security, table, zookeeper};
use master::{
    CacheConfig, Eviction, ExpiryConfig, GroupConfig, JournalStore, MasterConfig, Metastore, WalkConfig, ZooKeeperMode,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tier::{AdmissionRules, Allocator, Medium, Permille, Volatile, Watermarks};
use types::Ordinal;
use worker::{DirectoryConfig, RateLimit, ReloadedSettings, SettingsLoader, WorkerConfig};

const FOLDER: &str = "goosefs.master.journal.folder";
const WORKER_BUDGET: &str = "goosefs.worker.process.memory.budget";
const RAMDISK: &str = "goosefs.worker.ramdisk.size";
const ELECTION: &str = "goosefs.master.embedded.journal.election.timeout";
const HEARTBEAT: &str = "goosefs.master.embedded.journal.heartbeat.interval";
/// The user that servers assign to unauthenticated callers, unless one is configured.
const DEFAULT_NOSASL_USER: &str = "nobody";

/// Returns the configured proxy users.
fn impersonation(settings: &Settings) -> rpc::Impersonation {
    let entries = settings.below("goosefs.master.security.impersonation.");
    entries.iter().fold(rpc::Impersonation::none(), |rules, (key, names)| match key.rsplit_once('.') {
        Some((proxy, "users")) => rules.for_users(proxy, names),
        Some((proxy, "groups")) => rules.for_groups(proxy, names),
        Some(_) | None => rules,
    })
}

/// Builds a master's configuration. The user that runs this process becomes the superuser.
pub fn master(settings: &Settings) -> Result<MasterConfig, Error> {
    settings.check_for_server()?;
    security::check(settings, Role::Master)?;
    let metastore =
        if settings.word("goosefs.master.metastore") == "HEAP" { Metastore::Heap } else { Metastore::Rocks };
    let metastore_dirs = settings.list("goosefs.master.metastore.dir");
    if metastore_dirs.len() > 1 {
        tracing::warn!(used = %metastore_dirs[0], "goosefs.master.metastore.dir lists several directories; only the first is used");
    }
    let metastore_dir = metastore_dirs.into_iter().next().ok_or_else(|| missing("goosefs.master.metastore.dir"))?;
    let root_ufs = stores::root_uri(settings)?;
    let (root_properties, root_secrets) = root_properties(settings, &root_ufs)?;
    let zookeeper = zookeeper_mode(settings)?;
    let journal_dir = if zookeeper.is_some() { PathBuf::from(&metastore_dir) } else { journal_dir(settings)? };
    let hostname = own_master_hostname(settings).ok_or_else(|| {
        let port = settings.port("goosefs.master.embedded.journal.port");
        let reason = format!(
            "this host is not in the list with port {port}, or is in it more than once; set goosefs.master.hostname \
             and goosefs.master.embedded.journal.port to match its entry"
        );
        settings.unusable(GROUP, reason)
    })?;
    let rpc_addr = listen(settings, &hostname, "goosefs.master.bind.host", "goosefs.master.rpc.port")?;
    let web_addr = listen(settings, &hostname, "goosefs.master.web.bind.host", "goosefs.master.web.port")?;
    let internal_addr = listen(settings, &hostname, "goosefs.master.bind.host", "goosefs.master.internal.rpc.port")?;
    let group = group(settings, &hostname)?;
    let mut ports = vec![
        ("goosefs.master.rpc.port", rpc_addr),
        ("goosefs.master.web.port", web_addr),
        ("goosefs.master.internal.rpc.port", internal_addr),
    ];
    ports.extend(group.as_ref().map(|group| ("goosefs.master.embedded.journal.port", group.listen)));
    distinct(settings, &ports)?;
    let heartbeat_interval = settings.duration("goosefs.master.worker.heartbeat.interval")?;
    let worker_timeout = settings.duration("goosefs.master.worker.timeout")?;
    if worker_timeout <= heartbeat_interval {
        let reason = "it must be longer than goosefs.master.worker.heartbeat.interval, or every worker would time out";
        return Err(settings.unusable("goosefs.master.worker.timeout", reason));
    }
    let walk = walk(settings)?;
    Ok(MasterConfig {
        setting_warnings: settings.overridden(),
        hostname,
        rpc_addr,
        web_addr,
        ui: super::ui::config(settings)?,
        audit_log: audit_log(settings)?,
        internal_addr,
        group,
        zookeeper,
        journal_dir,
        metastore_dir: metastore_dir.into(),
        metastore,
        work_dir: settings.path("goosefs.work.dir").join("master"),
        backup_dir: settings.word("goosefs.master.backup.directory"),
        level_hold: if_set(settings, "goosefs.feature.level.hold", small),
        holds_store_changes: false,
        change_counter: None,
        key_file: settings.path("goosefs.security.secret.key.file"),
        root_ufs,
        root_properties,
        root_secrets,
        root_mode: 0o755,
        superuser: process_user(),
        // Offline commands share this configuration and need no certificate. A server calls `tls::start`.
        security: Default::default(),
        kerberos: None,
        oidc: Default::default(),
        kerberos_token_lifetime: settings.duration("goosefs.security.kerberos.token.lifetime.max")?,
        delegation_lifetime: settings.duration("goosefs.security.delegation.token.lifetime.ms")?,
        delegation_renew_interval: settings.duration("goosefs.security.delegation.token.renew.interval.ms")?,
        supergroup: settings.word("goosefs.security.authorization.permission.supergroup"),
        permission_enabled: settings.switch("goosefs.security.authorization.permission.enabled"),
        strict_recursive_delete: settings.switch("goosefs.security.authorization.recursive.delete.strict"),
        system_groups: true,
        nosasl: is_nosasl(settings)?,
        nosasl_user: settings.word_if_set(LOGIN).unwrap_or_else(|| DEFAULT_NOSASL_USER.into()),
        strict_channel: settings.switch("goosefs.security.authentication.strict.channel"),
        impersonation: impersonation(settings),
        ready_with_worker: false,
        rpc_threads: threads(settings, "goosefs.master.rpc.executor.core.pool.size"),
        segment_bytes: settings.bytes("goosefs.master.journal.log.size.bytes.max"),
        checkpoint_entries: settings.count("goosefs.master.journal.checkpoint.period.entries"),
        cache: metadata_cache(settings, metastore),
        memory_budget_bytes: budget(settings, "goosefs.master.process.memory.budget"),
        connections_max: size(settings, "goosefs.master.rpc.connections.max"),
        store_calls_max: size(settings, "goosefs.master.ufs.request.concurrency"),
        late: settings.duration_or_off("goosefs.master.overload.wait").unwrap_or(Duration::ZERO),
        request_timeout: settings.duration("goosefs.master.request.timeout")?,
        intent_wait: settings.duration("goosefs.master.store.operation.wait")?,
        rename_parallelism: size(settings, "goosefs.master.ufs.rename.parallelism"),
        operation_retention: settings.duration("goosefs.master.operation.id.retention")?,
        staging_lifetime: settings.duration("goosefs.master.staging.lifetime")?,
        incomplete_expiry: settings.duration("goosefs.master.incomplete.file.timeout")?,
        walk,
        expiry: expiry(settings, walk.is_some())?,
        persist_delay: settings.duration("goosefs.master.persistence.initial.wait.time")?,
        persist_concurrency: if_set(settings, "goosefs.master.persistence.max.concurrent", size),
        active_sync_interval: settings.duration("goosefs.master.ufs.active.sync.interval")?,
        active_sync_token: settings
            .word_if_set("goosefs.master.ufs.active.sync.webhook.token")
            .filter(|token| !token.is_empty())
            .map(types::Secret::new),
        ttl_check_interval: settings.duration_or_off("goosefs.master.ttl.checker.interval"),
        rights_limit: settings.count("goosefs.master.remembered.rights.max"),
        rights_lifetime: settings.duration_or_off("goosefs.master.remembered.rights.lifetime"),
        savings_save_interval: Some(settings.duration("goosefs.master.savings.save.interval")?),
        prices: master::Prices {
            currency: settings.word("goosefs.master.savings.currency"),
            get_per_1000: settings.ratio("goosefs.master.savings.price.get"),
            list_per_1000: settings.ratio("goosefs.master.savings.price.list"),
            traffic_per_gib: settings.ratio("goosefs.master.savings.price.traffic"),
            cross_zone_per_gib: settings.ratio("goosefs.master.savings.price.cross.zone"),
            cache_per_gib_month: settings.ratio("goosefs.master.savings.price.cache"),
        },
        replication_check: settings.duration_or_off("goosefs.master.replication.check.interval"),
        caches_per_zone: settings.switch("goosefs.master.zone.cache.enabled"),
        hot_block_copies_max: if_set(settings, "goosefs.master.hot.block.copies.max", size),
        negative_cache: settings
            .duration_or_off("goosefs.master.metadata.negative.cache.lifetime")
            .unwrap_or(Duration::ZERO),
        reuse_windows: master::ReuseWindows::for_this_process(),
        root_freshness: ::settings::freshness::root(settings)?,
        right_valid: settings.duration("goosefs.master.right.lifetime")?,
        heartbeat_interval,
        worker_timeout,
        worker_list_lifetime: settings.duration("goosefs.master.worker.list.lifetime")?,
        virtual_nodes: small(settings, "goosefs.master.consistent.hash.virtual.node.num.per.worker"),
    })
}

/// Reads a setting that has no default.
fn if_set<T>(settings: &Settings, key: &str, read: fn(&Settings, &str) -> T) -> Option<T> {
    settings.value(key).map(|_| read(settings, key))
}

/// Returns the settings of ZooKeeper mode, if it is enabled. Fails if they contradict those of Raft.
fn zookeeper_mode(settings: &Settings) -> Result<Option<ZooKeeperMode>, Error> {
    if !settings.switch(zookeeper::ENABLED) {
        return Ok(None);
    }
    if settings.word(JOURNAL_TYPE) != "UFS" {
        let reason = format!("ZooKeeper mode needs {JOURNAL_TYPE}=UFS; for Raft, set this to false");
        return Err(settings.unusable(zookeeper::ENABLED, reason));
    }
    if settings.addresses(GROUP).len() > 1 {
        let reason = format!("it configures Raft, but {}=true; remove one of the two", zookeeper::ENABLED);
        return Err(settings.unusable(GROUP, reason));
    }
    let Some(election) = zookeeper::ensemble(settings)? else { return Ok(None) };
    if settings.source(FOLDER) == Source::Default {
        let hint = "with goosefs.zookeeper.enabled=true, set it to a directory or URI that all masters share";
        return Err(Error::Missing { key: FOLDER.to_owned(), hint });
    }
    let folder = settings.word(FOLDER);
    ufs::StoreUri::parse(&folder).map_err(|error| settings.unusable(FOLDER, error.to_string()))?;
    Ok(Some(ZooKeeperMode { election, journal: journal_store(settings, folder) }))
}

/// Returns the shared journal at `uri`, with the configured options of its store.
pub fn journal_store(settings: &Settings, uri: String) -> JournalStore {
    let (properties, secrets) = zookeeper::journal_options(settings);
    JournalStore { uri, properties, secrets }
}

/// Returns the local journal directory. The journal type UFS is treated as EMBEDDED, which is equivalent only for a
/// single master on a local disk.
///
/// Errors: ZooKeeper mode is enabled, several masters would share the journal, or the journal folder is a remote URI.
pub fn journal_dir(settings: &Settings) -> Result<PathBuf, Error> {
    if settings.switch(zookeeper::ENABLED) {
        return Err(settings.unusable(zookeeper::ENABLED, "this command works only on a local journal"));
    }
    let has_peers = [GROUP, "goosefs.master.rpc.addresses"].iter().any(|key| settings.addresses(key).len() > 1);
    if has_peers && settings.word(JOURNAL_TYPE) == "UFS" {
        let reason = format!(
            "masters can share a journal only with goosefs.zookeeper.enabled=true; for Raft, set it to EMBEDDED and \
             list them in {GROUP}"
        );
        return Err(settings.unusable(JOURNAL_TYPE, reason));
    }
    let folder = settings.word(FOLDER);
    match folder.split_once("://") {
        None => Ok(folder.into()),
        Some(("file", path)) => Ok(path.into()),
        Some(_) => Err(settings.unusable(
            FOLDER,
            "a remote journal needs goosefs.zookeeper.enabled=true; for Raft, use a local directory",
        )),
    }
}

/// Returns the audit log's configuration, or None if it is turned off.
fn audit_log(settings: &Settings) -> Result<Option<master::AuditLogConfig>, Error> {
    const FILE: &str = "goosefs.master.audit.logging.file";
    const SIZE: &str = "goosefs.master.audit.logging.max.size";
    if !settings.switch("goosefs.master.audit.logging.enabled") {
        return Ok(None);
    }
    if settings.bytes(SIZE) < 4 << 10 {
        return Err(settings.unusable(SIZE, "it must be at least 4KB"));
    }
    let path_if_set = |key| settings.value(key).map(|_| settings.path(key));
    let directory = path_if_set("goosefs.logs.dir").unwrap_or_else(|| settings.path("goosefs.work.dir").join("logs"));
    Ok(Some(master::AuditLogConfig {
        file: path_if_set(FILE).unwrap_or_else(|| directory.join("master_audit.log")),
        file_bytes_max: settings.bytes(SIZE),
        rotated_files_max: size(settings, "goosefs.master.audit.logging.max.files"),
    }))
}

/// Returns the configuration of the background scan of all inodes, or `None` if the scan is disabled.
fn walk(settings: &Settings) -> Result<Option<WalkConfig>, Error> {
    let per_second = settings.count("goosefs.master.metadata.walk.rate");
    let every = settings.duration("goosefs.master.metadata.walk.interval")?;
    Ok((per_second > 0).then_some(WalkConfig { per_second, every }))
}

/// Returns the configuration for expiring unused metadata, or `None` if metadata never expires.
fn expiry(settings: &Settings, is_walk_enabled: bool) -> Result<Option<ExpiryConfig>, Error> {
    const UNUSED: &str = "goosefs.master.metadata.expiry.unused.time";
    let Some(unused) = settings.duration_or_off(UNUSED) else { return Ok(None) };
    if unused < Duration::from_secs(1) {
        return Err(settings.unusable(UNUSED, "it must be at least 1s, or -1 to disable expiry"));
    }
    if !is_walk_enabled {
        let reason = "expiry needs the inode scan, but goosefs.master.metadata.walk.rate is 0; raise the rate, or set this to -1";
        return Err(settings.unusable(UNUSED, reason));
    }
    Ok(Some(ExpiryConfig { unused, per_second: settings.count("goosefs.master.metadata.expiry.rate") }))
}

/// Returns the configuration of the metastore's in-memory cache. A heap metastore is already in memory, so it gets no
/// cache.
fn metadata_cache(settings: &Settings, metastore: Metastore) -> CacheConfig {
    let bytes = match metastore {
        Metastore::Rocks => budget(settings, "goosefs.master.metastore.cache.bytes"),
        Metastore::Heap => 0,
    };
    let name = settings.word("goosefs.master.metastore.cache.type");
    CacheConfig {
        entries: size(settings, "goosefs.master.metastore.inode.cache.max.size"),
        bytes: usize::try_from(bytes).unwrap_or(usize::MAX),
        eviction: Eviction::named(&name).expect("the settings table allows only known policies"),
    }
}

/// Returns the configuration of this master's Raft group, or `None` for a single master.
fn group(settings: &Settings, hostname: &str) -> Result<Option<GroupConfig>, Error> {
    let members: Vec<String> = settings.addresses(GROUP).iter().map(|(host, port)| join(host, *port)).collect();
    if members.len() < 2 {
        return Ok(None);
    }
    let own_address = join(hostname, settings.port("goosefs.master.embedded.journal.port"));
    match members.iter().filter(|member| **member == own_address).count() {
        0 => {
            let reason = format!(
                "this master, {own_address}, is not in the list; set goosefs.master.hostname and \
                 goosefs.master.embedded.journal.port to match its entry exactly"
            );
            return Err(settings.unusable(GROUP, reason));
        }
        1 => {}
        count => {
            return Err(
                settings.unusable(GROUP, format!("{own_address} is listed {count} times; list each master once"))
            );
        }
    }
    if members.len().is_multiple_of(2) {
        tracing::warn!(
            masters = members.len(),
            "{GROUP} lists an even number of masters; one fewer would tolerate the same number of failures"
        );
    }
    let (election_timeout, heartbeat) = (settings.duration(ELECTION)?, settings.duration(HEARTBEAT)?);
    if heartbeat < Duration::from_millis(10) {
        return Err(settings.unusable(HEARTBEAT, "it must be at least 10ms"));
    }
    if election_timeout < heartbeat * 3 || election_timeout > Duration::from_secs(300) {
        let reason = format!(
            "it must be at least three times {HEARTBEAT} ({} ms), and at most 5 minutes",
            heartbeat.as_millis()
        );
        return Err(settings.unusable(ELECTION, reason));
    }
    let listen = listen(
        settings,
        hostname,
        "goosefs.master.embedded.journal.bind.host",
        "goosefs.master.embedded.journal.port",
    )?;
    Ok(Some(GroupConfig {
        members,
        own: own_address,
        listen,
        election_timeout,
        heartbeat,
        retained_entries: settings.count("goosefs.master.embedded.journal.retained.entries"),
        snapshot_bandwidth: Some(settings.bytes("goosefs.master.embedded.journal.snapshot.bandwidth"))
            .filter(|bytes| *bytes > 0),
        priority: u32::try_from(settings.count("goosefs.master.embedded.journal.leader.priority")).unwrap_or(u32::MAX),
        recover: false,
    }))
}

/// Builds a worker's configuration.
pub fn worker(settings: &Settings) -> Result<WorkerConfig, Error> {
    settings.check_for_server()?;
    security::check(settings, Role::Worker)?;
    let hostname = worker_hostname(settings)?;
    let volatile = settings.switch("goosefs.worker.tieredstore.unpersisted.volatile.allowed");
    let internal = settings.port("goosefs.master.internal.rpc.port");
    let mut internals = settings.addresses("goosefs.master.internal.rpc.addresses");
    if internals.is_empty() {
        let masters = masters(settings, "goosefs.master.internal.rpc.port");
        internals = masters.into_iter().map(|(host, _)| (host, internal)).collect();
    }
    let rpc_addr = listen(settings, &hostname, "goosefs.worker.bind.host", "goosefs.worker.rpc.port")?;
    let web_addr = listen(settings, &hostname, "goosefs.worker.web.bind.host", "goosefs.worker.web.port")?;
    distinct(settings, &[("goosefs.worker.rpc.port", rpc_addr), ("goosefs.worker.web.port", web_addr)])?;
    let (eviction, others) = evictions(settings);
    let limit = |key| Some(settings.bytes(key)).filter(|bytes| *bytes > 0);
    let directories = directories(settings)?;
    let settings = &beside_tiers(settings, &directories);
    let mut setting_warnings = worker_warnings(settings, &directories);
    setting_warnings.extend(memory_warning(settings));
    Ok(WorkerConfig {
        setting_warnings,
        zone: settings.word_if_set(super::client::ZONE).unwrap_or_default(),
        shown_settings: super::ui::explicit_settings(settings),
        hostname,
        rpc_addr,
        web_addr,
        domain_socket: domain_socket(settings, rpc_addr.port()),
        masters: internals.into_iter().map(|(host, port)| join(&host, port)).collect(),
        zookeeper: zookeeper::ensemble(settings)?,
        directories,
        read_share_min: permille(settings.ratio("goosefs.worker.read.cache.min.ratio")),
        free_ahead_bytes: settings.bytes("goosefs.worker.tieredstore.free.ahead.bytes"),
        carry_pace: RateLimit { bytes_per_s: limit("goosefs.worker.tieredstore.move.bandwidth") },
        counts_activity: settings.switch("goosefs.worker.activity.enabled"),
        scrub_pace: limit("goosefs.worker.scrub.bandwidth").map(|rate| RateLimit { bytes_per_s: Some(rate) }),
        volatile: if volatile { Volatile::Allow } else { Volatile::Refuse },
        allocator: match settings.word("goosefs.worker.allocator.class").as_str() {
            "RoundRobinAllocator" => Allocator::RoundRobin,
            "GreedyAllocator" => Allocator::Greedy,
            _ => Allocator::MaxFree,
        },
        eviction,
        admission: AdmissionRules {
            file_bytes_max: limit("goosefs.worker.read.cache.file.size.max"),
            second_use: settings.switch("goosefs.worker.read.cache.second.use"),
        },
        others,
        work_dir: settings.path("goosefs.work.dir").join("worker"),
        key_file: settings.path("goosefs.security.secret.key.file"),
        nosasl: is_nosasl(settings)?,
        nosasl_user: settings.word_if_set(LOGIN).unwrap_or_else(|| DEFAULT_NOSASL_USER.into()),
        strict_channel: settings.switch("goosefs.security.authentication.strict.channel"),
        impersonation: impersonation(settings),
        superuser: process_user(),
        // Offline commands share this configuration and need no certificate. A server calls `tls::start`.
        security: Default::default(),
        supergroup: settings.word("goosefs.security.authorization.permission.supergroup"),
        rpc_threads: threads(settings, "goosefs.worker.rpc.threads"),
        memory_budget_bytes: budget(settings, WORKER_BUDGET),
        connections_max: size(settings, "goosefs.worker.rpc.connections.max"),
        disk_calls_max: size(settings, "goosefs.worker.disk.concurrency"),
        reserve_bytes_min: 0,
        read_parallelism: if_set(settings, "goosefs.worker.ufs.read.parallelism", size),
        write_parallelism: if_set(settings, "goosefs.worker.ufs.write.parallelism", size),
        fetches_per_store: size(settings, "goosefs.worker.ufs.read.concurrency"),
        fetch_timeout: settings.duration("goosefs.worker.ufs.read.timeout")?,
        persist_concurrency: size(settings, "goosefs.worker.persist.concurrency"),
        job_slots: size(settings, "goosefs.job.worker.threadpool.size"),
        master_timeout: settings.duration("goosefs.worker.master.timeout")?,
    })
}

/// Returns the settings with the limits that a server on this machine would derive. Invalid tiers count as none.
pub fn effective(settings: &Settings) -> Settings {
    beside_tiers(settings, &directories(settings).unwrap_or_default())
}

/// Derives the worker's limits from the memory that its MEM tiers leave. The kernel charges a tmpfs's pages to the cgroup
/// that wrote them.
fn beside_tiers(settings: &Settings, directories: &[DirectoryConfig]) -> Settings {
    let in_memory = directories.iter().filter(|dir| dir.medium == Medium::Mem && is_in_memory(&dir.path));
    let mut machine = settings.machine();
    machine.memory_tier_bytes = in_memory.map(|dir| dir.quota_bytes).fold(0, u64::saturating_add);
    settings.for_machine(machine)
}

/// Returns a warning if the worker's budget and its MEM tiers do not fit the memory together.
fn memory_warning(settings: &Settings) -> Option<String> {
    let tiers = settings.machine().memory_tier_bytes >> 20;
    let budget = settings.bytes(WORKER_BUDGET) >> 20;
    let limit = settings.machine().memory_bytes >> 20;
    (tiers + budget > limit).then(|| {
        format!(
            "the MEM tiers ({tiers}MB) and {WORKER_BUDGET} ({budget}MB) exceed the memory of the machine or cgroup \
             ({limit}MB), so the kernel may kill the worker; lower them, or raise the limit"
        )
    })
}

/// Returns the path of the short-circuit socket. Site files with `….as.uuid=true` name a directory to create it in.
fn domain_socket(settings: &Settings, rpc_port: u16) -> Option<PathBuf> {
    let path = PathBuf::from(settings.word_if_set("goosefs.worker.data.server.domain.socket.address")?);
    Some(if path.is_dir() { path.join(format!("worker-{rpc_port}.sock")) } else { path })
}

/// Returns the warnings that a worker logs at start-up and reports to `fsadmin doctor`.
fn worker_warnings(settings: &Settings, directories: &[DirectoryConfig]) -> Vec<String> {
    let on_disk = directories.iter().filter(|dir| dir.medium == Medium::Mem && !is_in_memory(&dir.path));
    let on_disk = on_disk.map(|dir| {
        format!(
            "cache directory {} is configured as MEM but is not in memory; point \
             goosefs.worker.tieredstore.level{}.dirs.path at a tmpfs, or declare the tier as SSD or HDD",
            dir.path.display(),
            dir.tier.0
        )
    });
    settings.overridden().into_iter().chain(on_disk).collect()
}

/// Whether `path` is, or would be created, on a tmpfs or ramfs.
fn is_in_memory(path: &Path) -> bool {
    const TMPFS_MAGIC: i128 = 0x0102_1994;
    const RAMFS_MAGIC: i128 = 0x8584_58f6;
    let file_system = Path::new(".").join(path).ancestors().find_map(|dir| rustix::fs::statfs(dir).ok());
    file_system.is_some_and(|stats| matches!(i128::from(stats.f_type), TMPFS_MAGIC | RAMFS_MAGIC))
}

/// Returns the callback with which a running worker reloads its settings.
///
/// `started` holds the settings that the worker started with, and `load` reads the current ones.
pub fn settings_reloader(
    started: &Settings,
    load: impl Fn() -> anyhow::Result<Settings> + Send + Sync + 'static,
) -> Arc<SettingsLoader> {
    let started = started.clone();
    Arc::new(move || {
        let current = load().map_err(|error| types::sentence(error.as_ref()))?;
        let config = worker(&current).map_err(|error| types::sentence(&error))?;
        let mut at_next_start = current.changed_since(&started);
        at_next_start.retain(|key| applies_to_worker(key) && !is_reloadable(key));
        Ok(ReloadedSettings { config, at_next_start })
    })
}

fn applies_to_worker(key: &str) -> bool {
    table::find(key).is_some_and(|row| match row.role {
        Role::Worker | Role::Servers | Role::All => true,
        Role::Master | Role::Proxy | Role::Client | Role::Nobody => false,
    })
}

/// Returns whether a running worker applies changes to this setting. See `worker::block_store::reconfigure`.
fn is_reloadable(key: &str) -> bool {
    const OTHER_KEYS: [&str; 3] = [RAMDISK, "goosefs.worker.read.cache.min.ratio", "goosefs.worker.allocator.class"];
    key.starts_with("goosefs.worker.tieredstore.") || OTHER_KEYS.contains(&key) || super::tls::is_reloaded(key)
}

/// Returns the configured eviction policy, and all the other policies.
fn evictions(settings: &Settings) -> (tier::Eviction, Vec<tier::Eviction>) {
    let lrfu = tier::Eviction::Lrfu {
        step: settings.ratio("goosefs.worker.block.annotator.lrfu.step.factor"),
        attenuation: settings.ratio("goosefs.worker.block.annotator.lrfu.attenuation.factor"),
    };
    let mut others =
        vec![tier::Eviction::Adaptive, tier::Eviction::Lru, lrfu, tier::Eviction::S3Fifo, tier::Eviction::Epoch];
    let name = settings.word("goosefs.worker.block.annotator.class");
    let selected = others
        .iter()
        .position(|eviction| eviction.name() == name)
        .expect("the settings table allows only known policies");
    (others.remove(selected), others)
}

/// Returns the mode bits that are cleared on new files and directories.
pub fn umask(settings: &Settings) -> Result<u16, Error> {
    const KEY: &str = "goosefs.security.authorization.permission.umask";
    let bits = u16::from_str_radix(&settings.word(KEY), 8).ok().filter(|bits| *bits <= 0o777);
    bits.ok_or_else(|| settings.unusable(KEY, "it must be an octal number from 000 to 777"))
}

fn missing(key: &str) -> Error {
    Error::Missing { key: key.to_owned(), hint: "give it a value" }
}

fn threads(settings: &Settings, key: &str) -> usize {
    match size(settings, key) {
        0 => std::thread::available_parallelism().map_or(1, usize::from),
        count => count,
    }
}

fn permille(ratio: f64) -> Permille {
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // The settings table bounds ratios to 0..=1.
    let thousandths = (ratio * 1000.0).round() as u16;
    Permille::new(thousandths).expect("the settings table bounds ratios to 0..=1")
}

/// Returns the storage directories of all tiers.
fn directories(settings: &Settings) -> Result<Vec<DirectoryConfig>, Error> {
    let mut configs = Vec::new();
    for level in 0..settings.count("goosefs.worker.tieredstore.levels") {
        let key = |suffix: &str| format!("goosefs.worker.tieredstore.level{level}.{suffix}");
        let (paths_key, quota_key, media_key) = (key("dirs.path"), key("dirs.quota"), key("dirs.mediumtype"));
        // Two tiers cannot share the default directory.
        if level > 0 && settings.source(&paths_key) == Source::Default {
            return Err(Error::Missing {
                key: paths_key,
                hint: "set a directory for this tier, or lower goosefs.worker.tieredstore.levels",
            });
        }
        let alias = settings.word(&key("alias"));
        let paths = settings.list(&paths_key);
        let media = per_directory(settings, &media_key, &paths, || vec![alias.clone()])?;
        let ramdisk = settings.bytes_if_set(RAMDISK);
        let is_quota_set = settings.source(&quota_key) != Source::Default;
        let quotas = match ramdisk {
            Some(bytes)
                if level == 0 && media.iter().all(|medium| medium.eq_ignore_ascii_case("MEM")) && !is_quota_set =>
            {
                vec![bytes.to_string(); paths.len()]
            }
            Some(_) | None => per_directory(settings, &quota_key, &paths, Vec::new)?,
        };
        let watermark =
            |key: String| (settings.source(&key) != Source::Default).then(|| permille(settings.ratio(&key)));
        let watermarks =
            Watermarks::from_settings(watermark(key("watermark.high.ratio")), watermark(key("watermark.low.ratio")));
        if watermarks.low > watermarks.high {
            return Err(settings.unusable(&key("watermark.low.ratio"), "it must not be above watermark.high.ratio"));
        }
        for ((path, medium), quota) in paths.into_iter().zip(media).zip(quotas) {
            configs.push(DirectoryConfig {
                path: PathBuf::from(path),
                tier: Ordinal(u8::try_from(level).expect("the settings table bounds the number of levels")),
                medium: Medium::from_name(&medium.to_ascii_uppercase())
                    .ok_or_else(|| settings.unusable(&media_key, "each medium must be MEM, SSD or HDD"))?,
                quota_bytes: super::value::bytes(&quota)
                    .filter(|bytes| *bytes > 0)
                    .ok_or_else(|| settings.unusable(&quota_key, "each quota must be a size such as 10GB"))?,
                watermarks,
            });
        }
    }
    if configs.is_empty() {
        return Err(missing("goosefs.worker.tieredstore.level0.dirs.path"));
    }
    if settings.bytes_if_set(RAMDISK).is_some() && configs.iter().all(|directory| directory.medium != Medium::Mem) {
        tracing::warn!(
            "{RAMDISK} has no effect without a MEM tier; to cache in memory, set \
             goosefs.worker.tieredstore.level0.alias to MEM and level0.dirs.path to a directory on a tmpfs; \
             otherwise use level0.dirs.quota"
        );
    }
    Ok(configs)
}

/// Returns one value per path. The setting must list either one value for each path, or a single value for all of them.
fn per_directory(
    settings: &Settings,
    key: &str,
    paths: &[String],
    default: impl Fn() -> Vec<String>,
) -> Result<Vec<String>, Error> {
    let mut values = settings.list(key);
    if values.is_empty() {
        values = default();
    }
    match values.len() {
        1 => Ok(vec![values[0].clone(); paths.len()]),
        count if count == paths.len() => Ok(values),
        count => Err(settings.unusable(
            key,
            format!("it has {count} values for {} directories; give one each, or one for all", paths.len()),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Inputs;
    use crate::settings::client::{PASSIVE_CACHE, SHORT_CIRCUIT, client, options};
    use client::ClientOptions;

    fn settings(flags: &[(&str, &str)]) -> Settings {
        let flags = flags.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect();
        Settings::load(&Inputs { flags, ..Inputs::default() }).expect("valid settings")
    }

    #[test]
    fn defaults_suffice_for_every_role() {
        let settings = settings(&[("goosefs.work.dir", "/w")]);
        let master = master(&settings).expect("a master");
        assert_eq!(master.journal_dir, PathBuf::from("/w/journal"));
        assert_eq!((master.rpc_addr.port(), master.web_addr.port(), master.internal_addr.port()), (9200, 9201, 9212));
        assert_eq!(master.operation_retention, Duration::from_secs(900));
        let worker = worker(&settings).expect("a worker");
        assert_eq!(worker.masters, ["localhost:9212"]);
        assert_eq!(worker.directories[0].path, PathBuf::from("/w/cache"));
        assert_eq!(worker.directories[0].quota_bytes, 10 << 30);
        assert!(!worker.hostname.is_empty());
        let client = client(&settings).expect("a client");
        assert_eq!(client.masters, [("localhost".to_owned(), 9200)]);
        assert_eq!(client.write_type, None);
        assert!(!client.user.is_empty());
    }

    #[test]
    fn defaults_of_client_and_table_agree() {
        let mut from_table = options(&settings(&[])).expect("a client");
        let defaults = ClientOptions::default();
        from_table.client.user = defaults.client.user.clone();
        assert_eq!(format!("{from_table:?}"), format!("{defaults:?}"));
    }

    #[test]
    fn client_options_follow_their_settings() {
        let options = options(&settings(&[(SHORT_CIRCUIT, "false"), (PASSIVE_CACHE, "true")])).expect("a client");
        assert!(!options.short_circuit);
        assert!(options.passive_cache);
    }

    #[test]
    fn tiers_take_one_value_for_all_directories_or_one_each() {
        const L0: &str = "goosefs.worker.tieredstore.level0.";
        let tier = |suffix: &str, value: &str| (format!("{L0}{suffix}"), value.to_owned());
        let run = |list: &[(String, String)]| {
            let flags = list.to_vec();
            let settings = Settings::load(&Inputs { flags, ..Inputs::default() }).expect("valid settings");
            directories(&settings).map_err(|e| e.to_string())
        };
        let configs =
            run(&[tier("dirs.path", "/a,/b"), tier("dirs.quota", "1GB,2GB"), tier("alias", "hdd")]).expect("two");
        assert_eq!(configs.iter().map(|d| d.quota_bytes).collect::<Vec<_>>(), [1 << 30, 2 << 30]);
        assert!(configs.iter().all(|d| d.medium == Medium::Hdd));
        let error = run(&[tier("dirs.path", "/a,/b,/c"), tier("dirs.quota", "1GB,2GB")]).expect_err("refused");
        assert!(error.contains("it has 2 values for 3 directories"), "{error}");
        let error = run(&[tier("dirs.quota", "lots")]).expect_err("refused");
        assert!(error.contains("each quota must be a size"), "{error}");
        let error = run(&[("goosefs.worker.tieredstore.levels".into(), "2".into())]).expect_err("refused");
        assert!(error.starts_with("setting goosefs.worker.tieredstore.level1.dirs.path is required"), "{error}");
        let five =
            (1..5).map(|level| (format!("goosefs.worker.tieredstore.level{level}.dirs.path"), format!("/{level}")));
        let five = run(&five.chain([("goosefs.worker.tieredstore.levels".into(), "5".into())]).collect::<Vec<_>>());
        assert!(five.expect("five").iter().map(|dir| dir.tier).eq((0..5).map(Ordinal)));
        let mem = run(&[tier("alias", "MEM"), ("goosefs.worker.memory.size".into(), "3GB".into())]).expect("one");
        assert_eq!(mem[0].quota_bytes, 3 << 30);
        for (key, value, expected) in [
            ("alias", "SSD", [990, 980]),
            ("watermark.low.ratio", "0.5", [950, 500]),
            ("watermark.low.ratio", "0.99", [990, 990]),
            ("watermark.high.ratio", "0.9", [900, 700]),
            ("watermark.high.ratio", "0.6", [600, 600]),
        ] {
            let Watermarks { high, low } = run(&[tier(key, value)]).expect("one")[0].watermarks;
            assert_eq!([high.of(1000), low.of(1000)], expected, "{key}={value}");
        }
        let error =
            run(&[tier("watermark.high.ratio", "0.95"), tier("watermark.low.ratio", "0.99")]).expect_err("refused");
        assert!(error.contains("it must not be above watermark.high.ratio"), "{error}");
    }

    #[test]
    fn mem_tiers_count_against_the_memory_limit() {
        let settings = settings(&[
            ("goosefs.worker.tieredstore.level0.alias", "MEM"),
            ("goosefs.worker.tieredstore.level0.dirs.path", "/dev/shm/cache"),
            ("goosefs.worker.tieredstore.level0.dirs.quota", "1GB"),
        ]);
        let with_memory = |bytes| {
            let mut machine = settings.machine();
            machine.memory_bytes = bytes;
            effective(&settings.for_machine(machine))
        };
        assert_eq!(with_memory(2 << 30).bytes(WORKER_BUDGET), 512 << 20);
        assert_eq!(memory_warning(&with_memory(2 << 30)), None);
        assert!(memory_warning(&with_memory(1 << 30)).expect("a warning").starts_with("the MEM tiers (1024MB) and"));
    }

    #[test]
    fn reload_reports_the_settings_that_need_a_restart() {
        const TIER: &str = "goosefs.worker.tieredstore.level0.dirs.path";
        let started = settings(&[(TIER, "/a"), ("goosefs.worker.rpc.port", "1"), ("goosefs.work.dir", "/w")]);
        let current = [(TIER, "/a,/b"), ("goosefs.worker.memory.size", "1GB"), ("goosefs.master.web.port", "7")];
        let reread = settings_reloader(&started, move || Ok(settings(&current)))().expect("valid settings");
        assert_eq!(reread.config.directories.len(), 2);
        assert_eq!(reread.at_next_start, ["goosefs.work.dir", "goosefs.worker.rpc.port"]);
        let invalid = settings_reloader(&started, || Ok(settings(&[("goosefs.worker.tieredstore.levels", "2")])))();
        assert!(invalid.map(drop).expect_err("refused").contains("level1.dirs.path is required"));
    }

    #[test]
    fn root_store_gets_its_own_properties_with_secrets_separated() {
        let settings = settings(&[
            ("goosefs.underfs.s3.endpoint", "http://e"),
            ("s3a.secretKey", "hunter2"),
            ("fs.cosn.userinfo.secretId", "other"),
            ("fs.cosn.upload.part.size", "8MB"),
            ("goosefs.master.mount.table.root.option.goosefs.underfs.s3.region", "r"),
        ]);
        let (plain, secrets) = root_properties(&settings, "s3://b/").expect("valid options");
        assert_eq!(plain.keys().collect::<Vec<_>>(), ["goosefs.underfs.s3.endpoint", "goosefs.underfs.s3.region"]);
        assert_eq!(secrets["s3a.secretKey"].expose_str(), Some("hunter2"));
        let (_, secrets) = root_properties(&settings, "cosn://b/").expect("valid options");
        assert_eq!(secrets.keys().collect::<Vec<_>>(), ["fs.cosn.userinfo.secretId"]);
        assert!(root_properties(&settings, "/data").expect("valid options").1.is_empty());
    }

    #[test]
    fn client_uses_its_own_store_credentials_with_per_bucket_overrides() {
        const SECRET: &str = "s3a.secretKey";
        let stores_with = |extra: &[(&'static str, &'static str)]| {
            // Server credentials, as found in a site file that all hosts share.
            let servers = [(SECRET, "servers"), ("fs.cosn.userinfo.secretKey", "servers")];
            client(&settings(&[&servers, extra].concat())).map(|config| config.stores)
        };
        assert!(
            stores_with(&[]).expect("valid settings").is_empty(),
            "the client does not use the servers' credentials"
        );
        let stores = stores_with(&[
            ("goosefs.user.store.option.s3a.secretKey", "own"),
            ("goosefs.user.store.option.goosefs.underfs.s3.endpoint", "http://one"),
            ("goosefs.user.store.bucket.my.data.goosefs.underfs.s3.endpoint", "http://two"),
            ("goosefs.user.store.bucket.logs.s3a.secretKey", "another"),
            ("goosefs.user.store.option.fs.cosn.bucket.region", "there is no credential for it"),
        ]);
        let stores = stores.expect("valid settings");
        let actual = stores.iter().map(|store| {
            let secret = store.secrets[SECRET].expose_str().expect("text");
            (store.bucket.as_deref(), store.properties["goosefs.underfs.s3.endpoint"].as_str(), secret)
        });
        let actual: Vec<_> = actual.collect();
        let expected = [(None, "http://one", "own"), (Some("logs"), "http://one", "another")];
        assert_eq!(actual, [&expected[..], &[(Some("my.data"), "http://two", "own")]].concat());
        let error =
            stores_with(&[("goosefs.user.store.option.s3a.secretkey", "own")]).expect_err("misspelled").to_string();
        assert!(error.contains("s3a.secretkey") && error.contains("store option"), "{error}");
    }

    #[test]
    fn unsupported_values_are_rejected_with_a_remedy() {
        let error_for = |key: &str, value: &str| {
            let settings = settings(&[(key, value)]);
            master(&settings).map(drop).or(Err(())).expect_err("refused");
            master(&settings).expect_err("refused").to_string()
        };
        assert!(error_for("goosefs.master.journal.folder", "hdfs://n/journal").contains("use a local directory"));
        assert!(error_for("goosefs.security.authentication.type", "CUSTOM").contains("use SIMPLE, NOSASL or KERBEROS"));
        assert!(error_for("goosefs.master.bind.host", "no such host").contains("resolvable host name"));
    }

    #[test]
    fn group_settings_are_validated() {
        let run = |flags: &[(&str, &str)]| {
            let host = ("goosefs.master.hostname", "b");
            master(&settings(&[&[host], flags].concat())).map(|master| master.group).map_err(|error| error.to_string())
        };
        assert_eq!(run(&[]), Ok(None));
        assert_eq!(run(&[(GROUP, "anything:1")]), Ok(None), "a single address means a single master");
        let group = run(&[(GROUP, "a:9202,b:9202,c:9202")]).expect("valid settings").expect("a group");
        assert_eq!((group.own.as_str(), group.members.len()), ("b:9202", 3));
        assert_eq!((group.election_timeout, group.heartbeat), (Duration::from_millis(500), Duration::from_millis(100)));
        let error_for = |flags: &[(&str, &str)]| run(flags).expect_err("refused");
        assert!(error_for(&[(GROUP, "a:9202,c:9202")]).contains("this master, b:9202, is not in the list"));
        assert!(error_for(&[(GROUP, "b:9202,a:9202,b:9202")]).contains("is listed 2 times"));
        assert!(error_for(&[(GROUP, "a:9202,b:9202"), (ELECTION, "200ms")]).contains("at least three times"));
    }

    #[test]
    fn clients_and_workers_default_to_the_group_members() {
        let configured = settings(&[(GROUP, "a:9202,b:9202,c:9202")]);
        let hosts =
            |masters: Vec<(String, u16)>| masters.into_iter().map(|(host, port)| join(&host, port)).collect::<Vec<_>>();
        assert_eq!(hosts(client(&configured).expect("a client").masters), ["a:9200", "b:9200", "c:9200"]);
        assert_eq!(worker(&configured).expect("a worker").masters, ["a:9212", "b:9212", "c:9212"]);
        let configured = settings(&[("goosefs.master.internal.rpc.addresses", "x:1,y:2")]);
        assert_eq!(worker(&configured).expect("a worker").masters, ["x:1", "y:2"]);
    }
}
