//! Verifies an object that is downloaded in ranges, by combining their CRC-64s.

use crate::error::Failure;
use std::collections::BTreeMap;
use types::crc::{self, CrcAlgorithm, Digest};

/// The checksum that COS and OSS report for a whole object, in the response to any range.
#[derive(Clone, Copy, Debug)]
pub struct ObjectChecksum {
    pub(crate) length: u64,
    pub(crate) crc64: u64,
}

/// The checksum of the bytes that one response has delivered so far.
pub struct RangeDigest {
    object: ObjectChecksum,
    start: u64,
    length: u64,
    digest: Box<Digest>,
}

impl RangeDigest {
    /// Begins a range at the offset `start` of `object`.
    pub fn new(object: ObjectChecksum, start: u64) -> RangeDigest {
        RangeDigest { object, start, length: 0, digest: Box::new(crc::digest(CrcAlgorithm::Crc64Xz)) }
    }

    pub fn update(&mut self, bytes: &[u8]) {
        self.digest.update(bytes);
        self.length += u64::try_from(bytes.len()).expect("a usize fits in u64");
    }
}

/// The longest downloaded range at each offset of one object version.
#[derive(Default)]
pub struct RangeChecksums(BTreeMap<u64, Downloaded>);

struct Downloaded {
    length: u64,
    crc64: u64,
}

impl RangeChecksums {
    /// Records the progress of a range.
    ///
    /// Errors: `Damaged` if the ranges now form the whole object but lack its checksum, or if two downloads of one range
    /// differ. Any recorded byte may then be wrong.
    pub fn record(&mut self, range: &RangeDigest) -> Result<(), Failure> {
        let crc64 = range.digest.finalize();
        let is_intact = match self.0.get(&range.start) {
            _ if range.length == 0 => true,
            Some(known) if known.length > range.length => true,
            Some(known) if known.length == range.length => known.crc64 == crc64,
            Some(_) | None => {
                self.0.insert(range.start, Downloaded { length: range.length, crc64 });
                self.combined(range.object.length).is_none_or(|combined| combined == range.object.crc64)
            }
        };
        if is_intact { Ok(()) } else { Err(Failure::Damaged) }
    }

    /// Returns the checksum of the first `length` bytes, if adjacent ranges cover them.
    fn combined(&self, length: u64) -> Option<u64> {
        let mut ranges = Vec::new();
        let mut offset = 0;
        while offset < length {
            let range = self.0.get(&offset)?;
            offset += range.length;
            ranges.push(range);
        }
        let append =
            |crc, range: &Downloaded| crc_fast::checksum_combine(CrcAlgorithm::Crc64Xz, crc, range.crc64, range.length);
        Some(ranges.into_iter().fold(0, append))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records ranges of "123456789", and returns the index of the one that reveals damage.
    fn first_failure(ranges: &[(u64, &str)]) -> Option<usize> {
        let object = ObjectChecksum { length: 9, crc64: 11_051_210_869_376_104_954 };
        let mut checksums = RangeChecksums::default();
        ranges.iter().position(|(start, text)| {
            let mut digest = RangeDigest::new(object, *start);
            text.bytes().any(|byte| {
                digest.update(&[byte]);
                checksums.record(&digest).is_err()
            })
        })
    }

    #[test]
    fn the_last_range_to_arrive_reveals_damage_in_any_range() {
        assert_eq!(first_failure(&[(7, "89"), (0, "123"), (3, "4567"), (0, "12"), (2, "34")]), None);
        assert_eq!(first_failure(&[(7, "80"), (0, "123"), (3, "4567")]), Some(2));
        assert_eq!(first_failure(&[(0, "123"), (0, "023")]), Some(1));
    }
}
