//! The settings table, which drives parsing, validation, `getConf` and `docs/reference/settings.md`.
//!
//! Lists each key's type, default, role and description, including keys of Tencent's GooseFS that have no effect here.

use super::limits::AUTO;
use super::value::{COUNT, Kind, PORT};
use std::collections::HashMap;
use std::sync::LazyLock;

/// The processes that read a setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    Master,
    Worker,
    /// The S3 gateway.
    Proxy,
    /// Both masters and workers.
    Servers,
    /// Commands and all other programs that read and write files.
    Client,
    All,
    /// No process reads the setting. It is accepted because Tencent's GooseFS has it, and its description explains why
    /// it has no effect.
    Nobody,
}

impl Role {
    pub fn name(self) -> &'static str {
        match self {
            Role::Master => "master",
            Role::Worker => "worker",
            Role::Proxy => "proxy",
            Role::Servers => "master, worker",
            Role::Client => "client",
            Role::All => "all",
            Role::Nobody => "nobody",
        }
    }
}

/// One row of the settings table.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// The key. `{x}` stands for digits, `{name}` for one word, and `{rest}` at the end for anything.
    pub key: &'static str,
    /// Alternative spellings of the key.
    pub aliases: &'static [&'static str],
    pub kind: Kind,
    /// The default as a user would write it, or empty for none. It may refer to other keys as `${key}`.
    pub default: &'static str,
    pub role: Role,
    /// Whether the value must never be shown or logged.
    pub secret: bool,
    /// The description for the settings reference.
    pub about: &'static str,
}

impl Setting {
    const fn new(key: &'static str, kind: Kind, default: &'static str, role: Role, about: &'static str) -> Setting {
        Setting { key, aliases: &[], kind, default, role, secret: false, about }
    }
    const fn alias(self, aliases: &'static [&'static str]) -> Setting {
        Setting { aliases, ..self }
    }
    const fn secret(self) -> Setting {
        Setting { secret: true, ..self }
    }

    /// Returns whether the key is a pattern that matches many keys.
    pub fn is_pattern(&self) -> bool {
        self.key.contains('{')
    }

    /// Whether `key` is this row's key, one of its aliases, or an instance of its pattern.
    pub fn matches(&self, key: &str) -> bool {
        self.key == key || self.aliases.contains(&key) || (self.is_pattern() && matches_pattern(self.key, key))
    }
}

fn matches_pattern(pattern: &str, key: &str) -> bool {
    let Some((before, rest)) = pattern.split_once('{') else { return pattern == key };
    let Some(key) = key.strip_prefix(before) else { return false };
    let (name, after) = rest.split_once('}').expect("every brace in the settings table is closed");
    if name == "rest" {
        return !key.is_empty();
    }
    let end = key.find(|c: char| if name == "x" { !c.is_ascii_digit() } else { c == '.' }).unwrap_or(key.len());
    end > 0 && matches_pattern(after, &key[end..])
}

/// Returns the row for `key`. Exact keys and aliases take precedence over patterns.
pub fn find(key: &str) -> Option<&'static Setting> {
    static ROWS: LazyLock<HashMap<&str, &Setting>> = LazyLock::new(rows_by_key);
    ROWS.get(key).copied().or_else(|| patterns().find(|row| row.matches(key)))
}

/// Returns the rows whose key is a pattern.
pub(crate) fn patterns() -> impl Iterator<Item = &'static Setting> {
    static ROWS: LazyLock<Vec<&Setting>> = LazyLock::new(|| TABLE.iter().filter(|row| row.is_pattern()).collect());
    ROWS.iter().copied()
}

fn rows_by_key() -> HashMap<&'static str, &'static Setting> {
    let mut rows = HashMap::with_capacity(TABLE.len());
    for row in TABLE {
        for key in std::iter::once(&row.key).chain(row.aliases) {
            rows.entry(*key).or_insert(row);
        }
    }
    rows
}

/// Returns whether the value of `key` must be hidden: its row is marked as secret, or it is an unknown or free-form key
/// whose name suggests a credential.
pub fn is_secret(key: &str) -> bool {
    const WORDS: [&str; 11] = [
        "secret",
        "password",
        "token",
        "accesskey",
        "access_key",
        "access.key",
        "account.key",
        ".sas.",
        "encryption.key",
        "credential",
        "keytab",
    ];
    match find(key) {
        Some(row) => row.secret || (row.key.ends_with("{rest}") && contains_any(key, &WORDS)),
        None => contains_any(key, &WORDS),
    }
}

fn contains_any(key: &str, words: &[&str]) -> bool {
    let key = key.to_ascii_lowercase();
    words.iter().any(|word| key.contains(word))
}

use Kind::{Addresses, Bool, Bytes, Choice, Duration, List, Path, Ratio, Text};
use Role::{All, Client, Master, Nobody, Proxy, Servers, Worker};

const WRITE_TYPES: Kind = Choice(&["MUST_CACHE", "TRY_CACHE", "CACHE_THROUGH", "THROUGH", "ASYNC_THROUGH", "NONE"]);

const fn row(key: &'static str, kind: Kind, default: &'static str, role: Role, about: &'static str) -> Setting {
    Setting::new(key, kind, default, role, about)
}

/// Builds the row for a key of Tencent's GooseFS that has no effect here.
const fn unneeded(key: &'static str, reason: &'static str) -> Setting {
    Setting::new(key, Text, "", Nobody, reason)
}

const ONE_DATABASE: &str = "inodes are always stored in one metastore, and block locations in memory.";
const POOLS: &str = "connections are multiplexed and opened on demand.";
const JOBS: &str = "the job service runs inside the masters and workers.";
const HADOOP: &str = "set it in the Hadoop configuration instead.";
const PAGE_CACHE: &str = "this client has no local page cache.";
const NO_TTL: &str = "Set a TTL on the directory with `goosefs fs setTtl`; it applies to each new file.";
const METADATA_CACHE: &str = "this client has no metadata cache.";
const PUSHGATEWAY: &str = "Prometheus scrapes /metrics on every server.";

