//! The HTTP headers that users can store with an object. They use their S3 names for every store.

use crate::tags::{ENCODED_TAGS_BYTES_MAX, TAGS_HEADER};
use http::{HeaderName, HeaderValue};
use std::collections::BTreeMap;

/// Standard headers that a store keeps with an object.
pub(crate) const CONTENT_HEADERS: [&str; 6] =
    ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"];
pub(crate) const METADATA_PREFIX: &str = "x-amz-meta-";
/// S3's limit on user metadata: names without their prefix, plus values.
const METADATA_BYTES_MAX: usize = 2 << 10;
/// S3 accepts 8 KiB of request headers. The rest is left for the signature and the mount's own headers.
const TOTAL_BYTES_MAX: usize = 6 << 10;

/// Accepts only content headers, `x-amz-meta-*` and tags, with lower-case names and within S3's size limits. Any other
/// header could override the mount's ACL or encryption.
pub fn check_headers(headers: &BTreeMap<String, String>) -> Result<(), String> {
    if let Some(tags) = headers.get(TAGS_HEADER)
        && !((1..=ENCODED_TAGS_BYTES_MAX).contains(&tags.len()) && tags.bytes().all(|byte| byte.is_ascii_graphic()))
    {
        return Err(format!(
            "the value of {TAGS_HEADER} must be URL-encoded, and have 1 to {ENCODED_TAGS_BYTES_MAX} bytes"
        ));
    }
    let headers = headers.iter().filter(|(name, _)| *name != TAGS_HEADER);
    let total_bytes: usize = headers.clone().map(|(name, value)| name.len() + value.len()).sum();
    if total_bytes > TOTAL_BYTES_MAX {
        return Err(format!("the headers have {total_bytes} bytes; the limit is {TOTAL_BYTES_MAX}"));
    }
    let mut metadata_bytes = 0;
    for (name, value) in headers {
        let metadata_name = name.strip_prefix(METADATA_PREFIX).filter(|rest| !rest.is_empty());
        let is_allowed = metadata_name.is_some() || CONTENT_HEADERS.contains(&name.as_str());
        if !is_allowed || !HeaderName::try_from(name).is_ok_and(|parsed| parsed.as_str() == name) {
            let allowed = CONTENT_HEADERS.join(", ");
            return Err(format!(
                "header {name:?} cannot be stored; use {allowed} or {METADATA_PREFIX}*, in lower case"
            ));
        }
        // S3 requires metadata to be signed, and only ASCII can be.
        if HeaderValue::from_bytes(value.as_bytes()).is_err() || (metadata_name.is_some() && !value.is_ascii()) {
            return Err(format!("the value of header {name} is not printable ASCII; encode it as in RFC 2047"));
        }
        metadata_bytes += metadata_name.map_or(0, |name| name.len() + value.len());
    }
    if metadata_bytes > METADATA_BYTES_MAX {
        return Err(format!("the user metadata has {metadata_bytes} bytes; the limit is {METADATA_BYTES_MAX}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_well_formed_content_headers_and_metadata_are_accepted() {
        for (name, value, is_valid) in [
            ("content-type", "text/plain; charset=utf-8", true),
            ("content-disposition", "attachment; filename=\"é\"", true),
            ("x-amz-meta-a", "", true),
            ("x-amz-meta-a", &"v".repeat(METADATA_BYTES_MAX - 1), true),
            ("x-amz-meta-a", &"v".repeat(METADATA_BYTES_MAX), false),
            ("expires", &"v".repeat(TOTAL_BYTES_MAX), false),
            ("x-amz-tagging", "a=b%20c&d=", true),
            ("x-amz-tagging", "a=b c", false),
            ("x-amz-acl", "public-read", false),
            ("content-length", "0", false),
            ("x-amz-meta-", "v", false),
            ("x-amz-meta-A", "v", false),
            ("x-amz-meta-a b", "v", false),
            ("x-amz-meta-a", "é", false),
            ("content-type", "a\r\nb: c", false),
        ] {
            assert_eq!(check_headers(&[(name.to_owned(), value.to_owned())].into()).is_ok(), is_valid, "{name}");
        }
    }
}
