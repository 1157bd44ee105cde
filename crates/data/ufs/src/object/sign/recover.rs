//! Repeats a request that the store refused for its time, its region or its key.
//!
//! Each cause is corrected at most once per request. Later requests adopt a time or region only after the store has
//! accepted it, so a proxy with a wrong clock cannot break a working mount. If the signer cannot take another time, the
//! refusal names the difference between the clocks.

use super::{Attempt, Region, SigningTransport};
use crate::error::Failure;
use crate::object::clock::ServerTime;
use crate::object::fail::CREDENTIAL_CODES;
use crate::object::network::{Body, Chunks, body_of, buffer};
use crate::object::relay::LiveBody;
use crate::object::xml;
use bytes::Bytes;
use http::header::RANGE;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use quick_xml::escape::escape;
use serde::Deserialize;

const REGION_CODES: [&str; 3] = ["AuthorizationHeaderMalformed", "IllegalLocationConstraintException", "InvalidRegion"];

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "PascalCase")]
struct ErrorDocument {
    code: String,
    message: String,
    region: Option<String>,
}

/// Returns whether another signature could change the response.
pub fn is_refusal(status: StatusCode) -> bool {
    matches!(status.as_u16(), 301 | 307 | 400 | 401 | 403)
}

impl SigningTransport {
    /// Takes the refusal of `attempt`, and returns the final response.
    pub(super) async fn recover(
        &self,
        request: &Request<Chunks>,
        mut attempt: Attempt,
        mut response: Response<Body>,
    ) -> Result<Response<Body>, Failure> {
        let is_live = request.extensions().get::<LiveBody>().is_some();
        let mut server_time = None;
        let mut has_new_region = false;
        let mut has_new_key = false;
        while is_refusal(response.status()) {
            let mut refusal = self.read_refusal(request, &attempt, response).await?;
            let document: ErrorDocument = xml::parse("Error", refusal.body()).unwrap_or_default();
            let region = self.named_region(&refusal, &document, &attempt).await;
            let skewed = self.signer.clock().and_then(|_| ServerTime::if_skewed(refusal.headers(), attempt.time));
            let blames_key = document.code.is_empty()
                || refusal.status() == StatusCode::UNAUTHORIZED
                || CREDENTIAL_CODES.contains(&document.code.as_str());
            if let Some(region) = region.as_ref().filter(|region| !has_new_region && **region != attempt.region) {
                attempt.region.clone_from(region);
                has_new_region = true;
            } else if let Some(time) = skewed.filter(|_| self.signer.takes_time() && server_time.is_none()) {
                attempt.time = time.now();
                server_time = Some(time);
            } else if blames_key && !has_new_key && self.signer.replace_key(attempt.key_generation).await {
                has_new_key = true;
            } else {
                if let Some((clock, time)) = self.signer.clock().zip(skewed)
                    && !self.signer.takes_time()
                    && matches!(refusal.status().as_u16(), 401 | 403)
                {
                    clock.record_refusal(time, request.uri().host().unwrap_or_default());
                    let message = format!(
                        "the clock of this host is {} the store; synchronise it. {}",
                        time.skew(),
                        document.message
                    );
                    *refusal.body_mut() = error_document(&document.code, &message);
                }
                return Ok(final_response(refusal, region));
            }
            // A live body cannot be sent twice, so a request without effect tests the correction.
            let next = if is_live { head_object(request) } else { request.clone() };
            response = self.send_signed(next, &attempt).await?;
        }
        if let Some((clock, time)) = self.signer.clock().zip(server_time) {
            clock.correct(time, request.uri().host().unwrap_or_default());
        }
        if let Some(region) = self.signer.s3_region().filter(|_| has_new_region) {
            region.correct(&attempt.region);
        }
        if is_live {
            return Err(Failure::Unreachable { words: "the part needs a new signature".into() });
        }
        Ok(response)
    }

    /// Buffers a refusal. A response to HEAD has no body, so a GET fetches the reason for status 400, which is how S3
    /// reports an expired key.
    async fn read_refusal(
        &self,
        request: &Request<Chunks>,
        attempt: &Attempt,
        mut response: Response<Body>,
    ) -> Result<Response<Bytes>, Failure> {
        if request.method() == Method::HEAD
            && response.status() == StatusCode::BAD_REQUEST
            && self.signer.s3_region().is_some()
        {
            let mut get = request.clone();
            *get.method_mut() = Method::GET;
            get.headers_mut().insert(RANGE, HeaderValue::from_static("bytes=0-0"));
            let explained = self.send_signed(get, attempt).await?;
            if explained.status() == StatusCode::BAD_REQUEST {
                response = explained;
            }
        }
        buffer(response).await
    }

    /// Returns the bucket's region if the refusal is about the region.
    async fn named_region(
        &self,
        refusal: &Response<Bytes>,
        document: &ErrorDocument,
        attempt: &Attempt,
    ) -> Option<String> {
        let region = self.signer.s3_region()?;
        if !refusal.status().is_redirection() && !REGION_CODES.contains(&document.code.as_str()) {
            return None;
        }
        let mut name = region_header(refusal.headers()).or_else(|| document.region.clone());
        if name.is_none() && refusal.status() == StatusCode::MOVED_PERMANENTLY {
            let head_bucket = Request::head(format!("{}/", region.bucket_url)).body(Chunks::new()).ok()?;
            name = region_header(self.send_signed(head_bucket, attempt).await.ok()?.headers());
        }
        name.filter(|name| Region::is_valid(name))
    }
}

/// Builds a HEAD request for the object that `request` addresses.
fn head_object(request: &Request<Chunks>) -> Request<Chunks> {
    let url = request.uri().to_string();
    let object = url.split_once('?').map_or(url.as_str(), |(object, _)| object);
    Request::head(object).body(Chunks::new()).expect("a URL is valid without its query")
}

fn region_header(headers: &HeaderMap) -> Option<String> {
    Some(headers.get("x-amz-bucket-region")?.to_str().ok()?.to_owned())
}

/// Passes a refusal on. S3's message for a redirect omits the region, so it is replaced.
fn final_response(mut refusal: Response<Bytes>, region: Option<String>) -> Response<Body> {
    if let Some(region) = region.filter(|_| refusal.status().is_redirection()) {
        let message = format!("the bucket is in region {region}, which this endpoint does not serve");
        *refusal.body_mut() = error_document("PermanentRedirect", &message);
    }
    refusal.map(body_of)
}

fn error_document(code: &str, message: &str) -> Bytes {
    format!("<Error><Code>{}</Code><Message>{}</Message></Error>", escape(code), escape(message)).into()
}
