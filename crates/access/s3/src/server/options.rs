//! Rewrites the options of a request into the form that `s3s` can parse.
//!
//! A presigned URL carries `x-amz-*` headers in its query, where `s3s` does not look. `s3s` also refuses values that S3
//! stores as text or ignores, such as `Expires: 0`.

use crate::call::{header, parameter, parameters};
use crate::checksum::Hasher;
use crate::{attributes, checksum, copy_source, storage, unsupported};
use http::header::Entry;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use s3s::{S3Result, dto, s3_error};

const PREFIX: &str = "x-amz-";
/// The parameters of a Version 4 signature, after the prefix.
const SIGNATURE_PARAMETERS: [&str; 8] =
    ["algorithm", "content-sha256", "credential", "date", "expires", "security-token", "signature", "signedheaders"];
/// Dates that only save a transfer, so an invalid one can be ignored.
const OPTIONAL_DATES: [&str; 2] = ["if-modified-since", "x-amz-copy-source-if-modified-since"];

/// Returns whether the request is presigned with Version 2. That signature does not cover the query, only the headers
/// that it stands for, so [`copy_from_query`] must precede the verification. Version 4 requires the opposite order.
pub(super) fn is_presigned_v2(uri: &Uri) -> bool {
    parameter(uri, "Signature").is_some()
}

/// Adds the `x-amz-*` parameters of the query to the headers.
pub(super) fn copy_from_query(method: &Method, uri: &Uri, headers: &mut HeaderMap) -> S3Result<()> {
    let is_v2 = is_presigned_v2(uri);
    for (name, value) in parameters(uri) {
        let name = name.to_ascii_lowercase();
        let Some(suffix) = name.strip_prefix(PREFIX) else { continue };
        // Like other unknown parameters, an unsupported option in the query of a read is ignored.
        let is_ignored = SIGNATURE_PARAMETERS.contains(&suffix)
            || (method.is_safe() && unsupported::check_header(&name, value.as_bytes()).is_err())
            || (method.is_safe() && name == storage::KMS_KEY_HEADER)
            || is_placeholder(uri, &name, &value);
        if is_ignored && !is_v2 {
            continue;
        }
        let invalid = |cause| s3_error!(InvalidArgument, "the query parameter {name:?} {cause}");
        let parsed = HeaderName::try_from(&name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
        let (header, value) = parsed.ok_or_else(|| invalid("is not a valid header"))?;
        match headers.try_entry(header).map_err(|_| invalid("is one too many"))? {
            Entry::Vacant(entry) => drop(entry.insert(value)),
            Entry::Occupied(entry) if *entry.get() == value => {}
            Entry::Occupied(_) => return Err(invalid("is repeated, or sent as a header, with another value")),
        }
    }
    Ok(())
}

/// Recognises the checksum of an empty body that an SDK adds by itself when it presigns an upload of unknown content.
fn is_placeholder(uri: &Uri, name: &str, value: &str) -> bool {
    name.starts_with(checksum::HEADER_PREFIX)
        && parameter(uri, "x-amz-sdk-checksum-algorithm").is_some()
        && Hasher::new(checksum::Algorithm::ALL.into_iter().find(|algorithm| algorithm.header() == name))
            .finish()
            .is_some_and(|empty| empty.value == value)
}

/// Removes the headers that `s3s` must not parse, and returns those that the operation reads as text.
pub(super) fn withhold_headers(headers: &mut HeaderMap) -> S3Result<HeaderMap> {
    headers.remove("authorization");
    // S3 sends the whole object for several ranges too.
    if header(headers, "range").is_some_and(|range| dto::Range::parse(range).is_err()) {
        headers.remove("range");
    }
    let is_text = |name: &&HeaderName| attributes::is_stored(name.as_str()) || OPTIONAL_DATES.contains(&name.as_str());
    let mut withheld = HeaderMap::new();
    for name in headers.keys().filter(is_text) {
        let joined = headers.get_all(name).iter().map(HeaderValue::as_bytes).collect::<Vec<_>>().join(&b',');
        withheld.insert(name, HeaderValue::from_bytes(&joined).map_err(s3s::S3Error::internal_error)?);
    }
    for name in withheld.keys() {
        headers.remove(name);
    }
    if let Some(source) = headers.get_mut(copy_source::HEADER) {
        let placeholder = HeaderValue::from_static(copy_source::PLACEHOLDER);
        withheld.insert(copy_source::HEADER, std::mem::replace(source, placeholder));
    }
    Ok(withheld)
}

/// Returns `uri` without its signature, the parameters that repeat headers, and the overrides that `s3s` may refuse.
pub(super) fn withhold_parameters(uri: &Uri, headers: &HeaderMap) -> S3Result<Uri> {
    let Some(query) = uri.query() else { return Ok(uri.clone()) };
    // A header with the name of a subresource must not turn the request into another operation.
    let is_repeatable = |name: &str| attributes::is_stored(name) || name == "content-md5";
    let is_kept = |pair: &&str| {
        !form_urlencoded::parse(pair.as_bytes()).any(|(name, value)| {
            name.to_ascii_lowercase().starts_with(PREFIX)
                || name == "Signature"
                || name.strip_prefix("response-").is_some_and(|name| attributes::CONTENT_HEADERS.contains(&name))
                || (is_repeatable(&name) && header(headers, &name) == Some(&value))
        })
    };
    let query = query.split('&').filter(is_kept).collect::<Vec<_>>().join("&");
    format!("{}?{query}", uri.path()).parse().map_err(|_| s3_error!(InvalidURI))
}
