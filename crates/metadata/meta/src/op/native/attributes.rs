//! Changes attributes that are not written to the under store.

use crate::effect::Done;
use crate::entry::SetXattr;
use crate::extension::Headers;
use crate::native::{LoadedHeaders, NewTime, XattrMode};
use crate::op::set_xattr;
use crate::record::Inode;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use types::{ContainerId, GfsPath};

/// As in `utimensat`, any writer may set the current time, and only the owner may set another.
pub(super) fn set_times(
    step: &mut Step<'_, '_>,
    path: &GfsPath,
    modified: Option<NewTime>,
    accessed: Option<NewTime>,
) -> Outcome {
    let resolved = step.walk(path)?;
    let target = resolved.found(path)?;
    resolved.check_writable()?;
    if [modified, accessed].iter().flatten().any(|time| *time != NewTime::Now) {
        step.caller.check_owner("times", &target.inode, path)?;
    }
    step.check_writer(target)?;

    if modified.is_some() && step.has_store_times() {
        step.edit(target, Inode::detach_time)?;
    }
    let now = step.wall;
    let resolve = |time| if let NewTime::At(time) = time { time } else { now };
    step.edit_attributes(target, |inode| {
        let accessed = accessed.map(resolve).or(inode.extension().accessed).unwrap_or(inode.modified);
        inode.extend(|extension| extension.accessed = Some(accessed));
        inode.modified = modified.map_or(inode.modified, resolve);
    })?;
    Ok(Done::Inode(target.inode.id))
}

pub(super) fn set_xattr(step: &mut Step<'_, '_>, op: &SetXattr, mode: XattrMode) -> Outcome {
    let resolved = step.walk(&op.path)?;
    let target = resolved.found(&op.path)?;
    step.check_writer(target)?;
    let (path, name) = (op.path.clone(), op.name.clone());
    match (mode, target.inode.xattrs.contains_key(&op.name)) {
        (XattrMode::Create, true) => Err(Reject::AttributeExists { path, name }.into()),
        (XattrMode::Replace, false) => Err(Reject::NoAttribute { path, name }.into()),
        (XattrMode::Any | XattrMode::Create | XattrMode::Replace, _) => set_xattr::apply(step, op),
    }
}

pub(super) fn record_headers(step: &mut Step<'_, '_>, container: ContainerId, headers: &Headers) -> Outcome {
    if let Some(file) = step.locate_container(container)? {
        step.edit(file.last(), |inode| inode.extend(|extension| extension.headers = Some(headers.clone())))?;
    }
    Ok(Done::Nothing)
}

pub(super) fn load_headers(step: &mut Step<'_, '_>, batch: &[LoadedHeaders]) -> Outcome {
    for LoadedHeaders { container, modified, headers } in batch {
        let Some(resolved) = step.locate_container(*container)? else { continue };
        let file = resolved.last();
        if file.inode.modified == *modified && file.inode.extension().headers.is_none() {
            step.edit(file, |inode| inode.extend(|extension| extension.headers = Some(headers.clone())))?;
        }
    }
    Ok(Done::Nothing)
}
