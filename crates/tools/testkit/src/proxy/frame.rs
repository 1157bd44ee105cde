//! HTTP body framing.

use std::ops::Range;

/// The framing of the unread part of a message body.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Frame {
    Length(u64),
    Chunked(Chunk),
    /// The body ends with the connection.
    UntilClose,
}

/// The state of the parser for a chunked body.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Chunk {
    /// In a chunk-size line, with the text read so far.
    Size(String),
    Data(u64),
    /// In the line ending that follows a chunk's data.
    AfterData,
    /// In a trailer line, with its length so far. An empty line ends the body.
    Trailer(u64),
    Done,
}

/// A range of received bytes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Span {
    pub(super) range: Range<usize>,
    /// Whether the bytes are body data rather than framing.
    pub(super) is_body: bool,
}

/// Maximum length of a chunk-size line.
const SIZE_LINE_BYTES: usize = 256;

/// The error for a malformed chunked body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct BadChunk;

impl Frame {
    pub(super) fn is_done(&self) -> bool {
        matches!(self, Frame::Length(0) | Frame::Chunked(Chunk::Done))
    }

    /// Consumes the next span of `bytes[from..]`. Returns `None` at the end of the body or of `bytes`.
    pub(super) fn next(&mut self, bytes: &[u8], from: usize) -> Result<Option<Span>, BadChunk> {
        if self.is_done() || from == bytes.len() {
            return Ok(None);
        }
        let available = bytes.len() - from;
        let clamp = |remaining: u64| usize::try_from(remaining).map_or(available, |remaining| remaining.min(available));
        match self {
            Frame::UntilClose => Ok(Some(Span { range: from..bytes.len(), is_body: true })),
            Frame::Length(remaining) => {
                let len = clamp(*remaining);
                *remaining -= len as u64;
                Ok(Some(Span { range: from..from + len, is_body: true }))
            }
            Frame::Chunked(Chunk::Data(remaining)) => {
                let len = clamp(*remaining);
                *remaining -= len as u64;
                if *remaining == 0 {
                    *self = Frame::Chunked(Chunk::AfterData);
                }
                Ok(Some(Span { range: from..from + len, is_body: true }))
            }
            Frame::Chunked(chunk) => {
                chunk.consume_framing_byte(bytes[from])?;
                Ok(Some(Span { range: from..from + 1, is_body: false }))
            }
        }
    }
}

impl Chunk {
    fn consume_framing_byte(&mut self, byte: u8) -> Result<(), BadChunk> {
        let next = match self {
            Chunk::Size(line) if byte == b'\n' => {
                let digits = line.trim().split(';').next().unwrap_or("").trim_end();
                match u64::from_str_radix(digits, 16).map_err(|_| BadChunk)? {
                    0 => Chunk::Trailer(0),
                    size => Chunk::Data(size),
                }
            }
            Chunk::Size(line) if line.len() < SIZE_LINE_BYTES => {
                line.push(char::from(byte));
                return Ok(());
            }
            Chunk::Size(_) => return Err(BadChunk),
            Chunk::AfterData if byte == b'\n' => Chunk::Size(String::new()),
            Chunk::Trailer(0) if byte == b'\n' => Chunk::Done,
            Chunk::Trailer(_) if byte == b'\n' => Chunk::Trailer(0),
            Chunk::Trailer(len) if byte != b'\r' => Chunk::Trailer(*len + 1),
            Chunk::AfterData | Chunk::Trailer(_) | Chunk::Data(_) | Chunk::Done => return Ok(()),
        };
        *self = next;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `wire` in steps of `step` bytes, and returns the body and the bytes that follow it.
    fn split(mut frame: Frame, wire: &[u8], step: usize) -> (Vec<u8>, Vec<u8>) {
        let (mut body, mut rest) = (Vec::new(), Vec::new());
        for piece in wire.chunks(step) {
            let mut offset = 0;
            while let Some(span) = frame.next(piece, offset).unwrap() {
                offset = span.range.end;
                if span.is_body {
                    body.extend_from_slice(&piece[span.range]);
                }
            }
            rest.extend_from_slice(&piece[offset..]);
        }
        (body, rest)
    }

    #[test]
    fn body_end_is_found_for_any_read_size() {
        let chunked = b"5\r\nhello\r\n6;name=value\r\n world\r\n0\r\nX-Sum: 1\r\n\r\nGET /next";
        let plain = b"4\r\n\r\n\r\n\r\n0\r\n\r\nrest";
        for step in 1..chunked.len() {
            let start = || Frame::Chunked(Chunk::Size(String::new()));
            assert_eq!(split(start(), chunked, step), (b"hello world".to_vec(), b"GET /next".to_vec()));
            assert_eq!(split(start(), plain, step), (b"\r\n\r\n".to_vec(), b"rest".to_vec()));
            assert_eq!(split(Frame::Length(5), b"hello world", step), (b"hello".to_vec(), b" world".to_vec()));
            assert_eq!(split(Frame::UntilClose, b"hello", step), (b"hello".to_vec(), vec![]));
        }
        assert_eq!(
            Frame::Chunked(Chunk::Size(String::new())).next(b"x\n", 0),
            Ok(Some(Span { range: 0..1, is_body: false }))
        );
    }
}
