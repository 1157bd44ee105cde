//! Looks up, creates and removes names.

use super::{Actor, Attributes, Vfs, utf8};
use crate::edit::Editor;
use crate::error::{Result, errno};
use crate::handle::Handle;
use crate::node::{Content, Link, Node};
use crate::opener::{Opener, Stage};
use crate::process::Caller;
use crate::recovery::{self, Kind};
use client::files::{Begin, Change, Commit, Condition, Entry, Files, Lookup};
use client::guard::Action;
use client::{FileSystem, MakeDirectory, Remove, WriteOptions};
use fuser::{Errno, FileType, INodeNo};
use std::ffi::OsStr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use types::{GfsPath, Mode, WriteType};

const SETGID: u16 = 0o2000;

/// The mode of a new entry. The master applies the umask, unless the directory has a default ACL.
#[derive(Clone, Copy)]
pub(crate) struct NewMode {
    pub requested: Mode,
    pub umask: u16,
}

impl Vfs {
    pub async fn lookup(&self, caller: Caller, parent: INodeNo, name: &OsStr) -> Result<Attributes> {
        let directory = self.node(caller, parent).await?;
        let mut path = self.cached_child_path(caller, &directory, name).await?;
        let expects_open = !self.config.options.nocto && self.open_predictor.expects_open(caller, &path);
        let requested = Instant::now();
        let mut entry = self.recent_entry_at(caller, &path, None, expects_open).await.map_err(errno);
        let is_elsewhere = |found: &Entry| found.parent.is_some_and(|inode| inode != directory.entry().inode);
        let is_diverted = parent != INodeNo::ROOT && entry.as_ref().is_ok_and(is_elsewhere);
        let starts_retry = self.walks.note_lookup(caller, &path, is_diverted);
        if starts_retry && (is_diverted || matches!(entry, Err(Errno::ENOENT | Errno::ENOTDIR))) {
            let located = Box::pin(self.located_child_path(caller, &directory, name)).await;
            if let Some(moved) = located.ok().filter(|located| *located != path) {
                path = moved;
                entry = Box::pin(self.entry_at(caller, &path, Lookup::default(), expects_open)).await.map_err(errno);
            }
        }
        // Another client has replaced a cached directory, perhaps by a link. The kernel's retry walks the path again.
        let entry = entry.map_err(|error| if error == Errno::ENOTDIR { Errno::ESTALE } else { error });
        let entry = Arc::new(entry.inspect_err(|_| {
            self.end_reopen(caller);
            self.refusals.note_lookup(caller, &path, None);
        })?);
        let was_known = self.nodes.newest(entry.inode).is_some();
        let node = self.remember_found(parent, entry.clone(), requested);
        let is_repeated = node.state.lock().opener.is_some_and(|opener| opener.thread == caller.pid);
        let mut attributes = self.entry_attributes(&node);
        // Another directory has taken the path. A cached name would follow the old directory to its new path.
        if is_elsewhere(&entry) {
            attributes.entry_ttl = Duration::ZERO;
        }
        if !entry.status.folder && entry.status.symlink.is_none() {
            self.prepare_reopen(caller, &path, &node);
            self.open_predictor.note_lookup(caller, is_repeated);
            // An `open` must know that the kernel's retry is used up, also where `is_reopen` cannot tell.
            let is_recognized = self.is_reopen(caller, &node);
            self.refusals.note_lookup(caller, &path, (!is_recognized).then_some(node.id));
            if self.refusals.has_found(caller, node.id) {
                attributes.entry_ttl = Duration::ZERO;
            }
            // A node with changes does not take the new entry, and a stable one needs no second call anyway.
            let is_stable = !self.config.options.stable_for(&entry).is_zero();
            if expects_open && !is_repeated && !is_stable && node.dirty().is_none() {
                let mut state = node.state.lock();
                // A node that only the previous daemon knew starts with stale pages.
                let may_be_bound = was_known || state.has_stale_pages;
                let awaits_check = may_be_bound && self.config.options.default_permissions;
                let stage = if awaits_check { Stage::AwaitsCheck } else { Stage::AwaitsOpen };
                let cached_for = attributes.entry_ttl.min(self.config.options.attr_timeout(&entry));
                if state.expect_open(Opener { thread: caller.pid, stage }, Instant::now(), cached_for) {
                    attributes.entry_ttl = Duration::ZERO;
                    if may_be_bound {
                        attributes.attr_ttl = Duration::ZERO;
                    }
                }
            }
        }
        Ok(attributes)
    }

