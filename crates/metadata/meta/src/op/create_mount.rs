//! Mounts an under store as a directory of `/`.

use crate::access::Requested;
use crate::effect::{Done, Effect};
use crate::entry::CreateMount;
use crate::key::mount_key;
use crate::record::{Directory, Mount, Node};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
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
    let id = MountId(step.log_index.0);
    let mount = Mount::new(id, path.clone(), &op.spec, step.wall);
    if let Some(other) = step.overlapping_mount(&mount) {
        let (new, old) = (&op.spec.uri, &other.uri);
        let reason = format!(
            "cannot mount {new} at {path}: {} already mounts {old}, and the two overlap; choose another prefix",
            other.path
        );
        return Err(Reject::Refused(reason).into());
    }
    let root = resolved.last();
    step.check_covered(root.mount, &resolved.missing_key(), &path)?;

    let directory = Directory { persisted: true, mount: Some(id), ..Directory::default() };
    step.create_path(&resolved, mode, Requested::without_acl(mode), Node::Directory(directory))?;
    step.txn.put(Family::Mounts, mount_key(id), &mount);
    step.effects.push(Effect::MountsChanged);
    Ok(Done::Mount(id))
}
