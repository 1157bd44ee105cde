//! The daemon's side of one kernel inode.
//!
//! The kernel keeps one page cache per node, so a node's content changes only through this mount's own writes, appends
//! by other clients, and locks. Any other generation that was written elsewhere gets a new node, and open files keep
//! the old one. The exceptions serve bind mounts; see `vfs::bound`.

use crate::edit::{Edit, OpenEdit};
use crate::nodes::inode_number;
use crate::opener::{Opener, Stage};
use crate::vfs::{Passthrough, now};
use client::Integrity;
use client::files::Entry;
use fuser::INodeNo;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::RwLock;
use types::history::Issuer;
use types::{FileId, GfsPath, InodeId, UnixMs};

pub(crate) struct Node {
    pub id: INodeNo,
    pub inode: InodeId,
    /// Distinguishes the inode from another one with the same number in a newly formatted cluster.
    created: UnixMs,
    /// The node's first generation. Masters whose state was put back give its id and inode number to another file.
    first_file: FileId,
    first_issuer: Option<Issuer>,
    pub state: Mutex<State>,
    /// Held for reading by reads, and for writing by anything that changes the file or its name.
    pub content: RwLock<Content>,
    /// Held by an `open` while it confirms the version. Lock order: first.
    pub opening: tokio::sync::Mutex<()>,
    /// Held by an `open` while it gives the kernel a new length. Lock order: before `content`.
    pub announcing: tokio::sync::Mutex<()>,
}

#[derive(Default)]
pub(crate) struct Content {
    pub changes: Option<Box<OpenEdit>>,
    pub passthrough: Passthrough,
}

pub(crate) struct State {
    /// The committed metadata. Local renames update its path.
    pub entry: Arc<Entry>,
    /// A time at which `entry` was current. Responses to earlier requests are ignored.
    pub fetched: Instant,
    /// When this mount last changed the file or directory without learning its new attributes.
    pub invalidated: Option<Instant>,
    /// The path may have missed a rename: it comes from the previous daemon's record, or a command has changed its tree.
    pub is_path_unverified: bool,
    pub parent: INodeNo,
    /// `st_ino`.
    pub number: INodeNo,
    pub link: Link,
    pub dirty: Option<Dirty>,
    /// An editor is working, and may be about to set `dirty`.
    pub is_editing: bool,
    /// The node has taken over another client's changes, so that client may write again.
    pub is_shared: bool,
    /// When a commit on behalf of a reader last failed.
    pub follower_commit_failed: Option<Instant>,
    /// When the latest write arrived, if it may be the first part of an append that the kernel has split.
    pub split_append: Option<Instant>,
    /// Pages of a mapping were refused since the last commit, and that has been reported.
    pub has_lost_pages: bool,
    /// The generation whose headers and tags the latest `open` for writing has read from the store.
    pub headers_read_at_open: Option<FileId>,
    pub handles: u32,
    /// The number of handles that are open for writing.
    pub writers: u32,
    /// The number of handles that were opened with `O_TRUNC`, and must not write into another client's content.
    pub overwriters: u32,
    /// Wrapping counts of reads and changes, either of which may leave pages in the kernel's cache.
    pub read_count: u32,
    pub change_count: u32,
    /// Covers the reads of all handles, because they share the kernel's pages.
    integrity: Option<Integrity>,
    /// The generation whose attributes the kernel has.
    pub announced: Option<FileId>,
    pub announced_length: u64,
    /// The kernel may have cached pages of other content, so the next `open` must drop them.
    pub has_stale_pages: bool,
    /// The kernel has no valid page at or after this offset, which is a multiple of the page size.
    pub cached_end: u64,
    pub opener: Option<Opener>,
    /// When the file was last opened for reading.
    pub opened: Option<Instant>,
    pub backing_id: Option<u32>,
    /// The fields by which the node's record is known to be up to date.
    pub recorded: Option<(FileId, Link, Option<u32>)>,
}

/// Whether the node's path still leads to it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Link {
    Current,
    /// Another client replaced the file's content, or renamed the file while it was closed.
    Superseded,
    /// This mount removed the file. Writes through open handles stay in the spool.
    Unlinked,
    /// Another client removed the file.
    Removed,
}

