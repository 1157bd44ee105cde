//! Protects reused data from open blocks that are too large for the cache.
//!
//! An open block cannot be evicted, so it would replace all others as it grows, and then still not fit.

use super::{Class, Entry, NamespaceIndex, Tiers};
use crate::directory::Directory;
use crate::evict::{Status, fits_after_eviction};
use types::{BlockId, DirIndex};

impl Tiers {
    /// Returns the most bytes that the evictable blocks of `namespace` can take in `dir`.
    pub(super) fn space_for(&self, dir: DirIndex, namespace: NamespaceIndex) -> u64 {
        let directory = &self.directories[usize::from(dir.0)];
        let directory_bytes = self.eviction_threshold(directory).saturating_sub(directory.kept_bytes);
        directory_bytes.min(self.limit_bytes(namespace))
    }

    /// Returns whether a block must stop growing by `more_bytes`. That is the case if the open blocks may not fit, hold
    /// half of the space already, and would replace reused data.
    pub(super) fn would_overflow(&self, entry: &Entry, more_bytes: u64) -> bool {
        let dir = entry.info.dir;
        let namespace = entry.info.space;
        let directory = &self.directories[usize::from(dir.0)];
        let may_not_fit = entry.is_oversized || !fits_after_eviction(directory, directory.expected_bytes);
        if more_bytes == 0 || !may_not_fit || entry.info.class != Class::Evictable || !self.is_adaptive(namespace) {
            return false;
        }
        let open_bytes = directory.allocated_bytes() - directory.evictable_bytes - directory.kept_bytes;
        if open_bytes + more_bytes <= self.space_for(dir, namespace) / 2 {
            return false;
        }
        let beyond_share = (self.evictable_bytes(namespace) + more_bytes).saturating_sub(self.limit_bytes(namespace));
        self.includes_reused(self.victims(dir), self.surplus_after(directory, more_bytes))
            || (self.shares.contains_key(&namespace)
                && self.includes_reused(self.victims_of(dir, namespace), beyond_share))
    }

    /// Returns the bytes that are evicted, at once or in the background, if `directory` takes `more_bytes`.
    fn surplus_after(&self, directory: &Directory, more_bytes: u64) -> u64 {
        let allocated_bytes = directory.allocated_bytes() + more_bytes;
        let threshold = self.eviction_threshold(directory);
        if allocated_bytes <= threshold { 0 } else { allocated_bytes - directory.low_watermark_bytes().min(threshold) }
    }

    /// Returns whether the first `surplus` bytes of `victims` include a reused block that was read in the last hour.
    fn includes_reused(&self, mut victims: impl Iterator<Item = (BlockId, u64)>, mut surplus: u64) -> bool {
        while surplus > 0
            && let Some((block, bytes)) = victims.next()
        {
            let entry = &self.blocks[&block];
            if entry.rank.status == Status::Reused && !self.is_idle_for_an_hour(entry) {
                return true;
            }
            surplus = surplus.saturating_sub(bytes);
        }
        false
    }
}
