//! A depth-first walk that can resume after any key, and loads directories from the under store as it enters them.
//!
//! Edges sort `a` before `a.txt`, while S3 sorts `a.txt` before `a/x`. In key order, the walk therefore defers each
//! directory until the scan has passed `name/`. Deferred names are prefixes of the scan position, so they form a short
//! stack, and resuming finds them by looking up those prefixes.

use super::yielding::STEP;
use super::{FileSystem, Freshness, LOOK_TRIES};
use crate::error::Error;
use meta::{Read, Reject, Status, StoreError};
use std::collections::VecDeque;
use std::time::Duration;
use types::{GfsPath, MAX_NAME_BYTES, Principal, Right};

/// A resumed walk accepts a listing of this age. Otherwise every page would list the whole directory again.
const RESUMED_AGE: Duration = Duration::from_secs(300);
/// Edges in a directory's first scan. Later scans grow to [`STEP`].
const FIRST_SCAN: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Order {
    Names,
    /// S3's order, in which a directory's name ends in a slash.
    Keys,
    KeysRecursive,
}

/// An entry and its position in the walk.
pub struct Keyed {
    pub key: String,
    pub status: Status,
}

pub(super) struct Cursor<'a> {
    fs: &'a FileSystem,
    principal: &'a Principal,
    fresh: Freshness,
    order: Order,
    /// Only keys that start with `prefix` and sort after `after` are returned.
    prefix: &'a str,
    after: &'a str,
    /// The open directories, outermost first.
    levels: Vec<Level>,
    since_yield: usize,
}

struct Level {
    path: GfsPath,
    /// Empty, or ends in a slash.
    key: String,
    /// The lowest name of the next scan, or `None` after the last scan.
    from: Option<String>,
    scan_size: usize,
    scanned: VecDeque<Keyed>,
    /// Directories that wait for their turn, lowest key last.
    deferred: Vec<Keyed>,
}

