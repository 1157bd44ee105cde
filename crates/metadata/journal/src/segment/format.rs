//! Encoding of segment headers and batches, as specified in `design/formats/journal.md`.

use crate::disk::SECTOR;
use crate::{EntryKind, HardState, LogEntry, MemberId};
use bytes::Bytes;
use types::{ClusterId, LogIndex, Term};

/// The version of the on-disk format. Files with a higher version are rejected.
pub(crate) const FORMAT_VERSION: u32 = 1;
/// A segment header fills one sector. The first batch follows it.
pub(crate) const SEGMENT_HEADER_BYTES: usize = SECTOR;
/// Fixed part of a batch.
pub(crate) const BATCH_HEADER_BYTES: usize = 88;
/// Fixed part of an entry within a batch.
pub(crate) const ENTRY_HEADER_BYTES: usize = 16;

const SEGMENT_MAGIC: [u8; 8] = *b"GFSJRNL\0";
const BATCH_MAGIC: [u8; 4] = *b"GJB1";
/// Marks a seal: the log continues in the segment of the next generation, which already exists.
const FLAG_SEAL: u32 = 1;
/// Entry kinds. Any other value was written by a newer release.
const ENTRY_NORMAL: u8 = 0;
const ENTRY_CHANGE: u8 = 1;
const SEGMENT_CRC_OFFSET: usize = SECTOR - 4;
const BODY_CRC_OFFSET: usize = 80;
const HEADER_CRC_OFFSET: usize = 84;

const _: () = assert!(BATCH_HEADER_BYTES <= SECTOR && HEADER_CRC_OFFSET + 4 == BATCH_HEADER_BYTES);

/// The header of a segment, which is written and synced before the segment's first batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SegmentHeader {
    pub cluster: ClusterId,
    /// Increases by one with each segment. A recycled file gets a new generation.
    pub generation: u64,
    /// The index that follows the last entry of the earlier segments.
    pub first: u64,
    /// Term of the entry before `first`.
    pub base_term: u64,
    /// The number of the segment's first batch.
    pub first_batch: u64,
    /// The hard state as of the last batch before this segment.
    pub hard_state: HardState,
    /// Length of the file.
    pub segment_bytes: u64,
}

/// The reason why a segment header cannot be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HeaderError {
    BadMagic,
    NewerVersion(u32),
    Checksum,
}

/// The header that precedes the entries of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BatchHeader {
    pub seal: bool,
    pub generation: u64,
    /// Increases by one with each batch, across segments. A batch is written only after all earlier ones are synced.
    pub number: u64,
    /// The highest index known to be synced before this batch was written.
    pub synced: u64,
    pub hard_state: HardState,
    /// The index of the first entry, or the next unused index if the batch is empty. If it is not above the log's last
    /// index, the batch truncates the log.
    pub first: u64,
    /// Term of the entry before `first`.
    pub prev_term: u64,
    pub entry_count: u32,
    pub body_bytes: u32,
}

impl BatchHeader {
    /// Returns the length on disk, including padding.
    pub(crate) fn disk_bytes(&self) -> u64 {
        round_up(u64::from(self.body_bytes) + u64_of(BATCH_HEADER_BYTES))
    }
    /// Returns the index that follows the batch's last entry.
    pub(crate) fn end(&self) -> u64 {
        self.first + u64::from(self.entry_count)
    }
}

/// Returns the length on disk of a batch with a body of `body_bytes`.
pub(crate) fn batch_disk_bytes(body_bytes: u64) -> u64 {
    round_up(body_bytes + u64_of(BATCH_HEADER_BYTES))
}

/// Returns the encoded length of an entry within a batch.
pub(crate) fn entry_bytes(entry: &LogEntry) -> u64 {
    u64_of(ENTRY_HEADER_BYTES + entry.payload.len())
}

fn kind_byte(kind: EntryKind) -> u8 {
    match kind {
        EntryKind::Normal => ENTRY_NORMAL,
        EntryKind::Change => ENTRY_CHANGE,
    }
}

/// Converts a length in memory to a file offset.
pub(crate) fn u64_of(bytes: usize) -> u64 {
    u64::try_from(bytes).expect("usize is at most 64 bits")
}

