//! Keeps a listing from bringing back the names that were deleted or renamed after it was requested.

use super::Core;
use master_shared::error::Error;
use meta::{Applied, Effect, FreshnessOp, Op, Reject};
use types::{LogIndex, Monotonic};

impl Core {
    /// Records the under-store changes and renames of an applied entry. This must run before the entry is published,
    /// so that no reader sees a closed intent that is not on record.
    pub(super) fn record_store_changes(&self, index: LogIndex, applied: &Applied, now: Monotonic) {
        for effect in &applied.effects {
            if let Effect::StoreChanged { mount, key, is_vacated } = effect {
                self.shared.store_changes.lock().record(*mount, key, *is_vacated, index, now);
            } else if let Effect::ObjectDeleted { mount, key } = effect {
                self.shared.store_changes.lock().record_delete(*mount, key, index, now);
            } else if let Effect::Renamed { from, to } = effect {
                self.shared.renames.lock().record(index, from.clone(), to.clone());
            }
        }
    }

    /// Removes the names that changed in the store after the listing from a load that is about to be proposed.
    ///
    /// The entries ahead of it can remove an object's name only by closing an intent that is open already, so the
    /// applied state is enough to decide.
    pub(super) fn drop_stale_names(&self, op: &mut Op) -> Result<(), Error> {
        let Op::Freshness(FreshnessOp::LoadRange(range)) = op else { return Ok(()) };
        let (changes, mount, seen) = (self.shared.store_changes.lock(), range.mount, range.seen);
        let root = self.namespace.mounts().get(&mount).filter(|_| changes.covers_since(seen));
        let root =
            &root.ok_or_else(|| Reject::Stale("the store has changed too much since it was listed".to_owned()))?.path;
        let is_stale = |key: &str| {
            changes.has_changed(mount, key, seen) || (!key.is_empty() && self.namespace.covering(mount, key).is_some())
        };
        range.directories.retain_mut(|names| {
            let Some(key) = names.directory.below(root).filter(|key| !is_stale(key)) else { return false };
            let slash = if key.is_empty() { "" } else { "/" };
            names.items.retain(|item| {
                let key = format!("{key}{slash}{}", item.name);
                !is_stale(&key) && (item.directory || !changes.was_deleted(mount, &key, seen))
            });
            true
        });
        Ok(())
    }
}
