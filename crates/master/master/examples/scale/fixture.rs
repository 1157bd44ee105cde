//! Creates a master's directories and fills the namespace in batches.

use master::harness::{Dirs, INCOMING, Installer, Snapshot};
use master::{Master, MasterConfig, Metastore, WalkConfig};
use meta::{Caller, CompleteFile, CreateFile, Done, Entry, Ids, MAX_FEATURE_LEVEL, Namespace, Op, RaiseRules, Store};
use rpc::{SystemClock, SystemEntropy};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use store::{CacheConfig, Published, RocksConfig, RocksStore};
use types::{
    AgeMs, ClusterId, ContainerId, GfsPath, InodeId, LogIndex, Mode, Name, OperationId, Term, UnixMs, WriteType,
};

pub const PER_DIRECTORY: u64 = 1_000;
/// The number of entries that are applied together, as on a busy master.
const BATCH: u64 = 256;
/// The wall time of the first entry: 1 January 2026.
const START_MS: i64 = 1_767_225_600_000;

/// The directories and the identity of a formatted master.
pub struct MasterHome {
    pub config: MasterConfig,
    pub cluster: ClusterId,
}

impl MasterHome {
    /// Formats a master at the latest feature level, and leaves it stopped.
    pub fn format(dir: &Path) -> MasterHome {
        let config = config(dir);
        std::fs::create_dir_all(&config.root_ufs).expect("a root store");
        let cluster = master::format(&config, &SystemEntropy, false).expect("empty directories");
        let home = MasterHome { config, cluster };
        runtime().block_on(async {
            let master = home.start().await;
            master.stop(Duration::from_secs(10)).await.expect("the master stops");
        });
        let mut database = Database::open(&home, &rocks(&home.config), &CacheConfig::of_bytes(0));
        // The master may have stopped before it raised the feature level.
        if database.namespace.counters().rules < MAX_FEATURE_LEVEL {
            database.apply([Op::RaiseRules(RaiseRules { version: MAX_FEATURE_LEVEL })]);
            home.install(database);
        }
        home
    }

    /// Returns the parent of the master's directories.
    pub fn dir(&self) -> &Path {
        self.config.metastore_dir.parent().expect("the metastore directory has a parent")
    }

    pub async fn start(&self) -> Master {
        Master::start(self.config.clone(), Arc::new(SystemClock), Arc::new(SystemEntropy))
            .await
            .expect("a healthy master")
    }

    /// Installs a database that was filled without a log as the master's snapshot, so that the log continues from it.
    pub fn install(&self, database: Database) {
        let index = LogIndex(database.last_index);
        let incoming = self.config.metastore_dir.join(INCOMING);
        database.state.store().flush().expect("flush");
        database.state.store().checkpoint(&incoming).expect("a checkpoint");
        drop(database);
        let files = std::fs::read_dir(&incoming).expect("the checkpoint is readable").map(|file| {
            let file = file.expect("the checkpoint is readable");
            let name = file.file_name().into_string().expect("plain names");
            (name, file.metadata().expect("the file exists").len())
        });
        let snapshot = Snapshot { index, term: Term(1), files: files.collect() };
        let files = Dirs { journal: &self.config.journal_dir, metastore: &self.config.metastore_dir };
        let options = journal::SegmentOptions { segment_bytes: self.config.segment_bytes };
        let place = Installer { files, cluster: self.cluster, options };
        place.begin(&snapshot).expect("the snapshot is complete");
        place.finish().expect("the snapshot is installed");
    }
}

/// Returns a runtime for a master's tasks.
pub fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("threads")
}

/// Returns a master's default configuration, with its directories below `dir`.
pub fn config(dir: &Path) -> MasterConfig {
    MasterConfig {
        metastore: Metastore::Rocks,
        nosasl: true,
        nosasl_user: "root".to_owned(),
        segment_bytes: 64 << 20,
        checkpoint_entries: 2_000_000,
        cache: CacheConfig::of_bytes(256 << 20),
        memory_budget_bytes: 2 << 30,
        late: Duration::ZERO,
        request_timeout: Duration::from_secs(60),
        worker_timeout: Duration::from_secs(36_000),
        walk: Some(WalkConfig { per_second: 5_000, every: Duration::from_secs(3_600) }),
        ..MasterConfig::for_tests().below(dir)
    }
}

/// Returns the RocksDB configuration that a master derives from `config`.
pub fn rocks(config: &MasterConfig) -> RocksConfig {
    let block_cache_bytes = usize::try_from(config.memory_budget_bytes / 4).expect("usize has 64 bits");
    RocksConfig { block_cache_bytes, ..RocksConfig::default() }
}

