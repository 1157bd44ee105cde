//! Obtains the stored bytes of an object with `Content-Encoding: gzip`.
//!
//! Unless a request accepts gzip, GCS decompresses such an object, ignores the range and omits the length. The header
//! cannot go on every request, because other servers and proxies would then compress objects that are stored plain. It
//! is added after the signature, because Google's front end rewrites it.

use super::network::{Body, Chunks, Transport};
use super::transport::{content_length, text};
use crate::error::Failure;
use async_trait::async_trait;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, RANGE};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const STORED_ENCODING: HeaderName = HeaderName::from_static("x-goog-stored-content-encoding");

pub(super) struct StoredEncoding {
    pub network: Arc<dyn Transport>,
    /// The server decompresses objects but never compresses one, so every read accepts gzip.
    pub accepts_gzip: AtomicBool,
}

#[async_trait]
impl Transport for StoredEncoding {
    async fn fetch(&self, mut request: Request<Chunks>) -> Result<Response<Body>, Failure> {
        if request.method() != Method::HEAD && !request.headers().contains_key(RANGE) {
            return self.network.fetch(request).await;
        }
        if !self.accepts_gzip.load(Ordering::Relaxed) {
            let response = self.network.fetch(request.clone()).await?;
            if response.headers().contains_key(STORED_ENCODING) {
                self.accepts_gzip.store(true, Ordering::Relaxed);
            }
            if !may_be_decompressed(&request, &response) {
                return Ok(response);
            }
        }
        request.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        self.network.fetch(request).await
    }
}

fn may_be_decompressed(request: &Request<Chunks>, response: &Response<Body>) -> bool {
    let headers = response.headers();
    if response.status() != StatusCode::OK || headers.contains_key(CONTENT_ENCODING) {
        return false;
    }
    if let Some(stored) = text(headers, &STORED_ENCODING) {
        return stored == "gzip";
    }
    let length = content_length(headers);
    match text(request.headers(), &RANGE) {
        Some(range) => length.is_none_or(|length| range != format!("bytes=0-{}", length.saturating_sub(1))),
        None => length.is_none() && !request.uri().path().ends_with('/'),
    }
}
