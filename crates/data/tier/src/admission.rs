//! Cache admission: decides which blocks are cached when they are read.

use crate::evict::Ghosts;
use types::BlockId;

/// Minimum number of block ids to remember, which takes about 5 MB.
const MIN_GHOSTS: usize = 1 << 16;

/// Admission settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AdmissionRules {
    /// Files longer than this are not cached (`goosefs.worker.read.cache.file.size.max`). `None` means no limit.
    pub file_bytes_max: Option<u64>,
    /// Whether a block is cached only on its second read (`goosefs.worker.read.cache.second.use`).
    pub second_use: bool,
}

/// Decides whether to cache a block that missed. Remembers the ids of the most recent blocks that were read once, as
/// many as there are cached blocks.
pub struct Admission {
    rules: AdmissionRules,
    read_once: Ghosts,
    min_ghosts: usize,
}

impl Admission {
    pub fn new(rules: AdmissionRules) -> Admission {
        Admission { rules, read_once: Ghosts::default(), min_ghosts: MIN_GHOSTS }
    }

    /// Records a read of `block` and returns whether to cache it.
    ///
    /// `file_bytes` is the length of the block's file, and `blocks` is the number of cached blocks.
    pub fn admit(&mut self, block: BlockId, file_bytes: u64, blocks: usize) -> bool {
        let is_admitted = self.would_admit(block, file_bytes);
        if !is_admitted && self.fits(file_bytes) {
            self.read_once.insert(block, blocks.max(self.min_ghosts));
        }
        is_admitted
    }

    /// Returns whether a read would cache `block`, without recording one.
    pub fn would_admit(&self, block: BlockId, file_bytes: u64) -> bool {
        self.fits(file_bytes) && (!self.rules.second_use || self.read_once.contains(block))
    }

    /// Returns whether the blocks of a file of this length are cached without an earlier read.
    pub fn admits_first_use(&self, file_bytes: u64) -> bool {
        self.fits(file_bytes) && !self.rules.second_use
    }

    /// Returns whether a file of this length may be cached at all.
    pub fn fits(&self, file_bytes: u64) -> bool {
        self.rules.file_bytes_max.is_none_or(|max| file_bytes <= max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use types::ContainerId;

    fn block(number: u64) -> BlockId {
        ContainerId(number).block(0).expect("a small index")
    }

    #[test]
    fn default_settings_admit_every_block() {
        let mut admission = Admission::new(AdmissionRules::default());
        assert!(admission.admit(block(1), u64::MAX, 0));
        assert_eq!(admission.read_once.len(), 0, "no ids should be remembered");
    }

    proptest! {
        /// The model lists the ids of first-time blocks in order. Only the most recent ones count as seen.
        #[test]
        fn block_is_admitted_on_second_read_unless_its_file_is_too_long(
            uses in proptest::collection::vec((1u64..20, 0u64..20), 1..200), blocks in 0usize..10,
        ) {
            let rules = AdmissionRules { file_bytes_max: Some(15), second_use: true };
            let mut admission = Admission { min_ghosts: 5, ..Admission::new(rules) };
            let mut seen = Vec::new();
            for (number, file_bytes) in uses {
                let was_seen = seen[seen.len().saturating_sub(blocks.max(5))..].contains(&number);
                prop_assert_eq!(admission.would_admit(block(number), file_bytes), was_seen && file_bytes <= 15);
                prop_assert_eq!(admission.admit(block(number), file_bytes, blocks), was_seen && file_bytes <= 15);
                if !was_seen && file_bytes <= 15 {
                    seen.push(number);
                }
            }
        }
    }
}