/// The attributes of uncommitted content.
#[derive(Clone, Copy)]
pub(crate) struct Dirty {
    pub length: u64,
    pub modified: UnixMs,
    /// A program has set `modified`.
    pub is_time_set: bool,
    pub changed: UnixMs,
    /// When the first change was made, or the last early commit was tried.
    pub since: Instant,
}

impl Content {
    pub fn edit(&self) -> Option<&Edit> {
        self.changes.as_ref().map(|changes| &changes.edit)
    }
}

impl Dirty {
    pub fn new(length: u64) -> Dirty {
        let now = now();
        Dirty { length, modified: now, is_time_set: false, changed: now, since: Instant::now() }
    }

    pub fn with_time(self, modified: UnixMs) -> Dirty {
        Dirty { modified, is_time_set: true, ..self }
    }
}

impl Node {
    pub fn new(id: INodeNo, parent: INodeNo, entry: Arc<Entry>, fetched: Instant) -> Arc<Node> {
        let first_file = entry.status.file;
        let first_issuer = entry.status.issuer;
        let (inode, created, link) = (entry.inode, entry.status.created, Link::Current);
        let announced_length = entry.status.length;
        let state = State {
            entry,
            fetched,
            invalidated: None,
            is_path_unverified: false,
            parent,
            number: inode_number(inode),
            link,
            dirty: None,
            is_editing: false,
            is_shared: false,
            follower_commit_failed: None,
            split_append: None,
            has_lost_pages: false,
            headers_read_at_open: None,
            handles: 0,
            writers: 0,
            overwriters: 0,
            read_count: 0,
            change_count: 0,
            integrity: None,
            announced: None,
            announced_length,
            has_stale_pages: false,
            cached_end: 0,
            opener: None,
            opened: None,
            backing_id: None,
            recorded: None,
        };
        Arc::new(Node {
            id,
            inode,
            created,
            first_file,
            first_issuer,
            state: Mutex::new(state),
            content: RwLock::default(),
            opening: tokio::sync::Mutex::default(),
            announcing: tokio::sync::Mutex::default(),
        })
    }

    pub fn entry(&self) -> Arc<Entry> {
        self.state.lock().entry.clone()
    }

    pub fn path(&self) -> GfsPath {
        self.state.lock().entry.status.path.clone()
    }

    pub fn link(&self) -> Link {
        self.state.lock().link
    }

    pub fn dirty(&self) -> Option<Dirty> {
        self.state.lock().dirty
    }

    pub fn invalidate(&self) {
        self.state.lock().invalidated = Some(Instant::now());
    }

    /// Notes a request that cannot be part of an `open`.
    pub fn end_opener(&self) {
        if let Some(opener) = &mut self.state.lock().opener {
            opener.stage = Stage::Ended;
        }
    }

    pub fn is_closed_file(&self) -> bool {
        let state = self.state.lock();
        state.handles == 0 && is_regular(&state.entry)
    }

    pub fn is_inode_of(&self, entry: &Entry) -> bool {
        let status = &entry.status;
        let has_reused_id = status.file == self.first_file && Issuer::differs(status.issuer, self.first_issuer);
        entry.inode == self.inode && status.created == self.created && !has_reused_id
    }

    /// Continues with any generation of the inode, unless the node is in use. Returns whether it could.
    pub fn move_if_closed(&self, entry: &Arc<Entry>, requested: Instant) -> bool {
        let mut state = self.state.lock();
        let may_move = self.is_inode_of(entry) && state.handles == 0 && !state.is_editing;
        if may_move && requested >= state.fetched {
            state.entry = entry.clone();
            state.fetched = requested;
            state.link = Link::Current;
            state.is_path_unverified = false;
            state.has_stale_pages = true;
        }
        may_move
    }