fn round_up(bytes: u64) -> u64 {
    bytes.next_multiple_of(u64_of(SECTOR))
}

/// Appends little-endian fields to a buffer.
struct Encoder<'a>(&'a mut Vec<u8>);

impl Encoder<'_> {
    fn bytes(self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }
    fn u32(self, value: u32) -> Self {
        self.bytes(&value.to_le_bytes())
    }
    fn u64(self, value: u64) -> Self {
        self.bytes(&value.to_le_bytes())
    }
    fn hard_state(self, state: &HardState) -> Self {
        self.u64(state.term.0).u64(state.vote.map_or(0, |member| member.0)).u64(state.commit.0)
    }
}

fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("four bytes"))
}
fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(bytes[offset..offset + 8].try_into().expect("eight bytes"))
}
fn hard_state_at(bytes: &[u8], offset: usize) -> HardState {
    HardState {
        term: Term(u64_at(bytes, offset)),
        vote: Some(u64_at(bytes, offset + 8)).filter(|&id| id != 0).map(MemberId),
        commit: LogIndex(u64_at(bytes, offset + 16)),
    }
}

/// Returns the initial checksum value. It depends on the cluster id, so a batch from another cluster's log does not
/// verify.
fn checksum_seed(cluster: ClusterId) -> u32 {
    crc32c::crc32c(&cluster.0.to_le_bytes())
}

impl SegmentHeader {
    /// Encodes the header as the first sector of a segment.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(SEGMENT_HEADER_BYTES);
        Encoder(&mut out)
            .bytes(&SEGMENT_MAGIC)
            .u32(FORMAT_VERSION)
            .u32(0)
            .bytes(&self.cluster.0.to_le_bytes())
            .u64(self.generation)
            .u64(self.first)
            .u64(self.base_term)
            .u64(self.first_batch)
            .hard_state(&self.hard_state)
            .u64(self.segment_bytes);
        out.resize(SEGMENT_CRC_OFFSET, 0);
        let crc = crc32c::crc32c(&out);
        Encoder(&mut out).u32(crc);
        out
    }

    /// Decodes one sector. Checks the version before the checksum, because a newer format may store the checksum
    /// elsewhere. If the checksum matches once the current version is substituted, the version field is corrupt rather
    /// than newer.
    pub(crate) fn decode(sector: &[u8]) -> Result<SegmentHeader, HeaderError> {
        assert_eq!(sector.len(), SEGMENT_HEADER_BYTES, "callers read one sector");
        if sector[..8] != SEGMENT_MAGIC {
            return Err(HeaderError::BadMagic);
        }
        match u32_at(sector, 8) {
            FORMAT_VERSION => {}
            newer if newer > FORMAT_VERSION && !verifies_with_current_version(sector) => {
                return Err(HeaderError::NewerVersion(newer));
            }
            _ => return Err(HeaderError::Checksum),
        }
        if crc32c::crc32c(&sector[..SEGMENT_CRC_OFFSET]) != u32_at(sector, SEGMENT_CRC_OFFSET) {
            return Err(HeaderError::Checksum);
        }
        let header = SegmentHeader {
            cluster: ClusterId(u128::from_le_bytes(sector[16..32].try_into().expect("sixteen bytes"))),
            generation: u64_at(sector, 32),
            first: u64_at(sector, 40),
            base_term: u64_at(sector, 48),
            first_batch: u64_at(sector, 56),
            hard_state: hard_state_at(sector, 64),
            segment_bytes: u64_at(sector, 88),
        };
        // This code never writes such a header, but a faulty program could write one with a valid checksum.
        let is_plausible = header.first > 0 && header.generation > 0 && header.segment_bytes > u64_of(2 * SECTOR);
        is_plausible.then_some(header).ok_or(HeaderError::Checksum)
    }
}

fn verifies_with_current_version(sector: &[u8]) -> bool {
    let crc = crc32c::crc32c_append(crc32c::crc32c(&sector[..8]), &FORMAT_VERSION.to_le_bytes());
    crc32c::crc32c_append(crc, &sector[12..SEGMENT_CRC_OFFSET]) == u32_at(sector, SEGMENT_CRC_OFFSET)
}

