//! Renames and deletes whose intents were opened below [`meta::LEVEL_UFS_SAFETY`] and recorded no object versions.

use super::{Stores, directory_key, parse, store_error};
use futures::{StreamExt, stream};
use master_shared::conventions::is_commit_marker;
use master_shared::ufs_task::{TaskError, TaskOutput};
use meta::Renewed;
use types::{ErrorKind, Fingerprint, MountId, Reason};
use ufs::{ObjectKind, ObjectVersion, UnderStore};

/// Objects in one page of a tree's listing. Each page is removed or moved before the next is listed.
const TREE_PAGE: usize = 1_000;
/// Maximum new fingerprints of copied objects that one move reports. This keeps its entry well below the journal's
/// limit.
const RENEWED_MAX: usize = 2_000;

impl Stores {
    /// Completes a directory rename after the upgrade. It copies, commit markers last, and never replaces or deletes.
    pub(super) async fn finish_move(&self, mount: MountId, from: &str, to: &str) -> Result<TaskOutput, TaskError> {
        let store = self.get(mount)?;
        let source = parse(from)?;
        let mut renewed = Vec::new();
        for markers in [false, true] {
            let (mut after, mut refusal) = (None::<String>, None);
            loop {
                let page = store.list_versions(&source, after.as_deref(), TREE_PAGE).await.map_err(store_error)?;
                after = page.objects.last().map(|last| last.key.clone()).or(after);
                let mut objects = page.objects;
                objects.retain(|object| is_commit_marker(&object.key) == markers);
                let copies = stream::iter(objects).map(|object| self.copy_if_absent(&*store, object, from, to));
                for copy in copies.buffer_unordered(self.shared.config.rename_parallelism).collect::<Vec<_>>().await {
                    match copy {
                        Ok(copy) => renewed.extend(copy.filter(|_| renewed.len() < RENEWED_MAX)),
                        Err(error) if error.is_transient() => return Err(error),
                        Err(error) => refusal = Some(error),
                    }
                }
                if !page.more {
                    break;
                }
            }
            refusal.map_or(Ok(()), Err)?;
        }
        Ok(TaskOutput::CopiedTree(renewed))
    }

    /// Returns the copy's fingerprint if it differs from that of the source.
    async fn copy_if_absent(
        &self,
        store: &dyn UnderStore,
        object: ObjectVersion,
        from: &str,
        to: &str,
    ) -> Result<Option<Renewed>, TaskError> {
        let Some(relative_key) = object.key.strip_prefix(from) else { return Ok(None) };
        let target = format!("{to}{relative_key}");
        if store.stat_version(&target).await.map_err(store_error)?.is_some() {
            return Ok(None);
        }
        self.check_lease()?;
        let copy = match store.copy_version(&object, &target).await {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => return Ok(None),
            copy => copy.map_err(store_error)?,
        };
        let changed = object.fingerprint.clone().zip(copy.fingerprint).filter(|(was, is)| was != is);
        Ok(changed.map(|(was, is)| Renewed { key: relative_key.to_owned(), was, is }))
    }

