//! Server-side copies that keep the source's encryption, storage class, headers and tags.
//!
//! Object ACLs are not copied, because reading one costs a further request. The copy gets the mount's canned ACL.

mod content_type;
mod form;
mod new_object;
mod parts;
mod progress;
mod streamed;

pub(super) use form::{PartRefusal, is_refusal};
pub use new_object::CopyDirectives;
pub(super) use parts::{copy_part, equal_prefix_parts, prefix_parts};
pub(super) use progress::CopyProgress;

use super::condition::Mutation;
use super::headers::is_content_header;
use super::multipart::Multipart;
use super::provider::Protocol;
use super::request::{Call, Head};
use super::s3::host_of;
use super::tags::{IGNORED_QUERY, TagResponse};
use super::write::{ObjectWriter, is_voided};
use super::{Bucket, ObjectStore, azure, bare_tag, header_tag, xml};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::layered::RequestCost;
use crate::store::{Condition, WriteOptions, Writer};
use crate::tags::encode_tags;
use crate::version::{CopySource, ObjectVersion};
use form::{PartsFor, PlannedUpload};
use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method};
use types::{Fingerprint, Quirk};

/// The number of uploads that a copy starts if their completions race with other requests.
const UPLOADS_MAX: u32 = 3;

impl Bucket {
    /// Looks up an object that is to be deleted once it has been copied.
    pub(super) async fn rename_source(&self, verb: Verb, key: &Key) -> Result<Option<Head>, UfsError> {
        if self.provider.protocol != Protocol::Blob || self.is_accelerated.get() != Some(&false) {
            return self.head(verb, key).await;
        }
        azure::list::rename_source(self, key).await
    }
}

impl ObjectStore {
    /// Returns whether the store itself refuses a copy from another version, or onto an unexpected target.
    pub fn enforces_copy_conditions(&self) -> bool {
        let gaps =
            [Quirk::NoCopyIfAbsent, Quirk::NoCopyIfMatch, Quirk::NoMultipartSourceIfMatch, Quirk::RealDirectories];
        self.bucket.enforces_conditions() && !gaps.into_iter().any(|quirk| self.bucket.has(quirk))
    }

    /// Copies `source` if `to` holds `replaced`, where `None` means no object. Looks up neither key first.
    ///
    /// Returns `None`, without a request, unless the store can check both versions. Fails with `Changed`, `NotFound`
    /// or `AlreadyExists` if either has changed, and only further lookups can tell which.
    pub fn copy_looked_up<'a>(
        &'a self,
        source: CopySource,
        to: &'a str,
        replaced: Option<&ObjectVersion>,
    ) -> Option<BoxFuture<'a, Result<ObjectVersion, UfsError>>> {
        let comparable = |version: &ObjectVersion| version.fingerprint.clone().filter(|it| header_tag(it).is_some());
        let condition = match replaced {
            Some(replaced) => Condition::Is(comparable(replaced)?),
            None => Condition::Absent,
        };
        let is_guarded = self.enforces_copy_conditions() && comparable(&source.version).is_some();
        let content_type = source.content_type;
        let source = Head { headers: source.headers.filter(|_| is_guarded)?, version: source.version };
        Some(Box::pin(async move {
            let from = &Key::unchecked(&source.version.key);
            let to = &Key::unchecked(to);
            check_keys(&self.bucket, from, to)?;
            let content_type = content_type.as_deref();
            CopyJob { store: self, from, source, to, condition: &condition, content_type }.run().await
        }))
    }
}

/// Copies `from` to `to` if `check` accepts the current version of `from` and `condition` holds for `to`.
pub(super) async fn copy(
    store: &ObjectStore,
    from: &Key,
    check: impl FnOnce(&ObjectVersion) -> Result<(), Failure>,
    to: &Key,
    condition: &Condition,
    content_type: Option<&str>,
) -> Result<ObjectVersion, UfsError> {
    let bucket = &store.bucket;
    check_keys(bucket, from, to)?;
    let source = rename_source(store, from).await?.ok_or_else(|| bucket.error(Verb::Copy, from, Failure::NotFound))?;
    check(&source.version).map_err(|failure| bucket.error(Verb::Copy, from, failure))?;
    CopyJob { store, from, source, to, condition, content_type }.run().await
}

