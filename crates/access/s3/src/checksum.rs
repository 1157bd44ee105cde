//! Computes ETags and checksums, and compares them with those that the client sent.

use crate::call::{Call, header};
use crate::object::Receipt;
use crate::{full_checksum, unsupported};
use base64::prelude::{BASE64_STANDARD, Engine};
use ring::digest;
use s3s::crypto::{Checksum as _, Md5, Sha1};
use s3s::{S3Error, S3Result, s3_error};
use serde::{Deserialize, Serialize};
use types::crc;

pub(crate) const HEADER_PREFIX: &str = "x-amz-checksum-";

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Algorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
}

impl Algorithm {
    /// The order of the checksum fields in S3's messages.
    pub const ALL: [Algorithm; 5] = [Self::Crc32, Self::Crc32c, Self::Crc64Nvme, Self::Sha1, Self::Sha256];

    pub fn name(self) -> &'static str {
        match self {
            Algorithm::Crc32 => "CRC32",
            Algorithm::Crc32c => "CRC32C",
            Algorithm::Crc64Nvme => "CRC64NVME",
            Algorithm::Sha1 => "SHA1",
            Algorithm::Sha256 => "SHA256",
        }
    }

    pub fn header(self) -> String {
        format!("{HEADER_PREFIX}{}", self.name().to_ascii_lowercase())
    }

    /// Returns the algorithm that a request names, or for which it has a header or announces a trailer.
    pub fn of_request(call: &Call) -> S3Result<Option<Algorithm>> {
        let trailer = call.header("x-amz-trailer").map(str::to_ascii_lowercase);
        let headers = call.headers.keys().map(|name| name.as_str()).chain(trailer.as_deref());
        let mut names = headers
            .filter_map(|name| name.strip_prefix(HEADER_PREFIX))
            .filter(|name| !matches!(*name, "algorithm" | "mode" | "type"))
            .chain(call.header("x-amz-checksum-algorithm"));
        let Some(name) = names.next() else { return Ok(None) };
        if names.any(|other| !other.eq_ignore_ascii_case(name)) {
            return Err(s3_error!(InvalidRequest, "a request can use only one checksum algorithm"));
        }
        let known = Algorithm::ALL.into_iter().find(|known| known.name().eq_ignore_ascii_case(name));
        known.map(Some).ok_or_else(|| unsupported::refusal(&format!("the checksum algorithm {name:?}")))
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Checksum {
    pub algorithm: Algorithm,
    /// The value in Base64. A checksum of part checksums ends in `-` and the number of parts.
    pub value: String,
}

impl Checksum {
    pub fn kind(&self) -> &'static str {
        if self.value.contains('-') { "COMPOSITE" } else { "FULL_OBJECT" }
    }

    /// Spreads a checksum over a message's fields, in the order of [`Algorithm::ALL`].
    pub fn fields(checksum: Option<&Checksum>) -> [Option<String>; 5] {
        Algorithm::ALL.map(|algorithm| checksum.filter(|it| it.algorithm == algorithm).map(|it| it.value.clone()))
    }

    /// Compares with the request's header and trailer. Clients may omit the number of parts.
    pub fn verify(&self, call: &Call) -> S3Result<()> {
        let name = self.algorithm.header();
        let trailers = call.trailers.as_ref().and_then(|trailers| trailers.take()).unwrap_or_default();
        if call.headers.contains_key("x-amz-trailer") && !trailers.contains_key(&name) {
            return Err(s3_error!(IncompleteBody, "the body lacks the announced trailer {name}"));
        }
        let mut expected = call.header(&name).into_iter().chain(header(&trailers, &name));
        let matches = |expected| expected == self.value || Some(expected) == self.value.split('-').next();
        if expected.all(matches) { Ok(()) } else { Err(mismatch(&name)) }
    }
}

/// Sets the checksum fields of an S3 message. The messages share field names, but no trait.
macro_rules! with_checksum {
    ($checksum:expr, $message:expr) => {{
        let mut it = $message;
        [it.checksum_crc32, it.checksum_crc32c, it.checksum_crc64nvme, it.checksum_sha1, it.checksum_sha256] =
            $crate::checksum::Checksum::fields($checksum.as_ref());
        it
    }};
}
pub(crate) use with_checksum;

/// Computes at most one checksum.
pub(crate) struct Hasher {
    algorithm: Option<Algorithm>,
    state: Option<State>,
}

