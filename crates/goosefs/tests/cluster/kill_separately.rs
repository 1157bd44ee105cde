//! Kills the master and the worker separately with SIGKILL, over a local root store and over a faulty object store.
//!
//! Every acknowledged change must survive byte for byte, and no unacknowledged write may be readable in part. In the
//! end the store must contain exactly the persisted files.

use crate::cluster::kill9::Content;
use crate::support::{BUCKET, Bucket, Pair, path, read_all};
use client::{ClientConfig, FileStatus, FileSystem, MakeDirectory, Remove, WriteOptions};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use testkit::data::Data;
use testkit::proxy::{Fault, Rule, RuleId, Side};
use testkit::{eventually, eventually_async};
use types::{ErrorKind, Mode, SeededRng, WriteType};

/// The number of concurrent clients.
const CLIENTS: u64 = 4;
/// The number of workspaces per client. An operation with an unknown outcome blocks its workspace, and the client
/// continues in another.
const WORKSPACES: u64 = 3;
const DIRECTORIES: u64 = 3;
const FILES: u64 = 3;
/// Most files are smaller than this. A few are larger than one part of a multipart upload.
const SMALL_BYTES: u64 = 200_000;
const LARGE_BYTES: u64 = 9 << 20;
const SMALL_BLOCK: u64 = 64 << 10;
const LARGE_BLOCK: u64 = 2 << 20;
/// How long interrupted work may take to finish once all processes run again.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The delay that a slow store adds to a request.
const STORE_DELAY: Duration = Duration::from_millis(250);
/// The number of events in a workspace's history.
const HISTORY_LENGTH: usize = 100;
/// The number of lines from each log in a failure report.
const LOG_LINES: usize = 200;
/// The number of rounds between checks of the whole store.
const ROUNDS_PER_STORE_CHECK: u64 = 10;
/// Objects that the test never accesses through GooseFS. They must stay unchanged.
const UNRELATED_OBJECTS: [(&str, &[u8]); 2] = [("elsewhere/a", b"not ours"), ("room-of-others", b"not ours either")];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct File {
    content: Content,
    kind: WriteType,
}

/// The content of a workspace. Paths are relative to it, such as `/dir-1` and `/dir-1/file-2`.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
struct Tree {
    directories: BTreeSet<String>,
    files: BTreeMap<String, File>,
}

#[derive(Clone, Debug)]
enum Op {
    Write {
        target: String,
        file: File,
    },
    /// Writes half of the file, then cancels the write.
    Cancel {
        target: String,
        file: File,
    },
    Move {
        from: String,
        to: String,
    },
    Remove {
        target: String,
    },
}

fn is_within(target: &str, ancestor: &str) -> bool {
    target == ancestor || target.strip_prefix(ancestor).is_some_and(|rest| rest.starts_with('/'))
}

impl Op {
    /// Draws a random operation. Returns `None` if it is not valid for `tree`.
    fn draw(rng: &SeededRng, tree: &Tree, large: bool) -> Option<Op> {
        let directory = |rng: &SeededRng| format!("/dir-{}", rng.below(DIRECTORIES));
        let file = |rng: &SeededRng| format!("{}/file-{}", directory(rng), rng.below(FILES));
        match rng.below(12) {
            0..=5 => {
                let target = file(rng);
                let kinds = [
                    WriteType::CacheThrough,
                    WriteType::Through,
                    WriteType::AsyncThrough,
                    WriteType::AsyncThrough,
                    WriteType::MustCache,
                ];
                let kind = kinds[usize::try_from(rng.below(5)).expect("the number fits")];
                let limit = if large && rng.below(12) == 0 { LARGE_BYTES } else { SMALL_BYTES };
                let bytes = if limit == LARGE_BYTES { limit + rng.below(SMALL_BYTES) } else { rng.below(limit) };
                let content = Content { seed: rng.below(u64::MAX), bytes };
                let file = File { content, kind };
                let cancels = rng.below(8) == 0;
                let op = if cancels {
                    Op::Cancel { target: target.clone(), file }
                } else {
                    Op::Write { target: target.clone(), file }
                };
                (!tree.files.contains_key(&target)).then_some(op)
            }
            6..=7 => {
                let (from, to) = (file(rng), file(rng));
                let parent = to.rsplit_once('/').expect("the path has two levels").0;
                let is_valid = tree.files.contains_key(&from)
                    && !tree.files.contains_key(&to)
                    && tree.directories.contains(parent);
                is_valid.then_some(Op::Move { from, to })
            }
            8..=9 => {
                let (from, to) = (directory(rng), directory(rng));
                let is_valid = tree.directories.contains(&from) && !tree.directories.contains(&to);
                is_valid.then_some(Op::Move { from, to })
            }
            10 => {
                let target = file(rng);
                tree.files.contains_key(&target).then_some(Op::Remove { target })
            }
            _ => {
                let target = directory(rng);
                (tree.directories.contains(&target) && rng.below(2) == 0).then_some(Op::Remove { target })
            }
        }
    }

