//! Lists the next page of a manifest.

use super::{PAGE_OBJECTS, Step, at_key, recorded};
use crate::rename_lookups::KnownResponses;
use crate::tasks::lookup::folder_marker;
use crate::tasks::{parse, store_error};
use futures::future::{try_join, try_join3};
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
        let Some(presumed) = self.presumed() else { return self.list_from_store(after).await };
        let objects = vec![record(at_key(&self.tree.source.key, &presumed.version))];
        Ok(TaskOutput::Tree(TreeStep::Listed { objects, next: AfterListing::Complete }, None))
    }

    pub(super) async fn list_from_store(&self, after: Option<&str>) -> Result<TaskOutput, TaskError> {
        let is_native = self.tree.target().is_some() && self.store.capabilities().rename;
        // A native rename needs only a sample, which shows a later attempt whether it has happened.
        let limit = if is_native { SAMPLE_OBJECTS } else { PAGE_OBJECTS };
        let (page, folder, replaced) = match after {
            None if is_native => self.list_first(KnownResponses::default(), limit).await?,
            None => self.list_first(self.stores.known_responses(self.mount, self.tree), limit).await?,
            Some(_) => (self.list_source(after, limit).await?, None, None),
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

    /// Returns the first page, the `_$folder$` marker and the version that a rename may replace.
    async fn list_first(
        &self,
        known: KnownResponses,
        limit: usize,
    ) -> Result<(VersionPage, Option<ObjectVersion>, Option<ObjectVersion>), TaskError> {
        let key = &self.tree.source.key;
        // If the target needs a request, a newer view of the source costs no further round trip.
        if !known.is_target_absent || self.tree.replaces() {
            return try_join3(self.list_source(None, limit), folder_marker(self.store, key), self.check_target()).await;
        }
        if let Some(file) = known.file {
            return Ok((VersionPage { objects: vec![file.version], more: false }, None, None));
        }
        let (page, folder) = match known.directory {
            Some(listing) => (self.correct_page(&parse(key)?, None, listing.page, limit).await?, listing.folder_marker),
            None => try_join(self.list_source(None, limit), folder_marker(self.store, key)).await?,
        };
        Ok((page, folder, None))
    }

    async fn list_source(&self, after: Option<&str>, limit: usize) -> Result<VersionPage, TaskError> {
        let key = parse(&self.tree.source.key)?;
        if key.is_dir() {
            let page = self.store.list_versions(&key, after, limit).await.map_err(store_error)?;
            return self.correct_page(&key, after, page, limit).await;
        }
        Ok(VersionPage { objects: self.look_up_file(&key).await?.into_iter().collect(), more: false })
    }

    async fn look_up_file(&self, key: &Key) -> Result<Option<ObjectVersion>, TaskError> {
        if self.tree.target().is_none() {
            return self.store.stat_version(key.as_str()).await.map_err(store_error);
        }
        let Some(file) = self.store.stat_copy_source(key.as_str()).await.map_err(store_error)? else { return Ok(None) };
        self.stores.record_source(self.mount, self.tree, &file);
        Ok(Some(file.version))
    }

    /// Corrects the `page` that follows `after` in the directory `key`, if listings can lag.
    async fn correct_page(
        &self,
        key: &Key,
        after: Option<&str>,
        mut page: VersionPage,
        limit: usize,
    ) -> Result<VersionPage, TaskError> {
        let mut after = after.map(str::to_owned);
        loop {
            if self.store.capabilities().lagging_listings {
                self.add_omitted(after.as_deref().unwrap_or_default(), &mut page).await?;
                after = page.objects.last().map(|last| last.key.clone());
                self.stores.drop_deleted(self.mount, &mut page.objects).await?;
            }
            // The next step continues after the last object, so a page must not be empty.
            if !page.objects.is_empty() || !page.more {
                return Ok(page);
            }
            page = self.store.list_versions(key, after.as_deref(), limit).await.map_err(store_error)?;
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
