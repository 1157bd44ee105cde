//! Writes an object with one PUT if it fits one part, and otherwise with concurrent parts.

use super::condition::Mutation;
use super::multipart::{Multipart, Receipt, Target, is_conflict, is_invalid_part, part_bytes};
use super::part::{Part, PartBuffer, to_u64};
use super::provider::{Protocol, may_drop_tags};
use super::read_back::SentBytes;
use super::request::Head;
use super::transport::{crc32c_of, crc64_of, text};
use super::{ObjectStore, bare_tag, checksum, copy, cos, header_tag, info, read};
use crate::error::{Failure, UfsError, Verb};
use crate::flow::Slot;
use crate::key::Key;
use crate::layered::RequestCost;
use crate::store::{COPIED_PREFIX_BYTES_MIN, Condition, ObjectInfo, WriteOptions, Writer};
use crate::tags::TAGS_HEADER;
use crate::version::ObjectVersion;
use async_trait::async_trait;
use bytes::Bytes;
use crc_fast::{CrcAlgorithm, checksum_combine};
use http::header::ETAG;
use http::{HeaderMap, HeaderValue, Method};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use tokio::time::Instant;
use types::{Fingerprint, Quirk};

/// When the memory budget is exhausted, a writer with this many parts in flight waits for them instead of spilling,
/// unless the link has use for more. This bounds its disk use.
const SPILLED_PARTS_MAX: usize = 4;
/// Up to this length, computing an MD5 takes less time than a HEAD request.
const MD5_BYTES_MAX: u64 = 1 << 20;
const VOIDED: &str = "a concurrent request on this key voided the upload; write the file again";

pub(super) struct ObjectWriter {
    store: ObjectStore,
    key: Key,
    options: WriteOptions,
    /// The caller's and the mount's headers for the new object.
    headers: HeaderMap,
    /// The encryption, storage class and ACL are chosen at the first request, because an edit needs a lookup for them.
    lacks_storage_headers: bool,
    /// The lookup of an edit has found an object that the store does not copy.
    has_uncopyable_base: bool,
    buffer: PartBuffer,
    upload: Option<Multipart>,
    /// The turn of a single PUT, once it has waited for one.
    slot: Option<Slot>,
    /// Length and CRC-64/XZ of the parts taken from `buffer`.
    length: u64,
    crc64: u64,
    /// The length of the first parts, if this writer did not send them. `length` includes them, and `crc64` does not.
    prefix_bytes: Option<u64>,
    /// The checksum of the whole object, if another program sent its parts.
    content_crc32c: Option<u32>,
    /// The size of the parts, until a long upload makes them grow.
    initial_part_bytes: u64,
    may_grow_parts: bool,
    /// Another process may have completed the upload, and failed before it could report that.
    may_be_complete: bool,
    /// Cleared while a call runs, so that a failed or cancelled call cannot lead to an object with a gap.
    is_usable: bool,
}

impl ObjectWriter {
    pub fn new(store: &ObjectStore, key: &Key, options: WriteOptions) -> Result<ObjectWriter, UfsError> {
        let headers = store.content_request_headers(key, &options.headers)?;
        Ok(ObjectWriter { lacks_storage_headers: true, ..ObjectWriter::with_headers(store, key, options, headers) })
    }

    /// Returns a writer that only completes `upload`, whose parts have `length` bytes in all.
    pub fn completing(
        store: &ObjectStore,
        key: &Key,
        options: WriteOptions,
        upload: Multipart,
        length: u64,
        may_be_complete: bool,
    ) -> ObjectWriter {
        let empty = ObjectWriter::with_headers(store, key, options, upload.headers().clone());
        ObjectWriter { upload: Some(upload), length, prefix_bytes: Some(length), may_be_complete, ..empty }
    }

    pub fn with_headers(store: &ObjectStore, key: &Key, options: WriteOptions, headers: HeaderMap) -> ObjectWriter {
        let store = store.clone();
        let key = key.clone();
        let buffer = PartBuffer::new(options.buffers.clone());
        ObjectWriter {
            initial_part_bytes: store.bucket.options.part_bytes(),
            may_grow_parts: !store.bucket.has(Quirk::EqualParts),
            store,
            key,
            options,
            headers,
            lacks_storage_headers: false,
            has_uncopyable_base: false,
            buffer,
            upload: None,
            slot: None,
            length: 0,
            crc64: 0,
            prefix_bytes: None,
            content_crc32c: None,
            may_be_complete: false,
            is_usable: true,
        }
    }

