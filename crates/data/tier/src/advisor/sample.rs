//! Samples blocks by hash, and estimates the fraction of the working set that the sample covers.
//!
//! Sampled blocks are counted exactly and the rest with one bit per hash. The nominal rate is not precise enough: half
//! of 10,000 blocks is 5,000 ± 50, and a cache 1% smaller than a repeatedly read data set misses 6% of reads.
//!
//! Source: Whang et al., "A linear-time probabilistic counting algorithm for database applications", 1990; each new bit
//! weighs as in Cohen, "All-distances sketches, revisited", 2014, <https://arxiv.org/abs/1306.3284>

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use types::BlockId;

/// Size of the bitmap: 512 KiB. It counts 30 million blocks within 0.3%, and one million within 0.1%.
const BITS: u64 = 1 << 22;
/// Counting stops when fewer bits than this are clear. The blocks seen until then represent the rest of the window.
const MIN_CLEAR_BITS: u64 = BITS >> 11;
const WORD_BITS: usize = 64;

pub struct Sample {
    /// A block is sampled if its hash has at least this many trailing zeros.
    sample_shift: u32,
    /// Bitmap of the hashes seen in the current window.
    bits: Vec<u64>,
    clear_bits: u64,
    /// The current and the previous window.
    windows: [DistinctBlocks; 2],
}

/// The distinct blocks of one window, each with its size at its first access.
#[derive(Default)]
struct DistinctBlocks {
    all_bytes: u128,
    sampled: BTreeMap<BlockId, u64>,
    sampled_bytes: u128,
}

impl Sample {
    /// Creates a sample of the blocks whose hash has at least `sample_shift` trailing zeros.
    pub fn new(sample_shift: u32) -> Sample {
        Sample {
            sample_shift,
            bits: vec![0; usize::try_from(BITS).expect("the bitmap size fits in usize") / WORD_BITS],
            clear_bits: BITS,
            windows: <[DistinctBlocks; 2]>::default(),
        }
    }

    pub fn contains(&self, block: BlockId) -> bool {
        is_sampled(block, self.sample_shift)
    }

    /// Returns the inverse of the sampling rate.
    pub fn inverse_rate(&self) -> u64 {
        1 << self.sample_shift
    }

    /// Returns an empty sample with twice the rate, or `None` if every block is sampled already.
    pub fn wider(&self) -> Option<Sample> {
        self.sample_shift.checked_sub(1).map(Sample::new)
    }

    /// Halves the sampling rate.
    pub fn halve_sample_rate(&mut self) {
        self.sample_shift += 1;
        for window in &mut self.windows {
            window.sampled.retain(|block, _| is_sampled(*block, self.sample_shift));
            window.sampled_bytes = window.sampled.values().map(|bytes| u128::from(*bytes)).sum();
        }
    }

    /// Records a read or write of `block`.
    pub fn record(&mut self, block: BlockId, bytes: u64) {
        if self.clear_bits < MIN_CLEAR_BITS {
            return;
        }
        let current = &mut self.windows[0];
        let position =
            usize::try_from(hash(block) >> (u64::BITS - BITS.ilog2())).expect("a bitmap position fits in usize");
        let (word, bit) = (&mut self.bits[position / WORD_BITS], 1 << (position % WORD_BITS));
        if *word & bit == 0 {
            // The weight compensates for new blocks whose bit was already set.
            current.all_bytes += u128::from(bytes) * u128::from(BITS) / u128::from(self.clear_bits);
            *word |= bit;
            self.clear_bits -= 1;
        }
        if is_sampled(block, self.sample_shift)
            && let Entry::Vacant(new) = current.sampled.entry(block)
        {
            new.insert(bytes);
            current.sampled_bytes += u128::from(bytes);
        }
    }

    /// Starts a new window. The finished window's counts are used until the new one ends.
    pub fn end_window(&mut self) {
        self.windows.swap(0, 1);
        self.windows[0] = DistinctBlocks::default();
        self.bits.fill(0);
        self.clear_bits = BITS;
    }

    /// Returns whether no window has finished yet, so that the sampled fraction still changes with each block.
    pub fn is_first_window(&self) -> bool {
        self.windows[1].all_bytes == 0
    }

    /// Scales `capacity_bytes` by the fraction of the working set that is sampled.
    pub fn scale_down(&self, capacity_bytes: u64) -> u64 {
        let DistinctBlocks { all_bytes, sampled_bytes, .. } = &self.windows[usize::from(!self.is_first_window())];
        let capacity = u128::from(capacity_bytes);
        // With few blocks, the sample may contain all or none of them. They fit anyway, so use the nominal rate.
        if self.sample_shift == 0 || *all_bytes < (capacity / 2).max(1) {
            return capacity_bytes >> self.sample_shift;
        }
        u64::try_from(capacity * sampled_bytes / all_bytes).unwrap_or(u64::MAX)
    }
}

fn is_sampled(block: BlockId, sample_shift: u32) -> bool {
    hash(block).trailing_zeros() >= sample_shift
}

/// Mixes all bits of the id. The high bits select the bitmap position, and the low bits decide sampling.
pub(crate) fn hash(block: BlockId) -> u64 {
    let mixed = block.to_wire().cast_unsigned();
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ (mixed >> 31)
}
