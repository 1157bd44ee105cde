//! Derives the CRC of a whole object from those of its parts, without their data.

use crate::checksum::{Algorithm, Checksum};
use crate::object::Receipt;
use crate::part::Part;
use base64::prelude::{BASE64_STANDARD, Engine};
use crc_fast::{CrcAlgorithm, checksum_combine};

/// Returns the CRC and its length in bytes. `None` for an algorithm whose values cannot be combined.
pub(crate) fn crc_of(algorithm: Algorithm) -> Option<(CrcAlgorithm, usize)> {
    match algorithm {
        Algorithm::Crc32 => Some((CrcAlgorithm::Crc32IsoHdlc, 4)),
        Algorithm::Crc32c => Some((CrcAlgorithm::Crc32Iscsi, 4)),
        Algorithm::Crc64Nvme => Some((CrcAlgorithm::Crc64Nvme, 8)),
        Algorithm::Sha1 | Algorithm::Sha256 => None,
    }
}

/// Returns `None` unless `algorithm` is a CRC that every part has.
pub(crate) fn of_parts(algorithm: Algorithm, parts: &[Part]) -> Option<Checksum> {
    let ((crc, bytes), mut whole) = (crc_of(algorithm)?, None);
    for part in parts {
        let checksum = Receipt::checksum_of(&part.entry).filter(|checksum| checksum.algorithm == algorithm)?;
        let value = BASE64_STANDARD.decode(checksum.value).ok()?;
        let value = value.into_iter().fold(0, |value, byte| value << 8 | u64::from(byte));
        whole = Some(whole.map_or(value, |whole| checksum_combine(crc, whole, value, part.length())));
    }
    Some(Checksum { algorithm, value: BASE64_STANDARD.encode(&whole?.to_be_bytes()[8 - bytes..]) })
}