    fn begin_call(&mut self) -> Result<(), UfsError> {
        if std::mem::take(&mut self.is_usable) {
            return Ok(());
        }
        Err(self.error(Failure::BadRequest { words: "the upload has ended or failed; write the file again".into() }))
    }

    /// Completes the headers of the new object. Returns whether that took a lookup, which has also checked the condition.
    async fn add_storage_headers(&mut self) -> Result<bool, UfsError> {
        if !std::mem::take(&mut self.lacks_storage_headers) {
            return Ok(false);
        }
        let ObjectStore { bucket, policy } = &self.store;
        let WriteOptions { is_edit, condition, .. } = &self.options;
        if !is_edit || !matches!(condition, Condition::Is(_)) {
            self.headers.extend(bucket.options.new_object_headers());
            return Ok(false);
        }
        let look_up = || bucket.head(Verb::Write, &self.key);
        let base = Box::pin(policy.run(Verb::Write, &self.key, RequestCost::Metadata, look_up)).await?;
        bucket.check_found(&self.key, condition, base.as_ref())?;
        self.has_uncopyable_base = base.as_ref().is_some_and(cos::is_appendable);
        self.headers.extend(base.map(|base| bucket.edit_headers(&base)).unwrap_or_default());
        Ok(true)
    }

    /// Returns how many more bytes the current part takes.
    fn free_bytes(&self) -> usize {
        let index = self.upload.as_ref().filter(|_| self.may_grow_parts).map_or(0, Multipart::part_count);
        let size = part_bytes(self.initial_part_bytes, self.options.length_hint, index);
        let size = size.min(self.store.bucket.provider.part_bytes_max);
        usize::try_from(size - self.buffer.length()).unwrap_or(usize::MAX)
    }

    async fn append(&mut self, mut bytes: Bytes) -> Result<(), UfsError> {
        loop {
            self.buffer.fill_memory(&mut bytes);
            if bytes.is_empty() {
                return Ok(());
            }
            if self.may_spill().await? {
                self.buffer.try_spill(&mut bytes).await.map_err(|failure| self.error(failure))?;
                if !bytes.is_empty() {
                    self.buffer.wait_for_space().await;
                }
            }
        }
    }

    /// Returns whether the rest of a part that has got no memory goes to the disk. If not, waits briefly for memory.
    async fn may_spill(&mut self) -> Result<bool, UfsError> {
        let remaining_bytes = to_u64(self.free_bytes());
        let Some(upload) = &mut self.upload else { return Ok(true) };
        if self.buffer.is_spilling() || upload.in_flight() < SPILLED_PARTS_MAX {
            return Ok(true);
        }
        if let Some(permission) = upload.try_overflow()
            && self.buffer.overflow(remaining_bytes, permission).await
        {
            return Ok(true);
        }
        upload.wait_for_buffer().await.map(|()| false)
    }

    fn take_part(&mut self) -> Part {
        let part = self.buffer.take();
        self.crc64 = match self.length - self.prefix_bytes.unwrap_or(0) {
            0 => part.crc64,
            _ => checksum_combine(CrcAlgorithm::Crc64Xz, self.crc64, part.crc64, part.length),
        };
        self.length += part.length;
        part
    }

    async fn start_part(&mut self) -> Result<&mut Multipart, UfsError> {
        let part = self.take_part();
        let upload = match self.upload.take() {
            Some(upload) => upload,
            None => {
                self.add_storage_headers().await?;
                let mut headers = self.headers.clone();
                if self.store.bucket.provider.accepts_crc32c {
                    headers.insert("x-amz-checksum-algorithm", HeaderValue::from_static("CRC32C"));
                }
                Multipart::begin(&self.store, Verb::Write, &self.key, headers, self.options.log.clone()).await?
            }
        };
        // Not every store reports the CRC32C of a copied part, so such an upload cannot declare that algorithm.
        let digest = if self.prefix_bytes.is_some() && self.store.bucket.provider.accepts_crc32c {
            Digest::Md5
        } else {
            Digest::Crc
        };
        let upload = self.upload.insert(upload);
        // Without a budget, nothing else would bound the memory of a wide upload.
        if self.options.buffers.is_some() {
            upload.wait_for_link().await?;
        } else {
            upload.wait_for_slot().await?;
        }
        upload.start_part(|target, number| send_part(target, number, part, digest))?;
        Ok(upload)
    }