    fn apply(&self, tree: &mut Tree) {
        match self {
            Op::Write { target, file } => {
                tree.directories.insert(target.rsplit_once('/').expect("the path has two levels").0.to_owned());
                tree.files.insert(target.clone(), *file);
            }
            Op::Cancel { target, .. } => {
                tree.directories.insert(target.rsplit_once('/').expect("the path has two levels").0.to_owned());
            }
            Op::Move { from, to } => {
                let renamed = |target: String| match is_within(&target, from) {
                    true => format!("{to}{}", &target[from.len()..]),
                    false => target,
                };
                tree.directories = std::mem::take(&mut tree.directories).into_iter().map(renamed).collect();
                let files = std::mem::take(&mut tree.files).into_iter();
                tree.files = files.map(|(target, file)| (renamed(target), file)).collect();
            }
            Op::Remove { target } => {
                tree.directories.retain(|entry| !is_within(entry, target));
                tree.files.retain(|entry, _| !is_within(entry, target));
            }
        }
    }

    async fn run(&self, fs: &FileSystem, base: &str) -> client::Result<()> {
        let full_path = |target: &str| path(&format!("{base}{target}"));
        match self {
            Op::Write { target, file } | Op::Cancel { target, file } => {
                let block = if file.content.bytes < LARGE_BYTES { SMALL_BLOCK } else { LARGE_BLOCK };
                let options =
                    WriteOptions { write_type: Some(file.kind), block_bytes: Some(block), ..WriteOptions::default() };
                let mut writer = fs.create(&full_path(target), options).await?;
                let cancels = matches!(self, Op::Cancel { .. });
                let bytes = file.content.bytes / if cancels { 2 } else { 1 };
                let bytes = usize::try_from(bytes).expect("the number fits");
                for chunk in Data::new(file.content.seed).bytes(0, bytes).chunks(500_000) {
                    writer.write(chunk).await?;
                }
                if cancels { writer.cancel().await } else { writer.close().await }
            }
            Op::Move { from, to } => fs.rename(&full_path(from), &full_path(to)).await,
            Op::Remove { target } => {
                fs.remove(&full_path(target), Remove { recursive: true, ..Remove::default() }).await
            }
        }
    }
}

/// A client's model of one directory: the tree after all acknowledged operations, and at most one operation with an
/// unknown outcome.
#[derive(Clone, Debug)]
struct Workspace {
    base: String,
    tree: Tree,
    pending: Option<Op>,
    /// The most recent events, for failure reports.
    history: VecDeque<String>,
}

impl Workspace {
    /// Returns every tree that the workspace may contain.
    fn possible(&self) -> Vec<Tree> {
        let mut possible = vec![self.tree.clone()];
        if let Some(op) = &self.pending {
            let mut after = self.tree.clone();
            op.apply(&mut after);
            if matches!(op, Op::Write { .. }) {
                // The write may have created the parent directory but not the file.
                possible.push(Tree { directories: after.directories.clone(), files: self.tree.files.clone() });
            }
            possible.push(after);
        }
        possible
    }

    fn record(&mut self, event: String) {
        if self.history.len() == HISTORY_LENGTH {
            self.history.pop_front();
        }
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        self.history.push_back(format!("{} {event}", since.as_millis()));
    }
}

/// The sources of information for a failure report.
#[derive(Clone)]
struct Diagnostics {
    /// The store's directory, or `None` for an object store.
    store: Option<PathBuf>,
    logs: [PathBuf; 2],
}

impl Diagnostics {
    fn new(pair: &Pair, store: &Store) -> Diagnostics {
        let directory = matches!(store, Store::Local).then(|| pair.root_store());
        Diagnostics { store: directory, logs: pair.logs() }
    }

    /// Describes a workspace's entries in the namespace and in the store, followed by the latest related log lines.
    async fn report(&self, fs: &FileSystem, workspace: &Workspace) -> String {
        let mut lines = vec![format!("{workspace:?}"), "the namespace has:".to_owned()];
        lines.extend(list_recursively(fs, &workspace.base).await.iter().map(|status| format!("{status:?}")));
        if let Some(store) = &self.store {
            let mut entries = Entries::default();
            collect_entries(&store.join(workspace.base.trim_start_matches('/')), "", &mut entries);
            lines.push("the store has:".to_owned());
            lines.extend(entries.directories);
            lines.extend(entries.files.into_iter().map(|(key, bytes)| format!("{key} of {} bytes", bytes.len())));
        }
        lines.extend(self.log_lines(&workspace.base));
        lines.join("\n  ")
    }

