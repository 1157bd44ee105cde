//! The table of all keys in [`crate::Family::State`], including those that the metastore and the master write.

use crate::feature::Feature;

/// Generates the enum and its list from the same rows, so that the list cannot miss a key.
macro_rules! state_keys {
    ($($(#[$doc:meta])* $name:ident $bytes:literal $feature:ident;)*) => {
        /// A key of the state family or, if it ends in `/`, the prefix of a group of keys.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[non_exhaustive]
        pub enum StateKey {
            $($(#[$doc])* $name,)*
        }

        impl StateKey {
            pub(crate) const ALL: &[StateKey] = &[$(StateKey::$name),*];

            /// Returns the key or prefix as it is stored.
            pub const fn bytes(self) -> &'static [u8] {
                match self {
                    $(StateKey::$name => $bytes,)*
                }
            }

            /// Returns the lowest feature level at which the key may be written.
            pub const fn level(self) -> u32 {
                match self {
                    $(StateKey::$name => Feature::$feature.level,)*
                }
            }
        }
    };
}

state_keys! {
    /// The metastore's applied index.
    Applied b"applied" BASIC;
    /// The applied index that the metastore's bitmap of live containers reflects.
    LiveIndex b"live" BASIC;
    /// Followed by the number of a chunk of that bitmap.
    LiveChunk b"live/" BASIC;
    /// The members of the Raft group.
    Members b"members" BASIC;
    Counters b"counters" BASIC;
    SkippedContainers b"left-out" BASIC;
    TrackingPeriods b"use" EXPIRY;
    /// Followed by the period number and the chunk number.
    AccessBitmap b"use/" EXPIRY;
    Pins b"pins" PINS;
    Pinners b"pinners" TEAMS;
    /// Followed by the intent id, the series and the page number.
    ManifestPage b"tree/" TREES;
    Leftovers b"leftovers" TREES;
    /// Followed by the id of the access key.
    AccessKey b"s3key/" NATIVE;
    JobTable b"jobs" JOBS;
    /// Followed by the job id.
    Job b"job/" JOBS;
    /// Followed by the job id.
    JobPaths b"job-paths/" JOBS;
    ReplicationRules b"replication" JOBS;
    SyncPoints b"sync-points" SYNC_AND_TTL;
    /// Followed by the inode id.
    TtlRule b"ttl/" SYNC_AND_TTL;
    /// Followed by the resolution and the start time.
    UsageBucket b"usage/" USAGE;
    UsageSequence b"usage-sequence" USAGE;
    /// Followed by the key of a record that a restore has suspended. The value is empty.
    Suspended b"suspended/" FRESHNESS;
    /// Followed by the session id.
    Session b"session/" SESSIONS;
    /// Followed by the inode id.
    InodeLocks b"locks/" SESSIONS;
    /// Followed by the inode id of a detached directory.
    FormerPlace b"former/" SESSIONS;
    WorkerOrders b"worker-orders" WORKERS;
    /// Followed by the table id and the name.
    RememberedRights b"rights/" TEAMS;
    /// Followed by the table id.
    RightsTable b"rights-table/" TEAMS;
    RightsUsage b"rights-usage" TEAMS;
    /// Followed by the token id.
    Token b"token/" CREDENTIALS;
    /// Followed by the serial number.
    RevokedCertificate b"revoked/" CREDENTIALS;
    Users b"users" TEAMS;
    Limits b"limits" TEAMS;
    /// Followed by the intent id.
    Fence b"fence/" FENCES;
    ClockJumps b"clock-jumps" CLOCK_JUMPS;
    Warehouse b"warehouse" TABLES;
    /// Followed by the user name, or by nothing for the cluster's total.
    TokenCount b"token-count/" TOKEN_INDEX;
    /// Followed by the parent credential and the token id. The value is empty.
    TokenChild b"token-child/" TOKEN_INDEX;
    /// Followed by the log index, the id and the first container. The value is empty.
    Leadership b"leadership/" LEADERSHIPS;
}

impl StateKey {
    /// Returns the row that a stored key belongs to. Cost: a scan of the table.
    pub(crate) fn of(key: &[u8]) -> Option<StateKey> {
        StateKey::ALL.iter().copied().find(|row| row.covers(key))
    }

    /// Returns whether a stored key belongs to this row.
    pub(crate) fn covers(self, key: &[u8]) -> bool {
        if self.bytes().ends_with(b"/") { key.starts_with(self.bytes()) } else { key == self.bytes() }
    }

    /// Returns the exclusive end of the key range that starts at [`StateKey::bytes`] and holds this row's records.
    pub fn end(self) -> Vec<u8> {
        match self.bytes().strip_suffix(b"/") {
            Some(stem) => [stem, &[b'/' + 1]].concat(),
            None => [self.bytes(), &[0]].concat(),
        }
    }
}

impl AsRef<[u8]> for StateKey {
    fn as_ref(&self) -> &[u8] {
        self.bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_ranges_do_not_overlap() {
        let mut rows = StateKey::ALL.to_vec();
        rows.sort_by_key(|row| row.bytes());
        for pair in rows.windows(2) {
            assert!(pair[0].end().as_slice() <= pair[1].bytes(), "{pair:?} overlap");
        }
    }

    #[test]
    fn only_a_prefix_covers_longer_keys() {
        assert_eq!(StateKey::of(b"use"), Some(StateKey::TrackingPeriods));
        assert_eq!(StateKey::of(b"use/\xff"), Some(StateKey::AccessBitmap));
        assert_eq!(StateKey::of(b"suspended/ttl/1"), Some(StateKey::Suspended));
        assert_eq!(StateKey::of(b"user"), None);
        assert_eq!(StateKey::TrackingPeriods.end(), b"use\0");
        assert_eq!(StateKey::AccessBitmap.end(), b"use0");
    }
}
