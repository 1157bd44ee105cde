//! The frame format: a 16-byte header, then the body. Integers are little-endian. Public for benchmarks.
//!
//! | bytes | field |
//! |---|---|
//! | 0..4 | length of the body |
//! | 4 | kind |
//! | 5 | 0 |
//! | 6..8 | method (call), status code, then reason (fault), flags [`LAST`], [`BY_PIECE`], [`HIT`] (data, flush), otherwise 0 |
//! | 8..12 | call id, or 0 outside a call |
//! | 12..16 | CRC32C of bytes 0..12 and the body; with [`BY_PIECE`], only the body's leading checksums are covered |

use super::checksums::Checksums;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use types::crc;

#[doc(hidden)]
pub use crate::compat::wire_names::*;

/// The bytes that a client sends before its first frame.
pub const PREFACE: &[u8] = b"GOOSEFS FRAMES\r\n";
/// The call id of a frame that belongs to no call.
pub(super) const NO_CALL: u32 = 0;
/// The length of a frame header.
pub(super) const HEADER_BYTES: usize = 16;
const KIND_OFFSET: usize = 4;
const CRC_OFFSET: usize = 12;
/// Data frame flag: this is the last frame of the read. Flush frame flag: no more data follows. Releases before 0.6.0
/// ignore it there.
pub(super) const LAST: u16 = 1;
/// Data frame flag: the body starts with the CRC32C of each piece of the data.
pub(super) const BY_PIECE: u16 = 2;
/// Data frame flag: the data was a cache hit. Earlier releases neither set nor read it.
pub(super) const HIT: u16 = 4;
/// The bytes covered by one piece checksum. The last piece may be shorter.
pub const PIECE_BYTES: usize = 64 << 10;
const CRC_BYTES: usize = 4;

/// The type of a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// The client's first frame: `FramesHello`.
    Hello = 1,
    /// The response to `Hello`: `FramesWelcome`.
    Welcome = 2,
    /// A request.
    Call = 3,
    /// A successful response.
    Answer = 4,
    /// An error response to a call or to `Hello`: a status code, a reason or 0, and a message.
    Fault = 5,
    /// Cancels a call for which the client no longer waits.
    Cancel = 6,
    /// A liveness probe, to which the peer responds with `Pong`.
    Ping = 7,
    Pong = 8,
    /// The server accepts no more calls on this connection, for the reason in the body. Calls in progress still get
    /// their responses.
    Leave = 9,
    /// A one-way request, which gets no response if it succeeds. Its `Fault` has no call id, and therefore closes the
    /// connection.
    Note = 10,
    /// A block read: `ReadBlock`. This frame and its responses are valid only on a block connection.
    Read = 11,
    /// Data of a block, or of a file that is being written to its under store.
    Data = 12,
    /// A lease request: `BorrowBlocks`. This frame and its response are valid only on the server's UNIX socket.
    Borrow = 13,
    /// A lease response: `LentBlocks`, accompanied by the descriptors.
    Lent = 14,
    /// Starts a write: `WriteBytes`. The client's `Data` frames follow. Valid only on a block connection.
    Write = 15,
    /// Requests a response once the server has processed the data written so far.
    Flush = 16,
    /// Ends a write and makes all of its data visible. The server responds. Without this frame, nothing becomes
    /// visible.
    Commit = 17,
    /// In a write to an under store: requests that the block which starts at this position is also cached.
    Keep = 18,
}

impl Kind {
    fn from_byte(byte: u8) -> Option<Kind> {
        Some(match byte {
            1 => Kind::Hello,
            2 => Kind::Welcome,
            3 => Kind::Call,
            4 => Kind::Answer,
            5 => Kind::Fault,
            6 => Kind::Cancel,
            7 => Kind::Ping,
            8 => Kind::Pong,
            9 => Kind::Leave,
            10 => Kind::Note,
            11 => Kind::Read,
            12 => Kind::Data,
            13 => Kind::Borrow,
            14 => Kind::Lent,
            15 => Kind::Write,
            16 => Kind::Flush,
            17 => Kind::Commit,
            18 => Kind::Keep,
            _ => return None,
        })
    }
}

