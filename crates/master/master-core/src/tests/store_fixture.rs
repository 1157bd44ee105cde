//! A test fixture that runs tasks through the real [`Stores`] one step at a time, so that a crash can follow any step.

use super::*;
use master_ufs::stores::Stores;
use meta::{CloseStream, CompleteFile, Status};
use rpc::ClusterKey;
use types::MountId;
use ufs::fault::Faulty;
use ufs::{Key, LocalStore, MemoryStore, UnderStore, WriteOptions};

pub const ROOT_MOUNT: MountId = MountId(1);
/// Number of steps after which an operation counts as stuck.
const MAX_STEPS: usize = 20_000;

pub struct StoreFixture {
    pub world: World,
    pub store: Arc<Faulty>,
    stores: Stores,
    key: Arc<ClusterKey>,
    runtime: tokio::runtime::Runtime,
    /// Tasks that the store has executed and whose results are not delivered yet.
    undelivered: Vec<(TaskId, Result<TaskOutput, TaskError>)>,
    next_operation: u128,
    _dir: tempfile::TempDir,
}

/// The kind of under store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StoreKind {
    /// An object store, which renames by copying and deleting.
    Objects,
    /// A file system, which renames natively.
    Files,
}

pub fn path(text: &str) -> GfsPath {
    GfsPath::parse(text).expect("a path")
}

impl StoreFixture {
    pub fn new(seed: u64, kind: StoreKind) -> StoreFixture {
        let dir = tempfile::tempdir().expect("a directory");
        let key = Arc::new(ClusterKey::create(&dir.path().join("key")).expect("a key file"));
        let store: Arc<dyn UnderStore> = match kind {
            StoreKind::Objects => Arc::new(MemoryStore::new("root")),
            StoreKind::Files => {
                std::fs::create_dir(dir.path().join("ufs")).expect("a directory");
                Arc::new(LocalStore::new(&dir.path().join("ufs")))
            }
        };
        let store = Arc::new(Faulty::new(store, seed, Vec::new()));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let world = World::new(seed);
        let stores = Stores::new(world.shared.clone(), key.clone(), Arc::default());
        stores.put(ROOT_MOUNT, store.clone());
        StoreFixture { world, store, stores, key, runtime, undelivered: Vec::new(), next_operation: 1, _dir: dir }
    }

    // Single steps.

    pub fn deliver(&mut self) -> bool {
        let Some((id, result)) = self.undelivered.pop() else { return false };
        self.world.step(Event::JobDone(id, result));
        true
    }

    pub fn sync(&mut self) -> bool {
        let had_appends = !self.world.appends.is_empty();
        self.world.sync();
        had_appends
    }

    /// Executes one of the pending tasks at the store.
    pub fn execute(&mut self, choice: u64) -> bool {
        if self.world.tasks.is_empty() {
            return false;
        }
        let index = usize::try_from(choice % u64::try_from(self.world.tasks.len()).expect("small")).expect("small");
        let (id, task) = self.world.tasks.remove(index);
        let result = self.runtime.block_on(self.stores.execute(task));
        self.undelivered.push((id, result));
        true
    }

    pub fn tick(&mut self) {
        self.world.clock.0.fetch_add(100, Ordering::Relaxed);
        self.world.step(Event::Tick);
    }

    /// Performs the next step in a fixed order. A crash may follow any call.
    pub fn one_step(&mut self) {
        if !self.deliver() && !self.sync() && !self.execute(0) {
            self.tick();
        }
    }

    /// Cuts the master's power. The store's pending tasks and the undelivered results are lost.
    pub fn crash(&mut self) {
        self.undelivered.clear();
        self.world.crash();
        self.stores = Stores::new(self.world.shared.clone(), self.key.clone(), Arc::default());
        self.stores.put(ROOT_MOUNT, self.store.clone());
    }

    pub fn is_idle(&self) -> bool {
        let world = &self.world;
        self.undelivered.is_empty()
            && world.tasks.is_empty()
            && world.appends.is_empty()
            && world.core.is_leading
            && world.core.namespace().intents().next().is_none()
            && world.core.queue.is_empty()
            && meta::detached(&world.shared.state.latest(), None, 1).expect("readable").is_empty()
    }

    pub fn settle(&mut self) {
        self.tick();
        for _ in 0..MAX_STEPS {
            if self.is_idle() {
                return;
            }
            self.one_step();
        }
        panic!("the core does not become idle: {:?}", self.world.core.namespace().intents().collect::<Vec<_>>());
    }

    // Client operations.

    pub fn operation(&mut self) -> OperationId {
        self.next_operation += 1;
        OperationId(self.next_operation)
    }

    pub fn submit(&mut self, operation: OperationId, op: &Op) -> Ticket {
        self.world.attempt(operation, op.clone())
    }

    /// Retries an operation until it has a final reply, as clients do after a crash or a transient error. Calls
    /// `between` before each check for a reply.
    pub fn submit_with_retries(
        &mut self,
        operation: OperationId,
        op: &Op,
        mut between: impl FnMut(&mut StoreFixture),
    ) -> Result<Done, Error> {
        let mut ticket = self.submit(operation, op);
        for _ in 0..MAX_STEPS {
            between(self);
            match self.world.replies.get(&ticket) {
                Some(Ok(done)) => return Ok(done.clone()),
                Some(Err(err)) if err.kind().is_transient() => ticket = self.submit(operation, op),
                Some(Err(err)) => return Err(err.clone()),
                // A crash has dropped the waiting request.
                None if !self.world.is_pending(ticket) => ticket = self.submit(operation, op),
                None => {}
            }
        }
        panic!("{op:?} is never answered");
    }

