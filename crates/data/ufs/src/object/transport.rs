//! Validates read responses: the range must be the one requested, and a whole object must match its checksum.

use super::checksum::{Checksum, EtagTracker, Received, receive_hashed, verify_stream};
use super::network::{Body, Chunks, Transport, buffer};
use crate::error::Failure;
use async_trait::async_trait;
use futures::stream::{self, StreamExt};
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, RANGE};
use http::uri::Scheme;
use http::{HeaderMap, HeaderName, Request, Response, StatusCode};
use std::sync::Arc;

/// The CRC-64/XZ of the whole object, in decimal. COS and OSS include it in every response about an object, even over
/// the S3 protocol.
const CRC64_HEADERS: [&str; 2] = ["x-cos-hash-crc64ecma", "x-oss-hash-crc64ecma"];
/// A whole object up to this size is buffered and verified before any of it is delivered. A larger one is hashed as it
/// streams, and its last chunk is withheld until the checksum matches.
const BUFFERED_BYTES_MAX: u64 = 1 << 20;

/// A transport that rejects responses with the wrong range or checksum.
pub(super) struct ValidatingTransport<T> {
    inner: T,
    etags: Arc<EtagTracker>,
}

impl<T> ValidatingTransport<T> {
    pub fn new(inner: T) -> ValidatingTransport<T> {
        ValidatingTransport { inner, etags: Arc::default() }
    }
}

impl<T: Transport> ValidatingTransport<T> {
    /// Buffers the response, and returns it if it matches `checksum`. `repeat_request` fetches the same bytes again.
    async fn verify_buffered(
        &self,
        response: Response<Body>,
        checksum: Checksum,
        repeat_request: Request<Chunks>,
    ) -> Result<Response<Body>, Failure> {
        let (parts, body) = response.into_parts();
        let object = receive_hashed(body, &checksum, BUFFERED_BYTES_MAX).await?;
        let is_intact = match checksum {
            Checksum::Crc64(crc) => crc.to_string() == object.digest,
            Checksum::Md5(tag) => self.matches_etag(&object, &tag, repeat_request).await?,
        };
        if !is_intact {
            let message = "the object does not match its checksum: it was corrupted in transit";
            return Err(Failure::Unreachable { words: message.to_owned() });
        }
        Ok(Response::from_parts(parts, stream::iter(object.chunks).map(Ok).boxed()))
    }

    /// Returns whether `object` is the content that `tag` identifies. If the MD5 differs, fetches the object again. An
    /// ETag that is not an MD5 yields the same bytes twice, whereas corruption in transit does not.
    async fn matches_etag(
        &self,
        object: &Received,
        tag: &str,
        repeat_request: Request<Chunks>,
    ) -> Result<bool, Failure> {
        if self.etags.check_md5(tag, &object.digest) {
            return Ok(true);
        }
        let second = buffer(self.inner.fetch(repeat_request).await?).await?;
        let is_same = second.status().is_success() && *second.body() == object.chunks.concat();
        if is_same {
            self.etags.record_non_md5_tag(tag);
        }
        Ok(is_same)
    }
}

#[async_trait]
impl<T: Transport> Transport for ValidatingTransport<T> {
    async fn fetch(&self, request: Request<Chunks>) -> Result<Response<Body>, Failure> {
        let requested_range = text(request.headers(), &RANGE).and_then(|range| bounds(range.strip_prefix("bytes=")?));
        let is_tls = request.uri().scheme() == Some(&Scheme::HTTPS);
        let repeat_request =
            requested_range.filter(|(start, end)| *start == 0 && *end < BUFFERED_BYTES_MAX).map(|_| request.clone());
        let response = self.inner.fetch(request).await?;
        let Some((start, end)) = requested_range.filter(|_| response.status().is_success()) else {
            return Ok(response);
        };
        check_range(start, end, response.status(), response.headers())?;
        let is_whole_object = is_whole_object(response.status(), response.headers());
        match (self.etags.checksum_of(response.headers()).filter(|_| is_whole_object), repeat_request) {
            (Some(checksum), Some(repeat_request)) => self.verify_buffered(response, checksum, repeat_request).await,
            // Skip the MD5, which costs more than TLS. TLS already verifies all received data.
            (Some(Checksum::Md5(_)), None) if is_tls => Ok(response),
            (Some(checksum), None) => Ok(response.map(|body| verify_stream(body, checksum, self.etags.clone()))),
            (None, _) => Ok(response),
        }
    }
}

