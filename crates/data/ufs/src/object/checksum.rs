//! Verifies downloaded data against the checksums in the store's responses.

use super::multipart::Receipt;
use super::network::{Body, Chunks};
use super::transport::{crc64_of, text};
use crate::error::Failure;
use bytes::Bytes;
use futures::stream::{self, Stream, StreamExt};
use http::header::ETAG;
use http::{HeaderMap, HeaderName};
use md5::{Digest as _, Md5};
use parking_lot::Mutex;
use reqsign_core::hash::base64_encode;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use tokio::task::{spawn_blocking, yield_now};

/// These S3 headers can indicate that an ETag is not an MD5 checksum, even though it looks like one.
const ENCRYPTION: HeaderName = HeaderName::from_static("x-amz-server-side-encryption");
const CUSTOMER_ENCRYPTION: HeaderName = HeaderName::from_static("x-amz-server-side-encryption-customer-algorithm");
/// Up to this size, an MD5 takes about as long as the switch to a blocking thread and back.
const INLINE_MD5_BYTES: usize = 64 << 10;
/// Maximum number of ETag mismatches that are remembered.
const MISMATCHES_MAX: usize = 1_000;

/// The checksum that a response reports for the whole object.
pub(super) enum Checksum {
    Crc64(u64),
    /// An ETag, in hexadecimal, that looks like an MD5 checksum but may be something else.
    Md5(String),
}

/// A small object that was hashed as it arrived.
pub(super) struct Received {
    pub chunks: Chunks,
    /// The object's CRC-64 in decimal, or its MD5 in hexadecimal.
    pub digest: String,
}

/// Learns whether a store's ETags are MD5 checksums.
#[derive(Default)]
pub(super) struct EtagTracker {
    /// Whether the ETags that look like MD5 checksums really are. Unset until this is known.
    are_md5: OnceLock<bool>,
    /// Maps each mismatching ETag to the MD5 of the most recently received content.
    mismatches: Mutex<HashMap<String, String>>,
}

impl EtagTracker {
    /// Returns the checksum that a response reports for its object, if there is a usable one.
    pub(super) fn checksum_of(&self, headers: &HeaderMap) -> Option<Checksum> {
        if let Some(crc) = crc64_of(headers) {
            return Some(Checksum::Crc64(crc));
        }
        let tag = text(headers, &ETAG).filter(|_| self.are_md5.get() != Some(&false))?.trim_matches('"');
        let is_md5 = looks_like_md5(tag);
        let is_encrypted = headers.contains_key(&CUSTOMER_ENCRYPTION)
            || headers.contains_key("x-goog-encryption-kms-key-name")
            || text(headers, &ENCRYPTION).is_some_and(|kind| kind.starts_with("aws:kms"));
        (is_md5 && !is_encrypted).then(|| Checksum::Md5(tag.to_ascii_lowercase()))
    }

    /// Returns whether `tag` equals the MD5 of the received data. A match proves that the store's ETags are MD5
    /// checksums.
    pub(super) fn check_md5(&self, tag: &str, actual_md5: &str) -> bool {
        if tag == actual_md5 {
            let _ = self.are_md5.set(true);
        }
        tag == actual_md5
    }

    /// Records that two reads of an object agree with each other but not with `tag`. Disables ETag verification unless
    /// an ETag has matched before.
    pub(super) fn record_non_md5_tag(&self, tag: &str) {
        if *self.are_md5.get_or_init(|| false) {
            tracing::warn!(
                tag,
                "two reads of an object agree with each other but not with its ETag; accepting the data"
            );
        } else {
            tracing::debug!(tag, "this store's ETags are not MD5 checksums; disabling ETag verification");
        }
    }

    /// Returns whether to accept an object that was verified while streaming. A mismatch is accepted if the previous
    /// mismatching read had the same content, because the ETag is then not its MD5. It is also accepted while no ETag
    /// of this store has matched yet, because the store may use another kind of ETag.
    fn accepts_streamed(&self, tag: &str, actual_md5: String) -> bool {
        if self.check_md5(tag, &actual_md5) {
            return true;
        }
        let mut mismatches = self.mismatches.lock();
        if mismatches.len() >= MISMATCHES_MAX {
            mismatches.clear();
        }
        let is_same =
            mismatches.insert(tag.to_owned(), actual_md5.clone()).is_some_and(|previous| previous == actual_md5);
        drop(mismatches);
        if is_same {
            self.record_non_md5_tag(tag);
        }
        is_same || self.are_md5.get() != Some(&true)
    }
}