/// Copies `version` if `to` holds `replaced`, where `None` means no object. Looks up both keys at once.
pub(super) async fn copy_over(
    store: &ObjectStore,
    version: &ObjectVersion,
    to: &Key,
    replaced: Option<&ObjectVersion>,
    content_type: Option<&str>,
) -> Result<ObjectVersion, UfsError> {
    let bucket = &store.bucket;
    let from = &Key::unchecked(&version.key);
    check_keys(bucket, from, to)?;
    let target = store.policy.run(Verb::Copy, to, RequestCost::Metadata, || bucket.version(Verb::Copy, to));
    let (source, target) = tokio::join!(Box::pin(rename_source(store, from)), Box::pin(target));
    let target = target?;
    let condition = match replaced {
        Some(replaced) => replaced.overwrite_condition(target.as_ref()),
        None if target.is_some() => Err(Failure::AlreadyExists),
        None => Ok(Condition::Absent),
    };
    let condition = condition.map_err(|failure| bucket.error(Verb::Copy, to, failure))?;
    let source = source?.ok_or_else(|| bucket.error(Verb::Copy, from, Failure::NotFound))?;
    version.check(&source.version).map_err(|failure| bucket.error(Verb::Copy, from, failure))?;
    CopyJob { store, from, source, to, condition: &condition, content_type }.run().await
}

fn check_keys(bucket: &Bucket, from: &Key, to: &Key) -> Result<(), UfsError> {
    bucket.check_dots(Verb::Copy, to)?;
    for key in [from, to] {
        bucket.check_key_length(Verb::Copy, key)?;
        if key.is_root() {
            return Err(bucket.error(Verb::Copy, key, Failure::IsDirectory));
        }
    }
    Ok(())
}

pub(super) async fn head(store: &ObjectStore, key: &Key) -> Result<Option<Head>, UfsError> {
    store.policy.run(Verb::Copy, key, RequestCost::Metadata, || store.bucket.head(Verb::Copy, key)).await
}

async fn rename_source(store: &ObjectStore, key: &Key) -> Result<Option<Head>, UfsError> {
    store.policy.run(Verb::Copy, key, RequestCost::Metadata, || store.bucket.rename_source(Verb::Copy, key)).await
}

/// Looks up the source of a copy. Fails with `Changed` if it is missing or another version.
pub(super) async fn head_of_version(store: &ObjectStore, source: &ObjectVersion) -> Result<Head, UfsError> {
    let key = Key::unchecked(&source.key);
    match head(store, &key).await? {
        Some(head) if head.version.fingerprint == source.fingerprint && head.version.length == source.length => {
            Ok(head)
        }
        other => {
            let found = other.map_or_else(|| "nothing".to_owned(), |head| head.version.to_string());
            Err(store.bucket.error(Verb::Copy, &key, Failure::Changed { expected: source.to_string(), found }))
        }
    }
}

struct CopyJob<'a> {
    store: &'a ObjectStore,
    from: &'a Key,
    source: Head,
    to: &'a Key,
    condition: &'a Condition,
    /// The type for the copy of a source that has none.
    content_type: Option<&'a str>,
}

