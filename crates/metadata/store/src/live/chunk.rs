//! One chunk of the live-container bitmap.

use bytes::{BufMut, Bytes, BytesMut};

/// Base-2 logarithm of the number of containers in a chunk.
pub(super) const CHUNK_BITS: u32 = 11;
const CHUNK_SIZE: usize = 1 << CHUNK_BITS;
const WORDS: usize = CHUNK_SIZE / 64;
/// Maximum length of the list form. Larger sets use a bitmap, which takes twice the memory of a full list.
const LIST_LENGTH_MAX: usize = 64;

const VERSION: u8 = 1;
const LIST: u8 = 0;
const BITMAP: u8 = 1;

/// The offsets of the live containers in a chunk. Invariant: a list is sorted and has at most [`LIST_LENGTH_MAX`]
/// offsets, and a bitmap has more than half that many.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Chunk {
    List(Vec<u16>),
    Bitmap(Box<[u64; WORDS]>),
}

impl Default for Chunk {
    fn default() -> Chunk {
        Chunk::List(Vec::new())
    }
}

fn word_and_mask(offset: u16) -> (usize, u64) {
    (usize::from(offset / 64), 1 << (offset % 64))
}

impl Chunk {
    pub(super) fn contains(&self, offset: u16) -> bool {
        match self {
            Chunk::List(offsets) => offsets.binary_search(&offset).is_ok(),
            Chunk::Bitmap(words) => {
                let (index, bit) = word_and_mask(offset);
                words[index] & bit != 0
            }
        }
    }

    /// Returns whether both chunks contain the same offsets, regardless of representation.
    pub(super) fn has_same_offsets(&self, other: &Chunk) -> bool {
        self.count() == other.count() && self.offsets().all(|offset| other.contains(offset))
    }

    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Chunk::List(offsets) if offsets.is_empty())
    }

    pub(super) fn set(&mut self, offset: u16, is_live: bool) {
        match self {
            Chunk::List(offsets) => match (offsets.binary_search(&offset), is_live) {
                (Err(index), true) => offsets.insert(index, offset),
                (Ok(index), false) => drop(offsets.remove(index)),
                (Ok(_), true) | (Err(_), false) => {}
            },
            Chunk::Bitmap(words) => {
                let (index, bit) = word_and_mask(offset);
                if is_live { words[index] |= bit } else { words[index] &= !bit }
            }
        }
        self.adjust_representation();
    }

    /// Switches to the representation that suits the number of offsets. The two thresholds differ by a factor of two,
    /// so that toggling one offset does not switch back and forth.
    fn adjust_representation(&mut self) {
        match self {
            Chunk::List(offsets) if offsets.len() > LIST_LENGTH_MAX => {
                let mut words = Box::new([0; WORDS]);
                for offset in offsets {
                    let (index, bit) = word_and_mask(*offset);
                    words[index] |= bit;
                }
                *self = Chunk::Bitmap(words);
            }
            Chunk::Bitmap(_) if self.count() <= LIST_LENGTH_MAX / 2 => {
                *self = Chunk::List(self.offsets().collect());
            }
            Chunk::List(_) | Chunk::Bitmap(_) => {}
        }
    }

    fn offsets(&self) -> impl Iterator<Item = u16> {
        (0..u16::try_from(CHUNK_SIZE).expect("the chunk size fits in u16")).filter(|offset| self.contains(*offset))
    }

    pub(super) fn count(&self) -> usize {
        match self {
            Chunk::List(offsets) => offsets.len(),
            Chunk::Bitmap(words) => {
                words.iter().map(|word| usize::try_from(word.count_ones()).expect("at most 64")).sum()
            }
        }
    }

    /// Returns the heap memory used, excluding the enum itself.
    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Chunk::List(offsets) => offsets.capacity() * size_of::<u16>(),
            Chunk::Bitmap(words) => size_of_val(&**words),
        }
    }

    /// Encodes the chunk as `1 (1) ‖ 0 (1) ‖ offsets (2 each)` or `1 (1) ‖ 1 (1) ‖ words (8 each)`, big endian.
    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(2 + size_of::<[u64; WORDS]>());
        out.put_u8(VERSION);
        match self {
            Chunk::List(offsets) => {
                out.put_u8(LIST);
                offsets.iter().for_each(|offset| out.put_u16(*offset));
            }
            Chunk::Bitmap(words) => {
                out.put_u8(BITMAP);
                words.iter().for_each(|word| out.put_u64(*word));
            }
        }
        out.freeze()
    }

    /// Decodes the output of [`Chunk::encode`]. Returns `None` for any other input.
    pub(super) fn decode(record: &[u8]) -> Option<Chunk> {
        let (head, rest) = record.split_at_checked(2)?;
        match head {
            [VERSION, LIST] => {
                let (offsets, rest) = rest.as_chunks::<2>();
                let offsets: Vec<u16> = offsets.iter().map(|bytes| u16::from_be_bytes(*bytes)).collect();
                let is_list = rest.is_empty()
                    && (1..=LIST_LENGTH_MAX).contains(&offsets.len())
                    && offsets.is_sorted_by(|a, b| a < b)
                    && offsets.iter().all(|offset| usize::from(*offset) < CHUNK_SIZE);
                is_list.then_some(Chunk::List(offsets))
            }
            [VERSION, BITMAP] => {
                let (words, rest) = rest.as_chunks::<8>();
                let words: Vec<u64> = words.iter().map(|bytes| u64::from_be_bytes(*bytes)).collect();
                let words: Box<[u64; WORDS]> = words.try_into().ok()?;
                rest.is_empty().then_some(Chunk::Bitmap(words))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn matches_a_set_and_round_trips(
            steps in proptest::collection::vec((0u16..2048, proptest::bool::weighted(0.7)), 1..600),
            is_dense in proptest::bool::ANY,
        ) {
            let (mut chunk, mut model) = (Chunk::default(), BTreeSet::new());
            for (offset, is_live) in steps {
                let offset = if is_dense { offset % 90 } else { offset };
                chunk.set(offset, is_live);
                if is_live { model.insert(offset); } else { model.remove(&offset); }
                prop_assert_eq!(chunk.is_empty(), model.is_empty());
                prop_assert_eq!(chunk.contains(offset), is_live);
            }
            prop_assert_eq!(chunk.offsets().collect::<Vec<_>>(), model.iter().copied().collect::<Vec<_>>());
            if !chunk.is_empty() {
                prop_assert_eq!(Chunk::decode(&chunk.encode()), Some(chunk));
            }
        }

        #[test]
        fn arbitrary_bytes_are_rejected_or_round_trip(record in proptest::collection::vec(any::<u8>(), 0..300), kind in 0u8..3) {
            let record = [&[VERSION, kind], &record[..]].concat();
            if let Some(chunk) = Chunk::decode(&record) {
                prop_assert_eq!(&chunk.encode()[..], &record[..]);
            }
        }
    }

    #[test]
    fn encoding_is_stable() {
        let mut chunk = Chunk::default();
        chunk.set(2047, true);
        chunk.set(3, true);
        assert_eq!(&chunk.encode()[..], [1, 0, 0, 3, 7, 255]);
        (0..65).for_each(|offset| chunk.set(offset, true));
        let words = [u64::MAX.to_be_bytes(), 1u64.to_be_bytes()].concat();
        assert_eq!(chunk.encode()[..18], [&[1, 1], &words[..]].concat());
        assert_eq!((chunk.encode().len(), chunk.heap_bytes()), (258, 256));
    }
}
