//! `open`, `create` and `release`, and the revalidation that gives close-to-open consistency.

use super::passthrough::Backing;
use super::{Attributes, NewMode, Vfs};
use crate::edit::Editor;
use crate::error::{Result, errno};
use crate::handle::Handle;
use crate::node::{Content, Link, Node, is_regular};
use crate::open::{Attempt, continues_with};
use crate::opener::SAME_CALL_WITHIN;
use crate::process::Caller;
use crate::recovery::record::HandleRecord;
use client::files::{Change, Entry, Lookup, Time};
use fuser::{Errno, FileHandle, FopenFlags, INodeNo, InitFlags, OpenAccMode, OpenFlags};
use std::ffi::OsStr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use types::Right;

/// The open flag with which the kernel loads a program.
const FMODE_EXEC: i32 = 0x20;
/// An `open` that allows a shared mapping copies a file of up to this length to the spool, and waits this long for it.
const BASE_AT_OPEN_BYTES_MAX: u64 = 64 << 20;
const BASE_AT_OPEN_WAIT: Duration = Duration::from_secs(5);

pub(crate) struct Opened {
    pub handle: FileHandle,
    pub flags: FopenFlags,
    pub backing: Option<Arc<Backing>>,
}

impl Vfs {
    pub async fn open(&self, caller: Caller, id: INodeNo, flags: OpenFlags) -> Result<Opened> {
        // A container's bind mount may lack the kernel's `noexec` flag.
        if self.config.options.noexec && flags.0 & FMODE_EXEC != 0 {
            return Err(Errno::EACCES);
        }
        let was_accepted = self.close_duplicate(caller).await;
        // A retry that names the same node comes through a bind mount, whose root is never looked up.
        let opened = if self.refusals.is_repeated(caller, id) || self.is_inherited_refusal(caller) {
            let opened = Box::pin(self.open_bound(caller, id, flags)).await;
            self.end_retries(caller, id);
            opened?
        } else if let Ok(node) = self.nodes.get(id) {
            // The previous daemon has found the node recent enough for this request, which may be a retry.
            let attempt = if was_accepted { Attempt::Retry } else { self.attempt(caller, &node) };
            self.finish_attempt(caller, id, self.open_node(caller, node, flags, attempt).await)?
        } else {
            // Only the previous daemon knew the node.
            self.expect_reopen(caller, None, Instant::now());
            self.note_refusal(caller, id).await;
            return Err(Errno::ESTALE);
        };
        let handle = self.handles.get(opened.handle)?;
        let _announcing = handle.node.announcing.lock().await;
        let is_announced = handle.node.state.lock().is_announced();
        if !is_announced && flags.acc_mode() != OpenAccMode::O_WRONLY {
            Box::pin(self.announce_length(&handle)).await;
        }
        Ok(opened)
    }

    async fn open_bound(&self, caller: Caller, id: INodeNo, flags: OpenFlags) -> Result<Opened> {
        let node = self.catch_up(caller, id, Some(right_for(flags))).await?;
        self.open_checked(caller, node, flags).await
    }

    /// Opens a node that was just found with the permission [`right_for`] the flags.
    async fn open_checked(&self, caller: Caller, node: Arc<Node>, flags: OpenFlags) -> Result<Opened> {
        let needs_more = self.right_to_open(caller, &node.entry(), flags) != right_for(flags);
        self.open_node(caller, node, flags, if needs_more { Attempt::Retry } else { Attempt::Checked }).await
    }

    pub(super) fn attempt(&self, caller: Caller, node: &Node) -> Attempt {
        let is_retry = self.refusals.has_found(caller, node.id) || self.is_reopen(caller, node);
        if is_retry { Attempt::Retry } else { Attempt::First }
    }

