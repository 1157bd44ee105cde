//! Presents the keys of a bucket that have no inode. An empty object or a prefix gets a stand-in, and any other key
//! fails the listing that reaches it.

use super::{if_present, store_key};
use crate::cursor::PassedKey;
use crate::freshness::{Demand, ListPlan, Opening, just_before};
use crate::{EntryPage, FileSystem, Freshness, ObjectRead, Order, PageQuery};
use master_shared::error::Error;
use master_shared::level::KeyedEntry;
use master_ufs::stores::store_error;
use meta::{Caller, Reject, Status};
use types::{GfsPath, Name, Principal, Right};

/// Keys that a listing reads to find out whether anything is below a prefix.
const PROBED_KEYS: usize = 8;

impl EntryPage {
    /// Adds the keys that a walk has passed. Returns false if the page is full, and ends before one of them.
    pub(crate) fn add_omitted(&mut self, passed: Vec<PassedKey>, query: &PageQuery<'_>) -> Result<bool, Error> {
        for PassedKey { key, directory, omitted } in passed {
            if self.entries.len() >= query.limit {
                self.next = self.entries.last().map(|last| last.key.clone());
                return Ok(false);
            }
            let Some(entry) = omitted.entry.filter(|entry| !entry.directory || query.order == Order::Keys) else {
                return Err(unlistable(&directory, &omitted.key, &omitted.why));
            };
            self.entries.push(KeyedEntry { key, status: directory.stand_in(&entry) });
        }
        Ok(true)
    }
}

impl FileSystem {
    /// Like [`FileSystem::status`], but prefers an empty object without an inode that a listing has found at `path`.
    pub async fn object_status(
        &self,
        principal: &Principal,
        path: &GfsPath,
        fresh: Freshness,
        object: ObjectRead<'_>,
    ) -> Result<Status, Error> {
        // Icechunk deletes the listed chunks that its revalidated root does not lead to, so both must be current.
        let is_key_listing = object.opening == Some(Opening::Revalidation);
        let demand = Demand { is_key_listing, ..self.demand(fresh) };
        let status = self.status_to_read(principal, path, demand, object).await;
        let is_taken = status.as_ref().map_or_else(
            |error| !matches!(error, Error::Rejected(Reject::NotFound(_))),
            |status| !status.spot.inode.is_directory(),
        );
        let Some(parent) = path.parent().filter(|_| !is_taken) else { return status };
        let Some(directory) = if_present(self.known_directory(&parent).await)? else { return status };
        let find = || self.checks.omitted_at(directory.spot.inode.id, path.file_name())?.entry;
        if find().is_some() {
            let plan = ListPlan::plain(self.listing_bound(&directory, demand));
            self.cover(&directory, &just_before(path.file_name()), plan).await?;
        }
        find().map_or(status, |entry| Ok(directory.stand_in(&entry)))
    }

    /// Fails if a listing starts below a file or an invalid name, where no walk leads, and the store has a key there.
    /// Call it after the walk, which loads that file.
    pub(crate) async fn check_start(
        &self,
        principal: &Principal,
        root: &GfsPath,
        query: &PageQuery<'_>,
    ) -> Result<(), Error> {
        let is_resumed = query.order == Order::KeysRecursive && query.after.starts_with(query.prefix);
        let start = if is_resumed { query.after } else { query.prefix };
        let Some((directory, hidden)) = self.hidden_prefix(root, start).await? else { return Ok(()) };
        let Some(store) = self.bucket(&directory.mount).await? else { return Ok(()) };
        self.status(principal, &directory.spot.path, Freshness::Never).await?;
        self.caller(principal).check(Right::READ, &directory.spot.inode, &directory.spot.path)?;
        let Some(base) = root.below(&directory.mount.path) else { return Ok(()) };
        let in_store = |key: &str| if base.is_empty() { key.to_owned() } else { format!("{base}/{key}") };
        let prefix = in_store(if query.prefix.starts_with(hidden) { query.prefix } else { hidden });
        if ufs::StoreUri::exceeded_key_limit(&directory.mount.uri, prefix.len()).is_some() {
            return Ok(());
        }
        let after = just_before(&prefix).max(in_store(query.after));
        let listed = store.list_versions(&store_key(&directory.spot.key)?, Some(&after), PROBED_KEYS).await;
        let mut objects = listed.map_err(store_error)?.objects;
        objects.retain(|object| object.key.starts_with(&prefix));
        self.stores.drop_deleted(directory.spot.mount, &mut objects).await?;
        let why = format!("{hidden:?} cannot be a directory: its name is invalid, or is that of a file");
        objects.first().map_or(Ok(()), |object| Err(unlistable(&directory, &object.key, &why)))
    }

    /// Returns the shortest prefix of `key` that ends in a slash and cannot be a directory, with the directory above it.
    async fn hidden_prefix<'a>(&self, root: &GfsPath, key: &'a str) -> Result<Option<(Status, &'a str)>, Error> {
        let (mut path, mut end) = (root.clone(), 0);
        for component in key.split_inclusive('/').filter_map(|component| component.strip_suffix('/')) {
            end += component.len() + 1;
            let child = Name::new(component).and_then(|name| path.join(&name)).ok();
            match child {
                Some(child) if !self.is_file(&child).await? => path = child,
                Some(_) | None => {
                    let directory = if_present(self.status(&Principal::system(), &path, Freshness::Once).await)?;
                    return Ok(directory.filter(|it| it.spot.inode.is_directory()).map(|it| (it, &key[..end])));
                }
            }
        }
        Ok(None)
    }

    async fn is_file(&self, path: &GfsPath) -> Result<bool, Error> {
        let status = self.handle.read(|read| meta::status(read, &Caller::system(), path)).await?;
        Ok(status.is_ok_and(|status| !status.spot.inode.is_directory()))
    }
}

fn unlistable(directory: &Status, key: &str, why: &str) -> Error {
    let (path, store) = (&directory.spot.path, &directory.mount.uri);
    Error::Refused(format!(
        "a listing of {path} would omit the key {key:?} of {store}, which cannot be a path: {why}; rename or delete it \
         in the store, or list a narrower prefix"
    ))
}