    /// Describes the history of a key: the store's requests, the client's operations, and the master's and worker's log
    /// lines.
    fn key_history(&self, store: &Store, workspaces: &[Workspace], key: &str) -> String {
        let mut lines = match store {
            Store::Local => Vec::new(),
            Store::Bucket(bucket) => bucket.store.history(BUCKET, key),
        };
        let path = format!("{}/{key}", store.prefix());
        for workspace in workspaces.iter().filter(|workspace| is_within(&path, &workspace.base)) {
            lines.push(format!("{}:", workspace.base));
            lines.extend(workspace.history.iter().cloned());
        }
        lines.extend(self.log_lines(key.rsplit_once('/').map_or(key, |(directory, _)| directory)));
        lines.join("\n  ")
    }

    /// Returns the last lines of both logs that contain `part`.
    fn log_lines(&self, part: &str) -> Vec<String> {
        let mut lines = Vec::new();
        for log in &self.logs {
            let text = std::fs::read_to_string(log).unwrap_or_default();
            let matching: Vec<&str> = text.lines().filter(|line| line.contains(part)).collect();
            lines.push(format!("{}:", log.display()));
            lines.extend(matching[matching.len().saturating_sub(LOG_LINES)..].iter().map(|&line| line.to_owned()));
        }
        lines
    }
}

/// Runs random operations until `stop` is set, or until every workspace has an operation with an unknown outcome.
async fn run_client(
    fs: FileSystem,
    diagnostics: Diagnostics,
    seed: u64,
    large: bool,
    mut workspaces: Vec<Workspace>,
    stop: Arc<AtomicBool>,
) -> Vec<Workspace> {
    let rng = SeededRng::new(seed);
    while !stop.load(Ordering::Relaxed) {
        let usable: Vec<usize> = (0..workspaces.len()).filter(|index| workspaces[*index].pending.is_none()).collect();
        if usable.is_empty() {
            break;
        }
        let index =
            usize::try_from(rng.below(u64::try_from(usable.len()).expect("the number fits"))).expect("the number fits");
        let workspace = &mut workspaces[usable[index]];
        let Some(op) = Op::draw(&rng, &workspace.tree, large) else { continue };
        workspace.record(format!("{op:?}"));
        match op.run(&fs, &workspace.base).await {
            Ok(()) => {
                workspace.record("done".to_owned());
                op.apply(&mut workspace.tree);
            }
            Err(error) => {
                workspace.record(format!("unknown outcome: {error}"));
                // Each operation was valid when it started, and takes effect once however often it is retried.
                let impossible = [ErrorKind::NotFound, ErrorKind::AlreadyExists, ErrorKind::Invalid, ErrorKind::Denied];
                let is_write = matches!(op, Op::Write { .. } | Op::Cancel { .. });
                if !is_write && impossible.contains(&error.kind()) {
                    panic!("{op:?} in {}: {error}\n{}", workspace.base, diagnostics.report(&fs, workspace).await);
                }
                workspace.pending = Some(op);
                run_for_millis(rng.below(150)).await;
            }
        }
    }
    workspaces
}

/// Lets the workload run for `ms` milliseconds. The delay is a random input of the test, not a wait for an event.
async fn run_for_millis(ms: u64) {
    let drawn = Duration::from_millis(ms);
    tokio::time::timeout(drawn, std::future::pending::<()>()).await.expect_err("a pending future never completes");
}

/// Lists a directory recursively.
async fn list_recursively(fs: &FileSystem, base: &str) -> Vec<FileStatus> {
    let entries = match fs.list_all(&path(base)).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Vec::new(),
        entries => entries.unwrap_or_else(|error| panic!("cannot list {base}: {error}")),
    };
    let mut all = Vec::new();
    for entry in entries {
        if entry.folder {
            all.extend(Box::pin(list_recursively(fs, &entry.path.to_string())).await);
        }
        all.push(entry);
    }
    all
}

