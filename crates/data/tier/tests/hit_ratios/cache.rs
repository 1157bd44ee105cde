//! Drives the accounting and the advisor as a worker does.

use std::collections::BTreeSet;
use tier::{
    AccessEvent, AccessKind, Advisor, AllocationSize, Class, DirectorySpec, Eviction, Medium, NamespaceIndex, Settings,
    Stage, Tiers, Watermarks,
};
use types::{BlockId, ContainerId, DirIndex, Ordinal};

pub fn block(number: u64) -> BlockId {
    ContainerId(1 + number).block(0).expect("a small index")
}

pub struct Cache {
    pub tiers: Tiers,
    /// Chooses the mode, if the policy is adaptive.
    pub advisor: Option<Advisor>,
    /// The namespace of the next blocks.
    pub namespace: NamespaceIndex,
    pub fetched_bytes: u64,
    /// Fetched blocks that have not been read.
    unread: BTreeSet<BlockId>,
}

impl Cache {
    pub fn new(eviction: Eviction, capacity_bytes: u64, watermarks: Watermarks) -> Cache {
        Cache::with_directories(eviction, &[0], capacity_bytes, watermarks)
    }

    /// Divides the capacity among one directory for each entry of `tiers`.
    pub fn with_directories(eviction: Eviction, tiers: &[u8], capacity_bytes: u64, watermarks: Watermarks) -> Cache {
        let specs = (0..).zip(tiers).map(|(index, tier)| DirectorySpec {
            index: DirIndex(index),
            tier: Ordinal(*tier),
            medium: Medium::Ssd,
            capacity_bytes: capacity_bytes / tiers.len() as u64,
            watermarks,
        });
        let tiers = Tiers::new(Settings { eviction, others: Vec::new(), ..Settings::default() }, specs.collect());
        let advisor = (eviction == Eviction::Adaptive).then(|| Advisor::new(tiers.settings(), tiers.capacity()));
        Cache { tiers, advisor, namespace: NamespaceIndex::default(), fetched_bytes: 0, unread: BTreeSet::new() }
    }

    /// Reads a block and returns whether it was a hit.
    pub fn read(&mut self, block: BlockId, bytes: u64) -> bool {
        let is_hit = self.tiers.get(block).is_some() && !self.unread.contains(&block);
        self.access(block, bytes, Some(if is_hit { AccessKind::Found } else { AccessKind::Missed }));
        self.unread.remove(&block);
        is_hit
    }

    /// Caches a block if it is missing, and records the event. A prefetch has none.
    pub fn access(&mut self, block: BlockId, bytes: u64, what: Option<AccessKind>) {
        let is_missing = !self.tiers.open(block);
        if is_missing {
            self.insert(block, bytes);
        }
        if is_missing && what != Some(AccessKind::Written) {
            self.fetched_bytes += bytes;
            self.unread.insert(block);
        }
        if let Some((what, advisor)) = what.zip(self.advisor.as_mut()) {
            let event = AccessEvent::whole(block, what, bytes);
            self.tiers.record(&event);
            self.tiers.record_client_access(block);
            advisor.record(event);
            self.tiers.set_mode(advisor.mode());
        }
        self.tiers.close(block);
        if is_missing {
            self.maintain();
        }
    }

    fn insert(&mut self, block: BlockId, bytes: u64) {
        let size = AllocationSize { first_bytes: bytes, whole_bytes: bytes };
        let placement = self.tiers.place(block, size, Class::Evictable).expect("a block can be evicted");
        for step in &placement.moves {
            self.tiers.apply(step);
        }
        self.tiers.begin(block, placement.dir, self.namespace, Class::Evictable, Stage::Committed, size);
        self.tiers.fill(block, bytes);
    }

    fn maintain(&mut self) {
        let plan = tier::plan_background(&self.tiers);
        for step in plan.moves.iter().chain(&plan.over) {
            self.tiers.apply(step);
        }
        for migration in plan.carries {
            if self.tiers.begin_migration(&migration) {
                self.tiers.finish_migration(migration.block);
            }
        }
    }
}
