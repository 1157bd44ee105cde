//! Server-side copies that keep the source's encryption, storage class, headers and tags.
//!
//! Object ACLs are not copied, because reading one costs a further request. The copy gets the mount's canned ACL.

mod new_object;
mod streamed;

pub use new_object::CopyDirectives;

use super::checksum::looks_like_md5;
use super::condition::Mutation;
use super::multipart::{Multipart, PART_BYTES_MAX, Receipt, Target, is_conflict, part_bytes};
use super::provider::{Protocol, may_drop_tags};
use super::request::{Call, Head};
use super::s3::host_of;
use super::{Bucket, ObjectStore, azure, bare_tag, header_tag, xml};
use crate::error::{Failure, UfsError, Verb};
use crate::headers::CONTENT_HEADERS;
use crate::key::Key;
use crate::layered::RequestCost;
use crate::store::{COPIED_PREFIX_BYTES_MIN, Condition};
use crate::tags::encode_tags;
use crate::version::{CopySource, ObjectVersion};
use futures::future::BoxFuture;
use http::{HeaderMap, Method};
use std::ops::Range;
use std::sync::Arc;
use types::{Fingerprint, Quirk};

/// A copied part needs no buffer, so it is this many times larger than an uploaded one.
const COPY_PART_FACTOR: u64 = 8;
/// A larger object is copied faster in parallel parts, because a store copies each request at a limited rate.
const PARALLEL_COPY_BYTES_MIN: u64 = 128 << 20;
/// A copied prefix has at most this many parts, unless they would exceed the maximum size.
const PREFIX_PARTS_MAX: u64 = 500;
/// The number of uploads that a copy starts if their completions race with other requests.
const UPLOADS_MAX: u32 = 3;

impl Bucket {
    fn copy_part_bytes(&self) -> u64 {
        (self.options.part_bytes() * COPY_PART_FACTOR).min(PART_BYTES_MAX)
    }

    /// Returns whether to copy an object in one request.
    fn copies_in_one_request(&self, source: &Head) -> bool {
        let length = source.version.length;
        let gains_from_parts = length >= PARALLEL_COPY_BYTES_MIN && !self.needs_one_request(source);
        self.has(Quirk::NoPartCopy) || !(self.needs_parts(length) || gains_from_parts)
    }

    /// Returns whether the store's limit rules out one request, or the mount has chosen parts by setting their size.
    fn needs_parts(&self, length: u64) -> bool {
        length > self.provider.copy_bytes_max || (self.options.has_part_size() && length > self.copy_part_bytes())
    }