/// Verifies a workspace against its model byte for byte, and resolves its pending operation.
async fn verify_workspace(fs: &FileSystem, diagnostics: &Diagnostics, workspace: &mut Workspace) {
    let possible = workspace.possible();
    let mut actual = Tree::default();
    let mut incomplete = Vec::new();
    for status in list_recursively(fs, &workspace.base).await {
        let target = status.path.to_string()[workspace.base.len()..].to_owned();
        if status.folder {
            actual.directories.insert(target);
            continue;
        }
        if !status.completed {
            incomplete.push(target);
            continue;
        }
        let bytes = read_all(fs, &status.path).await;
        let bytes =
            bytes.unwrap_or_else(|error| panic!("cannot read {}: {error}\n{status:?}\n{workspace:?}", status.path));
        let file = possible.iter().filter_map(|tree| tree.files.get(&target)).find(|file| {
            let length = u64::try_from(bytes.len()).expect("the number fits");
            file.content.bytes == length && Data::new(file.content.seed).verify(0, &bytes).is_ok()
        });
        let file =
            file.unwrap_or_else(|| panic!("{} has {} unexpected bytes: {workspace:?}", status.path, bytes.len()));
        actual.files.insert(target, *file);
    }
    workspace.record(format!("found {:?}, incomplete {incomplete:?}", actual.files.keys()));
    if !possible.contains(&actual) {
        let diagnostics = diagnostics.report(fs, workspace).await;
        panic!("{} contains {actual:?}\nbut the model is {workspace:?}\n{diagnostics}", workspace.base);
    }
    for target in &incomplete {
        let is_pending_write = matches!(&workspace.pending, Some(Op::Write { target: pending, .. } | Op::Cancel { target: pending, .. }) if pending == target);
        assert!(is_pending_write, "{}{target} is incomplete, but has no pending write: {workspace:?}", workspace.base);
        ensure_applied(fs, &Op::Remove { target: target.clone() }, &workspace.base).await;
    }
    workspace.tree = actual;
    match workspace.pending.take() {
        // Repeat the operation, so that it has certainly taken effect.
        Some(op @ (Op::Move { .. } | Op::Remove { .. })) => {
            ensure_applied(fs, &op, &workspace.base).await;
            workspace.tree = possible.last().expect("the list is not empty").clone();
        }
        Some(Op::Write { .. } | Op::Cancel { .. }) | None => {}
    }
}

/// Retries an operation that may already have taken effect, until it certainly has.
async fn ensure_applied(fs: &FileSystem, op: &Op, base: &str) {
    eventually_async(TIMEOUT, || async {
        match op.run(fs, base).await {
            Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::AlreadyExists) => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    })
    .await;
}

/// The under store of a test.
enum Store {
    Local,
    Bucket(Box<Bucket>),
}

impl Store {
    /// Returns the path at which the store is mounted, without a trailing slash.
    fn prefix(&self) -> &'static str {
        match self {
            Store::Local => "",
            Store::Bucket(_) => "/ns",
        }
    }

    fn content(&self, pair: &Pair) -> Entries {
        let mut entries = Entries::default();
        match self {
            Store::Local => collect_entries(&pair.root_store(), "", &mut entries),
            Store::Bucket(bucket) => {
                for key in bucket.keys().into_iter().filter(|key| !key.ends_with('/')) {
                    entries.files.extend(bucket.object(&key).map(|bytes| (key, bytes)));
                }
            }
        }
        entries
    }
}

/// The content of a store, by key.
#[derive(Default)]
struct Entries {
    files: BTreeMap<String, Vec<u8>>,
    /// Directories that exist as entries of their own. Their keys end in a slash.
    directories: BTreeSet<String>,
}

fn collect_entries(directory: &Path, prefix: &str, stored: &mut Entries) {
    let Ok(entries) = std::fs::read_dir(directory) else { return };
    for entry in entries.map_while(Result::ok) {
        let name = entry.file_name().into_string().expect("test file names are UTF-8");
        // Skip the temporary files of killed writers. The store hides them and removes them later.
        if name.starts_with(".goosefs-tmp-") {
            continue;
        }
        let key = format!("{prefix}{name}");
        match std::fs::read(entry.path()) {
            Ok(bytes) => drop(stored.files.insert(key, bytes)),
            Err(_) => {
                collect_entries(&entry.path(), &format!("{key}/"), stored);
                stored.directories.insert(format!("{key}/"));
            }
        }
    }
}

