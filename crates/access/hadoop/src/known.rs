//! Serves files from the master's metadata, in namespaces with an explicit freshness. `KnownFiles.java` is the caller.
//!
//! The connector still lists directories. Its listings are compared with the master, so that no process opens an older
//! version of a file than the one that the job's planner saw.

use crate::acceleration::version_tag;
use crate::error::Result;
use crate::message::{Request, Response};
use crate::reader::Reader;
use crate::refresh::{LOOKUPS_MAX, Refresh, within};
use crate::{files, handles};
use client::files::{Entry, FileError, List, Lookup, Reason};
use client::{FileStatus, Freshness};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;
use std::ops::Bound;
use types::{GfsPath, Right, UnixMs};

/// Directories, and files of each directory, that are compared at once.
const CONCURRENT_COMPARISONS: usize = 16;

/// A file as a connector has listed it.
struct Listed {
    /// In the form of [`version_tag`].
    tag: String,
    length: u64,
    modified: UnixMs,
}

/// The listed files of one directory.
#[derive(Default)]
struct Directory {
    files: BTreeMap<String, Listed>,
    /// Whether the store has no other files in the directory.
    is_complete: bool,
}

/// Describes a file that the master knows, and opens it if the request has a handle. The master rechecks the file if
/// the freshness requires it.
///
/// The response holds the file's version and entry. If the modification time may differ from the store's, the file's
/// generation follows. For any other path, the response is empty.
pub async fn file(master: Refresh<'_>, request: &mut Request, response: &mut Response) -> Result<()> {
    let path = request.path()?;
    let handle = request.optional::<u64>();

    // Without this step, the master would look an unknown name up in the store, and the connector would do so again.
    let is_known = master.known(&path).await?.as_ref().and_then(stored_version).is_some();
    if !is_known {
        return Ok(());
    }

    // Only an open needs the permission to read.
    let lookup = Lookup { access: handle.map(|_| Right::READ), ..Lookup::default() };
    let found = async { unless_missing(master.fs.files().entry_with(&path, lookup).await) };
    let Some(entry) = within(master.store_timeout, found).await? else { return Ok(()) };
    let is_estimated = has_estimated_time(&entry);
    let status = stored_status(entry);
    // The file may have changed since the first lookup.
    let Some(tag) = stored_version(&status) else { return Ok(()) };

    files::write_status(response.bytes(tag), &status, &types::Acl::EMPTY, UnixMs(0));
    files::write_blocks(master.fs, response, &[]).await;
    if is_estimated {
        response.number(status.file.to_wire());
    }
    if let Some(handle) = handle {
        let slot = handles::get(handle.cast_signed())?;
        // The response has named this version, so the reader must not switch to a newer one.
        let reader = master.fs.open_pinned(status)?;
        slot.fill(Reader::new(master.fs, reader));
    }
    Ok(())
}

/// Makes the master refresh the known files that a connector's listing contradicts. Loads no unknown file.
///
/// The request names the directory that was listed completely, if any, and then the files.
pub async fn compare_listing(master: Refresh<'_>, request: &mut Request) -> Result<()> {
    let mut directories = BTreeMap::<GfsPath, Directory>::new();
    if let Some(complete) = request.optional_text().and_then(|path| GfsPath::parse(&path).ok()) {
        directories.entry(complete).or_default().is_complete = true;
    }
    let listed = request.rest(|item| {
        (item.path(), Listed { tag: item.text(), length: item.number(), modified: UnixMs(item.signed()) })
    });
    // A key that is not a valid path is invisible in GooseFS.
    for (path, file) in listed.into_iter().filter_map(|(path, file)| Some((path.ok()?, file))) {
        let directory = directories.entry(path.parent().unwrap_or_else(GfsPath::root)).or_default();
        directory.files.insert(path.file_name().to_owned(), file);
    }
    stream::iter(directories)
        .map(|(path, directory)| directory.compare(&master, path))
        .buffer_unordered(CONCURRENT_COMPARISONS)
        .try_collect()
        .await
}