    /// Deletes the files of a tree, and then its empty directories, deepest first. Safe to repeat.
    pub(super) async fn delete_tree(&self, mount: MountId, key: &str) -> Result<TaskOutput, TaskError> {
        let store = self.get(mount)?;
        let root = parse(&directory_key(key))?;
        let mut directories = vec![root.clone()];
        let mut after = None;
        loop {
            let page = match store.list_recursive(&root, after.as_ref(), TREE_PAGE).await {
                Ok(page) => page,
                Err(err) if err.is_not_found() => break,
                Err(err) => return Err(store_error(err)),
            };
            for entry in &page.entries {
                self.check_lease()?;
                match entry.kind {
                    ObjectKind::Dir => directories.push(entry.key.clone()),
                    ObjectKind::File => match store.delete(&entry.key, None).await {
                        Ok(_) => {}
                        Err(err) if err.is_not_found() => {}
                        Err(err) => return Err(store_error(err)),
                    },
                }
            }
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        // In key order a parent precedes its contents, so the reverse order is deepest first.
        directories.sort();
        for directory in directories.iter().rev().filter(|directory| !directory.is_root()) {
            self.check_lease()?;
            match store.delete_dir(directory).await {
                Ok(_) => {}
                Err(err) if err.is_not_found() => {}
                Err(err) => return Err(store_error(err)),
            }
        }
        Ok(TaskOutput::Done(None))
    }

    pub(super) async fn move_file(
        &self,
        mount: MountId,
        from: &str,
        to: &str,
        fingerprint: Option<Fingerprint>,
    ) -> Result<TaskOutput, TaskError> {
        let store = self.get(mount)?;
        let from = parse(from)?;
        let to = parse(to)?;
        let source = store.stat(&from).await.map_err(store_error)?.filter(|info| info.kind == ObjectKind::File);
        if source.is_none() {
            // An earlier attempt may have moved the file already.
            let target = store.stat(&to).await.map_err(store_error)?;
            return match target {
                Some(info) if info.kind == ObjectKind::File => Ok(TaskOutput::Done(info.fingerprint)),
                Some(_) | None => Err(TaskError {
                    kind: ErrorKind::Precondition,
                    reason: Reason::Other,
                    message: format!("cannot move {}/{from}: it is no longer in the store", store.uri()),
                }),
            };
        }
        self.check_lease()?;
        if store.capabilities().rename {
            store.rename(&from, &to).await.map_err(store_error)?;
            let info = store.stat(&to).await.map_err(store_error)?;
            return Ok(TaskOutput::Done(info.and_then(|info| info.fingerprint)));
        }
        let copy = store.copy(&from, &to, fingerprint.as_ref()).await.map_err(store_error)?;
        Ok(TaskOutput::Copied(copy.fingerprint))
    }

    /// Moves a tree with one rename if the store supports it. Otherwise copies it object by object, and leaves the
    /// sources to be deleted afterwards. Safe to repeat.
    pub(super) async fn move_tree(
        &self,
        mount: MountId,
        from: &str,
        to: &str,
        is_retry: bool,
    ) -> Result<TaskOutput, TaskError> {
        let store = self.get(mount)?;
        let source = parse(&directory_key(from))?;
        let target = parse(&directory_key(to))?;
        self.check_lease()?;
        if store.capabilities().rename {
            if store.stat(&source).await.map_err(store_error)?.is_none() {
                return Ok(TaskOutput::Done(None));
            }
            match store.rename(&source, &target).await {
                Ok(()) => return Ok(TaskOutput::Done(None)),
                // An earlier attempt moved the tree, and a late upload recreated the source directory. Copy the
                // remainder.
                Err(err) if is_retry && err.kind() == ErrorKind::AlreadyExists => {}
                Err(err) => return Err(store_error(err)),
            }
        }
        let mut after = None;
        let mut renewed = Vec::new();
        loop {
            let page = match store.list_recursive(&source, after.as_ref(), TREE_PAGE).await {
                Ok(page) => page,
                Err(err) if err.is_not_found() => break,
                Err(err) => return Err(store_error(err)),
            };
            for entry in &page.entries {
                self.check_lease()?;
                let relative_key = entry.key.as_str().strip_prefix(source.as_str()).unwrap_or(entry.key.as_str());
                let target = parse(&format!("{}{relative_key}", target.as_str()))?;
                match entry.kind {
                    ObjectKind::Dir => {
                        store.make_dir(&target, entry.mode).await.map_err(store_error)?;
                    }
                    ObjectKind::File => {
                        let copy =
                            store.copy(&entry.key, &target, entry.fingerprint.as_ref()).await.map_err(store_error)?;
                        // A fingerprint beyond the limit is not reported. A reader then detects a changed version, and
                        // the file is reloaded.
                        if renewed.len() < RENEWED_MAX
                            && let (Some(was), Some(is)) = (&entry.fingerprint, copy.fingerprint)
                            && *was != is
                        {
                            renewed.push(Renewed { key: relative_key.to_owned(), was: was.clone(), is });
                        }
                    }
                }
            }
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        Ok(TaskOutput::CopiedTree(renewed))
    }
}
