//! The files of a [`super::HeapStore`]: a full snapshot, or the changes since the previous file.
//!
//! Layout (design/formats/database.md), integers big endian: `GFSHEAP1 ‖ whole (1) ‖ from (8) ‖ applied (8) ‖ count (8) ‖
//! records ‖ crc32c (4)`; a record: `family (1) ‖ key length (4) ‖ key ‖ present (1) [‖ value length (4) ‖ value]`.

use bytes::{Buf, BufMut, Bytes, TryGetError};
use meta::{Change, Family, Key, MemoryStore};
use types::LogIndex;

const MAGIC: &[u8; 8] = b"GFSHEAP1";
const HEADER_BYTES: usize = MAGIC.len() + 1 + 3 * 8;
const CRC_BYTES: usize = 4;
/// Encoding overhead of a record besides its key and value.
const RECORD_OVERHEAD_BYTES: usize = 1 + 4 + 1 + 4;
const PREFIX: &str = "heap-";
const SNAPSHOT_SUFFIX: &str = ".whole";
const DELTA_SUFFIX: &str = ".delta";

/// The header of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Header {
    /// The file contains the full state rather than a delta.
    pub(super) is_snapshot: bool,
    /// The applied index of the previous file, or zero for a snapshot.
    pub(super) from: LogIndex,
    pub(super) applied: LogIndex,
}

impl Header {
    pub(super) fn snapshot(applied: LogIndex) -> Header {
        Header { is_snapshot: true, from: LogIndex(0), applied }
    }
}

/// A decoded file. If several changes have the same key, the last one wins.
pub(super) struct Contents {
    pub(super) header: Header,
    pub(super) changes: Vec<Change>,
}

/// Changes in their on-disk encoding.
#[derive(Default)]
pub(super) struct Records {
    pub(super) count: usize,
    /// Buffers that are concatenated in the file.
    parts: Vec<Vec<u8>>,
}

impl Records {
    /// Encodes the changes. `changes` is called twice and must yield the same items each time.
    pub(super) fn encode<'a, I: Iterator<Item = &'a Change>>(changes: impl Fn() -> I) -> Records {
        let bytes =
            |change: &Change| RECORD_OVERHEAD_BYTES + change.key.len() + change.value.as_ref().map_or(0, Bytes::len);
        let (mut count, mut out) = (0, Vec::with_capacity(changes().map(bytes).sum()));
        for Change { family, key, value } in changes() {
            count += 1;
            out.put_u8(family_number(*family));
            put_bytes(&mut out, key);
            out.put_u8(u8::from(value.is_some()));
            if let Some(value) = value {
                put_bytes(&mut out, value);
            }
        }
        Records { count, parts: vec![out] }
    }

    /// Appends the records of `later`.
    pub(super) fn append(&mut self, mut later: Records) {
        self.count += later.count;
        self.parts.append(&mut later.parts);
    }

    /// Returns a file with these records. Cost: one checksum pass; the records are not copied.
    pub(super) fn to_file(&self, header: Header) -> EncodedFile<'_> {
        let mut header_bytes = Vec::with_capacity(HEADER_BYTES);
        header_bytes.put_slice(MAGIC);
        header_bytes.put_u8(u8::from(header.is_snapshot));
        header_bytes.put_u64(header.from.0);
        header_bytes.put_u64(header.applied.0);
        header_bytes.put_u64(u64::try_from(self.count).expect("a count of records fits 64 bits"));
        let checksum = self
            .parts
            .iter()
            .fold(crc32c::crc32c(&header_bytes), |checksum, part| crc32c::crc32c_append(checksum, part));
        EncodedFile { header: header_bytes, records: &self.parts, checksum: checksum.to_be_bytes() }
    }
}

/// An encoded file that is ready to be written.
pub(super) struct EncodedFile<'a> {
    header: Vec<u8>,
    records: &'a [Vec<u8>],
    checksum: [u8; CRC_BYTES],
}

impl EncodedFile<'_> {
    pub(super) fn parts(&self) -> Vec<&[u8]> {
        [&self.header[..]]
            .into_iter()
            .chain(self.records.iter().map(Vec::as_slice))
            .chain([&self.checksum[..]])
            .collect()
    }
}

/// The state that a sequence of files describes.
pub(super) struct Image {
    pub(super) applied: LogIndex,
    pub(super) records: MemoryStore,
}

impl Image {
    pub(super) fn new(snapshot: Contents) -> Image {
        let mut image = Image { applied: snapshot.header.applied, records: MemoryStore::default() };
        image.apply(snapshot);
        image
    }

    pub(super) fn apply(&mut self, contents: Contents) {
        self.applied = contents.header.applied;
        contents.changes.into_iter().for_each(|change| self.records.change(change));
    }

    pub(super) fn into_records(self) -> Records {
        let changes = self.records.into_changes();
        Records::encode(|| changes.iter())
    }
}

/// Returns the name of the file with this number. The name includes the file's kind, so that files before a snapshot
/// need not be read.
pub(super) fn name(number: u64, is_snapshot: bool) -> String {
    format!("{PREFIX}{number:016x}{}", if is_snapshot { SNAPSHOT_SUFFIX } else { DELTA_SUFFIX })
}

