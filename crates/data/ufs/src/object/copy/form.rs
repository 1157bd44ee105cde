//! Chooses between a copy in parts and the plain form, for renames, the gateway's copies and appends.
//!
//! The plain form is one CopyObject or, for an append, the bytes themselves. Parts are only faster, so they give way to it
//! where they would lose a property of the object, and where the store refuses them. That is decided before a completion
//! is sent, so the two forms can never both take effect.

use super::CopyJob;
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::layered::RequestCost;
use crate::object::checksum::looks_like_md5;
use crate::object::headers::forces_download;
use crate::object::multipart::{Multipart, PART_BYTES_MAX, part_bytes};
use crate::object::provider::may_drop_tags;
use crate::object::request::{CONFLICT_NOTE, Head};
use crate::object::{Bucket, azure};
use crate::upload::UploadLog;
use crate::version::ObjectVersion;
use futures::future::BoxFuture;
use http::HeaderMap;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use types::{Fingerprint, Quirk, Reason};

/// A copied part needs no buffer, so it is this many times larger than an uploaded one.
pub(super) const COPY_PART_FACTOR: u64 = 8;
/// A larger object is copied faster in parallel parts, because a store copies each request at a limited rate.
const DEFAULT_THRESHOLD_BYTES: u64 = 128 << 20;
/// How long parts are not tried again. A refusal may have had a passing cause, or the store may be upgraded.
const REFUSAL_MEMORY: Duration = Duration::from_secs(60 * 60);
/// More keys than this are not written at once, so the oldest refusal has then been abandoned.
const SUSPECTS_MAX: usize = 4096;

/// The reason for which a copy would use parts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PartsFor {
    Speed,
    /// More stores enforce a condition on the completion of an upload than on a copy.
    Condition,
    /// The store's copy in one request cannot replace the headers.
    Headers,
}

/// The upload with which a whole object would be copied.
pub(super) struct PlannedUpload {
    pub purpose: PartsFor,
    pub headers: HeaderMap,
    /// The source's tags must be added to `headers`.
    pub keeps_tags: bool,
    pub log: Option<Arc<dyn UploadLog>>,
}

impl CopyJob<'_> {
    /// Copies the source into the parts of a new upload, or returns `None` if one request is to copy it.
    ///
    /// Fails as `Unsupported` if neither form serves, so that the caller must send the bytes.
    pub(super) async fn upload_with_parts(&self, plan: PlannedUpload) -> Result<Option<Multipart>, UfsError> {
        let PlannedUpload { purpose, mut headers, keeps_tags, log } = plan;
        let bucket = &self.store.bucket;
        let source = &self.source.version;
        let has_plain_form = match purpose {
            PartsFor::Speed => true,
            PartsFor::Condition => source.length == 0 || self.store.enforces_copy_conditions(),
            PartsFor::Headers => false,
        };
        let may_use_one_request = has_plain_form && bucket.may_do_without_parts(source.length);
        let wants_parts = source.length > 0 && (purpose != PartsFor::Speed || bucket.gains_from_parts(&self.source));
        let has_obstacle = bucket.refuses_parts(source.length) || bucket.has_unrepeatable_headers(&self.source);
        if may_use_one_request && (!wants_parts || has_obstacle) {
            return Ok(None);
        }

        // One request would also keep tags that the store has not announced.
        let tags = async { if keeps_tags { self.tagging_header().await } else { Ok(HeaderMap::new()) } };
        let annotations = async { if has_plain_form { self.has_annotations().await } else { Ok(false) } };
        let (tags, annotations) = tokio::join!(Box::pin(tags), Box::pin(annotations));
        match annotations {
            Ok(false) => {}
            Err(error) if !is_refusal(&error) => return Err(error),
            Ok(true) | Err(_) if may_use_one_request => return Ok(None),
            Ok(true) => {
                let words = "the object is too large for a copy that keeps its annotations; move it with another tool";
                return Err(bucket.error(Verb::Copy, self.from, Failure::BadRequest { words: words.to_owned() }));
            }
            // Few objects have annotations, and the usual policies deny the request.
            Err(_) => bucket.report_unreadable_annotations(),
        }
        match tags {
            Err(error) if is_refusal(&error) && may_use_one_request => return Ok(None),
            Err(error) if is_refusal(&error) && !self.reports_tags() => {}
            tags => headers.extend(tags?),
        }

        let size = part_bytes(bucket.copy_part_bytes(), Some(source.length), 0);
        let range = |index| index * size..source.length.min((index + 1) * size);
        let ranges = (0..source.length.div_ceil(size)).map(range).collect();
        let begin = Box::pin(Multipart::begin(self.store, Verb::Copy, self.to, headers, log));
        let upload = bucket.copy_ranges(begin, source, ranges).await?;
        if upload.is_none() && !has_plain_form {
            let words = "it refuses to copy parts".to_owned();
            return Err(bucket.error(Verb::Copy, self.to, Failure::Unsupported { words }));
        }
        Ok(upload)
    }

    async fn has_annotations(&self) -> Result<bool, UfsError> {
        let bucket = &self.store.bucket;
        // Many other stores ignore an unknown query, and send the object.
        if !bucket.is_in_amazon_s3(&self.source) {
            return Ok(false);
        }
        let ask = || bucket.has_annotations(Verb::Copy, self.from);
        self.store.policy.run(Verb::Copy, self.from, RequestCost::Metadata, ask).await
    }
}

