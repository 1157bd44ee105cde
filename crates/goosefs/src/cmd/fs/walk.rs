//! Recursive directory traversal, with one open listing per level.

use client::{FileStatus, FileSystem, Freshness};
use futures::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use std::time::Instant;
use types::{Acl, ErrorKind, GfsPath, LoadMetadata, MAX_DEPTH};

/// An entry with its ACLs.
pub type Listed = (FileStatus, Acl);

/// What a walk does if a subdirectory is deleted or renamed after its parent was listed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnVanished {
    Skip,
    /// For commands whose success promises that no file was missed.
    Fail,
}

/// Streams all descendants of `root` in listing order, parents before children. If `root` is a file, yields only that
/// file. The stream continues after the error for a directory that the user may not read, and ends after any other.
///
/// Holds one listing response in memory per directory level.
pub fn below(
    fs: &FileSystem,
    root: GfsPath,
    on_vanished: OnVanished,
) -> impl Stream<Item = client::Result<FileStatus>> + Send + use<> {
    with_acls(fs, root, None, on_vanished).map_ok(|(status, _)| status)
}

/// Returns a freshness that accepts any metadata that was loaded from the under store after `start`.
pub fn since(start: Instant) -> Freshness {
    Freshness { load: LoadMetadata::Once, sync_interval: Some(start.elapsed()) }
}

/// Like [`below`], with ACLs. With `fresh_since`, all listings are newer than that time, and the master may list many
/// directories with one request.
pub fn with_acls(
    fs: &FileSystem,
    root: GfsPath,
    fresh_since: Option<Instant>,
    on_vanished: OnVanished,
) -> BoxStream<'static, client::Result<Listed>> {
    let walk = Walk { fs: fs.clone(), fresh_since, on_vanished, next_directory: Some(root), listings: Vec::new() };
    let entries = stream::unfold(walk, |mut walk| async move {
        let entry = walk.next_entry().await.transpose()?;
        if entry.as_ref().is_err_and(|error| error.kind() != ErrorKind::Denied) {
            walk.listings.clear();
        }
        Some((entry, walk))
    });
    entries.boxed()
}

/// Chains [`below`] for several roots.
pub fn below_all(
    fs: &FileSystem,
    roots: Vec<GfsPath>,
    on_vanished: OnVanished,
) -> impl Stream<Item = client::Result<FileStatus>> + use<> {
    let fs = fs.clone();
    stream::iter(roots).flat_map(move |root| below(&fs, root, on_vanished))
}

struct Walk {
    fs: FileSystem,
    fresh_since: Option<Instant>,
    on_vanished: OnVanished,
    next_directory: Option<GfsPath>,
    listings: Vec<BoxStream<'static, client::Result<Listed>>>,
}

impl Walk {
    async fn next_entry(&mut self) -> client::Result<Option<Listed>> {
        loop {
            let entry = self.advance().await;
            let has_vanished = entry.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound);
            // After an error, only the listings above the failed one are open.
            let is_subdirectory = !self.listings.is_empty();
            if !(has_vanished && is_subdirectory && self.on_vanished == OnVanished::Skip) {
                return entry;
            }
        }
    }

    async fn advance(&mut self) -> client::Result<Option<Listed>> {
        if let Some(directory) = self.next_directory.take() {
            // The maximum path depth bounds the number of open listings.
            debug_assert!(self.listings.len() <= MAX_DEPTH);
            let listing = self.fs.list_with_acls(&directory, self.fresh_since.map(since)).await?;
            self.listings.push(listing);
        }
        while let Some(mut deepest) = self.listings.pop() {
            if let Some((status, acl)) = deepest.next().await.transpose()? {
                self.listings.push(deepest);
                self.next_directory = status.folder.then(|| status.path.clone());
                return Ok(Some((status, acl)));
            }
        }
        Ok(None)
    }
}
