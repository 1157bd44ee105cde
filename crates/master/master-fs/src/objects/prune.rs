//! Removes the directories that existed only because of deleted keys. It deletes no key of a bucket.

use super::{ObjectKey, store_key};
use crate::FileSystem;
use crate::freshness::{Bound, PAGE_KEYS, just_before};
use master_shared::error::Error;
use master_ufs::stores::store_error;
use meta::{Caller, ObjectChange, Remove, Resolved, Status};
use std::collections::{BTreeMap, BTreeSet};
use types::{GfsPath, InodeId, Mode, MountId, Principal};

/// Maximum requests to a bucket. The directories that they do not cover are left to the next listing.
const LISTINGS_MAX: usize = 6;
/// A listing is this many times longer than the list of deleted keys, up to one page.
const LISTED_PER_DELETED: usize = 10;

/// A directory that may disappear.
struct Emptied {
    directory: Status,
    has_own_rights: bool,
}

impl FileSystem {
    /// Removes the emptied directories above the deleted keys, children first.
    pub(super) async fn prune(&self, principal: &Principal, deleted: &[&ObjectKey], mode: Mode) -> Result<(), Error> {
        let (mut changes, mut real) = (Vec::new(), Vec::new());
        let mut in_buckets = BTreeMap::<MountId, BTreeMap<String, InodeId>>::new();
        let emptied = self.emptied_directories(&self.caller(principal), deleted, mode).await?;
        for Emptied { directory, .. } in &emptied {
            let Status { spot, .. } = directory;
            if self.marker_store(directory).await?.is_some() {
                // Only a listing that can lag could say otherwise.
                if self.known_marker(spot.inode.id, Bound::ANY_AGE) != Some(true) {
                    in_buckets.entry(spot.mount).or_default().insert(spot.key.to_string(), spot.inode.id);
                }
            } else if spot.inode.is_in_store() {
                real.push(spot.path.clone());
            }
        }
        let mut gone = BTreeSet::new();
        for (mount, directories) in &in_buckets {
            match self.find_vacant(*mount, directories, PAGE_KEYS.min(LISTED_PER_DELETED * deleted.len())).await {
                Ok(vacant) => gone.extend(vacant),
                Err(error) => tracing::debug!(%mount, %error, "leaving emptied directories to the next listing"),
            }
        }
        for Emptied { directory, has_own_rights } in emptied.iter().filter(|it| !real.contains(&it.directory.spot.path))
        {
            let Status { spot, .. } = directory;
            let is_gone = !spot.inode.is_in_store() || gone.contains(&spot.inode.id);
            if is_gone && *has_own_rights && self.has_prefix_rights() {
                changes.push(ObjectChange::Forgotten { directory: spot.inode.id });
            } else if is_gone
                || spot.inode.extension().emptied
                || spot.inode.directory().is_some_and(|it| it.children > 0)
            {
                changes.push(ObjectChange::Emptied { directory: spot.inode.id, is_gone });
            }
        }
        self.change_objects(None, changes).await?;
        for path in real {
            let remove = Remove { path: path.clone(), recursive: false, goosefs_only: false };
            if let Err(error) = self.remove_path(principal, None, remove, false).await {
                tracing::debug!(%path, %error, "keeping the directory of a deleted object");
            }
        }
        Ok(())
    }