/// A decoded frame.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Frame {
    pub kind: Kind,
    pub number: u16,
    pub call: u32,
    pub body: Bytes,
}

/// The reason why a stream of frames cannot be decoded further.
#[derive(thiserror::Error, Clone, PartialEq, Eq, Debug)]
pub enum FrameError {
    #[error("a frame has {bytes} bytes, but the limit is {limit}")]
    TooLong { bytes: usize, limit: usize },
    #[error("a frame's checksum is wrong: it was damaged in transit")]
    Checksum,
    #[error("piece {0} does not match its checksum: it was damaged in transit or in storage")]
    Piece(usize),
    #[error("a frame is incomplete")]
    Stalled,
    #[error("unknown frame kind {0}")]
    Kind(u8),
    /// A frame of this kind is not valid at this point in the protocol.
    #[error("unexpected frame of kind {0:?}")]
    Place(Kind),
}

/// Appends a frame. Its body must be smaller than 4 GiB.
pub fn put(out: &mut BytesMut, kind: Kind, number: u16, call: u32, body: &[u8]) {
    put_with(out, kind, number, call, body.len(), |out| out.put_slice(body));
}

/// Appends a frame whose body is written in place by `body`.
///
/// - `size_hint`: the expected length of the body in bytes.
pub fn put_with(
    out: &mut BytesMut,
    kind: Kind,
    number: u16,
    call: u32,
    size_hint: usize,
    body: impl FnOnce(&mut BytesMut),
) {
    let start = out.len();
    out.reserve(HEADER_BYTES + size_hint);
    put_header(out, kind, number, call);
    body(out);
    finish_header(&mut out[start..], 0, &[]);
}

/// Appends a `Data` frame without `data` itself, which the caller sends next without copying.
///
/// - `crcs`: the checksums of the pieces of `data`, for the peer to verify. If empty, the frame checksum covers the
///   data.
pub(super) fn put_data_header(out: &mut BytesMut, call: u32, flags: u16, crcs: &[u32], data: &[u8]) {
    if !crcs.is_empty() {
        return put_pieces_header(out, call, flags, crcs, data.len());
    }
    let start = out.len();
    put_header(out, Kind::Data, flags, call);
    finish_header(&mut out[start..], data.len(), data);
}

/// Like [`put_data_header`], for `bytes` of data that are not in memory. `crcs` are the checksums of their pieces.
pub(super) fn put_pieces_header(out: &mut BytesMut, call: u32, flags: u16, crcs: &[u32], bytes: usize) {
    let start = out.len();
    put_header(out, Kind::Data, BY_PIECE | flags, call);
    crcs.iter().for_each(|crc| out.put_u32_le(*crc));
    finish_header(&mut out[start..], bytes, &[]);
}

/// Appends a header. [`finish_header`] fills in its length and checksum.
fn put_header(out: &mut BytesMut, kind: Kind, number: u16, call: u32) {
    out.put_u32_le(0);
    out.put_u8(kind as u8);
    out.put_u8(0);
    out.put_u16_le(number);
    out.put_u32_le(call);
    out.put_u32_le(0);
}

/// Fills in the length and checksum of `frame`.
///
/// - `external_bytes`: the length of the part of the body that is not in `frame`.
/// - `covered`: the external bytes that the checksum also covers.
fn finish_header(frame: &mut [u8], external_bytes: usize, covered: &[u8]) {
    let length = frame.len() - HEADER_BYTES + external_bytes;
    let length = u32::try_from(length).expect("message limits are far below 4 GiB");
    frame[..4].copy_from_slice(&length.to_le_bytes());
    let crc = crc::crc32c_append(checksum(&frame[..CRC_OFFSET], &frame[HEADER_BYTES..]), covered);
    frame[CRC_OFFSET..HEADER_BYTES].copy_from_slice(&crc.to_le_bytes());
}

