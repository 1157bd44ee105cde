//! Reads the known entries of one directory in name order or in S3's key order, from any position.
//!
//! Edges sort `a` before `a.txt`, while S3 sorts `a.txt` before `a/x`. In key order, each subdirectory is therefore
//! deferred until the scan has passed `name/`. Deferred names are prefixes of the scan position, so they form a short
//! stack, and resuming finds them by looking up those prefixes.
//!
//! A level takes no lease and checks no permission. Its caller does both when it reads the directory's status.

use crate::Shared;
use crate::error::Error;
use crate::yielding::ENTRIES_PER_STEP;
use meta::{Caller, Read, Status, StoreError};
use std::collections::VecDeque;
use std::sync::Arc;
use types::MAX_NAME_BYTES;

/// Edges read by a directory's first scan. Later scans grow to [`ENTRIES_PER_STEP`].
const FIRST_SCAN: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Order {
    Names,
    /// S3's order, in which a directory's name ends in a slash.
    Keys,
    KeysRecursive,
}

/// An entry and its position.
pub struct KeyedEntry {
    pub key: String,
    pub status: Status,
}

pub struct Level {
    directory: Status,
    order: Order,
    prefix: String,
    /// The position at which the first scan looks for deferred subdirectories. Empty after that scan.
    resumed_at: String,
    /// The lowest name of the next scan, or `None` after the last scan.
    from: Option<String>,
    scan_size: usize,
    scanned: VecDeque<KeyedEntry>,
    /// Subdirectories that are deferred until the scan passes their key, lowest key last.
    deferred: Vec<KeyedEntry>,
}

impl Level {
    /// Starts at the entries that begin with `prefix` and sort after `after`. In key order, a subdirectory whose key
    /// contains `after` comes first.
    pub fn open(directory: Status, order: Order, prefix: &str, after: &str) -> Level {
        Level {
            directory,
            order,
            prefix: prefix.to_owned(),
            resumed_at: if order == Order::Names { String::new() } else { after.to_owned() },
            from: Some(format!("{after}\0").max(prefix.to_owned())),
            scan_size: FIRST_SCAN,
            scanned: VecDeque::new(),
            deferred: Vec::new(),
        }
    }

    /// Returns the directory. If metadata can expire, this is its state at the last scan.
    pub fn directory(&self) -> &Status {
        &self.directory
    }

    pub async fn next(&mut self, shared: &Arc<Shared>) -> Result<Option<KeyedEntry>, Error> {
        loop {
            if self.scanned.is_empty() {
                Box::pin(self.scan(shared)).await?;
            }
            let upcoming = self.scanned.front().map(|entry| entry.key.trim_end_matches('/'));
            if self.deferred.last().is_some_and(|lowest| upcoming.is_none_or(|name| lowest.key.as_str() < name)) {
                return Ok(self.deferred.pop());
            }
            match self.scanned.pop_front() {
                Some(directory) if directory.key.ends_with('/') => self.deferred.push(directory),
                other => return Ok(other),
            }
        }
    }

    async fn scan(&mut self, shared: &Arc<Shared>) -> Result<(), Error> {
        let Some(from) = self.from.take() else { return Ok(()) };
        if !self.resumed_at.is_empty() {
            let deferred = shared.read_yielding(|read| deferred_at(read, &self.directory, &self.resumed_at)).await?;
            self.deferred = deferred.into_iter().map(|status| keyed(self.order, status)).collect();
            self.deferred.retain(|entry| entry.key.starts_with(&self.prefix));
            self.resumed_at.clear();
        }
        let (size, resolved) = (self.scan_size, &self.directory.spot);
        let scan = shared.read_yielding(|read| {
            let entries = meta::entries_from(read, &self.directory, &from, size)?;
            let may_expire = shared.expiry_guards.is_enabled();
            Ok((entries, if may_expire { meta::status(read, &Caller::system(), &resolved.path)?.ok() } else { None }))
        });
        let (entries, current) = scan.await?;
        if let Some(current) = current.filter(|current| current.spot.inode.id == resolved.inode.id) {
            self.directory = current;
        }
        self.scanned = entries.into_iter().map(|status| keyed(self.order, status)).collect();
        self.scanned.retain(|entry| entry.key.starts_with(&self.prefix));
        self.from = self.scanned.get(size - 1).map(|last| format!("{}\0", last.status.spot.path.file_name()));
        self.scan_size = ENTRIES_PER_STEP.min(size * 4);
        Ok(())
    }
}

fn keyed(order: Order, status: Status) -> KeyedEntry {
    let slash = if order != Order::Names && status.spot.inode.is_directory() { "/" } else { "" };
    KeyedEntry { key: [status.spot.path.file_name(), slash].concat(), status }
}

/// Returns the prefixes of `name` that sort before it as names, but after it as the keys of directories. Shortest
/// first.
pub fn overtaking_prefixes(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices(|next| next < '/').map(|(end, _)| &name[..end]).filter(|prefix| !prefix.is_empty())
}

/// Returns the subdirectories whose names sort at or before `position`, but whose keys contain or follow it.
fn deferred_at(read: &dyn Read, directory: &Status, position: &str) -> Result<Vec<Status>, StoreError> {
    let name = position.split_once('/').map_or(position, |(name, _)| name);
    let mut deferred = Vec::new();
    for candidate in overtaking_prefixes(name).chain([name]).filter(|it| (1..=MAX_NAME_BYTES).contains(&it.len())) {
        let found = meta::entries_from(read, directory, candidate, 1)?.pop();
        deferred.extend(found.filter(|it| it.spot.inode.is_directory() && it.spot.path.file_name() == candidate));
    }
    Ok(deferred)
}