impl CopyJob<'_> {
    async fn run(mut self) -> Result<ObjectVersion, UfsError> {
        let bucket = &self.store.bucket;
        let is_exclusive = *self.condition == Condition::Absent;
        let _running = bucket.copy_progress.begin(self.to);
        let mut outcome = self.send().await;
        // The type must not cost the rename.
        if outcome.as_ref().is_err_and(is_refusal) && self.added_type().is_some() {
            self.content_type = None;
            outcome = self.send().await;
        }
        match outcome {
            Ok(copy) => Ok(copy),
            // Status 412 does not say whether the condition on the source or on the target failed.
            Err(error) if error.is_changed() && is_exclusive && head(self.store, self.to).await?.is_some() => {
                Err(bucket.error(Verb::Copy, self.to, Failure::AlreadyExists))
            }
            Err(error) => Err(bucket.error(Verb::Copy, self.from, error.failure().clone())),
        }
    }

    async fn send(&self) -> Result<ObjectVersion, UfsError> {
        let bucket = &self.store.bucket;
        if bucket.provider.protocol == Protocol::Blob {
            return Box::pin(self.as_blob()).await;
        }
        match streamed::check_copyable(self.store, &self.source).await {
            Err(error) if error.is_unsupported() => return Box::pin(self.streamed()).await,
            checked => checked?,
        }
        let mut uploads = 0;
        let mut conflict = None;
        while let Some(upload) = Box::pin(self.upload_with_parts(self.planned_upload())).await? {
            uploads += 1;
            match Box::pin(self.complete(upload)).await {
                Err(error) if is_voided(&error) && uploads < UPLOADS_MAX => conflict = Some(error),
                outcome => return outcome,
            }
        }
        // Another writer is at work, and one request may not enforce the condition.
        if let Some(error) = conflict {
            return Err(error);
        }
        let outcome = self.in_one_request().await;
        bucket.part_refusal.record_plain_form(self.to, outcome.is_ok());
        outcome
    }

    /// Sends Copy Blob, which takes any size and keeps everything but the tags and the tier.
    async fn as_blob(&self) -> Result<ObjectVersion, UfsError> {
        let mut headers = self.storage_headers();
        if self.reports_tags() {
            headers.extend(self.tagging_header().await?);
        }
        let source = &self.source.version;
        let call = with_source(self.store.bucket.call(Verb::Copy, Method::PUT, self.to).headers(&headers), source);
        azure::copy::copy_blob(self.store, &call, self.condition, source.length).await
    }

    async fn in_one_request(&self) -> Result<ObjectVersion, UfsError> {
        let ObjectStore { bucket, policy } = self.store;
        let mut headers = self.storage_headers();
        if self.added_type().is_some() {
            let replace = HeaderValue::from_static(bucket.provider.replace_directive);
            headers.insert(bucket.provider.header("metadata-directive"), replace);
            headers.extend(self.metadata_headers());
        }
        let call = bucket.call(Verb::Copy, Method::PUT, self.to).headers(&headers);
        let call = with_source(call, &self.source.version);
        // The store may ignore the condition, and beside a large copy a check costs little.
        let needs_check =
            bucket.lacks(Mutation::Copy, self.condition) || self.source.version.length > bucket.copy_part_bytes();
        let send = || async {
            if needs_check {
                bucket.check_condition(self.to, self.condition).await?;
            }
            let response = call.send_if(Mutation::Copy, self.condition).await?;
            let stored: xml::Stored = call.parse("CopyObjectResult", &response)?;
            Ok(ObjectVersion {
                mtime_ns: xml::time_ns(stored.last_modified.as_deref()),
                version_id: bucket.version_id(response.headers()),
                ..self.copy_with_tag(bare_tag(&stored.e_tag))
            })
        };
        let copy = policy.publish(Verb::Copy, self.from, RequestCost::Copy(self.source.version.length), send).await?;
        // Such a store gives a copy the ETag of its source, so another ETag suggests another version.
        if bucket.has(Quirk::NoMultipartSourceIfMatch) && copy.fingerprint != self.source.version.fingerprint {
            head_of_version(self.store, &self.source.version).await?;
        }
        if copy.mtime_ns.is_some() { Ok(copy) } else { self.with_time(copy).await }
    }

    fn planned_upload(&self) -> PlannedUpload {
        let mut headers = self.storage_headers();
        headers.extend(self.metadata_headers());
        PlannedUpload { purpose: PartsFor::Speed, headers, keeps_tags: true, log: self.store.policy.copy_log() }
    }

    /// Completes an upload that has all its parts, or else aborts it.
    async fn complete(&self, upload: Multipart) -> Result<ObjectVersion, UfsError> {
        let options = WriteOptions { condition: self.condition.clone(), ..WriteOptions::default() };
        let length = self.source.version.length;
        let mut writer = ObjectWriter::completing(self.store, self.to, options, upload, length, false);
        // A store that ignores the condition on each part could have mixed two versions of the source.
        let outcome = match self.check_source().await {
            Ok(()) => Box::pin(writer.finish_multipart()).await,
            Err(error) => Err(error),
        };
        if outcome.is_err() {
            writer.abort().await.ok(); // a failed abort is retried in the background
        }
        outcome
    }

    async fn check_source(&self) -> Result<(), UfsError> {
        let current = head(self.store, self.from).await?.ok_or(Failure::NotFound);
        current
            .and_then(|current| self.source.version.check(&current.version))
            .map_err(|failure| self.store.bucket.error(Verb::Copy, self.from, failure))
    }

    fn copy_with_tag(&self, tag: String) -> ObjectVersion {
        let key = self.to.to_string();
        let length = self.source.version.length;
        ObjectVersion { key, length, mtime_ns: None, fingerprint: Some(Fingerprint::Etag(tag)), version_id: None }
    }

    /// Adds the modification time, unless another writer has already replaced the copy.
    async fn with_time(&self, copy: ObjectVersion) -> Result<ObjectVersion, UfsError> {
        let message = match head(self.store, self.to).await.map_err(UfsError::with_unknown_outcome)? {
            Some(found) if found.version.is_same_version(&copy) => return Ok(found.version),
            Some(found) if found.version.fingerprint != copy.fingerprint => return Ok(copy),
            Some(found) => format!("the copy has {} bytes, its source {}", found.version.length, copy.length),
            None => "it acknowledged the copy, but the target does not exist".to_owned(),
        };
        Err(self.store.bucket.error(Verb::Copy, self.to, Failure::Contradiction { words: message }))
    }

    fn storage_headers(&self) -> HeaderMap {
        self.store.bucket.copy_headers(&self.source)
    }

    /// Returns the headers and tags that a single-request copy keeps by itself, but a multipart copy does not.
    async fn content_headers(&self) -> Result<HeaderMap, UfsError> {
        let mut headers = self.metadata_headers();
        if self.reports_tags() {
            headers.extend(self.tagging_header().await?);
        }
        Ok(headers)
    }

    fn metadata_headers(&self) -> HeaderMap {
        let mut headers = self.store.bucket.vendor_headers(&self.source, &["meta-"]);
        headers.extend(self.source.select(|name| is_content_header(name, &self.source.headers)));
        if let Some(added) = self.added_type() {
            headers.insert(CONTENT_TYPE, added);
        }
        headers
    }

    fn reports_tags(&self) -> bool {
        self.store.bucket.has_tags(&self.source.headers)
    }

    /// Reads the source's tags, and returns the header that sets them.
    async fn tagging_header(&self) -> Result<HeaderMap, UfsError> {
        let ObjectStore { bucket, policy } = self.store;
        let read = || bucket.request_tags(Verb::Copy, self.from);
        match policy.run(Verb::Copy, self.from, RequestCost::Metadata, read).await {
            Ok(TagResponse::Tags(tags)) => self.store.tagging_header(self.to, &encode_tags(&tags)),
            Ok(TagResponse::NoTagSet) => Ok(HeaderMap::new()),
            // Unlike "not implemented", this does not say that the object has no tags.
            Ok(TagResponse::Ignored) => {
                Err(bucket.error(Verb::Copy, self.from, Failure::BadRequest { words: IGNORED_QUERY.into() }))
            }
            Err(error) if error.is_unsupported() && !self.reports_tags() => Ok(HeaderMap::new()),
            Err(error) => Err(error),
        }
    }
}

/// Names the source of a copy request and pins its content.
pub(super) fn with_source<'a>(mut call: Call<'a>, source: &ObjectVersion) -> Call<'a> {
    let bucket = call.bucket;
    let is_comparable = |tag: &String| !(tag.contains('-') && bucket.has(Quirk::NoMultipartSourceIfMatch));
    if let Some(tag) = source.fingerprint.as_ref().and_then(header_tag).filter(is_comparable) {
        call = call.vendor_header("copy-source-if-match", tag);
    }
    for (name, value) in &bucket.options.customer_key {
        call = call.vendor_header(&name.as_str().replace(bucket.provider.header_prefix, "copy-source-"), value);
    }
    // COS names the source bucket by its host.
    let host = host_of(&bucket.url).filter(|host| bucket.provider.copies_by_host && host.starts_with(&bucket.name));
    let origin = match bucket.provider.protocol {
        Protocol::S3 => host.unwrap_or_else(|| format!("/{}", bucket.name)),
        Protocol::Blob => bucket.url.clone(),
    };
    call.vendor_header("copy-source", format!("{origin}/{}", bucket.encoded_path(&Key::unchecked(&source.key))))
}
