//! Calls for transparent acceleration, in which jobs keep the URIs of an under store and read through the cache.
//!
//! The connector is Hadoop's own file system for that store. The store is the authority, and the master's metadata may
//! be out of date. `Accelerator.java` is the caller.

use crate::error::{Exception, Result};
use crate::message::{Request, Response};
use crate::reader::Reader;
use crate::recheck::if_present;
use crate::runtime::{self, Pending};
use crate::{files, handles, known};
use client::files::List;
use client::{FileStatus, FileSystem, Freshness};
use futures::FutureExt;
use futures::future::join_all;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use types::{Fingerprint, GfsPath, LoadMetadata, PersistenceState};

const RECENT: Freshness = Freshness { load: LoadMetadata::Once, sync_interval: Some(Duration::from_secs(10)) };
/// How long [`locate`] waits for the master to load metadata from the store.
const LOCATE_TIMEOUT: Duration = Duration::from_secs(1);
/// A call that takes this long checks whether any master is listening.
const SLOW_CALL: Duration = Duration::from_millis(50);

/// Writes the under-store URI and the GooseFS path of each namespace.
pub async fn namespaces(fs: &FileSystem, response: &mut Response) -> Result<()> {
    let namespaces = fail_if_masters_down(fs, fs.namespaces()).await??;
    // A secured cluster hides the store of a namespace that this user may not enter.
    for namespace in namespaces.into_iter().filter(|namespace| !namespace.ufs_uri.is_empty()) {
        response.bytes(namespace.ufs_uri).bytes(namespace.path);
    }
    Ok(())
}

/// Starts looking up a file, so that the master's request to the store overlaps with the connector's.
pub fn look_up(fs: &FileSystem, request: &mut Request) -> Result<()> {
    let (fs, handle, path) = (fs.clone(), handles::get(request.signed())?, request.path()?);
    let lookup: Pending<FileStatus> = runtime::spawn(move || async move {
        match known_status(&fs, &path).await? {
            Some(status) => Ok(status),
            None => Ok(fs.status_with(&path, Freshness::NOW).await?),
        }
    })
    .shared();
    handle.fill(lookup);
    Ok(())
}

/// Opens the version that the connector saw. Refreshes the path once if the master knows another one. Writes the
/// file's modification time.
pub async fn open_version(fs: &FileSystem, request: &mut Request, response: &mut Response) -> Result<()> {
    let (handle, lookup) = (handles::get(request.signed())?, handles::get(request.signed())?);
    let (tag, length) = (request.text(), request.number::<u64>());
    let matches = |status: &FileStatus| status.length == length && version_tag(status).as_ref() == Some(&tag);
    let mut status = lookup.expect::<Pending<FileStatus>>().clone().await?;
    if !matches(&status) {
        status = fs.status_with(&status.path, Freshness::NOW).await?;
    }
    // The CHDFS connector gives no ETag for a file in a metadata-accelerated bucket. The refresh has then found a
    // version that is at least as new as the connector's, and a fallback still fails if the two differ.
    let is_incomparable = tag.starts_with("mtime:") && version_tag(&status).is_some_and(|it| it.starts_with("etag:"));
    let is_current = matches(&status) || (is_incomparable && status.length == length);
    if !is_current {
        let (path, found) = (&status.path, &status.fingerprint);
        return Err(Exception::stale(format!("{path} has version {found:?} in GooseFS, but {tag:?} in the store")));
    }
    response.number(status.modified.0);
    handle.fill(Reader::new(fs, fs.open_pinned(status)?));
    Ok(())
}

/// Returns the version of a persisted file in the form that `Version.java` derives from a connector's status.
pub fn version_tag(status: &FileStatus) -> Option<String> {
    match Fingerprint::parse(&status.fingerprint).filter(|_| status.persistence == PersistenceState::Persisted)? {
        Fingerprint::Etag(tag) => Some(format!("etag:{tag}")),
        Fingerprint::Stamp { mtime_ns, .. } => Some(format!("mtime:{}", mtime_ns / 1_000_000)),
        Fingerprint::Version(_) => None,
    }
}

/// Writes the entry of an object with its block locations, or nothing if the master cannot load it in time.
pub async fn locate(fs: &FileSystem, request: &mut Request, response: &mut Response) -> Result<()> {
    let (path, length, follows_sibling) = (request.path()?, request.number::<u64>(), request.flag());
    let is_current = |status: &FileStatus| status.length == length;
    let mut status = known_status(fs, &path).await?.filter(is_current);
    if status.is_none() {
        let load = async {
            match path.parent().filter(|_| follows_sibling) {
                // Query planners locate the files of a directory one by one. A listing saves a store request for each
                // of the others.
                Some(directory) => load_page(fs, &directory, known::before(path.file_name())).await,
                None => Ok(fs.status_with(&path, Freshness::NOW).await.map(drop)?),
            }
        };
        timeout(LOCATE_TIMEOUT, load).await.unwrap_or(Ok(()))?;
        status = known_status(fs, &path).await?.filter(is_current);
    }
    if let Some(status) = status {
        files::write_status(response, &status, &types::Acl::EMPTY, status.modified);
        files::write_blocks(fs, response, &status.blocks).await;
    }
    Ok(())
}

/// Returns the status that the master has, without asking the store.
pub async fn known_status(fs: &FileSystem, path: &GfsPath) -> Result<Option<FileStatus>> {
    if_present(fail_if_masters_down(fs, fs.status_with(path, Freshness::KNOWN)).await?)
}

/// Makes the master load one page of the store's listing.
async fn load_page(fs: &FileSystem, directory: &GfsPath, after: Option<String>) -> Result<()> {
    fs.files().list(directory, &List { after, limit: 1, freshness: Some(RECENT), ..List::default() }).await?;
    Ok(())
}

/// Ends `call` early if no master accepts a connection. Otherwise the client would keep retrying until the timeout.
pub async fn fail_if_masters_down<T>(fs: &FileSystem, call: impl Future<Output = T>) -> Result<T> {
    let all_refused = async {
        sleep(SLOW_CALL).await;
        let attempts = join_all(fs.masters().await.ok()?.into_iter().map(TcpStream::connect)).await;
        attempts.into_iter().map(std::io::Result::err).collect::<Option<Vec<_>>>()?.pop()
    };
    tokio::select! {
        result = call => Ok(result),
        Some(error) = all_refused => Err(Exception::unavailable(error.to_string())),
    }
}
