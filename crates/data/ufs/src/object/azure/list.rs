//! List Blobs.

use super::headers::storage_class;
use super::time_ns;
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::name_order::{Position, Response};
use crate::object::request::{Call, Head};
use crate::object::{Bucket, STORAGE_CLASS_HEADER, fail, fingerprint_of, xml};
use crate::percent;
use crate::version::ObjectVersion;
use http::{HeaderMap, HeaderValue, Method};
use serde::Deserialize;

const ROOT: &str = "EnumerationResults";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Enumeration {
    blobs: Entries,
    #[serde(default)]
    next_marker: String,
}

#[derive(Deserialize)]
struct Entries {
    #[serde(default, rename = "Blob")]
    blobs: Vec<Blob>,
    #[serde(default, rename = "BlobPrefix")]
    prefixes: Vec<Prefix>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Blob {
    name: Name,
    #[serde(default)]
    snapshot: String,
    properties: Properties,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Prefix {
    name: Name,
}

#[derive(Deserialize)]
struct Name {
    /// Set if the name has a character that XML cannot carry.
    #[serde(default, rename = "@Encoded")]
    is_encoded: bool,
    #[serde(rename = "$text")]
    text: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Properties {
    #[serde(rename = "Content-Length")]
    length: u64,
    #[serde(rename = "Last-Modified")]
    modified: String,
    etag: String,
    #[serde(default)]
    access_tier: String,
    #[serde(default)]
    access_tier_inferred: String,
    /// Empty without a hierarchical namespace.
    #[serde(default)]
    resource_type: String,
    #[serde(default)]
    tag_count: u32,
}

impl Properties {
    fn storage_class(&self) -> Option<&'static str> {
        storage_class(&self.access_tier).filter(|_| self.access_tier_inferred != "true")
    }
}

impl Name {
    fn decode(self) -> String {
        if self.is_encoded { percent::decode(&self.text) } else { self.text }
    }
}

/// Sends `base`, which has the prefix and the delimiter, as a request for about `limit` entries. Returns full keys.
pub(in crate::object) async fn request(
    base: &Call<'_>,
    position: &Position,
    limit: usize,
) -> Result<Response, UfsError> {
    let bucket = base.bucket;
    let after = if let Position::After(key) = position { Some(format!("{}{key}", bucket.prefix)) } else { None };
    // The start is inclusive, so the response may repeat one entry.
    let count = limit + usize::from(after.is_some());
    let mut call = base.clone().query("comp", "list").query("maxresults", &count.to_string());
    if let Some(after) = &after {
        let start = start_from(after);
        // A hierarchical namespace accepts only a name of the listed level, and has already passed that directory.
        let passed = start.strip_suffix('/').filter(|_| bucket.is_accelerated.get() == Some(&true));
        call = call.query("startFrom", &passed.map_or_else(|| start.clone(), |name| format!("{name}0")));
    } else if let Position::Token(token) = position {
        call = call.query("marker", token);
    }
    let Enumeration { blobs: listed, next_marker } = match call.send().await {
        Ok(response) => xml::parse(ROOT, response.body()).map_err(|reason| call.malformed(&reason))?,
        // A hierarchical namespace may report a missing directory. A missing container is another error.
        Err(error) if error.is_not_found() && bucket.is_accelerated.get() == Some(&true) => {
            return Ok(Response { entries: Vec::new(), next: None });
        }
        Err(error) => return Err(error),
    };
    let mut entries = Vec::new();
    for Blob { name, properties, .. } in listed.blobs {
        if properties.resource_type != "directory" {
            let version = version_of(name.decode(), &properties);
            bucket.classes.record_listed(&version, properties.storage_class());
            entries.push(version);
        } else if bucket.is_accelerated.get() == Some(&false) {
            let words = "the account has a hierarchical namespace; set fs.azure.account.hns.enabled=true".to_owned();
            return Err(call.error(Failure::BadSetting { words }));
        } else {
            entries.push(directory(format!("{}/", name.decode())));
        }
    }
    entries.extend(listed.prefixes.into_iter().map(|prefix| directory(prefix.name.decode())));
    entries.retain(|entry| Some(&entry.key) != after.as_ref());
    Ok(Response { entries, next: Some(next_marker).filter(|marker| !marker.is_empty()).map(Position::Token) })
}

/// Looks up the source of a rename, with the headers that Copy Blob needs. Fails if snapshots would prevent its delete,
/// which a HEAD does not reveal.
pub(in crate::object) async fn rename_source(bucket: &Bucket, key: &Key) -> Result<Option<Head>, UfsError> {
    let full_key = format!("{}{key}", bucket.prefix);
    let call = bucket.bucket_call(Verb::Copy, Method::GET, key).query("restype", "container").query("comp", "list");
    let call = call.query("prefix", &full_key).query("include", "snapshots").query("maxresults", "2");
    let listed: Enumeration = call.document(ROOT).await?;
    let mut found = None;
    for Blob { name, snapshot, properties } in listed.blobs.blobs {
        if name.decode() != full_key {
            continue;
        }
        if !snapshot.is_empty() {
            return Err(call.error(fail::has_snapshots()));
        }
        found = Some(properties);
    }
    // A page may end before its first entry.
    let Some(properties) = found else { return bucket.head(Verb::Copy, key).await };
    let mut headers = HeaderMap::new();
    headers.insert("x-amz-tagging-count", properties.tag_count.into());
    if let Some(class) = properties.storage_class() {
        headers.insert(STORAGE_CLASS_HEADER, HeaderValue::from_static(class));
    }
    Ok(Some(Head { version: version_of(key.to_string(), &properties), headers }))
}

/// Returns the name to start from. A position that ends in the highest code point skips all keys with its prefix. Azure
/// does not allow that character, so the listing starts at the next prefix.
fn start_from(after: &str) -> String {
    let Some(skipped) = after.strip_suffix(char::MAX) else { return after.to_owned() };
    let mut start = skipped.to_owned();
    let next = start.pop().and_then(|last| (last..=char::MAX).nth(1));
    start.extend(next);
    start
}

fn version_of(key: String, properties: &Properties) -> ObjectVersion {
    let mtime_ns = time_ns(&properties.modified);
    let fingerprint = fingerprint_of(Some(properties.etag.as_str()), mtime_ns, properties.length);
    ObjectVersion { key, length: properties.length, mtime_ns, fingerprint, version_id: None }
}

fn directory(key: String) -> ObjectVersion {
    ObjectVersion { key, length: 0, mtime_ns: None, fingerprint: None, version_id: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Unlike Azurite, Azure sends a byte order mark, and interleaves blobs and prefixes.
    const LISTING: &str = "\u{feff}<?xml version=\"1.0\" encoding=\"utf-8\"?><EnumerationResults><Blobs>\
        <BlobPrefix><Name> a%20+/</Name></BlobPrefix><Blob><Name>b</Name><Properties><Etag>0x1</Etag>\
        <Last-Modified>Thu, 01 Jan 1970 00:00:01 GMT</Last-Modified><Content-Length>3</Content-Length></Properties></Blob>\
        <BlobPrefix><Name Encoded=\"true\">c%EF%BF%BF%2F</Name></BlobPrefix></Blobs><NextMarker /></EnumerationResults>";

    #[test]
    fn names_are_decoded_only_if_azure_encoded_them() {
        let listed = xml::parse::<Enumeration>(ROOT, LISTING.as_bytes()).expect("a listing").blobs;
        let names: Vec<String> = listed.prefixes.into_iter().map(|prefix| prefix.name.decode()).collect();
        assert_eq!(names, [" a%20+/", "c\u{ffff}/"]);
        assert_eq!(version_of("b".into(), &listed.blobs[0].properties).mtime_ns, Some(1_000_000_000));
    }

    #[test]
    fn a_listing_from_just_before_a_directory_includes_it() {
        assert_eq!(start_from("a.\u{10FFFF}"), "a/");
        assert_eq!(start_from("a/\u{10FFFF}"), "a0");
        assert_eq!(start_from("a/b\u{10FFFF}"), "a/c");
        assert_eq!(start_from("a.csv"), "a.csv");
    }

    #[test]
    fn fuzz_azure_listing() {
        testkit::fuzz::fuzz("azure_listing", &[LISTING.as_bytes().to_vec()], |bytes| {
            assert!(
                xml::parse::<Enumeration>(ROOT, bytes).is_err() || String::from_utf8_lossy(bytes).contains("Blobs")
            );
        });
    }
}