/// Appends one batch with its padding to `out`. `header.entry_count` and `body_bytes` are computed here.
pub(crate) fn encode_batch(out: &mut Vec<u8>, cluster: ClusterId, header: &BatchHeader, entries: &[LogEntry]) {
    let start = out.len();
    let body = start + BATCH_HEADER_BYTES;
    out.resize(body, 0);
    for entry in entries {
        let payload_bytes = u32::try_from(entry.payload.len()).expect("a batch fits a segment, checked by its caller");
        Encoder(out)
            .u32(payload_bytes)
            .bytes(&[kind_byte(entry.kind), 0, 0, 0])
            .u64(entry.term.0)
            .bytes(&entry.payload);
    }
    let body_bytes = u32::try_from(out.len() - body).expect("a batch fits a segment");
    let mut head = Vec::with_capacity(BATCH_HEADER_BYTES);
    Encoder(&mut head)
        .bytes(&BATCH_MAGIC)
        .u32(if header.seal { FLAG_SEAL } else { 0 })
        .u64(header.generation)
        .u64(header.number)
        .u64(header.synced)
        .hard_state(&header.hard_state)
        .u64(header.first)
        .u64(header.prev_term)
        .u32(u32::try_from(entries.len()).expect("the entry count is below the batch size"))
        .u32(body_bytes);
    let body_crc = crc32c::crc32c_append(crc32c::crc32c_append(checksum_seed(cluster), &head), &out[body..]);
    Encoder(&mut head).u32(body_crc);
    let header_crc = crc32c::crc32c_append(checksum_seed(cluster), &head);
    Encoder(&mut head).u32(header_crc);
    out[start..body].copy_from_slice(&head);
    out.resize(start + (out.len() - start).next_multiple_of(SECTOR), 0);
}

/// Decodes a batch header. Returns `None` unless it verifies, belongs to this cluster and generation, and has a valid
/// index range.
pub(crate) fn decode_batch_header(bytes: &[u8], cluster: ClusterId, generation: u64) -> Option<BatchHeader> {
    if bytes[..4] != BATCH_MAGIC || u64_at(bytes, 8) != generation {
        return None;
    }
    if crc32c::crc32c_append(checksum_seed(cluster), &bytes[..HEADER_CRC_OFFSET]) != u32_at(bytes, HEADER_CRC_OFFSET) {
        return None;
    }
    let (first, entry_count) = (u64_at(bytes, 56), u32_at(bytes, 72));
    first.checked_add(u64::from(entry_count)).filter(|_| first > 0)?;
    Some(BatchHeader {
        seal: u32_at(bytes, 4) & FLAG_SEAL != 0,
        generation,
        number: u64_at(bytes, 16),
        synced: u64_at(bytes, 24),
        hard_state: hard_state_at(bytes, 32),
        first,
        prev_term: u64_at(bytes, 64),
        entry_count,
        body_bytes: u32_at(bytes, 76),
    })
}

/// Returns whether the body matches the checksum in its header. `bytes` starts with the header.
pub(crate) fn body_is_intact(bytes: &[u8], cluster: ClusterId, header: &BatchHeader) -> bool {
    let end = BATCH_HEADER_BYTES + usize::try_from(header.body_bytes).expect("u32 fits usize");
    let crc = crc32c::crc32c_append(checksum_seed(cluster), &bytes[..BODY_CRC_OFFSET]);
    crc32c::crc32c_append(crc, &bytes[BATCH_HEADER_BYTES..end]) == u32_at(bytes, BODY_CRC_OFFSET)
}