/// A decoded frame header.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Header {
    /// The length of the body.
    pub bytes: usize,
    pub kind: Kind,
    pub number: u16,
    pub call: u32,
    crc: u32,
    /// The CRC32C of the header fields.
    header_crc: u32,
    /// The checksums of the data received so far in a [`BY_PIECE`] frame. All complete pieces among them are verified.
    pub verified: Checksums,
}

impl Header {
    /// Decodes a header. This detects an invalid frame before its body arrives.
    ///
    /// - `limit`: the maximum length of the body.
    pub(super) fn read(header: &[u8; HEADER_BYTES], limit: usize) -> Result<Header, FrameError> {
        let mut fields = &header[..];
        let bytes = usize::try_from(fields.get_u32_le()).unwrap_or(usize::MAX);
        let kind = fields.get_u8();
        let zero = fields.get_u8();
        let number = fields.get_u16_le();
        let call = fields.get_u32_le();
        let crc = fields.get_u32_le();
        let kind = Kind::from_byte(kind).filter(|_| zero == 0).ok_or(FrameError::Kind(kind))?;
        if bytes > limit {
            return Err(FrameError::TooLong { bytes, limit });
        }
        Ok(Header {
            bytes,
            kind,
            number,
            call,
            crc,
            header_crc: crc::crc32c(&header[..CRC_OFFSET]),
            verified: Checksums::default(),
        })
    }

    /// Verifies pieces as they arrive, while they are still in the CPU cache and the rest of the frame is in transit.
    ///
    /// - `received`: the part of the body received so far.
    pub(super) fn verify_received(&mut self, received: &[u8]) {
        let crcs_bytes = self.crcs_bytes();
        if self.kind != Kind::Data || self.number & BY_PIECE == 0 || received.len() < crcs_bytes {
            return;
        }
        let (crcs, data) = received.split_at(crcs_bytes);
        let (crcs, _) = crcs.as_chunks::<CRC_BYTES>();
        for (piece, expected) in crcs.iter().enumerate().skip(self.verified_bytes() / PIECE_BYTES) {
            let end = ((piece + 1) * PIECE_BYTES).min(self.bytes - crcs_bytes);
            let available_end = end.min(data.len());
            self.verified.extend(&data[self.verified_bytes()..available_end]);
            if available_end < end {
                return;
            }
            if self.verified.crcs().last() != Some(&u32::from_le_bytes(*expected)) {
                return self.verified.truncate_last_piece();
            }
        }
    }

    fn verified_bytes(&self) -> usize {
        usize::try_from(self.verified.bytes()).expect("the verified length is at most the body length")
    }

    /// Returns the length of the piece checksums at the start of the body.
    fn crcs_bytes(&self) -> usize {
        self.bytes.div_ceil(PIECE_BYTES + CRC_BYTES) * CRC_BYTES
    }

    /// Verifies the frame checksum, and combines the header with `body`.
    pub(super) fn into_frame(self, body: Bytes) -> Result<Frame, FrameError> {
        let Header { kind, number, call, .. } = self;
        if self.crc_matches(&body) { Ok(Frame { kind, number, call, body }) } else { Err(FrameError::Checksum) }
    }

    /// Verifies all checksums of a `Data` frame. Returns its data, and the data's checksums if the frame is
    /// [`BY_PIECE`].
    pub(super) fn into_data(mut self, mut body: Bytes) -> Result<(Bytes, Checksums), FrameError> {
        if self.number & BY_PIECE == 0 {
            return self.into_frame(body).map(|frame| (frame.body, Checksums::default()));
        }
        let crcs = body.get(..self.crcs_bytes()).filter(|_| body.len() == self.bytes);
        if !crcs.is_some_and(|crcs| self.crc_matches(crcs)) {
            return Err(FrameError::Checksum);
        }
        self.verify_received(&body);
        body.advance(self.crcs_bytes());
        if self.verified_bytes() == body.len() {
            Ok((body, self.verified))
        } else {
            Err(FrameError::Piece(self.verified_bytes() / PIECE_BYTES))
        }
    }

