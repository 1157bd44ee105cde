//! Creates directories in a store, and sets owners and modes where the store keeps them.

use super::{Stores, parse, store_error};
use master_shared::ufs_task::{TaskError, TaskOutput};
use std::collections::BTreeMap;
use types::{Mode, MountId};
use ufs::{Attributes, Key, UnderStore};

impl Stores {
    pub(super) async fn make_directory(&self, mount: MountId, key: &str) -> Result<TaskOutput, TaskError> {
        let store = self.get(mount)?;
        let status = self.shared.read_any(|read| meta::settled_at(read, mount, key));
        let status = status.map_err(|error| TaskError {
            kind: error.kind(),
            reason: error.reason(),
            message: error.to_string(),
        })?;
        let inode = status.map(|status| status.spot.inode);
        let key = parse(key)?;
        self.check_lease()?;
        store.make_dir(&key, inode.as_ref().map(|inode| inode.store_mode())).await.map_err(store_error)?;
        if let Some(inode) = inode.filter(|_| store.capabilities().modes) {
            set_owner(&*store, &key, Some(&inode.owner), Some(&inode.group)).await;
        }
        Ok(TaskOutput::Done(None))
    }

    /// Changes children before their parents, whose new mode may forbid access to them.
    pub(super) async fn set_attributes(
        &self,
        mount: MountId,
        keys: &[String],
        attributes: Attributes,
        modes: &BTreeMap<String, Mode>,
    ) -> Result<TaskOutput, TaskError> {
        let store = self.get(mount)?;
        for key in without_linked(&*store, keys).await?.iter().rev() {
            self.check_lease()?;
            set_owner(&*store, key, attributes.owner.as_deref(), attributes.group.as_deref()).await;
            let mode =
                Attributes { mode: modes.get(key.as_str()).copied().or(attributes.mode), ..Attributes::default() };
            if mode.mode.is_some()
                && let Err(error) = store.set_attributes(key, &mode).await
                && !error.is_not_found()
            {
                return Err(store_error(error));
            }
        }
        Ok(TaskOutput::Done(None))
    }
}

/// Returns `keys` without links to directories and the keys below them. The store itself skips links to files.
async fn without_linked(store: &dyn UnderStore, keys: &[String]) -> Result<Vec<Key>, TaskError> {
    let (mut links, mut real) = (Vec::new(), Vec::new());
    for key in keys {
        if links.iter().any(|link| key.starts_with(link)) {
            continue;
        }
        match store.stat_version(key).await.map_err(store_error)?.is_none() {
            true => links.extend(key.ends_with('/').then_some(key.as_str())),
            false => real.push(parse(key)?),
        }
    }
    Ok(real)
}

/// Sets the owner and group on a best-effort basis, as for new files: GooseFS users need not exist on the host, and
/// only root may change a file's owner.
async fn set_owner(store: &dyn UnderStore, key: &Key, owner: Option<&str>, group: Option<&str>) {
    let attributes = Attributes { owner: owner.map(str::to_owned), group: group.map(str::to_owned), mode: None };
    if attributes != Attributes::default()
        && let Err(error) = store.set_attributes(key, &attributes).await
    {
        tracing::debug!(%error, "owner and group are kept in GooseFS only");
    }
}
