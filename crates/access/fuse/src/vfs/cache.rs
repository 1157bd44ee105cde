//! Keeps the kernel's caches of names, attributes and pages in step with the daemon.

use super::Vfs;
use crate::error::Result;
use crate::mount_table::FORGET_TIMEOUT;
use crate::node::{Link, Node};
use crate::process::Caller;
use fuser::{Errno, INodeNo, InitFlags};
use parking_lot::Mutex;
use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use types::{GfsPath, RecentMap};

/// A lock expires this many of the names that the kernel has cached most recently.
const RECENT_NAMES: usize = 1024;
/// Invalidation needs kernel locks, which a request that waits for the caller may hold. It then finishes later.
pub(super) const INVALIDATION_WAIT: Duration = Duration::from_millis(250);
const REMEMBERED_THREADS: usize = 4096;
const REMEMBERED_PATHS: usize = 65_536;

/// The nodes that the kernel may still have cached, each with the time at which that ends.
#[derive(Default)]
pub(super) struct RecentNames(Mutex<VecDeque<(INodeNo, Instant)>>);

impl RecentNames {
    pub fn add(&self, id: INodeNo, cached_for: Duration) {
        if let Some(until) = Instant::now().checked_add(cached_for).filter(|_| !cached_for.is_zero()) {
            let mut names = self.0.lock();
            if names.len() == RECENT_NAMES {
                names.pop_front();
            }
            names.push_back((id, until));
        }
    }
}

/// Predicts whether a lookup is the first half of an `open`.
///
/// The kernel sends an `open` as two requests, and either could ask the master. If the reply to the lookup may not be
/// cached, a following `open` by the same thread must belong to the same system call, so it need not ask again. That
/// costs any other call a second lookup, so the prediction affects only speed.
pub(super) struct OpenPredictor {
    hasher: RandomState,
    threads: Mutex<RecentMap<u32, Habit>>,
    /// Hashes of the paths that were opened since their last lookup.
    paths: Mutex<RecentMap<u64, ()>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Habit {
    Opens,
    /// The thread has looked up one file twice, as `stat` followed by `open` does.
    ChecksFirst,
}

impl Default for OpenPredictor {
    fn default() -> OpenPredictor {
        let (threads, paths) = (RecentMap::new(REMEMBERED_THREADS).into(), RecentMap::new(REMEMBERED_PATHS).into());
        OpenPredictor { hasher: RandomState::new(), threads, paths }
    }
}

impl OpenPredictor {
    pub fn note_open(&self, caller: Caller, path: &GfsPath) {
        self.paths.lock().insert(self.hasher.hash_one(path.as_str()), ());
        let mut threads = self.threads.lock();
        let habit = threads.get(&caller.pid).unwrap_or(Habit::Opens);
        threads.insert(caller.pid, habit);
    }

    pub fn expects_open(&self, caller: Caller, path: &GfsPath) -> bool {
        let was_opened = self.paths.lock().remove(&self.hasher.hash_one(path.as_str())).is_some();
        let habit = self.threads.lock().get(&caller.pid);
        caller.pid != 0 && habit.map_or(was_opened, |habit| habit == Habit::Opens)
    }

    /// Notes that the thread has looked up a file. Only its next `open` makes it count as an opener again.
    pub fn note_lookup(&self, caller: Caller, is_repeated: bool) {
        let mut threads = self.threads.lock();
        if is_repeated {
            threads.insert(caller.pid, Habit::ChecksFirst);
        } else if threads.peek(&caller.pid) == Some(&Habit::Opens) {
            threads.remove(&caller.pid);
        }
    }
}

/// Notes that a read or a write through the page cache fills the pages that lie wholly in `range`.
pub(super) fn note_cached(node: &Node, range: Range<u64>) {
    let end = page_start(range.end);
    if range.start < end && page_start(end - 1) >= range.start {
        let mut state = node.state.lock();
        state.cached_end = state.cached_end.max(end);
    }
}

/// Returns whether `range` starts inside a page and fills the rest of it. The page cache ends a request there if it
/// lacks that page, and sends the remaining bytes of the `write` separately.
pub(super) fn completes_a_page(range: Range<u64>) -> bool {
    let start = page_start(range.start);
    range.start > start && page_start(range.end) == range.end && page_start(range.end - 1) == start
}

fn page_start(offset: u64) -> u64 {
    offset - offset % rustix::param::page_size() as u64
}

impl Vfs {
    /// Makes the kernel drop a node's pages and attributes. It does not wait, so the caller may hold the content.
    pub fn discard_pages(&self, node: &Node) -> JoinHandle<()> {
        node.state.lock().has_stale_pages = true;
        self.kernel.invalidate_attributes(node.id);
        self.kernel.invalidate_pages(node.id)
    }

