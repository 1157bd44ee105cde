//! The mount of the model: a kernel with its caches and its one retry, around the daemon's real nodes and decisions.

use super::world::{Failure, PAGE_BYTES, Purpose, ROOT, VersionId, World, version_of};
use crate::error::Result;
use crate::node::{Link, Node};
use crate::nodes::Nodes;
use crate::open::{Attempt, CONFIRMATION_INTERVAL, Confirmations, Host, Opening, Response, Source, continues_with};
use crate::opener::{Opener, SAME_CALL_WITHIN, Stage};
use client::files::Entry;
use fuser::{Errno, INodeNo};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

pub struct Mount {
    pub world: RefCell<World>,
    /// How long an `open` trusts a node's entry, as with `nocto` or in a read-only namespace.
    pub trust: Duration,
    pub has_memory: Cell<bool>,
    /// Whether the daemon takes a lookup for the start of an `open`. It may be wrong either way.
    pub expects_open: Cell<bool>,
    pub cost: RefCell<Cost>,
    entry_timeout: Duration,
    nodes: Nodes,
    confirmations: Confirmations,
    name: Cell<Option<CachedName>>,
    /// The version of each page in the kernel's cache.
    pages: RefCell<BTreeMap<INodeNo, BTreeMap<u64, VersionId>>>,
    /// When an `open` for reading last asked for the confirmation of each node's version.
    asked: RefCell<HashMap<(INodeNo, VersionId), Instant>>,
}

/// The kernel's entry for the file's name.
#[derive(Clone, Copy)]
struct CachedName {
    id: INodeNo,
    expires: Instant,
}

/// The requests that finding and checking the file has taken. Confirmations do not count.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Cost {
    pub kernel_lookups: u32,
    pub master_calls: u32,
}

pub struct OpenFile {
    pub node: Arc<Node>,
    /// The node's entry at the end of the `open`.
    pub entry: Arc<Entry>,
    /// A retry has reached a node that was replaced again while it was open elsewhere, and so could not move.
    pub is_stranded: bool,
    preread: Option<VersionId>,
}

/// Lets the other programs and the world take steps.
pub async fn pause() {
    let mut has_paused = false;
    poll_fn(|_| if std::mem::replace(&mut has_paused, true) { Poll::Ready(()) } else { Poll::Pending }).await;
}

impl Mount {
    pub fn new(world: World, trust: Duration, entry_timeout: Duration) -> Mount {
        Mount {
            world: RefCell::new(world),
            trust,
            has_memory: Cell::new(true),
            expects_open: Cell::new(true),
            cost: RefCell::default(),
            entry_timeout,
            nodes: Nodes::new(ROOT.clone(), usize::MAX, 0),
            confirmations: Confirmations::default(),
            name: Cell::new(None),
            pages: RefCell::default(),
            asked: RefCell::default(),
        }
    }

    /// Each call returns a later time, as a real clock does.
    pub fn now(&self) -> Instant {
        let mut world = self.world.borrow_mut();
        world.advance(Duration::from_nanos(1));
        world.now
    }

    pub fn evict_kernel_page(&self, page: u64) {
        for pages in self.pages.borrow_mut().values_mut() {
            pages.remove(&page);
        }
    }

    pub fn expire_name(&self) {
        self.name.set(None);
    }

    /// Drops the named node with its pages, if nothing refers to it.
    pub fn forget_node(&self) {
        let is_unused = |id: &INodeNo| self.nodes.get(*id).is_ok_and(|node| Arc::strong_count(&node) == 2);
        if let Some(id) = self.name.get().map(|name| name.id).filter(is_unused) {
            self.nodes.forget(id, u64::MAX);
            self.pages.borrow_mut().remove(&id);
            self.expire_name();
        }
    }

    /// The system call.
    pub async fn open(&self, thread: u32, is_writable: bool) -> Result<OpenFile> {
        let node = self.find(thread).await?;
        match self.open_node(thread, node, is_writable, Attempt::First).await {
            Err(Errno::ESTALE) => self.open_node(thread, self.look_up(thread).await, is_writable, Attempt::Retry).await,
            opened => opened,
        }
    }

    /// Resolves the path, which is all that `stat` does.
    pub async fn find(&self, thread: u32) -> Result<Arc<Node>> {
        match self.name.get().filter(|name| self.now() < name.expires) {
            Some(name) => self.nodes.get(name.id),
            None => Ok(self.look_up(thread).await),
        }
    }

    async fn look_up(&self, thread: u32) -> Arc<Node> {
        self.cost.borrow_mut().kernel_lookups += 1;
        let requested = self.now();
        let node = self.nodes.remember(INodeNo::ROOT, self.ask_master().await, requested);
        self.reply_to_lookup(thread, &node);
        pause().await;
        node
    }

