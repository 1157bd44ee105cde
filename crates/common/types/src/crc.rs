//! CRCs of file data.
//!
//! `crc-fast` compiles its loops into the crate that constructs a digest, and calls them through a pointer. The `dev`
//! and `demo` profiles optimise this crate but not its callers, so these functions must stay non-generic and not inline.

pub use crc_fast::{CrcAlgorithm, Digest};

/// Returns the digest of no bytes. Use it instead of [`Digest::new`].
#[inline(never)]
pub fn digest(algorithm: CrcAlgorithm) -> Digest {
    Digest::new(algorithm)
}

/// Returns the CRC32C of `data`.
pub fn crc32c(data: &[u8]) -> u32 {
    crc32c_append(0, data)
}

/// Returns the CRC32C of the bytes that `crc` covers, followed by `data`.
#[inline(never)]
pub fn crc32c_append(crc: u32, data: &[u8]) -> u32 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    digest.update(data);
    u32::try_from(digest.finalize()).expect("a CRC32C has 32 bits")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksums_equal_the_stored_ones_at_any_length_and_alignment() {
        assert_eq!(crc32c(b"123456789"), 0xE306_9283);
        let data: Vec<u8> = (0..70_000_u32).map(|n| n.wrapping_mul(2_654_435_761).to_be_bytes()[0]).collect();
        for length in (0..1100).chain([4096, 16_384, 65_536]) {
            for start in [0, 1, 7, 33] {
                let (head, tail) = data[..start + length].split_at(start);
                assert_eq!(crc32c_append(crc32c(head), tail), ::crc32c::crc32c(&data[..start + length]));
            }
        }
    }
}