    async fn wait_for_single_put(&mut self) {
        if self.slot.is_none() {
            self.slot = self.store.policy.wait_for_turn(self.buffer.length()).await;
        }
    }

    async fn finish_single(&mut self) -> Result<ObjectVersion, UfsError> {
        self.wait_for_single_put().await;
        let slot = self.slot.take();
        let is_checked = AtomicBool::new(self.add_storage_headers().await?);
        let part = self.take_part();
        let bucket = &self.store.bucket;
        let call = bucket.call(Verb::Write, Method::PUT, &self.key).headers(&self.headers);
        let call = part.attach(call);
        let is_exclusive = || self.options.condition == Condition::Absent && !bucket.has(Quirk::NoPutIfAbsent);
        let put = || async {
            // Some stores accept a condition and ignore it, so a lookup precedes the PUT in case of doubt.
            let is_enforced =
                is_exclusive() && (bucket.enforces_conditions() || bucket.exclusive_creates.are_enforced());
            // The lookup of an edit serves only the first attempt.
            if !is_enforced && !is_checked.swap(false, Ordering::Relaxed) {
                self.check_condition().await?;
            }
            call.send_if(Mutation::Put, &self.options.condition).await
        };
        let outcome = self.store.policy.publish(Verb::Write, &self.key, RequestCost::Put(part.length), put).await;
        drop(slot);
        match outcome {
            Ok(response) => {
                let written = match self.confirmed_by(response.headers(), &part).await {
                    Some(written) => written,
                    None => self.verify(text(response.headers(), &ETAG).map(bare_tag)).await?,
                };
                if is_exclusive() && !bucket.enforces_conditions() {
                    bucket.exclusive_creates.record_create(&call, part.length).await;
                }
                Ok(written)
            }
            Err(error) => self.recover(error, checksum::md5_of_stream(part.into_stream())).await,
        }
    }

    /// Describes the new object if the response to its PUT repeats a checksum of the bytes sent.
    async fn confirmed_by(&self, response: &HeaderMap, part: &Part) -> Option<ObjectVersion> {
        let tag = text(response, &ETAG).map(bare_tag).filter(|tag| !tag.is_empty())?;
        let is_intact = match (crc64_of(response), crc32c_of(response)) {
            (Some(crc), _) => crc == part.crc64,
            (None, Some(crc)) => crc == part.crc32c,
            // The request had a checksum, which Azure always verifies.
            (None, None) if self.store.bucket.provider.protocol == Protocol::Blob => true,
            (None, None) if part.length > MD5_BYTES_MAX => false,
            (None, None) => checksum::md5_of_stream(part.clone().into_stream()).await.as_ref() == Some(&tag),
        };
        let version = ObjectVersion {
            key: self.key.to_string(),
            length: self.length,
            mtime_ns: None,
            fingerprint: Some(Fingerprint::Etag(tag)),
            version_id: None,
        };
        is_intact.then_some(version)
    }

    async fn finish_parts(&mut self) -> Result<(), UfsError> {
        if self.buffer.length() > 0 {
            self.start_part().await.map(drop).map_err(|error| self.part_error(error))?;
        }
        let drained = self.upload.as_mut().expect("a part was started").drain_to(0).await;
        drained.map_err(|error| self.part_error(error))
    }

    fn part_error(&self, error: UfsError) -> UfsError {
        if self.prefix_bytes.is_some() { self.store.bucket.blame_copied_prefix(&self.key, error) } else { error }
    }

