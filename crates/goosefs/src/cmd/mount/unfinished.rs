//! Handles the renames and deletes that the previous mount of a store has left unfinished.
//!
//! A writable mount ends them. A read-only mount must not, but their names stay reserved until they end. It
//! therefore runs on a copy of the metadata in which they are abandoned, and leaves the original for a writable mount.
//! The copy has a cache of its own, because it allocates block ids that the original will allocate again.

use super::private_files::{create_private, is_own_directory};
use super::recovery;
use super::state::State;
use super::store::Store;
use ::master::{Master, MasterConfig, UnfinishedChange};
use anyhow::Context as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use types::GfsPath;

pub const ABANDONED: &str = "it is unfinished, and waits for the next writable mount";
/// A rename with many copies takes longer to stop, and continues to do so after the mount is ready.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns a line for the user about each rename and delete.
pub fn notices(changes: &[UnfinishedChange], store: &Store) -> String {
    let quoted = |path: &GfsPath| store.quoted_name(path);
    let actor = if store.is_read_only() { "The next writable mount" } else { "This mount" };
    let notice = |change: &UnfinishedChange| match change {
        UnfinishedChange::Rename { from, to, is_committed } => {
            let from = quoted(from);
            let to = quoted(to);
            let outcome = match is_committed {
                true => format!("deletes the rest of {from}, so keep {to}"),
                false => format!("stops it and keeps {from}; some copies may remain at {to}"),
            };
            Some(format!("The previous mount did not finish the rename of {from} to {to}. {actor} {outcome}.\n"))
        }
        UnfinishedChange::Delete { path } => {
            Some(format!("The previous mount did not finish the delete of {}. {actor} stops it.\n", quoted(path)))
        }
        _ => None,
    };
    let mut notices: String = changes.iter().filter_map(notice).collect();
    if store.is_read_only() && !changes.is_empty() {
        notices.push_str("This mount shows the store as it is, and has a temporary cache.\n");
    }
    notices
}

/// Waits until the deletes and the uncommitted renames have stopped. Until then, deleted files are listed, and targets
/// look absent. Those would appear under the hands of a user who is tidying up.
pub async fn wait_for_stops(master: &Master) -> anyhow::Result<()> {
    let is_stopping = |change: &UnfinishedChange| {
        matches!(change, UnfinishedChange::Rename { is_committed: false, .. } | UnfinishedChange::Delete { .. })
    };
    let all_stopped = async {
        while master.unfinished_changes().await?.iter().any(is_stopping) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    };
    tokio::time::timeout(STOP_TIMEOUT, all_stopped).await.unwrap_or(Ok(()))
}

/// The directories of the copy that a read-only mount may run on.
pub struct Copy {
    state: PathBuf,
    pub cache: PathBuf,
}

impl Copy {
    pub fn of(state: &State, cache_parent: &Path) -> Copy {
        let mut directory = state.directory.clone().into_os_string();
        directory.push("-read-only");
        Copy { state: directory.into(), cache: state.temporary_cache(cache_parent) }
    }

    /// Copies the metadata of a stopped master, and makes `state` refer to the copy. The original stays locked.
    pub fn create(&self, state: &mut State, master: &MasterConfig) -> anyhow::Result<()> {
        create_private(&self.state)?;
        for original in [&master.journal_dir, &master.metastore_dir, &master.key_file] {
            let copy = self.state.join(original.strip_prefix(&state.directory)?);
            copy_tree(original, &copy)
                .with_context(|| format!("cannot copy {} to {}", original.display(), copy.display()))?;
        }
        state.directory.clone_from(&self.state);
        recovery::mark_dirty(state)
    }

    /// Removes the copy if it exists. One that remains is removed by the next mount.
    pub fn remove(&self) {
        for directory in [&self.cache, &self.state] {
            if is_own_directory(directory)
                && let Err(error) = fs::remove_dir_all(directory)
            {
                tracing::warn!(directory = %directory.display(), %error, "cannot remove a temporary directory");
            }
        }
    }
}

fn copy_tree(from: &Path, to: &Path) -> std::io::Result<()> {
    if !from.is_dir() {
        return fs::copy(from, to).map(drop);
    }
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        copy_tree(&from.join(&name), &to.join(&name))?;
    }
    Ok(())
}