/// Waits until the store contains exactly the persisted files of all workspaces, with their acknowledged content. A
/// leftover empty directory is also an error, because it would block a later directory of that name.
async fn check_store(pair: &Pair, diagnostics: &Diagnostics, store: &Store, workspaces: &[Workspace]) {
    let mut expected: BTreeMap<String, (Content, String)> = BTreeMap::new();
    let mut directories: BTreeSet<String> = BTreeSet::new();
    for workspace in workspaces {
        let base = workspace
            .base
            .strip_prefix(store.prefix())
            .expect("all workspaces are in the store")
            .trim_start_matches('/');
        directories.extend(base.match_indices('/').map(|(end, _)| base[..=end].to_owned()));
        directories.insert(format!("{base}/"));
        directories.extend(workspace.tree.directories.iter().map(|target| format!("{base}{target}/")));
        for (target, file) in &workspace.tree.files {
            if file.kind != WriteType::MustCache {
                expected.insert(format!("{base}{target}"), (file.content, format!("{:?}", file.kind)));
            }
        }
    }
    eventually_async(TIMEOUT, || async {
        let Entries { files: mut stored, directories: stored_directories } = store.content(pair);
        for &(key, bytes) in unrelated_objects(store) {
            if stored.remove(key).as_deref() != Some(bytes) {
                return Err(format!("the unrelated object {key} has changed"));
            }
        }
        for (key, (content, kind)) in &expected {
            let Some(bytes) = stored.remove(key) else { return Err(format!("{key} ({kind}) is not in the store")) };
            let has_full_length = content.bytes == u64::try_from(bytes.len()).expect("the number fits");
            if !has_full_length || Data::new(content.seed).verify(0, &bytes).is_err() {
                return Err(format!("{key} ({kind}) has {} bytes that do not match {content:?}", bytes.len()));
            }
        }
        match stored.keys().chain(stored_directories.difference(&directories)).next() {
            Some(key) => {
                Err(format!("unexpected key {key} in the store\n  {}", diagnostics.key_history(store, workspaces, key)))
            }
            None => Ok(()),
        }
    })
    .await;
}

fn unrelated_objects(store: &Store) -> &'static [(&'static str, &'static [u8])] {
    match store {
        Store::Local => &[],
        Store::Bucket(_) => &UNRELATED_OBJECTS,
    }
}

/// Injects a random fault into the object store. It lasts until [`clear_store_faults`].
fn inject_store_fault(store: &Store, rng: &SeededRng) {
    let Store::Bucket(bucket) = store else { return };
    let proxy = &bucket.proxy;
    let seed = rng.below(u64::MAX);
    match rng.below(7) {
        0 => {
            proxy.refuse();
            proxy.cut_all();
        }
        1 => drop(proxy.inject(Rule::always(Fault::Status(503)))),
        2 => drop(proxy.inject(Rule::fraction(0.4, seed, Fault::Cut { side: Side::Request, after_bytes: 1000 }))),
        // The request takes effect, but its response is lost.
        3 => drop(proxy.inject(Rule::fraction(0.4, seed, Fault::Cut { side: Side::Response, after_bytes: 0 }))),
        4 => drop(proxy.inject(Rule::fraction(0.3, seed, Fault::Hang { side: Side::Response, after_bytes: 0 }))),
        // The request takes effect late, when its sender may already be dead.
        5 => drop(proxy.inject(Rule::fraction(0.5, seed, Fault::Delay(STORE_DELAY)).method("PUT"))),
        _ => proxy.cut_all(),
    }
}

fn clear_store_faults(store: &Store) {
    if let Store::Bucket(bucket) = store {
        bucket.proxy.clear();
        bucket.proxy.accept().expect("the proxy listens on its port again");
    }
}

/// Kills and restarts the master, the worker or both. May inject a store fault before, during or after the outage.
async fn kill_and_restart(pair: &mut Pair, store: &Store, rng: &SeededRng) {
    let (has_fault, fault_phase) = (rng.below(2) == 0, rng.below(3));
    if has_fault && fault_phase == 0 {
        inject_store_fault(store, rng);
        run_for_millis(rng.below(300)).await;
    }
    let (master, worker) =
        [(true, false), (false, true), (true, true)][usize::try_from(rng.below(3)).expect("the number fits")];
    if master {
        pair.kill9_master();
    }
    if worker {
        pair.kill9_worker();
    }
    if has_fault && fault_phase == 1 {
        inject_store_fault(store, rng);
    }
    run_for_millis(rng.below(300)).await;
    let clears_fault_first = rng.below(2) == 0;
    if clears_fault_first {
        clear_store_faults(store);
    }
    if worker {
        pair.spawn_worker();
    }
    if master {
        pair.start_master();
    }
    pair.await_worker();
    if has_fault && fault_phase == 2 {
        inject_store_fault(store, rng);
    }
    run_for_millis(rng.below(400)).await;
    clear_store_faults(store);
}

