//! The parameters that listings of objects and of uploads share.

use crate::call::{Call, parameter};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use s3s::{S3Result, dto, s3_error};

/// The memory reserved for a page of entries and its XML.
pub(super) const PAGE_BYTES: u64 = 2 << 20;
pub(super) const PAGE_ITEMS_MAX: usize = 1000;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'/').remove(b'*');

pub(super) struct Query {
    pub prefix: String,
    pub delimiter: Option<String>,
    pub limit: usize,
    is_url_encoded: bool,
}

impl Query {
    /// Reads the parameters and reserves memory for the page.
    pub async fn new(call: &Call, limit: Option<i32>) -> S3Result<Query> {
        let text = |name| parameter(&call.uri, name).filter(|value| !value.is_empty()).map(String::from);
        let is_url_encoded = match text("encoding-type").as_deref() {
            None => false,
            Some("url") => true,
            Some(_) => return Err(s3_error!(InvalidArgument, "encoding-type must be url")),
        };
        let limit = limit.map_or(Ok(PAGE_ITEMS_MAX), usize::try_from);
        let limit = limit.map_err(|_| s3_error!(InvalidArgument, "the page size cannot be negative"))?;
        call.exchange.reserve(PAGE_BYTES).await?;
        let (prefix, delimiter) = (text("prefix").unwrap_or_default(), text("delimiter"));
        Ok(Query { prefix, delimiter, limit: limit.min(PAGE_ITEMS_MAX), is_url_encoded })
    }

    /// Returns `key` up to and including the first delimiter after the prefix.
    pub fn common_prefix<'a>(&self, key: &'a str) -> Option<&'a str> {
        let (_, rest) = key.strip_prefix(&self.prefix)?.split_once(self.delimiter.as_ref()?)?;
        Some(&key[..key.len() - rest.len()])
    }

    pub fn encode(&self, text: &str) -> String {
        if self.is_url_encoded { url_encode(text) } else { text.to_owned() }
    }

    pub fn encoded_delimiter(&self) -> Option<String> {
        self.delimiter.as_ref().map(|delimiter| self.encode(delimiter))
    }

    pub fn describe_prefix(&self, prefix: &str) -> dto::CommonPrefix {
        dto::CommonPrefix { prefix: Some(self.encode(prefix)) }
    }
}

pub(super) fn url_encode(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}
