//! Removes the placeholders that a crashed mount has left.
//!
//! Until its first commit, a new file is an empty placeholder that exists only in the metadata. An abandoned one would
//! pass for a finished file, and would hide any object that another host writes at its key.

use super::state::State;
use super::store::Store;
use anyhow::Context as _;
use client::{FileSystem, Freshness};
use futures::TryStreamExt;
use std::pin::pin;
use types::{FreshnessPolicy, GfsPath, PersistenceState};

/// Exists in the state directory from the start of a mount until its orderly end.
const DIRTY_FILE: &str = "dirty";

pub fn mark_dirty(state: &State) -> anyhow::Result<()> {
    let path = state.directory.join(DIRTY_FILE);
    durable::write(&path, &[]).with_context(|| format!("cannot write {}", path.display()))
}

pub fn mark_clean(state: &State) {
    // A mark that remains only costs the next mount a scan.
    std::fs::remove_file(state.directory.join(DIRTY_FILE)).ok();
}

/// Cleans up if the previous mount crashed, without a request to the store.
///
/// Must precede [`Store::attach`], which restores the freshness and may make the namespace read-only.
pub async fn run(state: &State, store: &Store, fs: &FileSystem) {
    if state.directory.join(DIRTY_FILE).exists()
        && let Err(error) = remove_placeholders(store, fs).await
    {
        tracing::warn!(%error, "files that the previous mount never committed may remain, and are empty");
    }
}

async fn remove_placeholders(store: &Store, fs: &FileSystem) -> anyhow::Result<()> {
    fs.set_freshness(&store.name, FreshnessPolicy::Never).await?;
    let mut directories = vec![GfsPath::parse(&format!("/{}", store.name))?];
    while let Some(directory) = directories.pop() {
        let mut entries = pin!(fs.list_with(&directory, Freshness::KNOWN).await?);
        while let Some(entry) = entries.try_next().await? {
            if entry.folder {
                directories.push(entry.path);
            } else if entry.length == 0
                && entry.symlink.is_none()
                && entry.persistence == PersistenceState::NotPersisted
            {
                tracing::warn!(path = ?entry.path.as_str(), "removing a file that the previous mount never committed");
                fs.files().remove_placeholder(&entry.path, entry.file).await?;
            }
        }
    }
    Ok(())
}
