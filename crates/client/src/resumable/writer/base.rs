//! Finds the published part of an open file, which others may have extended, renamed, replaced or deleted.

use crate::Freshness;
use crate::files::{Entry, Files, Lookup, Reason, Result};
use crate::resumable::cannot_continue;
use types::{ErrorKind, FileId, GfsPath, InodeId};

/// The last generation that a writer knows to hold its published data.
#[derive(Clone)]
pub(super) struct Base {
    pub inode: InodeId,
    pub origin: FileId,
    pub length: u64,
    pub fingerprint: String,
    /// Whether a commit has conflicted since. The master may not know of a change in the under store.
    pub is_outdated: bool,
}

impl Base {
    pub fn of(entry: &Entry) -> Base {
        Base {
            inode: entry.inode,
            origin: entry.origin,
            length: entry.status.length,
            fingerprint: entry.status.fingerprint.clone(),
            is_outdated: false,
        }
    }

    /// Returns the current generation of the file, which was last seen at `path`.
    ///
    /// Errors: `NotFound` if the file was deleted, and `Stale` if it no longer starts with this generation.
    pub async fn locate(&self, files: &Files, path: &GfsPath) -> Result<Entry> {
        let lookup = Lookup { freshness: self.is_outdated.then_some(Freshness::NOW), ..Lookup::default() };
        let at_path = match if_present(files.entry_with(path, lookup).await)? {
            Some(entry) if entry.origin == self.origin => return Ok(entry),
            other => other,
        };
        match files.entry_by_inode(self.inode).await {
            Ok(renamed) if renamed.origin == self.origin => return Ok(renamed),
            Err(error) if error.kind().is_transient() => return Err(error),
            Ok(_) | Err(_) => {}
        }
        match at_path {
            // The master has forgotten the file, and loaded it again.
            Some(entry) if !self.fingerprint.is_empty() && entry.status.fingerprint == self.fingerprint => Ok(entry),
            Some(_) => {
                let why = "another writer has replaced it while it was open";
                Err(cannot_continue(path, Reason::Stale, ErrorKind::Precondition, why))
            }
            None => {
                Err(cannot_continue(path, Reason::NotFound, ErrorKind::NotFound, "it was deleted while it was open"))
            }
        }
    }
}

pub(super) fn if_present(found: Result<Entry>) -> Result<Option<Entry>> {
    match found {
        Err(error) if matches!(error.reason(), Reason::NotFound | Reason::NotDirectory) => Ok(None),
        found => found.map(Some),
    }
}