/// Returns the file's number and whether it is a snapshot, or `None` if [`name`] cannot produce `text`.
pub(super) fn parse_name(text: &str) -> Option<(u64, bool)> {
    let rest = text.strip_prefix(PREFIX)?;
    let (number, is_snapshot) = match rest.strip_suffix(SNAPSHOT_SUFFIX) {
        Some(number) => (number, true),
        None => (rest.strip_suffix(DELTA_SUFFIX)?, false),
    };
    let number = u64::from_str_radix(number, 16).ok()?;
    (name(number, is_snapshot) == text).then_some((number, is_snapshot))
}

/// Returns the family's on-disk number.
pub(super) fn family_number(family: Family) -> u8 {
    family as u8
}

/// Decodes a file. An error is a description that reads as a sentence after the file's name.
pub(super) fn decode(bytes: &[u8]) -> Result<Contents, String> {
    let (body, checksum) = bytes.split_last_chunk::<CRC_BYTES>().ok_or("is truncated")?;
    if !body.starts_with(MAGIC) {
        return Err("is not a GooseFS metadata file".into());
    }
    if crc32c::crc32c(body) != u32::from_be_bytes(*checksum) {
        return Err("has a wrong checksum".into());
    }
    decode_contents(&body[MAGIC.len()..]).map_err(|reason| format!("cannot be read: {reason}"))
}

fn decode_contents(mut body: &[u8]) -> Result<Contents, TryGetError> {
    let is_snapshot = body.try_get_u8()? != 0;
    let from = LogIndex(body.try_get_u64()?);
    let applied = LogIndex(body.try_get_u64()?);
    let mut changes = Vec::new();
    for _ in 0..body.try_get_u64()? {
        changes.push(decode_change(&mut body)?);
    }
    Ok(Contents { header: Header { is_snapshot, from, applied }, changes })
}

fn decode_change(body: &mut &[u8]) -> Result<Change, TryGetError> {
    let raw = body.try_get_u8()?;
    let family = Family::ALL.into_iter().find(|family| family_number(*family) == raw);
    let family = family.ok_or(TryGetError { requested: usize::from(raw), available: Family::ALL.len() })?;
    let key = Key::new(get_bytes(body)?);
    let value = if body.try_get_u8()? != 0 { Some(Bytes::copy_from_slice(get_bytes(body)?)) } else { None };
    Ok(Change { family, key, value })
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(u32::try_from(bytes.len()).expect("keys and records are far below 4 GiB"));
    out.put_slice(bytes);
}

fn get_bytes<'a>(body: &mut &'a [u8]) -> Result<&'a [u8], TryGetError> {
    let requested = usize::try_from(body.try_get_u32()?).expect("a u32 fits in usize");
    let available = body.len();
    let (bytes, rest) = body.split_at_checked(requested).ok_or(TryGetError { requested, available })?;
    *body = rest;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: Header = Header { is_snapshot: false, from: LogIndex(3), applied: LogIndex(9) };

    fn changes() -> [Change; 2] {
        [
            Change { family: Family::State, key: b"applied"[..].into(), value: Some(Bytes::from("9")) },
            Change { family: Family::Workers, key: b"w"[..].into(), value: None },
        ]
    }

    fn example() -> Vec<u8> {
        let changes = changes();
        Records::encode(|| changes.iter()).to_file(HEADER).parts().concat()
    }

    #[test]
    fn encoding_is_stable() {
        let hex: String = example().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(
            hex,
            "47465348454150310000000000000000030000000000000009000000000000000200000000076170706c69656401000000\
             01390a0000000177008bb3a200"
        );
    }

    #[test]
    fn corrupt_or_truncated_file_is_rejected() {
        let bytes = example();
        let decoded = decode(&bytes).expect("an intact file decodes");
        assert_eq!((decoded.header, &decoded.changes[..]), (HEADER, &changes()[..]));
        for offset in 0..bytes.len() {
            assert!(decode(&bytes[..offset]).is_err(), "truncated at {offset}");
            let mut bad = bytes.clone();
            bad[offset] ^= 0x10;
            assert!(decode(&bad).is_err(), "corrupted at {offset}");
        }
    }

    #[test]
    fn file_names_round_trip() {
        for is_snapshot in [true, false] {
            assert_eq!(parse_name(&name(0x1f, is_snapshot)), Some((0x1f, is_snapshot)));
        }
        assert_eq!(name(31, true), "heap-000000000000001f.whole");
        for other in ["heap-1.whole", "FORMAT", "heap-000000000000001F.delta", "heap-000000000000001f"] {
            assert_eq!(parse_name(other), None);
        }
    }

    /// Decodes each input as it is, and again with a valid checksum.
    #[test]
    fn fuzz_heap_file() {
        testkit::fuzz::fuzz("heap_file", &[example()], |bytes| {
            let mut checksummed = bytes[..bytes.len().saturating_sub(CRC_BYTES)].to_vec();
            let checksum = crc32c::crc32c(&checksummed);
            checksummed.put_u32(checksum);
            for bytes in [bytes, &checksummed] {
                let Ok(contents) = decode(bytes) else { continue };
                let reencoded = Records::encode(|| contents.changes.iter());
                let reencoded =
                    decode(&reencoded.to_file(contents.header).parts().concat()).expect("re-encoded contents decode");
                assert_eq!((reencoded.header, reencoded.changes), (contents.header, contents.changes));
            }
        });
    }
}
