//! Tracks which pieces of a block are cached.

/// The unit of presence, checksums and repair. The last piece of a block may be shorter.
pub const PIECE_BYTES: u64 = 64 * 1024;
/// Maximum number of pieces in a block: 16 GiB. This is far above any sensible block size, and serves to reject corrupt
/// lengths.
pub const MAX_PIECES: u32 = 262_144;

const _: () = assert!(PIECE_BYTES.is_power_of_two());
const WORD_BITS: u32 = u64::BITS;

/// Returns the number of pieces in a block of `length` bytes, including a short last piece, or `None` if it exceeds
/// [`MAX_PIECES`].
pub fn piece_count(length: u64) -> Option<u32> {
    u32::try_from(length.div_ceil(PIECE_BYTES)).ok().filter(|count| *count <= MAX_PIECES)
}

/// Returns the piece that contains byte `offset`, or `None` if it lies beyond [`MAX_PIECES`].
pub fn piece_of(offset: u64) -> Option<u32> {
    u32::try_from(offset / PIECE_BYTES).ok().filter(|piece| *piece < MAX_PIECES)
}

/// The set of cached pieces of one block.
///
/// Invariants: no bit at or above the piece count is set, and `present` is the number of set bits. Piece `i` is the
/// byte range `[i × 64 KiB, min((i + 1) × 64 KiB, length))`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Presence {
    length: u64,
    pieces: u32,
    present: u32,
    words: Vec<u64>,
}

impl Presence {
    /// Creates an empty set for a block of `length` bytes. Returns `None` if the block has more than [`MAX_PIECES`]
    /// pieces.
    pub fn empty(length: u64) -> Option<Presence> {
        let pieces = piece_count(length)?;
        let words = vec![0; index(pieces.div_ceil(WORD_BITS))];
        Some(Presence { length, pieces, present: 0, words })
    }

    /// Creates a full set for a block of `length` bytes. Returns `None` if the block has more than [`MAX_PIECES`]
    /// pieces.
    pub fn whole(length: u64) -> Option<Presence> {
        let mut all = Presence::empty(length)?;
        for piece in 0..all.pieces {
            all.insert(piece);
        }
        Some(all)
    }

    /// Restores a set from [`Presence::words`]. Returns `None` if a set bit lies beyond the block or the word count is
    /// wrong.
    pub fn from_words(length: u64, words: Vec<u64>) -> Option<Presence> {
        let mut presence = Presence::empty(length)?;
        if words.len() != presence.words.len() {
            return None;
        }
        let spare = u32::try_from(words.len()).ok()? * WORD_BITS - presence.pieces;
        if words.last().is_some_and(|last| spare > 0 && last.leading_zeros() < spare) {
            return None;
        }
        presence.present = words.iter().map(|word| word.count_ones()).sum();
        presence.words = words;
        Some(presence)
    }

    /// Returns the bitmap, with 64 pieces per word. Piece 0 is the lowest bit of the first word.
    pub fn words(&self) -> &[u64] {
        &self.words
    }
    /// Returns the length of the block in bytes.
    pub fn length(&self) -> u64 {
        self.length
    }
    /// Returns the number of pieces in the block, cached or not.
    pub fn pieces(&self) -> u32 {
        self.pieces
    }
    pub fn is_whole(&self) -> bool {
        self.present == self.pieces
    }
    pub fn has(&self, piece: u32) -> bool {
        piece < self.pieces && self.words[index(piece / WORD_BITS)] & bit(piece) != 0
    }

    /// Returns the length of `piece` in bytes, or 0 if it lies beyond the block.
    pub fn bytes_of(&self, piece: u32) -> u64 {
        self.length.saturating_sub(u64::from(piece) * PIECE_BYTES).min(PIECE_BYTES)
    }

    /// Returns the total length of the cached pieces in bytes.
    pub fn resident_bytes(&self) -> u64 {
        let full = u64::from(self.present) * PIECE_BYTES;
        let last = self.pieces.saturating_sub(1);
        if self.has(last) { full - (PIECE_BYTES - self.bytes_of(last)) } else { full }
    }

    /// Adds `piece` and returns whether it is new. Ignores pieces beyond the block.
    pub fn insert(&mut self, piece: u32) -> bool {
        if piece >= self.pieces || self.has(piece) {
            return false;
        }
        self.words[index(piece / WORD_BITS)] |= bit(piece);
        self.present += 1;
        true
    }

    /// Adds the pieces of `other`, unless it describes a block of another length.
    pub(crate) fn insert_all(&mut self, other: &Presence) {
        if self.length == other.length {
            self.words.iter_mut().zip(&other.words).for_each(|(word, added)| *word |= added);
            self.present = self.words.iter().map(|word| word.count_ones()).sum();
        }
    }