    async fn open_node(&self, caller: Caller, node: Arc<Node>, flags: OpenFlags, attempt: Attempt) -> Result<Opened> {
        let truncates = flags.0 & libc::O_TRUNC != 0;
        let right = right_for(flags);
        let is_writable = right != Right::READ;
        // vim opens without O_TRUNC, and ignores a failure of the `ftruncate` that follows.
        if truncates || (right == Right::WRITE && flags.0 & libc::O_APPEND == 0) {
            self.guard_content(caller, &node).await?;
        }
        let is_diverted = self.walks.is_diverted(caller, &node.entry().status.path);
        if attempt != Attempt::Checked && (is_writable || is_diverted || !self.is_fresh_for_reading(caller, &node)) {
            self.check_current(caller, &node, self.right_to_open(caller, &node.entry(), flags), attempt).await?;
        }
        if !node.entry().status.completed {
            return Err(Errno::EBUSY);
        }
        if !is_writable {
            return self.open_for_reading(caller, node, flags, attempt).await;
        }
        if !truncates {
            let requested = Instant::now();
            // Without a truncation, the changes build on this version, and their commit is conditional on it.
            Box::pin(self.verify_for_writing(caller, &node, attempt)).await?;
            // The verification gives up on a slow store.
            let is_verified = node.state.lock().fetched >= requested;
            if is_verified && flags.acc_mode() == OpenAccMode::O_RDWR {
                self.guard.record_verified_open(Some(self.process_of(caller)), &node.path());
            }
        } else if flags.acc_mode() == OpenAccMode::O_RDONLY && self.is_running(node.id) {
            // For O_RDONLY | O_TRUNC, the kernel checks for a running program only after the truncation.
            return Err(Errno::ETXTBSY);
        }
        let mut content = node.content.write().await;
        // The caller has died, and its user may have written the file since.
        if truncates && self.interrupts.is_abandoned(caller) {
            return Err(Errno::EINTR);
        }
        // Lock files are opened with O_TRUNC all the time. Committing an empty file again would change only its time.
        let stays_empty = truncates && node.state.lock().length() == 0 && node.dirty().is_none();
        if stays_empty {
            let touch = Change { modified: Some(Time::Now), ..Change::default() };
            Box::pin(self.change(caller, &node, touch)).await.ok();
        }
        let handle = self.add_handle(caller, node.clone(), flags, true);
        if truncates && !stays_empty {
            let mut editor = Editor::of(self, &handle, &mut content);
            editor.add_process(handle.open.process);
            editor.empty();
        }
        // The daemon sees neither `mmap` nor a change of a page. By the writeback, the base may be replaced and evicted.
        let may_map = flags.acc_mode() == OpenAccMode::O_RDWR && flags.0 & libc::O_APPEND == 0;
        if may_map && !truncates && (1..=BASE_AT_OPEN_BYTES_MAX).contains(&node.entry().status.length) {
            let mut editor = Editor::of(self, &handle, &mut content);
            tokio::time::timeout(BASE_AT_OPEN_WAIT, editor.keep_base()).await.ok();
        }
        Ok(self.opened(&handle, flags))
    }

    fn right_to_open(&self, caller: Caller, entry: &Entry, flags: OpenFlags) -> Right {
        let must_read = flags.0 & libc::O_TRUNC == 0 && self.needs_read_permission_to_change(caller, entry);
        if must_read { right_for(flags).and(Right::READ) } else { right_for(flags) }
    }

    /// Returns whether a commit, which reads the old content, would have neither a substitute user nor the owner's
    /// exemption. Refusing the `open` is better than losing the data at `close`.
    fn needs_read_permission_to_change(&self, caller: Caller, entry: &Entry) -> bool {
        self.is_own_user(caller.uid) && entry.status.length > 0 && entry.status.owner != self.users.own.read().user
    }

    async fn open_for_reading(
        &self,
        caller: Caller,
        node: Arc<Node>,
        flags: OpenFlags,
        attempt: Attempt,
    ) -> Result<Opened> {
        // The master's entry can be older than the object. Once the program has seen the old length, a read that needs
        // the store could only fail.
        let preread = Box::pin(self.verify_for_reading(caller, &node, attempt)).await?;
        let entry = node.entry();
        if node.dirty().is_none() {
            self.guard.record_open(Some(self.process_of(caller)), &entry);
        }
        self.open_predictor.note_open(caller, &entry.status.path);
        node.state.lock().opened = Some(Instant::now());
        if !self.config.options.passthrough {
            let handle = self.add_handle(caller, node, flags, false);
            handle.has_read.store(preread.is_some(), Relaxed);
            *handle.preread.lock() = preread;
            return Ok(self.opened(&handle, flags));
        }
        let mut content = node.content.write().await;
        let backing = Box::pin(self.backing(&self.client(caller), &node, &mut content.passthrough)).await;
        let handle = self.add_handle(caller, node.clone(), flags, false);
        handle.has_read.store(backing.is_some() || preread.is_some(), Relaxed);
        let opened = self.opened(&handle, flags);
        Ok(if backing.is_some() {
            Opened { flags: opened.flags & FopenFlags::FOPEN_NOFLUSH, backing, ..opened }
        } else {
            opened
        })
    }

