//! Decodes `aws-chunked` bodies and verifies their signatures.
//!
//! A chunk can be as large as the object, so its data is passed on as it arrives. Only the last piece waits for the
//! chunk's signature check. As with every checksum, a failure ends the body before anything is committed.

use crate::access::signing_key;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use ring::{digest, hmac};
use s3s::{S3Error, S3Result, s3_error};
use std::mem;

const LINE_BYTES_MAX: usize = 1 << 10;
const TRAILER_BYTES_MAX: usize = 16 << 10;
const TRAILERS_MAX: usize = 100;
const TRAILER_SIGNATURE: &str = "x-amz-trailer-signature";

pub(super) struct Decoder {
    phase: Phase,
    /// The incomplete line, or the trailers.
    text: Vec<u8>,
    /// `None` for unsigned chunks.
    verifier: Option<Verifier>,
}

#[derive(Clone, Copy)]
enum Phase {
    ChunkHeader,
    Data { left_bytes: usize },
    DataEnd,
    Trailers,
}

impl Decoder {
    pub fn new(verifier: Option<Verifier>) -> Decoder {
        Decoder { phase: Phase::ChunkHeader, text: Vec::new(), verifier }
    }

    /// Consumes `input` up to the end of the next piece of data. Returns `None` once `input` is empty.
    pub fn decode(&mut self, input: &mut Bytes) -> S3Result<Option<Bytes>> {
        while !input.is_empty() {
            match self.phase {
                Phase::ChunkHeader => {
                    if let Some(line) = self.read_line(input)? {
                        self.start_chunk(&line)?;
                    }
                }
                Phase::Data { left_bytes } => return self.read_data(input, left_bytes).map(Some),
                Phase::DataEnd => match self.read_line(input)?.as_deref() {
                    None => {}
                    Some("") => self.phase = Phase::ChunkHeader,
                    Some(_) => return Err(malformed("a chunk is longer than its header says")),
                },
                Phase::Trailers => self.append(&mem::take(input), TRAILER_BYTES_MAX)?,
            }
        }
        Ok(None)
    }

    /// Ends the body and returns its trailers. The caller compares the length of the data with the declared one.
    pub fn finish(self) -> S3Result<HeaderMap> {
        match self.phase {
            Phase::Trailers => parse_trailers(&self.text, self.verifier),
            Phase::ChunkHeader if self.text.is_empty() => Ok(HeaderMap::new()),
            Phase::ChunkHeader | Phase::Data { .. } | Phase::DataEnd => Err(malformed("it ends inside a chunk")),
        }
    }

    fn start_chunk(&mut self, header: &str) -> S3Result<()> {
        let (size, signature) = header.split_once(";chunk-signature=").unwrap_or((header, ""));
        let size = usize::from_str_radix(size, 16).map_err(|_| malformed("a chunk's size is not hexadecimal"))?;
        self.phase = if size == 0 { Phase::Trailers } else { Phase::Data { left_bytes: size } };
        let Some(verifier) = &mut self.verifier else { return Ok(()) };
        signature.clone_into(&mut verifier.claimed);
        if size == 0 { verifier.end_chunk() } else { Ok(()) }
    }

    fn read_data(&mut self, input: &mut Bytes, left_bytes: usize) -> S3Result<Bytes> {
        let data = input.split_to(left_bytes.min(input.len()));
        let left_bytes = left_bytes - data.len();
        self.phase = if left_bytes == 0 { Phase::DataEnd } else { Phase::Data { left_bytes } };
        if let Some(verifier) = &mut self.verifier {
            verifier.chunk.update(&data);
            if left_bytes == 0 {
                verifier.end_chunk()?;
            }
        }
        Ok(data)
    }

    /// Returns a line without its CRLF, or `None` if `input` ends first.
    fn read_line(&mut self, input: &mut Bytes) -> S3Result<Option<String>> {
        let end = input.iter().position(|byte| *byte == b'\n');
        self.append(&input.split_to(end.map_or(input.len(), |end| end + 1)), LINE_BYTES_MAX)?;
        if end.is_none() {
            return Ok(None);
        }
        let text = mem::take(&mut self.text);
        let line = text.strip_suffix(b"\r\n").ok_or_else(|| malformed("a line does not end in CRLF"))?;
        Ok(Some(String::from_utf8_lossy(line).into_owned()))
    }

    fn append(&mut self, text: &[u8], bytes_max: usize) -> S3Result<()> {
        if self.text.len() + text.len() > bytes_max {
            return Err(malformed("a chunk's header or the trailers are too long"));
        }
        self.text.extend_from_slice(text);
        Ok(())
    }
}

