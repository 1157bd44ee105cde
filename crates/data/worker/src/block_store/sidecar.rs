//! The sidecar of a block: which pieces are present, and their checksums.
//!
//! Little endian: magic, version, flags, block, length, origin, presence words, checksums, and a CRC32C over all of
//! them. `design/formats/blocks.md` specifies the layout, and a test pins its bytes.

use super::pack::PACKED_BYTES_MAX;
use rpc::Checksums;
use tier::{Class, Presence};
use types::history::Issuer;
use types::{BlockId, Fingerprint, MountId};

const MAGIC: [u8; 8] = *b"GFSBLOCK";
/// The format version with one checksum per piece, which earlier releases write.
const VERSION_PER_PIECE: u16 = 1;
/// The format version with several checksums per piece.
const VERSION_PER_PART: u16 = 2;
const FLAG_UNPERSISTED: u16 = 1;
const FLAG_PINNED: u16 = 2;
const HEADER_BYTES: usize = 48;
/// Size limit for reading a sidecar. It covers the header, a key, a fingerprint and the table of the longest block.
pub const SIDECAR_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// The under-store object from which a block can be fetched again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Origin {
    pub mount: MountId,
    pub key: String,
    /// `None` if the store has no fingerprints or it was not known yet.
    pub fingerprint: Option<Fingerprint>,
}

/// The metadata of one copy of a block.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sidecar {
    pub block: BlockId,
    /// `None` if a release before 0.8.0 wrote the block, or the worker's list did not reach back to its id.
    pub issuer: Option<Issuer>,
    pub class: Class,
    /// Whether this is an extra copy of a block that another worker holds.
    pub is_extra: bool,
    /// The mount of the block's file, or 0 if it is unknown.
    pub mount: MountId,
    /// `None` if the file was not in an under store when the block was written.
    pub origin: Option<Origin>,
    pub presence: Presence,
    /// The checksums of missing pieces are arbitrary.
    pub checksums: Checksums,
}

impl Sidecar {
    /// Returns whether the block belongs in a pack: it is small, and this is not the only copy of its data.
    pub fn is_packable(&self) -> bool {
        self.presence.length() <= PACKED_BYTES_MAX && (self.class == Class::Evictable || self.origin.is_some())
    }

    pub fn encode(&self) -> Vec<u8> {
        let (key, fingerprint) = match &self.origin {
            Some(origin) => {
                let fingerprint_text = origin.fingerprint.as_ref().map(ToString::to_string).unwrap_or_default();
                (origin.key.as_str(), fingerprint_text)
            }
            None => ("", String::new()),
        };
        let length_field = |text: &str| u16::try_from(text.len()).unwrap_or(u16::MAX).to_le_bytes();
        let mut out = Vec::with_capacity(HEADER_BYTES + key.len() + 12 * self.checksums.crcs().len());
        out.extend(MAGIC);
        out.extend(if self.checksums.is_by_piece() { VERSION_PER_PIECE } else { VERSION_PER_PART }.to_le_bytes());
        out.extend(flags_of(self.class).to_le_bytes());
        out.extend(self.presence.pieces().to_le_bytes());
        out.extend(self.block.to_wire().to_le_bytes());
        out.extend(self.presence.length().to_le_bytes());
        out.extend(self.mount.0.to_le_bytes());
        out.extend(length_field(key));
        out.extend(length_field(&fingerprint));
        out.extend(Marks { is_extra: self.is_extra, issuer: self.issuer }.encode());
        out.extend(key.as_bytes().iter().take(usize::from(u16::MAX)));
        out.extend(fingerprint.as_bytes().iter().take(usize::from(u16::MAX)));
        out.extend(self.presence.words().iter().flat_map(|word| word.to_le_bytes()));
        out.extend(self.checksums.crcs().iter().flat_map(|crc| crc.to_le_bytes()));
        out.extend(crc32c::crc32c(&out).to_le_bytes());
        out
    }

