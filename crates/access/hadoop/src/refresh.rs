//! Updates the master's metadata after a connector has changed the store. `Refresher.java` selects the changes.
//!
//! A refresh looks up single paths where it can. It never lists a directory that the master did not know before, so
//! its cost follows the size of the change and not the size of the table.

use crate::acceleration::known_status;
use crate::error::{Exception, Result};
use crate::message::{Request, Response};
use crate::recheck::{has_known_entries, if_present};
use client::files::List;
use client::{FileStatus, FileSystem, Freshness};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;
use types::GfsPath;

/// More new files than this in one directory are found by a listing instead of lookups.
pub const LOOKUPS_MAX: usize = 16;
/// Directories that are refreshed at once.
const CONCURRENT_DIRECTORIES: usize = 16;

pub struct Refresh<'a> {
    pub fs: &'a FileSystem,
    /// Limits each call that the master serves without the store.
    pub master_timeout: Duration,
    /// Limits each call for which the master queries the store.
    pub store_timeout: Duration,
}

impl<'a> Refresh<'a> {
    pub fn new(fs: &'a FileSystem, request: &mut Request) -> Refresh<'a> {
        let mut duration = || Duration::from_millis(request.number());
        Refresh { fs, master_timeout: duration(), store_timeout: duration() }
    }

    /// Refreshes a path that was written or created. With `is_tree`, also refreshes the known directories below it.
    pub async fn written(&self, path: &GfsPath, is_tree: bool) -> Result<()> {
        match self.known(path).await? {
            Some(old) if old.folder && is_tree => self.compare_tree(path).await,
            Some(_) | None => self.look_up(path).await.map(drop),
        }
    }

    /// Refreshes a path that was deleted or moved away, or partly so.
    pub async fn removed(&self, path: &GfsPath) -> Result<()> {
        if self.known(path).await?.is_some() && self.look_up(path).await?.is_some_and(|left| left.folder) {
            // A lookup drops only a small tree.
            self.compare_tree(path).await?;
        }
        // Connectors keep the parent directory, which may be new.
        match path.parent() {
            Some(parent) if self.known(&parent).await?.is_none() => self.look_up(&parent).await.map(drop),
            Some(_) | None => Ok(()),
        }
    }

    /// Refreshes the target of a rename. A connector moves the source either onto `target`, or into it as `child`.
    pub async fn renamed(&self, target: &GfsPath, child: &GfsPath) -> Result<()> {
        if !self.known(target).await?.is_some_and(|old| old.folder) {
            return self.look_up(target).await.map(drop);
        }
        // Only an empty directory can have been replaced.
        let had_entries = within(self.master_timeout, has_known_entries(self.fs, target)).await?;
        if had_entries && self.look_up(child).await?.is_some() { Ok(()) } else { self.compare_tree(target).await }
    }

    /// Refreshes the files of completed uploads, and writes the paths that are not in the store.
    pub async fn uploaded(&self, request: &mut Request, response: &mut Response) -> Result<()> {
        let mut directories = BTreeMap::<_, Vec<_>>::new();
        // A key that is not a valid path is invisible in GooseFS.
        for path in request.rest(Request::path).into_iter().flatten() {
            directories.entry(path.parent().unwrap_or_else(GfsPath::root)).or_default().push(path);
        }
        let missing: Vec<_> = stream::iter(directories)
            .map(|(directory, files)| self.uploaded_into(directory, files))
            .buffer_unordered(CONCURRENT_DIRECTORIES)
            .try_concat()
            .await?;
        response.texts(&missing);
        Ok(())
    }

    async fn uploaded_into(&self, directory: GfsPath, files: Vec<GfsPath>) -> Result<Vec<String>> {
        let was_known = self.known(&directory).await?.is_some();
        let is_listed = was_known && files.len() > LOOKUPS_MAX;
        if is_listed {
            self.compare_entries(&directory).await?;
        } else if !was_known && self.look_up(&directory).await?.is_some() {
            // The first reader will list the directory.
            return Ok(Vec::new());
        }
        let if_missing = |file: GfsPath| async move {
            let found = if is_listed { self.known(&file).await? } else { self.look_up(&file).await? };
            Ok(found.is_none().then(|| file.to_string()))
        };
        let missing = stream::iter(files).map(if_missing).buffer_unordered(LOOKUPS_MAX);
        missing.filter_map(|result| async { result.transpose() }).try_collect().await
    }

    /// Compares a directory, and the subdirectories that the master knows, with the store.
    async fn compare_tree(&self, top: &GfsPath) -> Result<()> {
        let (mut pending, mut parents) = (vec![top.clone()], Vec::new());
        while let Some(directory) = pending.pop() {
            let subdirectories = self.known_subdirectories(&directory).await?;
            if self.compare_entries(&directory).await? {
                pending.extend(subdirectories);
                parents.push(directory);
            }
        }
        // A large directory that has left the store is dropped only after its entries.
        for directory in parents.iter().rev() {
            self.look_up(directory).await?;
        }
        Ok(())
    }

    /// Compares one directory level with the store. Returns whether the master still has the directory.
    pub async fn compare_entries(&self, directory: &GfsPath) -> Result<bool> {
        let options = List { limit: 1, freshness: Some(Freshness::NOW), ..List::default() };
        let page = async { if_present(self.fs.files().list(directory, &options).await) };
        Ok(within(self.store_timeout, page).await?.is_some())
    }

    async fn known_subdirectories(&self, directory: &GfsPath) -> Result<Vec<GfsPath>> {
        let (mut found, mut options) = (Vec::new(), List { freshness: Some(Freshness::KNOWN), ..List::default() });
        loop {
            let page = async { if_present(self.fs.files().list(directory, &options).await) };
            let page = within(self.master_timeout, page).await?.unwrap_or_default();
            found.extend(page.entries.into_iter().filter(|it| it.status.folder).map(|it| it.status.path));
            options.after = page.next;
            if options.after.is_none() {
                return Ok(found);
            }
        }
    }

    /// Returns the status that the master has, without asking the store.
    pub async fn known(&self, path: &GfsPath) -> Result<Option<FileStatus>> {
        within(self.master_timeout, known_status(self.fs, path)).await
    }

    async fn look_up(&self, path: &GfsPath) -> Result<Option<FileStatus>> {
        within(self.store_timeout, async { if_present(self.fs.status_with(path, Freshness::NOW).await) }).await
    }
}

pub async fn within<T>(limit: Duration, call: impl Future<Output = Result<T>>) -> Result<T> {
    let overdue = |_| Exception::unavailable(format!("no response within {} ms", limit.as_millis()));
    timeout(limit, call).await.map_err(overdue)?
}
