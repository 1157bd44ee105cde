//! Close-to-open consistency for a file that is the root of a bind mount.
//!
//! An outdated node normally fails with `ESTALE`, and the kernel's retry looks up a new one. A bind mount pins its
//! node, so its retry arrives without a lookup. That node is then moved to the current file instead.

use super::Vfs;
use super::cache::INVALIDATION_WAIT;
use super::open::has_same_rights;
use crate::edit::Editor;
use crate::error::{Result, errno};
use crate::handle::Handle;
use crate::node::{Content, Link, Node, State, is_regular};
use crate::nodes::inode_of;
use crate::process::Caller;
use crate::recovery::Kind;
use crate::recovery::record::AliasRecord;
use client::files::{Entry, Lookup, Reason};
use fuser::{Errno, INodeNo};
use std::sync::Arc;
use std::time::Instant;
use tokio::time::timeout;
use types::{GfsPath, InodeId, Right};

/// How often an `open` tries to empty the page cache of a file that is being read.
const MOVE_ATTEMPTS_MAX: u32 = 8;

impl Vfs {
    /// Runs a call on the attributes of a node, which may be bound. An open file stays at its version.
    pub async fn with_current_node<T>(
        &self,
        caller: Caller,
        id: INodeNo,
        call: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let is_closed_file = || self.nodes.get(id).ok().is_none_or(|node| node.is_closed_file());
        // The refusal stays, because this call may be the permission check of an `open`.
        let is_bound = self.refusals.is_repeated(caller, id);
        if is_bound && is_closed_file() {
            Box::pin(self.catch_up(caller, id, None)).await?;
        }
        let outcome = call.await;
        let is_outdated = || self.nodes.get(id).ok().is_none_or(|node| node.link() != Link::Current);
        if matches!(outcome, Err(Errno::ESTALE)) && !is_bound && is_closed_file() && is_outdated() {
            self.note_refusal(caller, id).await;
        }
        outcome
    }

    /// Notes that the caller gets `ESTALE` for an outdated node.
    pub(super) async fn note_refusal(&self, caller: Caller, id: INodeNo) {
        // Threads without an id cannot be told apart, so the others must stop reaching the node by its name.
        if caller.pid == 0
            && let Ok(node) = self.nodes.get(id)
        {
            self.expire_name(&node).await;
        }
        let may_be_open = self.config.options.default_permissions || self.expects_reopen(caller);
        self.refusals.add(caller, id, may_be_open);
    }

    /// Moves a closed file to the content that has superseded it. Errors: `ESTALE` if it has lost its path.
    pub(super) async fn follow_rewrite(&self, caller: Caller, node: &Node) -> Result<()> {
        let requested = Instant::now();
        let entry = self.locate_entry(&self.client(caller), node).await?;
        if entry.status.path != node.path() {
            return Err(Errno::ESTALE);
        }
        node.move_if_closed(&entry, requested);
        Ok(())
    }

    /// Errors: `ESTALE` if another file has the path of one that this mount has removed. Otherwise an `O_PATH`
    /// descriptor keeps the attributes of the removed file.
    pub(super) async fn check_not_replaced(&self, caller: Caller, node: &Node) -> Result<()> {
        let found = self.entry_at(caller, &node.path(), Lookup::default(), false).await;
        if found.is_ok() { Err(Errno::ESTALE) } else { Ok(()) }
    }

    /// Brings a bound node up to date, and returns it. It follows its inode, or else the file at its last path.
    /// For an `open`, this checks the permission `right`, and moves the descriptors that are open already.
    pub(super) async fn catch_up(&self, caller: Caller, id: INodeNo, right: Option<Right>) -> Result<Arc<Node>> {
        let known = self.nodes.get(id).ok();
        let path = self.bound_path(caller, id, known.as_deref()).await?;
        let requested = Instant::now();
        let lookup = Lookup { access: right, ..Lookup::default() };
        let found = match self.entry_at(caller, &path, lookup, right.is_some()).await.map_err(errno) {
            Ok(entry) => Some(Arc::new(entry)).filter(|entry| is_regular(entry)),
            Err(Errno::ENOENT | Errno::ENOTDIR) => None,
            Err(errno) => return Err(errno),
        };
        let Some(entry) = found else {
            let open = known.filter(|node| !node.is_closed_file()).ok_or(Errno::ENOENT)?;
            self.mark_removed(&open);
            return Ok(open);
        };
        if let Some(known) = &known {
            let old = known.entry();
            if right.is_some_and(|right| !has_same_rights(&entry, &old) && self.kernel_may_deny(caller, &entry, right))
            {
                return Err(Errno::EACCES);
            }
            if old.status.path != path || !known.is_inode_of(&entry) {
                self.expire_name(known).await;
            }
        }
        let node = self.nodes.rebind(id, &entry, requested);
        if !node.is_inode_of(&entry) {
            // As on a local file system, the descriptors keep the removed file alive.
            self.mark_removed(&node);
            return Ok(node);
        }
        if !node.update(&entry, requested) && !node.move_if_closed(&entry, requested) && right.is_some() {
            self.move_open_file(caller, &node, &entry, requested).await?;
        }
        self.records.save_alias(&node);
        Ok(node)
    }