    /// Parses a sidecar. The error is a clause that explains why it is invalid.
    pub fn decode(bytes: &[u8]) -> Result<Sidecar, String> {
        let Some((body, crc)) = bytes.split_last_chunk::<4>() else { return Err("it is truncated".into()) };
        let mut reader = Reader(body);
        if reader.array::<8>()? != MAGIC {
            return Err("it does not begin with GFSBLOCK".into());
        }
        let version = u16::from_le_bytes(reader.array()?);
        if !(VERSION_PER_PIECE..=VERSION_PER_PART).contains(&version) {
            return Err(format!("it has version {version}, this release supports up to {VERSION_PER_PART}"));
        }
        if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
            return Err("its checksum is wrong".into());
        }
        let class = class_of(u16::from_le_bytes(reader.array()?))?;
        let pieces = u32::from_le_bytes(reader.array()?);
        let block = BlockId::from_wire(i64::from_le_bytes(reader.array()?)).ok_or("its block id is invalid")?;
        let length = u64::from_le_bytes(reader.array()?);
        let mount = MountId(u64::from_le_bytes(reader.array()?));
        let key_bytes = u16::from_le_bytes(reader.array()?);
        let fingerprint_bytes = u16::from_le_bytes(reader.array()?);
        let Marks { is_extra, issuer } = Marks::decode(reader.array()?);
        let key = reader.text(key_bytes)?;
        let fingerprint_text = reader.text(fingerprint_bytes)?;
        let blank = Presence::empty(length).filter(|blank| blank.pieces() == pieces).ok_or("its length is invalid")?;
        let words = blank.words().iter().map(|_| reader.array().map(u64::from_le_bytes)).collect::<Result<_, _>>()?;
        let presence = Presence::from_words(length, words).ok_or("its presence map is invalid")?;
        let mut crcs = Vec::with_capacity(reader.0.len() / 4);
        while !reader.0.is_empty() {
            crcs.push(u32::from_le_bytes(reader.array()?));
        }
        let checksums = Checksums::parse(length, crcs).ok_or("it has the wrong number of checksums")?;
        let fingerprint = match fingerprint_text.as_str() {
            "" => None,
            text => Some(Fingerprint::parse(text).ok_or("its fingerprint cannot be read")?),
        };
        // An empty key means that there is no origin.
        let origin = (mount.0 > 0 && !key.is_empty()).then_some(Origin { mount, key, fingerprint });
        Ok(Sidecar { block, issuer, class, is_extra, mount, origin, presence, checksums })
    }
}

/// A word that sidecars and pack indexes share. Earlier releases read only its lowest bit.
pub(super) struct Marks {
    pub is_extra: bool,
    pub issuer: Option<Issuer>,
}

impl Marks {
    pub fn encode(&self) -> [u8; 4] {
        ((Issuer::to_wire(self.issuer) << 1) | u32::from(self.is_extra)).to_le_bytes()
    }

    pub fn decode(bytes: [u8; 4]) -> Marks {
        let word = u32::from_le_bytes(bytes);
        Marks { is_extra: word & 1 == 1, issuer: Issuer::from_wire(word >> 1) }
    }
}

pub(super) fn flags_of(class: Class) -> u16 {
    match class {
        Class::Unpersisted => FLAG_UNPERSISTED,
        Class::Pinned => FLAG_PINNED,
        Class::Evictable => 0,
    }
}

pub(super) fn class_of(flags: u16) -> Result<Class, String> {
    match flags {
        0 => Ok(Class::Evictable),
        FLAG_UNPERSISTED => Ok(Class::Unpersisted),
        FLAG_PINNED => Ok(Class::Pinned),
        other => Err(format!("it has flags {other:#x}, which this release does not support")),
    }
}

pub(super) struct Reader<'a>(pub &'a [u8]);

