//! The names that earlier releases exported. They are hidden from the documentation, and our code does not use them.

pub use crate::AccessEvent as Event;
pub use crate::AccessHistory as LastUses;
pub use crate::AccessKind as What;
pub use crate::AllocationError as Full;
pub use crate::AllocationSize as Need;
pub use crate::BackgroundPlan as Ahead;
pub use crate::BlockInfo as Held;
pub use crate::CacheCapacity as Room;
pub use crate::DirectoryState as Standing;
pub use crate::DrainStatus as Remains;
pub use crate::HitRatioEstimates as Outlook;
pub use crate::Migration as Carry;
pub use crate::NamespaceIndex as Space;
pub use crate::Placement as Placed;
pub use crate::ReadOnlyReason as Shut;
pub use crate::RecentUsage as Warm;
pub use crate::plan_background as plan_ahead;

#[doc(hidden)]
impl crate::Advisor {
    pub fn note(&mut self, event: crate::AccessEvent) {
        self.record(event)
    }

    pub fn outlook(&self) -> crate::HitRatioEstimates {
        self.estimates()
    }
}

#[doc(hidden)]
impl crate::Directory {
    pub fn room_bytes(&self) -> u64 {
        self.usable_bytes()
    }

    pub fn taken_bytes(&self) -> u64 {
        self.allocated_bytes()
    }

    pub fn is_gone(&self) -> bool {
        self.is_removed()
    }

    pub fn is_open(&self) -> bool {
        self.is_writable()
    }

    pub fn why_closed(&self) -> Option<&str> {
        self.unwritable_reason()
    }
}

#[doc(hidden)]
impl crate::Tiers {
    pub fn kept_bytes(&self) -> u64 {
        self.non_evictable_bytes()
    }

    pub fn space_bytes(&self, namespace: crate::NamespaceIndex) -> u64 {
        self.namespace_bytes(namespace)
    }

    pub fn cached_room_bytes(&self) -> u64 {
        self.evictable_capacity_bytes()
    }

    pub fn room(&self) -> crate::CacheCapacity {
        self.capacity()
    }

    pub fn reclass(&mut self, block: types::BlockId, class: crate::Class) {
        self.set_class(block, class)
    }

    pub fn measured(&mut self, dir: types::DirIndex, disk_bytes: u64) {
        self.set_disk_capacity(dir, disk_bytes)
    }

    pub fn shut(&mut self, dir: types::DirIndex, reason: Option<crate::ReadOnlyReason>) {
        self.set_read_only(dir, reason)
    }

    pub fn lose(&mut self, dir: types::DirIndex, reason: &str) -> Vec<(types::BlockId, crate::BlockInfo)> {
        self.mark_lost(dir, reason)
    }

    pub fn pass(&mut self, now: types::Monotonic) {
        self.advance_time(now)
    }

    pub fn warm(&mut self, block: types::BlockId) {
        self.record_client_access(block)
    }

    pub fn warmth(&self, dir: types::DirIndex) -> crate::RecentUsage {
        self.recent_usage(dir)
    }

    pub fn make_way(&self, migration: &crate::Migration) -> Option<Vec<crate::Move>> {
        self.evictions_for_migration(migration)
    }

    pub fn last_uses(&self, block: types::BlockId) -> Option<crate::AccessHistory> {
        self.access_history(block)
    }

    pub fn take_back_uses(&mut self, block: types::BlockId, accesses: crate::AccessHistory) {
        self.restore_access_history(block, accesses)
    }

    pub fn depart(&mut self, migration: &crate::Migration) -> bool {
        self.begin_migration(migration)
    }

    pub fn arrive(&mut self, block: types::BlockId) -> bool {
        self.finish_migration(block)
    }

    pub fn stay(&mut self, block: types::BlockId) {
        self.cancel_migration(block)
    }

    pub fn route(
        &self,
        block: types::BlockId,
        medium: crate::Medium,
    ) -> Result<Option<crate::Migration>, crate::AllocationError> {
        self.plan_migration(block, medium)
    }

    pub fn set(&mut self, settings: crate::Settings) -> bool {
        self.update_settings(settings)
    }

    pub fn add(&mut self, spec: crate::DirectorySpec) {
        self.add_directory(spec)
    }

    pub fn respec(&mut self, spec: crate::DirectorySpec) {
        self.reconfigure_directory(spec)
    }

    pub fn emptied(&self) -> Vec<types::DirIndex> {
        self.drained_directories()
    }

    pub fn retired(&mut self, dir: types::DirIndex) {
        self.finish_retirement(dir)
    }

    pub fn remains(&self, dir: types::DirIndex) -> crate::DrainStatus {
        self.drain_status(dir)
    }

    pub fn share(&mut self, shares: std::collections::BTreeMap<crate::NamespaceIndex, crate::Share>) {
        self.set_shares(shares)
    }
}
