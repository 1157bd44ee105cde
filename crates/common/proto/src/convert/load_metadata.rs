//! `LoadMetadataPType`. An absent value means NEVER, as on the official servers.

use super::WireError;
use crate::grpc::file::LoadMetadataPType;
use types::LoadMetadata;

/// Decodes a load type. Returns `Never` for an absent field, and fails for an unknown number.
pub fn from_wire(number: Option<i32>) -> Result<LoadMetadata, WireError> {
    let Some(number) = number else { return Ok(LoadMetadata::Never) };
    Ok(match super::known(number, "the metadata load type")? {
        LoadMetadataPType::Never => LoadMetadata::Never,
        LoadMetadataPType::Once => LoadMetadata::Once,
        LoadMetadataPType::Always => LoadMetadata::Always,
    })
}

/// Returns the load type's number in the official protocol.
pub fn to_wire(load: LoadMetadata) -> i32 {
    i32::from(match load {
        LoadMetadata::Never => LoadMetadataPType::Never,
        LoadMetadata::Once => LoadMetadataPType::Once,
        LoadMetadata::Always => LoadMetadataPType::Always,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_round_trip_and_absent_means_never() {
        for load in [LoadMetadata::Never, LoadMetadata::Once, LoadMetadata::Always] {
            assert_eq!(from_wire(Some(to_wire(load))), Ok(load));
        }
        assert_eq!(from_wire(None), Ok(LoadMetadata::Never));
        assert!(from_wire(Some(3)).is_err());
    }
}
