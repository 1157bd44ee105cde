//! Saves the files that exist only in a mount's cache, which the user may delete at any time.
//!
//! Commands of releases before 0.7.0 wrote such files if their site file set the write type MUST_CACHE.

use super::store::Store;
use crate::cmd::fs::persist::await_persisted;
use anyhow::anyhow;
use client::{FileStatus, FileSystem};
use std::path::Path;
use std::time::Duration;
use types::{Acl, ErrorKind, FreshnessPolicy, GfsPath, PersistenceState};

/// How long the mount waits while no upload advances.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Finds the files without a request to the store. Must precede [`Store::attach`], which restores the freshness.
pub async fn find(store: &Store, fs: &FileSystem) -> anyhow::Result<Vec<GfsPath>> {
    match fs.set_freshness(&store.name, FreshnessPolicy::Never).await {
        // The first mount has failed before it created the namespace.
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        outcome => outcome?,
    }
    let is_only_cached = |status: &FileStatus, _: &Acl| {
        let has_content = !status.folder && status.symlink.is_none() && status.completed && status.length > 0;
        has_content && status.persistence != PersistenceState::Persisted
    };
    Ok(store.find_known(fs, is_only_cached).await?.into_iter().map(|status| status.path).collect())
}

/// Returns the files that are still not in the store. The master keeps trying to upload them.
pub async fn upload(fs: &FileSystem, files: Vec<GfsPath>) -> Vec<GfsPath> {
    for path in &files {
        if let Err(error) = fs.schedule_persist(path, Duration::ZERO).await {
            tracing::warn!(%error, "cannot schedule the upload of a file that exists only in the cache");
        }
    }
    let mut remaining = Vec::new();
    for path in files {
        // A store that refuses all files must not cost one timeout for each.
        let timeout = if remaining.is_empty() { UPLOAD_TIMEOUT } else { Duration::ZERO };
        let cause = match Box::pin(await_persisted(fs, &path, timeout)).await {
            Ok(None) => continue,
            Ok(Some(cause)) => cause,
            Err(error) => format!("{error:#}"),
        };
        tracing::warn!(path = ?path.as_str(), cause, "a file exists only in the cache");
        remaining.push(path);
    }
    remaining
}

/// Returns a line for the user about each file.
pub fn notices(store: &Store, files: &[GfsPath]) -> String {
    let notice = |path| {
        let name = store.quoted_name(path);
        format!("{name} was never uploaded, and exists at most in the cache. Copy it elsewhere, or remove it.\n")
    };
    files.iter().map(notice).collect()
}

/// Returns the error of a mount that would have to drop the only copy of `files`.
pub fn refusal(store: &Store, files: &[GfsPath], cache: &Path) -> anyhow::Error {
    let names: Vec<String> = files.iter().map(|path| store.quoted_name(path)).collect();
    anyhow!(
        "this mount must drop a cache that may be another user's, but cannot upload these files from it: {}. To save \
         them, mount with the earlier directory and options. To lose them, run: rm -r {}",
        names.join(", "),
        types::shell_word(cache)
    )
}
