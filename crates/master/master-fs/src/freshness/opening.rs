//! Tightens the bound for the request with which an S3 client opens an object.
//!
//! Most S3 clients read by many ranges and name no version. If only a later range found a change, they would mix two
//! versions.

use super::bound::{Bound, Demand, Freshness};
use super::recheck::position_of;
use crate::FileSystem;
use master_shared::conventions::{has_data_file_name, is_below_table};
use meta::Status;
use types::{FreshnessPolicy, Monotonic};

/// An S3 request that may be the first of several for one object. Its caller also loads the object's headers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Opening {
    Status,
    /// A read of the last bytes. Even if they are the whole object, the client goes on to read ranges.
    Suffix,
    /// `end` is exclusive, and may lie beyond the object.
    Range {
        start: u64,
        end: u64,
    },
    /// The known version does not meet the request's conditions, or lacks its range.
    Refusal,
    /// The entry makes the object missing: it is a directory of that name, or a file above it.
    Obstacle,
    /// A signed GET that asks whether the object has changed. [`FileSystem::object_status`] gives it the bound of a
    /// listing.
    Revalidation,
}

impl FileSystem {
    /// Like [`FileSystem::entry_bound`], for a request that may be an `opening`.
    pub(crate) fn opening_bound(&self, entry: &Status, demand: Demand, opening: Option<Opening>) -> Bound {
        let bound = self.entry_bound(entry, demand);
        let Some(since) = opening.and_then(|opening| self.oldest_check(entry, demand, opening)) else { return bound };
        // Under `never`, the bound does not yet say that a failing store is tolerated.
        let renew_before = if bound.since.is_none() { Some(since) } else { bound.renew_before };
        Bound { renew_before, needs_lookup: true, ..bound }.not_before(Some(since))
    }

    /// Returns the time of the oldest store request that `opening` accepts, or `None` if the ordinary bound applies.
    fn oldest_check(&self, entry: &Status, demand: Demand, opening: Opening) -> Option<Monotonic> {
        // The request for the headers compares the version too.
        if opening != Opening::Obstacle && self.lacks_headers(entry) {
            return None;
        }
        let is_default = demand.fresh == Freshness::Once
            && self.freshness_policy(&entry.mount) == FreshnessPolicy::Unset
            && self.loads_ranges();
        let recently = Monotonic(demand.began.0.saturating_sub(self.shared().config.reuse_windows.same_query));
        match opening {
            Opening::Refusal => Some(demand.began),
            Opening::Revalidation => None,
            _ if !is_default => None,
            Opening::Status | Opening::Suffix if self.is_never_rewritten(entry) => None,
            Opening::Status => {
                let position = position_of(&entry.spot);
                let listed_at = self.checks.ranges(entry.spot.parent, |ranges| Some(ranges.containing(position)?.1.at));
                Some(if listed_at >= Some(recently) { recently } else { demand.began })
            }
            Opening::Suffix | Opening::Obstacle => Some(recently),
            Opening::Range { start, end } => {
                let length = entry.spot.inode.file()?.length;
                let has_first_byte = start == 0;
                let has_last_byte = start < length && end >= length;
                (has_first_byte != has_last_byte && !self.is_never_rewritten(entry)).then_some(recently)
            }
        }
    }

    /// Returns whether an entry is a data file of a table that gives each new file a new name.
    fn is_never_rewritten(&self, entry: &Status) -> bool {
        has_data_file_name(&entry.spot.path)
            && self.shared().read_any(|read| is_below_table(read, entry)).unwrap_or(false)
    }
}
