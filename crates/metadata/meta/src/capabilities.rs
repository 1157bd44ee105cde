//! The capabilities of a store, as recorded with its mount. See `design/under-stores.md`.

use crate::effect::Done;
use crate::entry::LEVEL_STORES;
use crate::key::mount_key;
use crate::op::NOTHING;
use crate::record::Mount;
use crate::step::{Outcome, Step};
use crate::store::Family;
use serde::{Deserialize, Serialize};
use types::{MountId, Quirks};

/// The properties of a store that all servers must agree on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoreCapabilities {
    /// The store keeps owners and modes of its own.
    pub has_modes: bool,
    /// The store is a service, not a directory of the host.
    pub is_remote: bool,
    /// The quirks that the store's responses have revealed, beyond those of its provider.
    pub quirks: Quirks,
    /// Counts the updates of the mount's settings, each of which may have selected another server.
    pub revision: u32,
}

/// Adds to the capabilities of a mount. Does nothing if the mount is gone or has another revision.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecordCapabilities {
    pub mount: MountId,
    pub capabilities: StoreCapabilities,
}

impl Mount {
    /// Returns the recorded capabilities. Without a record, as below [`LEVEL_STORES`], they are those that released
    /// masters assume, so that their entries replay alike. New kinds of store need no change here.
    pub fn store_capabilities(&self) -> StoreCapabilities {
        self.capabilities.unwrap_or_else(|| {
            let is_any = |starts: &[&str]| starts.iter().any(|start| self.uri.starts_with(start));
            StoreCapabilities {
                has_modes: is_any(&["/", "file://", "hdfs://", "ofs://"]),
                is_remote: !is_any(&["/", "file://", "mem://"]),
                quirks: Quirks::NONE,
                revision: 0,
            }
        })
    }

    /// Forgets the quirks after a change of the settings, at feature level `level`.
    pub(crate) fn forget_quirks(&mut self, level: u32) {
        if level >= LEVEL_STORES {
            let known = self.store_capabilities();
            let revision = known.revision.wrapping_add(1);
            self.capabilities = Some(StoreCapabilities { quirks: Quirks::NONE, revision, ..known });
        }
    }
}

/// Has no effect on open stores: the leader's has these capabilities already.
pub(crate) fn apply(step: &mut Step<'_, '_>, op: &RecordCapabilities) -> Outcome {
    step.caller.check_superuser("record the capabilities of a store")?;
    let Some(mount) = step.index.mounts.get(&op.mount) else { return NOTHING };
    let known = mount.store_capabilities();
    if known.revision != op.capabilities.revision {
        return NOTHING;
    }
    let capabilities = StoreCapabilities { quirks: known.quirks.union(op.capabilities.quirks), ..op.capabilities };
    let mount = Mount { capabilities: Some(capabilities), ..mount.clone() };
    step.txn.put(Family::Mounts, mount_key(mount.id), &mount);
    Ok(Done::Mount(mount.id))
}

/// Records the identity of a local store's directory in the root of its mount. Does nothing if the mount is gone.
pub(crate) fn record_directory(step: &mut Step<'_, '_>, mount: MountId, identity: u64) -> Outcome {
    step.caller.check_superuser("record the directory of a store")?;
    let Some(mount) = step.index.mounts.get(&mount) else { return NOTHING };
    let resolved = step.walk_unchecked(&mount.path)?;
    let root = resolved.found(&mount.path)?;
    step.edit(root, |inode| inode.extend(|extension| extension.store_directory = Some(identity)))?;
    NOTHING
}