fn run(default_rounds: u64, first_seed: u64, bucket: bool) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let dir = tempfile::tempdir().expect("a directory");
    let store = if bucket { Store::Bucket(Box::new(Bucket::start(&dir.path().join("s3")))) } else { Store::Local };
    let mut pair = Pair::start(&dir.path().join("goosefs"));
    let diagnostics = Diagnostics::new(&pair, &store);
    // This client stays connected through all restarts.
    let observer = runtime.block_on(pair.client());
    if let Store::Bucket(bucket) = &store {
        for (key, bytes) in UNRELATED_OBJECTS {
            bucket.store.put(BUCKET, key, bytes).expect("put");
        }
        runtime.block_on(observer.create_namespace(bucket.namespace("ns"))).expect("the namespace is created");
    }
    let workspace = |client: u64, workspace: u64| Workspace {
        base: format!("{}/client-{client}/room-{workspace}", store.prefix()),
        tree: Tree::default(),
        pending: None,
        history: VecDeque::new(),
    };
    let mut workspaces: Vec<Vec<Workspace>> =
        (0..CLIENTS).map(|client| (0..WORKSPACES).map(|number| workspace(client, number)).collect()).collect();
    runtime.block_on(async {
        let options = MakeDirectory { recursive: true, allow_exists: true, mode: Mode::new(0o755) };
        for workspace in workspaces.iter().flatten() {
            observer.make_directory(&path(&workspace.base), options).await.expect("the workspace is created");
        }
    });
    let config = ClientConfig {
        // The timeouts are long enough that each operation has an outcome unless a process dies. A request that timed
        // out could still take effect much later.
        rpc_timeout: Duration::from_secs(60),
        polling_timeout: Duration::from_secs(20),
        data_timeout: Duration::from_secs(20),
        ..pair.client_config()
    };
    for round in 0..testkit::rounds(default_rounds) {
        let seed = first_seed + round;
        println!("round {round}, seed {seed}");
        let rng = SeededRng::new(seed);
        let stop = Arc::new(AtomicBool::new(false));
        workspaces = runtime.block_on(async {
            let mut tasks = Vec::new();
            for client_workspaces in std::mem::take(&mut workspaces) {
                let fs = FileSystem::connect(config.clone()).await.expect("the master responds");
                let seed = rng.below(u64::MAX);
                tasks.push(tokio::spawn(run_client(
                    fs,
                    diagnostics.clone(),
                    seed,
                    bucket,
                    client_workspaces,
                    stop.clone(),
                )));
            }
            run_for_millis(200 + rng.below(800)).await;
            kill_and_restart(&mut pair, &store, &rng).await;
            stop.store(true, Ordering::Relaxed);
            let mut workspaces = Vec::new();
            for task in tasks {
                workspaces.push(task.await.expect("no client panics"));
            }
            for workspace in workspaces.iter_mut().flatten() {
                verify_workspace(&observer, &diagnostics, workspace).await;
            }
            let all: Vec<Workspace> = workspaces.iter().flatten().cloned().collect();
            if (round + 1) % ROUNDS_PER_STORE_CHECK == 0 {
                check_store(&pair, &diagnostics, &store, &all).await;
            }
            workspaces
        });
    }
    let all: Vec<Workspace> = workspaces.iter().flatten().cloned().collect();
    runtime.block_on(check_store(&pair, &diagnostics, &store, &all));
    pair.stop_worker();
    pair.stop_master();
}

/// A master and a worker over a bucket, for tests that hold one request at a chosen point.
struct Fixture {
    bucket: Bucket,
    pair: Pair,
    fs: FileSystem,
    runtime: tokio::runtime::Runtime,
    _dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Fixture {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let dir = tempfile::tempdir().expect("a directory");
        let bucket = Bucket::start(&dir.path().join("s3"));
        let pair = Pair::start(&dir.path().join("goosefs"));
        let fs = runtime.block_on(pair.client());
        runtime.block_on(fs.create_namespace(bucket.namespace("ns"))).expect("the namespace is created");
        Fixture { bucket, pair, fs, runtime, _dir: dir }
    }

    fn write(&self, target: &str, kind: WriteType, seed: u64) -> tokio::task::JoinHandle<client::Result<()>> {
        let file = File { content: Content { seed, bytes: SMALL_BYTES }, kind };
        let (fs, op) = (self.fs.clone(), Op::Write { target: target.to_owned(), file });
        self.runtime.spawn(async move { op.run(&fs, "/ns").await })
    }

    /// Stalls the next upload to `key` until the proxy's rules are cleared.
    fn stall_upload(&self, key: &str, side: Side) -> RuleId {
        let hang = Fault::Hang { side, after_bytes: if side == Side::Request { 100_000 } else { 0 } };
        self.bucket.proxy.inject(Rule::once(hang).method("PUT").path(&format!("/{BUCKET}/{key}")))
    }

    fn wait_for_stall(&self, rule: RuleId) {
        eventually(TIMEOUT, || self.bucket.proxy.hits(rule) > 0);
    }

    /// Waits until the bucket contains exactly these keys, each with the content of its seed.
    fn wait_for_objects(&self, expected: &[(&str, u64)]) {
        let check = || {
            let keys = self.bucket.keys();
            let is_correct = expected.iter().all(|(key, seed)| {
                self.bucket.object(key).is_some_and(|bytes| {
                    bytes.len() as u64 == SMALL_BYTES && Data::new(*seed).verify(0, &bytes).is_ok()
                })
            });
            if is_correct && keys.len() == expected.len() { Ok(()) } else { Err(format!("{keys:?}")) }
        };
        eventually(TIMEOUT, check);
    }
}

