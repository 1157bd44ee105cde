//! Keys stored inline, which usually avoids an allocation.

use bytes::Bytes;
use std::cmp::Ordering;
use std::fmt;
use std::ops::Deref;

/// The inline capacity: an 8-byte id and a 30-byte name.
const INLINE_BYTES: usize = 38;

/// The key of one record. Keys sort like their bytes.
#[derive(Clone)]
pub struct Key(Storage);

#[derive(Clone)]
enum Storage {
    /// The length and the bytes, padded with zeros.
    Inline(u8, [u8; INLINE_BYTES]),
    Heap(Box<[u8]>),
}

impl Key {
    pub fn new(bytes: &[u8]) -> Key {
        let mut inline = [0; INLINE_BYTES];
        match (inline.get_mut(..bytes.len()), u8::try_from(bytes.len())) {
            (Some(prefix), Ok(length)) => {
                prefix.copy_from_slice(bytes);
                Key(Storage::Inline(length, inline))
            }
            _ => Key(Storage::Heap(bytes.into())),
        }
    }

    /// Returns a 32-bit hash of the key. Cost: a few multiplications.
    pub(crate) fn hash32(&self) -> u32 {
        let mix = |bytes: &[u8]| {
            let (words, rest) = bytes.as_chunks::<8>();
            let mut last = [0; 8];
            last[..rest.len()].copy_from_slice(rest);
            let words = words.iter().chain([&last]).map(|word| u64::from_le_bytes(*word));
            words.fold(0_u64, |state, word| (state ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(32))
        };
        let hash = match &self.0 {
            Storage::Inline(_, bytes) => mix(bytes),
            Storage::Heap(bytes) => mix(bytes),
        };
        u32::try_from(hash & u64::from(u32::MAX)).expect("the value fits in 32 bits")
    }
}

impl Deref for Key {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Storage::Inline(length, bytes) => &bytes[..usize::from(*length)],
            Storage::Heap(bytes) => bytes,
        }
    }
}

impl AsRef<[u8]> for Key {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl<const N: usize> From<[u8; N]> for Key {
    fn from(bytes: [u8; N]) -> Key {
        Key::new(&bytes)
    }
}

impl From<&[u8]> for Key {
    fn from(bytes: &[u8]) -> Key {
        Key::new(bytes)
    }
}

impl From<Bytes> for Key {
    fn from(bytes: Bytes) -> Key {
        Key::new(&bytes)
    }
}

impl From<&Key> for Bytes {
    fn from(key: &Key) -> Bytes {
        Bytes::copy_from_slice(key)
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Key) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Key {}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Key) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Key) -> Ordering {
        match (&self.0, &other.0) {
            // If the zero-padded arrays are equal, one key is a prefix of the other, so the lengths decide.
            (Storage::Inline(length, bytes), Storage::Inline(other_length, other)) => {
                let ((words, rest), (other_words, other_rest)) = (bytes.as_chunks::<8>(), other.as_chunks::<8>());
                let different = words.iter().zip(other_words).find(|(word, other)| word != other);
                // Compares eight bytes at a time, without a function call. Most keys differ in their first or second
                // id.
                let order = different.map(|(word, other)| u64::from_be_bytes(*word).cmp(&u64::from_be_bytes(*other)));
                order.unwrap_or_else(|| rest.cmp(other_rest)).then(length.cmp(other_length))
            }
            _ => (**self).cmp(&**other),
        }
    }
}

impl std::hash::Hash for Key {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn inline_and_heap_keys_compare_as_their_bytes(
            one in prop::collection::vec(0..3_u8, 0..80),
            two in prop::collection::vec(0..3_u8, 0..80),
            cut in any::<prop::sample::Index>(),
        ) {
            // Compares the key with one of its prefixes and with an unrelated key.
            for other in [&one[..cut.index(one.len() + 1)], &two] {
                let (key, other_key) = (Key::new(&one), Key::new(other));
                prop_assert_eq!((&*key, &*other_key), (&one[..], other));
                prop_assert_eq!(key.cmp(&other_key), one[..].cmp(other));
                prop_assert_eq!(key == other_key, one == other);
            }
        }
    }
}