impl Reader<'_> {
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], String> {
        let (taken, rest) = self.0.split_first_chunk::<N>().ok_or("it is truncated")?;
        self.0 = rest;
        Ok(*taken)
    }
    fn text(&mut self, bytes: u16) -> Result<String, String> {
        let (taken, rest) = self.0.split_at_checked(usize::from(bytes)).ok_or("it is truncated")?;
        self.0 = rest;
        String::from_utf8(taken.to_vec()).map_err(|_| "it holds text that is not UTF-8".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tier::PIECE_BYTES;
    use types::ContainerId;

    fn sample() -> Sidecar {
        let mut presence = Presence::empty(2 * PIECE_BYTES + 1).expect("small");
        presence.insert(2);
        Sidecar {
            block: ContainerId(1).block(2).expect("small"),
            issuer: None,
            class: Class::Unpersisted,
            is_extra: false,
            mount: MountId(3),
            origin: Some(Origin {
                mount: MountId(3),
                key: "a/b".into(),
                fingerprint: Some(Fingerprint::Etag("x".into())),
            }),
            presence,
            checksums: Checksums::parse(2 * PIECE_BYTES + 1, vec![0, 0, 0x0102_0304]).expect("one checksum per piece"),
        }
    }

    /// Returns [`sample`] in the current format version.
    fn newer() -> Sidecar {
        let crcs = vec![0, 0, 0, 0, 0, 0, 0, 0, 0x0102_0304];
        Sidecar {
            checksums: Checksums::parse(2 * PIECE_BYTES + 1, crcs).expect("four checksums per piece"),
            ..sample()
        }
    }

    #[test]
    fn encoding_is_stable() {
        let hex: String = sample().encode().iter().map(|byte| format!("{byte:02x}")).collect();
        let expected = "474653424c4f434b0100010003000000020000010000000001000200000000000300000000000000\
                        0300060000000000612f62657461673a780400000000000000000000000000000004030201";
        assert_eq!(hex[..hex.len() - 8], *expected);
        let hex: String = newer().encode().iter().map(|byte| format!("{byte:02x}")).collect();
        let expected =
            expected.replacen("4b01", "4b02", 1).replace("0000000004030201", &format!("{}04030201", "0".repeat(56)));
        assert_eq!(hex[..hex.len() - 8], expected);
        let marked = Sidecar { issuer: Issuer::from_wire(0x4000_0001), is_extra: true, ..newer() };
        assert_eq!(marked.encode()[44..48], [3, 0, 0, 0x80]);
    }

    #[test]
    fn presence_map_takes_two_bytes_per_mebibyte() {
        for mib in [64, 256, 1024] {
            let presence = Presence::empty(mib << 20).expect("small");
            let checksums = Checksums::blank(mib << 20);
            let bytes = Sidecar { presence, checksums: checksums.clone(), ..sample() }.encode().len();
            let header_bytes = HEADER_BYTES + "a/b".len() + "etag:x".len();
            assert_eq!(
                bytes - header_bytes - 4 * (checksums.crcs().len() + 1),
                2 * usize::try_from(mib).expect("small")
            );
        }
    }

    #[test]
    fn corruption_is_detected() {
        let good = sample().encode();
        assert_eq!(Sidecar::decode(&good), Ok(sample()));
        for offset in 0..good.len() {
            let mut bad = good.clone();
            bad[offset] ^= 0x10;
            assert!(Sidecar::decode(&bad).is_err(), "byte {offset}");
            assert!(Sidecar::decode(&good[..offset]).is_err(), "cut at {offset}");
        }
        let mut newer = good;
        newer[8] = 3;
        assert_eq!(Sidecar::decode(&newer), Err("it has version 3, this release supports up to 2".into()));
    }

    proptest! {
        #[test]
        fn sidecar_round_trips(
            length in 0u64..100 * PIECE_BYTES, set in proptest::collection::vec(0u32..100, 0..50), pinned: bool, old: bool, is_extra: bool, issuer: u32, key in "[a-zé/]{0,40}",
        ) {
            let mut presence = Presence::empty(length).expect("small");
            set.into_iter().for_each(|piece| { presence.insert(piece); });
            let crcs = (0..length.div_ceil(if old { PIECE_BYTES } else { 16 << 10 })).map(|offset| u32::try_from(offset).expect("small") ^ 0x9E37_79B9);
            let checksums = Checksums::parse(length, crcs.collect()).expect("the checksum count matches");
            let mount = MountId(1);
            let origin = (!key.is_empty()).then_some(Origin { mount, key, fingerprint: None });
            let class = if pinned { Class::Pinned } else { Class::Evictable };
            let block = ContainerId(9).block(0).expect("small");
            let written = Sidecar { block, issuer: Issuer::from_wire(issuer), class, is_extra, mount, origin, presence, checksums };
            prop_assert_eq!(Sidecar::decode(&written.encode()), Ok(written));
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = Sidecar::decode(&bytes);
        }
    }

    /// Decodes each input both unchanged and with a corrected checksum.
    #[test]
    fn fuzz_sidecar() {
        testkit::fuzz::fuzz("sidecar", &[sample().encode(), newer().encode()], |bytes| {
            let mut sealed = bytes[..bytes.len().saturating_sub(4)].to_vec();
            sealed.extend(crc32c::crc32c(&sealed).to_le_bytes());
            for bytes in [bytes, &sealed] {
                let Ok(decoded) = Sidecar::decode(bytes) else { continue };
                assert_eq!(decoded.checksums.bytes(), decoded.presence.length());
                assert!(decoded.presence.resident_bytes() <= decoded.presence.length());
                assert_eq!(Sidecar::decode(&decoded.encode()), Ok(decoded), "the sidecar round-trips");
            }
        });
    }
}
