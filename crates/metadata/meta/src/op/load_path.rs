//! Inserts one path found in the under store, with its ancestors.

use crate::effect::Done;
use crate::entry::LoadPath;
use crate::index::trim_slash;
use crate::op::load_page::Loader;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::walk::OpError;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &LoadPath) -> Outcome {
    let resolved = step.walk_unchecked(&op.path)?;
    let stale = || OpError::from(Reject::Stale(format!("{} changed during the under-store lookup", op.path)));
    let key = if resolved.missing.is_empty() { resolved.last().key.clone() } else { resolved.missing_key() };
    if resolved.mount.id != op.mount || trim_slash(&key) != trim_slash(&op.key) {
        return Err(stale());
    }
    let levels = op.path.below(&resolved.mount.path).unwrap_or_default().split('/').filter(|name| !name.is_empty());
    if !levels.eq(op.chain.iter().map(|found| found.name.as_str())) {
        let reason = format!("the under-store lookup result does not match {}; this is a bug in the leader", op.path);
        return Err(Reject::Invalid(reason).into());
    }
    if resolved.missing.is_empty() {
        return Ok(Done::Inode(resolved.last().inode.id));
    }
    let ancestor = resolved.last();
    let removed_at = ancestor.inode.directory().map(|directory| directory.removed_at);
    if removed_at > Some(op.seen) || resolved.changed_since(op.seen) {
        return Err(stale());
    }
    step.check_covered(ancestor.mount, &key, &op.path)?;
    let new = &op.chain[op.chain.len() - resolved.missing.len()..];
    if let Some(file) = new.split_last().and_then(|(_, parents)| parents.iter().find(|found| !found.directory)) {
        return Err(Reject::Invalid(format!(
            "{} is a file in the under store, so {} cannot exist",
            file.name, op.path
        ))
        .into());
    }

    step.mark_persisted(&resolved.spots)?;
    let mut current = ancestor.clone();
    for found in new {
        let inode = Loader::new(step, &resolved, &current)?.new_inode(step, found)?;
        let created = step.link(&current, &found.name, inode);
        step.edit_directory(&current, |directory| directory.add_entries(1, found.directory))?;
        current = created;
    }
    let loaded = step.walk_unchecked(&op.path)?;
    step.date_directories(&loaded, new.last().and_then(|found| found.modified))?;
    step.date_new_names(&resolved, None)?;
    Ok(Done::Inode(current.inode.id))
}
