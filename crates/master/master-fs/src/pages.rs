//! Paged listings and content summaries. Each request does bounded work, and returns the key to continue after.

use super::cursor::Cursor;
use super::steady::{PageAttempts, PageRange};
use super::{FileSystem, Freshness};
use crate::freshness::{Demand, PAGE_KEYS};
use master_shared::error::Error;
use master_shared::level::{KeyedEntry, Order};
use meta::{Inode, Node, Reject, Status};
use std::time::Duration;
use types::{GfsPath, LogIndex, Monotonic, Principal};

/// Maximum entries that one request visits, including those that it skips.
const VISITS_MAX: usize = 10_000;
/// A request returns early after this time, which matters when it has to load many directories.
const TIME_MAX: Duration = Duration::from_secs(5);

pub struct PageQuery<'a> {
    pub order: Order,
    pub prefix: &'a str,
    /// Empty for the first page.
    pub after: &'a str,
    /// At least 1.
    pub limit: usize,
    pub fresh: Freshness,
    /// In key order, list the store's markers too, and fail instead of omitting a key that has no inode.
    pub is_exact: bool,
    /// Omit the entries of subdirectories that the caller may not read, instead of failing.
    pub skips_unreadable: bool,
}

#[derive(Default)]
pub struct EntryPage {
    pub entries: Vec<KeyedEntry>,
    pub next: Option<String>,
}

#[derive(Default)]
pub struct SummaryStep {
    pub files: u64,
    pub directories: u64,
    pub bytes: u64,
    pub next: Option<String>,
}

impl FileSystem {
    /// Reads one page of the entries below `root`.
    pub async fn page(&self, principal: &Principal, root: &GfsPath, query: &PageQuery<'_>) -> Result<EntryPage, Error> {
        let demand = Demand { is_key_listing: query.order != Order::Names, ..self.demand(query.fresh) };
        let range = PageRange {
            root: root.clone(),
            prefix: query.prefix.to_owned(),
            after: query.after.to_owned(),
            is_recursive: query.order == Order::KeysRecursive,
        };
        let seen = self.shared().applied();
        let mut attempts = PageAttempts::begin(self, range, demand);
        let mut was_overtaken = false;
        let page = loop {
            let page = self.walk_page(principal, root, query, demand).await?;
            if !was_overtaken && self.is_overtaken(&page, seen, demand) {
                was_overtaken = true;
            } else if attempts.finish(page.next.as_deref()).await? {
                break page;
            }
        };
        if query.is_exact {
            Box::pin(self.check_start(principal, root, query)).await?;
        }
        Ok(page)
    }

    /// Returns whether a page may show the result of a concurrent lookup without the writes that preceded it.
    fn is_overtaken(&self, page: &EntryPage, seen: LogIndex, demand: Demand) -> bool {
        let changed = page.entries.iter().map(|entry| &entry.status.spot).filter(|entry| entry.inode.changed > seen);
        changed.filter_map(|entry| entry.path.parent()).any(|it| self.contradicted_at(&it) > Some(demand.began))
    }

    async fn walk_page(
        &self,
        principal: &Principal,
        root: &GfsPath,
        query: &PageQuery<'_>,
        demand: Demand,
    ) -> Result<EntryPage, Error> {
        // Programs refresh a directory by requesting its first name.
        if query.order == Order::Names
            && query.fresh == Freshness::Always
            && query.prefix.is_empty()
            && query.after.is_empty()
        {
            Box::pin(self.list_for(principal, root, demand, false)).await?;
        }
        let cursor = Cursor::new(self, principal, demand, query.order).with_range(query.prefix, query.after);
        let mut cursor = cursor.with_expected_entries(query.limit);
        let mut page = EntryPage::default();
        if query.is_exact {
            cursor.collect_omitted();
        }
        if query.skips_unreadable {
            cursor.skip_unreadable();
        }
        match query.prefix.rfind('/').filter(|_| query.order != Order::Names) {
            Some(slash) => {
                let key = &query.prefix[..=slash];
                page.entries
                    .extend(Box::pin(self.enter_prefix(&mut cursor, principal, root, key, query, demand)).await?);
            }
            None => cursor.enter(root, "").await?,
        }
        let (started, mut visits) = (self.shared().clock.monotonic(), 0);
        loop {
            let next = cursor.next().await?;
            if !page.add_omitted(cursor.take_omitted(), query)? {
                return Ok(page);
            }
            let Some(entry) = next else { break };
            visits += 1;
            let is_listed = self.is_listed(&cursor, &entry, query.order, demand).await?
                || (query.is_exact && self.has_marker(&entry.status, demand).await?);
            if is_listed && page.entries.len() == query.limit {
                page.next = page.entries.last().map(|last| last.key.clone());
                break;
            }
            page.next = self.is_step_over(started, visits).then(|| entry.key.clone());
            page.entries.extend(is_listed.then_some(entry));
            if page.next.is_some() {
                break;
            }
            // Only a small page justifies a further store request to find out whether it is the last.
            if page.entries.len() >= PAGE_KEYS {
                cursor.stop_loading();
            }
        }
        if cursor.has_paused() {
            page.next = page.entries.last().map(|last| last.key.clone());
        }
        // The walk skips a directory that turns out to be gone, so check that the root still exists.
        if page.entries.is_empty() && page.next.is_none() {
            self.directory_status(principal, root, demand).await?;
        }
        Ok(page)
    }

