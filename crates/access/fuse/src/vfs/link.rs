//! `link`, for programs that publish a new file by `link` and `unlink`.
//!
//! A bucket has no shared inodes, so the target is an independent copy. Only the process that created a file may link
//! it. Others get `EPERM`, on which programs that want a shared inode, such as `git clone`, make their own copy.

use super::{Actor, Attributes, Vfs, xattr};
use crate::budget::CHUNK_BYTES;
use crate::error::{Result, errno};
use crate::node::{Link, Node};
use crate::process::Caller;
use crate::recovery::record::CreationRecord;
use crate::recovery::{self, Kind};
use client::WriteOptions;
use client::files::{self, Begin, Change, Commit, Condition, Draft, Entry, Files, Reason, SessionId};
use client::guard::Action;
use client::resumable::policy::{Cause, Retries};
use fuser::{Errno, INodeNo};
use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Instant;
use types::{AclAction, AclChange, AclScope, FileId, GfsPath, Mode};

/// The mount remembers the creators of this many of its newest files.
const CREATIONS_MAX: usize = 16_384;

impl Vfs {
    pub async fn link(&self, caller: Caller, id: INodeNo, parent: INodeNo, name: &OsStr) -> Result<Attributes> {
        let node = self.node(caller, id).await?;
        let process = self.processes.status(caller).process;
        let creation = self.records.value::<CreationRecord>(Kind::Creation, node.inode.0);
        let mut creation = creation.filter(|creation| creation.process == process).ok_or(Errno::EPERM)?;
        // The caller would take the target for locked, while anybody could lock it.
        if !self.locks.holders(node.inode).is_empty() {
            return Err(Errno::EPERM);
        }
        let parent = self.node(caller, parent).await?;
        let path = self.child_path(caller, &parent, name).await?;
        if creation.link_request != caller.request {
            self.guard_name(caller, &path, Action::Create).await?;
        }
        let fence = self.check_locks(Actor::of(caller)).await?;
        let source = Box::pin(self.committed_entry(caller, &node)).await?;

        let mut retries = Retries::new(self.config.retry_time());
        let copy = loop {
            let error = match Box::pin(self.copy_once(caller, &source, &path, fence, &mut creation)).await {
                Ok(copy) => break copy,
                Err(error) => error,
            };
            if matches!(error.reason(), Reason::ConditionFailed | Reason::IsDirectory) {
                return Err(Errno::EEXIST);
            }
            let delay = retries.next_delay(Cause::of(&error), Instant::now(), recovery::random_id() as u64);
            tokio::time::sleep(delay.ok_or_else(|| errno(error))?).await;
        };
        creation.is_linked = true;
        self.records.write([recovery::Change::put(Kind::Creation, node.inode.0, &creation)]);
        // The file is published, so an error would make the program publish it a second time.
        let copy = match Box::pin(copy_rights(&self.client(caller).files(), &source, copy.clone())).await {
            Ok(changed) => changed,
            Err(error) => {
                tracing::warn!(%error, "a linked file lacks some of the permissions of its source");
                copy
            }
        };
        let linked = self.remember_new(caller, &parent, copy);
        self.note_creation(caller, &linked);
        Ok(self.entry_attributes(&linked))
    }

    /// Errors: `ESTALE` if the file was linked and then unlinked. Its writer expects a change to reach the target.
    pub(super) fn check_not_moved_by_link(&self, node: &Node) -> Result<()> {
        let creation = || self.records.value::<CreationRecord>(Kind::Creation, node.inode.0);
        if node.link() == Link::Unlinked && creation().is_some_and(|creation| creation.is_linked) {
            tracing::warn!(path = %node.path(), "a change to a removed file cannot reach the copy that link has made");
            return Err(Errno::ESTALE);
        }
        Ok(())
    }

    /// Records the process that has created a file, unless the mount cannot see it.
    pub(super) fn note_creation(&self, caller: Caller, node: &Node) {
        let process = self.processes.status(caller).process;
        if process == 0 {
            return;
        }
        let mut inodes = self.created_inodes.lock();
        inodes.insert(node.inode.0);
        let oldest = if inodes.len() > CREATIONS_MAX { inodes.pop_first() } else { None };
        let record = CreationRecord { process, ..CreationRecord::default() };
        let added = recovery::Change::put(Kind::Creation, node.inode.0, &record);
        let removed = oldest.map(|inode| recovery::Change::delete(Kind::Creation, inode));
        self.records.write(std::iter::once(added).chain(removed));
    }

