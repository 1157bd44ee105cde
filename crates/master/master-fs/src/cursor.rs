//! A depth-first walk that can resume after any key, and loads each range from the under store when it reaches that
//! range.

use super::FileSystem;
use super::objects::if_present;
use crate::freshness::{Bound, Covered, Demand, Freshness, ListPlan, Omitted, PAGE_KEYS, Prefix, just_before};
use crate::waits::Wait;
use master_shared::error::Error;
use master_shared::level::{KeyedEntry, Level, Order, overtaking_prefixes};
use meta::{Reject, Status};
use std::time::Duration;
use types::{GfsPath, Name, Principal, Right};

/// The longest pause between two pages of one listing for which the earlier store listing is reused.
const RESUME_WINDOW: Duration = Duration::from_secs(300);
/// Maximum reloads of a range whose entries keep expiring.
const RELOADS_MAX: usize = 4;

pub(super) struct Cursor<'a> {
    fs: &'a FileSystem,
    principal: &'a Principal,
    demand: Demand,
    order: Order,
    /// Only keys that start with `prefix` and sort after `after` are returned.
    prefix: &'a str,
    after: &'a str,
    /// The tree whose recursive listing supplies missing ranges.
    tree: Option<GfsPath>,
    /// The number of entries that the caller expects to read.
    expected_entries: usize,
    /// The open directories, outermost first.
    open: Vec<OpenDirectory>,
    since_yield: usize,
    may_load: bool,
    has_paused: bool,
    skips_unreadable: bool,
    /// The keys without an inode that the walk has passed. `None` unless the caller collects them.
    omitted: Option<Vec<PassedKey>>,
}

/// A key or prefix of the store that has no inode.
pub(super) struct PassedKey {
    /// The key in the walk.
    pub key: String,
    pub directory: Status,
    pub omitted: Omitted,
}

struct OpenDirectory {
    level: Level,
    /// The directory's key in the walk. Empty, or ends in a slash.
    key: String,
    bound: Bound,
    /// The walk has passed the entries up to this position.
    position: String,
    /// The subdirectory at `position` still has to be entered.
    resumes: bool,
    /// The extent to which the entries after `position` are known.
    covered: Covered,
    /// `covered` was extended since the last entry was returned.
    is_extended: bool,
    /// Positions beyond `covered` that are known too.
    probed: Vec<String>,
    reloads: usize,
}

/// A range that must be known before the walk continues.
enum Gap {
    /// The range that directly follows the known range.
    Next(String),
    /// A later range, which shows whether one subdirectory exists.
    Probe(String),
    /// The current range, from which entries have expired.
    Expired,
}

