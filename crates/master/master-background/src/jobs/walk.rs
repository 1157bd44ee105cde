//! A resumable walk over a job's paths, in name order, with each directory after its entries.
//!
//! The walk holds one page per level of the tree. The directories of a page are listed from the store in parallel. The
//! walk is not a snapshot: entries that appear behind the cursor are missed.

use super::failure::{Cause, Failure, retrying};
use futures::stream::{self, BoxStream, StreamExt};
use master_fs::freshness::Demand;
use master_fs::{FileSystem, Freshness};
use master_shared::timers::yield_now;
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::{JobCursor, Reject, Status};
use std::collections::VecDeque;
use types::{GfsPath, Name, Principal, Right};

/// Concurrent lookups and listings in under stores.
const PARALLEL_LISTINGS: usize = 16;
/// A local store has little latency to hide, and each of its listings occupies a thread with its own heap.
const PARALLEL_LOCAL_LISTINGS: usize = 2;

/// The options with which a walk reads the namespace.
#[derive(Clone, Copy)]
pub struct Walker<'a> {
    pub fs: &'a FileSystem,
    pub principal: &'a Principal,
    /// `Never`, `Once`, or `Always` for listings that are newer than the walk.
    pub demand: Demand,
    pub crosses_mounts: bool,
    /// Whether to enter the caller's own directories regardless of their mode, as a recursive `chmod` must.
    pub owner_overrides: bool,
}

pub struct Visit {
    pub cursor: JobCursor,
    /// An error means that the path could not be found or listed.
    pub status: Result<Status, Failure>,
    /// Set if the refresh failed and the walk used the known metadata.
    pub stale: Option<Failure>,
}

/// A directory that is being walked.
struct Level {
    directory: Visit,
    ready: VecDeque<Visit>,
    after: Option<Name>,
    has_more: bool,
}

struct Walk<'a> {
    walker: Walker<'a>,
    roots: &'a [GfsPath],
    next_root: usize,
    ready_roots: VecDeque<Visit>,
    levels: Vec<Level>,
}

