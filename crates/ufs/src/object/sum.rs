//! Verifies downloaded data against the checksums in the store's responses.

use super::multipart::Receipt;
use super::transport::{CRC64, text};
use bytes::Bytes;
use futures::stream::{self, Stream, StreamExt};
use http::header::ETAG;
use http::{HeaderMap, HeaderName};
use md5::{Digest as _, Md5};
use opendal::{Buffer, Error, ErrorKind, Result};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use tokio::task::spawn_blocking;

/// S3 says with these that a tag is no MD5 sum though it looks like one.
const ENCRYPTION: HeaderName = HeaderName::from_static("x-amz-server-side-encryption");
const CUSTOMER_ENCRYPTION: HeaderName = HeaderName::from_static("x-amz-server-side-encryption-customer-algorithm");
/// What the error says that an object ends with that does not agree with its checksum, after most of it was used.
pub(super) const DAMAGED: &str = "checksum mismatch after most of the object was delivered";
/// Up to this size, an MD5 takes about as long as the switch to a blocking thread and back.
const INLINE_MD5_BYTES: usize = 64 << 10;
/// Objects that are remembered because their tags are odd.
const ODD_MAX: usize = 1_000;

/// What an answer says of an object's bytes.
pub(super) enum Sum {
    Crc64(u64),
    /// In hexadecimal digits. Perhaps: it may be a tag of another kind.
    Md5(String),
}

/// What is known of a store's tags.
#[derive(Default)]
pub(super) struct Tags {
    /// Whether those that look like MD5 sums are some here. Unset: not known yet.
    are_sums: OnceLock<bool>,
    /// What came last of objects that did not agree with theirs, by tag.
    odd: Mutex<HashMap<String, String>>,
}

impl Tags {
    /// What an answer says of its object's bytes.
    pub(super) fn sum_of(&self, headers: &HeaderMap) -> Option<Sum> {
        if let Some(crc) = text(headers, &CRC64).and_then(|crc| crc.parse().ok()) {
            return Some(Sum::Crc64(crc));
        }
        let tag = text(headers, &ETAG).filter(|_| self.are_sums.get() != Some(&false))?.trim_matches('"');
        let is_sum = looks_like_md5(tag);
        let is_sealed = headers.contains_key(&CUSTOMER_ENCRYPTION)
            || text(headers, &ENCRYPTION).is_some_and(|kind| kind.starts_with("aws:kms"));
        (is_sum && !is_sealed).then(|| Sum::Md5(tag.to_ascii_lowercase()))
    }

    /// Whether `tag` is the sum of what came.
    pub(super) fn is_sum(&self, tag: &str, came: &str) -> bool {
        if tag == came {
            let _ = self.are_sums.set(true);
        }
        tag == came
    }

    /// An object came the same twice, and `tag` is not its sum.
    pub(super) fn note_odd(&self, tag: &str) {
        if *self.are_sums.get_or_init(|| false) {
            tracing::warn!(
                tag,
                "two reads of an object agree with each other but not with its ETag; accepting the data"
            );
        } else {
            tracing::debug!(tag, "this store's ETags are not MD5 checksums; disabling ETag verification");
        }
    }

    /// Whether an object may be taken for sound of which most was used before its sum was known. What came the same twice is the object,
    /// whatever its tag is; before any tag was seen to be a sum, the first one that is none may be of another kind.
    fn passes(&self, tag: &str, came: String) -> bool {
        if self.is_sum(tag, &came) {
            return true;
        }
        let mut odd = self.odd.lock();
        if odd.len() >= ODD_MAX {
            odd.clear();
        }
        let is_same = odd.insert(tag.to_owned(), came.clone()).is_some_and(|before| before == came);
        drop(odd);
        if is_same {
            self.note_odd(tag);
        }
        is_same || self.are_sums.get() != Some(&true)
    }
}

pub(super) fn looks_like_md5(tag: &str) -> bool {
    tag.len() == 32 && tag.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// In hexadecimal digits.
pub(super) async fn md5(bytes: Buffer) -> String {
    Running::Md5(Md5::new()).with(bytes).await.digits()
}

/// Returns the ETag that S3 gives this content in a single PUT. `None` if the content cannot be read.
pub(super) async fn md5_of_stream(mut content: impl Stream<Item = std::io::Result<Bytes>> + Unpin) -> Option<String> {
    let mut running = Running::Md5(Md5::new());
    while let Some(bytes) = content.next().await {
        running = running.with(bytes.ok()?.into()).await;
    }
    Some(running.digits())
}

/// Returns the ETag that S3 gives an object made of these parts. `None` if their ETags are not MD5 sums.
pub(super) async fn multipart_tag(parts: &[Receipt]) -> Option<String> {
    let mut sums = Vec::new();
    for part in parts {
        sums.extend(u128::from_str_radix(part.tag.trim_matches('"'), 16).ok()?.to_be_bytes());
    }
    Some(format!("{}-{}", md5(sums.into()).await, parts.len()))
}

/// Of what came so far.
enum Running {
    Crc64(Box<crc_fast::Digest>),
    Md5(Md5),
}

impl Running {
    async fn with(self, bytes: Buffer) -> Running {
        match self {
            Running::Crc64(mut digest) => {
                Iterator::for_each(bytes, |bytes| digest.update(&bytes));
                Running::Crc64(digest)
            }
            Running::Md5(mut digest) => {
                let is_small = bytes.len() <= INLINE_MD5_BYTES;
                let update = move || {
                    Iterator::for_each(bytes, |bytes| digest.update(&bytes));
                    Running::Md5(digest)
                };
                // MD5 is slow enough that a large buffer would stall the runtime.
                if is_small { update() } else { spawn_blocking(update).await.expect("a sum cannot panic") }
            }
        }
    }

    fn digits(self) -> String {
        match self {
            Running::Crc64(digest) => digest.finalize().to_string(),
            Running::Md5(digest) => digest.finalize().iter().map(|byte| format!("{byte:02x}")).collect(),
        }
    }
}

/// A whole object on its way.
struct Summed<S> {
    bytes: S,
    running: Running,
    sum: Sum,
    tags: Arc<Tags>,
    /// Summed, and not given out yet.
    last: Option<Buffer>,
}

/// The `bytes` of a whole object, the last of them only if all agree with its sum.
pub(super) fn summed<S>(bytes: S, sum: Sum, tags: Arc<Tags>) -> impl Stream<Item = Result<Buffer>>
where
    S: Stream<Item = Result<Buffer>> + Unpin,
{
    let running = match sum {
        Sum::Crc64(_) => Running::Crc64(Box::new(crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc64Xz))),
        Sum::Md5(_) => Running::Md5(Md5::new()),
    };
    let summed = Summed { bytes, running, sum, tags, last: None };
    stream::try_unfold(Some(summed), async |summed| match summed {
        Some(summed) => summed.next().await,
        None => Ok(None),
    })
}