pub fn root() -> Caller {
    Caller { user: "root".into(), groups: vec!["root".into()], superuser: true }
}

/// Returns the name of file `n`. It resembles a job's output, with four bytes that do not compress.
pub fn name(n: u64) -> Name {
    Name::new(&format!("part-{n:08}-{:08x}.parquet", scramble(n) >> 32)).expect("a name")
}

/// Returns the path of file `n` in the tree.
pub fn file(n: u64) -> GfsPath {
    GfsPath::parse(&format!("/bench/tree/directory-{}/{}", n / PER_DIRECTORY, name(n).as_str())).expect("a path")
}

/// Returns a pseudorandom number that depends only on `n`.
pub fn scramble(n: u64) -> u64 {
    testkit::TestRng::new(n.wrapping_mul(0x9e37_79b9_7f4a_7c15)).next_u64()
}

/// A namespace that applies entries directly to its database, without a log.
pub struct Database {
    pub state: Published<RocksStore>,
    pub namespace: Namespace,
    /// The index of the last applied entry.
    pub last_index: u64,
    next_id: u64,
}

impl Database {
    pub fn open(home: &MasterHome, rocks: &RocksConfig, cache: &CacheConfig) -> Database {
        let store =
            Arc::new(RocksStore::open(&home.config.metastore_dir, rocks, home.cluster).expect("an intact database"));
        let state = Published::new(store, cache, Arc::new(SystemClock), 7).expect("a readable database");
        let namespace = Namespace::open(&state.latest()).expect("a readable database");
        let counters = namespace.counters();
        let next_id = counters.next_inode.0.max(counters.next_container.0);
        Database { last_index: namespace.applied().0, state, namespace, next_id }
    }

    fn stamp(&mut self, op: Op, operation: Option<OperationId>) -> (LogIndex, Entry) {
        self.last_index += 1;
        // No other operation of this benchmark allocates ids.
        let count = if let Op::CreateFile(create) = &op { create.path.depth() } else { 0 };
        let ids = Ids {
            inode: InodeId(self.next_id),
            container: ContainerId(self.next_id),
            count: u32::try_from(count).expect("the value is small"),
        };
        self.next_id += u64::from(ids.count);
        let wall = UnixMs(START_MS + i64::try_from(self.last_index).expect("the value is small"));
        (LogIndex(self.last_index), Entry { wall, age: AgeMs(self.last_index), who: root(), operation, ids, op })
    }

    /// Applies and publishes one batch. Panics if an operation is rejected.
    pub fn apply(&mut self, ops: impl IntoIterator<Item = Op>) -> Vec<Done> {
        let batch: Vec<_> = ops.into_iter().map(|op| self.stamp(op, None)).collect();
        let (changes, applied) = self.namespace.apply(&self.state.latest(), &batch).expect("the database is readable");
        self.state.publish(changes).expect("the changes are committed");
        applied.into_iter().map(|applied| applied.outcome.expect("the operation succeeds")).collect()
    }

    /// Creates and completes the files `from..to` of the tree.
    pub fn grow(&mut self, from: u64, to: u64) {
        for first in (from..to).step_by(usize::try_from(BATCH).expect("the value is small")) {
            let files = first..to.min(first + BATCH);
            self.apply(files.flat_map(|n| create(file(n), scramble(n) >> 34)));
            if (first - from).is_multiple_of(BATCH * 4_000) {
                eprintln!("{first} of {to} files");
            }
        }
    }

    /// Flushes the database, and waits for its compactions.
    pub fn settle(&self) {
        self.state.store().flush().expect("flush");
        self.state.store().wait_for_compaction().expect("settle");
    }

    /// Returns the size on disk after a full compaction.
    pub fn compacted_bytes(&self) -> u64 {
        self.settle();
        self.state.store().compact(&mut || true).expect("compact");
        self.state.store().wait_for_compaction().expect("settle");
        self.state.store().usage().live_disk_bytes()
    }
}

pub fn create(path: GfsPath, length: u64) -> [Op; 2] {
    [create_only(path.clone()), complete(path, length)]
}

pub fn create_only(path: GfsPath) -> Op {
    Op::CreateFile(CreateFile {
        path,
        block_bytes: 64 << 20,
        recursive: true,
        mode: Mode::new(0o644),
        write_type: Some(WriteType::MustCache),
    })
}

pub fn complete(path: GfsPath, length: u64) -> Op {
    Op::CompleteFile(CompleteFile {
        path,
        file: None,
        length,
        checksum: None,
        locations: Vec::new(),
        persist_after_ms: None,
        force_persisted: false,
    })
}