#[test]
fn an_upload_is_retried_after_its_worker_is_killed() {
    let mut fixture = Fixture::new();
    let stall = fixture.stall_upload("f", Side::Request);
    let written = fixture.write("/f", WriteType::AsyncThrough, 1);
    fixture.runtime.block_on(written).expect("no panic").expect("acknowledged from the cache");
    fixture.wait_for_stall(stall);
    fixture.pair.kill9_worker();
    fixture.pair.start_worker();
    fixture.bucket.proxy.clear();
    fixture.wait_for_objects(&[("f", 1)]);
}

#[test]
fn an_upload_that_outlives_its_master_leaves_nothing_at_the_old_name() {
    for side in [Side::Request, Side::Response] {
        let mut fixture = Fixture::new();
        let stall = fixture.stall_upload("f", side);
        let written = fixture.write("/f", WriteType::AsyncThrough, 2);
        fixture.runtime.block_on(written).expect("no panic").expect("acknowledged from the cache");
        fixture.wait_for_stall(stall);
        fixture.pair.kill9_master();
        fixture.pair.start_master();
        // The rename fails as busy until the new master abandons the upload.
        let (from, to) = (path("/ns/f"), path("/ns/g"));
        let renamed = eventually_async(TIMEOUT, || fixture.fs.rename(&from, &to));
        fixture.runtime.block_on(renamed);
        fixture.wait_for_objects(&[("g", 2)]);
        fixture.bucket.proxy.clear();
        fixture.wait_for_objects(&[("g", 2)]);
    }
}

#[test]
fn an_abandoned_slow_write_does_not_overwrite_a_new_file() {
    let fixture = Fixture::new();
    let stall = fixture.stall_upload("f", Side::Request);
    let abandoned = fixture.write("/f", WriteType::Through, 3);
    fixture.wait_for_stall(stall);
    abandoned.abort();
    let file = path("/ns/f");
    fixture.runtime.block_on(fixture.fs.remove(&file, Remove::default())).expect("removed");
    let again = fixture.write("/f", WriteType::Through, 4);
    fixture.runtime.block_on(again).expect("no panic").expect("written");
    fixture.wait_for_objects(&[("f", 4)]);
    // The worker notices that the old file was removed, and aborts its upload.
    eventually(TIMEOUT, || fixture.pair.worker_metric("active_writes") == Some(0));
    fixture.bucket.proxy.clear();
    fixture.wait_for_objects(&[("f", 4)]);
    let read = fixture.runtime.block_on(read_all(&fixture.fs, &file)).expect("read");
    Data::new(4).verify(0, &read).expect("the acknowledged content is read");
}

#[test]
fn a_killed_workers_object_is_deleted_with_its_directory() {
    for renamed in [false, true] {
        let mut fixture = Fixture::new();
        let stall = fixture.stall_upload("d/f", Side::Response);
        let interrupted = fixture.write("/d/f", WriteType::Through, 5);
        fixture.wait_for_stall(stall);
        eventually(TIMEOUT, || fixture.bucket.object("d/f").is_some());
        // Abort the client first, so that it cannot roll back the file.
        interrupted.abort();
        fixture.pair.kill9_worker();
        fixture.pair.start_worker();
        let recursive = Remove { recursive: true, ..Remove::default() };
        fixture.runtime.block_on(async {
            let fs = &fixture.fs;
            let top = if renamed { path("/ns/e") } else { path("/ns/d") };
            if renamed {
                fs.rename(&path("/ns/d"), &top).await.expect("renamed");
            }
            fs.remove(&top, recursive).await.expect("removed");
        });
        fixture.wait_for_objects(&[]);
    }
}

/// Makes an upload to the local store fail in its last step, after it has created the parent directory.
async fn fail_upload_at_its_end(fs: &FileSystem, pair: &Pair, target: &str) {
    let options = WriteOptions { write_type: Some(WriteType::Through), ..WriteOptions::default() };
    let mut writer = fs.create(&path(target), options).await.expect("created");
    writer.write(b"some bytes").await.expect("taken");
    writer.flush().await.expect("flushed");
    for entry in std::fs::read_dir(pair.root_store()).expect("readable") {
        let entry = entry.expect("readable").path();
        if entry.is_file() {
            std::fs::remove_file(entry).expect("removed");
        }
    }
    writer.close().await.expect_err("the upload fails");
}

