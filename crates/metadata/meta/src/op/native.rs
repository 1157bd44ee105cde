//! Applies the entries of the native file-system service.

mod abort;
mod append;
mod attributes;
mod begin;
mod commit;
mod objects;
mod patch;
pub(super) mod placeholder;
mod symlink;

use crate::access::Creation;
use crate::capabilities;
use crate::effect::Done;
use crate::native::{Condition, Draft, NativeOp};
use crate::op::rename::{self, Existing};
use crate::op::{create_directory, set_attribute};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::system::{SystemDirectory, hidden_name};
use crate::walk::{OpError, Resolved, ResolvedInode};
use types::{ContainerId, GfsPath};

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &NativeOp) -> Outcome {
    match op {
        NativeOp::Begin(op) => begin::apply(step, op, Creation::default()),
        NativeOp::BeginWith(op, creation) => begin::apply(step, op, *creation),
        NativeOp::CreateDirectoryWith(op, creation) => create_directory::apply_with(step, op, *creation),
        NativeOp::CreatePrefix(op, creation) => create_directory::apply_prefix(step, op, *creation),
        NativeOp::SetAcl(op) => set_attribute::set_acl(step, op),
        NativeOp::Seal(container, completion) => commit::seal(step, *container, completion),
        NativeOp::Commit(container, completion) => commit::apply(step, *container, completion),
        NativeOp::Abort(container) => abort::apply(step, *container),
        NativeOp::Settle(intent, found) => abort::settle(step, *intent, found.as_ref()),
        NativeOp::Discard(containers) => abort::discard(step, containers),
        NativeOp::Replace(op) => rename::apply(step, op, Existing::Replace),
        NativeOp::RemovePlaceholder(path, container) => placeholder::remove(step, path, *container),
        NativeOp::ChangeObjects(changes) => objects::apply(step, changes),
        NativeOp::Symlink { path, target } => symlink::apply(step, path, target),
        NativeOp::SetTimes { path, modified, accessed } => attributes::set_times(step, path, *modified, *accessed),
        NativeOp::SetXattr(op, mode) => attributes::set_xattr(step, op, *mode),
        NativeOp::LoadHeaders(batch) => attributes::load_headers(step, batch),
        NativeOp::RecordHeaders(container, headers) => attributes::record_headers(step, *container, headers),
        NativeOp::CreateStaging => Ok(Done::Inode(step.system_directory(SystemDirectory::Staging)?.inode.id)),
        NativeOp::BeginAppend(op) => append::begin(step, op),
        NativeOp::BeginPatch(op) => patch::begin(step, op),
        NativeOp::BeginEdit(op) => patch::begin_edit(step, op),
        NativeOp::RecordStoreDirectory(mount, identity) => capabilities::record_directory(step, *mount, *identity),
        NativeOp::SettleInDoubt(intent, found) => abort::settle_in_doubt(step, *intent, found),
    }
}

/// A draft and its hidden inode.
struct OpenDraft {
    hidden: Resolved,
    draft: Draft,
}

impl OpenDraft {
    /// Finds the caller's draft. Returns `None` if it has been committed or discarded.
    fn find(step: &Step<'_, '_>, container: ContainerId) -> Result<Option<OpenDraft>, OpError> {
        let Some(hidden) = step.locate_container(container)? else { return Ok(None) };
        let Some(draft) = hidden.last().inode.extension().draft.clone() else { return Ok(None) };
        step.caller.check_owner("content", &hidden.last().inode, &hidden.last().path)?;
        Ok(Some(OpenDraft { hidden, draft: *draft }))
    }

    fn resolved(&self) -> &ResolvedInode {
        self.hidden.last()
    }

    fn is_uploaded(&self) -> bool {
        self.resolved().inode.file().is_some_and(|file| file.closed.is_some())
    }
}

/// Resolves `path`, and checks that the caller may give it a new generation now.
fn check_target(
    step: &Step<'_, '_>,
    path: &GfsPath,
    condition: Condition,
    recursive: bool,
) -> Result<Resolved, OpError> {
    let target = step.walk(path)?;
    let Ok(existing) = target.found(path) else {
        if let Condition::Generation(_) = condition {
            return Err(Reject::ConditionFailed(path.clone()).into());
        }
        step.check_new(&target, path, recursive)?;
        return Ok(target);
    };
    step.check_settled(&target, path)?;
    if condition == Condition::Absent {
        return Err(Reject::AlreadyExists(path.clone()).into());
    }
    let file = existing.inode.file().ok_or_else(|| Reject::IsDirectory(path.clone()))?;
    target.check_writable()?;
    step.check_writer(existing)?;
    if matches!(condition, Condition::Generation(expected) if expected != existing.inode.container) {
        return Err(Reject::ConditionFailed(path.clone()).into());
    }
    if existing.inode.extension().symlink.is_some() {
        return Err(Reject::IsSymlink(path.clone()).into());
    }
    if !file.complete {
        return Err(Reject::Incomplete(path.clone()).into());
    }
    Ok(target)
}
