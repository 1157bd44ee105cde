//! Translates an object's stored headers between their S3 names and the provider's.

use super::provider::Provider;
use crate::headers::{CONTENT_HEADERS, METADATA_PREFIX, check_headers};
use crate::tags::TAGS_HEADER;
use http::{HeaderMap, HeaderName, HeaderValue};
use std::collections::BTreeMap;

pub(super) fn to_request(headers: &BTreeMap<String, String>, provider: &Provider) -> Result<HeaderMap, String> {
    check_headers(headers)?;
    if !provider.has_tags && headers.contains_key(TAGS_HEADER) {
        return Err(super::tags::NO_TAGS.to_owned());
    }
    let translate = |(name, value): (&String, &String)| {
        let name = match name.strip_prefix(METADATA_PREFIX) {
            Some(rest) => provider.header(&format!("meta-{rest}")),
            None if name == TAGS_HEADER => provider.header("tagging"),
            None => HeaderName::try_from(name).expect("the name was checked"),
        };
        (name, HeaderValue::from_bytes(value.trim().as_bytes()).expect("the value was checked"))
    };
    Ok(headers.iter().map(translate).collect())
}

pub(super) fn from_response(headers: &HeaderMap, provider: &Provider) -> BTreeMap<String, String> {
    let metadata_prefix = provider.header("meta-");
    let translate = |(name, value): (&HeaderName, &HeaderValue)| {
        let name = match name.as_str().strip_prefix(metadata_prefix.as_str()) {
            Some(rest) => format!("{METADATA_PREFIX}{rest}"),
            None => is_content_header(name.as_str(), headers).then(|| name.to_string())?,
        };
        Some((name, String::from_utf8_lossy(value.as_bytes()).into_owned()))
    };
    headers.iter().filter_map(translate).collect()
}

/// Returns whether the header `name` of a response is one of the object's own content headers.
pub(super) fn is_content_header(name: &str, response: &HeaderMap) -> bool {
    let is_added = || forces_download(response) && response.get(name).is_some_and(|value| value == "attachment");
    CONTENT_HEADERS.contains(&name) && !(name == "content-disposition" && is_added())
}

/// Returns whether COS has added `Content-Disposition: attachment` to a response, as it does on its default domains.
pub(super) fn forces_download(response: &HeaderMap) -> bool {
    response.contains_key("x-cos-force-download")
}