/// Accepts empty lines and bare line feeds, which MinIO's SDKs send.
fn parse_trailers(text: &[u8], verifier: Option<Verifier>) -> S3Result<HeaderMap> {
    let (text, mut trailers) = (String::from_utf8_lossy(text), HeaderMap::new());
    for line in text.lines().filter(|line| !line.is_empty()) {
        let trailer = line.split_once(':').filter(|_| trailers.len() < TRAILERS_MAX).and_then(|(name, value)| {
            Some((HeaderName::try_from(name).ok()?, HeaderValue::try_from(value.trim()).ok()?))
        });
        let (name, value) = trailer.ok_or_else(|| malformed("a trailer is invalid, or there are too many"))?;
        trailers.insert(name, value);
    }
    let signature = trailers.remove(TRAILER_SIGNATURE);
    if let Some(mut verifier) = verifier.filter(|_| !trailers.is_empty()) {
        let mut sorted: Vec<_> = trailers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
        sorted.sort_unstable();
        let lines = sorted.into_iter().flat_map(|(name, value)| [name.as_bytes(), b":", value, b"\n"].concat());
        verifier.claimed = signature.as_ref().and_then(|it| it.to_str().ok()).unwrap_or_default().to_owned();
        verifier.verify("TRAILER", &sha256_hex(&lines.collect::<Vec<u8>>()))?;
    }
    Ok(trailers)
}

/// Verifies the chain of signatures that starts with the request's own.
pub(super) struct Verifier {
    key: hmac::Key,
    /// The lines with the request's time and credential scope.
    context: String,
    previous: String,
    /// The signature that the client gave for the current chunk.
    claimed: String,
    chunk: digest::Context,
}

impl Verifier {
    /// Takes the Authorization and X-Amz-Date headers of a verified request. Returns `None` unless they are Version 4.
    pub fn new(authorization: &str, time: &str, secret: &str) -> Option<Verifier> {
        let field = |name: &str| authorization.split([' ', ',']).find_map(|field| field.strip_prefix(name));
        let (_, scope) = field("Credential=")?.split_once('/')?;
        Some(Verifier {
            key: signing_key(secret, scope),
            context: format!("{time}\n{scope}"),
            previous: field("Signature=")?.to_owned(),
            claimed: String::new(),
            chunk: digest::Context::new(&digest::SHA256),
        })
    }

    fn end_chunk(&mut self) -> S3Result<()> {
        let chunk = mem::replace(&mut self.chunk, digest::Context::new(&digest::SHA256)).finish();
        self.verify("PAYLOAD", &format!("{}\n{}", sha256_hex(b""), hex::encode(chunk)))
    }

    fn verify(&mut self, kind: &str, hashes: &str) -> S3Result<()> {
        let signed = format!("AWS4-HMAC-SHA256-{kind}\n{}\n{}\n{hashes}", self.context, self.previous);
        hmac::verify(&self.key, signed.as_bytes(), &hex::decode(&self.claimed).unwrap_or_default()).map_err(|_| {
            s3_error!(SignatureDoesNotMatch, "a chunk or trailer of the body does not match its signature")
        })?;
        self.previous = mem::take(&mut self.claimed);
        Ok(())
    }
}

fn sha256_hex(data: &[u8]) -> String {
    hex::encode(digest::digest(&digest::SHA256, data))
}

fn malformed(cause: &str) -> S3Error {
    s3_error!(IncompleteBody, "the aws-chunked body is malformed: {cause}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(body: &[u8], frame_bytes: usize) -> Option<(Vec<u8>, HeaderMap)> {
        let (mut decoder, mut data) = (Decoder::new(None), Vec::new());
        for mut frame in body.chunks(frame_bytes).map(Bytes::copy_from_slice) {
            while let Some(piece) = decoder.decode(&mut frame).ok()? {
                data.extend_from_slice(&piece);
            }
        }
        Some((data, decoder.finish().ok()?))
    }

    #[test]
    fn fuzz_s3_chunks() {
        let sample = b"2\r\nab\r\nA;chunk-signature=00\r\n\r\n23456789\r\n0\r\nX-Amz-Checksum-Crc32: AAAAAA==\r\n\r\n";
        let (data, trailers) = decode(sample, 1).expect("the sample is valid");
        assert_eq!(data, b"ab\r\n23456789");
        assert_eq!(trailers["x-amz-checksum-crc32"], "AAAAAA==");
        testkit::fuzz::fuzz("s3_chunks", &[sample.to_vec()], |body| {
            assert_eq!(decode(body, 3), decode(body, usize::MAX), "frame boundaries must not matter");
        });
    }
}
