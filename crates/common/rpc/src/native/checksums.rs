//! Fine-grained block checksums, which verify a small range without reading its whole piece.
//!
//! A piece is 64 KiB of a block, and a part is 16 KiB of a piece.

use super::wire::PIECE_BYTES;
use std::ops::Range;
use types::crc;

/// The checksum granularity: verifying one byte reads at most this much.
const PART_BYTES: u64 = 16 << 10;
const PIECE: u64 = PIECE_BYTES as u64;
const _: () = assert!(PIECE.is_multiple_of(PART_BYTES), "a part must not span pieces");

/// The CRC32C checksums of a block. Each one covers a piece from its start up to a 16 KiB boundary, so a piece's last
/// checksum covers the whole piece. Blocks written by earlier releases have only the whole-piece checksums.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Checksums {
    /// The number of bytes covered.
    bytes: u64,
    /// The distance in bytes between consecutive checksums within a piece.
    step: u64,
    crcs: Vec<u32>,
}

impl Default for Checksums {
    fn default() -> Checksums {
        Checksums { bytes: 0, step: PART_BYTES, crcs: Vec::new() }
    }
}

impl Checksums {
    /// Computes the checksums of `data`, reading every byte.
    pub fn of(data: &[u8]) -> Checksums {
        let mut checksums = Checksums::default();
        checksums.extend(data);
        checksums
    }

    /// Returns placeholder checksums for a block of `bytes` whose content is not known yet.
    pub fn blank(bytes: u64) -> Checksums {
        Checksums { bytes, step: PART_BYTES, crcs: vec![0; to_usize(bytes.div_ceil(PART_BYTES))] }
    }

    /// Rebuilds the checksums of `bytes` bytes from the output of [`Checksums::crcs`]. Returns `None` if the count does
    /// not match.
    pub fn parse(bytes: u64, crcs: Vec<u32>) -> Option<Checksums> {
        let step = [PART_BYTES, PIECE].into_iter().find(|step| to_usize(bytes.div_ceil(*step)) == crcs.len())?;
        Some(Checksums { bytes, step, crcs })
    }

    /// Returns the number of bytes covered.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }
    /// Returns all checksums in order.
    pub fn crcs(&self) -> &[u32] {
        &self.crcs
    }
    /// Returns whether there is only one checksum per piece.
    pub fn is_by_piece(&self) -> bool {
        self.step == PIECE
    }
    /// Returns the checksum of a whole piece.
    pub fn of_piece(&self, piece: u32) -> u32 {
        self.crc_ending_at(((u64::from(piece) + 1) * PIECE).min(self.bytes))
    }

    /// Extends the checksums to cover `data`, which follows the covered bytes.
    pub fn extend(&mut self, mut data: &[u8]) {
        while !data.is_empty() {
            let initial_crc = self.crc_before(self.bytes);
            let part_remaining = self.step - self.bytes % self.step;
            let (part, rest) = data.split_at(data.len().min(to_usize(part_remaining)));
            let crc = crc::crc32c_append(initial_crc, part);
            match self.crcs.last_mut() {
                Some(last) if part_remaining < self.step => *last = crc,
                _ => self.crcs.push(crc),
            }
            self.bytes += length(part);
            data = rest;
        }
    }

    /// Appends the checksums of the following bytes. Returns false, and changes nothing, unless `self` ends at a piece
    /// boundary and both have the same granularity.
    pub fn append(&mut self, more: &Checksums) -> bool {
        let is_compatible = self.bytes.is_multiple_of(PIECE) && self.step == more.step;
        if is_compatible {
            self.crcs.extend(&more.crcs);
            self.bytes += more.bytes;
        }
        is_compatible
    }

    /// Replaces the checksums of the bytes from `offset`, which must be a piece boundary. `new` must end at a piece
    /// boundary or at the end of `self`.
    pub fn replace(&mut self, offset: u64, new: &Checksums) {
        let first = to_usize(offset / self.step);
        let step = self.step;
        let ends = (1..=new.bytes.div_ceil(step)).map(|part| (part * step).min(new.bytes));
        for (crc, end) in self.crcs[first..].iter_mut().zip(ends) {
            *crc = new.crc_ending_at(end);
        }
    }

    /// Removes the last piece, whether or not it is complete.
    pub(super) fn truncate_last_piece(&mut self) {
        self.bytes = self.bytes.saturating_sub(1) / PIECE * PIECE;
        self.crcs.truncate(to_usize(self.bytes / self.step));
    }

    /// Returns the smallest verifiable range that contains `range`, with its expected checksums.
    pub fn covering(&self, range: &Range<u64>) -> ExpectedChecksums {
        let start = range.start / self.step * self.step;
        let end = range.end.next_multiple_of(self.step).min(self.bytes);
        let ends = (start / PIECE + 1..=end.div_ceil(PIECE)).map(|piece| (piece * PIECE).min(end));
        ExpectedChecksums {
            range: start..end,
            initial_crc: self.crc_before(start),
            crcs: ends.map(|end| self.crc_ending_at(end)).collect(),
        }
    }

    /// Returns the checksum from the start of the piece that contains `offset` up to `offset`. It is 0 at a piece
    /// boundary.
    fn crc_before(&self, offset: u64) -> u32 {
        if offset.is_multiple_of(PIECE) { 0 } else { self.crc_ending_at(offset) }
    }

    /// Returns the stored checksum that ends at `offset`, which must be the end of a piece or a part.
    fn crc_ending_at(&self, offset: u64) -> u32 {
        self.crcs[to_usize(offset.div_ceil(self.step)) - 1]
    }
}

