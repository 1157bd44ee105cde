//! Cross-origin requests from web pages.
//!
//! A signature proves that a page was given access, so any origin may use one by default. An unsigned request would
//! have the access of the visitor's network, so it needs an origin that the operator has listed.

use crate::GatewayConfig;
use crate::call::{header, parameters};
use crate::form::is_form;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method};
use s3s::{HttpResponse, S3Error, S3Result, s3_error};

const SIGNED_SETTING: &str = "goosefs.proxy.s3.cors.origins";
const ANONYMOUS_SETTING: &str = "goosefs.proxy.s3.anonymous.origins";
const REQUEST_METHOD: &str = "access-control-request-method";
const REQUEST_HEADERS: &str = "access-control-request-headers";
const PREFLIGHT_LIFETIME_SECONDS: u32 = 600;

/// Returns the headers that let an allowed origin read the response, including an error.
pub(super) fn response_headers(config: &GatewayConfig, head: &Parts) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert("vary", HeaderValue::from_static("Origin"));
    if let Some(origin) = head.headers.get("origin").filter(|_| check_origin(config, head).is_ok()) {
        headers.insert("access-control-allow-origin", origin.clone());
        headers.insert("access-control-expose-headers", HeaderValue::from_static("*"));
    }
    headers
}

pub(super) fn is_preflight(head: &Parts) -> bool {
    head.method == Method::OPTIONS && head.headers.contains_key("origin") && head.headers.contains_key(REQUEST_METHOD)
}

/// Answers without looking at the bucket or the signature, which the request itself will be checked for.
pub(super) fn preflight(config: &GatewayConfig, head: &Parts) -> S3Result<HttpResponse> {
    check_origin(config, head)?;
    let mut response = HttpResponse::default();
    let headers = response.headers_mut();
    headers.insert("access-control-allow-methods", HeaderValue::from_static("GET, HEAD, PUT, POST, DELETE"));
    headers.insert("access-control-max-age", PREFLIGHT_LIFETIME_SECONDS.into());
    if let Some(names) = head.headers.get(REQUEST_HEADERS) {
        headers.insert("access-control-allow-headers", names.clone());
    }
    Ok(response)
}

/// Refuses an unsigned request from another origin that is not listed. Withholding the response headers would not be
/// enough: a browser sends a plain POST, such as DeleteObjects, without a preflight.
pub(super) fn check_anonymous(config: &GatewayConfig, headers: &HeaderMap) -> S3Result<()> {
    check_sender(headers, &config.anonymous_origins, ANONYMOUS_SETTING)
}

/// Refuses a signed form from another origin that is not listed. A browser sends a form without a preflight too.
pub(super) fn check_signed_form(config: &GatewayConfig, headers: &HeaderMap) -> S3Result<()> {
    check_sender(headers, &config.cors_origins, SIGNED_SETTING)
}

fn check_sender(headers: &HeaderMap, origins: &[String], setting: &str) -> S3Result<()> {
    let Some(origin) = header(headers, "origin") else { return Ok(()) };
    let is_own = origin.split_once("://").is_some_and(|(_, host)| Some(host) == header(headers, "host"));
    if is_own || is_listed(origins, origin) { Ok(()) } else { Err(refusal(origin, setting)) }
}

fn check_origin(config: &GatewayConfig, head: &Parts) -> S3Result<()> {
    let origin = header(&head.headers, "origin").unwrap_or_default();
    // The signature of a form is in its body, so the origin is checked again once that is read.
    if may_be_form(head) && is_listed(&config.cors_origins, origin) {
        return Ok(());
    }
    let (origins, setting) = match claims_signature(head) {
        true => (&config.cors_origins, SIGNED_SETTING),
        false => (&config.anonymous_origins, ANONYMOUS_SETTING),
    };
    if is_listed(origins, origin) { Ok(()) } else { Err(refusal(origin, setting)) }
}

/// Every other operation with the method POST has a query.
fn may_be_form(head: &Parts) -> bool {
    let announces_post = is_preflight(head) && header(&head.headers, REQUEST_METHOD) == Some("POST");
    is_form(head) || (announces_post && head.uri.query().is_none())
}

fn claims_signature(head: &Parts) -> bool {
    let announced = header(&head.headers, REQUEST_HEADERS).filter(|_| is_preflight(head)).unwrap_or_default();
    head.headers.contains_key("authorization")
        || announced.split(',').any(|name| name.trim().eq_ignore_ascii_case("authorization"))
        || parameters(&head.uri).any(|(name, _)| name == "X-Amz-Signature" || name == "Signature")
}

fn is_listed(origins: &[String], origin: &str) -> bool {
    origins.iter().any(|listed| listed == "*" || listed.eq_ignore_ascii_case(origin))
}

fn refusal(origin: &str, setting: &str) -> S3Error {
    s3_error!(AccessDenied, "the origin {origin:?} is not listed in {setting}")
}