#[test]
fn a_directory_name_is_reusable_after_a_failed_upload_into_it() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let dir = tempfile::tempdir().expect("a directory");
    let pair = Pair::start(&dir.path().join("goosefs"));
    runtime.block_on(async {
        let fs = pair.client().await;
        let mkdir_options = MakeDirectory { recursive: false, allow_exists: false, mode: Mode::new(0o755) };
        for renamed in [false, true] {
            fail_upload_at_its_end(&fs, &pair, "/d/f").await;
            assert!(pair.root_store().join("d").is_dir());
            match renamed {
                true => fs.rename(&path("/d"), &path("/e")).await.expect("renamed"),
                false => {
                    fs.remove(&path("/d"), Remove { recursive: true, ..Remove::default() }).await.expect("removed")
                }
            }
            fs.make_directory(&path("/next"), mkdir_options).await.expect("made");
            fs.rename(&path("/next"), &path("/d")).await.expect("the name is free");
            fs.remove(&path("/d"), Remove { recursive: true, ..Remove::default() }).await.expect("removed");
        }
    });
}

#[test]
fn a_cache_only_directory_survives_an_upload_that_never_created_it() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let dir = tempfile::tempdir().expect("a directory");
    let mut pair = Pair::start(&dir.path().join("goosefs"));
    runtime.block_on(async {
        let fs = pair.client().await;
        let options = WriteOptions { write_type: Some(WriteType::MustCache), ..WriteOptions::default() };
        fs.create(&path("/d/f"), options).await.expect("created").close().await.expect("closed");
        fs.remove(&path("/d/f"), Remove::default()).await.expect("removed");
        fail_upload_at_its_end(&fs, &pair, "/d/f").await;
        // The store is now as if the worker had died just before it created the directory.
        std::fs::remove_dir(pair.root_store().join("d")).expect("removed");
        // A new leader rechecks every directory.
        pair.kill9_master();
        pair.start_master();
        let entries = list_recursively(&pair.client().await, "/").await;
        assert_eq!(entries.iter().map(|entry| entry.path.to_string()).collect::<Vec<_>>(), ["/d"]);
    });
}

#[test]
fn a_late_upload_of_a_removed_file_leaves_nothing_after_a_worker_crash() {
    let mut fixture = Fixture::new();
    let put = Rule::once(Fault::Late).method("PUT").path(&format!("/{BUCKET}/d/f"));
    fixture.bucket.proxy.inject(put);
    let written = fixture.write("/d/f", WriteType::Through, 5);
    eventually(TIMEOUT, || fixture.bucket.proxy.stats().kept == 1);
    fixture.pair.kill9_worker();
    // The client removes its file. The delete waits for the upload, which completes in the meantime.
    fixture.bucket.proxy.clear();
    eventually(TIMEOUT, || fixture.bucket.proxy.stats().late == 1);
    fixture.runtime.block_on(written).expect("no panic").expect_err("the worker died");
    let file = path("/ns/d/f");
    assert_eq!(fixture.runtime.block_on(fixture.fs.find(&file)).expect("the master responds"), None);
    fixture.wait_for_objects(&[]);
    fixture.pair.start_worker();
    let again = fixture.write("/d/f", WriteType::Through, 6);
    fixture.runtime.block_on(again).expect("no panic").expect("the name can be reused");
    fixture.wait_for_objects(&[("d/f", 6)]);
}

#[test]
fn deleting_a_directory_deletes_an_object_that_its_writer_never_reported() {
    for renames in [false, true] {
        let mut fixture = Fixture::new();
        // Hold the worker's HEAD request for the object that it has just written.
        let head = Rule::once(Fault::Late).method("HEAD").path(&format!("/{BUCKET}/d/f"));
        let directory = path("/ns/d");
        let options = MakeDirectory { recursive: false, allow_exists: false, mode: Mode::new(0o755) };
        fixture.runtime.block_on(fixture.fs.make_directory(&directory, options)).expect("created");
        fixture.bucket.proxy.inject(head);
        let written = fixture.write("/d/f", WriteType::Through, 7);
        eventually(TIMEOUT, || fixture.bucket.object("d/f").is_some() && fixture.bucket.proxy.stats().kept == 1);
        written.abort();
        fixture.pair.kill9_worker();
        let mut last = directory;
        if renames {
            let to = path("/ns/e");
            fixture.runtime.block_on(fixture.fs.rename(&last, &to)).expect("renamed");
            last = to;
        }
        let all = Remove { recursive: true, unchecked: true, ..Remove::default() };
        fixture.runtime.block_on(fixture.fs.remove(&last, all)).expect("removed");
        fixture.wait_for_objects(&[]);
    }
}

#[test]
fn separate_kills_lose_nothing_over_a_local_store() {
    run(5, 1, false);
}

#[test]
fn separate_kills_lose_nothing_over_a_failing_object_store() {
    run(5, 1001, true);
}
