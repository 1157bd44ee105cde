//! Creates an incomplete file. Never overwrites an existing entry.

use crate::access::{Creation, Requested};
use crate::effect::Done;
use crate::entry::CreateFile;
use crate::key::incomplete_key;
use crate::record::{File, Node};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
use types::{Mode, WriteType};

/// The mode of implicitly created parent directories.
pub(super) const PARENT_MODE: Mode = Mode::new(0o755);

/// Extended attribute of an incomplete file whose writer does not know that the policy persists it. Such a writer
/// completes the file exactly like one that has switched automatic persistence off.
pub(super) const PERSIST_ON_CLOSE: &str = "persistOnClose";

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &CreateFile) -> Outcome {
    if op.block_bytes == 0 {
        return Err(Reject::BlockSize(op.block_bytes).into());
    }
    let resolved = step.walk(&op.path)?;
    step.check_new(&resolved, &op.path, op.recursive)?;
    let policy = || if step.has_ufs_safety() { resolved.effective_write_type() } else { resolved.write_type() };
    let write_type = op.write_type.filter(|_| !resolved.is_hidden()).unwrap_or_else(|| default_write_type(policy()));
    let file = File::incomplete(op.block_bytes, write_type, step.age);
    let follows_policy = op.write_type.is_none() && file.write_type == WriteType::AsyncThrough;
    let requested = Requested::new(op.mode, Creation::default());
    let created = step.create_path(&resolved, PARENT_MODE, requested, Node::File(file))?;
    if follows_policy && step.has_ufs_safety() {
        step.edit(&created, |inode| drop(inode.xattrs.insert(PERSIST_ON_CLOSE.to_owned(), Vec::new())))?;
    }
    Ok(Done::Inode(created.inode.id))
}

/// Also marks the file in the index of incomplete files, so that later leaders watch its write.
pub(crate) fn apply_official(step: &mut Step<'_, '_>, op: &CreateFile) -> Outcome {
    let done = apply(step, op)?;
    let container = step.walk(&op.path)?.last().inode.container;
    step.txn.put_raw(Family::Incomplete, incomplete_key(step.age, container), &[1]);
    Ok(done)
}

/// Returns the write type for a client that specifies none. Such a client writes only to the cache, regardless of the
/// directory's policy, so a write-through policy becomes an asynchronous persist.
fn default_write_type(policy: Option<WriteType>) -> WriteType {
    match policy {
        Some(WriteType::CacheThrough | WriteType::Through) => WriteType::AsyncThrough,
        Some(kind) => kind,
        None => WriteType::MustCache,
    }
}
