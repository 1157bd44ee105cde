//! Adds the cluster age and newly allocated ids to each proposed entry.

use super::Now;
use meta::{Ids, Namespace, Op};
use types::{AgeMs, ContainerId, InodeId, Monotonic, UnixMs};

/// Continues times and ids from the last applied values. Ids given to entries that are lost or rejected stay unused.
pub struct Stamper {
    age: AgeMs,
    since: Monotonic,
    next_inode: u64,
    next_container: u64,
}

impl Stamper {
    pub fn new(namespace: &Namespace) -> Stamper {
        let mut stamper = Stamper { age: AgeMs(0), since: Monotonic::default(), next_inode: 0, next_container: 0 };
        stamper.lead(namespace, Now { unix: UnixMs(0), mono: Monotonic::default() });
        stamper
    }

    /// Restarts from the namespace's counters at the start of a leadership. All entries of earlier terms must be
    /// applied.
    pub fn lead(&mut self, namespace: &Namespace, now: Now) {
        let counters = namespace.counters();
        self.age = counters.age;
        self.since = now.mono;
        self.next_inode = counters.next_inode.0;
        self.next_container = counters.next_container.0;
    }

    /// Advances to the namespace's counters after an entry raised them beyond its own ids, so that the skipped ids are
    /// never allocated.
    pub fn skip_ids(&mut self, namespace: &Namespace) {
        let counters = namespace.counters();
        self.next_inode = self.next_inode.max(counters.next_inode.0);
        self.next_container = self.next_container.max(counters.next_container.0);
    }

    /// Starts the ids of a new cluster at a random offset, so that ids which a client kept from an earlier cluster
    /// match nothing here. The bounds keep inode numbers within 32 bits, and file ids exact in JSON, for the first 268
    /// million files.
    pub fn start_at_random(&mut self, random: u64) {
        self.next_inode += random >> 34;
        self.next_container += random & ((1 << 28) - 1);
    }

    pub fn age(&self, now: Now) -> AgeMs {
        self.age + (now.mono - self.since)
    }

    pub fn allocate_ids(&mut self, op: &Op) -> Ids {
        let count = u32::try_from(op.id_count()).expect("paths and pages are bounded");
        let ids = Ids { inode: InodeId(self.next_inode), container: ContainerId(self.next_container), count };
        self.next_inode += u64::from(count);
        self.next_container += u64::from(count);
        ids
    }
}
