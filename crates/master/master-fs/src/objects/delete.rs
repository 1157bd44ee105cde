//! Deletes objects and markers by key, as S3 does: whichever version is there, and no other key.
//!
//! Such a delete does not depend on what the namespace knows. The keys of a bucket therefore go to the store in one
//! request, without lookups, and one log entry records the result. All other keys are removed one by one.

use super::{ObjectKey, if_present};
use crate::freshness::Reconciler;
use crate::{FileSystem, Freshness, POLL_INTERVAL, check_changeable, store_keys};
use futures::{StreamExt, stream};
use master_shared::error::Error;
use master_ufs::stores::store_error;
use meta::{Caller, Mount, ObjectChange, Reject, Remove, ReservedKeys, Resolved};
use std::collections::BTreeMap;
use std::sync::Arc;
use types::{GfsPath, Mode, MountId, OperationId, Principal};
use ufs::{Key, ObjectVersion, UnderStore};

const CONCURRENT_REMOVALS: usize = 32;

/// The keys that one bulk request deletes.
struct Bulk {
    mount: Arc<Mount>,
    store: Arc<dyn UnderStore>,
    reserved: ReservedKeys,
    items: Vec<Item>,
}

struct Item {
    /// The position of the key in the request.
    number: usize,
    key: Key,
    /// The known part of the key's path.
    resolved: Resolved,
}

impl FileSystem {
    /// Deletes each key that the caller may delete, and then the directories that existed only for those keys. Returns
    /// one outcome for each key. Fails as a whole if a retry of the whole call may succeed.
    ///
    /// Not cancel-safe: the namespace would keep the names of deleted objects until it rechecks them.
    pub async fn delete_objects(
        &self,
        principal: &Principal,
        operation: OperationId,
        keys: &[ObjectKey],
        directory_mode: Mode,
    ) -> Result<Vec<Result<(), Error>>, Error> {
        self.handle.admit_change()?;
        self.check_objects().await?;
        let has_run = self.has_run(Some(operation)).await?;
        let caller = self.caller(principal);
        let (bulks, mut singles) = self.plan_deletes(&caller, keys).await?;
        singles.retain(|_| !has_run);
        let (mut outcomes, mut changes) = (vec![Ok(()); keys.len()], Vec::new());
        for bulk in bulks.iter().filter(|_| !has_run) {
            let deleted = match self.delete_in_store(bulk).await {
                Ok(deleted) => deleted,
                Err(error) => return self.change_objects(None, changes).await.and(Err(error)),
            };
            for (item, outcome) in bulk.items.iter().zip(deleted) {
                if outcome.is_ok() {
                    changes.extend(self.record_delete(&caller, &keys[item.number], &item.resolved));
                }
                outcomes[item.number] = outcome;
            }
        }
        // A repetition of the call must not delete what was written since, and must not skip what is not done.
        let is_done = singles.is_empty() && outcomes.iter().all(Result::is_ok);
        self.change_objects(is_done.then_some(operation), changes).await?;
        for bulk in &bulks {
            let files = bulk.items.iter().filter(|item| outcomes[item.number].is_ok() && !item.key.is_dir());
            self.recheck_rewritten(&bulk.mount, files.map(|item| (&keys[item.number].path, &item.key)).collect())
                .await?;
        }

        // A directory is removed only after its entries, so markers come last, and the deepest of them first.
        let (mut markers, files): (Vec<usize>, Vec<usize>) = singles.into_iter().partition(|it| keys[*it].is_marker);
        markers.sort_by(|a, b| keys[*b].path.cmp(&keys[*a].path));
        for (numbers, concurrency) in [(files, CONCURRENT_REMOVALS), (markers, 1)] {
            let step = |number: usize| operation.of_item(u32::try_from(number + 1).expect("a request has few keys"));
            let removals: Vec<_> =
                numbers.iter().map(|it| self.delete_single(principal, step(*it), &keys[*it], directory_mode)).collect();
            let results: Vec<_> = stream::iter(removals).buffered(concurrency).collect().await;
            numbers.into_iter().zip(results).for_each(|(number, result)| outcomes[number] = result);
        }
        let deleted: Vec<_> = keys.iter().zip(&outcomes).filter(|(_, it)| it.is_ok()).map(|(key, _)| key).collect();
        self.prune(principal, &deleted, directory_mode).await?;
        let is_retried = |error: &&Error| error.is_master_failure() || (keys.len() == 1 && !error.is_final());
        match outcomes.iter().filter_map(|outcome| outcome.as_ref().err()).find(is_retried) {
            Some(error) => Err(error.clone()),
            None => Ok(outcomes),
        }
    }

