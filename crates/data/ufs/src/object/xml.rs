//! The XML documents that S3 and COS return.

use quick_xml::events::Event;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Parses a document whose root element is `root`. Without that check, any HTML page would parse as an empty result.
pub(super) fn parse<T: DeserializeOwned>(root: &str, body: &[u8]) -> Result<T, String> {
    // Stores send whitespace to keep the connection alive during a long request. Azure sends a byte order mark.
    let text = std::str::from_utf8(body).map_err(|_| "it is not UTF-8")?.trim_start_matches('\u{feff}').trim_start();
    let mut reader = quick_xml::Reader::from_str(text);
    loop {
        match reader.read_event() {
            Ok(Event::Start(tag) | Event::Empty(tag)) if tag.local_name().as_ref() == root => break,
            Ok(Event::Start(_) | Event::Empty(_) | Event::Eof) | Err(_) => return Err(format!("it is not a {root}")),
            Ok(_) => {}
        }
    }
    quick_xml::de::from_str(text).map_err(|error| format!("its {root} cannot be parsed: {error}"))
}

/// Converts an ISO 8601 timestamp to nanoseconds since 1970.
pub(super) fn time_ns(text: Option<&str>) -> Option<i128> {
    text?.parse().ok().map(jiff::Timestamp::as_nanosecond)
}

/// `Error`, as a whole response or for one key of a bulk delete.
#[derive(Deserialize, Default)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Refusal {
    pub key: String,
    pub code: String,
    pub message: String,
}

/// `ListBucketResult`, of both versions of ListObjects.
#[derive(Deserialize, Default)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Listing {
    pub is_truncated: Option<bool>,
    pub encoding_type: String,
    pub next_continuation_token: String,
    pub next_marker: String,
    /// Only the first version of ListObjects has this element, and only the second has `key_count`.
    pub marker: Option<String>,
    pub key_count: Option<String>,
    pub contents: Vec<Listed>,
    pub common_prefixes: Vec<CommonPrefix>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Listed {
    pub key: String,
    pub size: u64,
    /// Only OSS reports a type.
    #[serde(rename = "Type")]
    pub kind: Option<String>,
    pub storage_class: Option<String>,
    pub e_tag: Option<String>,
    pub last_modified: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CommonPrefix {
    pub prefix: String,
}

/// `InitiateMultipartUploadResult`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Initiated {
    pub upload_id: String,
}

/// `CopyObjectResult`, `CopyPartResult` or `CompleteMultipartUploadResult`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Stored {
    pub e_tag: String,
    pub last_modified: Option<String>,
}

/// `ListPartsResult`.
#[derive(Deserialize)]
pub(super) struct Parts {
    #[serde(default, rename = "Part")]
    pub parts: Vec<ListedPart>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ListedPart {
    pub part_number: u64,
    pub e_tag: String,
}

/// `DeleteResult`. In quiet mode it lists only failures.
#[derive(Deserialize)]
pub(super) struct Deleted {
    #[serde(default, rename = "Error")]
    pub errors: Vec<Refusal>,
    #[serde(default, rename = "Deleted")]
    pub deleted: Vec<DeletedKey>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct DeletedKey {
    pub key: String,
}

/// `Tagging`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Tagging {
    pub tag_set: TagSet,
}

#[derive(Deserialize)]
pub(super) struct TagSet {
    #[serde(default, rename = "Tag")]
    pub tags: Vec<Tag>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Tag {
    pub key: String,
    pub value: String,
}
