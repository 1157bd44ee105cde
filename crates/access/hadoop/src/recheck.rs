//! Rechecks of paths and trees in the store, with Java exceptions as errors.

pub use client::recheck::{Needs, recheck};

use crate::error::Result;
use client::files::{FileError, List};
use client::{FileSystem, Freshness};
use types::GfsPath;

/// Brings the master's knowledge of `root`, and of everything below it, up to date.
pub async fn recheck_tree(fs: &FileSystem, root: GfsPath) -> Result<()> {
    recheck(fs, &root, Needs::Type).await?;
    let mut directories = vec![root];
    while let Some(directory) = directories.pop() {
        let mut list = List { freshness: Some(Freshness::NOW), ..List::default() };
        while let Some(page) = if_present(fs.files().list(&directory, &list).await)? {
            let subdirectories = page.entries.into_iter().filter(|entry| entry.status.folder);
            directories.extend(subdirectories.map(|entry| entry.status.path));
            list.after = page.next;
            if list.after.is_none() {
                break;
            }
        }
    }
    Ok(())
}

pub async fn has_known_entries(fs: &FileSystem, directory: &GfsPath) -> Result<bool> {
    Ok(client::recheck::has_known_entries(fs, directory).await?)
}

pub fn if_present<T>(result: std::result::Result<T, impl Into<FileError>>) -> Result<Option<T>> {
    Ok(client::recheck::if_present(result)?)
}