/// A verifiable byte range of a block, and its expected checksums.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExpectedChecksums {
    pub range: Range<u64>,
    /// The CRC32C of the first piece up to the start of the range.
    initial_crc: u32,
    /// For each piece, the CRC32C up to the end of the range within it. All but possibly the last cover their whole
    /// piece.
    pub crcs: Vec<u32>,
}

impl ExpectedChecksums {
    /// Returns, for each piece, its position within the range and a function that verifies its bytes.
    pub fn pieces(&self) -> impl Iterator<Item = (Range<usize>, impl Fn(&[u8]) -> bool)> {
        let Range { start, end } = self.range;
        let starts = (start / PIECE..).map(move |piece| (piece * PIECE).max(start));
        starts.zip(&self.crcs).map(move |(begin, crc)| {
            let piece_end = (begin / PIECE + 1) * PIECE;
            let initial_crc = if begin == start { self.initial_crc } else { 0 };
            let matches = move |data: &[u8]| crc::crc32c_append(initial_crc, data) == *crc;
            (to_usize(begin - start)..to_usize(piece_end.min(end) - start), matches)
        })
    }

    /// Verifies `data`, the bytes of the range. Errors: the index of the first corrupt piece, relative to the range's
    /// first piece.
    pub fn verify(&self, data: &[u8]) -> Result<(), usize> {
        let bad = self.pieces().position(|(position, matches)| !data.get(position).is_some_and(matches));
        bad.map_or(Ok(()), Err)
    }
}

fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).expect("usize has 64 bits")
}

fn length(data: &[u8]) -> u64 {
    u64::try_from(data.len()).expect("a slice length fits u64")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const MAX_BYTES: usize = 3 * PIECE_BYTES;

    fn content(bytes: usize) -> Vec<u8> {
        (0..bytes)
            .map(|offset| u8::try_from((offset * offset + offset / 255) % 251).expect("the value is small"))
            .collect()
    }

    /// Returns whole-piece checksums, as earlier releases wrote them.
    fn by_piece(data: &[u8]) -> Checksums {
        Checksums::parse(length(data), data.chunks(PIECE_BYTES).map(crc32c::crc32c).collect())
            .expect("there is one checksum per piece")
    }

    #[test]
    fn small_range_is_verified_with_a_quarter_of_its_piece() {
        let data = content(MAX_BYTES + 5);
        let checksums = Checksums::of(&data);
        assert_eq!(checksums.covering(&(70_000..70_001)).range, 65_536..81_920);
        assert_eq!(checksums.covering(&(70_000..90_000)).range, 65_536..98_304);
        assert_eq!(checksums.covering(&(196_609..196_610)).range, 196_608..196_613);
        assert_eq!(by_piece(&data).covering(&(70_000..70_001)).range, 65_536..131_072);
    }

    proptest! {
        #[test]
        fn incremental_checksums_match_one_shot_checksums(
            bytes in 0..MAX_BYTES, steps in proptest::collection::vec(1..MAX_BYTES, 0..8),
        ) {
            let data = content(bytes);
            let mut checksums = Checksums::default();
            let mut rest = &data[..];
            for step in steps {
                let (part, remainder) = rest.split_at(step.min(rest.len()));
                if !checksums.append(&Checksums::of(part)) {
                    checksums.extend(part);
                }
                rest = remainder;
            }
            checksums.extend(rest);
            prop_assert_eq!(&checksums, &Checksums::of(&data));
            let parsed = Checksums::parse(checksums.bytes(), checksums.crcs().to_vec());
            prop_assert_eq!(parsed.as_ref(), Some(&checksums));
            for (piece, data) in (0..).zip(data.chunks(PIECE_BYTES)) {
                prop_assert_eq!(checksums.of_piece(piece), crc32c::crc32c(data));
            }
        }

        #[test]
        fn pieces_replaced_in_any_order_match_one_shot_checksums(bytes in 1..MAX_BYTES, first in 0..3usize, legacy: bool) {
            let data = content(bytes);
            let mut checksums = if legacy { by_piece(&vec![0; bytes]) } else { Checksums::blank(length(&data)) };
            for piece in (0..3).cycle().skip(first).take(3) {
                let begin = (piece * PIECE_BYTES).min(bytes);
                let part = &data[begin..(begin + PIECE_BYTES).min(bytes)];
                checksums.replace(length(&data[..begin]), &Checksums::of(part));
            }
            prop_assert_eq!(checksums, if legacy { by_piece(&data) } else { Checksums::of(&data) });
        }

        #[test]
        fn flipped_bit_is_attributed_to_its_piece(
            bytes in 1..MAX_BYTES, from: prop::sample::Index, to: prop::sample::Index, offset: prop::sample::Index, legacy: bool,
        ) {
            let mut data = content(bytes);
            let checksums = if legacy { by_piece(&data) } else { Checksums::of(&data) };
            let start = from.index(bytes);
            let range = start..start + 1 + to.index(bytes - start);
            let to_u64 = |offset: usize| u64::try_from(offset).expect("the value is small");
            let expected = checksums.covering(&(to_u64(range.start)..to_u64(range.end)));
            let covered = to_usize(expected.range.start)..to_usize(expected.range.end);
            prop_assert!(covered.start <= range.start && covered.end >= range.end && covered.end <= bytes);
            prop_assert_eq!(expected.verify(&data[covered.clone()]), Ok(()));
            let offset = covered.start + offset.index(covered.len());
            data[offset] ^= 1;
            prop_assert_eq!(expected.verify(&data[covered.clone()]), Err(offset / PIECE_BYTES - covered.start / PIECE_BYTES));
            prop_assert!(expected.verify(&data[covered.start..covered.end - 1]).is_err(), "a missing byte is detected");
        }
    }
}
