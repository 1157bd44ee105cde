//! Decides whether a file is read densely, and which of its bytes to prefetch. It does no IO.
//!
//! Adjacent reads merge into extents. A reader of tensors leaves large extents, and visits them out of file order. Small
//! random reads leave no large extents, a scan or a split leaves only one, and a strided scan visits them in order.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// An extent of this size is large. The kernel's readahead around a small read is much shorter.
const LARGE_BYTES: u64 = 4 << 20;
/// The lower threshold in a file whose name marks it as a model. Elsewhere, small tensors look like random reads.
const MODEL_LARGE_BYTES: u64 = 256 << 10;
const MODEL_SUFFIXES: [&str; 2] = [".safetensors", ".gguf"];
/// The number of large extents that one reader must visit, not all in file order.
const VISITS: usize = 4;
/// Large extents must cover 1/N of the file, and at least [`EVIDENCE_BYTES_MIN`].
const FILE_SHARE: u64 = 64;
const EVIDENCE_BYTES_MIN: u64 = 16 << 20;
/// Bytes that may be prefetched per byte read. Parallel requests are about this much faster than serial misses.
const GROWTH: u64 = 16;
/// Prefetch extends beyond the large extents by 1/N of their span on each side.
const MARGIN_SHARE: u64 = 2;
/// Maximum number of extents. A read that would add another one is ignored.
const EXTENTS_MAX: usize = 16_384;

/// The parts of one file that have been read.
#[derive(Default)]
pub struct Coverage {
    is_model: bool,
    /// The end of each extent by its start. Extents neither overlap nor touch.
    extents: BTreeMap<u64, u64>,
    read_bytes: u64,
    /// The total size of the large extents.
    large_bytes: u64,
    /// The smallest range that contains all large extents.
    span: Option<Range<u64>>,
    /// The end of the latest read.
    position: u64,
}

/// An offset in each of the last few large extents that one reader has entered, oldest first.
#[derive(Default)]
pub struct Visits(VecDeque<u64>);

impl Coverage {
    pub fn new(file_name: &str) -> Coverage {
        Coverage { is_model: MODEL_SUFFIXES.iter().any(|suffix| file_name.ends_with(suffix)), ..Coverage::default() }
    }

    /// Records a read by the reader that has made `visits`.
    pub fn record(&mut self, read: &Range<u64>, visits: &mut Visits) {
        self.position = read.end;
        let mut extent = read.clone();
        while let Some((&start, &end)) = self.extents.range(..=extent.end).next_back()
            && end >= extent.start
        {
            self.extents.remove(&start);
            self.read_bytes -= end - start;
            self.large_bytes -= if self.is_large(&(start..end)) { end - start } else { 0 };
            extent = start.min(extent.start)..end.max(extent.end);
        }
        if self.extents.len() == EXTENTS_MAX {
            return;
        }
        let bytes = extent.end - extent.start;
        self.extents.insert(extent.start, extent.end);
        self.read_bytes += bytes;
        if self.is_large(&extent) {
            self.large_bytes += bytes;
            let span = self.span.as_ref().unwrap_or(&extent);
            self.span = Some(span.start.min(extent.start)..span.end.max(extent.end));
            visits.enter(&extent);
        }
    }

    /// Returns whether the reader that has made `visits` is likely to read all of [`Coverage::reach`].
    pub fn is_dense(&self, visits: &Visits, file_bytes: u64) -> bool {
        let is_mostly_large = 3 * self.large_bytes >= 2 * self.read_bytes;
        visits.are_shuffled() && is_mostly_large && self.large_bytes >= EVIDENCE_BYTES_MIN.max(file_bytes / FILE_SHARE)
    }

    /// Returns the region to prefetch, most urgent part first: from the latest read on, and then the part before it.
    pub fn reach(&self) -> [Range<u64>; 2] {
        let span = self.span.clone().unwrap_or_default();
        let margin = (span.end - span.start) / MARGIN_SHARE;
        let start = span.start.saturating_sub(margin);
        let end = span.end + margin;
        let position = self.position.clamp(start, end);
        [position..end, start..position]
    }

    /// Like [`Coverage::reach`], but returns all of the file.
    pub fn whole_file(&self) -> [Range<u64>; 2] {
        [self.position..u64::MAX, 0..self.position]
    }

    /// Returns the number of distinct bytes that have been read below `offset`.
    pub fn read_bytes_before(&self, offset: u64) -> u64 {
        self.extents.range(..offset).map(|(start, end)| offset.min(*end) - start).sum()
    }

    /// Returns the number of distinct bytes that have been read.
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// Returns the total number of bytes that may be prefetched for the reads so far.
    pub fn earned_bytes(&self) -> u64 {
        self.read_bytes.saturating_mul(GROWTH)
    }

    fn is_large(&self, extent: &Range<u64>) -> bool {
        // Every reader of a model reads its header.
        let bytes_min = if self.is_model && extent.start > 0 { MODEL_LARGE_BYTES } else { LARGE_BYTES };
        extent.end - extent.start >= bytes_min
    }
}