impl Directory {
    async fn compare(self, master: &Refresh<'_>, path: GfsPath) -> Result<()> {
        let mut outdated = self.outdated(master, &path).await?;
        if outdated.len() > LOOKUPS_MAX {
            master.compare_entries(&path).await?;
            outdated = self.outdated(master, &path).await?;
        }
        let refresh = |file: GfsPath| async move {
            let status = async { unless_missing(master.fs.status_with(&file, Freshness::NOW).await) };
            within(master.store_timeout, status).await.map(drop)
        };
        stream::iter(outdated).map(refresh).buffer_unordered(CONCURRENT_COMPARISONS).try_collect().await
    }

    /// Returns the files that the master knows and the listing contradicts. Reads only the listed range of names.
    async fn outdated(&self, master: &Refresh<'_>, path: &GfsPath) -> Result<Vec<GfsPath>> {
        let is_outdated = |known: &FileStatus| {
            let listed = self.files.get(known.path.file_name());
            stored_version(known).is_some_and(|tag| listed.map_or(self.is_complete, |it| !it.matches(known, &tag)))
        };
        let after = self.files.keys().next().filter(|_| !self.is_complete).and_then(|first| before(first));
        let mut options = List { after, freshness: Some(Freshness::KNOWN), ..List::default() };
        let mut outdated = Vec::new();
        loop {
            let page = async { unless_missing(master.fs.files().list(path, &options).await) };
            let page = within(master.master_timeout, page).await?.unwrap_or_default();
            outdated.extend(page.entries.into_iter().map(stored_status).filter(is_outdated).map(|it| it.path));
            match page.next {
                Some(next) if self.is_complete || self.has_file_after(&next) => options.after = Some(next),
                Some(_) | None => return Ok(outdated),
            }
        }
    }

    fn has_file_after(&self, name: &str) -> bool {
        self.files.range::<str, _>((Bound::Excluded(name), Bound::Unbounded)).next().is_some()
    }
}

impl Listed {
    fn matches(&self, known: &FileStatus, known_tag: &str) -> bool {
        // Some listings lack the ETag. A store's lookups give the time only to the second.
        let is_incomparable = self.tag.starts_with("mtime:") && known_tag.starts_with("etag:");
        let is_same_second = self.modified.0 / 1000 == known.modified.0 / 1000;
        let is_rewritten = self.modified.0 / 1000 > known.modified.0 / 1000;
        self.length == known.length && !is_rewritten && (self.tag == known_tag || (is_incomparable && is_same_second))
    }
}

/// Returns a text that sorts shortly before `name`, for a listing that must include the name.
pub fn before(name: &str) -> Option<String> {
    name.char_indices().next_back().filter(|(last, _)| *last > 0).map(|(last, _)| name[..last].to_owned())
}

/// Returns the status with the time that the connector would report, instead of one that was set in GooseFS.
fn stored_status(entry: Entry) -> FileStatus {
    let mut status = entry.status;
    status.modified = entry.stored.unwrap_or(status.modified);
    status
}

/// Returns whether the time of [`stored_status`] may differ from the store's. Masters before 0.4.0 do not say so.
fn has_estimated_time(entry: &Entry) -> bool {
    entry.is_stored_estimated || (entry.stored.is_none() && entry.status.modified != entry.status.created)
}

/// Returns the version of a regular file whose content is that of an object in the store.
fn stored_version(status: &FileStatus) -> Option<String> {
    version_tag(status).filter(|_| status.completed && !status.folder && status.symlink.is_none())
}

fn unless_missing<T>(result: std::result::Result<T, impl Into<FileError>>) -> Result<Option<T>> {
    match result.map_err(Into::into) {
        Err(error) if matches!(error.reason(), Reason::NotFound | Reason::NotDirectory) => Ok(None),
        found => Ok(Some(found?)),
    }
}