    /// Removes `piece` and returns whether it was present.
    pub fn remove(&mut self, piece: u32) -> bool {
        if !self.has(piece) {
            return false;
        }
        self.words[index(piece / WORD_BITS)] &= !bit(piece);
        self.present -= 1;
        true
    }

    /// Returns the end of the run of present pieces that starts at `piece`, capped at `limit`. Returns `piece` if it is
    /// missing.
    pub fn present_until(&self, piece: u32, limit: u32) -> u32 {
        (piece..limit.min(self.pieces))
            .find(|candidate| !self.has(*candidate))
            .unwrap_or_else(|| limit.min(self.pieces).max(piece))
    }

    /// Returns the end of the run of missing pieces that starts at `piece`, capped at `limit`. Returns `piece` if it is
    /// present.
    pub fn missing_until(&self, piece: u32, limit: u32) -> u32 {
        (piece..limit.min(self.pieces))
            .find(|candidate| self.has(*candidate))
            .unwrap_or_else(|| limit.min(self.pieces).max(piece))
    }

    /// Panics if an invariant of the type is violated.
    pub fn check_invariants(&self) {
        assert_eq!(Some(self.pieces), piece_count(self.length), "pieces follow from the length");
        let set: u32 = self.words.iter().map(|word| word.count_ones()).sum();
        assert_eq!(set, self.present, "present counts the set bits");
        let inside = u32::try_from((0..self.pieces).filter(|piece| self.has(*piece)).count())
            .expect("the piece count fits in u32");
        assert_eq!(inside, self.present, "no bit lies beyond the block");
    }
}

fn bit(piece: u32) -> u64 {
    1 << (piece % WORD_BITS)
}

fn index(number: u32) -> usize {
    usize::try_from(number).expect("u32 fits in usize")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    #[test]
    fn short_last_pieces_count_their_bytes() {
        let mut presence = Presence::empty(2 * PIECE_BYTES + 5).expect("small");
        assert_eq!((presence.pieces(), presence.resident_bytes()), (3, 0));
        assert!(presence.insert(2));
        assert!(!presence.insert(2) && !presence.insert(3));
        assert_eq!(presence.resident_bytes(), 5);
        presence.insert(0);
        assert_eq!((presence.resident_bytes(), presence.is_whole()), (PIECE_BYTES + 5, false));
        assert_eq!(Presence::whole(2 * PIECE_BYTES).expect("small").resident_bytes(), 2 * PIECE_BYTES);
        assert!(Presence::empty(0).expect("small").is_whole(), "an empty block is complete");
        assert_eq!(Presence::empty(u64::MAX), None);
    }

    #[test]
    fn bits_beyond_the_block_are_refused() {
        assert!(Presence::from_words(3 * PIECE_BYTES, vec![0b111]).is_some());
        assert_eq!(Presence::from_words(3 * PIECE_BYTES, vec![0b1111]), None);
        assert_eq!(Presence::from_words(3 * PIECE_BYTES, vec![0, 0]), None);
        assert!(Presence::from_words(64 * PIECE_BYTES, vec![u64::MAX]).is_some());
    }

    proptest! {
        #[test]
        fn presence_agrees_with_a_set(
            length in 0u64..200 * PIECE_BYTES,
            steps in proptest::collection::vec((0u32..210, any::<bool>()), 0..200),
        ) {
            let mut presence = Presence::empty(length).expect("small");
            let mut model = BTreeSet::new();
            for (piece, add) in steps {
                if add {
                    prop_assert_eq!(presence.insert(piece), piece < presence.pieces() && model.insert(piece));
                } else {
                    prop_assert_eq!(presence.remove(piece), model.remove(&piece));
                }
                presence.check_invariants();
            }
            prop_assert_eq!(presence.resident_bytes(), model.iter().map(|piece| presence.bytes_of(*piece)).sum::<u64>());
            for piece in 0..presence.pieces() {
                let present = (piece..).find(|candidate| !model.contains(candidate)).expect("the model is finite");
                prop_assert_eq!(presence.present_until(piece, u32::MAX), present.min(presence.pieces()));
                let missing = (piece..presence.pieces()).find(|candidate| model.contains(candidate)).unwrap_or(presence.pieces());
                prop_assert_eq!(presence.missing_until(piece, u32::MAX), missing);
            }
            prop_assert_eq!(Presence::from_words(length, presence.words().to_vec()), Some(presence));
        }
    }
}