    /// Returns the directories that may disappear, deepest first: those whose only entries are other such directories.
    async fn emptied_directories(
        &self,
        caller: &Caller,
        deleted: &[&ObjectKey],
        mode: Mode,
    ) -> Result<Vec<Emptied>, Error> {
        let named: BTreeSet<&GfsPath> = deleted.iter().filter(|key| key.is_marker).map(|key| &key.path).collect();
        let parents = deleted.iter().filter(|key| !key.is_marker).filter_map(|key| key.path.parent());
        // Holds the number of emptied subdirectories of each directory.
        let mut pending: BTreeMap<(usize, GfsPath), u64> =
            parents.chain(named.iter().copied().cloned()).map(|path| ((path.depth(), path), 0)).collect();
        let mut emptied = Vec::new();
        while let Some(((depth, path), subdirectories)) = pending.pop_last() {
            let Ok(resolved) = self.handle.read(|read| meta::resolve(read, caller, &path)).await? else { continue };
            let last = resolved.last();
            if !resolved.missing.is_empty() {
                pending.entry((last.path.depth(), last.path.clone())).or_default();
                continue;
            }
            let is_empty = last.inode.directory().is_some_and(|it| it.children == subdirectories && it.mount.is_none());
            if !is_empty || must_stay(&resolved, mode) {
                continue;
            }
            let has_own_rights = !is_ordinary(caller, &resolved, mode);
            // Top-level directories are buckets.
            if !named.contains(&path) && (depth <= 1 || has_own_rights) {
                continue;
            }
            let parent = resolved.parent().path.clone();
            let is_removable = self.handle.read(|read| resolved.may_remove_object(read, caller, false)).await?;
            let directory = Status::of(resolved);
            let extension = directory.spot.inode.extension();
            if is_removable
                && extension.headers.is_none()
                && (extension.implicit || self.marker_store(&directory).await?.is_some())
            {
                *pending.entry((depth - 1, parent)).or_default() += 1;
                emptied.push(Emptied { directory, has_own_rights });
            }
        }
        Ok(emptied)
    }

    /// Returns those of the directories, which are given by key, in which a bucket has no key.
    async fn find_vacant(
        &self,
        mount: MountId,
        directories: &BTreeMap<String, InodeId>,
        limit: usize,
    ) -> Result<Vec<InodeId>, Error> {
        let (Some((first, _)), Some((last, _))) = (directories.first_key_value(), directories.last_key_value()) else {
            return Ok(Vec::new());
        };
        let mut ancestors = first.rmatch_indices('/').map(|(slash, _)| &first[..=slash]);
        let top = store_key(ancestors.find(|ancestor| last.starts_with(ancestor)).unwrap_or_default())?;
        let (store, mut open) = (self.stores.get(mount)?, Vec::from_iter(directories));
        let (mut vacant, mut after) = (Vec::new(), String::new());
        for _ in 0..LISTINGS_MAX {
            let Some((first, _)) = open.first() else { break };
            after = after.max(just_before(first));
            let mut page = store.list_versions(&top, Some(&after), limit).await.map_err(store_error)?;
            after = page.objects.last().map_or(after, |last| last.key.clone());
            self.stores.drop_deleted(mount, &mut page.objects).await?;
            open.retain(|(key, inode)| {
                let next = page.objects.get(page.objects.partition_point(|object| object.key < **key));
                if next.is_some_and(|next| next.key.starts_with(*key)) {
                    return false;
                }
                let is_passed = !page.more || (after > **key && !after.starts_with(*key));
                vacant.extend(is_passed.then_some(**inode));
                !is_passed
            });
        }
        Ok(vacant)
    }
}

/// Returns whether a directory has no rights of its own, on which the permissions of later objects would depend.
fn is_ordinary(caller: &Caller, directory: &Resolved, mode: Mode) -> bool {
    let (own, above) = (&directory.last().inode, &directory.parent().inode);
    let has_usual_group = own.group == above.group || caller.groups.first() == Some(&own.group);
    own.access().has_inherited_permissions(&above.access(), mode)
        && ((&own.owner, &own.group) == (&above.owner, &above.group)
            || (own.extension().implicit && own.owner == caller.user && has_usual_group))
}

/// Returns whether a directory of a file system is private or has an ACL of its own. Removing it would end those
/// rights, so it only loses its marker.
pub(super) fn must_stay(directory: &Resolved, mode: Mode) -> bool {
    let own = directory.last().inode.access();
    let above = directory.parent().inode.access();
    directory.mount.has_modes()
        && !own.has_inherited_permissions(&above, mode)
        && (!own.acl.is_empty() || own.is_more_private_than(&above.of_loaded_child(true)))
}
