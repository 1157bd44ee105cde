//! Reads and replaces the tags of an object or directory marker.

use super::provider::Protocol;
use super::request::Call;
use super::transport::text;
use super::{Bucket, ObjectStore, xml};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::layered::RequestCost;
use crate::tags::{Tags, decode_tags};
use http::Method;
use http::header::ETAG;
use quick_xml::escape::escape;

pub(super) const NO_TAGS: &str = "this store has no object tags";
pub(super) const IGNORED_QUERY: &str = "the store sent the object instead of its tags";

/// The ways in which stores answer a request for tags.
pub(super) enum TagResponse {
    Tags(Tags),
    /// Status 404 for an object that exists, and has no tags.
    NoTagSet,
    /// The object itself.
    Ignored,
}

impl ObjectStore {
    /// Gives a new object the tags among the headers of the request that created it. A failure is only logged: the
    /// object is already visible, and a caller that repeated an append would add its bytes twice.
    pub(super) async fn repeat_tags(&self, key: &Key, request_headers: &http::HeaderMap) {
        let tags = decode_tags(text(request_headers, &self.bucket.provider.header("tagging")).unwrap_or_default());
        let set = || self.bucket.set_tags(key, &tags);
        if let Err(error) = Box::pin(self.policy.run(Verb::SetAttributes, key, RequestCost::Metadata, set)).await {
            tracing::warn!(%error, "cannot set the tags of a new object");
        }
    }
}

impl Bucket {
    pub(super) async fn tags(&self, verb: Verb, key: &Key) -> Result<Tags, UfsError> {
        match self.request_tags(verb, key).await? {
            TagResponse::Tags(tags) => Ok(tags),
            TagResponse::NoTagSet => Ok(Tags::new()),
            TagResponse::Ignored => Err(self.error(verb, key, Failure::Unsupported { words: IGNORED_QUERY.into() })),
        }
    }

    pub(super) async fn request_tags(&self, verb: Verb, key: &Key) -> Result<TagResponse, UfsError> {
        let call = self.tagging_call(verb, Method::GET, key)?;
        let Some(response) = call.get_subresource().await? else { return Ok(TagResponse::Ignored) };
        // The status is the same for a missing object. Some stores add a suffix to this code.
        if xml::parse::<xml::Refusal>("Error", response.body()).is_ok_and(|it| it.code.starts_with("NoSuchTagSet")) {
            return Ok(TagResponse::NoTagSet);
        }
        let response = call.check_status(response)?;
        // Ceph sends no root element for an object whose tags it has dropped.
        if response.body().is_empty() || response.body().ends_with(b"?>") {
            return Ok(TagResponse::Tags(Tags::new()));
        }
        let tagging: xml::Tagging = match call.parse(self.tags_element(), &response) {
            Err(_) if response.headers().contains_key(ETAG) => return Ok(TagResponse::Ignored),
            parsed => parsed?,
        };
        Ok(TagResponse::Tags(tagging.tag_set.tags.into_iter().map(|tag| (tag.key, tag.value)).collect()))
    }

    pub(super) async fn set_tags(&self, key: &Key, tags: &Tags) -> Result<(), UfsError> {
        if tags.is_empty() && self.provider.protocol == Protocol::S3 {
            return self.tagging_call(Verb::SetAttributes, Method::DELETE, key)?.send().await.map(drop);
        }
        let element = |(key, value): (&String, &String)| {
            format!("<Tag><Key>{}</Key><Value>{}</Value></Tag>", escape(key), escape(value))
        };
        let root = self.tags_element();
        let document = format!("<{root}><TagSet>{}</TagSet></{root}>", tags.iter().map(element).collect::<String>());
        self.tagging_call(Verb::SetAttributes, Method::PUT, key)?.xml(document).send().await.map(drop)
    }

    pub(super) fn has_tags(&self, headers: &http::HeaderMap) -> bool {
        text(headers, &self.provider.header("tagging-count")).is_some_and(|count| count != "0")
    }

    fn tagging_call<'a>(&'a self, verb: Verb, method: Method, key: &'a Key) -> Result<Call<'a>, UfsError> {
        // The request could address the tags of the bucket.
        if key.is_root() {
            return Err(self.error(verb, key, Failure::IsDirectory));
        }
        if !self.provider.has_tags {
            return Err(self.error(verb, key, Failure::Unsupported { words: NO_TAGS.into() }));
        }
        let call = self.call(verb, method, key);
        Ok(match self.provider.protocol {
            Protocol::S3 => call.query("tagging", ""),
            Protocol::Blob => call.query("comp", "tags"),
        })
    }

    fn tags_element(&self) -> &'static str {
        match self.provider.protocol {
            Protocol::S3 => "Tagging",
            Protocol::Blob => "Tags",
        }
    }
}