impl Bucket {
    /// Begins an upload whose first parts are these ranges of `source`. Returns `None` if the plain form is to be used.
    pub(in crate::object) async fn copy_ranges(
        &self,
        begin: BoxFuture<'_, Result<Multipart, UfsError>>,
        source: &ObjectVersion,
        ranges: Vec<Range<u64>>,
    ) -> Result<Option<Multipart>, UfsError> {
        if self.refuses_parts(source.length) {
            return Ok(None);
        }
        let fall_back = |error: UfsError| {
            if is_refusal(&error) && self.may_do_without_parts(source.length) { Ok(None) } else { Err(error) }
        };
        let mut upload = match begin.await {
            Ok(upload) => upload,
            Err(error) => return fall_back(error),
        };
        let Err(error) = Box::pin(upload.copy_parts(source, ranges)).await else {
            self.part_refusal.forget(&upload.target().key);
            return Ok(Some(upload));
        };
        // A denial may concern only this key, and "not implemented" is recorded as a quirk.
        if is_refusal(&error) && matches!(error.failure(), Failure::BadRequest { .. }) {
            self.part_refusal.suspect(&upload.target().key);
        }
        upload.abort().await.ok(); // a failed abort is retried in the background
        fall_back(error)
    }

    /// Converts the failure of a part that was sent after copied ones. Such a part can be much larger than usual, and
    /// a proxy may limit the size of a body. The earlier bytes are gone by now, so the caller has to start again.
    pub(in crate::object) fn blame_copied_prefix(&self, key: &Key, error: UfsError) -> UfsError {
        let may_be_too_large = match error.failure() {
            Failure::BadRequest { .. } => is_refusal(&error),
            Failure::Full { words } => words.starts_with("EntityTooLarge"),
            _ => false,
        };
        if !may_be_too_large {
            return error;
        }
        self.part_refusal.suspect(key);
        let words = format!("it refused a part of an append ({}); write the file again", error.failure());
        self.error(Verb::Write, key, Failure::Busy { words })
    }

    /// Returns whether an append should send the whole object of this length. Unlike a copy, it tries the plain form
    /// with a new writer.
    pub(in crate::object) fn refuses_prefix(&self, key: &Key, length: u64) -> bool {
        self.refuses_parts(length) || self.part_refusal.concerns(key)
    }

    /// Returns whether parts are not worth trying for an object of this length.
    fn refuses_parts(&self, length: u64) -> bool {
        self.has(Quirk::NoPartCopy) || (self.may_do_without_parts(length) && self.part_refusal.is_known())
    }

    /// Above the store's limit for one copy, the plain form is tried only if there is no other.
    fn may_do_without_parts(&self, length: u64) -> bool {
        length <= self.provider.copy_bytes_max || self.has(Quirk::NoPartCopy)
    }

    fn gains_from_parts(&self, source: &Head) -> bool {
        let length = source.version.length;
        let threshold = match self.options.copy_threshold {
            Some(threshold) => threshold,
            None if self.options.has_part_size() => return length > self.copy_part_bytes(),
            None if self.copies_by_reference(source) => return false,
            None => DEFAULT_THRESHOLD_BYTES,
        };
        length >= threshold && !self.has_md5_tag(source)
    }

    pub(super) fn copy_part_bytes(&self) -> u64 {
        // An object at the threshold has two parts, because a single part would gain nothing.
        let half_threshold = self.options.copy_threshold.map_or(u64::MAX, |threshold| threshold.div_ceil(2));
        let preferred = (self.options.part_bytes() * COPY_PART_FACTOR).min(half_threshold);
        preferred.clamp(self.provider.part_bytes_min, PART_BYTES_MAX)
    }

