//! The names that earlier releases exported. They are hidden from the documentation, and our code does not use them.

pub use crate::ACCESS_BITMAP_WORDS as USE_WORDS;
pub use crate::AccessBit as UsePlace;
pub use crate::AccessBitmap as Used;
pub use crate::FIRST_FEATURE_LEVEL as FIRST_RULES;
pub use crate::LEVEL_BATCHES as BATCHES;
pub use crate::LEVEL_CACHE_RULES as CACHE_RULES;
pub use crate::LEVEL_DISTINCT_MTIME as TOLD_CHANGES;
pub use crate::LEVEL_EXPIRY as EXPIRIES;
pub use crate::LEVEL_FRESHNESS as RULES_FRESHNESS;
pub use crate::LEVEL_JOBS as RULES_JOBS;
pub use crate::LEVEL_NATIVE as RULES_NATIVE;
pub use crate::LEVEL_PINS as PINS;
pub use crate::LEVEL_REPAIRS as REPAIRS;
pub use crate::LEVEL_UFS_SAFETY as RULES_UFS_SAFETY;
pub use crate::LEVEL_USAGE as RULES_USAGE;
pub use crate::LoadCursor as Reached;
pub use crate::MAX_BATCH_ITEMS as BATCH_ITEMS;
pub use crate::MAX_FEATURE_LEVEL as RULES_VERSION;
pub use crate::MAX_TOMBSTONES as MAX_REMOVED;
pub use crate::RecentAccesses as UsedSince;
pub use crate::RepairOutcome as Mended;
pub use crate::ResolvedInode as Spot;
pub use crate::SkippedContainers as LeftOut;
pub use crate::TrackingPeriod as UseTime;
pub use crate::TrackingPeriods as Uses;
pub use crate::UfsEntry as Found;
pub use crate::is_unchanged_since_load as is_as_loaded;
pub use crate::skipped_containers as left_out;
pub use crate::tracking_periods as uses;

#[doc(hidden)]
pub const COUNTERS_KEY: &[u8] = crate::StateKey::Counters.bytes();
#[doc(hidden)]
pub const SKIPPED_CONTAINERS_KEY: &[u8] = crate::StateKey::SkippedContainers.bytes();
#[doc(hidden)]
pub const LEFT_OUT_KEY: &[u8] = SKIPPED_CONTAINERS_KEY;

#[doc(hidden)]
impl crate::RecentAccesses {
    pub fn has(&mut self, read: &dyn crate::Read, inode: &crate::Inode) -> Result<bool, crate::StoreError> {
        self.contains(read, inode)
    }
}

#[doc(hidden)]
impl crate::Audit {
    pub fn looked_at(&self) -> u64 {
        self.records_checked()
    }

    pub fn uncounted(&self) -> u64 {
        self.uncounted_directories()
    }
}

#[doc(hidden)]
impl crate::Namespace {
    pub fn mend(
        &mut self,
        read: &dyn crate::Read,
        faults: &[crate::Fault],
        highest_allocated: (types::InodeId, types::ContainerId),
    ) -> Result<(crate::Changes, Vec<crate::RepairOutcome>), crate::StoreError> {
        self.repair(read, faults, highest_allocated)
    }
}

#[doc(hidden)]
impl crate::Pins {
    pub fn hold(&self, read: &dyn crate::Read, inode: types::InodeId) -> Result<bool, crate::StoreError> {
        self.covers(read, inode)
    }
}

#[doc(hidden)]
impl crate::Mount {
    pub fn keeps(&self, path: &types::GfsPath) -> bool {
        self.allows_caching(path)
    }
}

#[doc(hidden)]
impl crate::SkippedContainers {
    pub fn holds(&self, container: types::ContainerId) -> bool {
        self.contains(container)
    }
}

#[doc(hidden)]
impl crate::TrackingPeriods {
    pub const KEPT: usize = Self::MAX_PERIODS;
}

#[doc(hidden)]
impl crate::FamilyUsage {
    pub fn of_keys(family: crate::Family, keys: u64) -> crate::FamilyUsage {
        Self::with_key_count(family, keys)
    }
}

#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Authority {
    pub superuser: String,
    pub supergroup: String,
    pub enabled: bool,
}

impl Authority {
    pub fn caller(&self, principal: &types::Principal) -> crate::Caller {
        let superuser = !self.enabled || principal.is_superuser(&self.superuser, &self.supergroup);
        let groups = principal.groups.iter().map(smol_str::SmolStr::from).collect();
        crate::Caller { user: smol_str::SmolStr::from(&principal.user), groups, superuser }
    }
}