impl<'a> Walker<'a> {
    /// Visits everything after `cursor`.
    pub fn walk(self, roots: &'a [GfsPath], cursor: Option<&JobCursor>) -> BoxStream<'a, Visit> {
        let next_root = cursor.map_or(0, |cursor| cursor.root + 1);
        let levels = cursor.and_then(|cursor| Some(levels_above(cursor, roots.get(cursor.root)?))).unwrap_or_default();
        let walk = Walk { walker: self, roots, next_root, ready_roots: VecDeque::new(), levels };
        stream::unfold(walk, |mut walk| async move { Some((walk.next().await?, walk)) }).boxed()
    }

    /// Looks up a path. Queries the store only if the path is unknown.
    pub async fn status(self, path: &GfsPath) -> Result<Status, Failure> {
        let reader = self.reader();
        match self.fs.status(&reader, path, Freshness::Never).await {
            Err(_) if self.demand.fresh != Freshness::Never => {
                Ok(self.fs.status(&reader, path, Freshness::Once).await?)
            }
            status => Ok(status?),
        }
    }

    fn reader(self) -> Principal {
        if self.owner_overrides { Principal::system() } else { self.principal.clone() }
    }

    async fn open_all(self, entries: Vec<(JobCursor, Option<Status>)>) -> VecDeque<Visit> {
        let store = entries.first().and_then(|(_, listed)| self.fs.stores.get(listed.as_ref()?.spot.mount).ok());
        let uri = store.and_then(|store| ufs::StoreUri::parse(store.uri()).ok());
        let is_local = uri.is_some_and(|uri| uri.scheme.is_host_file_system());
        let parallelism = if is_local { PARALLEL_LOCAL_LISTINGS } else { PARALLEL_LISTINGS };
        let opened = stream::iter(entries).map(move |(cursor, listed)| async move {
            match listed {
                Some(file) if !file.spot.inode.is_directory() => Visit { cursor, status: Ok(file), stale: None },
                _ => Box::pin(self.open(cursor)).await,
            }
        });
        opened.buffered(parallelism).boxed().collect().await
    }

    /// Brings a path and its entries to the requested freshness.
    async fn open(self, cursor: JobCursor) -> Visit {
        let (shared, path) = (self.fs.shared(), &cursor.path);
        let refresh = |_| async move { Ok(self.fs.list_for(self.principal, path, self.demand, true).await?) };
        let stale = if self.demand.fresh == Freshness::Always { retrying(shared, refresh).await.err() } else { None };
        let status = retrying(shared, |_| self.load(path)).await;
        let is_directory = status.as_ref().is_ok_and(|status| status.spot.inode.is_directory());
        Visit { cursor, status, stale: if is_directory { stale.map(Failure::of_listing) } else { stale } }
    }

    async fn load(self, path: &GfsPath) -> Result<Status, Failure> {
        let status = self.status(path).await?;
        if self.lacks_entries(&status) {
            self.check_listable(&status).map_err(|reject| Failure::from(reject).of_listing())?;
            let listed = self.fs.list(&self.reader(), path, Freshness::Once).await;
            listed.map_err(|error| Failure::from(error).of_listing())?;
        }
        Ok(status)
    }

    fn lacks_entries(self, status: &Status) -> bool {
        let is_partial = |it: &meta::Directory| (it.persisted || it.mount.is_some()) && !it.loaded;
        self.demand.fresh != Freshness::Never && status.spot.inode.directory().is_some_and(is_partial)
    }

    fn check_listable(self, directory: &Status) -> Result<(), Reject> {
        let (caller, resolved) = (self.fs.caller(self.principal), &directory.spot);
        if self.owner_overrides && caller.user == resolved.inode.owner {
            return Ok(());
        }
        caller.check(Right::READ.and(Right::EXECUTE), &resolved.inode, &resolved.path)
    }

    async fn page(self, path: &GfsPath, after: Option<&Name>) -> Result<meta::Page, Failure> {
        // Entries may have expired since the previous page.
        self.load(path).await?;
        let caller = self.fs.caller(&self.reader());
        let page = self.fs.handle.read(|read| meta::list(read, &caller, path, after, ENTRIES_PER_STEP)).await??;
        if !page.parent.spot.inode.is_directory() {
            return Err(Reject::ParentIsFile(path.clone()).into());
        }
        self.check_listable(&page.parent)?;
        if self.lacks_entries(&page.parent) {
            return Err(Failure::new(Cause::Transient, "the directory changed while it was listed"));
        }
        Ok(page)
    }

    async fn read_page(self, level: &mut Level) {
        let JobCursor { root, path } = &level.directory.cursor;
        let after = level.after.as_ref();
        match retrying(self.fs.shared(), |_| self.page(path, after)).await {
            Ok(mut page) => {
                page.entries.retain(|entry| !entry.spot.inode.extension().hidden);
                page.entries.retain(|entry| self.crosses_mounts || entry.spot.mount == page.parent.spot.mount);
                let locate = |entry: Status| (JobCursor { root: *root, path: entry.spot.path.clone() }, Some(entry));
                level.ready = self.open_all(page.entries.into_iter().map(locate).collect()).await;
                (level.directory.status, level.has_more, level.after) =
                    (Ok(page.parent), page.next.is_some(), page.next);
            }
            Err(failure) => (level.directory.status, level.has_more) = (Err(failure.of_listing()), false),
        }
        yield_now().await;
    }
}

impl Walk<'_> {
    async fn next(&mut self) -> Option<Visit> {
        loop {
            let visit = match self.levels.last_mut() {
                None => self.next_root().await?,
                Some(level) => match level.ready.pop_front() {
                    Some(visit) => visit,
                    None if level.has_more => {
                        self.walker.read_page(level).await;
                        continue;
                    }
                    None => return self.levels.pop().map(|level| level.directory),
                },
            };
            if !visit.status.as_ref().is_ok_and(|status| status.spot.inode.is_directory()) {
                return Some(visit);
            }
            self.levels.push(Level { directory: visit, ready: VecDeque::new(), after: None, has_more: true });
        }
    }

    async fn next_root(&mut self) -> Option<Visit> {
        if self.ready_roots.is_empty() {
            let indexes = self.next_root..self.roots.len().min(self.next_root + ENTRIES_PER_STEP);
            self.next_root = indexes.end;
            let roots = indexes.map(|root| (JobCursor { root, path: self.roots[root].clone() }, None)).collect();
            self.ready_roots = self.walker.open_all(roots).await;
        }
        self.ready_roots.pop_front()
    }
}

/// Rebuilds the directories that were open when the walk passed `cursor`. Their next pages supply their statuses.
fn levels_above(cursor: &JobCursor, root: &GfsPath) -> Vec<Level> {
    let level = |(name, entry): (Name, GfsPath)| {
        let path = entry.parent().filter(|parent| parent.is_within(root))?;
        let status = Err(Reject::NotFound(path.clone()).into());
        let directory = Visit { cursor: JobCursor { root: cursor.root, path }, status, stale: None };
        Some(Level { directory, ready: VecDeque::new(), after: Some(name), has_more: true })
    };
    cursor.path.levels().filter_map(level).collect()
}