    /// Returns whether programs may use the ETag as the MD5 of the content. A copy in parts would change it.
    fn has_md5_tag(&self, source: &Head) -> bool {
        let has_own_key =
            source.headers.contains_key(self.provider.header("server-side-encryption-customer-algorithm"));
        let has_md5_form = matches!(&source.version.fingerprint, Some(Fingerprint::Etag(tag)) if looks_like_md5(tag));
        has_md5_form && !has_own_key && !self.has_kms_key(source)
    }

    /// Returns whether an upload could not be given the object's own headers: the response omits some or adds some, or
    /// they cannot be signed.
    fn has_unrepeatable_headers(&self, source: &Head) -> bool {
        let metadata = self.vendor_headers(source, &["meta-"]);
        source.headers.contains_key(self.provider.header("missing-meta"))
            || forces_download(&source.headers)
            || metadata.values().any(|value| !value.as_bytes().is_ascii())
    }

    /// Returns whether one request copies `object` by adding references to its data, as Ceph does unless it is encrypted.
    pub(in crate::object) fn copies_by_reference(&self, object: &Head) -> bool {
        may_drop_tags(&object.headers) && self.vendor_headers(object, &["server-side-encryption"]).is_empty()
    }
}

/// Returns whether the store has definitely refused a request for a cause that the plain form may avoid. A conflict, a
/// lock or an archive would stop that form too.
pub(in crate::object) fn is_refusal(error: &UfsError) -> bool {
    match error.failure() {
        Failure::Unsupported { .. } | Failure::Refused { .. } => true,
        Failure::BadRequest { words } if words.starts_with(azure::copy::UNREADABLE_SOURCE_CODE) => true,
        Failure::BadRequest { words } => error.reason() != Reason::StoreDenied && !words.ends_with(CONFLICT_NOTE),
        _ => false,
    }
}

/// The store's refusals of parts. One is blamed on the parts only once the plain form has succeeded for the same key.
#[derive(Default)]
pub(in crate::object) struct PartRefusal(Mutex<Refusals>);

#[derive(Default)]
struct Refusals {
    /// The keys whose plain form has not ended yet, with the times at which they are forgotten.
    suspects: HashMap<Key, Instant>,
    known_until: Option<Instant>,
}

impl PartRefusal {
    fn suspect(&self, key: &Key) {
        let suspects = &mut self.0.lock().suspects;
        if suspects.len() >= SUSPECTS_MAX {
            let oldest = suspects.values().min().copied();
            suspects.retain(|_, expiry| Some(*expiry) > oldest);
        }
        suspects.insert(key.clone(), Instant::now() + REFUSAL_MEMORY);
    }

    /// Records the outcome of a write, or of a copy in one request.
    pub fn record_plain_form(&self, key: &Key, has_succeeded: bool) {
        let mut refusals = self.0.lock();
        if let Some(expiry) = refusals.suspects.remove(key).filter(|_| has_succeeded) {
            tracing::info!(%key, "the under store has refused to copy a part; avoiding such copies for an hour");
            refusals.known_until = refusals.known_until.max(Some(expiry));
        }
    }

    fn is_known(&self) -> bool {
        self.0.lock().known_until.is_some_and(|expiry| Instant::now() < expiry)
    }

    fn concerns(&self, key: &Key) -> bool {
        self.0.lock().suspects.get(key).is_some_and(|expiry| Instant::now() < *expiry)
    }

    fn forget(&self, key: &Key) {
        self.0.lock().suspects.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_refusal_is_known_for_an_hour_once_the_plain_form_has_succeeded() {
        let refusal = PartRefusal::default();
        let key = Key::unchecked("refused");
        refusal.suspect(&key);
        refusal.record_plain_form(&key, false);
        refusal.record_plain_form(&key, true);
        assert!(!refusal.is_known(), "both forms have failed");

        refusal.suspect(&key);
        refusal.record_plain_form(&Key::unchecked("other"), true);
        assert!(!refusal.is_known());
        refusal.record_plain_form(&key, true);
        tokio::time::advance(Duration::from_secs(59 * 60)).await;
        assert!(refusal.is_known());
        tokio::time::advance(Duration::from_secs(60)).await;
        assert!(!refusal.is_known());
    }

    #[test]
    fn concurrent_appends_each_keep_their_refusal() {
        let refusal = PartRefusal::default();
        let first = Key::unchecked("first");
        let second = Key::unchecked("second");
        refusal.suspect(&first);
        refusal.suspect(&second);
        refusal.forget(&Key::unchecked("third"));
        assert!(refusal.concerns(&first) && refusal.concerns(&second));

        refusal.record_plain_form(&first, true);
        refusal.record_plain_form(&second, false);
        refusal.forget(&first);
        assert!(refusal.is_known());
    }
}