/// Decodes the entries of an intact batch, or returns `None` if the body is inconsistent with its header. `bytes`
/// starts with the header.
pub(crate) fn decode_entries(bytes: &[u8], header: &BatchHeader) -> Option<Vec<LogEntry>> {
    let mut entries = Vec::new();
    let mut body = &bytes[BATCH_HEADER_BYTES..BATCH_HEADER_BYTES + usize::try_from(header.body_bytes).ok()?];
    for index in header.first..header.end() {
        let (head, rest) = body.split_at_checked(ENTRY_HEADER_BYTES)?;
        let (payload, rest) = rest.split_at_checked(usize::try_from(u32_at(head, 0)).ok()?)?;
        let kind = match head[4] {
            ENTRY_NORMAL => EntryKind::Normal,
            ENTRY_CHANGE => EntryKind::Change,
            _ => return None,
        };
        let (index, term) = (LogIndex(index), Term(u64_at(head, 8)));
        entries.push(LogEntry { index, term, kind, payload: Bytes::copy_from_slice(payload) });
        body = rest;
    }
    body.is_empty().then_some(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: ClusterId = ClusterId(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    fn segment() -> SegmentHeader {
        SegmentHeader {
            cluster: CLUSTER,
            generation: 3,
            first: 100,
            base_term: 7,
            first_batch: 42,
            hard_state: HardState { term: Term(8), vote: Some(MemberId(2)), commit: LogIndex(98) },
            segment_bytes: 64 << 20,
        }
    }

    fn batch() -> (BatchHeader, Vec<LogEntry>) {
        let entries = vec![
            LogEntry { index: LogIndex(100), term: Term(8), kind: EntryKind::Normal, payload: Bytes::new() },
            LogEntry {
                index: LogIndex(101),
                term: Term(8),
                kind: EntryKind::Normal,
                payload: Bytes::from_static(b"mkdir /a"),
            },
        ];
        let header = BatchHeader {
            seal: false,
            generation: 3,
            number: 42,
            synced: 99,
            hard_state: HardState { term: Term(8), vote: None, commit: LogIndex(99) },
            first: 100,
            prev_term: 7,
            entry_count: 2,
            body_bytes: 40,
        };
        (header, entries)
    }

    /// Changing these bytes changes the format: increment `FORMAT_VERSION` and keep reading the old format.
    #[test]
    fn segment_header_golden_bytes() {
        let bytes = segment().encode();
        assert_eq!(
            hex(&bytes[..96]),
            concat!(
                "4746534a524e4c00",
                "01000000",
                "00000000",
                "100f0e0d0c0b0a090807060504030201",
                "0300000000000000",
                "6400000000000000",
                "0700000000000000",
                "2a00000000000000",
                "0800000000000000",
                "0200000000000000",
                "6200000000000000",
                "0000000400000000",
            )
        );
        assert!(bytes[96..SEGMENT_CRC_OFFSET].iter().all(|&byte| byte == 0));
        assert_eq!(hex(&bytes[SEGMENT_CRC_OFFSET..]), "7dbb6e78");
        assert_eq!(SegmentHeader::decode(&bytes), Ok(segment()));
    }

    #[test]
    fn batch_golden_bytes() {
        let (header, entries) = batch();
        let mut bytes = Vec::new();
        encode_batch(&mut bytes, CLUSTER, &header, &entries);
        assert_eq!(bytes.len(), SECTOR);
        assert_eq!(
            hex(&bytes[..80]),
            concat!(
                "474a4231",
                "00000000",
                "0300000000000000",
                "2a00000000000000",
                "6300000000000000",
                "0800000000000000",
                "0000000000000000",
                "6300000000000000",
                "6400000000000000",
                "0700000000000000",
                "02000000",
                "28000000",
            )
        );
        assert_eq!(hex(&bytes[80..88]), "3eee13f899f60ded");
        assert_eq!(
            hex(&bytes[88..128]),
            concat!(
                "00000000",
                "00000000",
                "0800000000000000",
                "08000000",
                "00000000",
                "0800000000000000",
                "6d6b646972202f61",
            )
        );
        assert!(bytes[128..].iter().all(|&byte| byte == 0));
        assert_eq!(decode_batch_header(&bytes, CLUSTER, 3), Some(header));
        assert!(body_is_intact(&bytes, CLUSTER, &header));
        assert_eq!(decode_entries(&bytes, &header), Some(entries));
    }

    #[test]
    fn any_flipped_byte_is_detected() {
        let (header, entries) = batch();
        let mut bytes = Vec::new();
        encode_batch(&mut bytes, CLUSTER, &header, &entries);
        for offset in 0..128 {
            let mut corrupt = bytes.clone();
            corrupt[offset] ^= 0x10;
            let intact =
                decode_batch_header(&corrupt, CLUSTER, 3).is_some_and(|head| body_is_intact(&corrupt, CLUSTER, &head));
            assert!(!intact, "byte {offset}");
        }
        let mut bytes = segment().encode();
        bytes[200] ^= 1;
        assert_eq!(SegmentHeader::decode(&bytes), Err(HeaderError::Checksum));
    }

    #[test]
    fn other_cluster_generation_or_version_is_rejected() {
        let (header, entries) = batch();
        let mut bytes = Vec::new();
        encode_batch(&mut bytes, CLUSTER, &header, &entries);
        assert_eq!(decode_batch_header(&bytes, ClusterId(1), 3), None);
        assert_eq!(decode_batch_header(&bytes, CLUSTER, 4), None);
        let mut newer = segment().encode();
        newer[8] = 9;
        assert_eq!(
            SegmentHeader::decode(&newer),
            Err(HeaderError::Checksum),
            "a corrupt version field is not reported as a newer release"
        );
        let crc = crc32c::crc32c(&newer[..SEGMENT_CRC_OFFSET]).to_le_bytes();
        newer[SEGMENT_CRC_OFFSET..SEGMENT_CRC_OFFSET + 4].copy_from_slice(&crc);
        assert_eq!(SegmentHeader::decode(&newer), Err(HeaderError::NewerVersion(9)));
        assert_eq!(SegmentHeader::decode(&[0; SECTOR]), Err(HeaderError::BadMagic));
    }

    fn padded_to_sector(bytes: &[u8]) -> Vec<u8> {
        let mut sector = bytes.to_vec();
        sector.resize(SECTOR.max(sector.len()), 0);
        sector
    }

    /// Decodes each input both unchanged and with a corrected checksum, as a foreign program could have written it.
    #[test]
    fn fuzz_segment_header() {
        testkit::fuzz::fuzz("segment_header", &[segment().encode()], |bytes| {
            let mut sector = padded_to_sector(bytes)[..SECTOR].to_vec();
            let raw = SegmentHeader::decode(&sector);
            let crc = crc32c::crc32c(&sector[..SEGMENT_CRC_OFFSET]);
            sector[SEGMENT_CRC_OFFSET..].copy_from_slice(&crc.to_le_bytes());
            for header in [raw, SegmentHeader::decode(&sector)].into_iter().flatten() {
                assert_eq!(SegmentHeader::decode(&header.encode()), Ok(header));
                assert!(header.first > 0 && header.segment_bytes > 0);
            }
        });
    }

    #[test]
    fn fuzz_batch() {
        let (header, entries) = batch();
        let mut sample = Vec::new();
        encode_batch(&mut sample, CLUSTER, &header, &entries);
        let check_round_trip = |bytes: &[u8]| {
            let Some(header) = decode_batch_header(bytes, CLUSTER, 3) else { return };
            let end = u64_of(BATCH_HEADER_BYTES) + u64::from(header.body_bytes);
            if end > u64_of(bytes.len()) || !body_is_intact(bytes, CLUSTER, &header) {
                return;
            }
            let Some(entries) = decode_entries(bytes, &header) else { return };
            let mut reencoded = Vec::new();
            encode_batch(&mut reencoded, CLUSTER, &header, &entries);
            assert_eq!(decode_entries(&reencoded, &header), Some(entries));
            assert_eq!(header.end() - header.first, u64::from(header.entry_count));
        };
        testkit::fuzz::fuzz("batch", &[sample], |bytes| {
            let mut bytes = padded_to_sector(bytes);
            check_round_trip(&bytes);
            let length = u64::from(u32_at(&bytes, 76));
            let Some(end) = usize::try_from(length).ok().map(|body| BATCH_HEADER_BYTES + body) else { return };
            if end > bytes.len() {
                return;
            }
            let body = crc32c::crc32c_append(checksum_seed(CLUSTER), &bytes[..BODY_CRC_OFFSET]);
            let body = crc32c::crc32c_append(body, &bytes[BATCH_HEADER_BYTES..end]);
            bytes[BODY_CRC_OFFSET..HEADER_CRC_OFFSET].copy_from_slice(&body.to_le_bytes());
            let head = crc32c::crc32c_append(checksum_seed(CLUSTER), &bytes[..HEADER_CRC_OFFSET]);
            bytes[HEADER_CRC_OFFSET..BATCH_HEADER_BYTES].copy_from_slice(&head.to_le_bytes());
            check_round_trip(&bytes);
        });
    }
}
