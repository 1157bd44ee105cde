//! The backup format: a text header, blocks of records, and a trailer that counts them (design/formats/backup.md).
//!
//! [`Encoder`] and [`Decoder`] do no IO and buffer one block. Records are returned only after their block's checksum is
//! verified, and an archive without its trailer is rejected.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use master_ha::record_file;
use meta::Family;
use std::fmt::Write as _;
use types::{ClusterId, Incarnation, LogIndex, Term, UnixMs};

const MAGIC: &str = "goosefs-backup-1";
const ANY_MAGIC: &str = "goosefs-backup-";
/// Maximum length of the header.
const HEADER_BYTES_MAX: usize = 4 << 10;
/// The encoder closes a block once it reaches this size.
const BLOCK_BYTES: usize = 256 << 10;
/// Largest block that the decoder accepts. A single large record can make a block exceed [`BLOCK_BYTES`].
const BLOCK_BYTES_MAX: usize = 64 << 20;
/// Size of the length and checksum that precede each block.
const BLOCK_HEADER_BYTES: usize = 8;
/// Size of the column family, key length and value length that precede each record.
const RECORD_HEADER_BYTES: usize = 7;
/// Size of the trailer's record count and byte count.
const TRAILER_BYTES: usize = 16;

/// The header of an archive, which identifies the state that it contains.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Header {
    /// The last log entry that the backup includes.
    pub index: LogIndex,
    pub term: Term,
    pub cluster: ClusterId,
    /// The group id derived from the cluster key. The secrets in the backup can be decrypted only with the same key.
    pub key: ClusterId,
    pub incarnation: Incarnation,
    pub feature_level: u32,
    pub written: UnixMs,
    /// The release of the master that wrote the backup.
    pub release: String,
}

/// One metastore record: column family, key and value.
pub type Record = (Family, Bytes, Bytes);

