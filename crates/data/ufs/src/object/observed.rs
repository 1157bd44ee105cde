//! Reports the responses of a bucket to the watch of their request.
//!
//! It lies below the transports that buffer a response, so it sees a slow body advance.

use super::network::{Body, Chunks, Transport};
use super::transport::text;
use crate::error::Failure;
use crate::flow::Watch;
use async_trait::async_trait;
use http::header::RETRY_AFTER;
use http::{HeaderValue, Request, Response, StatusCode};
use std::sync::Arc;
use std::time::Duration;

pub(super) struct Observed(pub Arc<dyn Transport>);

#[async_trait]
impl Transport for Observed {
    async fn fetch(&self, mut request: Request<Chunks>) -> Result<Response<Body>, Failure> {
        let Some(watch) = Watch::current() else { return self.0.fetch(request).await };
        if watch.is_hedge() {
            // Amazon's SDKs mark their retries in this way, so that a store or a proxy can tell them from new requests.
            request.headers_mut().insert("amz-sdk-request", HeaderValue::from_static("attempt=2"));
        }
        let response = self.0.fetch(request).await?;
        // Providers have many codes for throttling, and a proxy or the response to a HEAD has none.
        if matches!(response.status(), StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS) {
            let seconds = text(response.headers(), &RETRY_AFTER).and_then(|seconds| seconds.parse().ok());
            watch.mark_as_throttled(Duration::from_secs(seconds.unwrap_or(0)));
        }
        if !response.status().is_success() {
            watch.hear();
            return Ok(response);
        }
        watch.record_response();
        Ok(response.map(|body| watch.observe(body)))
    }
}
