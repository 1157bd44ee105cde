//! Starts a new generation of a path as a hidden draft.

use super::{check_target, hidden_name};
use crate::access::{Access, Creation, Requested};
use crate::effect::Done;
use crate::native::{BeginGeneration, Condition, Draft, Placement};
use crate::objects::TAGS_HEADER;
use crate::record::{File, Inode, Node};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::system::SystemDirectory;
use crate::walk::Resolved;
use types::{Mode, PersistenceState, WriteType};

pub(super) fn apply(step: &mut Step<'_, '_>, op: &BeginGeneration, creation: Creation) -> Outcome {
    let BeginGeneration { file: new, condition, headers } = op;
    if new.block_bytes == 0 {
        return Err(Reject::BlockSize(0).into());
    }
    let target = check_target(step, &new.path, *condition, new.recursive)?;
    let existing = target.missing.is_empty().then(|| &*target.last().inode);
    let old_file = existing.and_then(|old| old.file());
    let draft = Draft {
        placement: Placement { path: new.path.clone(), mount: target.mount.id, key: target.missing_key().to_string() },
        recursive: new.recursive,
        condition: *condition,
        // A file that awaits its upload sets neither of these. The leader chooses the condition after the seal.
        if_absent: *condition != Condition::Any && !old_file.is_some_and(is_stored),
        replaces: old_file.and_then(|old| old.fingerprint.clone()).filter(|_| *condition != Condition::Any),
        owner: existing.map_or(&step.caller.user, |old| &old.owner).clone(),
        sealed: None,
    };
    let file = File::incomplete(new.block_bytes, write_type(&target, old_file, new.write_type), step.age);

    // A draft is an ordinary inode, so block reports, audits and backups need no second kind of owner.
    let drafts = step.system_directory(SystemDirectory::Drafts)?;
    let requested = Requested::new(new.mode, creation);
    let mut inode = step.new_inode(&target.last().inode, requested, Node::File(file))?;
    if let Some(directory) = step.returning(&target, target.missing_parents())?.access {
        inode.set_access(directory.of_created_child(step.caller, requested, false));
    }
    if let Some(old) = existing {
        inode.set_access(Access { owner: step.caller.user.clone(), mode: mode_after_write(step, old), ..old.access() });
    }
    inode.extend(|extension| {
        extension.draft = Some(Box::new(draft));
        let mut headers = headers.clone().or_else(|| existing?.extension().headers.clone()).unwrap_or_default();
        // A file system keeps no tags.
        headers.retain(|name, _| name != TAGS_HEADER || !target.mount.has_modes());
        extension.headers = Some(headers);
    });
    step.edit_directory(&drafts, |drafts| drafts.add_entries(1, false))?;
    Ok(Done::Inode(step.link(&drafts, &hidden_name(inode.container), inode).inode.id))
}

/// Chooses the draft's write type. A file that is persisted, or is to be persisted, is replaced in the under store too.
/// Otherwise other programs would keep reading the old object, and it would reappear if the cached generation were
/// lost.
fn write_type(target: &Resolved, old: Option<&File>, requested: Option<WriteType>) -> WriteType {
    if target.is_hidden() {
        return WriteType::MustCache;
    }
    let preferred = requested.or_else(|| target.effective_write_type());
    preferred
        .filter(|preferred| preferred.is_through() || !old.is_some_and(is_stored))
        .unwrap_or(WriteType::CacheThrough)
}

fn is_stored(file: &File) -> bool {
    matches!(file.persistence, PersistenceState::Persisted | PersistenceState::ToBePersisted)
}

/// Returns the file's mode after a write by the caller. A write by another user clears the setuid and setgid bits.
fn mode_after_write(step: &Step<'_, '_>, file: &Inode) -> Mode {
    if step.caller.superuser || step.caller.user == file.owner {
        file.mode
    } else {
        Mode::new(file.mode.bits() & 0o1777)
    }
}