    /// Claims the name with an empty file that exists only on the master. The first commit uploads it.
    pub async fn create(
        &self,
        caller: Caller,
        (parent, name): (INodeNo, &OsStr),
        mode: NewMode,
        flags: OpenFlags,
    ) -> Result<(Attributes, Opened)> {
        self.close_duplicate(caller).await;
        let started = Instant::now();
        let mut files = self.files_for_change(caller);
        let node = loop {
            match self.create_placeholder(caller, files, parent, name, mode).await {
                Err(Errno::EEXIST) if flags.0 & libc::O_EXCL == 0 => {}
                created => break created?,
            }
            match Box::pin(self.open_existing(caller, parent, name, flags)).await {
                Err(Errno::ENOENT) if started.elapsed() < self.config.timeout => {}
                opened => return opened,
            }
            // The master would repeat its rejection of the request's operation id, although the name is free now.
            files = self.client(caller).files();
        };
        self.end_retries(caller, node.id);
        let mut content = node.content.write().await;
        let handle = self.add_handle(caller, node.clone(), flags, true);
        let mut editor = Editor::of(self, &handle, &mut content);
        editor.add_process(handle.open.process);
        editor.create();
        drop(editor);
        Ok((self.entry_attributes(&node), self.opened(&handle, flags)))
    }

    /// Serves a `create` with the file of a faster client, because the kernel may have used up its retry.
    ///
    /// The kernel checks no permission on a file that it takes for new. Errors: `ESTALE` if only it can decide.
    async fn open_existing(
        &self,
        caller: Caller,
        parent: INodeNo,
        name: &OsStr,
        flags: OpenFlags,
    ) -> Result<(Attributes, Opened)> {
        let directory = self.node(caller, parent).await?;
        let path = self.cached_child_path(caller, &directory, name).await?;
        let right = right_for(flags);
        let requested = Instant::now();
        let lookup = Lookup { access: Some(right), ..Lookup::default() };
        let is_permitted = |entry: &Entry| {
            let owner = self.config.options.uid.unwrap_or_else(|| self.users.shown_uid(&entry.status.owner));
            // See fs.protected_regular in proc_sys_fs(5).
            let is_protected = directory.entry().status.mode.is_sticky() && owner != caller.uid;
            is_regular(entry) && !is_protected && !self.kernel_may_deny(caller, entry, right)
        };
        let entry = match self.entry_at(caller, &path, lookup, true).await.map_err(errno) {
            Ok(entry) if is_permitted(&entry) => Arc::new(entry),
            Ok(_) => {
                self.expect_reopen(caller, Some(path), requested);
                return Err(Errno::ESTALE);
            }
            Err(errno) => return Err(errno),
        };
        let node = self.remember_found(parent, entry, requested);
        let opened = self.open_checked(caller, node.clone(), flags).await.inspect_err(|_| self.forget(node.id, 1))?;
        self.end_retries(caller, node.id);
        Ok((self.entry_attributes(&node), opened))
    }

    pub async fn opendir(&self, caller: Caller, id: INodeNo) -> Result<Opened> {
        self.close_duplicate(caller).await;
        let node = self.node(caller, id).await?;
        self.directory_path(caller, &node).await?;
        // Many programs take an error of `readdir` for the end of the directory.
        if !self.config.options.default_permissions && !self.is_certainly_readable(&node.entry()) {
            self.fetch(caller, &node, Right::READ, false).await?;
        }
        let handle = self.add_handle(caller, node, OpenFlags(libc::O_RDONLY), false).id;
        Ok(Opened { handle, flags: FopenFlags::empty(), backing: None })
    }

