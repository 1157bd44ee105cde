//! Reads a range of an object.

use super::headers::from_response;
use super::network::Body;
use super::part::to_u64;
use super::transport::{content_length, crc64_of, text};
use super::{Bucket, header_tag};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::range_checksums::ObjectChecksum;
use crate::store::ReadStream;
use futures::stream::{self, StreamExt, TryStreamExt};
use http::header::{CONTENT_RANGE, IF_MATCH, RANGE};
use http::{HeaderMap, Method, Response, StatusCode};
use std::ops::Range;
use std::sync::Arc;
use types::Fingerprint;

pub(super) async fn open(
    bucket: &Arc<Bucket>,
    key: &Key,
    range: Range<u64>,
    condition: Option<&Fingerprint>,
) -> Result<ReadStream, UfsError> {
    if range.is_empty() {
        return Ok(ReadStream { fingerprint: None, headers: None, checksum: None, body: stream::empty().boxed() });
    }
    let (parts, body) = get(bucket, key, &range, condition).await?.into_parts();
    let length = object_length(&parts.headers);
    // The condition cannot always be sent, so verify the version in the response itself.
    let fingerprint = bucket.version_in_response(key, length.unwrap_or(0), &parts.headers).fingerprint;
    if let Some(condition) = condition.filter(|condition| fingerprint.as_ref() != Some(condition)) {
        return Err(bucket.changed_error(Verb::Read, key, condition, fingerprint.as_ref()));
    }
    // A response gives only the number of tags.
    let headers = (!bucket.has_tags(&parts.headers)).then(|| from_response(&parts.headers, bucket.provider));
    let checksum = length.zip(crc64_of(&parts.headers)).map(|(length, crc64)| ObjectChecksum { length, crc64 });
    let bucket = bucket.clone();
    let key = key.clone();
    let to_error = move |failure| bucket.transport_error(Verb::Read, &key, failure);
    let body = with_length(body, range.end - range.start).map_err(to_error).boxed();
    Ok(ReadStream { fingerprint, headers, checksum, body })
}

/// Sends the GET for a non-empty range, and returns a successful response.
pub(super) async fn get(
    bucket: &Bucket,
    key: &Key,
    range: &Range<u64>,
    condition: Option<&Fingerprint>,
) -> Result<Response<Body>, UfsError> {
    let mut call = bucket.call(Verb::Read, Method::GET, key).headers(&bucket.options.customer_key);
    call = call.header(RANGE, format!("bytes={}-{}", range.start, range.end - 1));
    if let Some(tag) = condition.and_then(header_tag) {
        call = call.header(IF_MATCH, tag);
    }
    let response = call.open().await?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let error = call.receive(response).await.expect_err("the status is no success");
    if status == StatusCode::RANGE_NOT_SATISFIABLE {
        // Some stores check the range before the condition.
        if condition.is_some() {
            Box::pin(bucket.head_expecting(Verb::Read, key, condition)).await?;
        }
        return Err(call.error(Failure::Short { expected_bytes: range.end - range.start, got_bytes: 0 }));
    }
    let refused = condition.filter(|_| error.is_changed());
    Err(refused.map_or(error, |condition| bucket.changed_error(Verb::Read, key, condition, None)))
}

/// Returns the length of the whole object from the response to a GET.
pub(super) fn object_length(headers: &HeaderMap) -> Option<u64> {
    let Some(range) = text(headers, &CONTENT_RANGE) else { return content_length(headers) };
    range.rsplit_once('/')?.1.parse().ok()
}

/// Makes `body` fail unless it has exactly `expected_bytes`.
fn with_length(body: Body, expected_bytes: u64) -> Body {
    let next = move |(mut body, got_bytes): (Body, u64)| async move {
        if got_bytes == expected_bytes {
            return Ok(None);
        }
        let bytes = body.try_next().await?.ok_or(Failure::Short { expected_bytes, got_bytes })?;
        let got_bytes = got_bytes + to_u64(bytes.len());
        if got_bytes > expected_bytes {
            let words = format!("it sent more than the {expected_bytes} bytes requested");
            return Err(Failure::Contradiction { words });
        }
        Ok(Some((bytes, (body, got_bytes))))
    };
    stream::try_unfold((body, 0), next).boxed()
}