    /// Counts the next part of the tree at `path`. The first step, whose `after` is empty, includes `path` itself.
    pub async fn summary_step(
        &self,
        principal: &Principal,
        path: &GfsPath,
        after: &str,
        fresh: Freshness,
    ) -> Result<SummaryStep, Error> {
        let demand = self.demand(fresh);
        let mut step = SummaryStep::default();
        if after.is_empty() {
            let root = self.status_for(principal, path, demand).await?.spot.inode;
            step.add(&root);
            if !root.is_directory() {
                return Ok(step);
            }
        }
        let mut cursor = Cursor::new(self, principal, demand, Order::KeysRecursive).with_range("", after);
        cursor.enter(path, "").await?;
        let (started, mut visits) = (self.shared().clock.monotonic(), 0);
        while step.next.is_none()
            && let Some(entry) = cursor.next().await?
        {
            visits += 1;
            step.add(&entry.status.spot.inode);
            step.next = self.is_step_over(started, visits).then_some(entry.key);
        }
        Ok(step)
    }

    /// Starts the walk in the directory `key`, if it exists. Returns that directory if it is listed itself.
    async fn enter_prefix(
        &self,
        cursor: &mut Cursor<'_>,
        principal: &Principal,
        root: &GfsPath,
        key: &str,
        query: &PageQuery<'_>,
        demand: Demand,
    ) -> Result<Option<KeyedEntry>, Error> {
        let is_passed = query.after > key && !query.after.starts_with(key);
        // Parsing drops repeated slashes, but no key contains them.
        let path =
            GfsPath::parse(&format!("{root}/{key}")).ok().filter(|path| path.below(root) == key.strip_suffix('/'));
        if let Some(path) = path.filter(|path| !is_passed && path != root)
            && cursor.try_start_in(&path, key).await?
        {
            if key != query.prefix || key <= query.after {
                return Ok(None);
            }
            let Ok(status) = self.handle.read(|read| meta::status(read, &self.caller(principal), &path)).await? else {
                return Ok(None);
            };
            let directory = KeyedEntry { key: key.to_owned(), status };
            let is_listed = self.is_listed(cursor, &directory, Order::KeysRecursive, demand).await?;
            if query.is_exact && !is_listed {
                // The walk needs this page of the store next, and it shows the marker.
                self.holds_objects(cursor, &directory, demand).await?;
            }
            let is_listed = is_listed || (query.is_exact && self.has_marker(&directory.status, demand).await?);
            return Ok(is_listed.then_some(directory));
        }
        let is_directory = self.directory_status(principal, root, demand).await?.spot.inode.is_directory();
        if is_directory { Ok(None) } else { Err(Reject::ParentIsFile(root.clone()).into()) }
    }

    async fn is_listed(
        &self,
        walk: &Cursor<'_>,
        entry: &KeyedEntry,
        order: Order,
        demand: Demand,
    ) -> Result<bool, Error> {
        let inode = &entry.status.spot.inode;
        let holds_objects = |demand| Box::pin(self.holds_objects(walk, entry, demand));
        Ok(match order {
            Order::Names => true,
            Order::Keys | Order::KeysRecursive if !inode.is_directory() => is_object(inode),
            // The listing of its parent has removed the directory's objects if the store has none.
            Order::Keys => {
                is_object(inode)
                    || holds_objects(Demand { fresh: Freshness::Never, ..demand }).await?
                    || holds_objects(demand).await?
            }
            Order::KeysRecursive => {
                is_object(inode)
                    && !holds_objects(demand).await?
                    && self.known_directory(&entry.status.spot.path).await.is_ok()
            }
        })
    }

    /// Returns whether an entry is a directory that still exists and has a marker. A mount point has no key.
    async fn has_marker(&self, entry: &Status, demand: Demand) -> Result<bool, Error> {
        Ok(entry.spot.inode.is_directory()
            && entry.spot.path != entry.mount.path
            && self.known_directory(&entry.spot.path).await.is_ok()
            && Box::pin(self.marker(entry, self.bound(&entry.mount, demand), false)).await?.is_some())
    }

    /// Returns whether a recursive key listing of `directory` has entries. Returns true if the search takes too long.
    async fn holds_objects(&self, walk: &Cursor<'_>, directory: &KeyedEntry, demand: Demand) -> Result<bool, Error> {
        // Listing a parent needs no permission on its subdirectories.
        let system = Principal::system();
        let mut cursor = walk.side_walk(&system, demand).with_range("", &directory.key);
        cursor.try_enter(&directory.status.spot.path, &directory.key).await?;
        let (started, mut visits) = (self.shared().clock.monotonic(), 0);
        while let Some(KeyedEntry { key, status }) = cursor.next().await? {
            visits += 1;
            if is_object(&status.spot.inode) || self.is_step_over(started, visits) {
                return Ok(true);
            }
            if status.spot.inode.is_directory() {
                cursor.try_enter(&status.spot.path, &key).await?;
            }
        }
        Ok(false)
    }

    fn is_step_over(&self, started: Monotonic, visits: usize) -> bool {
        visits >= VISITS_MAX || self.shared().clock.monotonic() - started >= TIME_MAX
    }
}

impl SummaryStep {
    fn add(&mut self, inode: &Inode) {
        match &inode.node {
            Node::File(file) => (self.files, self.bytes) = (self.files + 1, self.bytes.saturating_add(file.length)),
            Node::Directory(_) => self.directories += 1,
        }
    }
}

/// Returns whether an inode has an S3 key of its own.
pub(super) fn is_object(inode: &Inode) -> bool {
    match &inode.node {
        Node::File(file) => file.complete && inode.extension().symlink.is_none(),
        Node::Directory(_) => !inode.extension().implicit,
    }
}
