//! Receives a response into memory, up to a bound. A store that misunderstands a request may send a whole object.

use super::network::Body;
use super::part::to_u64;
use super::transport::content_length;
use crate::error::Failure;
use bytes::Bytes;
use futures::TryStreamExt;
use http::Response;

/// The largest responses are listings. This is ten times a page of the longest keys, for a store that sends more keys
/// than it was asked for.
const BODY_BYTES_MAX: u64 = 64 << 20;

/// Receives the whole body of a response.
pub(super) async fn buffer(response: Response<Body>) -> Result<Response<Bytes>, Failure> {
    buffer_within(response, BODY_BYTES_MAX).await?.ok_or_else(|| Failure::Unreachable {
        words: format!("invalid response: it exceeds {BODY_BYTES_MAX} bytes; check the endpoint and any proxy"),
    })
}

/// Like [`buffer`], but returns `None` as soon as the body turns out to exceed `bytes_max`.
pub(super) async fn buffer_within(
    response: Response<Body>,
    bytes_max: u64,
) -> Result<Option<Response<Bytes>>, Failure> {
    let (parts, mut body) = response.into_parts();
    let announced_bytes = content_length(&parts.headers).unwrap_or(0);
    let mut chunks = Vec::new();
    let mut received_bytes = 0;
    while let Some(chunk) = body.try_next().await? {
        received_bytes += to_u64(chunk.len());
        // The response to a HEAD request announces a length too, but has no body.
        if received_bytes > 0 && received_bytes.max(announced_bytes) > bytes_max {
            return Ok(None);
        }
        chunks.push(chunk);
    }
    let bytes = if chunks.len() == 1 { chunks.remove(0) } else { chunks.concat().into() };
    Ok(Some(Response::from_parts(parts, bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream::{self, StreamExt};
    use http::header::CONTENT_LENGTH;

    #[tokio::test]
    async fn an_endless_body_is_refused() {
        let chunk = Bytes::from(vec![0; 1 << 20]);
        let outcome = buffer(Response::new(stream::repeat(Ok(chunk)).boxed())).await;
        assert!(matches!(outcome, Err(Failure::Unreachable { .. })));
    }

    #[tokio::test]
    async fn an_announced_length_counts_only_if_a_body_follows() {
        let response = |body: Body| Response::builder().header(CONTENT_LENGTH, 11).body(body).expect("valid headers");
        let first_chunk = stream::iter([Ok(Bytes::from_static(b"a"))]).chain(stream::pending());
        assert!(buffer_within(response(first_chunk.boxed()), 10).await.expect("no failure").is_none());
        assert!(buffer_within(response(stream::empty().boxed()), 10).await.expect("no failure").is_some());
    }
}
