//! Builds and sends the requests to a bucket.

use super::body::{buffer, buffer_within};
use super::checksum::content_md5;
use super::kept_headers::refuses_class;
use super::network::{Body, Chunks};
use super::transport::{content_length, text};
use super::{Bucket, fail, fingerprint_of, xml};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::percent;
use crate::version::ObjectVersion;
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, ETAG, LAST_MODIFIED};
use http::{Extensions, HeaderMap, HeaderName, Method, Request, Response, StatusCode};
use serde::de::DeserializeOwned;

/// Ends the detail of a `BadRequest` that had this status.
pub(super) const CONFLICT_NOTE: &str = " (HTTP status 409)";
/// The largest document about one object, such as its tags.
const SUBRESOURCE_BYTES_MAX: u64 = 256 << 10;

/// A request that can be sent any number of times.
#[derive(Clone)]
pub(super) struct Call<'a> {
    pub bucket: &'a Bucket,
    pub body: Chunks,
    pub extensions: Extensions,
    pub verb: Verb,
    /// The key that errors name.
    pub key: &'a Key,
    method: Method,
    /// The URL that `path` is relative to.
    pub base: &'a str,
    pub path: String,
    query: String,
    headers: Vec<(HeaderName, Vec<u8>)>,
}

/// The response to a HEAD request.
pub(super) struct Head {
    pub version: ObjectVersion,
    pub headers: HeaderMap,
}

impl Bucket {
    /// Starts a request on the object `key`.
    pub(super) fn call<'a>(&'a self, verb: Verb, method: Method, key: &'a Key) -> Call<'a> {
        Call { path: self.encoded_path(key), ..self.bucket_call(verb, method, key) }
    }

    /// Starts a request on the bucket, on behalf of `key`.
    pub(super) fn bucket_call<'a>(&'a self, verb: Verb, method: Method, key: &'a Key) -> Call<'a> {
        let (body, extensions, path, query, headers) = Default::default();
        Call { bucket: self, body, extensions, verb, key, method, base: &self.url, path, query, headers }
    }

    pub(super) fn encoded_path(&self, key: &Key) -> String {
        percent::encode(&format!("{}{key}", self.prefix))
    }

    /// Sends one HEAD request. A missing bucket also gives `None`.
    pub(super) async fn send_head(&self, verb: Verb, key: &Key) -> Result<Option<Head>, UfsError> {
        let call = self.call(verb, Method::HEAD, key).headers(&self.options.customer_key);
        let headers = match call.send().await {
            Err(error) if error.is_not_found() => return Ok(None),
            response => response?.into_parts().0.headers,
        };
        let length = content_length(&headers).ok_or_else(|| call.malformed("it has no Content-Length"))?;
        let version = self.version_in_response(key, length, &headers);
        self.record_class(&version, &headers);
        Ok(Some(Head { version, headers }))
    }

    /// Returns the version that the response to a HEAD or GET request describes.
    pub(super) fn version_in_response(&self, key: &Key, length: u64, headers: &HeaderMap) -> ObjectVersion {
        let time = text(headers, &LAST_MODIFIED).and_then(|time| jiff::fmt::rfc2822::parse(time).ok());
        let mtime_ns = time.map(|time| time.timestamp().as_nanosecond());
        let fingerprint = fingerprint_of(text(headers, &ETAG), mtime_ns, length);
        let version_id = self.version_id(headers);
        ObjectVersion { key: key.to_string(), length, mtime_ns, fingerprint, version_id }
    }

    pub(super) fn version_id(&self, headers: &HeaderMap) -> Option<String> {
        text(headers, &self.provider.header("version-id")).filter(|id| *id != "null").map(str::to_owned)
    }
}

/// Returns whether a URL can name the key. HTTP clients resolve `.` and `..`, which would address another object.
pub(super) fn is_addressable(key: &str) -> bool {
    !key.split('/').any(|segment| matches!(segment, "." | ".."))
}

