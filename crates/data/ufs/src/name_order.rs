//! Listings in byte order from a store that sorts each directory by name, as SeaweedFS does.
//!
//! Such a store lists the directory `a/` before `a.csv`, because the slash is no part of the name. Sorting each
//! response is not enough, because any number of keys can lie between the two. Trees are listed one directory at a
//! time: a recursive listing of SeaweedFS also omits keys that follow several empty directories.
//!
//! The results are also correct for a store that lists in byte order.

#[cfg(test)]
mod tests;

use crate::error::UfsError;
use crate::version::{ObjectVersion, VersionPage};
use async_trait::async_trait;
use futures::future::{try_join, try_join_all};
use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};

/// The most directories that a recursive listing reads concurrently.
const LISTINGS_IN_FLIGHT: usize = 16;
/// Round trips after which a recursive listing ends its page early, to stay within its deadline.
const PAGE_ROUND_TRIPS_MAX: usize = 32;
/// A recursive listing reads at least this many entries of a directory, because subdirectories may be empty.
const BATCH_MIN: usize = 32;

/// The start of one list request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Position {
    Start,
    After(String),
    /// The store's own continuation token.
    Token(String),
}

/// One response to a list request.
pub(crate) struct Response {
    pub entries: Vec<ObjectVersion>,
    pub next: Option<Position>,
}

/// A store that lists one level of keys, in name order or in byte order.
#[async_trait]
pub(crate) trait Levels: Sync {
    /// Sends one request for about `limit` objects and subdirectories whose keys begin with `prefix`.
    async fn request_level(&self, prefix: &str, position: &Position, limit: usize) -> Result<Response, UfsError>;
}

/// Compares two keys in name order.
pub(crate) fn compare(a: &str, b: &str) -> Ordering {
    a.split('/').cmp(b.split('/'))
}

/// Returns a position that precedes the directory `name/` in byte order, and follows it in name order.
pub(crate) fn between_orders(name: &str) -> Position {
    Position::After(format!("{name}.{}", char::MAX))
}

/// Returns the key of the entry of `dir` that is or contains `key`.
pub(crate) fn child<'a>(dir: &str, key: &'a str) -> Option<&'a str> {
    let name = key.strip_prefix(dir)?.split_inclusive('/').next()?;
    Some(&key[..dir.len() + name.len()])
}

/// The remainder of a recursive listing is a sequence of these, in byte order.
enum Pending {
    Object(ObjectVersion),
    Listing { dir: String, after: Option<String> },
}