    /// Closes a handle and releases its locks. Changes made through a memory mapping after `close` are committed here.
    pub async fn release(self: Arc<Vfs>, id: FileHandle) -> Result<()> {
        let handle = self.handles.get(id)?;
        let node = &handle.node;
        self.note_use(&handle);
        let mut outcome = self.unlock_all(node, |holder| holder.handle == id.0).await;
        if !handle.open.is_writable {
            self.kernel_reads.record(&handle);
            self.handles.close(&handle, &self.records);
            if node.state.lock().handles == 0 {
                self.release_unused(node, &mut *node.content.write().await);
            }
            return outcome;
        }
        let mut content = node.content.write().await;
        // The kernel sends `release` some time after `close`. If there is another writer by then, the changes may be
        // its unfinished work.
        if node.dirty().is_some() && self.handles.writers(node).iter().all(|writer| writer.id == id) {
            outcome = outcome.and(Editor::of(&self, &handle, &mut content).commit().await);
        }
        self.handles.close(&handle, &self.records);
        self.release_unused(node, &mut content);
        outcome
    }

    /// Frees the spool space and the backing file, unless the remaining handles need them.
    pub(super) fn release_unused(&self, node: &Node, content: &mut Content) {
        let mut state = node.state.lock();
        let is_closed = state.handles == 0;
        if is_closed {
            state.dirty = None;
            state.backing_id = None;
            content.passthrough.backing = None;
        }
        let is_only_local = state.link == Link::Unlinked || content.changes.as_ref().is_some_and(|it| it.is_diverged());
        if is_closed || (state.writers == 0 && state.dirty.is_none() && !is_only_local) {
            // The next daemon ignores the record of an edit without changes whose copy is gone.
            content.changes = None;
        }
    }

    /// Checks the permission `right`, and that the kernel's inode is still the file at its path. Errors: `ESTALE`.
    pub(super) async fn revalidate(&self, caller: Caller, node: &Node, right: Right) -> Result<()> {
        self.finish_attempt(caller, node.id, self.check_current(caller, node, right, self.attempt(caller, node)).await)
    }

    /// Passes on the outcome of a call. No retry follows, unless it is `ESTALE`.
    fn finish_attempt<T>(&self, caller: Caller, id: INodeNo, outcome: Result<T>) -> Result<T> {
        if !matches!(outcome, Err(Errno::ESTALE)) {
            self.end_retries(caller, id);
        }
        outcome
    }

    fn end_retries(&self, caller: Caller, id: INodeNo) {
        self.end_reopen(caller);
        self.refusals.remove(caller, id);
        self.walks.end(caller);
    }

    async fn check_current(&self, caller: Caller, node: &Node, right: Right, attempt: Attempt) -> Result<()> {
        if node.link() == Link::Unlinked && node.state.lock().handles > 0 {
            return Ok(());
        }
        let known = node.entry();
        let requested = Instant::now();
        let is_current = match self.fetch(caller, node, right, true).await {
            Ok(entry) => {
                // The supposed retry may be a later call through a bind mount, for which the lookup is too old.
                let may_move = entry.status.completed && self.refusals.has_found(caller, node.id);
                let has_same_rights = has_same_rights(&entry, &known);
                continues_with(node, &entry, requested, may_move && has_same_rights) && has_same_rights
            }
            Err(Errno::ESTALE) => false,
            Err(errno) => return Err(errno),
        };
        // `ESTALE` makes the kernel repeat its lookup and permission check, but only once. A retry therefore never
        // fails because of a further change.
        if (is_current && !self.walks.is_diverted(caller, &known.status.path)) || attempt != Attempt::First {
            return Ok(());
        }
        self.walks.restart(caller);
        self.expect_reopen(caller, Some(node.path()), requested);
        // The retry through a bind mount checks permissions by the cached attributes.
        self.kernel.invalidate_attributes(node.id);
        self.note_refusal(caller, node.id).await;
        Err(Errno::ESTALE)
    }