    /// Groups the keys that a bucket can delete at once, and returns the positions of the others. Those include the
    /// keys that the caller may not delete, whose outcome depends on whether they exist.
    async fn plan_deletes(&self, caller: &Caller, keys: &[ObjectKey]) -> Result<(Vec<Bulk>, Vec<usize>), Error> {
        let (mut bulks, mut singles) = (BTreeMap::<MountId, Option<Bulk>>::new(), Vec::new());
        let mut since_yield = 0;
        for (number, key) in keys.iter().enumerate() {
            self.shared().yield_queue.yield_after(1, &mut since_yield).await;
            let item = self.handle.read(|read| bulk_item(read, caller, number, key)).await?;
            let Some(item) = item.filter(|it| self.check_unprotected(caller, &it.resolved.mount, &key.path).is_ok())
            else {
                singles.push(number);
                continue;
            };
            let mount = item.resolved.mount.clone();
            let bulk = match bulks.remove(&mount.id) {
                Some(bulk) => bulk,
                None => {
                    let reserved = self.reserved_keys(mount.id).await?;
                    self.bucket(&mount).await?.map(|store| Bulk {
                        mount: mount.clone(),
                        store,
                        reserved,
                        items: Vec::new(),
                    })
                }
            };
            match bulks.entry(mount.id).or_insert(bulk) {
                // The removal of a single file waits for the operation that has reserved its key.
                Some(bulk) if key.is_marker || !bulk.reserved.covers(item.key.as_str()) => bulk.items.push(item),
                Some(_) | None => singles.push(number),
            }
        }
        Ok((bulks.into_values().flatten().collect(), singles))
    }

    async fn delete_in_store(&self, bulk: &Bulk) -> Result<Vec<Result<(), Error>>, Error> {
        let any_version = |item: &Item| ObjectVersion {
            key: item.key.to_string(),
            length: 0,
            mtime_ns: None,
            fingerprint: None,
            version_id: None,
        };
        let objects: Vec<ObjectVersion> = bulk.items.iter().map(any_version).collect();
        self.stores.check_lease()?;
        match self.shared().while_leading(bulk.store.delete_versions(&objects)).await?.map_err(store_error) {
            Ok(results) => {
                Ok(results.into_iter().map(|it| it.map(drop).map_err(|it| store_error(it).into())).collect())
            }
            Err(error) if error.is_transient() => Err(error.into()),
            Err(error) => Ok(vec![Err(error.into()); objects.len()]),
        }
    }

    /// Updates the leader's memory after the store has deleted a key, and returns the changes to journal.
    fn record_delete(&self, caller: &Caller, key: &ObjectKey, resolved: &Resolved) -> Vec<ObjectChange> {
        let (path, last) = (key.path.clone(), &resolved.last().inode);
        let known = resolved.found(&path).ok().filter(|entry| entry.path == path).map(|entry| &entry.inode);
        if !key.is_marker {
            let directory = if known.is_some() { resolved.last().parent } else { last.id };
            if known.is_some() || resolved.missing.len() == 1 {
                self.checks.replace_omitted(directory, |position| position == path.file_name(), BTreeMap::new());
            }
            return vec![ObjectChange::Deleted { generation: known.map(|file| file.container), path }];
        }
        let unmarked = known.filter(|inode| inode.is_directory()).map(|directory| {
            self.record_marker(directory.id, false);
            // The caller's own directory is treated as if the caller's write had implied it.
            let is_own = directory.owner == caller.user && directory.owner != resolved.parent().inode.owner;
            ObjectChange::Unmarked { directory: directory.id, is_implicit: is_own || !directory.is_in_store() }
        });
        [ObjectChange::MarkerDeleted { path }].into_iter().chain(unmarked).collect()
    }