/// The reason a backup cannot be used. Each message is worded to follow a prefix such as "cannot restore from X:".
#[derive(thiserror::Error, Clone, PartialEq, Eq, Debug)]
pub enum ArchiveError {
    #[error("the file is not a GooseFS backup: it does not begin with {ANY_MAGIC}")]
    Foreign,
    #[error("the backup is from a newer release ({0}); restore it with that release")]
    Newer(String),
    #[error("the backup is damaged in its header ({0}); use another backup")]
    Header(&'static str),
    #[error("the backup is damaged in the block at byte {at} ({why}); use another backup")]
    Block { at: u64, why: &'static str },
    #[error("the backup is truncated: it ends after {bytes} bytes and {records} records; use a complete backup")]
    Short { bytes: u64, records: u64 },
}

impl Header {
    pub fn encode(&self) -> Bytes {
        let mut text = format!("{MAGIC}\nindex {}\nterm {}\n", self.index.0, self.term.0);
        let (cluster, key, incarnation) = (self.cluster.0, self.key.0, self.incarnation.0);
        write!(text, "cluster {cluster:032x}\nkey {key:032x}\nincarnation {incarnation}\n")
            .expect("writing to a string cannot fail");
        let (level, written, release) = (self.feature_level, self.written.0, &self.release);
        write!(text, "rules {level}\nwritten {written}\nrelease {release}\n").expect("writing to a string cannot fail");
        Bytes::from(record_file::with_checksum(&text))
    }

    fn decode(text: &str) -> Option<Header> {
        let body = record_file::verify(text)?;
        let mut lines = body.lines().skip(1);
        let mut line = |word: &str| lines.next()?.strip_prefix(word)?.strip_prefix(' ');
        let number = |text: &str| text.parse::<u64>().ok();
        let id = |text: &str| u128::from_str_radix(text, 16).ok().map(ClusterId);
        Some(Header {
            index: LogIndex(number(line("index")?)?),
            term: Term(number(line("term")?)?),
            cluster: id(line("cluster")?)?,
            key: id(line("key")?)?,
            incarnation: Incarnation(number(line("incarnation")?)?),
            feature_level: line("rules")?.parse().ok()?,
            written: UnixMs(line("written")?.parse().ok()?),
            release: line("release")?.to_owned(),
        })
    }
}

/// Packs records into blocks.
#[derive(Default)]
pub struct Encoder {
    block: BytesMut,
    records: u64,
    bytes: u64,
}

impl Encoder {
    /// Appends a record. Returns a block to write if the record filled one.
    pub fn push(&mut self, family: Family, key: &[u8], value: &[u8]) -> Option<Bytes> {
        if self.block.is_empty() {
            self.block.put_bytes(0, BLOCK_HEADER_BYTES);
        }
        self.block.put_u8(family as u8);
        self.block.put_u16_le(u16::try_from(key.len()).expect("a key is a name or number shorter than 64 KiB"));
        self.block.put_u32_le(u32::try_from(value.len()).expect("a value is shorter than 4 GiB"));
        self.block.put_slice(key);
        self.block.put_slice(value);
        self.records += 1;
        (self.block.len() >= BLOCK_BYTES).then(|| self.close())
    }

    fn close(&mut self) -> Bytes {
        let mut block = std::mem::replace(&mut self.block, BytesMut::with_capacity(BLOCK_BYTES + (64 << 10)));
        let payload = &block[BLOCK_HEADER_BYTES..];
        self.bytes += u64::try_from(payload.len()).expect("usize is at most 64 bits");
        let (length, checksum) =
            (u32::try_from(payload.len()).expect("a block is shorter than 4 GiB"), crc32c::crc32c(payload));
        block[..4].copy_from_slice(&length.to_le_bytes());
        block[4..BLOCK_HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
        block.freeze()
    }

    /// Returns the last partial block followed by the trailer, and the total number of records.
    pub fn finish(mut self) -> (Bytes, u64) {
        let mut out = BytesMut::new();
        if !self.block.is_empty() {
            out.put_slice(&self.close());
        }
        let mut trailer = [0; TRAILER_BYTES];
        trailer[..8].copy_from_slice(&self.records.to_le_bytes());
        trailer[8..].copy_from_slice(&self.bytes.to_le_bytes());
        out.put_u32_le(0);
        out.put_u32_le(crc32c::crc32c(&trailer));
        out.put_slice(&trailer);
        (out.freeze(), self.records)
    }
}

/// A decoded part of an archive.
#[derive(PartialEq, Eq, Debug)]
pub enum Part {
    Header(Header),
    Records(Vec<Record>),
}

#[derive(Default)]
enum Stage {
    #[default]
    Header,
    Blocks,
    Ended,
}

/// Decodes an archive incrementally.
#[derive(Default)]
pub struct Decoder {
    buffer: BytesMut,
    stage: Stage,
    /// Offset in the archive of the first byte of `buffer`.
    offset: u64,
    records: u64,
    bytes: u64,
}

impl Decoder {
    pub fn feed(&mut self, bytes: &[u8]) {
        self.buffer.put_slice(bytes);
    }

    /// Returns the next part, or `None` if more input is needed. The decoder must not be used after an error.
    pub fn next_part(&mut self) -> Result<Option<Part>, ArchiveError> {
        match self.stage {
            Stage::Header => self.decode_header(),
            Stage::Blocks => self.decode_block(),
            Stage::Ended if self.buffer.is_empty() => Ok(None),
            Stage::Ended => Err(self.block_error("unexpected data follows the trailer")),
        }
    }

    /// Checks, at the end of the input, that the trailer was read. Returns the number of records.
    pub fn finish(self) -> Result<u64, ArchiveError> {
        match self.stage {
            Stage::Ended => Ok(self.records),
            Stage::Header if self.buffer.len() < ANY_MAGIC.len() => Err(ArchiveError::Foreign),
            Stage::Header | Stage::Blocks => {
                let rest = u64::try_from(self.buffer.len()).expect("usize is at most 64 bits");
                Err(ArchiveError::Short { bytes: self.offset + rest, records: self.records })
            }
        }
    }

    fn block_error(&self, reason: &'static str) -> ArchiveError {
        ArchiveError::Block { at: self.offset, why: reason }
    }

    fn consume(&mut self, length: usize) -> BytesMut {
        self.offset += u64::try_from(length).expect("usize is at most 64 bits");
        self.buffer.split_to(length)
    }

    fn decode_header(&mut self) -> Result<Option<Part>, ArchiveError> {
        let prefix = &self.buffer[..self.buffer.len().min(HEADER_BYTES_MAX)];
        if prefix.len() < ANY_MAGIC.len() {
            return Ok(None);
        }
        if !prefix.starts_with(ANY_MAGIC.as_bytes()) {
            return Err(ArchiveError::Foreign);
        }
        let mut length = 0;
        for line in prefix.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n")) {
            if length == 0 && *line != [MAGIC.as_bytes(), b"\n"].concat() {
                let name = String::from_utf8_lossy(&line[..line.len().min(40) - 1]).into_owned();
                return Err(ArchiveError::Newer(name));
            }
            length += line.len();
            if line.starts_with(b"crc32c ") {
                let text = self.consume(length);
                let text = std::str::from_utf8(&text).map_err(|_| ArchiveError::Header("it is not valid text"))?;
                let header = Header::decode(text).ok_or(ArchiveError::Header("invalid lines or checksum"))?;
                self.stage = Stage::Blocks;
                return Ok(Some(Part::Header(header)));
            }
        }
        match self.buffer.len() >= HEADER_BYTES_MAX {
            true => Err(ArchiveError::Header("it is not terminated")),
            false => Ok(None),
        }
    }

    fn decode_block(&mut self) -> Result<Option<Part>, ArchiveError> {
        let Some(header) = self.buffer.first_chunk::<BLOCK_HEADER_BYTES>() else { return Ok(None) };
        let (mut length, checksum) = ((&header[..4]).get_u32_le(), (&header[4..]).get_u32_le());
        let is_trailer = length == 0;
        if is_trailer {
            length = u32::try_from(TRAILER_BYTES).expect("the trailer length fits in u32");
        }
        let length = usize::try_from(length).expect("usize is at least 32 bits");
        if length > BLOCK_BYTES_MAX {
            return Err(self.block_error("its length exceeds the limit"));
        }
        let Some(payload) = self.buffer.get(BLOCK_HEADER_BYTES..BLOCK_HEADER_BYTES + length) else { return Ok(None) };
        if crc32c::crc32c(payload) != checksum {
            return Err(self.block_error("its checksum is wrong"));
        }
        if is_trailer {
            let (mut records, mut bytes) = payload.split_at(8);
            if (records.get_u64_le(), bytes.get_u64_le()) != (self.records, self.bytes) {
                return Err(self.block_error("the trailer does not match the record count"));
            }
            self.consume(BLOCK_HEADER_BYTES + length);
            self.stage = Stage::Ended;
            return self.next_part();
        }
        let mut block = self.consume(BLOCK_HEADER_BYTES + length).freeze();
        block.advance(BLOCK_HEADER_BYTES);
        self.bytes += u64::try_from(block.len()).expect("usize is at most 64 bits");
        let records = split_records(block).map_err(|reason| self.block_error(reason))?;
        self.records += u64::try_from(records.len()).expect("usize is at most 64 bits");
        Ok(Some(Part::Records(records)))
    }
}

fn split_records(mut block: Bytes) -> Result<Vec<Record>, &'static str> {
    let mut records = Vec::new();
    while !block.is_empty() {
        if block.len() < RECORD_HEADER_BYTES {
            return Err("a record is truncated");
        }
        let family = block.get_u8();
        let family = Family::ALL.get(usize::from(family)).ok_or("a record has an unknown column family")?;
        let key = usize::from(block.get_u16_le());
        let value = usize::try_from(block.get_u32_le()).expect("usize is at least 32 bits");
        if block.len() < key + value {
            return Err("a record is truncated");
        }
        let key = block.split_to(key);
        records.push((*family, key, block.split_to(value)));
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> Header {
        Header {
            index: LogIndex(70),
            term: Term(3),
            cluster: ClusterId(0xc1),
            key: ClusterId(0x9e),
            incarnation: Incarnation(2),
            feature_level: 1,
            written: UnixMs(1_700_000_000_000),
            release: "0.1.0".to_owned(),
        }
    }

    fn records(count: u32) -> Vec<Record> {
        let record = |n: u32| (Family::Edges, Bytes::from(n.to_string()), Bytes::from(vec![7; (n % 300) as usize]));
        (0..count).map(record).collect()
    }

    fn archive(records: &[Record]) -> Vec<u8> {
        let mut out = header().encode().to_vec();
        let mut encoder = Encoder::default();
        for (family, key, value) in records {
            out.extend(encoder.push(*family, key, value).unwrap_or_default());
        }
        let (rest, count) = encoder.finish();
        assert_eq!(count, records.len() as u64);
        out.extend(rest);
        out
    }

    fn read(bytes: &[u8], step: usize) -> Result<(Option<Header>, Vec<Record>), ArchiveError> {
        let (mut decoder, mut decoded_header, mut all) = (Decoder::default(), None, Vec::new());
        for chunk in bytes.chunks(step) {
            decoder.feed(chunk);
            while let Some(part) = decoder.next_part()? {
                match part {
                    Part::Header(header) => decoded_header = Some(header),
                    Part::Records(more) => all.extend(more),
                }
            }
        }
        decoder.finish().map(|count| {
            assert_eq!(count, all.len() as u64);
            (decoded_header, all)
        })
    }

    #[test]
    fn archive_round_trips_with_any_chunk_size() {
        for count in [0, 1, 5000] {
            let records = records(count);
            let bytes = archive(&records);
            for step in [1, 7, 4096, bytes.len()] {
                if step > 1 || count < 2 {
                    assert_eq!(read(&bytes, step), Ok((Some(header()), records.clone())));
                }
            }
        }
    }

    #[test]
    fn format_is_stable() {
        let bytes = archive(&[(Family::State, Bytes::from_static(b"k"), Bytes::from_static(b"v"))]);
        let text = "goosefs-backup-1\nindex 70\nterm 3\ncluster 000000000000000000000000000000c1\nkey \
                    0000000000000000000000000000009e\nincarnation 2\nrules 1\nwritten 1700000000000\nrelease 0.1.0\ncrc32c ";
        assert!(bytes.starts_with(text.as_bytes()), "{}", String::from_utf8_lossy(&bytes));
        let blocks = &bytes[text.len() + 9..];
        assert_eq!(blocks[..4], 9u32.to_le_bytes());
        assert_eq!(&blocks[8..17], b"\x00\x01\x00\x01\x00\x00\x00kv");
        assert_eq!(blocks[17..21], [0; 4]);
        assert_eq!(blocks[25..], [1, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0]);
    }

    #[test]
    fn corruption_and_truncation_are_detected() {
        let bytes = archive(&records(40));
        for offset in 0..bytes.len() {
            for bit in [1, 0x80] {
                let mut corrupted = bytes.clone();
                corrupted[offset] ^= bit;
                assert!(read(&corrupted, 4096).is_err(), "byte {offset} of {}", bytes.len());
            }
            assert!(read(&bytes[..offset], 4096).is_err(), "truncated to {offset} bytes");
        }
        let longer = read(&[bytes.as_slice(), b"x"].concat(), 4096).expect_err("refused").to_string();
        assert!(longer.contains("unexpected data follows the trailer"), "{longer}");
        assert_eq!(read(b"PK\x03\x04 something else altogether", 9), Err(ArchiveError::Foreign));
        assert!(
            matches!(read(b"goosefs-backup-2\nmore\n", 99), Err(ArchiveError::Newer(name)) if name.ends_with("-2"))
        );
    }

    #[test]
    fn fuzz_backup_archive() {
        let samples = [archive(&records(3)), archive(&[])];
        testkit::fuzz::fuzz("backup_archive", &samples, |bytes| {
            // Any input is either rejected or complete, regardless of how it is chunked.
            let chunked = read(bytes, 64);
            assert_eq!(chunked.is_ok(), read(bytes, bytes.len().max(1)).is_ok());
        });
    }
}
