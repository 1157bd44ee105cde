//! `ChecksumTypeProto` of a completed file.

use super::WireError;
use types::ChecksumKind;

/// Decodes a checksum type. Returns `None` for an absent field, which means that the client sent no checksum.
pub fn from_wire(number: Option<i32>) -> Result<Option<ChecksumKind>, WireError> {
    let Some(number) = number else { return Ok(None) };
    match u8::try_from(number).ok().and_then(ChecksumKind::from_number) {
        Some(kind) => Ok(Some(kind)),
        None => Err(WireError::UnknownNumber { what: "the checksum type", number: i64::from(number) }),
    }
}

/// Returns the checksum type's number in the official protocol.
pub fn to_wire(kind: ChecksumKind) -> i32 {
    i32::from(kind.number())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::ChecksumTypeProto;

    #[test]
    fn numbers_round_trip_and_match_the_schema() {
        for kind in ChecksumKind::ALL {
            assert_eq!(from_wire(Some(to_wire(kind))), Ok(Some(kind)));
        }
        assert_eq!(to_wire(ChecksumKind::Crc32c), i32::from(ChecksumTypeProto::ChecksumCrc32c));
        assert_eq!(to_wire(ChecksumKind::Crc32), i32::from(ChecksumTypeProto::ChecksumCrc32));
        assert_eq!(to_wire(ChecksumKind::Null), i32::from(ChecksumTypeProto::ChecksumNull));
        assert_eq!(from_wire(None), Ok(None));
        assert!(from_wire(Some(3)).is_err());
        assert!(from_wire(Some(256)).is_err());
    }
}
