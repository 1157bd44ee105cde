//! The life cycle of a multipart upload, shared by writes and large copies. An upload that is dropped is aborted.

use super::azure::blocks;
use super::condition::Mutation;
use super::provider::Protocol;
use super::request::Call;
use super::{Bucket, ObjectStore, bare_tag, xml};
use crate::error::{Failure, UfsError, Verb};
use crate::flow::{Flow, Overflow, Role, Watch};
use crate::key::Key;
use crate::layered::RequestCost;
use crate::store::Condition;
use crate::upload::UploadLog;
use http::{HeaderMap, Method};
use quick_xml::escape::escape;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{sleep, timeout};
use types::Quirk;

/// Default size of the first parts of an upload.
pub const PART_BYTES_MIN: usize = 8 << 20;
/// Limits of S3 and COS.
pub(super) const PART_BYTES_MAX: u64 = 5 << 30;
const PARTS_MAX: u64 = 10_000;
/// If the length is unknown, this many parts have the initial size, and the size then doubles every
/// [`PARTS_PER_DOUBLING`] parts. From 8 MiB that reaches 35 TiB, while a part stays below 1% of the bytes before it.
const PARTS_BEFORE_GROWTH: u64 = 1000;
const PARTS_PER_DOUBLING: u64 = 250;
/// How long a slow store may take to name a new upload. Without its id, the upload cannot be aborted.
const CREATE_TIMEOUT: Duration = Duration::from_secs(300);
/// Retries of the abort of a dropped upload. They span minutes, because uploads often end when the store is failing.
const ABORT_TRIES: u32 = 10;
const ABORT_TIMEOUT: Duration = Duration::from_secs(15);
const ABORT_BACKOFF: types::Backoff = types::Backoff::new(Duration::from_millis(500), Duration::MAX);
/// How often a writer that waits for its parts checks whether it may send more of them.
const WIDTH_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The error code of a completion that raced with another request. The upload can never be completed afterwards.
const CONFLICT_CODE: &str = "ConditionalRequestConflict";

/// Returns the size of the part with this zero-based index. All parts within a known length have the same size.
pub(super) fn part_bytes(initial_bytes: u64, length: Option<u64>, index: u64) -> u64 {
    let length = length.unwrap_or(0);
    let even = length.div_ceil(PARTS_MAX).next_multiple_of(1 << 20).max(initial_bytes).min(PART_BYTES_MAX);
    match index.checked_sub(PARTS_BEFORE_GROWTH.max(length.div_ceil(even))) {
        None => even,
        Some(beyond) => even.saturating_mul(2 << (beyond / PARTS_PER_DOUBLING).min(32)).min(PART_BYTES_MAX),
    }
}

/// Identifies an upload to the tasks that send its parts.
#[derive(Clone)]
pub(super) struct Target {
    pub store: ObjectStore,
    pub key: Key,
    verb: Verb,
    id: String,
    log: Option<Arc<dyn UploadLog>>,
    /// The headers of the new object, for a store that takes them with the completion.
    headers: HeaderMap,
}

/// The store's acknowledgement of a part.
pub(super) struct Receipt {
    pub number: u64,
    /// Empty for a block in Azure.
    pub tag: String,
    pub crc32c: Option<String>,
    /// An earlier attempt may still replace the part. Under KMS, the same bytes then have another ETag.
    pub was_resent: bool,
}

pub(super) struct Multipart {
    target: Arc<Target>,
    in_flight: JoinSet<Result<Receipt, UfsError>>,
    receipts: Vec<Receipt>,
    part_count: u64,
    is_open: bool,
}

impl Multipart {
    /// Creates an upload for an object with these `headers`.
    pub async fn begin(
        store: &ObjectStore,
        verb: Verb,
        key: &Key,
        headers: HeaderMap,
        log: Option<Arc<dyn UploadLog>>,
    ) -> Result<Multipart, UfsError> {
        let target = Target { store: store.clone(), key: key.clone(), verb, id: String::new(), log, headers };
        if store.bucket.provider.protocol == Protocol::Blob {
            // Blocks cannot be aborted, so there is nothing to log.
            return Ok(Multipart::new(Target { id: blocks::new_upload_id(), log: None, ..target }));
        }
        // The task outlives an attempt that is cancelled or times out. Its upload is then dropped, and so aborted.
        let attempt = || async {
            let watch = Watch::current().unwrap_or_else(|| Watch::new(Role::None));
            let task = tokio::spawn(watch.scope(Multipart::create(target.clone())));
            task.await.map_err(|error| target.error(interrupted(&error)))?
        };
        let upload = store.policy.run(verb, key, RequestCost::Metadata, attempt).await?;
        if let Some(log) = &target.log {
            let logged = log.begun(key, &upload.target.id).await;
            logged.map_err(|error| {
                target.error(Failure::Internal { words: format!("cannot record the upload locally: {error}") })
            })?;
        }
        Ok(upload)
    }

