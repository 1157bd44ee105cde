//! The content headers, user metadata and tags of an object.

use crate::call::{Call, header};
use base64::prelude::{BASE64_STANDARD, Engine};
use client::files::Entry;
use http::HeaderMap;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use s3s::{S3Result, s3_error};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(crate) const CONTENT_HEADERS: [&str; 6] =
    ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"];
const METADATA_PREFIX: &str = "x-amz-meta-";
const METADATA_BYTES_MAX: usize = 2048;
const TAGS_MAX: usize = 10;
const TAG_KEY_CHARS_MAX: usize = 128;
const TAG_VALUE_CHARS_MAX: usize = 256;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Attributes {
    pub headers: BTreeMap<String, String>,
    pub tags: Tags,
}

impl Attributes {
    pub fn of_request(call: &Call) -> S3Result<Attributes> {
        let tags = form_urlencoded::parse(call.header(Tags::HEADER).unwrap_or_default().as_bytes());
        Ok(Attributes { headers: stored_headers(&call.headers)?, tags: Tags::new(tags.into_owned())? })
    }

    /// Returns the known attributes. The store may have other tags by now; see [`Call::tags_to_copy`].
    pub fn of(entry: &Entry) -> Attributes {
        let mut headers = entry.headers.clone().unwrap_or_default();
        let stored = headers.remove(Tags::HEADER).unwrap_or_default();
        headers.retain(|name, _| is_stored(name));
        let mut tags: BTreeMap<_, _> = form_urlencoded::parse(stored.as_bytes()).into_owned().collect();
        let own = entry.status.xattr.get(Tags::XATTR).and_then(|json| serde_json::from_slice::<Tags>(json).ok());
        tags.extend(own.unwrap_or_default().0);
        Attributes { headers, tags: Tags(tags) }
    }

    /// Returns the headers of a write, which include its tags.
    pub fn write_headers(&self) -> BTreeMap<String, String> {
        let tags = (!self.tags.0.is_empty()).then(|| (Tags::HEADER.to_owned(), self.tags.to_query()));
        self.headers.clone().into_iter().chain(tags).collect()
    }

    pub fn has_metadata_or_tags(&self) -> bool {
        !self.tags.0.is_empty() || self.headers.keys().any(|name| name.starts_with(METADATA_PREFIX))
    }
}

pub(crate) fn is_stored(name: &str) -> bool {
    CONTENT_HEADERS.contains(&name) || name.starts_with(METADATA_PREFIX)
}

fn stored_headers(request: &HeaderMap) -> S3Result<BTreeMap<String, String>> {
    let (mut stored, mut metadata_bytes) = (BTreeMap::new(), 0);
    for name in request.keys().map(|name| name.as_str()).filter(|name| is_stored(name)) {
        let mut value = header(request, name).unwrap_or_default().to_owned();
        if name == "content-encoding" {
            let codings: Vec<_> = value.split(',').filter(|coding| coding.trim() != "aws-chunked").collect();
            value = codings.join(",").trim().to_owned();
        }
        if let Some(key) = name.strip_prefix(METADATA_PREFIX) {
            metadata_bytes += key.len() + value.len();
            if !value.is_ascii() {
                // RFC 2047, the form in which S3 returns such values.
                value = format!("=?UTF-8?B?{}?=", BASE64_STANDARD.encode(&value));
            }
        } else if value.is_empty() {
            continue;
        }
        stored.insert(name.to_owned(), value);
    }
    if metadata_bytes > METADATA_BYTES_MAX {
        return Err(s3_error!(MetadataTooLarge, "the user metadata exceeds {METADATA_BYTES_MAX} bytes"));
    }
    Ok(stored)
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Tags(pub BTreeMap<String, String>);

impl Tags {
    /// The extended attribute of a file whose store does not have its tags. The master drops it after an upload.
    pub const XATTR: &str = "s3.tags";
    const HEADER: &str = "x-amz-tagging";

    /// Checks S3's limits on tags.
    pub fn new(pairs: impl Iterator<Item = (String, String)>) -> S3Result<Tags> {
        let fits = |text: &str, limit| text.chars().count() <= limit && !text.contains(char::is_control);
        let mut tags = BTreeMap::new();
        for (key, value) in pairs {
            if key.is_empty() || !fits(&key, TAG_KEY_CHARS_MAX) || !fits(&value, TAG_VALUE_CHARS_MAX) {
                return Err(s3_error!(
                    InvalidTag,
                    "a tag has 1 to {TAG_KEY_CHARS_MAX} printable characters, and its value up to {TAG_VALUE_CHARS_MAX}"
                ));
            }
            if tags.insert(key, value).is_some() || tags.len() > TAGS_MAX {
                return Err(s3_error!(InvalidTag, "an object has at most {TAGS_MAX} tags, with distinct keys"));
            }
        }
        Ok(Tags(tags))
    }

    /// Returns the tags as a URL-encoded query, the form of `x-amz-tagging`.
    pub fn to_query(&self) -> String {
        let encode = |text: &String| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
        self.0.iter().map(|(key, value)| [key, value].map(encode).join("=")).collect::<Vec<_>>().join("&")
    }

    /// Returns the value of the extended attribute, or `None` if there are no tags.
    pub fn encode(&self) -> Option<Vec<u8>> {
        (!self.0.is_empty()).then(|| to_json(self))
    }
}

pub(crate) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("all map keys are strings")
}