    /// Writes an object directly to the store, bypassing the master.
    pub fn put(&self, key: &str, content: &str) -> ufs::ObjectInfo {
        self.runtime.block_on(async {
            let mut writer =
                self.store.write(&Key::parse(key).expect("a key"), WriteOptions::default()).await.expect("a writer");
            writer.write(content.to_owned().into()).await.expect("the write succeeds");
            writer.finish().await.expect("the upload completes")
        })
    }

    pub fn delete(&self, key: &str) {
        self.runtime.block_on(self.store.delete(&Key::parse(key).expect("a key"), None)).expect("the delete succeeds");
    }

    /// Returns every object with its content.
    pub fn objects(&self) -> BTreeMap<String, String> {
        self.runtime.block_on(async {
            let page = self.store.list_recursive(&Key::root(), None, 10_000).await.expect("the listing succeeds");
            let mut out = BTreeMap::new();
            for entry in page.entries.iter().filter(|entry| entry.kind == ufs::ObjectKind::File) {
                let read = self.store.read(&entry.key, 0..entry.length, None).await.expect("the read succeeds");
                let bytes = read.collect().await.expect("the read succeeds");
                out.insert(entry.key.as_str().to_owned(), String::from_utf8_lossy(&bytes).into_owned());
            }
            out
        })
    }

    /// Writes a file through to the store, as a client and a worker together do.
    pub fn write(&mut self, file_path: &str, content: &str, mut between: impl FnMut(&mut StoreFixture)) {
        let create = CreateFile {
            path: path(file_path),
            block_bytes: 1 << 20,
            recursive: true,
            mode: Mode::new(0o644),
            write_type: Some(WriteType::CacheThrough),
        };
        let length = u64::try_from(content.len()).expect("small");
        let operation = self.operation();
        self.submit_with_retries(operation, &Op::CreateFile(create), &mut between)
            .unwrap_or_else(|err| panic!("create {file_path}: {err}"));
        let resolved = self.status(file_path).expect("the file was just created").spot;
        let container = resolved.inode.container;
        let info = self.put(&resolved.key, content);
        let operation = self.operation();
        let close = CloseStream { container, fingerprint: info.fingerprint, length };
        self.submit_with_retries(operation, &Op::CloseStream(close), &mut between)
            .unwrap_or_else(|err| panic!("close {file_path}: {err}"));
        let complete = CompleteFile {
            path: path(file_path),
            file: Some(container.file()),
            length,
            checksum: None,
            locations: Vec::new(),
            persist_after_ms: None,
            force_persisted: false,
        };
        let operation = self.operation();
        self.submit_with_retries(operation, &Op::CompleteFile(complete), &mut between)
            .unwrap_or_else(|err| panic!("complete {file_path}: {err}"));
    }

    // Inspection.

    pub fn status(&self, file_path: &str) -> Option<Status> {
        meta::status(&self.world.shared.state.latest(), &Caller::system(), &path(file_path)).expect("readable").ok()
    }

    /// Returns every inode below `/`.
    pub fn tree(&self) -> Vec<Status> {
        let mut out = Vec::new();
        let mut directories = vec![GfsPath::root()];
        while let Some(directory) = directories.pop() {
            let page = meta::list(&self.world.shared.state.latest(), &Caller::system(), &directory, None, 10_000)
                .expect("readable")
                .expect("the directory exists");
            for entry in page.entries {
                if entry.spot.inode.is_directory() {
                    directories.push(entry.spot.path.clone());
                }
                out.push(entry);
            }
        }
        out
    }

    /// Returns the persisted files by store key, and asserts that each matches the store's version.
    pub fn persisted(&self) -> BTreeMap<String, Status> {
        let mut out = BTreeMap::new();
        for status in self.tree() {
            let Some(file) = status.spot.inode.file() else { continue };
            assert!(file.complete, "{} is incomplete", status.spot.path);
            let key = Key::parse(&status.spot.key).expect("a key");
            let info = self.runtime.block_on(self.store.stat(&key)).expect("the stat succeeds");
            let object = info.unwrap_or_else(|| panic!("{} has no object at {key}", status.spot.path));
            assert_eq!(file.fingerprint, object.fingerprint, "{} has a different version than {key}", status.spot.path);
            out.insert(status.spot.key.to_string(), status);
        }
        out
    }
}

impl World {
    /// Returns whether the core can still reply to this ticket.
    fn is_pending(&self, ticket: Ticket) -> bool {
        let core = &self.core;
        let has_ticket = |proposal: &Proposal| proposal.origin == Origin::Client(ticket);
        core.queue.iter().any(has_ticket)
            || core.proposals.values().any(has_ticket)
            || core.waiters.callers.values().flatten().any(|(waiting, _)| *waiting == ticket)
            || core.waiters.covered.values().flatten().any(|covered| has_ticket(&covered.proposal))
    }
}
