//! Encodes a part as `aws-chunked`, so that its CRC32C can follow its bytes as a trailer.

use crate::object::part::to_u64;
use crate::object::request::Call;
use bytes::Bytes;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH};
use reqsign_core::hash::base64_encode;
use types::crc::{self, CrcAlgorithm, Digest};

/// All chunks but the last have this size, because the length of the body is declared in advance.
const CHUNK_BYTES: u64 = 256 << 10;
const TRAILER_NAME: &str = "x-amz-checksum-crc32c";

pub(super) struct Encoder {
    length: u64,
    position: u64,
    crc32c: Digest,
}

impl Encoder {
    /// Starts a part of `length` bytes, which is not zero.
    pub fn new(length: u64) -> Encoder {
        Encoder { length, position: 0, crc32c: crc::digest(CrcAlgorithm::Crc32Iscsi) }
    }

    /// Returns the CRC32C of the bytes so far.
    pub fn crc32c(&self) -> u64 {
        self.crc32c.finalize()
    }

    /// Returns the pieces of the body that carry the next bytes. The trailer follows the last byte.
    pub fn encode(&mut self, mut data: Bytes) -> Vec<Bytes> {
        self.crc32c.update(&data);
        let mut pieces = Vec::new();
        while !data.is_empty() {
            let offset = self.position % CHUNK_BYTES;
            if offset == 0 {
                pieces.push(chunk_header(self.position, self.length).into());
            }
            let free_bytes = usize::try_from(CHUNK_BYTES - offset).expect("a chunk is small");
            let piece = data.split_to(free_bytes.min(data.len()));
            self.position += to_u64(piece.len());
            pieces.push(piece);
            if self.position == self.length {
                pieces.push(trailer(self.crc32c()).into());
            }
        }
        pieces
    }
}

/// Adds the headers of an encoded part of `length` bytes.
pub(super) fn declare(call: Call<'_>, length: u64) -> Call<'_> {
    call.header(CONTENT_LENGTH, encoded_length(length).to_string())
        .header(CONTENT_ENCODING, "aws-chunked")
        .vendor_header("content-sha256", "STREAMING-UNSIGNED-PAYLOAD-TRAILER")
        .vendor_header("decoded-content-length", length.to_string())
        .vendor_header("trailer", TRAILER_NAME)
}

/// Returns a CRC32C as S3 writes it.
pub(super) fn crc_text(crc32c: u64) -> String {
    base64_encode(&crc32c.to_be_bytes()[4..])
}

fn encoded_length(length: u64) -> u64 {
    let headers = (0..length.div_ceil(CHUNK_BYTES)).map(|index| chunk_header(index * CHUNK_BYTES, length).len());
    length + to_u64(headers.sum::<usize>() + trailer(0).len())
}

/// Returns the text before the chunk at `position`, which also ends the previous chunk.
fn chunk_header(position: u64, length: u64) -> String {
    let separator = if position == 0 { "" } else { "\r\n" };
    format!("{separator}{:x}\r\n", CHUNK_BYTES.min(length - position))
}

fn trailer(crc32c: u64) -> String {
    format!("\r\n0\r\n{TRAILER_NAME}:{}\r\n\r\n", crc_text(crc32c))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(data: &[u8], step: usize) -> Vec<u8> {
        let mut encoder = Encoder::new(to_u64(data.len()));
        data.chunks(step).flat_map(|bytes| encoder.encode(Bytes::copy_from_slice(bytes))).collect::<Vec<_>>().concat()
    }

    #[test]
    fn the_trailer_has_the_standard_check_value() {
        assert_eq!(encode(b"123456789", 4), b"9\r\n123456789\r\n0\r\nx-amz-checksum-crc32c:4waSgw==\r\n\r\n");
    }

    #[test]
    fn the_body_has_the_declared_length_however_the_bytes_arrive() {
        for length in [1, (256 << 10) - 1, 256 << 10, (256 << 10) + 1, 512 << 10, 600_000] {
            let data: Vec<u8> = (0..251).cycle().take(length).collect();
            let body = encode(&data, length);
            assert_eq!(to_u64(body.len()), encoded_length(to_u64(length)));
            for step in [70_001, 256 << 10, length.max(2) - 1] {
                assert!(encode(&data, step) == body, "{length} bytes in steps of {step}");
            }
        }
    }
}