    /// Returns the current path of a bound node's inode, or else the last known one.
    async fn bound_path(&self, caller: Caller, id: INodeNo, known: Option<&Node>) -> Result<GfsPath> {
        let alias = self.records.value::<AliasRecord>(Kind::Alias, id.0);
        let recorded_inode = alias.as_ref().map(|alias| InodeId(alias.inode));
        let inode = known.map(|node| node.inode).or(recorded_inode).or(inode_of(id)).ok_or(Errno::ESTALE)?;
        // Finding an inode needs the permission to list its directory, which only one of the two users may have.
        for fs in [self.client(caller), self.fs.clone()] {
            match fs.files().entry_by_inode(inode).await {
                Ok(entry) if entry.status.path.is_within(&self.config.root) => return Ok(entry.status.path),
                Err(error) if error.reason() == Reason::Denied => {}
                Err(error) if error.reason() != Reason::NotFound => return Err(errno(error)),
                Ok(_) | Err(_) => break,
            }
        }
        known.map(Node::path).or_else(|| GfsPath::parse(&alias?.path).ok()).ok_or(Errno::ESTALE)
    }

    /// Moves a node with all of its descriptors, because they share one page cache. One with changes stays.
    ///
    /// A node with writers moves only while the kernel has none of its pages. A mapping could dirty an old page, and
    /// the next commit would then undo the other hosts' changes in it.
    async fn move_open_file(&self, caller: Caller, node: &Node, entry: &Arc<Entry>, requested: Instant) -> Result<()> {
        let change_count = node.state.lock().change_count;
        let mut last_read_count = None;
        for _ in 0..MOVE_ATTEMPTS_MAX {
            let mut content = node.content.write().await;
            let has_writers = node.state.lock().writers > 0;
            let is_changing = has_writers && node.state.lock().change_count != change_count;
            if is_changing || node.dirty().is_some() || node.update(entry, requested) {
                return Ok(());
            }
            let read_count = node.state.lock().read_count;
            if !has_writers || last_read_count == Some(read_count) {
                return self.move_to_current(caller, node, &mut content).await;
            }
            last_read_count = Some(read_count);
            drop(content);
            // Also makes the kernel send what was written through a mapping.
            self.kernel.invalidate_pages(node.id).await.ok();
        }
        tracing::warn!(path = %node.path(), "a bound file cannot be opened while its replaced version is being read");
        Err(Errno::ESTALE)
    }

    async fn move_to_current(&self, caller: Caller, node: &Node, content: &mut Content) -> Result<()> {
        // This mount may have committed while the caller waited for the content.
        let requested = Instant::now();
        let entry = self.locate_entry(&self.client(caller), node).await?;
        if !entry.status.completed {
            return Err(Errno::EBUSY);
        }
        let Some(handle) = self.open_nodes(|handle| handle.node.id == node.id).pop() else {
            node.move_if_closed(&entry, requested);
            return Ok(());
        };
        let was_only_patched = entry.patch_origin == node.entry().patch_origin;
        let is_rewriting = !was_only_patched && node.state.lock().overwriters > 0;
        if is_rewriting || content.passthrough.backing.is_some() || self.is_running(node.id) {
            tracing::warn!(path = %node.path(), "a bound file cannot be opened until its replaced version is closed");
            return Err(Errno::ESTALE);
        }
        Editor::of(self, &handle, content).move_to(entry).await
    }

    /// Gives the kernel the length of a generation whose attributes it lacks. `sendfile`, `splice` and page faults do
    /// not ask for it, and would stop at the old length. The kernel learns of a shorter one from a short read.
    ///
    /// Only stored data raises the length, so this stores the file's last byte.
    pub(super) async fn announce_length(&self, handle: &Handle) {
        let node = &handle.node;
        let entry = node.entry();
        let is_unchanged = |state: &State| state.dirty.is_none() && state.entry.status.file == entry.status.file;
        let may_store = || {
            let state = node.state.lock();
            // Another writer may have mapped any byte that the kernel knows of.
            let has_other_writers = state.writers > u32::from(handle.open.is_writable);
            let known_length = if has_other_writers { state.announced_length } else { 0 };
            is_unchanged(&state) && known_length < entry.status.length
        };
        let is_diverged = node.content.read().await.changes.as_ref().is_some_and(|changes| changes.is_diverged());
        if is_diverged || node.dirty().is_some() {
            return;
        }
        // The last page has zeros beyond the old length.
        self.kernel.invalidate_pages(node.id).await.ok();
        if may_store() {
            let offset = entry.status.length - 1;
            let Ok(reader) = handle.fs.open_pinned(entry.status.clone()) else { return };
            let Ok(last_byte) = reader.read_at(offset, 1).await else { return };
            if may_store() {
                self.kernel.store(node.id, offset, last_byte.to_vec()).await.ok();
                // A write may have overtaken the byte.
                self.kernel.invalidate_pages(node.id).await.ok();
            }
        }
        let mut state = node.state.lock();
        if is_unchanged(&state) {
            state.mark_announced();
        }
    }

    async fn expire_name(&self, node: &Node) {
        let parent = node.state.lock().parent;
        let name = node.path().file_name().to_owned();
        timeout(INVALIDATION_WAIT, self.kernel.expire_names(vec![(parent, name)])).await.ok();
    }
}
