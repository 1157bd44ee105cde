//! The content headers, user metadata and tags of an object.

use crate::call::{Call, header};
use crate::copy_rights::OWNER_ONLY;
use base64::prelude::{BASE64_STANDARD, Engine};
use client::WriteOptions;
use client::files::Entry;
use http::HeaderMap;
use meta::Access;
use s3s::{S3Result, dto, s3_error};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use types::Mode;
use ufs::TAGS_HEADER;

pub(crate) const CONTENT_HEADERS: [&str; 6] =
    ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"];
const METADATA_PREFIX: &str = "x-amz-meta-";
const METADATA_BYTES_MAX: usize = 2048;
const TAGS_MAX: usize = 10;
const TAG_KEY_CHARS_MAX: usize = 128;
const TAG_VALUE_CHARS_MAX: usize = 256;
const TAG_PUNCTUATION: &str = "+-=._:/@";
const RESERVED_TAG_PREFIX: &str = "aws:";

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Attributes {
    pub headers: BTreeMap<String, String>,
    pub tags: Tags,
    /// The rights of the private source of a copy.
    #[serde(skip)]
    pub rights: Option<Access>,
}

impl Attributes {
    pub fn of_request(call: &Call) -> S3Result<Attributes> {
        let tags = form_urlencoded::parse(call.header(TAGS_HEADER).unwrap_or_default().as_bytes());
        Ok(Attributes { headers: stored_headers(&call.headers)?, tags: Tags::new(tags.into_owned())?, rights: None })
    }

    /// Returns the known attributes. The store may have other tags by now; see [`Call::tags_to_copy`].
    pub fn of(entry: &Entry) -> Attributes {
        let mut headers = entry.headers.clone().unwrap_or_default();
        let mut tags = ufs::decode_tags(&headers.remove(TAGS_HEADER).unwrap_or_default());
        headers.retain(|name, _| is_stored(name));
        let own = entry.status.xattr.get(Tags::XATTR).and_then(|json| serde_json::from_slice::<Tags>(json).ok());
        tags.extend(own.unwrap_or_default().0);
        Attributes { headers, tags: Tags(tags), rights: None }
    }

    /// Returns the headers of a write, which include its tags.
    pub fn write_headers(&self) -> BTreeMap<String, String> {
        let mut headers = self.headers.clone();
        ufs::set_tags_header(&mut headers, &self.tags.0);
        headers
    }

    pub fn write_options(&self) -> WriteOptions {
        let mode = if self.rights.is_some() { OWNER_ONLY } else { Mode::new(0o666) };
        WriteOptions { mode, ..WriteOptions::default() }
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

    /// Checks S3's rules for the tags of an object.
    pub fn new(pairs: impl Iterator<Item = (String, String)>) -> S3Result<Tags> {
        Tags::at_most(TAGS_MAX, pairs)
    }

    /// Checks S3's rules for tags. S3 counts their characters in UTF-16.
    pub fn at_most(count_max: usize, pairs: impl Iterator<Item = (String, String)>) -> S3Result<Tags> {
        let fits = |text: &str, limit| text.encode_utf16().count() <= limit && text.chars().all(is_tag_character);
        let mut tags = BTreeMap::new();
        for (key, value) in pairs {
            if key.is_empty() || !fits(&key, TAG_KEY_CHARS_MAX) || !fits(&value, TAG_VALUE_CHARS_MAX) {
                return Err(s3_error!(
                    InvalidTag,
                    "the key of a tag has 1 to {TAG_KEY_CHARS_MAX} characters, and its value up to \
                     {TAG_VALUE_CHARS_MAX}; use only letters, digits, spaces and {TAG_PUNCTUATION}"
                ));
            }
            if key.starts_with(RESERVED_TAG_PREFIX) {
                return Err(s3_error!(InvalidTag, "tag keys that start with {RESERVED_TAG_PREFIX} are reserved"));
            }
            if tags.insert(key, value).is_some() || tags.len() > count_max {
                return Err(s3_error!(InvalidTag, "use at most {count_max} tags, with distinct keys"));
            }
        }
        Ok(Tags(tags))
    }

    pub fn into_tag_set(self) -> dto::TagSet {
        self.0.into_iter().map(|(key, value)| dto::Tag { key: Some(key), value: Some(value) }).collect()
    }

    /// Returns the tags as a URL-encoded query, the form of `x-amz-tagging`.
    pub fn to_query(&self) -> String {
        ufs::encode_tags(&self.0)
    }

    /// Returns the value of the extended attribute, or `None` if there are no tags.
    pub fn encode(&self) -> Option<Vec<u8>> {
        (!self.0.is_empty()).then(|| to_json(self))
    }
}

pub(crate) fn tag_pairs(tagging: dto::Tagging) -> impl Iterator<Item = (String, String)> {
    tagging.tag_set.into_iter().map(|tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default()))
}

fn is_tag_character(it: char) -> bool {
    it.is_alphanumeric() || (it.is_whitespace() && !it.is_control()) || TAG_PUNCTUATION.contains(it)
}

pub(crate) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("all map keys are strings")
}