    /// Returns whether a copy in parts would lose something: an ETag that programs use as the MD5 of the content, or
    /// metadata that the store cannot put into a header.
    fn needs_one_request(&self, source: &Head) -> bool {
        let has = |suffix| source.headers.contains_key(self.provider.header(suffix));
        let is_tag_opaque = self.has_kms_key(source) || has("server-side-encryption-customer-algorithm");
        let has_md5_form = matches!(&source.version.fingerprint, Some(Fingerprint::Etag(tag)) if looks_like_md5(tag));
        (has_md5_form && !is_tag_opaque) || has("missing-meta")
    }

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
        let source = Head { headers: source.headers.filter(|_| is_guarded)?, version: source.version };
        Some(Box::pin(async move {
            let from = &Key::unchecked(&source.version.key);
            let to = &Key::unchecked(to);
            check_keys(&self.bucket, from, to)?;
            CopyJob { store: self, from, source, to, condition: &condition }.run().await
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
) -> Result<ObjectVersion, UfsError> {
    let bucket = &store.bucket;
    check_keys(bucket, from, to)?;
    let source = rename_source(store, from).await?.ok_or_else(|| bucket.error(Verb::Copy, from, Failure::NotFound))?;
    check(&source.version).map_err(|failure| bucket.error(Verb::Copy, from, failure))?;
    CopyJob { store, from, source, to, condition }.run().await
}

/// Copies `version` if `to` holds `replaced`, where `None` means no object. Looks up both keys at once.
pub(super) async fn copy_over(
    store: &ObjectStore,
    version: &ObjectVersion,
    to: &Key,
    replaced: Option<&ObjectVersion>,
) -> Result<ObjectVersion, UfsError> {
    let bucket = &store.bucket;
    let from = &Key::unchecked(&version.key);
    check_keys(bucket, from, to)?;
    let (source, target) = tokio::join!(Box::pin(rename_source(store, from)), Box::pin(head(store, to)));
    let target = target?.map(|head| head.version);
    let condition = match replaced {
        Some(replaced) => replaced.overwrite_condition(target.as_ref()),
        None if target.is_some() => Err(Failure::AlreadyExists),
        None => Ok(Condition::Absent),
    };
    let condition = condition.map_err(|failure| bucket.error(Verb::Copy, to, failure))?;
    let source = source?.ok_or_else(|| bucket.error(Verb::Copy, from, Failure::NotFound))?;
    version.check(&source.version).map_err(|failure| bucket.error(Verb::Copy, from, failure))?;
    CopyJob { store, from, source, to, condition: &condition }.run().await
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
}

impl CopyJob<'_> {
    async fn run(&self) -> Result<ObjectVersion, UfsError> {
        let bucket = &self.store.bucket;
        let is_exclusive = *self.condition == Condition::Absent;
        match self.send().await {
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
        let needs_parts = bucket.needs_parts(self.source.version.length);
        while !bucket.copies_in_one_request(&self.source) {
            uploads += 1;
            match self.in_parts(needs_parts).await {
                Err(error) if error.is_unsupported() => break,
                // The credential may be allowed to copy, but not to read tags or to start an upload.
                Err(error) if !needs_parts && matches!(error.failure(), Failure::Refused { .. }) => break,
                Err(error) if is_conflict(&error) && uploads < UPLOADS_MAX => {}
                outcome => return outcome,
            }
        }
        self.in_one_request().await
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
        let call = bucket.call(Verb::Copy, Method::PUT, self.to).headers(&self.storage_headers());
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

    async fn in_parts(&self, needs_parts: bool) -> Result<ObjectVersion, UfsError> {
        let mut headers = self.storage_headers();
        headers.extend(self.content_headers().await?);
        // One request would also keep tags that the store has not announced.
        if !needs_parts && !self.reports_tags() {
            match self.tagging_header().await {
                Err(error) if error.is_unsupported() => {}
                tags => headers.extend(tags?),
            }
        }
        let mut upload =
            Multipart::begin(self.store, Verb::Copy, self.to, headers.clone(), self.store.policy.copy_log()).await?;
        match self.fill_and_complete(&mut upload).await {
            Ok(tag) => {
                upload.completed().await;
                let has_tags = headers.contains_key(self.store.bucket.provider.header("tagging"));
                if has_tags && may_drop_tags(&self.source.headers) {
                    self.store.repeat_tags(self.to, &headers).await;
                }
                self.with_time(self.copy_with_tag(tag)).await
            }
            Err(error) => {
                let _ = upload.abort().await; // a failed abort is retried in the background
                Err(error)
            }
        }
    }

    async fn fill_and_complete(&self, upload: &mut Multipart) -> Result<String, UfsError> {
        let source = &self.source.version;
        let size = part_bytes(self.store.bucket.copy_part_bytes(), Some(source.length), 0);
        for index in 0..source.length.div_ceil(size) {
            let range = index * size..source.length.min((index + 1) * size);
            upload.add_part(|target, number| copy_part(target, number, source.clone(), range)).await?;
        }
        upload.drain_to(0).await?;
        // A store that ignores the condition on each part could have mixed two versions of the source.
        let current = head(self.store, self.from).await?.ok_or(Failure::NotFound);
        current
            .and_then(|current| source.check(&current.version))
            .map_err(|failure| self.store.bucket.error(Verb::Copy, self.from, failure))?;
        // MinIO and versioned COS buckets may ignore the condition, and the parts may have taken hours.
        if *self.condition == Condition::Absent && head(self.store, self.to).await?.is_some() {
            return Err(self.store.bucket.error(Verb::Copy, self.to, Failure::AlreadyExists));
        }
        if let Condition::Is(expected) = self.condition {
            let found = head(self.store, self.to).await?.and_then(|head| head.version.fingerprint);
            if found.as_ref() != Some(expected) {
                return Err(self.store.bucket.changed_error(Verb::Copy, self.to, expected, found.as_ref()));
            }
        }
        self.store
            .policy
            .publish(Verb::Copy, self.from, RequestCost::Complete, || upload.complete(self.condition))
            .await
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
        headers.extend(self.source.select(|name| CONTENT_HEADERS.contains(&name)));
        headers
    }

    fn reports_tags(&self) -> bool {
        self.store.bucket.has_tags(&self.source.headers)
    }

    /// Reads the source's tags, and returns the header that sets them.
    async fn tagging_header(&self) -> Result<HeaderMap, UfsError> {
        let ObjectStore { bucket, policy } = self.store;
        let read = || bucket.tags(Verb::Copy, self.from);
        let tags = policy.run(Verb::Copy, self.from, RequestCost::Metadata, read).await?;
        self.store.tagging_header(self.to, &encode_tags(&tags))
    }
}

/// Splits the first `length` bytes of an object into parts of almost equal size. More parts follow them, so even
/// the last one must have the minimum size, and most part numbers must stay free.
pub(super) fn prefix_parts(upload_part_bytes: u64, length: u64) -> impl Iterator<Item = Range<u64>> {
    let preferred_bytes = (upload_part_bytes * COPY_PART_FACTOR).max(COPIED_PREFIX_BYTES_MIN);
    let count = (length / preferred_bytes).clamp(1, PREFIX_PARTS_MAX).max(length.div_ceil(PART_BYTES_MAX));
    let start = move |index: u64| index * (length / count) + index.min(length % count);
    (0..count).map(move |index| start(index)..start(index + 1))
}

/// Like [`prefix_parts`], with exactly equal sizes. Fewer bytes than there are parts remain after the last one.
pub(super) fn equal_prefix_parts(upload_part_bytes: u64, length: u64) -> impl Iterator<Item = Range<u64>> {
    let count = super::part::to_u64(prefix_parts(upload_part_bytes, length).count());
    let size = length / count;
    (0..count).map(move |index| index * size..(index + 1) * size)
}

pub(super) async fn copy_part(
    target: Arc<Target>,
    number: u64,
    source: ObjectVersion,
    range: Range<u64>,
) -> Result<Receipt, UfsError> {
    let ObjectStore { bucket, policy } = &target.store;
    if bucket.has(Quirk::NoPartCopy) {
        return Err(target.error(Failure::Unsupported { words: "it cannot copy a part".into() }));
    }
    if bucket.is_seaweedfs()
        && let Some(found) = Box::pin(head(&target.store, &Key::unchecked(&source.key))).await?
    {
        streamed::check_copyable(&target.store, &found).await?;
    }
    let call = with_source(target.part_call(number), &source);
    let call = call.vendor_header("copy-source-range", format!("bytes={}-{}", range.start, range.end - 1));
    if bucket.provider.protocol == Protocol::Blob {
        azure::copy::copy_block(&target.store, &call, range.end - range.start).await?;
        return Ok(Receipt { number, tag: String::new(), crc32c: None, was_resent: false });
    }
    let send = || call.document::<xml::Stored>("CopyPartResult");
    let stored = policy.run(Verb::Copy, &target.key, RequestCost::Copy(range.end - range.start), send).await;
    if stored.as_ref().is_err_and(UfsError::is_unsupported) {
        bucket.learn(Quirk::NoPartCopy);
    }
    Ok(Receipt { number, tag: stored?.e_tag, crc32c: None, was_resent: false })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_a_prefix_cover_it_within_the_limits_of_the_store() {
        for length in [5 << 20, (64 << 20) + 1, (128 << 20) + 1, 1 << 30, (5 << 30) + 1, (5 << 40) - 1] {
            for upload_part_bytes in [5 << 20, 8 << 20, PART_BYTES_MAX] {
                let parts: Vec<Range<u64>> = prefix_parts(upload_part_bytes, length).collect();
                assert!(parts.len() <= 1024 && parts.windows(2).all(|pair| pair[0].end == pair[1].start));
                assert_eq!((parts[0].start, parts[parts.len() - 1].end), (0, length));
                let limits = COPIED_PREFIX_BYTES_MIN..=PART_BYTES_MAX;
                assert!(parts.iter().all(|part| limits.contains(&(part.end - part.start))), "{length}");
                let equal: Vec<Range<u64>> = equal_prefix_parts(upload_part_bytes, length).collect();
                assert!(limits.contains(&equal[0].end) && length - equal[equal.len() - 1].end < 1024, "{length}");
            }
        }
    }
}
