//! Lists the next page of a manifest.

use super::{PAGE_OBJECTS, Step, recorded};
use crate::tasks::{parse, store_error};
use futures::future::try_join3;
use master_shared::conventions::is_commit_marker;
use master_shared::ufs_task::{TaskError, TaskOutput};
use meta::{AfterListing, ObjectRole, RecordedObject, TreeStep};
use ufs::{FOLDER_SUFFIX, Key, KeyError, ObjectVersion, VersionPage};

/// Maximum bytes of keys in one page, so that its log entry stays far below the journal's limit.
const PAGE_KEY_BYTES: usize = 1 << 20;
/// Objects recorded before a native rename.
const SAMPLE_OBJECTS: usize = 32;

impl Step<'_> {
    pub(super) async fn list(&self, after: Option<&str>) -> Result<TaskOutput, TaskError> {
        let is_native = self.tree.target().is_some() && self.store.capabilities().rename;
        if !is_native && let Some(source) = self.prepared_source() {
            let listed = TreeStep::Listed { objects: vec![record(source)], next: AfterListing::Complete };
            return Ok(TaskOutput::Tree(listed, None));
        }
        let listing = self.list_source(after, if is_native { SAMPLE_OBJECTS } else { PAGE_OBJECTS });
        let (page, folder, replaced) = match after {
            None => try_join3(listing, self.folder_marker(), self.check_target()).await?,
            Some(_) => (listing.await?, None, None),
        };
        let listed = page.objects.len() + usize::from(folder.is_some());
        let mut key_bytes = 0;
        let fitting = folder.into_iter().chain(page.objects).take_while(|object| {
            key_bytes += object.key.len();
            key_bytes <= PAGE_KEY_BYTES
        });
        let objects: Vec<RecordedObject> = fitting.map(record).collect();
        let next = if is_native {
            AfterListing::NativeRename
        } else if let Some(replaced) = replaced {
            AfterListing::Replacing(recorded(replaced))
        } else if page.more || objects.len() < listed {
            AfterListing::More
        } else {
            AfterListing::Complete
        };
        Ok(TaskOutput::Tree(TreeStep::Listed { objects, next }, None))
    }

    /// Returns the version of a renamed file, if the call has already looked it up and found the target free.
    fn prepared_source(&self) -> Option<ObjectVersion> {
        let lookups = self.stores.lookups_of(self.mount, self.tree)?;
        lookups.source_version().filter(|_| lookups.is_target_absent() && !self.tree.replaces()).cloned()
    }

    async fn list_source(&self, after: Option<&str>, limit: usize) -> Result<VersionPage, TaskError> {
        let key = parse(&self.tree.source.key)?;
        if key.is_dir() {
            return self.list_directory(&key, after, limit).await;
        }
        let object = self.store.stat_version(key.as_str()).await.map_err(store_error)?;
        Ok(VersionPage { objects: object.into_iter().collect(), more: false })
    }

    async fn list_directory(&self, key: &Key, after: Option<&str>, limit: usize) -> Result<VersionPage, TaskError> {
        let mut after = after.map(str::to_owned);
        loop {
            let mut page = self.store.list_versions(key, after.as_deref(), limit).await.map_err(store_error)?;
            if self.store.capabilities().lagging_listings {
                self.add_omitted(after.as_deref().unwrap_or_default(), &mut page).await?;
                after = page.objects.last().map(|last| last.key.clone());
                self.stores.drop_deleted(self.mount, &mut page.objects).await?;
            }
            // The next step continues after the last object, so a page must not be empty.
            if !page.objects.is_empty() || !page.more {
                return Ok(page);
            }
        }
    }

    /// Finds the `_$folder$` marker, which belongs to the directory but lies outside its prefix.
    async fn folder_marker(&self) -> Result<Option<ObjectVersion>, TaskError> {
        let name = self.tree.source.key.strip_suffix('/').filter(|_| !self.store.capabilities().directories);
        let Some(name) = name else { return Ok(None) };
        match self.store.stat_version(&format!("{name}{FOLDER_SUFFIX}")).await.map_err(store_error) {
            Ok(marker) => Ok(marker.filter(|marker| marker.length == 0)),
            Err(error) if error.is_transient() => Err(error),
            // The credential may cover only the prefix, or the key may be too long.
            Err(_) => Ok(None),
        }
    }

    /// Returns the version that the rename may replace. Fails if the target exists and must not be replaced.
    async fn check_target(&self) -> Result<Option<ObjectVersion>, TaskError> {
        let Some(target) = self.tree.target() else { return Ok(None) };
        if self.tree.replaces() {
            return self.store.stat_version(&target.key).await.map_err(store_error);
        }
        let found = self.stores.stat(self.mount, &parse(&target.key)?.to_file()).await?;
        found.map_or(Ok(None), |found| Err(self.target_exists(found.key.as_str())))
    }
}

fn record(object: ObjectVersion) -> RecordedObject {
    let role = match Key::parse(&object.key) {
        Err(KeyError::Reserved(_)) => ObjectRole::Temporary,
        Err(KeyError::Absolute | KeyError::Part(_)) => ObjectRole::Unlisted,
        Ok(key) if key.is_dir() => ObjectRole::Data,
        // Links and special files have no fingerprint.
        Ok(_) if object.fingerprint.is_none() || object.key.ends_with(FOLDER_SUFFIX) => ObjectRole::Unlisted,
        Ok(_) if is_commit_marker(&object.key) => ObjectRole::CommitMarker,
        Ok(_) => ObjectRole::Data,
    };
    RecordedObject { key: object.key.clone(), role, version: recorded(object), copy: None }
}