    /// Commits the changes of a file, including those in mappings, and returns its entry.
    async fn committed_entry(&self, caller: Caller, node: &Node) -> Result<Arc<Entry>> {
        if node.state.lock().writers > 0 {
            self.kernel.invalidate_pages(node.id).await.ok();
        }
        self.commit_as_writer(node, &mut *node.content.write().await).await?;
        self.locate_entry(&self.client(caller), node).await
    }

    /// Creates `path` with the content of `source`, unless an earlier attempt at this request has done so.
    ///
    /// It uploads the content, because few stores can make a copy conditional on the absence of its target.
    async fn copy_once(
        &self,
        caller: Caller,
        source: &Entry,
        path: &GfsPath,
        fence: Option<SessionId>,
        creation: &mut CreationRecord,
    ) -> files::Result<Entry> {
        let fs = self.client(caller);
        let files = fs.files();
        if creation.link_request == caller.request
            && let Some(draft) = FileId::from_wire(creation.link_draft)
            && files.was_committed(path, draft).await?
        {
            return files.entry(path).await;
        }
        let status = &source.status;
        let _memory = self.budget.copies.reserve(2 * status.length.min(CHUNK_BYTES)).await;
        let mut draft = begin_copy(&files, source, path).await?;
        self.hold_if_write_only(&fs, source).await;
        let mut reader = fs.open_pinned(status.clone())?;
        while let Some(chunk) = reader.next_chunk().await? {
            draft.write(&chunk).await?;
        }
        if let Some(session) = fence {
            draft.fence(session);
        }
        creation.link_request = caller.request;
        creation.link_draft = draft.file().to_wire();
        self.records.write([recovery::Change::put(Kind::Creation, source.inode.0, &*creation)]);
        let xattrs = status.xattr.iter().filter(|(name, _)| name.starts_with(xattr::NAMESPACE));
        let xattrs = xattrs.map(|(name, value)| (name.clone(), Some(value.clone()))).collect();
        Box::pin(draft.commit(Commit { modified: Some(status.modified), xattrs, etag: None })).await
    }
}

/// Starts an exclusive draft that admits nobody whom `source` does not.
async fn begin_copy(files: &Files, source: &Entry, path: &GfsPath) -> files::Result<Draft> {
    let with_mode = |mode| {
        let write = WriteOptions { mode, recursive: false, ..WriteOptions::default() };
        Begin { write, condition: Condition::Absent, ..Begin::default() }
    };
    let mode = source.status.mode;
    // The set-id bits follow once the owner and the group are right.
    let draft = files.begin(path, with_mode(Mode::new(mode.bits() & 0o777))).await?;
    let new = draft.entry();
    let ignores_group = mode.group() == mode.other() && source.acl.is_empty();
    if new.acl == source.acl && (new.status.group == source.status.group || ignores_group) {
        return Ok(draft);
    }
    draft.abort().await?;
    // Concurrent readers of a public file must not be refused meanwhile.
    let public = if source.acl.is_empty() { u16::from(mode.group() & mode.other()) } else { 0 };
    files.begin(path, with_mode(Mode::new((mode.bits() & 0o700) | (public << 3) | public))).await
}

/// Gives `copy` the owner, group, ACL and mode of `source`. Usually it has them already.
async fn copy_rights(files: &Files, source: &Entry, mut copy: Entry) -> files::Result<Entry> {
    let wanted = &source.status;
    let path = copy.status.path.clone();
    let owner = (wanted.owner != copy.status.owner).then(|| wanted.owner.clone());
    let group = (wanted.group != copy.status.group).then(|| wanted.group.clone());
    if owner.is_some() || group.is_some() {
        copy = files.change(&path, Change { owner, group, ..Change::default() }).await?;
    }
    if copy.acl != source.acl {
        let change = AclChange::new(AclAction::Set, source.acl.entries(AclScope::Access, wanted.mode));
        copy = files.change_acl(&path, &change).await?;
    }
    if copy.status.mode != wanted.mode {
        copy = files.change(&path, Change { mode: Some(wanted.mode), ..Change::default() }).await?;
    }
    Ok(copy)
}