    /// Sends one request for a new upload to a `target` that has no id yet.
    async fn create(target: Target) -> Result<Multipart, UfsError> {
        let call = target.store.bucket.call(target.verb, Method::POST, &target.key);
        let call = call.query("uploads", "").headers(&target.headers);
        let response = timeout(CREATE_TIMEOUT, call.document::<xml::Initiated>("InitiateMultipartUploadResult")).await;
        let id = response.map_err(|_| target.error(crate::layered::timed_out(CREATE_TIMEOUT)))??.upload_id;
        if id.is_empty() {
            return Err(call.malformed("the upload id is empty"));
        }
        Ok(Multipart::new(Target { id, ..target }))
    }

    fn new(target: Target) -> Multipart {
        let target = Arc::new(target);
        Multipart { target, in_flight: JoinSet::new(), receipts: Vec::new(), part_count: 0, is_open: true }
    }

    /// Continues an upload that has these parts and belongs to another program. It is never aborted.
    pub fn borrowed(target: Arc<Target>, receipts: Vec<Receipt>) -> Multipart {
        let part_count = super::part::to_u64(receipts.len());
        Multipart { target, in_flight: JoinSet::new(), receipts, part_count, is_open: false }
    }

    /// Leaves the upload open, and returns its id.
    pub fn into_id(mut self) -> String {
        self.is_open = false;
        self.target.id.clone()
    }

    /// Returns the headers that the upload was created with, or none if it is borrowed.
    pub fn headers(&self) -> &HeaderMap {
        &self.target.headers
    }

    pub fn target(&self) -> &Arc<Target> {
        &self.target
    }

    /// Records the first parts of a new upload, in any order.
    pub fn start_with(&mut self, mut receipts: Vec<Receipt>) {
        receipts.sort_by_key(|receipt| receipt.number);
        self.part_count = super::part::to_u64(receipts.len());
        self.receipts = receipts;
    }

