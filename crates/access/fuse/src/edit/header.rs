//! Recognises the files whose writers go back to complete a header, as `numpy.savez` and h5py do.
//!
//! Such a file should keep its copy in the spool. Without one, the patch commits half of the file and downloads it.

const ZIP_SIGNATURE: &[u8] = b"PK\x03\x04";
/// The offsets of the flags and the CRC-32 in the header of a ZIP entry.
const ZIP_FLAGS: usize = 6;
const ZIP_CRC: std::ops::Range<usize> = 14..18;
/// The flag by which a writer announces that the CRC-32 follows the data, as `torch.save` does.
const ZIP_CRC_FOLLOWS: u8 = 1 << 3;
const HDF5_SIGNATURE: &[u8] = b"\x89HDF\r\n\x1a\n";

/// Returns whether a file that starts with these bytes is likely to be patched. A wrong guess only costs time.
pub(super) fn is_provisional(start: &[u8]) -> bool {
    let lacks_crc = start.starts_with(ZIP_SIGNATURE) && start.get(ZIP_CRC).is_some_and(|crc| crc == [0; 4]);
    (lacks_crc && start[ZIP_FLAGS] & ZIP_CRC_FOLLOWS == 0) || start.starts_with(HDF5_SIGNATURE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zip_header_is_provisional_unless_it_has_or_announces_its_crc() {
        let header = |flags: u8, crc: u8| [ZIP_SIGNATURE, &[45, 0, flags], &[0; 7], &[crc; 4]].concat();
        assert!(is_provisional(&header(0, 0)));
        assert!(!is_provisional(&header(0, 7)) && !is_provisional(&header(ZIP_CRC_FOLLOWS, 0)));
        assert!((0..ZIP_CRC.end).all(|length| !is_provisional(&header(0, 0)[..length])));
        assert!(is_provisional(HDF5_SIGNATURE) && !is_provisional(&[0; 64]));
    }
}