impl<'a> Cursor<'a> {
    pub fn new(fs: &'a FileSystem, principal: &'a Principal, fresh: Freshness, order: Order) -> Cursor<'a> {
        Cursor { fs, principal, fresh, order, prefix: "", after: "", levels: Vec::new(), since_yield: 0 }
    }

    pub fn with_range(self, prefix: &'a str, after: &'a str) -> Cursor<'a> {
        Cursor { prefix, after, ..self }
    }

    /// Makes the entries of the directory at `path`, whose key is `key`, the next ones of the walk.
    pub async fn enter(&mut self, path: &GfsPath, key: &str) -> Result<(), Error> {
        let resumed = self.after.strip_prefix(key).filter(|_| !self.after.is_empty());
        let fresh = if resumed.is_some() { self.relaxed_freshness(path).await } else { self.fresh };
        Box::pin(self.fs.list(self.principal, path, fresh)).await?;
        let (after, prefix) = (resumed.unwrap_or(""), self.prefix.strip_prefix(key).unwrap_or(""));
        let passed = if self.order == Order::Names { "" } else { after };
        let deferred = self.read(path, |read, directory| deferred_at(read, directory, passed)).await?;
        let deferred = deferred.into_iter().map(|status| self.keyed(key, status)).collect();
        let from = Some(format!("{after}\0").max(prefix.to_owned()));
        let (path, key) = (path.clone(), key.to_owned());
        self.levels.push(Level { path, key, from, scan_size: FIRST_SCAN, scanned: VecDeque::new(), deferred });
        Ok(())
    }

    /// Like [`Cursor::enter`], but returns false if `path` is not, or no longer, a directory.
    pub async fn try_enter(&mut self, path: &GfsPath, key: &str) -> Result<bool, Error> {
        Ok(if_present(self.enter(path, key).await)?.is_some())
    }

    /// Returns the next entry that is not hidden. A recursive walk returns a directory before its entries.
    pub async fn next(&mut self) -> Result<Option<Keyed>, Error> {
        while let Some(mut level) = self.levels.pop() {
            let Some(entry) = self.next_in(&mut level).await? else { continue };
            self.levels.push(level);
            let spot = &entry.status.spot;
            if spot.inode.extension().hidden || !entry.key.starts_with(self.prefix) {
                continue;
            }
            let descends = self.order == Order::KeysRecursive && spot.inode.is_directory();
            if (!descends || self.try_enter(&spot.path, &entry.key).await?) && entry.key.as_str() > self.after {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    async fn next_in(&mut self, level: &mut Level) -> Result<Option<Keyed>, Error> {
        loop {
            if level.scanned.is_empty() {
                self.scan(level).await?;
            }
            let upcoming = level.scanned.front().map(|entry| entry.key.trim_end_matches('/'));
            if level.deferred.last().is_some_and(|lowest| upcoming.is_none_or(|name| lowest.key.as_str() < name)) {
                return Ok(level.deferred.pop());
            }
            match level.scanned.pop_front() {
                Some(directory) if directory.key.ends_with('/') => level.deferred.push(directory),
                other => return Ok(other),
            }
        }
    }

    async fn scan(&mut self, level: &mut Level) -> Result<(), Error> {
        let Some(from) = level.from.take() else { return Ok(()) };
        let size = level.scan_size;
        let found = self.read(&level.path, |read, directory| meta::entries_from(read, directory, &from, size)).await;
        let found = if_present(found)?.unwrap_or_default();
        self.fs.shared().turns.after(found.len() + 1, &mut self.since_yield).await;
        level.scanned = found.into_iter().map(|status| self.keyed(&level.key, status)).collect();
        level.scanned.retain(|entry| entry.key.starts_with(self.prefix));
        level.from = level.scanned.get(size - 1).map(|last| format!("{}\0", last.status.spot.path.file_name()));
        level.scan_size = STEP.min(size * 4);
        Ok(())
    }

    /// Runs `query` on a directory that the caller may list. Reloads it first if some of its entries have expired.
    async fn read(
        &self,
        path: &GfsPath,
        query: impl Fn(&dyn Read, &Status) -> Result<Vec<Status>, StoreError>,
    ) -> Result<Vec<Status>, Error> {
        let who = self.fs.who(self.principal);
        for _ in 0..LOOK_TRIES {
            let read = |read: &dyn Read| match meta::status(read, &who, path)? {
                Ok(directory) => Ok(Ok((query(read, &directory)?, directory))),
                Err(reject) => Ok(Err(reject)),
            };
            match self.fs.handle.read(read).await? {
                Ok((_, file)) if !file.spot.inode.is_directory() => {
                    return Err(Reject::ParentIsFile(path.clone()).into());
                }
                Ok((entries, directory)) if !self.fs.has_expired(&directory, self.fresh) => {
                    who.check(Right::READ, &directory.spot.inode, path)?;
                    return Ok(entries);
                }
                // If the directory has not merely expired, this reports why it is unavailable.
                Ok(_) | Err(_) => Box::pin(self.fs.list(self.principal, path, self.fresh)).await?,
            }
        }
        Err(Reject::Busy(format!("entries of {path} expire faster than they can be listed; try again")).into())
    }

    async fn relaxed_freshness(&self, path: &GfsPath) -> Freshness {
        let known = self.fs.status(self.principal, path, Freshness::Never).await;
        match self.fs.effective(known.ok().and_then(|status| status.mount.read_policy), self.fresh) {
            Freshness::Always => Freshness::Within(RESUMED_AGE),
            Freshness::Within(age) => Freshness::Within(age.max(RESUMED_AGE)),
            fresh @ (Freshness::Never | Freshness::Once) => fresh,
        }
    }

    fn keyed(&self, parent_key: &str, status: Status) -> Keyed {
        let slash = if self.order != Order::Names && status.spot.inode.is_directory() { "/" } else { "" };
        Keyed { key: [parent_key, status.spot.path.file_name(), slash].concat(), status }
    }
}

/// Returns the subdirectories whose names sort at or before `position`, but whose keys contain or follow it.
fn deferred_at(read: &dyn Read, directory: &Status, position: &str) -> Result<Vec<Status>, StoreError> {
    let name = position.split_once('/').map_or(position, |(name, _)| name);
    let ends = name.match_indices(|next| next < '/').map(|(end, _)| end).chain([name.len()]);
    let mut deferred = Vec::new();
    for candidate in ends.filter(|end| (1..=MAX_NAME_BYTES).contains(end)).map(|end| &name[..end]) {
        let found = meta::entries_from(read, directory, candidate, 1)?.pop();
        deferred.extend(found.filter(|it| it.spot.inode.is_directory() && it.spot.path.file_name() == candidate));
    }
    Ok(deferred)
}

fn if_present<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Rejected(Reject::NotFound(_) | Reject::ParentIsFile(_))) => Ok(None),
        other => other.map(Some),
    }
}