enum State {
    Crc { digest: Box<crc::Digest>, bytes: usize },
    Sha1(Box<Sha1>),
    Sha256(Box<digest::Context>),
}

impl Hasher {
    pub fn new(algorithm: Option<Algorithm>) -> Hasher {
        let state = algorithm.map(|algorithm| match full_checksum::crc_of(algorithm) {
            Some((kind, bytes)) => State::Crc { digest: Box::new(crc::digest(kind)), bytes },
            None if algorithm == Algorithm::Sha1 => State::Sha1(Box::default()),
            None => State::Sha256(Box::new(digest::Context::new(&digest::SHA256))),
        });
        Hasher { algorithm, state }
    }

    pub fn update(&mut self, data: &[u8]) {
        match &mut self.state {
            Some(State::Crc { digest, .. }) => digest.update(data),
            Some(State::Sha1(digest)) => digest.update(data),
            Some(State::Sha256(digest)) => digest.update(data),
            None => {}
        }
    }

    pub fn finish(self) -> Option<Checksum> {
        let value = match self.state? {
            State::Crc { digest, bytes } => BASE64_STANDARD.encode(&digest.finalize().to_be_bytes()[8 - bytes..]),
            State::Sha1(digest) => BASE64_STANDARD.encode(digest.finalize()),
            State::Sha256(digest) => BASE64_STANDARD.encode(digest.finish()),
        };
        Some(Checksum { algorithm: self.algorithm?, value })
    }
}

/// Computes the ETag and the checksum of a body.
pub(crate) struct Digests {
    /// `None` if the under store computes it.
    md5: Option<Md5>,
    expected_md5: Option<Vec<u8>>,
    checksum: Hasher,
}

impl Digests {
    /// - `required`: the algorithm of the multipart upload to which the body belongs.
    pub fn new(call: &Call, required: Option<Algorithm>) -> S3Result<Digests> {
        let decode = |text| {
            let md5 = BASE64_STANDARD.decode(text).ok().filter(|md5| md5.len() == 16);
            md5.ok_or_else(|| s3_error!(InvalidDigest, "Content-MD5 must be 16 bytes in Base64"))
        };
        let expected_md5 = call.header("content-md5").map(decode).transpose()?;
        Ok(Digests { md5: Some(Md5::new()), expected_md5, checksum: Hasher::new(choose_algorithm(call, required)?) })
    }

    /// Leaves the receipt's ETag empty, unless the request has an MD5 to verify. Returns whether it does so.
    pub fn omit_md5(&mut self) -> bool {
        self.md5.take_if(|_| self.expected_md5.is_none()).is_some()
    }

    pub fn update(&mut self, data: &[u8]) {
        if let Some(md5) = &mut self.md5 {
            md5.update(data);
        }
        self.checksum.update(data);
    }

    /// Errors: `BadDigest` if the request states a different MD5 or checksum.
    pub fn finish(self, call: &Call) -> S3Result<Receipt> {
        let md5 = self.md5.map(|md5| md5.finalize().to_vec()).unwrap_or_default();
        let checksum = self.checksum.finish();
        if self.expected_md5.is_some_and(|expected| expected != md5) {
            return Err(mismatch("Content-MD5"));
        }
        checksum.iter().try_for_each(|checksum| checksum.verify(call))?;
        Ok(Receipt { etag: hex::encode(md5), checksum, upload: None, layout: None })
    }
}

/// Returns the request's algorithm, which must agree with the one `required` by its multipart upload.
pub(crate) fn choose_algorithm(call: &Call, required: Option<Algorithm>) -> S3Result<Option<Algorithm>> {
    match (Algorithm::of_request(call)?, required) {
        (Some(sent), Some(required)) if sent != required => {
            Err(s3_error!(InvalidRequest, "the upload uses {} checksums, not {}", required.name(), sent.name()))
        }
        (sent, required) => Ok(sent.or(required)),
    }
}

/// Verifies the checksums of an XML body, which `s3s` has already parsed.
pub(crate) fn verify_xml(call: &Call) -> S3Result<()> {
    let mut digests = Digests::new(call, None)?;
    call.exchange.take_buffered().iter().for_each(|frame| digests.update(frame));
    digests.finish(call).map(drop)
}

pub(crate) fn md5_hex(data: &[u8]) -> String {
    hex::encode(Md5::checksum(data))
}

fn mismatch(header: &str) -> S3Error {
    s3_error!(BadDigest, "the received data does not match {header}; nothing was changed")
}