    pub fn part_count(&self) -> u64 {
        self.part_count
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Waits for a free slot, then starts `send` with the next part number.
    pub async fn add_part<F>(&mut self, send: impl FnOnce(Arc<Target>, u64) -> F) -> Result<(), UfsError>
    where
        F: Future<Output = Result<Receipt, UfsError>> + Send + 'static,
    {
        self.wait_for_slot().await?;
        self.start_part(send)
    }

    /// Waits until fewer than a fixed number of parts are in flight.
    pub async fn wait_for_slot(&mut self) -> Result<(), UfsError> {
        self.drain_to(self.fixed_width() - 1).await
    }

    /// Returns the number of concurrent parts where it does not follow the measured rate.
    pub fn fixed_width(&self) -> usize {
        self.chosen_width().unwrap_or(Flow::INITIAL_STREAM_WIDTH).max(1)
    }

    /// Waits until fewer parts are in flight than the link can use, or than a user has chosen.
    pub async fn wait_for_link(&mut self) -> Result<(), UfsError> {
        let uploads = self.target.store.policy.uploads().filter(|_| self.chosen_width().is_none());
        let Some(uploads) = uploads.cloned() else { return self.wait_for_slot().await };
        loop {
            let width = uploads.stream_width();
            self.drain_to(usize::MAX).await?;
            if self.in_flight() == width {
                uploads.record_limited_stream();
            }
            if let Ok(drained) = timeout(WIDTH_CHECK_INTERVAL, self.drain_to(width - 1)).await {
                return drained;
            }
        }
    }

    /// Returns the permission to buffer the next part on the disk. A width that a user has chosen stays in memory.
    pub fn try_overflow(&self) -> Option<Overflow> {
        if self.chosen_width().is_some() { None } else { self.target.store.policy.try_overflow() }
    }

    /// Waits until a part has ended and freed its buffer, or until the width may have changed.
    pub async fn wait_for_buffer(&mut self) -> Result<(), UfsError> {
        let others = self.in_flight().saturating_sub(1);
        timeout(WIDTH_CHECK_INTERVAL, self.drain_to(others)).await.unwrap_or(Ok(()))
    }

    fn chosen_width(&self) -> Option<usize> {
        let store = &self.target.store;
        store.bucket.options.parts_in_flight.or_else(|| store.policy.parts_in_flight())
    }

    /// Starts `send` with the next part number, however many parts are in flight.
    pub fn start_part<F>(&mut self, send: impl FnOnce(Arc<Target>, u64) -> F) -> Result<(), UfsError>
    where
        F: Future<Output = Result<Receipt, UfsError>> + Send + 'static,
    {
        if self.part_count == PARTS_MAX {
            let message =
                format!("the file exceeds the store's limit of {PARTS_MAX} parts; split it or raise the part size");
            return Err(self.target.error(Failure::BadRequest { words: message }));
        }
        self.part_count += 1;
        self.in_flight.spawn(send(self.target.clone(), self.part_count));
        Ok(())
    }

    /// Collects finished parts and waits until at most `count` are in flight. Fails if a part failed.
    pub async fn drain_to(&mut self, count: usize) -> Result<(), UfsError> {
        loop {
            let parts = &mut self.in_flight;
            let done = if parts.len() > count { parts.join_next().await } else { parts.try_join_next() };
            let Some(done) = done else { return Ok(()) };
            let receipt = done.map_err(|error| self.target.error(interrupted(&error)))??;
            let index = self.receipts.partition_point(|other| other.number < receipt.number);
            self.receipts.insert(index, receipt);
        }
    }

    /// Returns the acknowledged parts in order.
    pub fn receipts(&self) -> &[Receipt] {
        &self.receipts
    }

    /// Sends one completion request and returns the object's ETag. All parts must have been acknowledged.
    pub async fn complete(&self, condition: &Condition) -> Result<String, UfsError> {
        let call = self.completion_call();
        let response = call.send_if(Mutation::Complete, condition).await.map_err(|error| self.interpret(error))?;
        if call.bucket.provider.protocol == Protocol::Blob {
            return call.etag(response.headers());
        }
        let stored: xml::Stored = call.parse("CompleteMultipartUploadResult", &response)?;
        Some(bare_tag(&stored.e_tag)).filter(|tag| !tag.is_empty()).ok_or_else(|| call.malformed("its ETag is empty"))
    }

    /// Asks the store for the ETags of the parts that were sent more than once. Returns whether there were any.
    pub async fn refresh_resent_parts(&mut self) -> Result<bool, UfsError> {
        let Target { store, key, verb, id, .. } = &*self.target;
        let mut has_any = false;
        for receipt in self.receipts.iter_mut().filter(|receipt| receipt.was_resent) {
            let call = store.bucket.call(*verb, Method::GET, key).headers(&store.bucket.options.customer_key);
            let previous = (receipt.number - 1).to_string();
            let call = call.query("max-parts", "1").query("part-number-marker", &previous).query("uploadId", id);
            let list = || call.document::<xml::Parts>("ListPartsResult");
            let listed = store.policy.run(*verb, key, RequestCost::Metadata, list).await?.parts;
            if let Some(part) = listed.into_iter().find(|part| part.part_number == receipt.number) {
                receipt.tag = part.e_tag;
            }
            receipt.was_resent = false;
            has_any = true;
        }
        Ok(has_any)
    }

    /// Learns from the error of a completion, and makes it final if a retry cannot succeed.
    fn interpret(&self, error: UfsError) -> UfsError {
        match error.failure() {
            Failure::Busy { words } | Failure::BadRequest { words } if names_conflict(words) => {
                self.target.error(Failure::Changed { expected: "no concurrent change".into(), found: words.clone() })
            }
            Failure::BadRequest { words } if words.starts_with("InvalidPart") && words.contains("same length") => {
                self.target.store.bucket.learn(Quirk::EqualParts);
                error
            }
            _ => error,
        }
    }

    /// Returns whether another program owns the upload, so that only it can start a new one.
    pub fn is_borrowed(&self) -> bool {
        !self.is_open
    }

    pub fn completion_call(&self) -> Call<'_> {
        assert_eq!(u64::try_from(self.receipts.len()), Ok(self.part_count), "a part is missing");
        let Target { store, key, verb, id, .. } = &*self.target;
        if store.bucket.provider.protocol == Protocol::Blob {
            let put = store.bucket.call(*verb, Method::PUT, key).headers(&self.target.headers);
            return blocks::put_block_list(put, id, &self.receipts);
        }
        let mut parts = String::new();
        for Receipt { number, tag, crc32c, .. } in &self.receipts {
            let checksum = crc32c
                .as_ref()
                .map(|checksum| format!("<ChecksumCRC32C>{checksum}</ChecksumCRC32C>"))
                .unwrap_or_default();
            parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag>{checksum}</Part>", escape(tag));
        }
        let mut call = store.bucket.call(*verb, Method::POST, key).query("uploadId", id);
        if store.bucket.provider.completes_with_customer_key {
            call = call.headers(&store.bucket.options.customer_key);
        }
        call.xml(format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>"))
    }

    /// Records that the store has completed the upload.
    pub async fn completed(mut self) {
        self.is_open = false;
        self.target.log_end().await;
    }

    /// Aborts the upload. After an error, retries continue in the background.
    pub async fn abort(mut self) -> Result<(), UfsError> {
        self.in_flight.shutdown().await;
        if self.is_open {
            self.target.abort().await?;
        }
        self.is_open = false;
        Ok(())
    }
}

impl Drop for Multipart {
    fn drop(&mut self) {
        if !self.is_open {
            return;
        }
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let target = self.target.clone();
        let mut parts = std::mem::take(&mut self.in_flight);
        runtime.spawn(async move {
            parts.shutdown().await;
            for attempt in 0..ABORT_TRIES {
                if target.abort().await.is_ok() {
                    return;
                }
                sleep(ABORT_BACKOFF.delay(attempt)).await;
            }
            let Target { store, key, id, .. } = &*target;
            tracing::warn!(uri = %store.bucket.uri, %key, id, "cannot abort a multipart upload; its parts remain");
        });
    }
}

impl Target {
    pub fn existing(store: &ObjectStore, key: &Key, id: &str) -> Target {
        Target {
            store: store.clone(),
            key: key.clone(),
            verb: Verb::Write,
            id: id.to_owned(),
            log: None,
            headers: HeaderMap::new(),
        }
    }