impl<S: Stream<Item = Result<Buffer>> + Unpin> Summed<S> {
    /// What comes next, and the rest.
    async fn next(mut self) -> Result<Option<(Buffer, Option<Summed<S>>)>> {
        while let Some(came) = self.bytes.next().await.transpose()? {
            self.running = self.running.with(came.clone()).await;
            if let Some(before) = self.last.replace(came) {
                return Ok(Some((before, Some(self))));
            }
        }
        let came = self.running.digits();
        let is_sound = match &self.sum {
            Sum::Crc64(crc) => crc.to_string() == came,
            Sum::Md5(tag) => self.tags.passes(tag, came),
        };
        let damaged = || Error::new(ErrorKind::Unexpected, DAMAGED);
        self.last.map(|last| if is_sound { Ok((last, None)) } else { Err(damaged()) }).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of "abc", by RFC 1321.
    const TAG: &str = "900150983cd24fb0d6963f7d28e17f72";

    #[test]
    fn a_tag_of_an_encrypted_or_composed_object_is_no_checksum() {
        let of = |tag: &str, name: HeaderName, value: &str| {
            let headers = [(ETAG, tag), (name, value)];
            let map = headers.map(|(name, value)| (name, value.parse().expect("a header value"))).into_iter().collect();
            Tags::default().sum_of(&map).is_some()
        };
        let tag = format!("\"{TAG}\"");
        assert!(of(&tag, ENCRYPTION, "AES256"));
        assert!(!of(&tag, ENCRYPTION, "aws:kms") && !of(&tag, ENCRYPTION, "aws:kms:dsse"));
        assert!(!of(&tag, CUSTOMER_ENCRYPTION, "AES256"));
        assert!(!of(&format!("\"{TAG}-2\""), ENCRYPTION, "AES256"));
    }

    /// What is given out of an object that comes in single bytes, and whether it ends well.
    async fn read(object: &'static str, sum: Sum, tags: &Arc<Tags>) -> (String, bool) {
        let bytes = stream::iter(object.split_inclusive(|_| true).map(|byte| Ok(Buffer::from(byte))));
        let mut summed = Box::pin(summed(bytes, sum, tags.clone()));
        let mut came = String::new();
        while let Some(next) = summed.next().await {
            let Ok(next) = next else { return (came, false) };
            came += std::str::from_utf8(&next.to_vec()).expect("text");
        }
        (came, true)
    }

    #[tokio::test]
    async fn a_long_object_ends_well_only_if_it_agrees_with_its_sum() {
        let (tags, md5) = (Arc::new(Tags::default()), || Sum::Md5(TAG.to_owned()));
        // The check value of CRC-64/XZ.
        let crc = || Sum::Crc64(11_051_210_869_376_104_954);
        assert_eq!(read("123456789", crc(), &tags).await, ("123456789".to_owned(), true));
        assert_eq!(read("123456780", crc(), &tags).await, ("12345678".to_owned(), false));
        assert_eq!(read("abc", md5(), &tags).await, ("abc".to_owned(), true));
        assert_eq!(read("abd", md5(), &tags).await, ("ab".to_owned(), false));
        assert_eq!(read("abe", md5(), &tags).await, ("ab".to_owned(), false));
        assert_eq!(read("abe", md5(), &tags).await, ("abe".to_owned(), true), "twice the same: it is so");
        assert_eq!(read("abd", md5(), &tags).await, ("ab".to_owned(), false));
    }

    #[tokio::test]
    async fn where_tags_are_no_sums_no_long_read_fails() {
        let (tags, md5) = (Arc::new(Tags::default()), || Sum::Md5("0123456789abcdef0123456789abcdef".to_owned()));
        for _ in 0..2 {
            assert_eq!(read("abc", md5(), &tags).await, ("abc".to_owned(), true));
        }
        let headers = [(ETAG, TAG.parse().expect("a header value"))].into_iter().collect();
        assert!(tags.sum_of(&headers).is_none(), "that is known now");
    }
}