    /// Looks up the deleted keys that a concurrent write has given a file. The store may have taken the write first.
    async fn recheck_rewritten(&self, mount: &Arc<Mount>, mut files: Vec<(&GfsPath, &Key)>) -> Result<(), Error> {
        let reconciler = Reconciler::new(self.clone(), mount.clone());
        let deadline = self.shared().clock.monotonic() + self.shared().config.intent_wait;
        let mut rewritten = Vec::new();
        loop {
            let reserved = self.reserved_keys(mount.id).await?;
            let settled: Vec<_> = files.extract_if(.., |(_, key)| !reserved.covers(key.as_str())).collect();
            for (path, _) in settled {
                let is_stored_file = |it: meta::Status| !it.spot.inode.is_directory() && it.spot.inode.is_in_store();
                rewritten.extend(reconciler.status(path).await?.is_some_and(is_stored_file).then(|| path.clone()));
            }
            if files.is_empty() || self.shared().clock.monotonic() >= deadline {
                break;
            }
            self.handle.pause(POLL_INTERVAL).await?;
        }
        if let Err(error) = reconciler.refresh(rewritten).await {
            tracing::debug!(mount = %mount.id, %error, "cannot recheck files that were written during their delete");
        }
        Ok(())
    }

    async fn delete_single(
        &self,
        principal: &Principal,
        operation: OperationId,
        key: &ObjectKey,
        directory_mode: Mode,
    ) -> Result<(), Error> {
        // Cached metadata is trusted only if it shows that there is something to delete. The removal then finds the
        // current version itself.
        let found = match self.object(principal, key, Freshness::Never).await? {
            Some(known) => Some(known),
            None => self.object(principal, key, Freshness::Always).await?,
        };
        let Some(status) = found else { return Ok(()) };
        if !key.is_marker && !status.is_stand_in() {
            let remove = Remove { path: key.path.clone(), recursive: false, goosefs_only: false };
            return if_present(self.remove_path(principal, Some(operation), remove, false).await).map(drop);
        }
        if key.is_marker && self.marker_object(&status, Freshness::Always, false).await?.is_none() {
            return Ok(());
        }
        if key.is_marker && self.marker_store(&status).await?.is_none() {
            return if_present(self.unmark(principal, operation, key, &status, directory_mode).await).map(drop);
        }
        // The key is in a bucket, so the plan has most likely found that the caller may not delete it.
        let caller = self.caller(principal);
        if status.mount.read_only {
            return Err(Reject::ReadOnly(status.mount.path.clone()).into());
        }
        let parent = self.known_directory(&key.path.parent().unwrap_or_else(GfsPath::root)).await?.spot;
        check_changeable(&caller, &parent)?;
        caller.check_sticky(&parent.inode, &status.spot.inode, &key.path)?;
        Err(match status.is_stand_in() {
            true => Reject::NotOwner { user: principal.user.clone(), what: "object", path: key.path.clone() }.into(),
            // The lookup has loaded a directory that allows the delete.
            false => Error::Moved,
        })
    }
}

/// Resolves a key. Returns `None` unless the caller may delete it, and GooseFS holds no content of its own there.
fn bulk_item(
    read: &dyn meta::Read,
    caller: &Caller,
    number: usize,
    key: &ObjectKey,
) -> Result<Option<Item>, meta::StoreError> {
    let (resolved, is_below_file) = match meta::resolve(read, caller, &key.path)? {
        Err(Reject::ParentIsFile(file)) => (meta::resolve(read, caller, &file)?, true),
        resolved => (resolved, false),
    };
    let Ok(resolved) = resolved else { return Ok(None) };
    let is_named_file = resolved.missing.is_empty() && !is_below_file && !key.is_marker;
    let file = resolved.last().inode.file().filter(|_| is_named_file);
    if !resolved.may_remove_object(read, caller, is_below_file)?
        || store_keys::check(&key.path, &resolved).is_err()
        || meta::SystemDirectory::contains(&key.path)
        || file.is_some_and(|file| !file.complete || file.persistence != types::PersistenceState::Persisted)
    {
        return Ok(None);
    }
    let in_store = Key::of_path(&key.path, &resolved.mount.path).and_then(Result::ok);
    Ok(in_store.map(|it| Item { number, key: if key.is_marker { it.to_dir() } else { it }, resolved }))
}