    /// Returns whether an `open` for reading may rely on the metadata that the node has.
    fn is_fresh_for_reading(&self, caller: Caller, node: &Node) -> bool {
        let options = &self.config.options;
        if options.default_permissions && !self.kernel_checks_access(caller, &node.entry()) {
            return false;
        }
        let mut state = node.state.lock();
        let is_same_call = state.take_opener(caller.pid);
        let cached_for = options.attr_timeout(&state.entry);
        if options.nocto && !state.valid_for(cached_for).is_zero() {
            return true;
        }
        let trusted_for =
            if is_same_call { SAME_CALL_WITHIN } else { options.stable_for(&state.entry).min(cached_for) };
        let is_permitted = options.default_permissions || self.is_certainly_readable(&state.entry);
        is_permitted && !state.valid_for(trusted_for).is_zero()
    }

    /// Closes the handle that the previous daemon opened for this request, but could not report.
    /// Returns whether there was one.
    async fn close_duplicate(&self, caller: Caller) -> bool {
        let Some(Ok(handle)) = caller.is_resent.then(|| self.handles.get(FileHandle(caller.request))) else {
            return false;
        };
        let mut content = handle.node.content.write().await;
        self.handles.close(&handle, &self.records);
        self.release_unused(&handle.node, &mut content);
        true
    }

    fn add_handle(&self, caller: Caller, node: Arc<Node>, flags: OpenFlags, is_writable: bool) -> Arc<Handle> {
        let gids = self.gids(caller);
        let open = HandleRecord {
            node: node.id.0,
            uid: caller.uid,
            process: if is_writable { self.processes.status(caller).process } else { 0 },
            process_group: caller.process_group(),
            is_writable,
            is_program: flags.0 & FMODE_EXEC != 0,
            overwrites: flags.0 & libc::O_TRUNC != 0 && flags.0 & libc::O_EXCL == 0,
            failure: None,
            gids,
        };
        self.handles.open(FileHandle(caller.request), node, self.client_of(caller.uid, &open.gids), open, &self.records)
    }

    pub(super) fn is_running(&self, id: INodeNo) -> bool {
        !self.handles.matching(|handle| handle.node.id == id && handle.open.is_program).is_empty()
    }

    fn opened(&self, handle: &Handle, open_flags: OpenFlags) -> Opened {
        let options = &self.config.options;
        let state = handle.node.state.lock();
        // The file has grown, or the kernel has its attributes from the previous daemon.
        if !state.is_announced() {
            self.kernel.invalidate_attributes(handle.node.id);
        }
        // Only the daemon knows where an append belongs, and the page cache would split it at page boundaries.
        let may_map = open_flags.acc_mode() == OpenAccMode::O_RDWR;
        let appends = handle.open.is_writable
            && open_flags.0 & libc::O_APPEND != 0
            && (!may_map || self.kernel.offers(InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP));
        let mut flags = FopenFlags::empty();
        flags.set(FopenFlags::FOPEN_DIRECT_IO, options.direct_io || appends);
        flags.set(FopenFlags::FOPEN_KEEP_CACHE, !state.has_stale_pages);
        // Closing any descriptor releases a process's `fcntl` locks.
        flags.set(FopenFlags::FOPEN_NOFLUSH, !handle.open.is_writable && options.local_lock);
        handle.drops_pages.store(state.has_stale_pages, Relaxed);
        Opened { handle: handle.id, flags, backing: None }
    }

    /// Notes that the kernel has finished opening a handle.
    pub(super) fn note_use(&self, handle: &Handle) {
        if handle.drops_pages.load(Relaxed) && handle.drops_pages.swap(false, Relaxed) {
            handle.node.state.lock().has_stale_pages = false;
        }
    }
}

fn right_for(flags: OpenFlags) -> Right {
    match flags.acc_mode() {
        OpenAccMode::O_RDONLY if flags.0 & libc::O_TRUNC == 0 => Right::READ,
        OpenAccMode::O_WRONLY => Right::WRITE,
        OpenAccMode::O_RDONLY | OpenAccMode::O_RDWR => Right::READ.and(Right::WRITE),
    }
}

pub(super) fn has_same_rights(new: &Entry, old: &Entry) -> bool {
    new.status.mode == old.status.mode
        && new.status.owner == old.status.owner
        && new.status.group == old.status.group
        && new.acl == old.acl
}