    pub fn forget(&self, id: INodeNo, lookups: u64) {
        self.nodes.forget(id, lookups);
        if self.nodes.get(id).is_err() {
            self.records.write([recovery::Change::delete(Kind::Alias, id.0)]);
        }
    }

    pub async fn readlink(&self, caller: Caller, id: INodeNo) -> Result<String> {
        self.node(caller, id).await?.entry().status.symlink.clone().ok_or(Errno::EINVAL)
    }

    pub async fn mkdir(&self, caller: Caller, parent: INodeNo, name: &OsStr, mode: NewMode) -> Result<Attributes> {
        let parent = self.node(caller, parent).await?;
        let path = self.child_path(caller, &parent, name).await?;
        let files = self.files_for_change(caller).with_umask(mode.umask);
        // Masters pass the setgid bit on only from feature level 18.
        let mode = Mode::new(mode.requested.bits() | (parent.entry().status.mode.bits() & SETGID));
        let options = MakeDirectory { recursive: false, allow_exists: false, mode };
        let made = files.make_or_restore_directory(&path, options).await.map_err(errno)?;
        // The caller's group must not replace the one to which a private directory was restricted.
        let node = match made.has_remembered_rights {
            true => self.remember_new(caller, &parent, made.entry),
            false => self.adopt(caller, &parent, made.entry).await,
        };
        Ok(self.entry_attributes(&node))
    }

    pub async fn symlink(&self, caller: Caller, parent: INodeNo, name: &OsStr, target: &OsStr) -> Result<Attributes> {
        let parent = self.node(caller, parent).await?;
        let path = self.child_path(caller, &parent, name).await?;
        let entry = self.files_for_change(caller).symlink(&path, utf8(target)?).await.map_err(errno)?;
        Ok(self.entry_attributes(&*self.adopt(caller, &parent, entry).await))
    }

    pub async fn mknod(&self, caller: Caller, parent: INodeNo, name: &OsStr, mode: NewMode) -> Result<Attributes> {
        let node = self.create_placeholder(caller, self.files_for_change(caller), parent, name, mode).await?;
        let fs = self.client(caller);
        let mut content = node.content.write().await;
        let mut editor = Editor::new(self, &fs, Actor::of(caller), &node, &mut content);
        editor.create();
        let committed = editor.commit().await;
        drop(editor);
        self.release_unused(&node, &mut content);
        committed.inspect_err(|_| self.nodes.forget(node.id, 1)).map(|()| self.entry_attributes(&node))
    }

    /// Serves `unlink` and `rmdir`, which differ in the expected `kind`.
    pub async fn remove(&self, caller: Caller, parent: INodeNo, name: &OsStr, kind: FileType) -> Result<()> {
        let parent = self.node(caller, parent).await?;
        self.check_locks_of(caller).await?;
        let (path, files) = (self.child_path(caller, &parent, name).await?, self.files_for_change(caller));
        let entry = match files.entry(&path).await.map_err(errno) {
            // The master knows whether the previous daemon has removed the name.
            Err(Errno::ENOENT) if caller.is_resent => {
                files.remove(&path, Remove::default()).await.map_err(errno)?;
                self.find_removed_files(&path).await;
                return Ok(());
            }
            entry => entry?,
        };
        if entry.status.folder != (kind == FileType::Directory) {
            return Err(if entry.status.folder { Errno::EISDIR } else { Errno::ENOTDIR });
        }
        self.guard_name(caller, &path, self.removal_by(caller)).await?;
        let open = self.open_nodes(|handle| handle.node.inode == entry.inode);
        let mut contents = Vec::new();
        for handle in &open {
            let mut content = handle.node.content.write().await;
            self.preserve(handle, &mut content).await;
            contents.push(content);
        }
        // A dying caller gets its reply at once. An `open` after that must wait for the outcome, because the writes to
        // an unlinked file are dropped. If the caller has died already, such an `open` may have happened.
        let unsettled = self.unsettle(&path);
        // A delete that went on without its caller could remove an object that is written after `rm` has ended.
        let caller_died = self.interrupts.until_abandoned(caller);
        let removed = match self.interrupts.is_abandoned(caller) {
            true => Err(Errno::EINTR),
            false => files.remove_unless(&path, Remove::default(), caller_died).await.map_err(errno),
        };
        parent.invalidate();
        // If the previous daemon has made the change, `entry` is a newer file of that name.
        let was_done = removed.is_ok()
            && caller.is_resent
            && files.entry(&path).await.is_ok_and(|current| current.inode == entry.inode);
        if removed.is_ok() && !was_done {
            let nodes = open.iter().map(|handle| handle.node.clone()).chain(self.nodes.newest(entry.inode));
            for node in nodes {
                // The kernel may have looked the name up again after its caller died, and then keeps it.
                match self.interrupts.is_abandoned(caller) {
                    true => self.mark_removed(&node),
                    false => self.mark_unlinked(&node),
                }
            }
        }
        drop(unsettled);
        if was_done {
            self.find_removed_files(&path).await;
        }
        removed
    }

