//! A batch of entries, and its encoding as one object.

use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};
use types::{LogIndex, Term};

const MAGIC: &[u8; 8] = b"GFSBATC1";
const HEADER_BYTES: usize = 40;
/// Bounds the search for the batch that contains an index. A master has at most half as many entries pending.
pub(crate) const MAX_ENTRIES: usize = 32 << 10;
/// Bounds the memory that reading one object takes. A master has at most half as many bytes pending.
pub(crate) const MAX_BYTES: u64 = 64 << 20;

/// The index and term of one entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Position {
    pub index: LogIndex,
    pub term: Term,
}

/// Consecutive entries of one term.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Batch {
    /// The entry before the first one.
    pub after: Position,
    pub term: Term,
    /// The payloads of at least one entry. An empty payload is a no-op.
    pub payloads: Vec<Bytes>,
}

impl Batch {
    pub fn last(&self) -> Position {
        Position { index: LogIndex(self.after.index.0 + self.payloads.len() as u64), term: self.term }
    }

    /// Returns each entry's index and payload.
    pub fn entries(&self) -> impl Iterator<Item = (LogIndex, &Bytes)> {
        (self.after.index.0 + 1..).map(LogIndex).zip(&self.payloads)
    }

    pub(crate) fn encode(&self, journal: u64) -> Bytes {
        let mut out = MAGIC.to_vec();
        for number in [journal, self.after.index.0, self.after.term.0, self.term.0] {
            out.put_u64_le(number);
        }
        for payload in &self.payloads {
            out.put_u32_le(u32::try_from(payload.len()).expect("the journal bounds entries"));
            out.put_slice(payload);
        }
        out.put_u32_le(crc32c::crc32c(&out));
        assert!((1..=MAX_ENTRIES).contains(&self.payloads.len()) && out.len() as u64 <= MAX_BYTES, "batch size");
        out.into()
    }

    /// Decodes a batch of `journal`. The error text continues a sentence that starts with the object's name.
    pub(crate) fn decode(mut bytes: Bytes, journal: u64) -> Result<Batch, &'static str> {
        if bytes.len() < HEADER_BYTES + 8 || !bytes.starts_with(MAGIC) {
            return Err("is not a journal batch");
        }
        let checksum = bytes.split_off(bytes.len() - 4).get_u32_le();
        if checksum != crc32c::crc32c(&bytes) {
            return Err("has a wrong checksum");
        }
        bytes.advance(MAGIC.len());
        if bytes.get_u64_le() != journal {
            return Err("belongs to another journal");
        }
        let after = Position { index: LogIndex(bytes.get_u64_le()), term: Term(bytes.get_u64_le()) };
        let (term, mut payloads) = (Term(bytes.get_u64_le()), Vec::new());
        while bytes.has_remaining() {
            let length = bytes.try_get_u32_le().ok().and_then(|length| usize::try_from(length).ok());
            match length.filter(|length| *length <= bytes.len() && payloads.len() < MAX_ENTRIES) {
                Some(length) => payloads.push(bytes.split_to(length)),
                None => return Err("has a malformed entry"),
            }
        }
        if term < after.term || term == Term(0) || term.0.max(after.index.0) >= 1 << 62 {
            return Err("has an invalid term or index");
        }
        Ok(Batch { after, term, payloads })
    }
}

/// Returns the name of the batch that starts at `first`. It omits the term, so that rival writers collide.
pub(crate) fn name(first: u64) -> String {
    format!("log/{first:020}")
}

/// Reverses [`name`].
pub(crate) fn first_index(name: &str) -> Option<u64> {
    name.strip_prefix("log/").filter(|digits| digits.len() == 20)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Batch {
        let after = Position { index: LogIndex(5), term: Term(2) };
        Batch { after, term: Term(4), payloads: vec![Bytes::new(), Bytes::from("ab")] }
    }

    #[test]
    fn a_batch_has_the_documented_layout() {
        let bytes = sample().encode(9);
        let numbers = [9u64, 5, 2, 4].map(u64::to_le_bytes).concat();
        assert_eq!(bytes[..bytes.len() - 4], [&b"GFSBATC1"[..], &numbers, b"\0\0\0\0\x02\0\0\0ab"].concat());
        assert_eq!(Batch::decode(bytes.clone(), 9), Ok(sample()));
        assert_eq!(Batch::decode(bytes, 8), Err("belongs to another journal"));
    }

    #[test]
    fn fuzz_shared_batch() {
        let encoded = sample().encode(9);
        testkit::fuzz::fuzz("shared_batch", &[encoded[..encoded.len() - 4].to_vec()], |body| {
            let bytes = Bytes::from([body, &crc32c::crc32c(body).to_le_bytes()].concat());
            if let Ok(batch) = Batch::decode(bytes.clone(), 9) {
                assert_eq!(batch.encode(9), bytes);
            }
        });
    }
}
