//! Looks up and reads a table's files as one user.

use super::Resolved;
use super::location::{self, MountedStore};
use bytes::Bytes;
use futures::future::BoxFuture;
use master_fs::{FileSystem, Freshness, Order, PageQuery};
use master_shared::error::Error;
use master_shared::timers::yield_now;
use meta::{Reject, Status};
use tables::{Entry, METADATA_BYTES_MAX, Storage, Table};
use types::{GfsPath, PersistenceState, Principal, Right};
use ufs::{Key, StoreUri};

const PAGE_ENTRIES: usize = 10_000;

pub struct Files<'a> {
    pub fs: &'a FileSystem,
    pub principal: &'a Principal,
    stores: Vec<MountedStore>,
    may_list_neighbours: bool,
}

impl<'a> Files<'a> {
    pub async fn new(fs: &'a FileSystem, principal: &'a Principal) -> Result<Files<'a>, Error> {
        let mut stores = Vec::new();
        for mount in fs.mounts().await? {
            stores.extend(StoreUri::parse(&mount.uri).ok().map(|uri| MountedStore {
                uri,
                path: mount.path,
                properties: mount.properties,
            }));
        }
        Ok(Files { fs, principal, stores, may_list_neighbours: true })
    }

    /// Keeps the lookups of some Hive partitions from listing the table's other partitions.
    pub(super) fn for_selection(self, resolved: &Resolved) -> Files<'a> {
        Files { may_list_neighbours: resolved.is_whole() || !resolved.has_directories(), ..self }
    }

    pub fn path(&self, location: &str) -> Result<GfsPath, Error> {
        location::to_path(&self.stores, location).map_err(Error::Refused)
    }

    /// Fails unless the caller may list the table's directory.
    pub async fn check_readable(&self, table: &Table) -> Result<(), Error> {
        if table.location.is_empty() {
            return Ok(());
        }
        let caller = self.fs.caller(self.principal);
        let path = self.path(&table.location);
        if path.is_err() && self.fs.shared().config.security.is_required() {
            caller.check_superuser("see a table that is outside every namespace")?;
        }
        let path = path?;
        if !caller.superuser
            && let Some(directory) = self.find(&path).await?
        {
            self.fs.check_entry(&caller, Right::READ.and(Right::EXECUTE), &directory)?;
        }
        Ok(())
    }

    /// Looks up a path. An absence is confirmed in the store, because a catalog can be ahead of a cached listing.
    pub fn find<'b>(&'b self, path: &'b GfsPath) -> BoxFuture<'b, Result<Option<Status>, Error>> {
        Box::pin(async move {
            for freshness in [Freshness::Once, Freshness::Always] {
                let mut demand = self.fs.demand(freshness);
                demand.may_list_neighbours = self.may_list_neighbours;
                match self.fs.status_for(self.principal, path, demand).await {
                    Err(Error::Rejected(Reject::NotFound(_))) => {}
                    result => return result.map(Some),
                }
            }
            Ok(None)
        })
    }

    async fn entries(&self, location: &str, after: &str) -> Result<Vec<Entry>, Error> {
        let path = self.path(location)?;
        let mut entries = Vec::new();
        let mut next = Some(after.to_owned());
        while let Some(after) = &next {
            // In name order, a page that starts after a name may come from an earlier listing.
            let query = PageQuery {
                order: Order::Keys,
                prefix: "",
                after,
                limit: PAGE_ENTRIES,
                fresh: Freshness::Always,
                is_exact: false,
                skips_unreadable: false,
            };
            let page = match Box::pin(self.fs.page(self.principal, &path, &query)).await {
                Err(Error::Rejected(Reject::NotFound(_) | Reject::ParentIsFile(_))) => return Ok(Vec::new()),
                result => result?,
            };
            next = page.next;
            for entry in page.entries {
                let spot = entry.status.spot;
                if spot.inode.file().is_some_and(|file| file.complete) {
                    entries.push(Entry {
                        name: spot.path.file_name().to_owned(),
                        modified_unix_ms: spot.inode.modified.0,
                    });
                }
            }
            yield_now().await;
        }
        Ok(entries)
    }

    /// Reads a file from its under store, because a master has no data path to the workers.
    async fn content(&self, location: &str) -> Result<Bytes, Error> {
        let path = self.path(location)?;
        let status = self.find(&path).await?.ok_or_else(|| Reject::NotFound(path.clone()))?;
        self.fs.check_entry(&self.fs.caller(self.principal), Right::READ, &status)?;
        let refuse = |cause: String| Error::Refused(format!("cannot read the table's metadata in {path}: {cause}"));
        let Some(file) = status.spot.inode.file().filter(|file| file.persistence == PersistenceState::Persisted) else {
            return Err(refuse("it is not in the under store yet; run `goosefs fs persist`".to_owned()));
        };
        if file.length > METADATA_BYTES_MAX {
            return Err(refuse(format!("it exceeds {METADATA_BYTES_MAX} bytes")));
        }
        let store = self.fs.stores.get(status.spot.mount).map_err(|error| refuse(error.message))?;
        let key = Key::parse(&status.spot.key).map_err(|error| refuse(error.to_string()))?;
        let read = async { store.read(&key, 0..file.length, file.fingerprint.as_ref()).await?.collect().await };
        read.await.map_err(|error| refuse(types::sentence(&error)))
    }
}

#[async_trait::async_trait]
impl Storage for Files<'_> {
    async fn list(&self, location: &str, after: &str) -> tables::Result<Vec<Entry>> {
        Box::pin(self.entries(location, after)).await.map_err(to_tables)
    }

    async fn read(&self, location: &str) -> tables::Result<Bytes> {
        self.content(location).await.map_err(to_tables)
    }
}

fn to_tables(error: Error) -> tables::Error {
    tables::Error::new(error.kind(), error)
}