    /// Sends the last part, and completes the upload. Fails with [`is_voided`] if a new upload may succeed.
    pub async fn finish_multipart(&mut self) -> Result<ObjectVersion, UfsError> {
        self.finish_parts().await?;
        let upload = self.upload.as_ref().expect("a part was started");
        let started = Instant::now();
        // The lookup covers stores that ignore the condition of a completion.
        let complete = || async {
            self.check_condition().await?;
            self.store.policy.await_completion(started, Box::pin(upload.complete(&self.options.condition))).await
        };
        match self.store.policy.publish(Verb::Write, &self.key, RequestCost::Complete, complete).await {
            Ok(tag) => {
                self.upload.take().expect("a part was started").completed().await;
                self.verify(Some(tag)).await
            }
            // A cancelled part can be stored after its successor, and under KMS it has another ETag.
            Err(error) if is_invalid_part(&error) => {
                let upload = self.upload.as_mut().expect("a part was started");
                let may_succeed = Box::pin(upload.refresh_resent_parts()).await == Ok(true);
                if may_succeed { Box::pin(self.finish_multipart()).await } else { Err(error) }
            }
            // The upload can never be completed now. Sending the data again helps only if the condition still holds.
            Err(error) if is_conflict(&error) && !upload.is_borrowed() => {
                self.store.policy.run(Verb::Write, &self.key, RequestCost::Metadata, || self.check_condition()).await?;
                Err(self.error(Failure::Busy { words: VOIDED.into() }))
            }
            Err(error) if error.is_not_found() && self.may_be_complete => {
                let unknown = error.clone().with_unknown_outcome();
                self.recover(unknown, checksum::multipart_tag(upload.receipts())).await.map_err(|_| error)
            }
            Err(error) => self.recover(error, checksum::multipart_tag(upload.receipts())).await,
        }
    }

    async fn check_condition(&self) -> Result<(), UfsError> {
        self.store.bucket.check_condition(&self.key, &self.options.condition).await
    }

    /// Turns an unknown outcome into success if the object's CRC-64, ETag or bytes prove that it has this writer's content.
    async fn recover(
        &self,
        error: UfsError,
        content_tag: impl Future<Output = Option<String>>,
    ) -> Result<ObjectVersion, UfsError> {
        if !matches!(error.failure(), Failure::OutcomeUnknown { .. }) {
            return Err(error);
        }
        let head = self.store.policy.once(Verb::Write, &self.key, self.store.bucket.head(Verb::Write, &self.key));
        let Ok(Some(Head { version, headers })) = head.await else { return Err(error) };
        // The target of a copy may have had the same bytes before, but other headers and tags.
        if self.prefix_bytes == Some(self.length) && self.is_old(&version) {
            return Err(error);
        }
        let is_ours = match self.comparable_crc64(&headers) {
            Some(crc) => crc == self.crc64,
            None => {
                // Some ETags cannot be computed, as under KMS, so a mismatch proves nothing.
                content_tag.await.is_some_and(|tag| version.fingerprint == Some(Fingerprint::Etag(tag)))
                    || self.has_sent(&version).await
            }
        };
        if !is_ours || version.length != self.length {
            return Err(error);
        }
        self.restore_tags(&headers).await;
        Ok(version)
    }

    /// Returns whether `version` is new, and ends with the bytes that this writer sent. Reads them back.
    async fn has_sent(&self, version: &ObjectVersion) -> bool {
        let sent = match self.content_crc32c {
            Some(crc) => SentBytes { start: 0, algorithm: CrcAlgorithm::Crc32Iscsi, checksum: crc.into() },
            None if self.prefix_bytes == Some(self.length) => return false,
            None => SentBytes {
                start: self.prefix_bytes.unwrap_or(0),
                algorithm: CrcAlgorithm::Crc64Xz,
                checksum: self.crc64,
            },
        };
        !self.is_old(version)
            && version.length == self.length
            && Box::pin(sent.are_in(&self.store, &self.key, version)).await == Ok(true)
    }

    /// Returns whether `version` looks like the one that this writer replaces.
    fn is_old(&self, version: &ObjectVersion) -> bool {
        matches!(&self.options.condition, Condition::Is(old) if version.fingerprint.as_ref() == Some(old))
    }

