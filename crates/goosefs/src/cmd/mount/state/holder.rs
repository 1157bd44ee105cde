//! Examines the running mount that holds a state directory. It may be of an earlier release.

use super::choice::Holder;
use super::{LOCK_FILE, existing};
use crate::cmd::Context;
use crate::cmd::mount::store::Store;
use crate::settings::client::process_user;
use client::FileStatus;
use nix::unistd::{Group, getegid};
use std::path::Path;
use std::time::Duration;
use types::Acl;

const EXAMINATION_TIMEOUT: Duration = Duration::from_secs(10);
/// The modes that a bucket's root, directories and files have in new state.
const ROOT_MODE: u16 = 0o750;
const DIRECTORY_MODE: u16 = 0o755;
const FILE_MODE: u16 = 0o644;

/// Asks the holder's master for links and changed rights. Without an answer, it is assumed to have some.
pub async fn examine(directory: &Path, store: &Store) -> Holder {
    match tokio::time::timeout(EXAMINATION_TIMEOUT, Box::pin(has_changes(directory, store))).await {
        Ok(Ok(false)) => Holder::WithoutChanges,
        _ => Holder::WithChanges,
    }
}

async fn has_changes(directory: &Path, store: &Store) -> anyhow::Result<bool> {
    let fs = Context::new(existing::client_settings(directory)?).connect().await?;
    let root = fs.files().entry(&store.root()?).await?;
    let own_user = process_user();
    let own_group = Group::from_gid(getegid())?.map_or_else(|| getegid().to_string(), |group| group.name);
    let is_changed = |status: &FileStatus, acl: &Acl| {
        let mode = match status.folder {
            true if status.mount_point => ROOT_MODE,
            true => DIRECTORY_MODE,
            false => FILE_MODE,
        };
        let has_default_group = status.group == root.status.group || status.group == own_group;
        let has_default_rights = status.mode.bits() == mode && status.owner == own_user && has_default_group;
        let are_rights_in_store = store.uri.scheme.has_modes();
        status.symlink.is_some() || !acl.is_empty() || !(has_default_rights || are_rights_in_store)
    };
    Ok(is_changed(&root.status, &root.acl)
        || fs.remembered_rights().await?.entries > 0
        || !store.find_known(&fs, is_changed).await?.is_empty())
}

/// Returns the id of the process that holds `directory`, unless it is in another process namespace.
pub fn process_id(directory: &Path) -> Option<u32> {
    let lock = directory.join(LOCK_FILE);
    // Only the links are read. Their targets may be in a mount that no longer responds.
    let holds_lock = |process: &u32| {
        let mut descriptors = std::fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
        descriptors.any(|descriptor| descriptor.path().read_link().is_ok_and(|file| file == lock))
    };
    let names = std::fs::read_dir("/proc").ok()?.flatten().map(|entry| entry.file_name());
    names.filter_map(|name| name.to_str()?.parse().ok()).find(holds_lock)
}