/// Returns whether a response to a range request contains the entire object.
fn is_whole_object(status: StatusCode, headers: &HeaderMap) -> bool {
    let is_whole = |range: &str| {
        let (range, length) = range.strip_prefix("bytes ")?.split_once('/')?;
        let length = length.parse::<u64>().ok()?;
        let (start, end) = bounds(range)?;
        Some(start == 0 && end + 1 == length)
    };
    status != StatusCode::PARTIAL_CONTENT || text(headers, &CONTENT_RANGE).and_then(is_whole) == Some(true)
}

fn check_range(start: u64, end: u64, status: StatusCode, headers: &HeaderMap) -> Result<(), Failure> {
    let refuse = |found: String| {
        Err(Failure::Unreachable { words: format!("requested bytes {start}-{end} but received {found}") })
    };
    if status != StatusCode::PARTIAL_CONTENT {
        // If the range covers the whole object, a full response has the same bytes.
        let is_whole = start == 0 && content_length(headers) == Some(end + 1);
        return if is_whole { Ok(()) } else { refuse(format!("the whole object (status {})", status.as_u16())) };
    }
    let range = text(headers, &CONTENT_RANGE).unwrap_or("");
    match range.strip_prefix("bytes ").and_then(|range| bounds(range.split('/').next()?)) {
        Some((from, to)) if from == start && to <= end => Ok(()),
        Some(_) | None => refuse(format!("{range:?}")),
    }
}

fn bounds(text: &str) -> Option<(u64, u64)> {
    let (start, end) = text.split_once('-')?;
    Some((start.parse().ok()?, end.parse().ok()?))
}

pub(super) fn crc64_of(headers: &HeaderMap) -> Option<u64> {
    CRC64_HEADERS.into_iter().find_map(|name| headers.get(name))?.to_str().ok()?.parse().ok()
}

/// Returns the CRC32C, in base 64, with which S3 or GCS acknowledges an upload.
pub(super) fn crc32c_of(headers: &HeaderMap) -> Option<&str> {
    if let Some(crc) = headers.get("x-amz-checksum-crc32c") {
        return crc.to_str().ok();
    }
    let hashes = headers.get_all("x-goog-hash").into_iter().filter_map(|value| value.to_str().ok());
    hashes.flat_map(|list| list.split(',')).find_map(|hash| hash.trim().strip_prefix("crc32c="))
}

pub(super) fn content_length(headers: &HeaderMap) -> Option<u64> {
    text(headers, &CONTENT_LENGTH)?.parse().ok()
}