    /// Appends the few bytes of `source` that follow its copied parts.
    async fn append_remainder(&mut self, source: &ObjectVersion) -> Result<(), UfsError> {
        let ObjectStore { bucket, policy } = &self.store;
        let fetch = || async {
            read::open(bucket, &self.key, self.length..source.length, source.fingerprint.as_ref())
                .await?
                .collect()
                .await
        };
        let remainder = policy.run(Verb::Read, &self.key, RequestCost::Metadata, fetch).await?;
        self.append(remainder).await
    }

    /// Checks the stored object against the bytes sent. `tag` is the ETag with which the store acknowledged it.
    async fn verify(&self, tag: Option<String>) -> Result<ObjectVersion, UfsError> {
        let ObjectStore { bucket, policy } = &self.store;
        let key = &self.key;
        let length = self.length;
        let contradiction = |message: String| Err(self.error(Failure::Contradiction { words: message }));
        let head = policy.run(Verb::Write, key, RequestCost::Metadata, || bucket.head(Verb::Write, key)).await;
        let Some(head) = head.map_err(crate::layered::mark_unknown_if_no_response)? else {
            return contradiction("it acknowledged the write, but the object does not exist".into());
        };
        let found = head.version;
        let written = tag.filter(|tag| !tag.is_empty()).map(Fingerprint::Etag);
        if written.is_some() && found.fingerprint != written {
            // Another writer has already replaced the object.
            return Ok(ObjectVersion { length, mtime_ns: None, fingerprint: written, version_id: None, ..found });
        }
        if found.length != length {
            return contradiction(format!("{length} bytes were written, but the object has {}", found.length));
        }
        if let Some(crc) = self.comparable_crc64(&head.headers).filter(|crc| *crc != self.crc64) {
            policy.run(Verb::Delete, key, RequestCost::Metadata, || bucket.delete(key, None)).await?;
            return contradiction(format!(
                "the object was corrupted in transit (CRC-64 {crc:016x}, not {:016x}) and deleted; write it once more",
                self.crc64
            ));
        }
        self.restore_tags(&head.headers).await;
        Ok(found)
    }

    /// Sets the tags again if the headers of the stored object show that the store dropped them.
    async fn restore_tags(&self, stored: &HeaderMap) {
        if self.headers.contains_key(TAGS_HEADER) && may_drop_tags(stored) && !self.store.bucket.has_tags(stored) {
            self.store.repeat_tags(&self.key, &self.headers).await;
        }
    }

    /// Returns the CRC-64 that a response reports for the object, if this writer has seen all of its bytes.
    fn comparable_crc64(&self, headers: &HeaderMap) -> Option<u64> {
        crc64_of(headers).filter(|_| self.prefix_bytes.is_none())
    }

    fn error(&self, failure: Failure) -> UfsError {
        self.store.bucket.error(Verb::Write, &self.key, failure)
    }
}

/// Returns whether a completion lost a race, although its condition still holds.
pub(super) fn is_voided(error: &UfsError) -> bool {
    matches!(error.failure(), Failure::Busy { words } if words == VOIDED)
}

/// The checksum that protects a part in transit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Digest {
    Crc,
    Md5,
}

pub(super) async fn send_part(
    target: Arc<Target>,
    number: u64,
    part: Part,
    digest: Digest,
) -> Result<Receipt, UfsError> {
    let call = match digest {
        Digest::Crc => part.attach(target.part_call(number)),
        Digest::Md5 => part.attach_with_md5(target.part_call(number)).await,
    };
    let attempts = AtomicU32::new(0);
    let send = || async {
        attempts.fetch_add(1, Ordering::Relaxed);
        let response = call.send().await?;
        if crc64_of(response.headers()).is_some_and(|crc| crc != part.crc64) {
            return Err(call.error(Failure::Unreachable { words: format!("part {number} was corrupted in transit") }));
        }
        match call.bucket.provider.protocol {
            Protocol::S3 => {
                text(response.headers(), &ETAG).map(str::to_owned).ok_or_else(|| call.malformed("it has no ETag"))
            }
            Protocol::Blob => Ok(String::new()),
        }
    };
    let _slot = target.store.policy.wait_for_turn(part.length).await;
    let tag = target.store.policy.run(Verb::Write, &target.key, RequestCost::Part(part.length), send).await?;
    Ok(Receipt {
        number,
        tag,
        crc32c: (call.bucket.provider.accepts_crc32c && digest == Digest::Crc).then_some(part.crc32c),
        was_resent: attempts.into_inner() > 1,
    })
}