    fn reply_to_lookup(&self, thread: u32, node: &Node) {
        let now = self.now();
        let mut state = node.state.lock();
        state.opener = None;
        let opener = Opener { thread, stage: Stage::AwaitsOpen };
        let expects_open = self.expects_open.get() && self.trust.is_zero();
        let is_uncached = expects_open && state.expect_open(opener, now, self.entry_timeout);
        let expires = if is_uncached { now } else { now + self.entry_timeout };
        self.name.set(Some(CachedName { id: node.id, expires }));
    }

    async fn ask_master(&self) -> Arc<Entry> {
        self.cost.borrow_mut().master_calls += 1;
        pause().await;
        self.world.borrow_mut().look_up()
    }

    async fn open_node(&self, thread: u32, node: Arc<Node>, is_writable: bool, attempt: Attempt) -> Result<OpenFile> {
        let requested = self.now();
        let is_same_call = !is_writable && node.state.lock().take_opener(thread);
        let trust = if is_same_call { SAME_CALL_WITHIN } else { self.trust };
        let is_trusted = node.link() == Link::Current && requested < node.state.lock().fetched + trust;
        if is_writable || !is_trusted {
            let entry = self.ask_master().await;
            if !continues_with(&node, &entry, requested, false) && attempt == Attempt::First {
                return Err(Errno::ESTALE);
            }
        }
        let host = ModelHost { mount: self, node: &node, is_writable, has_fetched: Cell::new(false) };
        let opening = Opening { host, node: &node, attempt, confirmations: &self.confirmations };
        let mut preread = None;
        if !is_writable {
            preread = opening.confirm_for_reading().await?;
            node.state.lock().opened = Some(self.now());
        } else if opening.is_due_for_writing() {
            opening.confirm_for_writing().await?;
        }
        let mut state = node.state.lock();
        let is_stranded =
            attempt == Attempt::Retry && state.link == Link::Superseded && (state.handles > 0 || is_writable);
        state.handles += 1;
        if std::mem::take(&mut state.has_stale_pages) {
            self.pages.borrow_mut().remove(&node.id);
        }
        Ok(OpenFile { node: node.clone(), entry: state.entry.clone(), is_stranded, preread })
    }

    /// Returns the version of the bytes that a read of `page` gets.
    pub fn read(&self, file: &OpenFile, page: u64) -> std::result::Result<VersionId, Failure> {
        let mut pages = self.pages.borrow_mut();
        let pages = pages.entry(file.node.id).or_default();
        if let Some(version) = pages.get(&page) {
            return Ok(*version);
        }
        file.node.state.lock().read_count += 1;
        let version = version_of(&file.node.entry());
        if file.preread != Some(version) {
            self.world.borrow_mut().read(version, page..page + 1)?;
        }
        pages.insert(page, version);
        Ok(version)
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        self.node.state.lock().handles -= 1;
    }
}

struct ModelHost<'a> {
    mount: &'a Mount,
    node: &'a Node,
    is_writable: bool,
    has_fetched: Cell<bool>,
}

impl ModelHost<'_> {
    /// Checks the limits on confirmations, and returns once the request has reached the cluster.
    async fn send_confirmation(&self) {
        let entry = self.node.entry();
        let now = self.now();
        // A fetch that finds another version is followed by a lookup.
        if !self.is_writable && !self.has_fetched.get() {
            assert!(entry.status.cached_percent < 100, "a fully cached file is confirmed");
            let previous = self.mount.asked.borrow_mut().insert((self.node.id, version_of(&entry)), now);
            let is_repeated = previous.is_some_and(|previous| now < previous + CONFIRMATION_INTERVAL);
            let is_replaced = self.mount.world.borrow().versions[version_of(&entry)].replaced.is_some();
            assert!(!is_repeated || is_replaced, "an unchanged file is confirmed twice in a second");
        }
        pause().await;
    }
}

impl Host for ModelHost<'_> {
    type Memory = ();
    type Content = VersionId;

    fn now(&self) -> Instant {
        self.mount.now()
    }

    fn is_cached(&self, entry: &Entry) -> bool {
        entry.status.cached_percent == 100
    }

    fn prefetch_next_files(&self, _: &Entry) {}

    fn reserve(&self, _: u64) -> Option<()> {
        self.mount.has_memory.get().then_some(())
    }

    async fn fetch(&self, entry: &Entry, (): ()) -> Response<VersionId> {
        self.send_confirmation().await;
        self.has_fetched.set(true);
        match self.mount.world.borrow_mut().read(version_of(entry), 0..entry.status.length / PAGE_BYTES) {
            Ok(()) => Response::Found(version_of(entry)),
            Err(Failure::Replaced) => Response::Gone,
            Err(Failure::StoreDown) => Response::Failed,
        }
    }

    async fn look_up(&self, source: Source) -> Response<Arc<Entry>> {
        if source == Source::Master {
            pause().await;
            return Response::Found(self.mount.world.borrow_mut().look_up());
        }
        self.send_confirmation().await;
        self.mount.world.borrow_mut().recheck(Purpose::Confirmation).map_or(Response::Failed, Response::Found)
    }

    async fn expect_retry(&self, _: Instant) {
        pause().await;
    }
}