impl dyn Levels + '_ {
    /// Returns the first `limit` entries of `dir` that follow `after`. The directory's own marker is an entry.
    pub async fn level(&self, dir: &str, after: Option<&str>, limit: usize) -> Result<VersionPage, UfsError> {
        if after.is_some_and(|after| after > dir && !after.starts_with(dir)) {
            return Ok(VersionPage::default());
        }
        let start = after.and_then(|after| child(dir, after));
        let position = start.map_or(Position::Start, |start| {
            start.strip_suffix('/').map_or_else(|| Position::After(start.to_owned()), between_orders)
        });
        let passed = self.passed_directories(dir, start.unwrap_or(dir));
        let (mut response, passed) = try_join(self.request_level(dir, &position, limit + 1), passed).await?;
        let mut entries: BTreeMap<_, _> = passed.into_iter().map(|entry| (entry.key.clone(), entry)).collect();
        // All keys that the store has yet to list follow this name in byte order.
        let mut last_name = String::new();
        loop {
            for entry in response.entries {
                last_name = last_name.max(entry.key.strip_suffix('/').unwrap_or(&entry.key).to_owned());
                if after.is_none_or(|after| entry.key.as_str() > after) {
                    entries.insert(entry.key.clone(), entry);
                }
            }
            let is_full = entries.keys().take_while(|key| **key <= last_name).count() >= limit;
            match response.next {
                Some(next) if !is_full => response = self.request_level(dir, &next, limit + 1).await?,
                next => {
                    let more = next.is_some() || entries.len() > limit;
                    return Ok(VersionPage { objects: entries.into_values().take(limit).collect(), more });
                }
            }
        }
    }

    /// Finds the subdirectories that follow the entry `start` in byte order but not in name order. For `a-1.csv` these
    /// can be `a/`, `a-1/` and `a-1.csv/`. Cost: one small request for each candidate.
    async fn passed_directories(&self, dir: &str, start: &str) -> Result<Vec<ObjectVersion>, UfsError> {
        let mut lookups = Vec::new();
        for end in dir.len() + 1..=start.len() {
            if start.as_bytes().get(end).map_or(!start.ends_with('/'), |next| *next < b'/') {
                lookups.push(self.leading_directory(&start[..end]));
            }
        }
        Ok(try_join_all(lookups).await?.into_iter().flatten().collect())
    }

    /// Returns the directory `name/` if the store lists it before all longer names.
    async fn leading_directory(&self, name: &str) -> Result<Option<ObjectVersion>, UfsError> {
        let mut position = Position::Start;
        loop {
            let Response { entries, next } = self.request_level(name, &position, 2).await?;
            match next {
                Some(next) if entries.iter().all(|entry| entry.key == name) => position = next,
                _ => return Ok(entries.into_iter().find(|entry| entry.key.strip_suffix('/') == Some(name))),
            }
        }
    }

    /// Returns up to `limit` objects and markers at any depth of `top` that follow `after`.
    pub async fn tree(&self, top: &str, after: Option<&str>, limit: usize) -> Result<VersionPage, UfsError> {
        let mut pending = resume(top, after);
        let mut objects = Vec::new();
        let mut round_trips = 0;
        while objects.len() < limit
            && let Some(first) = pending.pop_front()
        {
            if let Pending::Object(object) = first {
                objects.push(object);
                continue;
            }
            pending.push_front(first);
            if round_trips >= PAGE_ROUND_TRIPS_MAX && !objects.is_empty() {
                break;
            }
            // Concurrency grows slowly, because one large directory may fill the page.
            round_trips += 1;
            let batch = (limit - objects.len()).max(BATCH_MIN);
            let mut expansions = Vec::new();
            for next in pending.drain(..round_trips.min(LISTINGS_IN_FLIGHT).min(pending.len())) {
                expansions.push(self.expand(next, batch));
            }
            for next in try_join_all(expansions).await?.into_iter().flatten().rev() {
                pending.push_front(next);
            }
        }
        Ok(VersionPage { objects, more: !pending.is_empty() })
    }

    /// Replaces a listing with its first `limit` entries and its remainder.
    async fn expand(&self, pending: Pending, limit: usize) -> Result<Vec<Pending>, UfsError> {
        let Pending::Listing { dir, after } = &pending else { return Ok(vec![pending]) };
        let VersionPage { objects, more } = self.level(dir, after.as_deref(), limit).await?;
        let last = objects.last().map(|last| last.key.clone());
        let remainder = more.then(|| Pending::Listing { dir: dir.clone(), after: last });
        let entries = objects.into_iter().map(|entry| match entry.key.ends_with('/') && entry.key != *dir {
            true => Pending::Listing { dir: entry.key, after: None },
            false => Pending::Object(entry),
        });
        Ok(entries.chain(remainder).collect())
    }
}

/// Returns the listings of the directories from the one that contains `after` up to `top`.
fn resume(top: &str, after: Option<&str>) -> VecDeque<Pending> {
    let below = after.and_then(|after| after.strip_prefix(top)).unwrap_or_default();
    let dirs = below.rmatch_indices('/').map(|(slash, _)| format!("{top}{}", &below[..=slash]));
    dirs.chain([top.to_owned()]).map(|dir| Pending::Listing { dir, after: after.map(str::to_owned) }).collect()
}