#[async_trait]
impl Writer for ObjectWriter {
    async fn copy_prefix(&mut self, length: u64) -> Result<bool, UfsError> {
        let Condition::Is(expected) = self.options.condition.clone() else { return Ok(false) };
        let is_empty = self.length + self.buffer.length() == 0;
        if !is_empty
            || length < COPIED_PREFIX_BYTES_MIN
            || header_tag(&expected).is_none()
            || self.store.bucket.refuses_prefix(&self.key, length)
        {
            return Ok(false);
        }
        self.begin_call()?;
        // If the store ignores the condition on each part, the check before the completion notices a new version.
        let key = self.key.to_string();
        let fingerprint = Some(expected);
        let source = ObjectVersion { key, length, mtime_ns: None, fingerprint, version_id: None };
        // A store that requires equal parts says so only at the completion, when the new bytes are gone.
        let is_uneven = self.store.bucket.provider.accepts_uneven_parts && self.may_grow_parts;
        let ranges: Vec<Range<u64>> = match is_uneven {
            true => copy::prefix_parts(self.initial_part_bytes, length).collect(),
            false => copy::equal_prefix_parts(self.initial_part_bytes, length).collect(),
        };
        let last = ranges.last().expect("a prefix has a part").clone();
        self.add_storage_headers().await?;
        if self.has_uncopyable_base {
            self.is_usable = true;
            return Ok(false);
        }
        let begin =
            Multipart::begin(&self.store, Verb::Write, &self.key, self.headers.clone(), self.options.log.clone());
        self.upload = self.store.bucket.copy_ranges(Box::pin(begin), &source, ranges).await?;
        if self.upload.is_none() {
            self.is_usable = true;
            return Ok(false);
        }
        if !is_uneven {
            self.initial_part_bytes = last.end - last.start;
        }
        self.length = last.end;
        self.prefix_bytes = Some(last.end);
        if last.end < length {
            self.append_remainder(&source).await?;
        }
        self.is_usable = true;
        Ok(true)
    }

    async fn write(&mut self, mut bytes: Bytes) -> Result<(), UfsError> {
        self.begin_call()?;
        let count = bytes.len();
        self.store.policy.throttle(types::RateKind::StoreBandwidth, count).await;
        while !bytes.is_empty() {
            // A full part is sent only when more bytes follow, so the last part is never empty.
            if self.free_bytes() == 0 {
                self.start_part().await.map(drop).map_err(|error| self.part_error(error))?;
            }
            let appended = self.append(bytes.split_to(self.free_bytes().min(bytes.len()))).await;
            appended.map_err(|error| self.part_error(error))?;
        }
        self.store.policy.count_written(count);
        self.is_usable = true;
        Ok(())
    }

    async fn send_remaining(&mut self) -> Result<(), UfsError> {
        self.begin_call()?;
        if self.upload.is_some() {
            self.finish_parts().await?;
        } else {
            self.wait_for_single_put().await;
        }
        self.is_usable = true;
        Ok(())
    }

    fn set_condition(&mut self, condition: Condition) {
        self.options.condition = condition;
    }

    fn set_content_crc32c(&mut self, crc32c: u32) {
        self.content_crc32c = Some(crc32c);
    }

    async fn finish(&mut self) -> Result<ObjectInfo, UfsError> {
        self.begin_call()?;
        let written = if self.upload.is_some() { self.finish_multipart().await } else { self.finish_single().await };
        if self.prefix_bytes.is_none() {
            self.store.bucket.part_refusal.record_plain_form(&self.key, written.is_ok());
        }
        Ok(info(self.key.clone(), &written?))
    }

    async fn abort(&mut self) -> Result<(), UfsError> {
        self.is_usable = false;
        drop(self.buffer.take());
        self.slot = None;
        match self.upload.take() {
            Some(upload) => upload.abort().await,
            None => Ok(()),
        }
    }
}