    /// Applies metadata that was requested at `requested`. Returns false if the metadata needs another node.
    pub fn update(&self, entry: &Arc<Entry>, requested: Instant) -> bool {
        let mut state = self.state.lock();
        if !self.is_inode_of(entry) || state.link != Link::Current {
            return false;
        }
        if requested < state.fetched {
            // A listing may have overtaken the request of an `open`.
            copy_missing_locations(entry, &mut state.entry);
            return true;
        }
        // A node with changes stays: the generation may come from its own commit, which also detects conflicts.
        let has_changes = state.dirty.is_some() || state.is_editing;
        let is_same = entry.status.folder || version(entry) == version(&state.entry);
        let is_rewritten = state.overwriters > 0 && entry.origin != state.entry.origin;
        if is_same || (!has_changes && !is_rewritten && state.backing_id.is_none() && extends(entry, &state.entry)) {
            state.is_shared |= !is_same;
            (state.entry, state.fetched, state.is_path_unverified) = (entry.clone(), requested, false);
        } else if !has_changes {
            state.link = Link::Superseded;
        }
        state.link == Link::Current
    }
}

pub(crate) fn is_regular(entry: &Entry) -> bool {
    !entry.status.folder && entry.status.symlink.is_none()
}

/// Gives `target` the block locations of `source`, if it has none and both are the same version.
pub(crate) fn copy_missing_locations(source: &Entry, target: &mut Arc<Entry>) {
    let is_located = |entry: &Entry| entry.status.blocks.iter().any(|block| !block.locations.is_empty());
    if version(source) == version(target) && is_located(source) && !is_located(target) {
        let status = &mut Arc::make_mut(target).status;
        status.blocks.clone_from(&source.status.blocks);
        status.cached_percent = source.status.cached_percent;
    }
}

fn version(entry: &Entry) -> (FileId, bool, u64) {
    (entry.status.file, entry.status.completed, entry.status.length)
}

/// Returns whether the content of `new` starts with that of `old`.
fn extends(new: &Entry, old: &Entry) -> bool {
    let is_appended = new.origin == old.origin && new.status.length >= old.status.length;
    new.status.completed && (old.status.length == 0 || (old.status.completed && is_appended))
}

impl State {
    pub fn length(&self) -> u64 {
        self.dirty.map_or(self.entry.status.length, |dirty| dirty.length)
    }

    pub fn is_announced(&self) -> bool {
        self.announced == Some(self.entry.status.file)
    }

    /// Returns the integrity for a new handle. After a checksum mismatch, that handle starts without the old pages.
    pub fn integrity_for_open(&mut self) -> Integrity {
        self.has_stale_pages |= self.take_violation();
        self.integrity.get_or_insert_default().clone()
    }

    /// Returns true once after each checksum mismatch. The caller must discard the kernel's pages.
    pub fn take_violation(&mut self) -> bool {
        self.integrity.take_if(|integrity| integrity.is_violated()).is_some()
    }

    pub fn mark_announced(&mut self) {
        self.announced = Some(self.entry.status.file);
        self.announced_length = self.length();
    }

    pub fn mark_dirty(&mut self, length: u64) {
        self.change_count = self.change_count.wrapping_add(1);
        let dirty = Dirty::new(length);
        self.dirty = Some(Dirty { since: self.dirty.map_or(dirty.since, |old| old.since), ..dirty });
    }

    /// Returns how much longer `entry` may be used, given the attribute timeout.
    pub fn valid_for(&self, timeout: Duration) -> Duration {
        let is_invalid = self.invalidated >= Some(self.fetched) || self.link != Link::Current;
        if is_invalid { Duration::ZERO } else { timeout.saturating_sub(self.fetched.elapsed()) }
    }

    /// Records that this mount renamed the node or one of its parents.
    pub fn move_to(&mut self, path: GfsPath) {
        Arc::make_mut(&mut self.entry).status.path = path;
        self.fetched = Instant::now();
        self.invalidated = Some(self.fetched);
    }

    /// Continues with the inode's current generation. The caller must discard the kernel's pages.
    pub fn move_to_generation(&mut self, entry: Arc<Entry>) {
        (self.entry, self.fetched) = (entry, Instant::now());
        self.is_shared = true;
        if self.link == Link::Superseded {
            self.link = Link::Current;
        }
    }
}