impl<'a> Cursor<'a> {
    pub fn new(fs: &'a FileSystem, principal: &'a Principal, demand: Demand, order: Order) -> Cursor<'a> {
        let (prefix, after, tree, open) = Default::default();
        let (expected_entries, since_yield, may_load, has_paused) = (PAGE_KEYS, 0, true, false);
        Cursor {
            fs,
            principal,
            demand,
            order,
            prefix,
            after,
            tree,
            expected_entries,
            open,
            since_yield,
            may_load,
            has_paused,
            skips_unreadable: false,
            omitted: None,
        }
    }

    /// Makes a walk in key order collect the keys that have no inode, for [`Cursor::take_omitted`].
    pub fn collect_omitted(&mut self) {
        self.omitted = Some(Vec::new());
    }

    /// Makes a recursive walk return the directories that the caller may not read, without entering them.
    pub fn skip_unreadable(&mut self) {
        self.skips_unreadable = true;
    }

    /// Returns the keys without an inode that precede the last result of [`Cursor::next`], in order.
    pub fn take_omitted(&mut self) -> Vec<PassedKey> {
        self.omitted.as_mut().map(std::mem::take).unwrap_or_default()
    }

    pub fn with_range(self, prefix: &'a str, after: &'a str) -> Cursor<'a> {
        Cursor { prefix, after, ..self }
    }

    pub fn with_expected_entries(self, expected_entries: usize) -> Cursor<'a> {
        Cursor { expected_entries, ..self }
    }

    /// Returns a cursor over single levels that shares this one's store listings.
    pub fn side_walk<'b>(&self, principal: &'b Principal, demand: Demand) -> Cursor<'b>
    where
        'a: 'b,
    {
        Cursor {
            tree: self.tree.clone(),
            expected_entries: self.expected_entries,
            ..Cursor::new(self.fs, principal, demand, Order::Keys)
        }
    }

    /// Makes the walk end where it would need a store request. See [`Cursor::has_paused`].
    pub fn stop_loading(&mut self) {
        self.may_load = false;
    }

    /// Returns whether the walk ended at a range that is not known, so that more entries may follow.
    pub fn has_paused(&self) -> bool {
        self.has_paused
    }

    /// Makes the entries of the directory at `path`, whose key is `key`, the next ones of the walk.
    pub async fn enter(&mut self, path: &GfsPath, key: &str) -> Result<(), Error> {
        let directory = self.fs.directory_status(self.principal, path, self.demand).await?;
        if !directory.spot.inode.is_directory() {
            return Err(Reject::ParentIsFile(path.clone()).into());
        }
        self.fs.caller(self.principal).check(Right::READ, &directory.spot.inode, path)?;
        if self.order == Order::KeysRecursive {
            self.tree.get_or_insert_with(|| path.clone());
        }
        let after = self.after.strip_prefix(key).unwrap_or_default();
        let position = match self.order {
            Order::Names => after,
            Order::Keys | Order::KeysRecursive => after.split_inclusive('/').next().unwrap_or_default(),
        };
        let resumes = self.order == Order::KeysRecursive && position.ends_with('/');
        if resumes && let Ok(inner) = Name::new(position.trim_end_matches('/')).and_then(|name| path.join(&name)) {
            if_present(self.fs.directory_status(self.principal, &inner, self.demand).await)?;
        }
        let position = just_before(self.name_prefix(key)).max(position.to_owned());
        let open = OpenDirectory {
            bound: self.bound(&directory, after),
            level: Level::open(directory, self.order, self.name_prefix(key), &position),
            key: key.to_owned(),
            covered: Covered { until: Some(position.clone()), seen: self.fs.shared().applied(), is_new: false },
            position,
            resumes,
            is_extended: false,
            probed: Vec::new(),
            reloads: 0,
        };
        self.open.push(open);
        Ok(())
    }

    /// Like [`Cursor::enter`], but returns false if `path` is not, or no longer, a directory.
    pub async fn try_enter(&mut self, path: &GfsPath, key: &str) -> Result<bool, Error> {
        Ok(if_present(self.enter(path, key).await)?.is_some())
    }

    /// Like [`Cursor::try_enter`], for the directory in which the walk starts. It may be unknown.
    pub async fn try_start_in(&mut self, path: &GfsPath, key: &str) -> Result<bool, Error> {
        if key == self.prefix && self.after.is_empty() {
            let is_recursive = self.order == Order::KeysRecursive;
            let load = self.fs.load_first_page(self.principal, path, is_recursive, self.needed_keys(), self.demand);
            if Box::pin(load).await? == Prefix::Missing {
                return Ok(false);
            }
        }
        self.try_enter(path, key).await
    }

    /// Returns the next entry that is not hidden. A recursive walk returns a directory before its entries.
    pub async fn next(&mut self) -> Result<Option<KeyedEntry>, Error> {
        while !self.has_paused
            && let Some(mut open) = self.open.pop()
        {
            let Some(entry) = if_present(self.next_in(&mut open).await)?.flatten() else { continue };
            let entry = KeyedEntry { key: format!("{}{}", open.key, entry.key), status: entry.status };
            self.open.push(open);
            self.fs.shared().yield_queue.yield_after(1, &mut self.since_yield).await;
            let resolved = &entry.status.spot;
            if resolved.inode.extension().hidden {
                continue;
            }
            let is_readable =
                || resolved.inode.allows(&self.fs.caller(self.principal), Right::READ.and(Right::EXECUTE));
            let descends = self.order == Order::KeysRecursive
                && resolved.inode.is_directory()
                && (!self.skips_unreadable || is_readable());
            if (!descends || self.try_enter(&resolved.path, &entry.key).await?) && entry.key.as_str() > self.after {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    async fn next_in(&mut self, open: &mut OpenDirectory) -> Result<Option<KeyedEntry>, Error> {
        loop {
            let next = open.level.next(self.fs.shared()).await?;
            if next.as_ref().is_some_and(|next| next.key == open.position && !open.resumes) {
                continue;
            }
            let Some(gap) = self.gap(open, next.as_ref().map(|next| next.key.as_str())) else {
                self.pass_omitted(open, next.as_ref().map(|next| next.key.as_str()));
                if let Some(next) = &next {
                    open.position.clone_from(&next.key);
                }
                (open.resumes, open.is_extended, open.reloads) = (false, false, 0);
                return Ok(next);
            };
            Box::pin(self.fill(open, gap)).await?;
            if self.has_paused {
                return Ok(None);
            }
        }
    }

    /// Collects the keys without an inode between the walk's position and `next`.
    fn pass_omitted(&mut self, open: &OpenDirectory, next: Option<&str>) {
        let directory = open.level.directory();
        // The keys of a mount that the walk has entered belong to another store.
        let Some(passed) = self.omitted.as_mut().filter(|_| directory.spot.key.ends_with(&open.key)) else { return };
        for (position, omitted) in self.fs.checks.omitted(directory.spot.inode.id, &open.position, next) {
            let key = format!("{}{position}", open.key);
            // One level shows a subdirectory as a prefix, whatever is below it.
            let is_shown = self.order == Order::Keys && next == Some(&position);
            if key.starts_with(self.prefix) && key.as_str() > self.after && !is_shown {
                passed.push(PassedKey { key, directory: directory.clone(), omitted });
            }
        }
    }

    /// Returns the range that must be loaded before the walk can return `next`, or end the directory if `next` is
    /// `None`.
    fn gap(&self, open: &OpenDirectory, next: Option<&str>) -> Option<Gap> {
        if self.demand.fresh == Freshness::Never {
            return None;
        }
        if self.fs.has_lost_names(open.level.directory(), open.covered.seen) && next != Some(&open.position) {
            return Some(Gap::Expired);
        }
        let (until, prefix) = (open.covered.until.as_deref()?, self.name_prefix(&open.key));
        if until > prefix && !until.starts_with(prefix) {
            return None;
        }
        let Some(next) = next.filter(|next| *next <= until) else { return Some(Gap::Next(until.to_owned())) };
        // In name order, a subdirectory comes before the names that extend it, but the store lists it after them.
        let is_pending = |name: &&str| self.order == Order::Names && *name > open.position.as_str();
        let keys = overtaking_prefixes(next).filter(is_pending).map(|name| format!("{name}/"));
        let key = keys
            .into_iter()
            .find(|key| key.as_str() > until && key.starts_with(prefix) && !open.probed.contains(key))?;
        Some(if open.is_extended { Gap::Probe(key) } else { Gap::Next(until.to_owned()) })
    }

    /// Loads a gap, and reads the directory again from the walk's position.
    async fn fill(&mut self, open: &mut OpenDirectory, gap: Gap) -> Result<(), Error> {
        let path = open.level.directory().spot.path.clone();
        let from = match &gap {
            Gap::Next(until) => until.clone(),
            Gap::Probe(key) => just_before(key),
            Gap::Expired if open.reloads < RELOADS_MAX => open.position.clone(),
            Gap::Expired => {
                return Err(Reject::Busy(format!("entries of {path} expire faster than they can be listed")).into());
            }
        };
        let directory = self.fs.known_directory(&path).await?;
        if !self.may_load && self.fs.covered(&directory, &from, open.bound).is_none() {
            self.has_paused = true;
            return Ok(());
        }
        // Keys beyond those that the caller needs are wasted if no later call may use them.
        let is_for_this_call = open.bound.since == Some(self.demand.began);
        let limit = if is_for_this_call { self.needed_keys() } else { PAGE_KEYS };
        let limit = if self.order == Order::Names { PAGE_KEYS } else { limit };
        let plan = ListPlan {
            limit,
            tree: self.tree.as_ref(),
            may_list_ahead: !is_for_this_call,
            ..ListPlan::plain(open.bound)
        };
        let started = self.fs.shared().clock.monotonic();
        let covered = self.fs.cover(&directory, &from, plan).await?;
        if covered.is_new {
            let wait = Wait::for_listing(&directory, self.demand);
            self.fs.record_wait(&self.principal.user, &directory.spot, wait, started);
        }
        // A walk that needs a further page may need many more.
        self.expected_entries =
            if covered.is_new { self.expected_entries.saturating_mul(4).min(PAGE_KEYS) } else { self.expected_entries };
        match gap {
            Gap::Probe(key) => open.probed.push(key),
            Gap::Next(_) => {
                // Entries before the new range may have expired while it was loaded.
                let seen = if from == open.position { covered.seen } else { open.covered.seen.min(covered.seen) };
                (open.covered, open.is_extended) = (Covered { seen, ..covered }, true);
            }
            Gap::Expired => (open.covered, open.reloads) = (covered, open.reloads + 1),
        }
        let (directory, prefix) = (self.fs.known_directory(&path).await?, self.name_prefix(&open.key));
        open.level = Level::open(directory, self.order, prefix, &open.position);
        Ok(())
    }

    /// Returns the size of a page of the store that probably holds the entries that the caller expects.
    fn needed_keys(&self) -> usize {
        PAGE_KEYS.min(2 * self.expected_entries + 16)
    }

    /// Returns the freshness bound for a directory. A later page of a listing in name order accepts the store listing
    /// that its previous page was read from. Otherwise every small page would list the store again.
    fn bound(&self, directory: &Status, after: &str) -> Bound {
        let bound = self.fs.listing_bound(directory, self.demand);
        let is_continued = (self.order == Order::Names || !self.fs.loads_ranges()) && !bound.tolerates_failure();
        let previous =
            self.fs.listed_at(directory, after).filter(|at| is_continued && *at + RESUME_WINDOW >= self.demand.began);
        Bound { since: bound.since.map(|since| previous.map_or(since, |previous| since.min(previous))), ..bound }
    }

    /// Returns the part of the walk's prefix that applies to the names in the directory `key`.
    fn name_prefix(&self, key: &str) -> &'a str {
        self.prefix.strip_prefix(key).unwrap_or_default()
    }
}