impl Call<'_> {
    pub fn query(mut self, name: &str, value: &str) -> Self {
        self.query.push(if self.query.is_empty() { '?' } else { '&' });
        self.query.push_str(name);
        if !value.is_empty() {
            self.query.push('=');
            self.query.push_str(&percent::encode(value));
        }
        self
    }

    pub fn header(mut self, name: HeaderName, value: impl AsRef<[u8]>) -> Self {
        self.headers.push((name, value.as_ref().to_vec()));
        self
    }

    /// Adds a header with the provider's prefix, such as `x-amz-`.
    pub fn vendor_header(self, suffix: &str, value: impl AsRef<[u8]>) -> Self {
        let name = self.bucket.provider.header(suffix);
        self.header(name, value)
    }

    pub fn headers(self, headers: &HeaderMap) -> Self {
        headers.iter().fold(self, |call, (name, value)| call.header(name.clone(), value))
    }

    pub fn xml(mut self, document: String) -> Self {
        let md5 = content_md5(document.as_bytes());
        self.body = vec![document.into()];
        self.header(CONTENT_TYPE, "application/xml").header(HeaderName::from_static("content-md5"), md5)
    }

    /// Sends the request and returns a successful response. It is repeated only without a storage class that the store
    /// has refused.
    pub async fn send(&self) -> Result<Response<Bytes>, UfsError> {
        match self.receive(self.open().await?).await {
            Err(error) if refuses_class(&error) => Box::pin(self.send_without_kept_class(error)).await,
            outcome => outcome,
        }
    }

    /// Fails with `refusal` unless the request has a class, and the mount has not chosen it.
    async fn send_without_kept_class(&self, refusal: UfsError) -> Result<Response<Bytes>, UfsError> {
        let class_header = self.bucket.provider.header("storage-class");
        let mut call = self.clone();
        call.headers.retain(|(name, value)| *name != class_header || self.bucket.options.has_class(value));
        if call.headers.len() == self.headers.len() {
            return Err(refusal);
        }
        call.receive(call.open().await?).await
    }

    /// Requests a small document about an object, and returns the response whatever its status. Returns `None` if it is
    /// too large, as it is when the store ignores the query and sends the object.
    pub async fn get_subresource(&self) -> Result<Option<Response<Bytes>>, UfsError> {
        let response = self.open().await?;
        let received = match response.status().is_success() {
            true => Box::pin(buffer_within(response, SUBRESOURCE_BYTES_MAX)).await,
            false => Box::pin(buffer(response)).await.map(Some),
        };
        received.map_err(|failure| self.bucket.transport_error(self.verb, self.key, failure))
    }

    /// Sends the request once, and returns as soon as the response begins, whatever its status.
    pub async fn open(&self) -> Result<Response<Body>, UfsError> {
        let response = self.bucket.transport.fetch(self.build()?).await;
        let response = response.map_err(|failure| self.bucket.transport_error(self.verb, self.key, failure))?;
        self.bucket.recognise_server(response.headers());
        Ok(response)
    }

    /// Receives the rest of a response, and fails unless it reports success.
    pub async fn receive(&self, response: Response<Body>) -> Result<Response<Bytes>, UfsError> {
        let response = Box::pin(buffer(response)).await;
        self.check_status(response.map_err(|failure| self.bucket.transport_error(self.verb, self.key, failure))?)
    }

    /// Fails unless a response reports success.
    pub fn check_status(&self, response: Response<Bytes>) -> Result<Response<Bytes>, UfsError> {
        // A copy or a completion can fail after the store has sent status 200.
        let refusal = xml::parse::<xml::Refusal>("Error", response.body()).ok();
        if response.status().is_success() && refusal.is_none() {
            return Ok(response);
        }
        let refusal = refusal.unwrap_or_else(|| xml::Refusal {
            message: String::from_utf8_lossy(response.body()).into_owned(),
            ..Default::default()
        });
        let mut failure = fail::classify_response(response.status().as_u16(), &refusal, &self.bucket.redactor);
        if response.status() == StatusCode::CONFLICT
            && let Failure::BadRequest { words } = &mut failure
        {
            words.push_str(CONFLICT_NOTE);
        }
        Err(self.error(failure))
    }

    /// Sends the request once and parses the response, whose root element must be `root`.
    pub async fn document<T: DeserializeOwned>(&self, root: &str) -> Result<T, UfsError> {
        self.parse(root, &self.send().await?)
    }

    pub fn parse<T: DeserializeOwned>(&self, root: &str, response: &Response<Bytes>) -> Result<T, UfsError> {
        xml::parse(root, response.body()).map_err(|reason| self.malformed(&reason))
    }

    /// Returns the ETag header of a response, without quotes.
    pub fn etag(&self, headers: &HeaderMap) -> Result<String, UfsError> {
        let tag = text(headers, &ETAG).map(super::bare_tag).filter(|tag| !tag.is_empty());
        tag.ok_or_else(|| self.malformed("it has no ETag"))
    }

    pub fn malformed(&self, reason: &str) -> UfsError {
        let reason = self.bucket.redactor.redact(reason);
        self.error(Failure::Unreachable {
            words: format!("invalid response: {reason}; check the endpoint and any proxy"),
        })
    }

    pub fn error(&self, failure: Failure) -> UfsError {
        self.bucket.error(self.verb, self.key, failure)
    }

    fn build(&self) -> Result<Request<Chunks>, UfsError> {
        let invalid = |message: String| self.error(Failure::BadRequest { words: message });
        if !is_addressable(&self.path) {
            return Err(invalid("the key contains a \".\" or \"..\" segment; rename it with another tool".into()));
        }
        let url = format!("{}/{}{}", self.base, self.path, self.query);
        let builder = Request::builder().method(&self.method).uri(url);
        let builder = self.headers.iter().fold(builder, |builder, (name, value)| builder.header(name, &value[..]));
        let mut request = builder.body(self.body.clone()).map_err(|error| invalid(error.to_string()))?;
        if matches!(self.method, Method::PUT | Method::POST) {
            request
                .headers_mut()
                .entry(CONTENT_LENGTH)
                .or_insert(self.body.iter().map(Bytes::len).sum::<usize>().into());
        }
        *request.extensions_mut() = self.extensions.clone();
        Ok(request)
    }
}