    pub fn part_call(&self, number: u64) -> Call<'_> {
        let bucket = &self.store.bucket;
        let call = bucket.call(self.verb, Method::PUT, &self.key).headers(&bucket.options.customer_key);
        match bucket.provider.protocol {
            Protocol::S3 => call.query("partNumber", &number.to_string()).query("uploadId", &self.id),
            Protocol::Blob => blocks::put_block(call, &self.id, number),
        }
    }

    async fn abort(&self) -> Result<(), UfsError> {
        let aborted = timeout(ABORT_TIMEOUT, abort(&self.store.bucket, &self.key, &self.id)).await;
        aborted.map_err(|_| self.error(crate::layered::timed_out(ABORT_TIMEOUT)))??;
        self.log_end().await;
        Ok(())
    }

    async fn log_end(&self) {
        if let Some(log) = &self.log {
            log.ended(&self.key, &self.id).await;
        }
    }

    pub fn error(&self, failure: Failure) -> UfsError {
        self.store.bucket.error(self.verb, &self.key, failure)
    }
}

/// Aborts one upload. Succeeds if it no longer exists.
pub(super) async fn abort(bucket: &Bucket, key: &Key, id: &str) -> Result<(), UfsError> {
    // Azure expires uncommitted blocks by itself, and would take the request for the deletion of the blob.
    if bucket.provider.protocol == Protocol::Blob {
        return Ok(());
    }
    let call = bucket.call(Verb::Delete, Method::DELETE, key).query("uploadId", id);
    if id.is_empty() || key.is_root() {
        // A store could take such a request for the deletion of the object or the bucket.
        return Err(call.error(Failure::BadRequest { words: "aborting an upload requires its key and id".into() }));
    }
    match call.send().await {
        Err(error) if !error.is_not_found() => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Returns whether a completion failed in a race, after which its condition may still hold for a new upload.
pub(super) fn is_conflict(error: &UfsError) -> bool {
    matches!(error.failure(), Failure::Changed { found, .. } if names_conflict(found))
}

/// Returns whether a completion failed because the store has another ETag for one of its parts.
pub(super) fn is_invalid_part(error: &UfsError) -> bool {
    matches!(error.failure(), Failure::BadRequest { words } if words.starts_with("InvalidPart"))
}

fn names_conflict(detail: &str) -> bool {
    detail.starts_with(CONFLICT_CODE) || detail.starts_with(blocks::DISCARDED_CODE)
}

fn interrupted(error: &JoinError) -> Failure {
    Failure::Internal { words: format!("the upload was interrupted: {error}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sizes(length: Option<u64>) -> Vec<u64> {
        (0..PARTS_MAX).map(|index| part_bytes(8 << 20, length, index)).collect()
    }

    #[test]
    fn parts_are_large_enough_for_the_known_length() {
        assert_eq!(sizes(Some(80 << 30))[0], 9 << 20);
        for length in [1 << 40, 5 << 40, PARTS_MAX * PART_BYTES_MAX] {
            let sizes = sizes(Some(length));
            assert!(sizes[0] * PARTS_MAX >= length && sizes[0] == sizes[9_000], "{length}");
        }
    }

    #[test]
    fn parts_grow_when_the_length_is_unknown_or_understated() {
        for length in [None, Some(1 << 20)] {
            let sizes = sizes(length);
            assert_eq!([sizes[0], sizes[999], sizes[1000], sizes[9_999]], [8 << 20, 8 << 20, 16 << 20, PART_BYTES_MAX]);
            assert!(sizes.is_sorted() && sizes.iter().sum::<u64>() > 34 << 40);
        }
    }
}
