//! Finds out which fallbacks the copies in a store need, for reports. A copy itself finds that out as it goes.

use super::copy::is_refusal;
use super::headers::forces_download;
use super::multipart::Multipart;
use super::part::to_u64;
use super::provider::Protocol;
use super::request::Head;
use super::tags::TagResponse;
use super::{ObjectStore, copy};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::layered::RequestCost;
use futures::future::BoxFuture;
use types::Quirk;

/// Amazon S3 copies a range only of an object above 5 MB.
const SOURCE_BYTES: usize = 6 << 20;
const CONCURRENT_PARTS: usize = 4;

/// A behaviour of a store to which copies adapt. It may cost time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Fallback {
    AddedHeaders,
    CopiesByReference,
    MissingTagSets,
    UnreadableTags,
    UnreadableAnnotations,
    RefusedPartCopies,
    ThrottledPartCopies,
}

impl Fallback {
    /// Returns the name that reports use.
    pub fn name(self) -> &'static str {
        match self {
            Fallback::AddedHeaders => "added-headers",
            Fallback::CopiesByReference => "copies-by-reference",
            Fallback::MissingTagSets => "missing-tag-sets",
            Fallback::UnreadableTags => "unreadable-tags",
            Fallback::UnreadableAnnotations => "unreadable-annotations",
            Fallback::RefusedPartCopies => "refused-part-copies",
            Fallback::ThrottledPartCopies => "throttled-part-copies",
        }
    }

    /// Describes the store's behaviour and its consequence.
    pub fn description(self) -> &'static str {
        match self {
            Fallback::AddedHeaders => "the store adds headers to its responses, so a large copy takes one request",
            Fallback::CopiesByReference => "the store copies without moving data, so a large copy takes one request",
            Fallback::MissingTagSets => {
                "the store answers 404 for the tags of an untagged object, which counts as none"
            }
            Fallback::UnreadableTags => "tags cannot be read, so a large copy takes one request",
            Fallback::UnreadableAnnotations => {
                "without s3:ListObjectAnnotations, a large copy takes one request, and one above 5 GB drops any annotations"
            }
            Fallback::RefusedPartCopies => {
                "the store refuses to copy parts, so a large copy takes one request, and an append uploads the whole file"
            }
            Fallback::ThrottledPartCopies => "the store throttles concurrent copies, so fewer parts run at a time",
        }
    }
}

impl ObjectStore {
    /// Returns the fallbacks that the responses about an existing object reveal. Writes nothing.
    pub fn read_fallbacks<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Vec<Fallback>, UfsError>> {
        Box::pin(async move {
            let object = copy::head(self, key).await?;
            self.fallbacks_of(&object.ok_or_else(|| self.bucket.error(Verb::Stat, key, Failure::NotFound))?).await
        })
    }

    /// Like [`ObjectStore::read_fallbacks`], and also copies parts. Leaves one object in the scratch directory `dir`.
    pub fn probe_fallbacks<'a>(&'a self, dir: &'a Key) -> BoxFuture<'a, Result<Vec<Fallback>, UfsError>> {
        Box::pin(async move {
            let key = Key::unchecked(&format!("{dir}parts"));
            let object = self.put_probe(&key, vec![0; SOURCE_BYTES]).await?;
            let mut fallbacks = self.fallbacks_of(&object).await?;
            if !self.bucket.has(Quirk::NoPartCopy) {
                match self.copy_concurrent_parts(&key, &object).await {
                    Err(error) if is_refusal(&error) => fallbacks.push(Fallback::RefusedPartCopies),
                    was_throttled => fallbacks.extend(was_throttled?.then_some(Fallback::ThrottledPartCopies)),
                }
            }
            Ok(fallbacks)
        })
    }

    async fn fallbacks_of(&self, object: &Head) -> Result<Vec<Fallback>, UfsError> {
        let ObjectStore { bucket, policy } = self;
        let key = &Key::unchecked(&object.version.key);
        let mut fallbacks = Vec::new();
        // Azure copies a blob of any size with one request.
        if bucket.provider.protocol == Protocol::Blob {
            return Ok(fallbacks);
        }
        fallbacks.extend(forces_download(&object.headers).then_some(Fallback::AddedHeaders));
        fallbacks.extend(bucket.copies_by_reference(object).then_some(Fallback::CopiesByReference));
        match policy.run(Verb::Stat, key, RequestCost::Metadata, || bucket.request_tags(Verb::Stat, key)).await {
            Ok(TagResponse::Tags(_)) => {}
            Ok(TagResponse::NoTagSet) => fallbacks.push(Fallback::MissingTagSets),
            Ok(TagResponse::Ignored) => fallbacks.push(Fallback::UnreadableTags),
            Err(error) if error.is_unsupported() => {}
            Err(error) if is_refusal(&error) => fallbacks.push(Fallback::UnreadableTags),
            Err(error) => return Err(error),
        }
        if bucket.is_in_amazon_s3(object) {
            match policy.run(Verb::Stat, key, RequestCost::Metadata, || bucket.has_annotations(Verb::Stat, key)).await {
                Ok(_) => {}
                Err(error) if is_refusal(&error) => fallbacks.push(Fallback::UnreadableAnnotations),
                Err(error) => return Err(error),
            }
        }
        fallbacks.extend(bucket.has(Quirk::NoPartCopy).then_some(Fallback::RefusedPartCopies));
        Ok(fallbacks)
    }

    /// Copies `object` into several parts of an upload, and aborts that. Returns whether the store has throttled any.
    async fn copy_concurrent_parts(&self, key: &Key, object: &Head) -> Result<bool, UfsError> {
        let mut upload = Multipart::begin(self, Verb::Copy, key, self.probe_headers(), None).await?;
        let ranges = vec![0..to_u64(SOURCE_BYTES); CONCURRENT_PARTS];
        let outcome = Box::pin(upload.copy_parts(&object.version, ranges)).await;
        upload.abort().await.ok(); // a failed abort is retried in the background
        outcome
    }
}
