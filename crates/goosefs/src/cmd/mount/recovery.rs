//! Removes the placeholders that a crashed mount has left.
//!
//! Until its first commit, a new file is an empty placeholder that exists only in the metadata. An abandoned one would
//! pass for a finished file, and would hide any object that another host writes at its key.

use super::private_files::write_durably;
use super::state::State;
use super::store::Store;
use client::{FileStatus, FileSystem};
use types::{Acl, FreshnessPolicy, PersistenceState};

/// Exists in the state directory from the start of a mount until its orderly end.
const DIRTY_FILE: &str = "dirty";

pub fn mark_dirty(state: &State) -> anyhow::Result<()> {
    write_durably(&state.directory.join(DIRTY_FILE), &[])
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
    let is_placeholder = |status: &FileStatus, _: &Acl| {
        let is_empty_file = !status.folder && status.symlink.is_none() && status.length == 0;
        is_empty_file && status.persistence == PersistenceState::NotPersisted
    };
    for status in store.find_known(fs, is_placeholder).await? {
        tracing::warn!(path = ?status.path.as_str(), "removing a file that the previous mount never committed");
        fs.files().remove_placeholder(&status.path, status.file).await?;
    }
    Ok(())
}