    fn crc_matches(&self, body: &[u8]) -> bool {
        crc::crc32c_append(self.header_crc, body) == self.crc
    }
}

/// Removes and returns the next frame in `input`, or returns `None` if it is incomplete.
///
/// - `limit`: the maximum length of the body.
pub fn take(input: &mut BytesMut, limit: usize) -> Result<Option<Frame>, FrameError> {
    let Some(header) = input.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
    let header = Header::read(header, limit)?;
    let frame_bytes = HEADER_BYTES + header.bytes;
    if input.len() < frame_bytes {
        input.reserve(frame_bytes - input.len());
        return Ok(None);
    }
    let mut body = input.split_to(frame_bytes);
    body.advance(HEADER_BYTES);
    header.into_frame(body.freeze()).map(Some)
}

/// Returns whether the next frame's header has this `kind`. The checksum is not verified.
pub(super) fn next_is(input: &[u8], kind: Kind) -> bool {
    input.first_chunk::<HEADER_BYTES>().is_some_and(|header| Kind::from_byte(header[KIND_OFFSET]) == Some(kind))
}

fn checksum(header: &[u8], body: &[u8]) -> u32 {
    crc::crc32c_append(crc::crc32c(header), body)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 1 << 10;

    fn encode(frame: &Frame) -> BytesMut {
        let mut out = BytesMut::new();
        put(&mut out, frame.kind, frame.number, frame.call, &frame.body);
        out
    }

    fn sample() -> Frame {
        Frame { kind: Kind::Call, number: 7, call: 0x0102_0304, body: Bytes::from_static(b"what is asked") }
    }

    #[test]
    fn frame_golden_bytes() {
        let expected = [13, 0, 0, 0, 3, 0, 7, 0, 4, 3, 2, 1, 0x7e, 0x0e, 0xa5, 0xd6];
        let out = encode(&sample());
        assert_eq!(out[..HEADER_BYTES], expected, "{:x?}", &out[..HEADER_BYTES]);
        assert_eq!(&out[HEADER_BYTES..], b"what is asked");
    }

    #[test]
    fn frames_round_trip_across_any_read_boundaries() {
        let frames = [sample(), Frame { kind: Kind::Ping, number: 0, call: 0, body: Bytes::new() }, sample()];
        let encoded: BytesMut = frames.iter().flat_map(|frame| encode(frame).to_vec()).collect();
        for step in 1..encoded.len() {
            let (mut input, mut read) = (BytesMut::new(), Vec::new());
            for part in encoded.chunks(step) {
                input.extend_from_slice(part);
                while let Some(frame) = take(&mut input, LIMIT).expect("the frames are intact") {
                    read.push(frame);
                }
            }
            assert_eq!(read, frames);
            assert!(input.is_empty());
        }
    }

    #[test]
    fn every_flipped_bit_is_detected() {
        let intact = encode(&sample());
        for bit in 0..intact.len() * 8 {
            let mut damaged = intact.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            // A corrupted length can make the decoder wait for more bytes, so supply enough for the checksum to fail.
            damaged.resize(HEADER_BYTES + LIMIT, 0);
            assert!(take(&mut damaged, LIMIT).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn oversized_frame_is_rejected_from_its_header() {
        let mut input = encode(&Frame { body: vec![0; LIMIT + 1].into(), ..sample() });
        input.truncate(HEADER_BYTES);
        assert_eq!(take(&mut input, LIMIT), Err(FrameError::TooLong { bytes: LIMIT + 1, limit: LIMIT }));
        let mut text = BytesMut::from(&b"This is the port of something else.\n"[..]);
        assert!(take(&mut text, LIMIT).is_err());
    }

    #[test]
    fn data_round_trips_with_frame_or_piece_checksums() {
        for length in [0, 1, 4, 5, PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1, 3 * PIECE_BYTES + 7] {
            let data = Bytes::from(
                (0..length).map(|n| u8::try_from(n % 251).expect("the value is small")).collect::<Vec<u8>>(),
            );
            let crcs: Vec<u32> = data.chunks(PIECE_BYTES).map(crc32c::crc32c).collect();
            for crcs in [&[][..], &crcs] {
                let mut frame = BytesMut::new();
                put_data_header(&mut frame, 7, LAST, crcs, &data);
                frame.extend_from_slice(&data);
                let header = frame.split_to(HEADER_BYTES);
                let decoded = Header::read(header.first_chunk().expect("the header is complete"), 1 << 20)
                    .expect("the frame is intact");
                let header = decoded.clone();
                assert_eq!(
                    (header.bytes, header.kind, header.call, header.number & LAST),
                    (frame.len(), Kind::Data, 7, LAST)
                );
                let (received, verified) = header.into_data(frame.clone().freeze()).expect("the frame is intact");
                assert_eq!(
                    (received, verified),
                    (data.clone(), if crcs.is_empty() { Checksums::default() } else { Checksums::of(&data) })
                );
                for offset in [0, frame.len() / 2, frame.len().saturating_sub(1)]
                    .into_iter()
                    .filter(|offset| *offset < frame.len())
                {
                    let mut damaged = frame.clone();
                    damaged[offset] ^= 4;
                    assert!(decoded.clone().into_data(damaged.freeze()).is_err(), "{length} bytes, {offset}");
                }
            }
        }
    }

    #[test]
    fn pieces_are_verified_incrementally() {
        let data = vec![7; 3 * PIECE_BYTES + 9];
        let crcs: Vec<u32> = data.chunks(PIECE_BYTES).map(crc32c::crc32c).collect();
        let mut frame = BytesMut::new();
        put_data_header(&mut frame, 7, LAST, &crcs, &data);
        frame.extend_from_slice(&data);
        let header = frame.split_to(HEADER_BYTES);
        let decoded =
            Header::read(header.first_chunk().expect("the header is complete"), 1 << 20).expect("the frame is intact");
        let body = frame.freeze();
        let crcs_bytes = crcs.len() * CRC_BYTES;
        let mut header = decoded.clone();
        for bytes in [0, 1, PIECE_BYTES - 1, 2 * PIECE_BYTES, 2 * PIECE_BYTES + 5] {
            header.verify_received(&body[..crcs_bytes + bytes]);
            assert_eq!(header.verified_bytes(), bytes);
        }
        assert_eq!(header.into_data(body.clone()).expect("the frame is intact").0, data);
        for piece in 0..4 {
            let mut damaged = BytesMut::from(&body[..]);
            damaged[crcs_bytes + piece * PIECE_BYTES + 3] ^= 1;
            let mut header = decoded.clone();
            header.verify_received(&damaged);
            assert_eq!(header.into_data(damaged.freeze()), Err(FrameError::Piece(piece)));
        }
    }

    #[test]
    fn fuzz_frames() {
        let samples = [Kind::Call, Kind::Fault, Kind::Write, Kind::Flush, Kind::Commit, Kind::Keep];
        let samples = samples.map(|kind| encode(&Frame { kind, ..sample() }).to_vec());
        testkit::fuzz::fuzz("frames", &samples, |bytes| {
            let mut input = BytesMut::from(bytes);
            while let Ok(Some(frame)) = take(&mut input, LIMIT) {
                assert!(frame.body.len() <= LIMIT);
            }
            if let Some((header, body)) = bytes.split_first_chunk()
                && let Ok(header) = Header::read(header, LIMIT)
            {
                let _ = Header { number: BY_PIECE, ..header }.into_data(Bytes::copy_from_slice(body));
            }
        });
    }
}
