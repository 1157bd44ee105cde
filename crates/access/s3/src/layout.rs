//! The parts of an object that a multipart upload produced.
//!
//! The layout is stored in the file's inode, which every lookup and listing returns, so it must stay small. Clients
//! send parts of equal length, and such a run takes one record.

use crate::object::Receipt;
use crate::upload::PARTS_MAX;
use client::files::Entry;
use serde::{Deserialize, Serialize};
use std::iter;
use std::ops::Range;

const RUNS_MAX: usize = 100;
const CHECKSUMS_MAX: usize = 100;

#[derive(Serialize, Deserialize)]
pub(crate) struct Layout {
    runs: Vec<Run>,
    /// The checksum of each part in Base64, or empty if they are not kept.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checksums: Vec<String>,
}

/// Consecutive parts of one length.
#[derive(Serialize, Deserialize)]
struct Run {
    count: usize,
    length: u64,
}

impl Layout {
    /// Returns `None` if the lengths vary too often.
    pub fn new(lengths: &[u64], checksums: Vec<String>) -> Option<Layout> {
        let runs: Vec<Run> = lengths.chunk_by(u64::eq).map(|run| Run { count: run.len(), length: run[0] }).collect();
        let checksums = if checksums.len() <= CHECKSUMS_MAX { checksums } else { Vec::new() };
        (runs.len() <= RUNS_MAX).then_some(Layout { runs, checksums })
    }

    /// Returns the layout of an object. Its owner can write the attribute, so the parts must add up to the object.
    pub fn of(entry: &Entry) -> Option<Layout> {
        let layout = Receipt::of(entry)?.layout?;
        (layout.ranges().last()?.end == entry.status.length).then_some(layout)
    }

    /// Returns the bytes of each part, in order.
    pub fn ranges(&self) -> Vec<Range<u64>> {
        let lengths = self.runs.iter().flat_map(|run| iter::repeat_n(run.length, run.count));
        let ranges = lengths.zip(0..PARTS_MAX).scan(0_u64, |end, (length, _)| {
            let start = *end;
            *end = start.saturating_add(length);
            Some(start..*end)
        });
        ranges.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::attributes::to_json;

    #[test]
    fn a_layout_stays_small_for_any_number_of_parts() {
        let mut lengths = vec![5; 9_999];
        lengths.push(2);
        let layout = Layout::new(&lengths, vec!["AAAAAA==".to_owned(); 10_000]).expect("two runs");
        assert!(to_json(&layout).len() < 100);
        assert_eq!(layout.ranges()[9_998..], [49_990..49_995, 49_995..49_997]);
        assert!(Layout::new(&(0..10_000).collect::<Vec<u64>>(), Vec::new()).is_none());
    }

    #[test]
    fn fuzz_s3_layout() {
        let layout = Layout::new(&[5, 5, u64::MAX, 2], Vec::new()).expect("three runs");
        testkit::fuzz::fuzz("s3_layout", &[to_json(&layout)], |bytes| {
            let Ok(layout) = serde_json::from_slice::<Layout>(bytes) else { return };
            let ranges = layout.ranges();
            assert!(ranges.len() <= 10_000 && ranges.iter().all(|range| range.start <= range.end));
            assert!(ranges.windows(2).all(|pair| pair[0].end == pair[1].start));
        });
    }
}