    /// Makes the kernel drop the pages that overlap `range`, if it may have any, and waits up to `limit` for that.
    ///
    /// The caller must not hold the content, because a read of one of these pages keeps it locked.
    pub(super) async fn drop_cached(&self, node: &Node, range: Range<u64>, limit: Duration) {
        let start = page_start(range.start);
        let end = {
            let mut state = node.state.lock();
            let end = range.end.min(state.cached_end);
            if end == state.cached_end {
                state.cached_end = end.min(start);
            }
            end
        };
        if start < end {
            timeout(limit, self.kernel.invalidate_range(node.id, start..end)).await.ok();
        }
    }

    /// Makes the kernel ask again about recently used names, because a new lock may protect other files than `locked`.
    /// The name by which that file was opened, `path`, expires only if it has lost it.
    pub(super) async fn expire_recent_names(&self, locked: &Node, path: &GfsPath) {
        if locked.link() != Link::Current || locked.path() != *path {
            let name = (locked.state.lock().parent, path.file_name().to_owned());
            timeout(INVALIDATION_WAIT, self.kernel.expire_names(vec![name])).await.ok();
        }
        let (recent, now) = (std::mem::take(&mut *self.recent_names.0.lock()), Instant::now());
        let cached = recent.into_iter().filter(|(id, until)| *until > now && *id != locked.id);
        let ids: HashSet<_> = cached.map(|(id, _)| id).collect();
        let nodes: Vec<_> = ids.into_iter().filter_map(|id| self.nodes.get(id).ok()).collect();
        if !nodes.is_empty() {
            self.expire_names(nodes.iter().map(|node| &**node)).await;
        }
    }

    /// Makes the kernel look the nodes up again.
    pub(super) async fn expire_names<'a>(&self, nodes: impl Iterator<Item = &'a Node>) {
        timeout(INVALIDATION_WAIT, self.start_expiry(nodes)).await.ok();
    }

    /// Makes the kernel look up `path` and the names below it again, because a command has changed them at the master.
    ///
    /// Errors: `ETIMEDOUT` if the kernel may still use one of those names.
    pub(super) async fn forget_tree(&self, path: &GfsPath) -> Result<()> {
        let mut tree = Vec::new();
        for node in self.nodes.related_to(path) {
            if node.path().is_within(path) {
                tree.push(node);
            } else {
                node.invalidate();
                self.kernel.invalidate_attributes(node.id);
            }
        }
        let expiry = self.start_expiry(tree.iter().map(|node| &**node));
        if self.kernel.offers(InitFlags::FUSE_HAS_EXPIRE_ONLY) {
            timeout(FORGET_TIMEOUT, expiry).await.map_err(|_| Errno::ETIMEDOUT)?.ok();
        } else {
            // An older kernel can only remove a name, which also detaches the mounts below it. So the names run out.
            let longest = tree.iter().map(|node| self.config.options.entry_timeout(&node.entry())).max();
            let wait = Some(longest.unwrap_or_default()).filter(|wait| *wait < FORGET_TIMEOUT);
            sleep(wait.ok_or(Errno::ETIMEDOUT)?).await;
        }
        // A program can still reach a moved directory as its working directory, or through a descriptor.
        for directory in tree.iter().filter(|node| node.id != INodeNo::ROOT && node.entry().status.folder) {
            directory.state.lock().is_path_unverified = true;
        }
        Ok(())
    }

    fn start_expiry<'a>(&self, nodes: impl Iterator<Item = &'a Node>) -> JoinHandle<()> {
        let mut names = Vec::new();
        for node in nodes {
            node.invalidate();
            self.kernel.invalidate_attributes(node.id);
            let parent = node.state.lock().parent;
            names.extend((node.id != INodeNo::ROOT).then(|| (parent, node.path().file_name().to_owned())));
        }
        self.kernel.expire_names(names)
    }
}
