//! Translates headers between their S3 names and Azure's.
//!
//! Azure stores only metadata whose name is an identifier, and has no `Expires`. Headers that it cannot store, or that
//! cannot be signed, are packed into one metadata entry as a URL query.

use crate::headers::{CONTENT_HEADERS, METADATA_PREFIX};
use crate::object::STORAGE_CLASS_HEADER;
use crate::tags::{Tags, decode_tags, encode_tags};
use http::{HeaderMap, HeaderName, HeaderValue};

const BLOB_METADATA_PREFIX: &str = "x-ms-meta-";
/// The metadata entry that holds the packed headers.
const PACKED: &str = "goosefsheaders";
/// The metadata entry that turns a blob into a directory.
const IS_FOLDER: &str = "hdi_isfolder";
const ACCESS_TIER: &str = "x-ms-access-tier";

/// Pairs of S3's name and Azure's.
const REQUEST_NAMES: [(&str, &str); 4] = [
    ("x-amz-copy-source", "x-ms-copy-source"),
    ("x-amz-copy-source-if-match", "x-ms-source-if-match"),
    ("x-amz-copy-source-range", "x-ms-source-range"),
    ("x-amz-tagging", "x-ms-tags"),
];
const RESPONSE_NAMES: [(&str, &str); 2] =
    [("x-amz-tagging-count", "x-ms-tag-count"), ("x-amz-version-id", "x-ms-version-id")];
const ONLINE_TIERS: [(&str, &str); 3] = [("STANDARD", "Hot"), ("STANDARD_IA", "Cool"), ("GLACIER_IR", "Cold")];

/// Returns the S3 storage class that resembles an access tier.
pub fn storage_class(tier: &str) -> Option<&'static str> {
    let online = ONLINE_TIERS.iter().find(|(_, known)| *known == tier).map(|(class, _)| *class);
    online.or((tier == "Archive").then_some("GLACIER"))
}

/// Translates the headers of a request that writes a blob or a block.
pub fn to_azure(headers: &HeaderMap) -> HeaderMap {
    let mut translated = HeaderMap::new();
    let mut packed = Tags::new();
    let metadata_names: Vec<&str> =
        headers.keys().filter_map(|name| name.as_str().strip_prefix(METADATA_PREFIX)).collect();
    for (name, value) in headers {
        let name = name.as_str();
        if is_stored(name) {
            let is_signable = value.to_str().is_ok_and(|text| !text.is_empty() && !text.contains("  "));
            if let Some(native) = native_name(name, &metadata_names).filter(|_| is_signable) {
                insert(&mut translated, &native, value.as_bytes());
            } else {
                packed.insert(name.to_owned(), String::from_utf8_lossy(value.as_bytes()).into_owned());
            }
        } else if name == STORAGE_CLASS_HEADER {
            // Without a tier, Azure refuses to copy an archived blob instead of rehydrating it for hours.
            if let Some((_, tier)) = ONLINE_TIERS.iter().find(|(class, _)| value.as_bytes() == class.as_bytes()) {
                insert(&mut translated, ACCESS_TIER, tier.as_bytes());
            }
        } else {
            let renamed = REQUEST_NAMES.iter().find(|(s3, _)| *s3 == name);
            insert(&mut translated, renamed.map_or(name, |(_, azure)| *azure), value.as_bytes());
        }
    }
    if !packed.is_empty() {
        insert(&mut translated, &format!("{BLOB_METADATA_PREFIX}{PACKED}"), encode_tags(&packed).as_bytes());
    }
    translated
}

/// Returns the S3 headers that correspond to those of a response.
pub fn from_azure(headers: &HeaderMap) -> HeaderMap {
    let mut translated = HeaderMap::new();
    for (name, value) in headers {
        match name.as_str().strip_prefix(BLOB_METADATA_PREFIX) {
            Some(PACKED) => {
                let packed = decode_tags(&String::from_utf8_lossy(value.as_bytes()));
                // Any writer can set this entry, so it must not replace a header such as the length.
                for (name, value) in packed.iter().filter(|(name, _)| is_stored(name)) {
                    insert(&mut translated, name, value.as_bytes());
                }
            }
            Some(name) => insert(&mut translated, &format!("{METADATA_PREFIX}{name}"), value.as_bytes()),
            None => {}
        }
    }
    for (s3, azure) in RESPONSE_NAMES {
        if let Some(value) = headers.get(azure) {
            translated.insert(s3, value.clone());
        }
    }
    // A blob that follows the account's default tier must still do so after a rename.
    let is_inferred = headers.get("x-ms-access-tier-inferred").is_some_and(|flag| flag == "true");
    let tier = headers.get(ACCESS_TIER).filter(|_| !is_inferred);
    if let Some(class) = tier.and_then(|tier| storage_class(tier.to_str().ok()?)) {
        insert(&mut translated, STORAGE_CLASS_HEADER, class.as_bytes());
    }
    translated
}

/// Returns whether users can store this header with an object.
fn is_stored(name: &str) -> bool {
    name.starts_with(METADATA_PREFIX) || CONTENT_HEADERS.contains(&name)
}

/// Returns the header under which Azure stores the content header or metadata `name`, if it can.
fn native_name(name: &str, metadata_names: &[&str]) -> Option<String> {
    let Some(name) = name.strip_prefix(METADATA_PREFIX) else {
        return (name != "expires").then(|| format!("x-ms-blob-{name}"));
    };
    let is_identifier = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    // In a signature, Azure sorts an underscore before a digit, and reqsign after it.
    let sorts_differently = |other: &&str| {
        let difference = name.bytes().zip(other.bytes()).find(|(own, other)| own != other);
        matches!(difference, Some((b'_', b'0'..=b'9')))
    };
    let is_native =
        is_identifier && ![PACKED, IS_FOLDER].contains(&name) && !metadata_names.iter().any(sorts_differently);
    is_native.then(|| format!("{BLOB_METADATA_PREFIX}{name}"))
}

/// Skips an invalid header, which only a packed entry of another program can contain.
fn insert(headers: &mut HeaderMap, name: &str, value: &[u8]) {
    if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value)) {
        headers.insert(name, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_that_azure_cannot_store_are_packed_and_restored() {
        let mut headers = HeaderMap::new();
        for name in ["a1", "a_b", "b_c", "with-dash", "1st", IS_FOLDER, PACKED] {
            insert(&mut headers, &format!("{METADATA_PREFIX}{name}"), b"a+b &c");
        }
        insert(&mut headers, "x-amz-meta-empty", b"");
        insert(&mut headers, "expires", b"0");
        insert(&mut headers, "content-disposition", "é".as_bytes());
        let sent = to_azure(&headers);
        let mut names: Vec<&str> = sent.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        assert_eq!(names, ["x-ms-meta-a1", "x-ms-meta-b_c", "x-ms-meta-goosefsheaders"]);
        assert_eq!(from_azure(&sent), headers);
    }

    #[test]
    fn fuzz_azure_packed_headers() {
        testkit::fuzz::fuzz("azure_packed_headers", &[b"expires=0&content-length=1&etag=x".to_vec()], |bytes| {
            let mut headers = HeaderMap::new();
            insert(&mut headers, "x-ms-meta-goosefsheaders", bytes);
            assert!(from_azure(&headers).keys().all(|name| is_stored(name.as_str())));
        });
    }
}