impl Visits {
    fn enter(&mut self, extent: &Range<u64>) {
        if self.0.iter().any(|offset| extent.contains(offset)) {
            return;
        }
        if self.0.len() == VISITS {
            self.0.pop_front();
        }
        self.0.push_back(extent.start);
    }

    fn are_shuffled(&self) -> bool {
        self.0.len() == VISITS && !self.0.iter().is_sorted()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;
    use testkit::TestRng;

    const MIB: u64 = 1 << 20;

    /// Reads ranges, given in MiB, 1 MiB at a time. `reader_of` assigns each request to one of eight readers. Returns
    /// the MiB read until the file counts as dense.
    fn detected_after(
        file_mib: u64,
        ranges: impl IntoIterator<Item = Range<u64>>,
        reader_of: impl Fn(u64) -> u64,
    ) -> Option<usize> {
        let (mut coverage, mut readers) = (Coverage::default(), <[Visits; 8]>::default());
        let index = ranges.into_iter().flatten().position(|mib| {
            let visits = &mut readers[usize::try_from(reader_of(mib)).expect("a small index")];
            coverage.record(&(mib * MIB..(mib + 1) * MIB), visits);
            coverage.is_dense(visits, file_mib * MIB)
        });
        index.map(|index| index + 1)
    }

    #[test]
    fn tensors_out_of_order_are_detected_at_the_fourth() {
        let tensor = |index: u64| index * 6..(index + 1) * 6;
        assert_eq!(detected_after(384, [40, 7, 22, 58, 1].map(tensor), |_| 0), Some(22));
        assert_eq!(detected_after(384, (0..64).rev().map(tensor), |_| 0), Some(22));
        assert_eq!(detected_after(384, [40, 7, 22, 58, 1].map(tensor), |mib| mib % 3), Some(22), "three processes");
    }

    #[test]
    fn a_model_of_tiny_and_huge_tensors_is_detected_early() {
        for seed in 0..20 {
            let (mut rng, mut tensors, mut file_mib) = (TestRng::new(seed), Vec::new(), 0);
            for mib in [1, 112, 112, 112, 1, 8, 32, 32, 8].repeat(32) {
                tensors.insert(rng.below(tensors.len() + 1), file_mib..file_mib + mib);
                file_mib += mib;
            }
            let read_mib = detected_after(file_mib, tensors, |_| 0).expect("the reader is dense");
            assert!(read_mib < 800, "seed {seed}: {read_mib} of {file_mib} MiB");
        }
    }

    #[test]
    fn small_tensors_count_only_in_a_model_file() {
        let tensors_until_dense = |name| {
            let (mut coverage, mut visits) = (Coverage::new(name), Visits::default());
            (1..100).find(|count| {
                let start = count * 389 % 1024 * MIB;
                coverage.record(&(start..start + MIB), &mut visits);
                coverage.is_dense(&visits, 1024 * MIB)
            })
        };
        assert_eq!(["model.safetensors", "tokens.bin"].map(tensors_until_dense), [Some(16), None]);
    }

    #[test]
    fn sparse_readers_are_not_dense() {
        let (mut rng, part) = (TestRng::new(1), |index: u64| index * 128..index * 128 + 32);
        let random = (0..400).map(|_| rng.next_u64() % 1024).map(|mib| mib..mib + 1);
        assert_eq!(detected_after(1024, random, |_| 0), None, "small random reads");
        assert_eq!(detected_after(1024, (0..8).map(part), |_| 0), None, "a strided scan");
        assert_eq!(detected_after(1024, [5, 1, 7, 3, 0].map(part), |mib| mib / 128), None, "one split per reader");
        assert_eq!(detected_after(1 << 20, [5, 1, 7, 3, 0].map(part), |_| 0), None, "a few records of a huge file");
    }

    #[test]
    fn prefetch_stays_near_the_large_extents() {
        let mut coverage = Coverage::default();
        for mib in [0..1, 170..180, 100..110] {
            coverage.record(&(mib.start * MIB..mib.end * MIB), &mut Visits::default());
        }
        assert_eq!(coverage.reach(), [110 * MIB..220 * MIB, 60 * MIB..110 * MIB]);
    }

    proptest! {
        #[test]
        fn the_totals_agree_with_a_set(reads in proptest::collection::vec((0_u64..100, 1_u64..6), 0..60)) {
            let (mut coverage, mut model) = (Coverage::default(), BTreeSet::new());
            for (start, length) in reads {
                coverage.record(&(start * MIB..(start + length) * MIB), &mut Visits::default());
                model.extend(start..start + length);
            }
            let model = Vec::from_iter(model);
            let sizes = model.chunk_by(|a, b| a + 1 == *b).map(|extent| extent.len() as u64 * MIB);
            prop_assert_eq!(coverage.read_bytes, model.len() as u64 * MIB);
            prop_assert_eq!(coverage.large_bytes, sizes.filter(|bytes| *bytes >= LARGE_BYTES).sum::<u64>());
        }
    }
}
