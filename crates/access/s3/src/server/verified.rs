//! Joins the two passes of a request through `s3s`.
//!
//! `s3s` has no hook that can change a request between verifying its signature and parsing it. The first pass therefore
//! only verifies, and routes every request here. The second pass gets the rewritten request without its signature.

use super::body::RequestBody;
use super::chunked::{Decoder, Verifier};
use super::{cors, options};
use crate::access::check_signature_scope;
use crate::call::{Admitted, Shared, Trailers, header};
use http::{Extensions, HeaderMap, Method, Request, Uri};
use rpc::security::web::Visitor;
use s3s::route::S3Route;
use s3s::service::S3Service;
use s3s::{Body, S3Request, S3Response, S3Result, s3_error};
use std::sync::Arc;

pub(super) struct Verified {
    pub shared: Arc<Shared>,
    /// The second pass.
    pub operations: S3Service,
}

#[async_trait::async_trait]
impl S3Route for Verified {
    fn is_match(&self, _: &Method, _: &Uri, _: &HeaderMap, _: &mut Extensions) -> bool {
        true
    }

    /// Replaces the default, which refuses anonymous requests. [`Verified::user`] decides instead.
    async fn check_access(&self, _: &mut S3Request<Body>) -> S3Result<()> {
        Ok(())
    }

    async fn call(&self, mut request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        let user = self.user(&request).await?;
        Visitor::of(&request.extensions).admit();
        let body: RequestBody = request.extensions.remove().expect("the handler attaches the body to every request");
        verify_payload(&mut request, &body);
        let trailers = decode_chunks(&mut request, body)?;
        let S3Request { input, method, uri, mut headers, extensions, credentials, .. } = request;
        options::copy_from_query(&method, &uri, &mut headers)?;
        let reduced_uri = options::withhold_parameters(&uri, &headers)?;
        let withheld = options::withhold_headers(&mut headers)?;
        let mut request = Request::new(input);
        *request.method_mut() = method;
        *request.uri_mut() = reduced_uri;
        *request.headers_mut() = headers;
        *request.extensions_mut() = extensions;
        request.extensions_mut().insert(Admitted {
            user,
            is_anonymous: credentials.is_none(),
            uri,
            withheld,
            trailers,
        });
        let response = self.operations.call(request).await;
        let (head, body) = response.map_err(super::handler::encoding_failure)?.into_parts();
        Ok(S3Response { headers: head.headers, ..S3Response::with_status(body, head.status) })
    }
}

impl Verified {
    async fn user(&self, request: &S3Request<Body>) -> S3Result<String> {
        if let Some(credentials) = &request.credentials {
            check_signature_scope(&request.headers, &request.uri)?;
            return Ok(self.shared.keys.get(&credentials.access_key).await?.user.clone());
        }
        anonymous_user(&self.shared, &request.headers)
    }
}

/// Returns the user of an unsigned request, if the gateway accepts it.
pub(super) fn anonymous_user(shared: &Shared, headers: &HeaderMap) -> S3Result<String> {
    let user = shared.config.anonymous_user.clone().ok_or_else(|| {
        s3_error!(AccessDenied, "anonymous access is off; sign with a key from `goosefs s3key create`")
    })?;
    cors::check_anonymous(&shared.config, headers)?;
    Ok(user)
}

/// Replaces the check of a signed payload in `s3s`, whose SHA-256 is slow on a processor without instructions for it.
fn verify_payload(request: &mut S3Request<Body>, body: &RequestBody) {
    let mut sha256 = [0; 32];
    if request.credentials.is_some()
        && let Some(text) = header(&request.headers, "x-amz-content-sha256")
        && hex::decode_to_slice(text, &mut sha256).is_ok()
    {
        body.expect_sha256(sha256);
        request.input = Body::http_body(body.clone());
    }
}

/// Replaces the decoder of `s3s`, which keeps each chunk in memory. Returns `None` if the body is not `aws-chunked`.
fn decode_chunks(request: &mut S3Request<Body>, body: RequestBody) -> S3Result<Option<Trailers>> {
    let headers = &mut request.headers;
    let verifier = match header(headers, "x-amz-content-sha256") {
        Some("STREAMING-UNSIGNED-PAYLOAD-TRAILER") => None,
        Some(kind) if kind.starts_with("STREAMING-") => {
            let verifier = request.credentials.as_ref().and_then(|credentials| {
                let (authorization, time) = (header(headers, "authorization")?, header(headers, "x-amz-date")?);
                Verifier::new(authorization, time, credentials.secret_key.expose())
            });
            Some(verifier.ok_or_else(|| s3_error!(InvalidRequest, "signed chunks need a SigV4 Authorization header"))?)
        }
        _ => return Ok(None),
    };
    let length = headers.get("x-amz-decoded-content-length").cloned().ok_or_else(|| {
        s3_error!(MissingContentLength, "an aws-chunked body needs the header x-amz-decoded-content-length")
    })?;
    headers.insert("content-length", length);
    headers.remove("transfer-encoding");
    let trailers = body.decode_with(Decoder::new(verifier));
    request.input = Body::http_body(body);
    Ok(Some(trailers))
}