/// All known keys, in the order of the settings reference.
#[rustfmt::skip] // Keeps each row on one line.
pub const TABLE: &[Setting] = &[
    // directories
    row("goosefs.home", Path, "~/.goosefs", All, "Base directory for state that has no location of its own. Also set by GOOSEFS_HOME."),
    row("goosefs.work.dir", Path, "${goosefs.home}", Servers, "Parent directory of the journal, metastore and cache."),
    row("goosefs.conf.dir", Path, "${goosefs.home}/conf", All, "Configuration directory, for use in references. To choose where the site file is found, set GOOSEFS_CONF_DIR."),
    row("goosefs.logs.dir", Path, "", Servers, "Directory for master.log and worker.log. If unset, servers log to standard error only."),
    row("goosefs.zone", Kind::Label, "", All, "Availability zone of this worker or client. Clients prefer copies in their zone, and workers count the bytes that cross zones."),
    row("goosefs.node.name", Text, "", All, "Name of the machine on which a container runs, such as its Kubernetes node. A client treats workers with the same name as local."),
    // Earlier releases refuse to start with an unknown key below goosefs.master, and must start with this one.
    row("goosefs.feature.level.hold", Kind::Int { min: 15, max: 1000 }, "", Master, "Highest feature level that the cluster adopts automatically, so that the previous release can still open its data. `fsadmin upgrade finalize` raises the level beyond it."),
    row("goosefs.site.conf.dir", List, "", Nobody, "the search order is fixed; set GOOSEFS_CONF_DIR."),
    // master: addresses
    row("goosefs.master.hostname", Text, "localhost", All, "Host name or IP address that clients and workers use to reach the master. If it is not set, a master of a group finds its own entry in goosefs.master.embedded.journal.addresses."),
    row("goosefs.master.bind.host", Text, "0.0.0.0", Master, "Address that the master's RPC ports listen on. Defaults to `::` if goosefs.master.hostname is an IPv6 address."),
    row("goosefs.master.rpc.port", PORT, "9200", All, "Master port for client requests."),
    row("goosefs.master.rpc.addresses", Addresses, "", All, "All masters, as host:port. If unset, goosefs.master.rpc.port on the hosts of goosefs.master.embedded.journal.addresses, or else on goosefs.master.hostname."),
    row("goosefs.master.web.bind.host", Text, "0.0.0.0", Master, "Address the master's web port listens on."),
    row("goosefs.master.web.port", PORT, "9201", Master, "Master HTTP port for the web UI, health checks and metrics."),
    row("goosefs.master.web.session.lifetime", Duration, "12h", Master, "How long a login to the web UI lasts."),
    row("goosefs.master.web.hostname", Text, "", Nobody, "the web server uses goosefs.master.hostname."),
    row("goosefs.master.internal.rpc.port", PORT, "9212", Servers, "Master port for worker requests."),
    row("goosefs.master.internal.rpc.addresses", Addresses, "", Worker, "Worker-facing addresses of all masters, as host:port. If unset, goosefs.master.internal.rpc.port on the hosts of goosefs.master.rpc.addresses."),
    // master: Raft
    row("goosefs.master.embedded.journal.addresses", Addresses, "", All, "Raft addresses of all masters, as host:port; the same on every master, in any order. Fewer than two means a single master. Sets the initial membership at format time; change it later with `fsadmin journal quorum`."),
    row("goosefs.master.embedded.journal.port", PORT, "9202", Master, "Raft port. Together with goosefs.master.hostname, it identifies this master in the address list."),
    row("goosefs.master.embedded.journal.bind.host", Text, "${goosefs.master.bind.host}", Master, "Address that the Raft port listens on."),
    row("goosefs.master.embedded.journal.election.timeout", Duration, "500ms", Master, "Time without a heartbeat from the leader after which a follower starts an election. Must be the same on all masters."),
    row("goosefs.master.embedded.journal.retained.entries", COUNT, "500000", Master, "Number of applied journal entries kept for lagging followers. A follower that is further behind receives a snapshot."),
    row("goosefs.master.embedded.journal.snapshot.bandwidth", Bytes, "100MB", Master, "Total rate at which this master sends snapshots, in bytes per second. 0 means unlimited."),
    row("goosefs.master.embedded.journal.leader.priority", Kind::Int { min: 0, max: 1000 }, "0", Master, "Leadership priority of this master. The leader transfers leadership to an up-to-date master with a higher priority."),
    row("goosefs.master.embedded.journal.heartbeat.interval", Duration, "100ms", Master, "Interval between the leader's heartbeats. Must be the same on all masters, and at most a third of the election timeout."),
    // master: journal and metadata
    row("goosefs.master.journal.type", Choice(&["EMBEDDED", "UFS"]), "EMBEDDED", Master, "Journal type. ZooKeeper mode requires UFS. Without ZooKeeper, UFS is accepted only for a single master with a local journal folder, and is treated as EMBEDDED."),
    row("goosefs.master.journal.folder", Path, "${goosefs.work.dir}/journal", Master, "Journal directory. Use a fast local disk. In ZooKeeper mode: a shared directory, or a URI in HDFS or an object store."),
    row("goosefs.master.journal.ufs.option.{rest}", Text, "", Master, "Options and credentials of the shared journal's store, with the same names as for a namespace."),
    row("goosefs.master.journal.log.size.bytes.max", Bytes, "64MB", Master, "Size of a journal segment. Segments are preallocated. The default of `goosefs local` is 8MB."),
    row("goosefs.master.journal.checkpoint.period.entries", COUNT, "2000000", Master, "Number of journal entries between checkpoints."),
    row("goosefs.master.metastore", Choice(&["ROCKS", "HEAP"]), "ROCKS", Master, "Metadata storage: ROCKS (RocksDB, on disk) or HEAP (in memory, for small namespaces and tests)."),
    row("goosefs.master.metastore.dir", List, "${goosefs.work.dir}/metastore", Master, "Metastore directory. If several are listed, only the first is used."),
    row("goosefs.master.metastore.cache.type", Choice(&["LRU", "RANDOM", "S3FIFO"]), "LRU", Master, "Eviction policy of the metadata cache. S3FIFO resists scans. RANDOM is slow, because it scans the cache."),
    row("goosefs.master.metastore.cache.bytes", Bytes, AUTO, Master, "Memory limit of the metadata cache in front of RocksDB. 0 disables the cache."),
    row("goosefs.master.metastore.inode.cache.max.size", COUNT, AUTO, Master, "Maximum number of inodes, edges and listing entries in the metadata cache; goosefs.master.metastore.cache.bytes also applies. 0 disables the cache. Not used with HEAP."),
    unneeded("goosefs.master.metastore.inode", ONE_DATABASE),
    unneeded("goosefs.master.metastore.block", ONE_DATABASE),
    unneeded("goosefs.master.metastore.block.location", ONE_DATABASE),
    unneeded("goosefs.master.metastore.block.location{rest}", ONE_DATABASE),
    row("goosefs.master.backup.directory", Text, "/goosefs_backups", Master, "Default directory for `fsadmin backup`, in the root under store."),
    row("goosefs.master.process.memory.budget", Bytes, AUTO, Master, "Sizes RocksDB's block cache, which gets a quarter of this value. It does not limit the master's memory."),
    row("goosefs.master.operation.id.retention", Duration, "15min", Master, "How long the master remembers an operation's result, so that a retry does not run it twice."),
    row("goosefs.master.overload.wait", Duration, "1s", Master, "Queueing delay limit. If the average delay exceeds it for twice this duration, the master rejects excess requests with Busy. -1 disables load shedding."),
    row("goosefs.master.request.timeout", Duration, "60s", Master, "Time that a metadata change may take before the client is told to retry."),
    row("goosefs.master.store.operation.wait", Duration, "30s", Master, "How long a request waits for a conflicting under-store operation before it fails with Busy."),
    row("goosefs.master.right.lifetime", Duration, "30s", Master, "How long a worker may cache a permission that the master granted."),
    row("goosefs.master.staging.lifetime", Duration, "24h", Master, "Time without a new part after which an unfinished multipart upload is removed."),
    row("goosefs.master.incomplete.file.timeout", Duration, "24h", Master, "Age at which an incomplete file without a writer is deleted."),
    row("goosefs.master.metadata.walk.rate", Kind::Int { min: 0, max: 1_000_000 }, "5000", Master, "Rate of the leader's background inode scan, in inodes per second. The scan provides the statistics of `fsadmin report metadata`. 0 disables it."),
    row("goosefs.master.metadata.walk.interval", Duration, "1h", Master, "Delay between the end of one inode scan and the start of the next."),
    row("goosefs.master.metadata.expiry.unused.time", Duration, "-1", Master, "Idle time after which files and empty directories are dropped from the metastore and cache, if they can be reloaded unchanged from the under store. Clients with load type NEVER do not see them until another client reloads them. -1 disables expiry."),
    row("goosefs.master.metadata.expiry.rate", Kind::Int { min: 1, max: 100_000 }, "1000", Master, "Maximum number of inodes that expire per second."),
    // master: under stores and their metadata
    row("goosefs.master.mount.table.root.ufs", Path, "${goosefs.work.dir}/underFSStorage", Master, "Under store mounted at /: a local directory, or a cosn://, s3://, gs://, oss://, abfss://, hdfs:// or ofs:// URI. Formatting creates a directory inside goosefs.work.dir; any other must exist. With the value none, files can be written only inside namespaces. It cannot change after the first start."),
    row("goosefs.master.mount.table.root.freshness", Text, "default", Master, "How far cached metadata of the root store is trusted: strict, a duration, never, or default, which rechecks known names after a minute."),
    row("goosefs.master.mount.table.root.readonly", Bool, "false", Master, "Whether the root store is read-only. Only false is supported."),
    row("goosefs.master.mount.table.root.option.{rest}", Text, "", Master, "Option for the root store, such as an endpoint or a credential."),
    row("goosefs.master.metadata.negative.cache.lifetime", Duration, "0ms", Master, "How long the master remembers that a path is missing from the under store."),
    unneeded("goosefs.master.metadata.sync.concurrency.level", "concurrency is limited per under store."),
    unneeded("goosefs.master.metadata.sync.executor.pool.size", "metadata loads are tasks, not threads."),
    unneeded("goosefs.master.metadata.sync.ufs.prefetch.pool.size", "metadata loads are tasks, not threads."),
    row("goosefs.master.persistence.initial.wait.time", Duration, "1s", Master, "Delay between the completion of an ASYNC_THROUGH file and its first upload attempt."),
    row("goosefs.master.persistence.max.concurrent", COUNT, "", Master, "Maximum number of concurrent asynchronous uploads in the cluster. If unset, 8 per live worker, and at least 64."),
    row("goosefs.master.savings.save.interval", Duration, "1min", Master, "Time between two saves of the savings report's counts. A crash of the leader loses the counts since the last save."),
    row("goosefs.master.savings.currency", Text, "USD", Master, "Currency of the prices in the savings report. It is only a label."),
    row("goosefs.master.savings.price.get", Kind::Price, "0.0004", Master, "Price of 1,000 GET or HEAD requests to an under store. The default is an example; set your provider's price."),
    row("goosefs.master.savings.price.list", Kind::Price, "0.005", Master, "Price of 1,000 LIST requests to an under store. The default is an example."),
    row("goosefs.master.savings.price.traffic", Kind::Price, "0.02", Master, "Price of reading one GiB from an under store. The default is an example; use 0 if traffic is free."),
    row("goosefs.master.savings.price.cross.zone", Kind::Price, "0.02", Master, "Price of sending one GiB between two zones, with the charges of both sides. The default is an example."),
    row("goosefs.master.savings.price.cache", Kind::Price, "0.08", Master, "Price of one GiB of cache capacity for a month. The default is an example; include the share of the hosts."),
    row("goosefs.master.ttl.checker.interval", Duration, "1h", Master, "Time between checks for expired files. -1 suspends all TTLs.").alias(&["goosefs.master.ttl.checker.interval.ms"]),
    row("goosefs.master.remembered.rights.max", Kind::Int { min: 0, max: 1_000_000_000 }, "1000000", Master, "Number of entries whose owner, mode and ACL are remembered after their metadata is dropped."),
    row("goosefs.master.remembered.rights.lifetime", Duration, "30d", Master, "Time after which remembered rights lapse, if the store confirms that the object is absent. -1 keeps them."),
    row("goosefs.master.ufs.active.sync.interval", Duration, "30s", Master, "Time between the starts of two listings of a sync point."),
    row("goosefs.master.ufs.active.sync.webhook.token", Text, "", Master, "Bearer token for event notifications sent to /sync/events on the web port. Empty turns the webhook off.").secret(),
    row("goosefs.master.ufs.request.concurrency", Kind::Int { min: 1, max: 65_536 }, AUTO, Master, "Maximum number of concurrent lookups, listings and deletes per under store."),
    row("goosefs.master.ufs.rename.parallelism", Kind::Int { min: 1, max: 1024 }, "32", Master, "Number of objects that one directory rename copies concurrently."),
    // master: workers
    row("goosefs.master.worker.heartbeat.interval", Duration, "1s", Master, "Interval between a worker's heartbeats."),
    row("goosefs.master.worker.timeout", Duration, "60s", Master, "Time without a heartbeat after which a worker is considered lost."),
    row("goosefs.master.worker.list.lifetime", Duration, "35s", Master, "How long a draining or stopping worker keeps serving after it has left the worker list. Clients refresh that list every 30 s."),
    row("goosefs.master.zone.cache.enabled", Kind::Bool, "false", Master, "Whether each zone caches persisted data for itself, so that warm reads cross no zone. Data that several zones read needs space in each."),
    row("goosefs.master.consistent.hash.virtual.node.num.per.worker", Kind::Int { min: 1, max: 10_000 }, "1000", Master, "Number of virtual nodes of the largest worker on the hash ring that places blocks. Smaller workers get fewer, in proportion to their capacity."),
    unneeded("goosefs.master.startup.block.integrity.check.enabled", "blocks without a file are found when workers report them."),
    unneeded("goosefs.master.periodic.block.integrity.check.interval", "blocks without a file are found when workers report them."),
    row("goosefs.master.replication.check.interval", Duration, "1min", Master, "Interval between checks of the bounds set by `fs setReplication`. With -1, they are checked only when the bounds, the workers or the leader change."),
    row("goosefs.master.hot.block.copies.max", Kind::Int { min: 0, max: 1024 }, "", Master, "Maximum number of extra copies that a block gains because its readers saturate a worker. If unset, half of the live workers, and at least 7. With 0, hot blocks are not copied."),
    row("goosefs.master.audit.logging.enabled", Bool, "false", Master, "Whether the master writes one JSON line for each metadata operation."),
    row("goosefs.master.audit.logging.file", Path, "", Master, "The audit log. If unset, master_audit.log in goosefs.logs.dir, or else in the directory logs below goosefs.work.dir."),
    row("goosefs.master.audit.logging.max.size", Bytes, "100MB", Master, "Size at which the audit log is rotated. At least 4KB."),
    row("goosefs.master.audit.logging.max.files", Kind::Int { min: 1, max: 1000 }, "10", Master, "Number of rotated audit logs to keep."),
    row("goosefs.master.rpc.connections.max", Kind::Int { min: 1, max: i64::MAX }, AUTO, Master, "Maximum number of client connections. The master's own host may open 64 more, for `fsadmin doctor`. Workers and other masters do not count."),
    row("goosefs.master.rpc.executor.core.pool.size", Kind::Int { min: 0, max: 1024 }, "0", Master, "Number of RPC threads. 0 means one per core."),
    unneeded("goosefs.master.rpc.executor.max.pool.size", "the thread count is fixed by goosefs.master.rpc.executor.core.pool.size."),
    row("goosefs.master.security.impersonation.{name}.users", Text, "", Servers, "Users that the named proxy user may act as, separated by commas, or * for all. Set it on masters and workers."),
    row("goosefs.master.security.impersonation.{name}.groups", Text, "", Servers, "Groups whose members the named proxy user may act as, separated by commas, or * for all. Set it on masters and workers."),
    // S3 gateway
    row("goosefs.proxy.web.bind.host", Text, "0.0.0.0", Proxy, "Address that the S3 gateway listens on."),
    row("goosefs.proxy.web.port", PORT, "9211", Proxy, "Gateway port for S3 requests, health checks and metrics."),
    row("goosefs.proxy.tls.certificate.file", Path, "", Proxy, "PEM certificate chain. If set, the gateway serves HTTPS instead of HTTP."),
    row("goosefs.proxy.tls.key.file", Path, "", Proxy, "PEM private key of the certificate."),
    row("goosefs.proxy.s3.domains", Kind::List, "localhost", Proxy, "Domains for virtual-host addressing, in which `BUCKET.DOMAIN` names a bucket."),
    row("goosefs.proxy.s3.region", Text, "us-east-1", Proxy, "Region reported for every bucket. Requests may be signed for any region."),
    row("goosefs.proxy.s3.bucket.creation", Choice(&["warn", "allow", "refuse"]), "warn", Proxy, "Handling of CreateBucket, which makes a directory in the root store and never a bucket in an object store. `warn` reports each such directory in the log and in `fsadmin doctor`."),
    row("goosefs.proxy.s3.list.skip.unreadable", Bool, "false", Proxy, "Omit the contents of subdirectories that the user may not read from recursive listings, instead of failing. A tool that mirrors such a listing may delete its copies of the omitted objects."),
    row("goosefs.proxy.s3.anonymous.user", Text, "", Proxy, "User whose permissions unsigned requests have. If unset, they are refused."),
    row("goosefs.proxy.s3.anonymous.origins", Kind::List, "", Proxy, "Origins of web pages that may send unsigned requests, such as `https://app.example.com`, or `*` for all. If unset, no other origin may."),
    row("goosefs.proxy.s3.cors.origins", Kind::List, "*", Proxy, "Origins of web pages that may use presigned URLs and other signed requests, such as `https://app.example.com`, or `*` for all. `none` allows no other origin."),
    row("goosefs.proxy.s3.memory.size", Kind::Bytes, AUTO, Proxy, "Memory budget for request and response bodies, at least 32MB. Requests beyond it wait, and then get SlowDown."),
    row("goosefs.proxy.s3.connections.max", Kind::Int { min: 1, max: 1_000_000 }, "4096", Proxy, "Client connections served at once. Further ones get SlowDown."),
    row("goosefs.proxy.s3.idle.timeout", Kind::Duration, "60s", Proxy, "Time after which the gateway disconnects a client that neither sends nor receives."),
    // worker: addresses
    row("goosefs.worker.hostname", Text, "", Worker, "Host name or IP address that clients use to reach the worker. Defaults to this machine's name, or its address with goosefs.network.ip.address.used."),
    row("goosefs.worker.bind.host", Text, "0.0.0.0", Worker, "Address that the worker's RPC port listens on. Defaults to `::` if the worker advertises an IPv6 address."),
    row("goosefs.worker.rpc.port", PORT, "9203", Worker, "Worker port for clients and other workers."),
    row("goosefs.worker.web.bind.host", Text, "0.0.0.0", Worker, "Address the worker's web port listens on."),
    row("goosefs.worker.web.port", PORT, "9204", Worker, "Worker HTTP port for health checks and metrics."),
    // worker: cache
    row("goosefs.worker.tieredstore.levels", Kind::Int { min: 1, max: 255 }, "1", Worker, "Number of cache tiers."),
    row("goosefs.worker.tieredstore.level{x}.alias", Choice(&["MEM", "SSD", "HDD"]), "SSD", Worker, "Storage medium of the tier. MEM directories should be on a tmpfs; on Linux 6.14 or later, mounting it with `huge=within_size` roughly halves the CPU cost of writes."),
    row("goosefs.worker.tieredstore.level{x}.dirs.path", List, "${goosefs.work.dir}/cache", Worker, "Cache directories of the tier. Only level 0 has a default."),
    row("goosefs.worker.tieredstore.level{x}.dirs.mediumtype", List, "", Worker, "Storage medium of each directory. Defaults to the tier's alias."),
    row("goosefs.worker.tieredstore.level{x}.dirs.quota", List, "10GB", Worker, "Capacity of each directory. A single value applies to all of them. The cache leaves 5% of the file system free in any case."),
    row("goosefs.worker.tieredstore.level{x}.watermark.high.ratio", Ratio, "0.99", Worker, "Fraction of capacity in use at which eviction starts. If only the low watermark is set, this one is 0.95, or the low one if that is higher."),
    row("goosefs.worker.tieredstore.level{x}.watermark.low.ratio", Ratio, "0.98", Worker, "Fraction of capacity in use at which eviction stops. If only the high watermark is set, this one is 0.7, or the high one if that is lower."),
    row("goosefs.worker.tieredstore.free.ahead.bytes", Bytes, "0", Worker, "Space kept free in each directory, so that writers do not wait for eviction."),
    row("goosefs.worker.tieredstore.move.bandwidth", Bytes, "100MB", Worker, "Rate limit for promoting and demoting blocks between tiers, in bytes per second. 0 means unlimited."),
    row("goosefs.worker.disk.concurrency", Kind::Int { min: 1, max: 512 }, AUTO, Worker, "Maximum number of concurrent reads and writes per cache directory."),
    row("goosefs.worker.activity.enabled", Bool, "true", Worker, "Count reads by directory and user, for `goosefs top` and the doctor's advice on slow jobs."),
    row("goosefs.worker.scrub.bandwidth", Bytes, "10MB", Worker, "Rate of background checksum verification, in bytes per second. Each block on disk is verified at most once a day. 0 disables scrubbing."),
    row("goosefs.worker.ramdisk.size", Bytes, "", Worker, "Capacity of level 0, if it is a MEM tier without a quota.").alias(&["goosefs.worker.memory.size"]),
    row("goosefs.worker.read.cache.min.ratio", Ratio, "0.1", Worker, "Fraction of each cache directory that non-evictable blocks (pinned, awaiting upload or MUST_CACHE) may not use."),
    row("goosefs.worker.read.cache.file.size.max", Bytes, "0", Worker, "Reads of files larger than this bypass the cache. 0 means no limit."),
    row("goosefs.worker.read.cache.second.use", Bool, "false", Worker, "Cache a block only on its second read, so that data read once uses no space. A second short read within the block counts."),
    row("goosefs.worker.block.annotator.class", Kind::Class(&["AdaptiveAnnotator", "LRUAnnotator", "LRFUAnnotator", "S3FIFOAnnotator", "EpochAnnotator"]), "AdaptiveAnnotator", Worker, "Block eviction policy. Adaptive follows the workload. LRU uses recency, LRFU recency and frequency, and S3FIFO resists scans. Epoch evicts the newest blocks, for repeated passes over data larger than the cache."),
    row("goosefs.worker.block.annotator.lrfu.step.factor", Ratio, "0.25", Worker, "For LRFUAnnotator, how quickly past accesses lose weight. With 0, only frequency counts."),
    row("goosefs.worker.block.annotator.lrfu.attenuation.factor", Kind::Factor, "2.0", Worker, "For LRFUAnnotator, the base of the decay. An access has weight factor^(-step × later accesses to other blocks)."),
    row("goosefs.worker.allocator.class", Kind::Class(&["MaxFreeAllocator", "RoundRobinAllocator", "GreedyAllocator"]), "MaxFreeAllocator", Worker, "How a tier chooses the directory for a new block: most free space, round robin, or first with enough space."),
    row("goosefs.worker.tieredstore.unpersisted.volatile.allowed", Bool, "false", Worker, "Allow unpersisted blocks in MEM directories, where a reboot loses them."),
    row("goosefs.worker.block.store.type", Choice(&["FILE", "PAGE"]), "FILE", Worker, "Block store type. Both values select the same store, which caches whole and partial blocks."),
    unneeded("goosefs.worker.page.store.{rest}", "pieces of 64 KiB are cached in the tiers; set goosefs.worker.tieredstore.level0.dirs.*."),
    unneeded("goosefs.worker.file.store.dirs.path", "set goosefs.worker.tieredstore.level0.dirs.path."),
    row("goosefs.worker.process.memory.budget", Bytes, AUTO, Worker, "Memory that the worker may use in addition to its tiers, including transfer buffers."),
    // worker: connections to masters and under stores
    row("goosefs.worker.block.heartbeat.interval.ms", Duration, "", Nobody, "set goosefs.master.worker.heartbeat.interval on the master instead.").alias(&["goosefs.worker.block.heartbeat.interval"]),
    unneeded("goosefs.worker.registry.get.timeout.ms", "registration streams in chunks and has no single deadline."),
    row("goosefs.worker.ufs.read.concurrency", Kind::Int { min: 1, max: 4096 }, AUTO, Worker, "Maximum number of concurrent reads per under store. Uploads have a limit of the same size, and of at least 64."),
    row("goosefs.worker.ufs.read.parallelism", Kind::Int { min: 1, max: 1024 }, "", Worker, "Number of concurrent ranged requests that prefetch for one sequential reader. If unset, it starts at 16 and follows the measured rate. 1 disables parallel prefetch."),
    row("goosefs.worker.ufs.write.parallelism", Kind::Int { min: 1, max: 1024 }, "", Worker, "Number of parts of one file that are uploaded concurrently. If unset, it starts at 16 and follows the measured rate."),
    row("goosefs.worker.ufs.read.timeout", Duration, "40s", Worker, "How long a failing or stalled under-store read, or a failing upload request, is retried. A read's timer restarts whenever data arrives."),
    row("goosefs.worker.persist.concurrency", Kind::Int { min: 1, max: 1024 }, "4", Worker, "Maximum number of files that a worker persists concurrently."),
    row("goosefs.worker.master.timeout", Duration, "10s", Worker, "Timeout of a worker's request to a master."),
    row("goosefs.worker.shutdown.timeout", Duration, "60s", Worker, "After SIGTERM, the longest time for which a worker finishes uploads and waits for clients to stop using it. With -1, it does not wait."),
    row("goosefs.worker.rpc.connections.max", Kind::Int { min: 1, max: i64::MAX }, AUTO, Worker, "Maximum number of connections from clients and other workers. The worker's own host may open 64 more."),
    row("goosefs.worker.rpc.threads", Kind::Int { min: 0, max: 1024 }, "0", Worker, "Number of RPC threads. 0 means one per core."),
    unneeded("goosefs.worker.ufs.instream.cache.enabled", "under-store connections are always reused."),
    unneeded("goosefs.worker.network.reader.buffer.size", "buffers follow goosefs.worker.process.memory.budget."),
    unneeded("goosefs.worker.file.buffer.size", "buffers are sized within goosefs.worker.process.memory.budget."),
    unneeded("goosefs.worker.block.master.client.pool.size", POOLS),
    unneeded("goosefs.worker.network.netty.{rest}", "the worker does not use Netty."),
    unneeded("goosefs.worker.network.async.cache.manager.{rest}", "set goosefs.worker.ufs.read.concurrency instead."),
    unneeded("goosefs.worker.data.port", "data is served on goosefs.worker.rpc.port."),
    unneeded("goosefs.worker.evictor.class", "set goosefs.worker.block.annotator.class instead."),
    unneeded("goosefs.worker.network.block.reader.threads.max", "reads are tasks; set goosefs.worker.process.memory.budget."),
    row("goosefs.worker.data.server.domain.socket.address", Path, "", Worker, "Unix socket for short-circuit reads, or an existing directory to create it in. Set it for containers that share a volume but no network namespace. If unset, an abstract socket is used."),
    unneeded("goosefs.worker.data.server.domain.socket.as.uuid", "clients get the socket's address from the worker."),
    unneeded("goosefs.worker.fuse.{rest}", "workers do not mount; run `goosefs fuse mount` beside the worker."),
    // security
    row("goosefs.security.tls.mode", Choice(&["off", "accept", "connect", "require"]), "", All, "`accept` admits TLS and plaintext, `connect` also dials with TLS, and `require` also refuses plaintext and unauthenticated callers. Default: `require` if a CA or a credential is set, otherwise `off`. This and the other TLS settings apply without a restart."),
    row("goosefs.network.tls.enabled", Bool, "false", All, "True makes `require` the default of goosefs.security.tls.mode."),
    row("goosefs.security.tls.ca.file", Path, "", All, "PEM bundle of the CAs that issue the cluster's certificates."),
    row("goosefs.security.tls.cluster.name", Text, "default", All, "The cluster's name in certificates, as in worker.NAME.goosefs.internal. Clusters that share a CA need different names."),
    row("goosefs.security.tls.master.certificate.file", Path, "", Master, "PEM certificate chain of a master."),
    row("goosefs.security.tls.master.key.file", Path, "", Master, "PEM private key of that certificate, unless it is in the same file."),
    row("goosefs.security.tls.worker.certificate.file", Path, "", Worker, "PEM certificate chain of a worker."),
    row("goosefs.security.tls.worker.key.file", Path, "", Worker, "PEM private key of that certificate, unless it is in the same file."),
    row("goosefs.security.tls.gateway.certificate.file", Path, "", Proxy, "PEM certificate chain of an S3 gateway."),
    row("goosefs.security.tls.gateway.key.file", Path, "", Proxy, "PEM private key of that certificate, unless it is in the same file."),
    row("goosefs.security.tls.client.certificate.file", Path, "", Client, "PEM certificate chain of a user or a shared mount."),
    row("goosefs.security.tls.client.key.file", Path, "", Client, "PEM private key of that certificate, unless it is in the same file."),
    row("goosefs.security.token.file", Path, "", Client, "File with a token from `goosefs token create` or from an OIDC issuer. It takes precedence over a client certificate."),
    row("goosefs.security.token", Text, "", Client, "The token itself, for the variable GOOSEFS_SECURITY_TOKEN. It takes precedence over the file.").secret(),
    row("goosefs.security.superusers", List, "", Servers, "Users with all permissions. When TLS is required, the account that runs the server is a superuser only if it is listed."),
    row("goosefs.security.plaintext.networks", List, "", Servers, "Networks, such as 10.1.0.0/16, whose clients may still claim any ordinary user's name in plaintext when TLS is required."),
    row("goosefs.security.authentication.type", Choice(&["SIMPLE", "NOSASL", "CUSTOM", "KERBEROS"]), "SIMPLE", All, "KERBEROS adds Kerberos logins, and needs TLS. Without TLS, SIMPLE and NOSASL do not verify the user's identity. CUSTOM is rejected."),
    row("goosefs.security.authentication.strict.channel", Bool, "false", Servers, "Reject requests on channels that a restarted server does not recognise, instead of running them as the login user."),
    row("goosefs.security.login.username", Text, "", All, "On clients, the user to act as (default: the process's user). On servers, the user for unauthenticated requests (default: nobody)."),
    unneeded("goosefs.security.login.impersonation.username", "commands do not impersonate; a user name is rejected."),
    row("goosefs.security.authorization.permission.enabled", Bool, "true", Master, "Enforce POSIX permissions."),
    row("goosefs.security.authorization.recursive.delete.strict", Bool, "false", Master, "Refuse a recursive delete unless the user may empty every directory of the tree. This always applies when TLS is required."),
    row("goosefs.security.authorization.permission.supergroup", Text, "supergroup", Servers, "Group whose members are superusers."),
    row("goosefs.security.authorization.permission.umask", Text, "022", All, "Octal umask for new files and directories."),
    row("goosefs.security.secret.key.file", Path, "${goosefs.work.dir}/secret.key", Servers, "Cluster key, which encrypts stored credentials and authenticates workers and S3 gateways. Created by `format`; must be the same on every master and, unless TLS is required, on workers and gateways."),
    unneeded("goosefs.security.authorization.permission.type", "only POSIX permissions are supported; CUSTOM is rejected."),
    unneeded("goosefs.security.authorization.custom.provider.class", "it applies only to permission type CUSTOM, which is rejected."),
    unneeded("goosefs.security.authorization.capability.enabled", "workers always check permissions with the master."),
    unneeded("goosefs.security.group.mapping.class", "groups come from the operating system and from goosefs group add; any class but ShellBasedUnixGroupsMapping is rejected."),
    unneeded("goosefs.security.stale.channel.purge.interval", "a server remembers its most recent 100,000 channels."),
    row("goosefs.security.kerberos.server.principal", Text, "goosefs/_HOST", All, "The masters' Kerberos principal. _HOST stands for each master's host name, as the client has it. The realm is optional."),
    row("goosefs.security.kerberos.unified.instance.name", Text, "", All, "Replaces _HOST in the masters' principal, so that they can share one principal."),
    row("goosefs.security.kerberos.server.keytab.file", Path, "", Master, "Keytab with the keys of the master's principal. It is read at each login."),
    row("goosefs.security.kerberos.client.principal", Text, "", Client, "The principal to log in as. _HOST stands for this host's name. Default: that of the ticket cache, or the first one in the keytab."),
    row("goosefs.security.kerberos.client.keytab.file", Path, "", Client, "Keytab from which the client obtains its tickets. Without it, the client uses the ticket cache."),
    row("goosefs.security.kerberos.token.lifetime.max", Duration, "7d", Master, "Maximum lifetime of a token that is created with a Kerberos login. Delegation tokens have their own limit."),
    row("goosefs.security.oidc.{name}.issuer", Text, "", Master, "The `iss` claim of the OIDC tokens to accept. Default: the issuer of the token in token.file."),
    row("goosefs.security.oidc.{name}.audience", List, "goosefs", Master, "Audiences, of which a token must name at least one."),
    row("goosefs.security.oidc.{name}.user", Text, "", Master, "The user name of a token's holder. `{claim}` stands for a claim, and `{claim/member}` for a nested one. Default: the name in this key, followed by `_{sub}`."),
    row("goosefs.security.oidc.{name}.groups", List, "", Master, "The holder's groups, written like the user name. A claim with a list gives one group for each item."),
    row("goosefs.security.oidc.{name}.keys.url", Text, "", Master, "HTTPS address of the issuer's key set. Default: the one in its discovery document."),
    row("goosefs.security.oidc.{name}.ca.file", Path, "", Master, "CA bundle for requests to the issuer. Default: the system's CAs."),
    row("goosefs.security.oidc.{name}.token.file", Path, "", Master, "File with a bearer token for keys.url, which is then contacted without a proxy."),
    row("goosefs.security.auth_to_local", Text, "DEFAULT", Master, "Rules that map Kerberos principals to user names, in the syntax of hadoop.security.auth_to_local."),
    row("goosefs.security.delegation.token.lifetime.ms", Duration, "7d", Master, "Maximum age of a delegation token."),
    row("goosefs.security.delegation.token.renew.interval.ms", Duration, "1d", Master, "Time after which a delegation token expires unless it is renewed."),
    unneeded("goosefs.security.authentication.block.access.token.enabled", "with TLS, workers always require a ticket from the master."),
    unneeded("goosefs.security.kerberos.{rest}", "it is not one of the Kerberos settings in docs/reference/kerberos.md."),
    // client
    row("goosefs.user.master.polling.timeout", Duration, "30s", Client, "Timeout for asking a master whether it is the leader. Reads and commits are also retried for this long."),
    row("goosefs.user.network.rpc.connect.timeout", Duration, "30s", Client, "Connection timeout."),
    row("goosefs.user.network.rpc.timeout", Duration, "5min", Client, "Timeout of a request to the master, including retries."),
    row("goosefs.user.streaming.data.timeout", Duration, "1h", Client, "How long a data stream to or from a worker may be silent. A stream that waits for an under store is not silent while the worker's transfers with that store advance."),
    row("goosefs.user.block.size.bytes.default", Bytes, "64MB", Client, "Block size of new files."),
    row("goosefs.user.network.data.transfer.chunk.size", Bytes, "1MB", Client, "Message size for writes. Values above 4032KB are reduced to that limit."),
    row("goosefs.user.streaming.reader.chunk.size.bytes", Bytes, "1MB", Client, "Message size for reads. Values above 4032KB are reduced to that limit."),
    row("goosefs.user.streaming.reader.max.prefetch.window", Kind::Int { min: 0, max: 1024 }, "8", Client, "Number of messages that a worker may send ahead of a sequential reader."),
    row("goosefs.user.short.circuit.enabled", Bool, "true", Client, "Read cached blocks directly from the files of a worker on the same host. If false, commands, mounts, the S3 gateway and the Hadoop and Python clients reach every worker over TCP."),
    row("goosefs.user.file.writetype.default", WRITE_TYPES, "", Client, "Write type of new files. If unset, the namespace's write policy applies."),
    row("goosefs.user.file.readtype.default", Choice(&["CACHE", "NO_CACHE", "CACHE_PROMOTE"]), "CACHE", Client, "Whether reads add data to the cache. CACHE_PROMOTE is treated as CACHE; promotion follows the namespace's read policy."),
    row("goosefs.user.file.metadata.load.type", Choice(&["NEVER", "ONCE", "ALWAYS"]), "ONCE", Client, "When to load metadata from the under store: never, as the namespace's freshness says, or on every request."),
    row("goosefs.user.file.metadata.sync.interval", Duration, "-1", Client, "Age at which cached metadata is checked against the under store. 0 means always; -1 follows the namespace's freshness."),
    row("goosefs.user.file.replication.durable", Kind::Int { min: 1, max: 16 }, "2", Client, "Number of replicas written for an ASYNC_THROUGH file."),
    row("goosefs.user.file.replication.durable.min", Kind::Int { min: 1, max: 16 }, "1", Client, "Minimum number of replicas for an ASYNC_THROUGH file. If fewer workers accept it, it is written directly to the under store."),
    row("goosefs.user.file.persistence.initial.wait.time", Duration, "0", Client, "Delay before an ASYNC_THROUGH file is uploaded. -1 means only on request."),
    row("goosefs.user.file.persist.on.rename", Bool, "false", Client, "Persist a cache-only file when it is renamed."),
    row("goosefs.user.file.delete.unchecked", Bool, "true", Client, "Delete directories without checking the under store for entries that GooseFS has not loaded. Unless this is set explicitly, `fs rm -R` still refuses a listed directory that has gained such entries."),
    row("goosefs.user.file.check.block.replicas", Kind::Int { min: 0, max: 16 }, "0", Client, "Number of workers to query for a block before reading it. 0 uses the master's locations."),
    row("goosefs.user.file.read.max.node.retry", Kind::Int { min: 1, max: 16 }, "3", Client, "Maximum number of workers to try for a block."),
    row("goosefs.user.block.worker.available.min.remain.bytes", Bytes, "128MB", Client, "Free space that a worker needs to receive ASYNC_THROUGH writes."),
    row("goosefs.user.block.worker.available.min.remain.ratio", Ratio, "0.015", Client, "Free fraction of capacity that a worker needs to receive ASYNC_THROUGH writes."),
    row("goosefs.user.streaming.writer.checksum.type", Choice(&["CRC32C", "NULL", "CRC32"]), "CRC32C", Client, "Checksum stored with each new file. CRC32 is treated as CRC32C."),
    unneeded("goosefs.user.file.replication.number", "only ASYNC_THROUGH files are replicated; set goosefs.user.file.replication.durable."),
    unneeded("goosefs.user.file.write.max.node.retry", "blocks are placed by consistent hashing, skipping failed workers."),
    unneeded("goosefs.user.file.async.persist.flush.enabled", "workers always sync unpersisted blocks before acknowledging them."),
    row("goosefs.user.file.spool.dir", Path, "", Client, "Local directory in which the Hadoop and Python clients keep a copy of unpublished data, so that a stream survives the loss of its worker. If unset, the JVM's java.io.tmpdir is used, or TMPDIR in Python."),
    row("goosefs.user.file.spool.quota", Bytes, "2GB", Client, "Total length of the data in the spool of one JVM or Python client. Beyond it, streams continue without a copy. A replacement that Python may find unclosed is limited by it only if it is set."),
    row("goosefs.user.file.spool.stream.limit", Bytes, "256MB", Client, "A Hadoop or Python stream gives up its copy in the spool at this many unpublished bytes. One that took over 10 s to write them keeps it until the spool is half full."),
    row("goosefs.user.file.passive.cache.enabled", Bool, "false", Client, "Keep an extra copy of each persisted block that is read from another host on the worker of the reader's host. Applies to commands, mounts, the S3 gateway and the Hadoop and Python clients."),
    unneeded("goosefs.user.file.create.ttl", NO_TTL),
    unneeded("goosefs.user.file.create.ttl.action", NO_TTL),
    unneeded("goosefs.user.block.worker.client.pool.max", "connections to workers are opened as reads need them."),
    unneeded("goosefs.user.worker.connection.pool.size", "connections to workers are opened as reads need them."),
    unneeded("goosefs.user.master.connection.pool.size", "one connection to the master carries all calls."),
    unneeded("goosefs.user.master.pool.schedule", "one connection to the master carries all calls."),
    unneeded("goosefs.user.block.worker.client.pool.min", POOLS),
    unneeded("goosefs.user.block.master.client.{rest}", POOLS),
    unneeded("goosefs.user.file.master.client.{rest}", POOLS),
    unneeded("goosefs.user.block.write.location.policy.class", "blocks are placed by consistent hashing."),
    unneeded("goosefs.user.block.read.location.policy", "blocks are found by their reported location, then by consistent hashing."),
    unneeded("goosefs.user.local.reader.chunk.size.bytes", "set goosefs.user.streaming.reader.chunk.size.bytes instead."),
    unneeded("goosefs.user.local.ufs.client.ignore.block.stream.unknown.status", "the client never writes to a store itself."),
    unneeded("goosefs.user.local.write.ufs.client.enabled", "the client never writes to a store itself."),
    unneeded("goosefs.user.streaming.reader.buffer.size.messages", "flow control limits the data in flight."),
    unneeded("goosefs.user.streaming.reader.close.timeout", "closing a reader does not wait."),
    unneeded("goosefs.user.network.vpc.mapping.enabled", "workers are reached by the address they report."),
    unneeded("goosefs.user.metadata.cache.{rest}", METADATA_CACHE),
    unneeded("goosefs.user.client.cache.{rest}", PAGE_CACHE),
    row("goosefs.user.client.transparent_acceleration.scope", Choice(&["GFS_UFS", "GFS"]), "GFS_UFS", Client, "GFS_UFS lets the client read directly from the under store when workers are slow, if goosefs.user.store.* has credentials for it. GFS disables this fallback, and makes the Hadoop client refuse to open files outside every namespace."),
    row("goosefs.user.client.transparent_acceleration.patience", Duration, "200ms", Client, "How long to wait for data from a worker before also reading from the under store. Halved once the worker has started to send."),
    row("goosefs.user.store.option.{rest}", Text, "", Client, "Under-store option for the client's direct reads, such as s3a.secretKey. The client never uses the servers' credentials."),
    row("goosefs.user.store.bucket.{rest}", Text, "", Client, "Overrides goosefs.user.store.option.* for one bucket. The suffix is the bucket name, a dot and the option."),
    row("goosefs.user.client.transparent_acceleration.enabled", Bool, "true", Client, "Whether the Hadoop client reads cosn://, s3a:// and ofs:// paths through the cache. Running jobs follow changes in the site file."),
    row("goosefs.user.client.transparent_acceleration.timeout", Duration, "2s", Client, "How long Hadoop and Python wait for the master before they read from the store."),
    row("goosefs.user.client.transparent_acceleration.read.timeout", Duration, "10s", Client, "How long Hadoop and Python wait for up to 8MB from the workers before they read from the store, and for the master to look up a change."),
    row("goosefs.user.client.transparent_acceleration.retry.interval", Duration, "5s", Client, "How often Hadoop and Python probe an unavailable cluster in the background."),
    row("goosefs.user.client.transparent_acceleration.aliases", Kind::List, "", Client, "Additional mappings from a URI to a GooseFS directory with the same files, such as ofs://mount-point/warehouse=/warehouse."),
    row("goosefs.user.client.transparent_acceleration.exclusive.namespaces", Kind::List, "", Client, "Namespaces whose metadata and writes the Hadoop client also sends through GooseFS. Nothing else may write to their stores."),
    unneeded("goosefs.user.client.transparent_acceleration.{rest}", "the Hadoop client has no such option."),
    row("goosefs.user.client.namespace.refresh.interval", Duration, "60s", Client, "How often the Hadoop client reloads the namespace table and the site file."),
    unneeded("goosefs.user.app.id", "clients are not identified by application."),
    unneeded("goosefs.user.logging.threshold", "set RUST_LOG to see slow calls."),
    row("goosefs.user.metrics.collection.enabled", Bool, "true", Client, "Whether the Hadoop client reports its byte counts to the master."),
    row("goosefs.user.metrics.heartbeat.interval", Duration, "10s", Client, "How often the Hadoop client reports its byte counts."),
    // other
    row("goosefs.network.ip.address.used", Bool, "false", Worker, "Advertise the worker's IP address instead of its host name."),
    unneeded("goosefs.metrics.conf.file", PUSHGATEWAY),
    unneeded("goosefs.metrics.pushgateway.{rest}", PUSHGATEWAY),
    row("goosefs.zookeeper.enabled", Bool, "false", All, "Use ZooKeeper mode instead of Raft: ZooKeeper elects the leader, and the masters share one journal. Workers and native clients then find the masters in ZooKeeper."),
    row("goosefs.zookeeper.address", Addresses, "", All, "ZooKeeper servers, as host:port."),
    row("goosefs.zookeeper.election.path", Text, "/goosefs/election", All, "ZooKeeper node below which the masters register. Each cluster needs its own."),
    row("goosefs.zookeeper.session.timeout", Duration, "10s", All, "Time after which ZooKeeper replaces a silent leader. The servers may raise or lower it."),
    row("goosefs.zookeeper.auth.digest", Text, "", All, "user:password for digest authentication. The election's nodes are then writable only by this user and readable by all, so only masters need it.").secret(),
    unneeded("goosefs.config.manager.rpc.addresses", "there is no configuration manager."),
    unneeded("goosefs.config.rpc.port", "there is no configuration manager."),
    unneeded("goosefs.job.master.finished.job.retention.time", "the last 256 finished jobs are kept."),
    unneeded("goosefs.job.worker.max.active.task.num", "set goosefs.job.worker.threadpool.size instead."),
    row("goosefs.job.worker.threadpool.size", Kind::Int { min: 1, max: 1024 }, "32", Worker, "Number of job tasks that a worker runs at once. It uses a quarter of them while clients are reading."),
    unneeded("goosefs.job.master.hostname", JOBS),
    unneeded("goosefs.job.master.{name}.port", JOBS),
    unneeded("goosefs.job.worker.{name}.port", JOBS),
    unneeded("goosefs.job.master.rpc.addresses", JOBS),
    unneeded("goosefs.job.master.embedded.journal.addresses", JOBS),
    unneeded("goosefs.job.master.embedded.journal.port", JOBS),
    // FUSE
    row("goosefs.fuse.memory.budget", Bytes, AUTO, Client, "Memory of one mount's daemon, at least 128MB. The kernel's page cache is not counted."),
    row("goosefs.fuse.spool.dir", Path, "${goosefs.home}/fuse-spool", Client, "Local directory for files that are being changed through a mount. Mounts may share it."),
    row("goosefs.fuse.spool.quota", Bytes, "10GB", Client, "Total length of the data in one mount's spool. Beyond it, changes in place fail with ENOSPC."),
    row("goosefs.fuse.spool.stream.limit", Bytes, "256MB", Client, "A new file that is written in order keeps a copy in the spool up to this length. With a copy, it survives the loss of a worker or of the daemon."),
    row("goosefs.fuse.commit.interval", Duration, "30s", Client, "How soon a mount commits a new file or an append that stays open, and how soon the Hadoop client publishes flushed data. Each 256 MiB of the file's length adds one more interval. -1 commits only at close and at a mount's fsync."),
    row("goosefs.fuse.session.timeout", Duration, "30s", Client, "How long the masters keep the locks and open generations of a mount that has stopped responding, from 2s to 10min."),
    row("goosefs.fuse.request.timeout", Duration, "60s", Client, "How long a mount waits for a silent master or worker before a request fails with EIO. A transfer that advances may take any time."),
    row("goosefs.fuse.umount.timeout", Duration, "120s", Client, "How long `fuse umount` waits for open files to be closed, and `fuse restart` for the new daemon."),
    row("goosefs.fuse.fs.name", Text, "goosefs-fuse", Client, "Name of a mount in the output of `mount` and `df`."),
    row("goosefs.fuse.debug.enabled", Bool, "false", Client, "Whether a mount logs every request."),
    row("goosefs.fuse.logging.threshold", Duration, "10s", Client, "A mount logs requests that take longer than this. -1 disables the warning."),
    row("goosefs.fuse.web.enabled", Bool, "false", Client, "Whether a mount serves metrics over HTTP."),
    row("goosefs.fuse.web.bind.host", Text, "0.0.0.0", Client, "Address that a mount's web port listens on."),
    row("goosefs.fuse.web.port", PORT, "9213", Client, "HTTP port of a mount, for health checks and metrics."),
    unneeded("goosefs.fuse.cached.paths.max", "goosefs.fuse.memory.budget limits the cached paths."),
    unneeded("goosefs.fuse.jnifuse.enabled", "the mount does not use Java."),
    unneeded("goosefs.fuse.shared.caching.reader.enabled", "readers share the kernel's page cache."),
    unneeded("goosefs.fuse.maxwrite.bytes", "a mount always accepts writes of up to 1 MiB."),
    unneeded("goosefs.fuse.user.group.translation.enabled", "a mount always translates user and group names."),
    unneeded("goosefs.fuse.list.entries.cache.{rest}", "use the mount options entry_timeout and attr_timeout."),
    unneeded("goosefs.fuse.async.release.wait_time.max.ms", "a file is complete when close returns."),
    // under stores
    row("goosefs.underfs.s3.{rest}", Text, "", Master, "S3 option for the root store."),
    row("goosefs.underfs.hdfs.{rest}", Text, "", Master, "HDFS option for the root store."),
    row("goosefs.underfs.ofs.fuse.dir", Text, "", Master, "Mount point of chdfs-fuse, for a root store in CHDFS."),
    row("goosefs.underfs.cos.metadata.acceleration", Text, "", Master, "Whether a root store in COS is metadata-accelerated. Default: detected."),
    row("dfs.{rest}", Text, "", Master, "HDFS client option for the root store."),
    row("hadoop.security.authentication", Text, "", Master, "simple or kerberos, for a root store in HDFS."),
    row("fs.cosn.userinfo.secretId", Text, "", Master, "COS SecretId for the root store.").secret(),
    row("fs.cosn.userinfo.secretKey", Text, "", Master, "COS SecretKey for the root store.").secret(),
    row("fs.cosn.userinfo.sessionToken", Text, "", Master, "COS session token for the root store.").secret(),
    row("s3a.{rest}", Text, "", Master, "S3 credential for the root store."),
    row("aws.{rest}", Text, "", Master, "S3 credential for the root store."),
    row("fs.s3a.{rest}", Text, "", Master, "Hadoop S3A option for the root store."),
    unneeded("fs.cosn.impl", HADOOP),
    unneeded("fs.gfs.impl", HADOOP),
    unneeded("fs.ofs.impl", HADOOP),
    unneeded("fs.AbstractFileSystem.{name}.impl", HADOOP),
    row("fs.cosn.{rest}", Text, "", Master, "COS option for the root store."),
    row("fs.azure.{rest}", Text, "", Master, "Azure option for the root store."),
    row("goosefs.underfs.azure.{rest}", Text, "", Master, "Azure option for the root store."),
    row("fs.gs.{rest}", Text, "", Master, "GCS option for the root store."),
    row("fs.gcs.{rest}", Text, "", Master, "GCS credential for the root store."),
    row("goosefs.underfs.gcs.{rest}", Text, "", Master, "GCS option for the root store."),
    row("fs.oss.{rest}", Text, "", Master, "OSS option for the root store."),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_is_well_formed() {
        for (index, row) in TABLE.iter().enumerate() {
            assert!(row.about.ends_with('.'), "{}: {}", row.key, row.about);
            assert_eq!(row.key.matches('{').count(), row.key.matches('}').count(), "{}", row.key);
            if !row.default.is_empty() && row.default != AUTO && !row.default.contains("${") {
                row.kind.parse(row.default).unwrap_or_else(|reason| panic!("{}: default is not {reason}", row.key));
            }
            let mut later = TABLE[index + 1..].iter();
            assert!(later.all(|other| other.key != row.key), "{} is listed twice", row.key);
        }
    }

    #[test]
    fn patterns_match_only_their_keys() {
        let key = |key| find(key).map(|row| row.key);
        assert_eq!(key("goosefs.worker.tieredstore.level12.alias"), Some("goosefs.worker.tieredstore.level{x}.alias"));
        assert_eq!(key("goosefs.worker.tieredstore.levelx.alias"), None);
        assert_eq!(key("goosefs.worker.tieredstore.level0.aliases"), None);
        assert!(key("goosefs.master.security.impersonation.hive.users").is_some());
        assert_eq!(key("goosefs.master.security.impersonation.a.b.users"), None);
        assert_eq!(key("fs.cosn.impl"), Some("fs.cosn.impl"), "an exact key takes precedence over a pattern");
        assert_eq!(key("fs.cosn.bucket.region"), Some("fs.cosn.{rest}"));
        assert_eq!(key("goosefs.master.ttl.checker.interval.ms"), Some("goosefs.master.ttl.checker.interval"));
    }

    #[test]
    fn keys_that_look_like_credentials_are_secret() {
        for key in [
            "fs.cosn.userinfo.secretKey",
            "fs.cosn.userinfo.sessionToken",
            "goosefs.underfs.s3.secret.key",
            "goosefs.master.mount.table.root.option.s3a.accessKeyId",
            "something.unknown.password",
        ] {
            assert!(is_secret(key), "{key}");
        }
        assert!(!is_secret("goosefs.security.secret.key.file"), "the path of a key file is not a secret");
        assert!(!is_secret("fs.cosn.bucket.region"));
    }
}