pub(super) fn looks_like_md5(tag: &str) -> bool {
    tag.len() == 32 && tag.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the MD5 of `bytes` in base 64.
pub(super) fn content_md5(bytes: &[u8]) -> String {
    base64_encode(&Md5::digest(bytes))
}

/// Returns the MD5 of `bytes` in hexadecimal.
pub(super) async fn md5(bytes: Bytes) -> String {
    Hasher::Md5(Md5::new()).update(bytes).await.finish()
}

/// Returns the ETag that S3 gives this content in a single PUT. `None` if the content cannot be read.
pub(super) async fn md5_of_stream(mut content: impl Stream<Item = std::io::Result<Bytes>> + Unpin) -> Option<String> {
    let mut hasher = Hasher::Md5(Md5::new());
    while let Some(bytes) = content.next().await {
        hasher = hasher.update(bytes.ok()?).await;
    }
    Some(hasher.finish())
}

/// Returns the ETag that S3 gives an object made of these parts. `None` if their ETags are not MD5 sums.
pub(super) async fn multipart_tag(parts: &[Receipt]) -> Option<String> {
    let mut digests = Vec::new();
    for part in parts {
        digests.extend(u128::from_str_radix(part.tag.trim_matches('"'), 16).ok()?.to_be_bytes());
    }
    Some(format!("{}-{}", md5(digests.into()).await, parts.len()))
}

/// An incremental checksum of the data received so far.
enum Hasher {
    Crc64(Box<crc_fast::Digest>),
    Md5(Md5),
}

impl Hasher {
    fn for_checksum(checksum: &Checksum) -> Hasher {
        match checksum {
            Checksum::Crc64(_) => Hasher::Crc64(Box::new(types::crc::digest(crc_fast::CrcAlgorithm::Crc64Xz))),
            Checksum::Md5(_) => Hasher::Md5(Md5::new()),
        }
    }

    async fn update(self, bytes: Bytes) -> Hasher {
        match self {
            Hasher::Crc64(mut digest) => {
                digest.update(&bytes);
                Hasher::Crc64(digest)
            }
            Hasher::Md5(mut digest) => {
                let is_small = bytes.len() <= INLINE_MD5_BYTES;
                let update = move || {
                    digest.update(&bytes);
                    Hasher::Md5(digest)
                };
                // MD5 is slow enough that a large buffer would stall the runtime.
                if is_small { update() } else { spawn_blocking(update).await.expect("hashing does not panic") }
            }
        }
    }

    fn finish(self) -> String {
        match self {
            Hasher::Crc64(digest) => digest.finalize().to_string(),
            Hasher::Md5(digest) => digest.finalize().iter().map(|byte| format!("{byte:02x}")).collect(),
        }
    }
}

/// Receives an object of at most `bytes_max`, and computes the same kind of digest as `checksum`.
///
/// Each chunk is hashed while the next one travels. Short steps keep that on this thread without stalling the runtime.
pub(super) async fn receive_hashed(mut body: Body, checksum: &Checksum, bytes_max: u64) -> Result<Received, Failure> {
    let mut hasher = Hasher::for_checksum(checksum);
    let mut chunks = Chunks::new();
    let mut received_bytes = 0;
    while let Some(chunk) = body.next().await.transpose()? {
        received_bytes += chunk.len() as u64;
        if received_bytes > bytes_max {
            let words = format!("invalid response: it exceeds {bytes_max} bytes; check the endpoint and any proxy");
            return Err(Failure::Unreachable { words });
        }
        for (index, step) in chunk.chunks(INLINE_MD5_BYTES).enumerate() {
            if index > 0 {
                yield_now().await;
            }
            hasher = hasher.update(chunk.slice_ref(step)).await;
        }
        chunks.push(chunk);
    }
    Ok(Received { chunks, digest: hasher.finish() })
}

/// The state of a stream that verifies a whole object.
struct VerifyingStream {
    bytes: Body,
    hasher: Hasher,
    checksum: Checksum,
    etags: Arc<EtagTracker>,
    /// The latest chunk, which is already hashed but not yet delivered.
    withheld: Option<Bytes>,
}

/// Passes the `bytes` of a whole object through, but delivers the last chunk only if the object matches `checksum`.
pub(super) fn verify_stream(bytes: Body, checksum: Checksum, etags: Arc<EtagTracker>) -> Body {
    let hasher = Hasher::for_checksum(&checksum);
    let state = VerifyingStream { bytes, hasher, checksum, etags, withheld: None };
    stream::try_unfold(Some(state), async |state| match state {
        Some(state) => state.next().await,
        None => Ok(None),
    })
    .boxed()
}

impl VerifyingStream {
    /// Returns the next chunk and the remaining stream.
    async fn next(mut self) -> Result<Option<(Bytes, Option<VerifyingStream>)>, Failure> {
        while let Some(received) = self.bytes.next().await.transpose()? {
            self.hasher = self.hasher.update(received.clone()).await;
            if let Some(previous) = self.withheld.replace(received) {
                return Ok(Some((previous, Some(self))));
            }
        }
        let received = self.hasher.finish();
        let is_intact = match &self.checksum {
            Checksum::Crc64(crc) => crc.to_string() == received,
            Checksum::Md5(tag) => self.etags.accepts_streamed(tag, received),
        };
        self.withheld.map(|withheld| if is_intact { Ok((withheld, None)) } else { Err(Failure::Damaged) }).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The MD5 of "abc", from RFC 1321.
    const TAG: &str = "900150983cd24fb0d6963f7d28e17f72";

    #[test]
    fn etag_of_an_encrypted_or_multipart_object_is_not_a_checksum() {
        let has_checksum = |tag: &str, name: HeaderName, value: &str| {
            let headers = [(ETAG, tag), (name, value)];
            let map = headers.map(|(name, value)| (name, value.parse().expect("a header value"))).into_iter().collect();
            EtagTracker::default().checksum_of(&map).is_some()
        };
        let tag = format!("\"{TAG}\"");
        assert!(has_checksum(&tag, ENCRYPTION, "AES256"));
        assert!(!has_checksum(&tag, ENCRYPTION, "aws:kms") && !has_checksum(&tag, ENCRYPTION, "aws:kms:dsse"));
        assert!(!has_checksum(&tag, CUSTOMER_ENCRYPTION, "AES256"));
        assert!(!has_checksum(&format!("\"{TAG}-2\""), ENCRYPTION, "AES256"));
    }

    /// Streams an object byte by byte. Returns the delivered data, and whether the stream ended without an error.
    async fn read(object: &'static str, checksum: Checksum, etags: &Arc<EtagTracker>) -> (String, bool) {
        let bytes = stream::iter(object.split_inclusive(|_| true).map(|byte| Ok(Bytes::from(byte))));
        let mut verified = verify_stream(bytes.boxed(), checksum, etags.clone());
        let mut delivered = String::new();
        while let Some(next) = verified.next().await {
            let Ok(next) = next else { return (delivered, false) };
            delivered += std::str::from_utf8(&next).expect("text");
        }
        (delivered, true)
    }

    #[tokio::test]
    async fn streamed_object_completes_only_if_its_checksum_matches() {
        let (etags, md5) = (Arc::new(EtagTracker::default()), || Checksum::Md5(TAG.to_owned()));
        // The check value of CRC-64/XZ.
        let crc = || Checksum::Crc64(11_051_210_869_376_104_954);
        assert_eq!(read("123456789", crc(), &etags).await, ("123456789".to_owned(), true));
        assert_eq!(read("123456780", crc(), &etags).await, ("12345678".to_owned(), false));
        assert_eq!(read("abc", md5(), &etags).await, ("abc".to_owned(), true));
        assert_eq!(read("abd", md5(), &etags).await, ("ab".to_owned(), false));
        assert_eq!(read("abe", md5(), &etags).await, ("ab".to_owned(), false));
        assert_eq!(read("abe", md5(), &etags).await, ("abe".to_owned(), true), "two identical reads are accepted");
        assert_eq!(read("abd", md5(), &etags).await, ("ab".to_owned(), false));
    }

    #[test]
    fn a_small_object_is_hashed_without_a_blocking_thread_and_is_not_joined() {
        let started_thread = Arc::new(OnceLock::new());
        let on_start = started_thread.clone();
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.on_thread_start(move || *on_start.get_or_init(|| ())).build().expect("a runtime");
        let object: Bytes = (0..=250).cycle().take(300_000).collect();
        let chunks = vec![object.slice(..1), object.slice(1..200_000), object.slice(200_000..)];
        let receive = |checksum: Checksum, bytes_max| {
            runtime.block_on(receive_hashed(stream::iter(chunks.clone()).map(Ok).boxed(), &checksum, bytes_max))
        };
        let by_md5 = receive(Checksum::Md5(String::new()), 300_000).expect("the object is within the limit");
        assert_eq!(by_md5.digest, Hasher::Md5(Md5::new_with_prefix(&object)).finish());
        assert!(by_md5.chunks == chunks);
        let by_crc = receive(Checksum::Crc64(0), 300_000).expect("the object is within the limit");
        assert_eq!(by_crc.digest, crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Xz, &object).to_string());
        assert!(receive(Checksum::Crc64(0), 299_999).is_err());
        assert!(started_thread.get().is_none());
    }

    #[tokio::test]
    async fn streamed_reads_succeed_if_etags_are_not_md5() {
        let (etags, md5) =
            (Arc::new(EtagTracker::default()), || Checksum::Md5("0123456789abcdef0123456789abcdef".to_owned()));
        for _ in 0..2 {
            assert_eq!(read("abc", md5(), &etags).await, ("abc".to_owned(), true));
        }
        let headers = [(ETAG, TAG.parse().expect("a header value"))].into_iter().collect();
        assert!(etags.checksum_of(&headers).is_none(), "ETag verification is now disabled");
    }
}
