//! Tells clients how long they may use an entry of a read-only namespace without another lookup.
//!
//! Such an entry changes only when the master compares it with the store. Until the next comparison is due, a lookup
//! would return the same answer. A master with a change counter can revoke the period, and so also grants it for the
//! lookup of a file in a writable namespace.

use super::bound::{Demand, Freshness, RENEWAL_DIVISOR};
use super::load::is_loaded;
use super::recheck::{is_backed_by_store, position_of};
use crate::FileSystem;
use master_shared::conventions::{may_hold_log, table_of};
use meta::{Caller, Read, ResolvedInode, Status, StoreError, SyncPoint};
use std::collections::BTreeMap;
use std::time::Duration;
use types::{Fingerprint, InodeId, Monotonic};

/// The longest period that is promised. It bounds the delay with which a client sees a change of the namespace's
/// options, or a sync that another client has requested.
const STABLE_MAX: Duration = Duration::from_secs(60);

/// Computes the periods for the entries of one response.
pub struct Stability<'a> {
    fs: &'a FileSystem,
    fresh: Freshness,
    is_key_listing: bool,
    /// Read at the first entry that needs them.
    sync_points: Option<Vec<SyncPoint>>,
    /// Whether the files of a directory belong to a table's log. Finding that out may scan the directory.
    log_directories: BTreeMap<InodeId, bool>,
}

impl<'a> Stability<'a> {
    /// Starts a response to a lookup or to a listing of names.
    pub fn new(fs: &'a FileSystem, fresh: Freshness) -> Stability<'a> {
        Stability { fs, fresh, is_key_listing: false, sync_points: None, log_directories: BTreeMap::new() }
    }

    /// Starts a response to a listing in key order.
    pub fn of_keys(fs: &'a FileSystem, fresh: Freshness) -> Stability<'a> {
        Stability { is_key_listing: true, ..Stability::new(fs, fresh) }
    }

    /// Returns the period for an entry in milliseconds. Costs nothing in a writable namespace.
    pub fn stable_for_ms(&mut self, status: &Status) -> u32 {
        if status.mount.read_only { self.period_ms(status) } else { 0 }
    }

    /// Like [`Stability::stable_for_ms`], for the lookup of a path.
    pub fn lookup_stable_for_ms(&mut self, status: &Status) -> u32 {
        let is_revocable = self.fs.shared().config.change_counter.is_some() && status.spot.inode.file().is_some();
        if is_revocable { self.period_ms(status) } else { self.stable_for_ms(status) }
    }

    fn period_ms(&mut self, status: &Status) -> u32 {
        let period = self.until_recheck(status).min(STABLE_MAX);
        let fs = self.fs;
        // A check is recorded after its result is applied. Reading the entry again shows whether the check that
        // `period` rests on has replaced it.
        let holds = !period.is_zero() && fs.shared().read_any(|read| self.is_settled(read, status)).unwrap_or(false);
        if holds { u32::try_from(period.as_millis()).expect("bounded by STABLE_MAX") } else { 0 }
    }

    /// Returns whether an entry is checked on each call because it belongs to the log of a table.
    pub fn is_in_table_log(&mut self, status: &Status) -> bool {
        let is_strict = || self.fs.is_strict_by_convention(status);
        let parent_name = status.spot.path.as_str().rsplit('/').nth(1);
        if status.spot.inode.is_directory()
            || !parent_name.is_some_and(may_hold_log)
            || table_of(&status.spot.path).is_some()
        {
            return is_strict();
        }
        *self.log_directories.entry(status.spot.parent).or_insert_with(is_strict)
    }

    /// Returns whether an entry is a directory whose times are older than its listing may be.
    pub fn is_listing_due(&self, status: &Status) -> bool {
        // Files skip the demand, whose clock all threads share.
        !self.is_key_listing && is_loaded(status) && self.fs.is_listing_due(status, self.fs.demand(self.fresh))
    }

    /// Returns the time until a lookup of the entry would start a request to the store, even in the background.
    fn until_recheck(&mut self, status: &Status) -> Duration {
        let began = self.fs.checks.now(self.fs.shared());
        let requested =
            Demand { fresh: self.fresh, began, is_key_listing: self.is_key_listing, may_list_neighbours: true };
        let age_max = self.fs.freshness_policy(&status.mount).max_age();
        let is_changing =
            |file: &meta::File| !file.complete || file.fingerprint.as_ref().is_some_and(Fingerprint::is_provisional);
        if is_stricter(requested, age_max)
            || self.is_in_table_log(status)
            || status.spot.inode.file().is_some_and(is_changing)
        {
            return Duration::ZERO;
        }
        let Some(age_max) = age_max else { return STABLE_MAX };
        let lifetime = age_max - age_max / RENEWAL_DIVISOR;
        if !is_backed_by_store(&status.spot) {
            return lifetime;
        }
        self.checked_at(&status.spot).map_or(Duration::ZERO, |at| lifetime.saturating_sub(began.max(at) - at))
    }

    /// Returns when a listing or a lookup last compared the entry with the store, unless that check is due.
    fn checked_at(&self, resolved: &ResolvedInode) -> Option<Monotonic> {
        let checks = &self.fs.checks;
        let listed = checks.ranges(resolved.parent, |ranges| Some(ranges.containing(position_of(resolved))?.1.at));
        listed.max(checks.checked_at(resolved.inode.id)).filter(|at| Some(*at) >= self.fs.entry_due(&resolved.path))
    }

    /// Returns whether the entry is still current, and is not under active sync.
    fn is_settled(&mut self, read: &dyn Read, status: &Status) -> Result<bool, StoreError> {
        let ResolvedInode { inode, mount, path, .. } = &status.spot;
        let points = match &self.sync_points {
            Some(points) => points,
            None => self.sync_points.insert(meta::sync_points(read)?),
        };
        Ok(!points.iter().any(|point| point.covers(*mount, path))
            && meta::status(read, &Caller::system(), path)?.is_ok_and(|current| current.spot.inode == *inode))
    }
}

/// Returns whether a call needs newer metadata than a policy with this maximum age provides.
fn is_stricter(requested: Demand, age_max: Option<Duration>) -> bool {
    let is_current_listing = requested.is_key_listing && age_max.is_some();
    match requested.fresh {
        Freshness::Always => true,
        Freshness::Within(age) => is_current_listing || age_max.is_none_or(|age_max| age < age_max),
        Freshness::Never | Freshness::Once => is_current_listing,
    }
}
