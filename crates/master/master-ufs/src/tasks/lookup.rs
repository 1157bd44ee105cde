//! Reads metadata from an under store: a page of a directory, or an object with its parents.

use super::{Stores, directory_key, parse, store_error};
use master_shared::ufs_task::{ListFrom, TaskError, TaskOutput};
use meta::UfsEntry;
use types::{MountId, Name};
use ufs::{FOLDER_SUFFIX, Key, ObjectInfo, ObjectKind, ObjectVersion, UnderStore};

/// Lists up to `limit` entries of the directory at `key`.
pub(super) async fn list(
    store: &dyn UnderStore,
    key: &str,
    from: ListFrom,
    limit: usize,
) -> Result<TaskOutput, TaskError> {
    let key = directory_key(key);
    let after = match from {
        ListFrom::Start => None,
        ListFrom::Page(token) => Some(token),
        ListFrom::Entry { name, directory } => {
            let slash = if directory { "/" } else { "" };
            Some(store.behind(&parse(&format!("{key}{name}{slash}"))?))
        }
    };
    let page = match store.list(&parse(&key)?, after.as_ref(), limit).await {
        Ok(page) => page,
        // A directory that exists in the namespace but not in the store is listed as empty.
        Err(err) if err.is_not_found() && after.is_none() => ufs::Page::default(),
        Err(err) => return Err(store_error(err)),
    };
    let items = page.entries.iter().filter_map(to_found).collect();
    Ok(TaskOutput::Page { items, next: page.next, skipped: page.skipped })
}

/// Finds the `_$folder$` marker of the directory at `key`, which belongs to it but lies outside its prefix.
pub(crate) async fn folder_marker(store: &dyn UnderStore, key: &str) -> Result<Option<ObjectVersion>, TaskError> {
    let name = key.strip_suffix('/').filter(|_| !store.capabilities().directories);
    let Some(name) = name else { return Ok(None) };
    match store.stat_version(&format!("{name}{FOLDER_SUFFIX}")).await.map_err(store_error) {
        Ok(marker) => Ok(marker.filter(|marker| marker.length == 0)),
        Err(error) if error.is_transient() => Err(error),
        // The credential may cover only the prefix, or the key may be too long.
        Err(_) => Ok(None),
    }
}

impl Stores {
    /// Returns the entries of the parents of `key`, followed by its own entry. Returns an empty list if `key` is
    /// missing.
    pub async fn chain(&self, mount: MountId, key: &Key) -> Result<Vec<UfsEntry>, TaskError> {
        let Some(last) = self.stat(mount, key).await? else { return Ok(Vec::new()) };
        self.chain_to(mount, &last).await
    }

    /// Like [`Stores::chain`], for an entry that has been looked up.
    pub async fn chain_to(&self, mount: MountId, last: &ObjectInfo) -> Result<Vec<UfsEntry>, TaskError> {
        let store = self.get(mount)?;
        let trimmed = last.key.as_str().trim_end_matches('/');
        let mut out = Vec::new();
        for (slash, _) in trimmed.match_indices('/') {
            let parent = parse(&trimmed[..=slash])?;
            // The parents exist because the entry does. Only a store with attributes has more information about them.
            let info = if store.capabilities().modes { store.stat(&parent).await.map_err(store_error)? } else { None };
            out.extend(to_found(&info.unwrap_or_else(|| ObjectInfo::dir(parent))));
        }
        out.extend(to_found(last));
        Ok(out)
    }
}

/// Converts an object to a directory entry. Returns `None` if its name is not a valid GooseFS name.
pub fn to_found(info: &ObjectInfo) -> Option<UfsEntry> {
    Some(UfsEntry {
        name: Name::new(info.key.name()).ok()?,
        directory: info.kind == ObjectKind::Dir,
        length: info.length,
        modified: info.mtime(),
        fingerprint: info.fingerprint.clone(),
        owner: info.owner.clone(),
        group: info.group.clone(),
        mode: info.mode,
    })
}
