//! Compares a path with the store before a change, so that old metadata does not decide what the change does.
//!
//! The master looks up unknown names by itself. Only known ones cost an extra request to the store.
//!
//! The Hadoop client and the Python package share this module. It is not part of the stable API.

use crate::files::{Entry, FileError, List, Lookup, Reason, Result};
use crate::{FileSystem, Freshness};
use types::{ErrorKind, GfsPath, PersistenceState};

/// The facts about a path that a change depends on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// Whether the path exists, and whether it is a directory.
    Type,
    /// The type, and whether the store has objects below a directory that was created only in the cache.
    Tree,
    /// The type, and whether a directory is empty.
    Emptiness,
}

/// Brings the master's knowledge of `path` up to date.
pub async fn recheck(fs: &FileSystem, path: &GfsPath, needs: Needs) -> Result<()> {
    let files = fs.files();
    let entry = match files.entry_with(path, Lookup { freshness: Some(Freshness::KNOWN), ..Lookup::default() }).await {
        Err(error) if error.reason() == Reason::NotDirectory => {
            // The master knows a parent of the path as a file, which may have become a directory in the store.
            return Box::pin(recheck(fs, &path.parent().unwrap_or_else(GfsPath::root), Needs::Type)).await;
        }
        found => if_present(found)?,
    };
    let Some(entry) = entry else { return Ok(()) };
    let has_entries = entry.status.folder && has_known_entries(fs, path).await?;
    let is_cache_only = entry.status.persistence != PersistenceState::Persisted;
    let needs_listing = match needs {
        Needs::Type => false,
        Needs::Tree => is_cache_only,
        Needs::Emptiness => is_cache_only || has_entries,
    };
    if entry.status.folder && needs_listing {
        if_listable(files.list(path, &List { limit: 1, freshness: Some(Freshness::NOW), ..List::default() }).await)?;
    } else if !entry.status.folder || has_entries || !was_emptied(&entry) {
        if_present(fs.status_with(path, Freshness::NOW).await)?;
    }
    Ok(())
}

/// Returns whether a directory without known entries once had some. If such a directory has no marker object, the store
/// no longer shows it, and a comparison would drop it. Callers expect a directory to outlast its entries.
fn was_emptied(directory: &Entry) -> bool {
    directory.implicit || (directory.stored.is_none() && directory.status.modified != directory.status.created)
}

/// Returns whether the master knows an entry of a directory. Assumes none if the user may not list it.
pub async fn has_known_entries(fs: &FileSystem, directory: &GfsPath) -> Result<bool> {
    let page =
        fs.files().list(directory, &List { limit: 1, freshness: Some(Freshness::KNOWN), ..List::default() }).await;
    Ok(if_listable(page)?.is_some_and(|page| !page.entries.is_empty()))
}

/// Turns the errors for a path that does not exist into `None`.
pub fn if_present<T>(result: std::result::Result<T, impl Into<FileError>>) -> Result<Option<T>> {
    match result.map_err(Into::into) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Precondition) => Ok(None),
        Err(error) if error.reason() == Reason::NotDirectory => Ok(None),
        found => Ok(Some(found?)),
    }
}

/// Like [`if_present`], and ignores a denial: a change needs no permission to read.
fn if_listable<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.reason() == Reason::Denied => Ok(None),
        other => if_present(other),
    }
}