    /// Returns one matching handle of each node, in the order in which the nodes' contents must be locked.
    pub(super) fn open_nodes(&self, is_wanted: impl Fn(&Handle) -> bool) -> Vec<Arc<Handle>> {
        let mut handles = self.handles.matching(is_wanted);
        handles.sort_by_key(|handle| (handle.node.id.0, !handle.open.is_writable || handle.check().is_err()));
        handles.dedup_by_key(|handle| handle.node.id);
        handles
    }

    /// Copies an open file to the spool, because its data is about to be deleted.
    pub(super) async fn preserve(&self, handle: &Handle, content: &mut Content) {
        if !handle.node.entry().status.folder && Editor::of(self, handle, content).spool_from(0).await.is_err() {
            tracing::warn!(path = %handle.node.path(), "cannot spool an open file before its removal; reads may fail");
        }
    }

    /// Marks the open files that the previous daemon has removed from `path`.
    pub(super) async fn find_removed_files(&self, path: &GfsPath) {
        for handle in self.open_nodes(|handle| handle.node.path() == *path) {
            if self.locate(&handle.fs, &handle.node).await.is_err() && handle.node.link() == Link::Removed {
                self.mark_unlinked(&handle.node);
            }
        }
    }

    pub(super) fn mark_unlinked(&self, node: &Node) {
        let mut state = node.state.lock();
        state.link = Link::Unlinked;
        self.records.save_node(node, &mut state, []);
    }

    /// Creates an empty file that exists only on the master, atomically across clients. Errors: `EEXIST`.
    pub(super) async fn create_placeholder(
        &self,
        caller: Caller,
        files: Files,
        parent: INodeNo,
        name: &OsStr,
        mode: NewMode,
    ) -> Result<Arc<Node>> {
        let parent = self.node(caller, parent).await?;
        let path = self.child_path(caller, &parent, name).await?;
        self.guard_name(caller, &path, Action::Create).await?;
        let write = WriteOptions {
            write_type: Some(WriteType::MustCache),
            mode: mode.requested,
            recursive: false,
            block_bytes: None,
        };
        let begin = Begin { write, condition: Condition::Absent, ..Begin::default() };
        let mut draft = files.with_umask(mode.umask).begin(&path, begin).await.map_err(errno)?;
        if let Some(session) = self.session.id() {
            draft.claim_for(session);
        }
        let entry = Box::pin(draft.commit(Commit::default())).await.map_err(errno)?;
        let node = self.adopt(caller, &parent, entry).await;
        self.note_creation(caller, &node);
        Ok(node)
    }

    /// Removes the name of a new file whose first commit has failed, unless another client has written the file.
    pub async fn remove_placeholder(&self, fs: &FileSystem, node: &Node) {
        let file = node.entry().status.file;
        let Ok(path) = self.locate(fs, node).await else { return };
        if let Err(error) = fs.files().remove_placeholder(&path, file).await {
            tracing::warn!(%error, "an empty file remains");
        }
        // This finds out whether the name is gone.
        self.locate(fs, node).await.ok();
        self.expire_names([node].into_iter()).await;
    }

    /// Registers a new entry, and gives it the group that POSIX prescribes if the master permits that.
    async fn adopt(&self, caller: Caller, parent: &Node, mut entry: Entry) -> Arc<Node> {
        let directory = parent.entry();
        let inherits = directory.status.mode.bits() & SETGID != 0;
        let group = if inherits { directory.status.group.clone() } else { self.users.group_name(caller.gid) };
        if entry.status.group != group && (inherits || !(self.config.options.has_one_user() || self.is_personal())) {
            let change = Change { group: Some(group), ..Change::default() };
            match self.client(caller).files().change(&entry.status.path, change).await {
                Ok(changed) => entry = changed,
                Err(error) => tracing::debug!(%error, "a new entry keeps the group that the master chose"),
            }
        }
        self.remember_new(caller, parent, entry)
    }

    pub(super) fn remember_new(&self, caller: Caller, parent: &Node, mut entry: Entry) -> Arc<Node> {
        // Only lookups and listings report this.
        entry.is_in_table_log = parent.entry().is_in_table_log;
        self.hide_from_listings(caller, parent, &entry.status.path);
        parent.invalidate();
        self.nodes.remember(parent.id, Arc::new(entry), Instant::now())
    }
}
