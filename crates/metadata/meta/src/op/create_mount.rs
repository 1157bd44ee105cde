//! Mounts an under store as a directory of `/`.

use crate::access::Requested;
use crate::effect::{Done, Effect};
use crate::entry::CreateMount;
use crate::key::mount_key;
use crate::record::{Directory, Mount, Node};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
use crate::store_overlap::overlap;
use types::{GfsPath, Mode, MountId};

pub(crate) const PUBLIC: Mode = Mode::new(0o755);
pub(crate) const PRIVATE: Mode = Mode::new(0o750);

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &CreateMount, mode: Mode) -> Outcome {
    step.caller.check_superuser("create a namespace")?;
    let path = GfsPath::root().join(&op.name)?;
    let resolved = step.walk(&path)?;
    if resolved.missing.is_empty() {
        return Err(Reject::AlreadyExists(path).into());
    }
    if let Some(other) = step.index.mounts.values().find(|other| overlap(&other.uri, &op.spec.uri)) {
        let (new, old) = (&op.spec.uri, &other.uri);
        let reason = format!(
            "cannot mount {new} at {path}: {} already mounts {old}, and the two overlap; choose another prefix",
            other.path
        );
        return Err(Reject::Refused(reason).into());
    }
    let root = resolved.last();
    step.check_covered(root.mount, &resolved.missing_key(), &path)?;

    let id = MountId(step.log_index.0);
    let directory = Directory { persisted: true, mount: Some(id), ..Directory::default() };
    step.create_path(&resolved, mode, Requested::without_acl(mode), Node::Directory(directory))?;
    step.txn.put(Family::Mounts, mount_key(id), &Mount::new(id, path, &op.spec, step.wall));
    step.effects.push(Effect::MountsChanged);
    Ok(Done::Mount(id))
}