pub(super) fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::network::body_of;
    use bytes::Bytes;
    use http::header::ETAG;
    use parking_lot::Mutex;

    fn check(status: StatusCode, headers: &[(HeaderName, &str)]) -> bool {
        let map = headers.iter().map(|(name, value)| (name.clone(), value.parse().expect("a header value"))).collect();
        check_range(10, 19, status, &map).is_ok()
    }

    /// A mock transport that responds to each request with its next body, as a whole-object range.
    struct MockTransport {
        tag: &'static str,
        bodies: Mutex<Vec<Bytes>>,
    }

    impl MockTransport {
        fn new(tag: &'static str, bodies: &[&'static [u8]]) -> MockTransport {
            MockTransport { tag, bodies: Mutex::new(bodies.iter().copied().map(Bytes::from_static).collect()) }
        }
    }

    #[async_trait]
    impl Transport for MockTransport {
        async fn fetch(&self, _: Request<Chunks>) -> Result<Response<Body>, Failure> {
            let body = self.bodies.lock().remove(0);
            let (end, size) = (body.len() - 1, body.len());
            let response = Response::builder().status(StatusCode::PARTIAL_CONTENT).header(ETAG, self.tag);
            let response = response.header(CONTENT_RANGE, format!("bytes 0-{end}/{size}"));
            Ok(response.body(body_of(body)).expect("valid headers"))
        }
    }

    async fn read(transport: &ValidatingTransport<MockTransport>) -> Result<Bytes, Failure> {
        read_from("http://store/o", transport).await
    }

    async fn read_from(uri: &str, transport: &ValidatingTransport<MockTransport>) -> Result<Bytes, Failure> {
        let end = transport.inner.bodies.lock()[0].len() - 1;
        let request = Request::get(uri).header(RANGE, format!("bytes=0-{end}")).body(Chunks::new());
        Ok(buffer(transport.fetch(request.expect("a request")).await?).await?.into_body())
    }

    #[tokio::test]
    async fn md5_etag_detects_corruption() {
        let tag = "\"900150983cd24fb0d6963f7d28e17f72\""; // the MD5 of "abc", from RFC 1321
        let transport = ValidatingTransport::new(MockTransport::new(tag, &[b"abc", b"abd", b"abc", b"abc"]));
        assert_eq!(read(&transport).await.expect("the body is intact"), "abc");
        assert!(matches!(read(&transport).await, Err(Failure::Unreachable { .. })));
        assert_eq!(read(&transport).await.expect("the body is intact again"), "abc");
    }

    #[tokio::test]
    async fn non_md5_etags_cost_one_extra_request_and_fail_no_read() {
        let tag = "\"0123456789abcdef0123456789abcdef\"";
        let transport = ValidatingTransport::new(MockTransport::new(tag, &[b"abc", b"abc", b"abd", b"abe"]));
        for expected in ["abc", "abd", "abe"] {
            assert_eq!(read(&transport).await.expect("the body is intact"), expected);
        }
    }

    #[tokio::test]
    async fn large_object_is_verified_by_md5_only_without_tls() {
        let transport = ValidatingTransport::new(MockTransport::new("\"900150983cd24fb0d6963f7d28e17f72\"", &[b"abc"]));
        assert_eq!(read(&transport).await.expect("the body is intact"), "abc");
        let long = Bytes::from(vec![0; 2 << 20]);
        *transport.inner.bodies.lock() = vec![long.clone(), long.clone()];
        assert_eq!(read_from("https://store/o", &transport).await.expect("the MD5 is not checked over TLS"), long);
        assert_eq!(read(&transport).await, Err(Failure::Damaged));
    }

    #[test]
    fn checksum_applies_only_to_whole_objects() {
        let is_whole = |status, range: &str| {
            let map = [(CONTENT_RANGE, range.parse().expect("a header value"))].into_iter().collect();
            is_whole_object(status, &map)
        };
        let part = StatusCode::PARTIAL_CONTENT;
        assert!(is_whole(part, "bytes 0-8/9") && is_whole(StatusCode::OK, ""));
        assert!(!is_whole(part, "bytes 0-7/9") && !is_whole(part, "bytes 1-8/9") && !is_whole(part, "bytes 0-8/*"));
        // The check value of CRC-64/XZ, which COS's documentation also gives.
        assert_eq!(crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Xz, b"123456789"), 11_051_210_869_376_104_954);
    }

    #[test]
    fn only_the_requested_range_is_accepted() {
        let partial = StatusCode::PARTIAL_CONTENT;
        assert!(check(partial, &[(CONTENT_RANGE, "bytes 10-19/100")]));
        assert!(check(partial, &[(CONTENT_RANGE, "bytes 10-14/15")]), "a short range is detected later, while reading");
        assert!(!check(partial, &[(CONTENT_RANGE, "bytes 0-9/100")]));
        assert!(!check(partial, &[(CONTENT_RANGE, "bytes 10-29/100")]));
        assert!(!check(partial, &[]));
        assert!(!check(StatusCode::OK, &[(CONTENT_LENGTH, "100")]));
    }
}
