//! Adds deadlines, retries, concurrency limits and metrics to any under store.
//!
//! Retries only transient errors, within a retry budget. A read resumes only on the same object version, and an unknown
//! outcome is reported as such. Deadlines measure silence, so a request that advances may take any time.

mod core;
mod limits;
mod metrics;
mod parts;
mod policy;
mod reachability;
mod read;
mod retry;
mod write;

use self::core::{Core, MountRates, Request};
use crate::capability::Capabilities;
use crate::error::{Failure, UfsError, Verb};
use crate::flow::{Flow, Priority, PriorityCell, Widths};
use crate::key::Key;
use crate::rates::RateLimits;
use crate::store::{Attributes, ObjectInfo, Page, PageToken, ReadStream, Removal, UnderStore, WriteOptions, Writer};
use crate::tags::Tags;
use crate::upload::UploadLog;
use crate::version::{CopySource, ObjectVersion, VersionPage, first_key};
use async_trait::async_trait;
use futures::future::BoxFuture;
pub(crate) use limits::RequestCost;
pub use metrics::{BUCKET_COUNT, LATENCY_BOUNDS_US, Metrics, ReadLoad, VerbCounts};
pub use policy::RequestPolicy;
pub use reachability::Reachability;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::time::timeout;
use types::{Clock, Entropy, Fingerprint, Mode, MountId, UnixMs};

/// The initial number of concurrent requests of loads and prefetch, and of uploads. Each file gets a part of them.
const INITIAL_READ_WIDTH: usize = 2 * Flow::INITIAL_STREAM_WIDTH;
const INITIAL_UPLOAD_WIDTH: usize = 4 * Flow::INITIAL_STREAM_WIDTH;
/// Uploads cannot be paused, so even the slowest link runs several. One long part then does not delay all other files.
const UPLOAD_WIDTH_MIN: usize = 4;
/// A smaller body does not wait for its turn, because it would be done in a small part of that wait.
const QUEUED_BYTES_MIN: u64 = 256 << 10;

/// Timeouts, retry limits and concurrency limits for one store.
#[derive(Clone, Debug)]
pub struct LayerOptions {
    /// How long a request may be silent before it is sent again, and how long a small one waits for a permit.
    pub attempt_timeout: Duration,
    /// How long a request that publishes or copies may be silent, and the last attempt at a part. It is also the longest
    /// duration of a lookup or a listing, which could otherwise follow a store's pages forever.
    pub transfer_timeout: Duration,
    /// How long a read that makes no progress is retried. The last attempt starts within this period and has its own
    /// timeout.
    pub read_timeout: Duration,
    /// Maximum attempts for a metadata read, including the first.
    pub attempts: u32,
    /// Maximum attempts for a mutation. Use 1 if every attempt needs new authorisation, such as a lease check.
    pub mutation_attempts: u32,
    /// Delay before the second attempt. It doubles with each further attempt, and jitter reduces it by up to half.
    pub backoff_first: Duration,
    pub backoff_max: Duration,
    /// Maximum number of requests in flight. Further requests wait, and fail with `Busy` if they time out.
    pub calls_max: usize,
    /// Maximum number of open reads. They have their own permits, so slow readers do not delay other calls.
    pub streams_max: usize,
    /// The setting that raises `calls_max` and `streams_max`, for the error of a request that waited too long.
    pub limit_setting: Option<&'static str>,
    /// Maximum number of upload and copy requests in flight. Further requests wait. An idle writer holds no permit.
    pub writes_max: usize,
    /// The number of concurrent parts of one upload or copy, unless a mount property overrides it. With `None`, the
    /// parts of an upload follow the measured rate.
    pub parts_in_flight: Option<usize>,
    /// The number of concurrent ranges of one sequential reader, if a user has chosen it.
    pub ranges_in_flight: Option<usize>,
    /// How long a request of an upload or copy to an object store is retried after its first failure. A part that
    /// has been delivered waits one and a half times as long for its response.
    pub write_timeout: Duration,
    /// Receives the ids of the multipart uploads with which large objects are copied.
    pub copy_log: Option<Arc<dyn UploadLog>>,
}

impl Default for LayerOptions {
    fn default() -> LayerOptions {
        LayerOptions {
            attempt_timeout: default_attempt_timeout(),
            transfer_timeout: Duration::from_secs(120),
            // Together with the last attempt, this stays below one minute, a common client timeout for a silent worker.
            read_timeout: Duration::from_secs(40),
            attempts: 4,
            mutation_attempts: 4,
            backoff_first: Duration::from_millis(50),
            backoff_max: Duration::from_secs(2),
            calls_max: 128,
            streams_max: 128,
            limit_setting: None,
            writes_max: 64,
            parts_in_flight: None,
            ranges_in_flight: None,
            write_timeout: Duration::from_secs(40),
            copy_log: None,
        }
    }
}

/// A test build takes `GOOSEFS_TEST_ATTEMPT_SECONDS` instead, so that a store need not be as late to exceed it.
fn default_attempt_timeout() -> Duration {
    #[cfg(feature = "test-support")]
    if let Ok(seconds) = std::env::var("GOOSEFS_TEST_ATTEMPT_SECONDS") {
        return Duration::from_secs(seconds.parse().expect("a test sets a number"));
    }
    Duration::from_secs(15)
}

/// Wraps a store with timeouts, retries, concurrency limits and metrics.
pub struct Layered {
    inner: Arc<dyn UnderStore>,
    /// A second handle to `inner` that applies this layer's policy to each request of a write or copy, if the store
    /// supports that.
    transfers: Option<Arc<dyn UnderStore>>,
    core: Arc<Core>,
}

impl Layered {
    /// Wraps `inner`. `clock` measures latencies and `entropy` provides backoff jitter. Deadlines use Tokio's clock.
    pub fn new(
        inner: Arc<dyn UnderStore>,
        options: LayerOptions,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Layered {
        let read_width = INITIAL_READ_WIDTH.max(options.ranges_in_flight.unwrap_or(0));
        let upload_width = INITIAL_UPLOAD_WIDTH.max(options.parts_in_flight.unwrap_or(0));
        let downloads = Flow::new(Widths { initial: read_width, min: 1 });
        let uploads = Flow::new(Widths { initial: upload_width, min: UPLOAD_WIDTH_MIN });
        Layered::with_flows(inner, options, clock, entropy, downloads, uploads)
    }

    /// Wraps `inner`, which is this store with new settings. Running transfers keep the old ones, but share the link.
    pub fn successor(&self, inner: Arc<dyn UnderStore>) -> Layered {
        let Core { options, clock, backoff, downloads, uploads, .. } = &*self.core;
        Layered::with_flows(
            inner,
            options.clone(),
            clock.clone(),
            backoff.entropy.clone(),
            downloads.clone(),
            uploads.clone(),
        )
    }

    fn with_flows(
        inner: Arc<dyn UnderStore>,
        options: LayerOptions,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        downloads: Arc<Flow>,
        uploads: Arc<Flow>,
    ) -> Layered {
        let core = Arc::new(Core::new(&*inner, options, clock, entropy, downloads, uploads));
        Layered { transfers: inner.with_request_policy(RequestPolicy(Some(core.clone()))), inner, core }
    }

    /// Counts the store's requests and bytes in `meter`.
    pub fn metered(self, meter: Arc<types::UsageMeter>) -> Layered {
        if !self.inner.attach_meter(&meter) {
            self.core.metrics.attach_meter(meter);
        }
        self
    }

    /// Delays requests and written bytes to the limits of `mount`. A delay counts towards no timeout of an attempt.
    ///
    /// Readers acquire the bandwidth for their bytes themselves, so that they can wait before they allocate a buffer.
    pub fn rate_limited(self, limits: Arc<RateLimits>, mount: MountId) -> Layered {
        self.core.rates.get_or_init(|| MountRates { limits, mount });
        self
    }

    pub fn reachability(&self) -> &Arc<Reachability> {
        &self.core.reachability
    }

    pub fn downloads(&self) -> &Arc<Flow> {
        &self.core.downloads
    }

    pub fn uploads(&self) -> &Arc<Flow> {
        &self.core.uploads
    }

    /// Works like [`UnderStore::read`], which has a waiting reader. With a lower priority, the read may have to wait for
    /// its turn, also between two chunks.
    pub fn read_with_priority<'a>(
        &'a self,
        key: &'a Key,
        range: Range<u64>,
        condition: Option<&'a Fingerprint>,
        priority: PriorityCell,
    ) -> BoxFuture<'a, Result<ReadStream, UfsError>> {
        Box::pin(read::open(&self.core, &self.inner, key, range, condition, priority))
    }

    /// Returns the live counters of this store.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.core.metrics
    }

    async fn call<'a, T: Send + 'a>(
        &'a self,
        verb: Verb,
        key: &'a Key,
        operation: impl Fn() -> BoxFuture<'a, Result<T, UfsError>> + Send + Sync,
    ) -> Result<T, UfsError> {
        self.core.call(Request::new(verb, key), operation).await
    }

    /// Requests one page of a recursive listing.
    async fn list_tree<'a>(
        &'a self,
        dir: &'a Key,
        list: impl Fn() -> BoxFuture<'a, Result<Page, UfsError>> + Copy + Send + Sync + 'a,
    ) -> Result<Page, UfsError> {
        let core = &self.core;
        let request = Request { verb: Verb::List, key: dir, cost: RequestCost::TreePage };
        let _slot = core.listings.enter(PriorityCell::new(Priority::Reader)).await;
        core.call(request, || core.hedged(request, list)).await
    }

    /// Retries a copy. A conflict after the first attempt has an unknown outcome: an earlier attempt may have caused
    /// it.
    async fn conditional_copy<'a>(
        &'a self,
        source: &'a Key,
        copy: impl Fn() -> BoxFuture<'a, Result<ObjectVersion, UfsError>> + Send + Sync,
        is_conflict: fn(&UfsError) -> bool,
    ) -> Result<ObjectVersion, UfsError> {
        let attempts = AtomicU32::new(0);
        let counted = || {
            attempts.fetch_add(1, Ordering::Relaxed);
            copy()
        };
        self.call(Verb::Copy, source, counted).await.map_err(|error| {
            let may_be_ours = is_conflict(&error) && attempts.load(Ordering::Relaxed) > 1;
            if may_be_ours { error.with_unknown_outcome() } else { error }
        })
    }
}

pub(crate) fn timed_out(limit: Duration) -> Failure {
    Failure::TimedOut { after_ms: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX) }
}

/// Converts the final error of a mutation to `OutcomeUnknown` if there was no response, because the mutation may still
/// have taken effect.
pub(crate) fn mark_unknown_if_no_response(error: UfsError) -> UfsError {
    match error.failure() {
        Failure::TimedOut { .. } | Failure::Unreachable { .. } => error.with_unknown_outcome(),
        _ => error,
    }
}

#[async_trait]
impl UnderStore for Layered {
    fn uri(&self) -> &str {
        self.inner.uri()
    }
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }
    fn learned_quirks(&self) -> Option<&crate::LearnedQuirks> {
        self.inner.learned_quirks()
    }
    async fn detect_capabilities(&self) -> Result<Capabilities, UfsError> {
        // This almost never sends a request, so it takes no permit and is not counted.
        let limit = self.core.options.attempt_timeout;
        let detected = timeout(limit, self.inner.detect_capabilities()).await;
        detected.unwrap_or_else(|_| Err(self.core.error(Verb::Check, &Key::root(), timed_out(limit))))
    }
    async fn check(&self) -> Result<(), UfsError> {
        let root = Key::root();
        self.call(Verb::Check, &root, || self.inner.check()).await
    }
    async fn stat(&self, key: &Key) -> Result<Option<ObjectInfo>, UfsError> {
        self.call(Verb::Stat, key, || self.inner.stat(key)).await
    }
    async fn stat_unlisted(&self, key: &Key) -> Result<Option<ObjectInfo>, UfsError> {
        self.call(Verb::Stat, key, || self.inner.stat_unlisted(key)).await
    }
    async fn list(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        self.call(Verb::List, dir, || self.inner.list(dir, after, limit)).await
    }
    async fn list_recursive(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        self.list_tree(dir, || self.inner.list_recursive(dir, after, limit)).await
    }
    async fn list_unlisted(&self, dir: &Key, limit: usize, is_recursive: bool) -> Result<Page, UfsError> {
        let list = || self.inner.list_unlisted(dir, limit, is_recursive);
        if is_recursive { self.list_tree(dir, list).await } else { self.call(Verb::List, dir, list).await }
    }
    async fn read(
        &self,
        key: &Key,
        range: Range<u64>,
        condition: Option<&Fingerprint>,
    ) -> Result<ReadStream, UfsError> {
        self.read_with_priority(key, range, condition, PriorityCell::new(Priority::Reader)).await
    }
    fn splits_whole_read(&self, version: &Fingerprint) -> bool {
        self.inner.splits_whole_read(version)
    }
    async fn write(&self, key: &Key, options: WriteOptions) -> Result<Box<dyn Writer>, UfsError> {
        if let Some(store) = &self.transfers {
            return store.write(key, options).await;
        }
        write::begin(&self.core, &self.inner, key, options).await
    }
    async fn delete(&self, key: &Key, expected: Option<&Fingerprint>) -> Result<Removal, UfsError> {
        self.call(Verb::Delete, key, || self.inner.delete(key, expected)).await
    }
    async fn delete_dir(&self, dir: &Key) -> Result<Removal, UfsError> {
        self.call(Verb::Delete, dir, || self.inner.delete_dir(dir)).await
    }
    async fn make_dir(&self, dir: &Key, mode: Option<Mode>) -> Result<(), UfsError> {
        self.call(Verb::MakeDir, dir, || self.inner.make_dir(dir, mode)).await
    }
    async fn rename(&self, from: &Key, to: &Key) -> Result<(), UfsError> {
        self.call(Verb::Rename, from, || self.inner.rename(from, to)).await
    }
    async fn copy(&self, from: &Key, to: &Key, expected: Option<&Fingerprint>) -> Result<ObjectInfo, UfsError> {
        if let Some(store) = &self.transfers {
            return store.copy(from, to, expected).await;
        }
        self.call(Verb::Copy, from, || self.inner.copy(from, to, expected)).await
    }
    async fn list_versions(&self, dir: &Key, after: Option<&str>, limit: usize) -> Result<VersionPage, UfsError> {
        self.call(Verb::List, dir, || self.inner.list_versions(dir, after, limit)).await
    }
    async fn stat_version(&self, key: &str) -> Result<Option<ObjectVersion>, UfsError> {
        self.call(Verb::Stat, &Key::unchecked(key), || self.inner.stat_version(key)).await
    }
    async fn stat_copy_source(&self, key: &str) -> Result<Option<CopySource>, UfsError> {
        self.call(Verb::Stat, &Key::unchecked(key), || self.inner.stat_copy_source(key)).await
    }
    async fn copy_version(&self, source: &ObjectVersion, to: &str) -> Result<ObjectVersion, UfsError> {
        if let Some(store) = &self.transfers {
            return store.copy_version(source, to).await;
        }
        let is_conflict = |error: &UfsError| *error.failure() == Failure::AlreadyExists;
        self.conditional_copy(&Key::unchecked(&source.key), || self.inner.copy_version(source, to), is_conflict).await
    }
    async fn copy_if_absent(&self, source: &ObjectVersion, to: &str) -> Result<ObjectVersion, UfsError> {
        match &self.transfers {
            Some(store) => store.copy_if_absent(source, to).await,
            None => self.copy_version(source, to).await,
        }
    }
    async fn replace_version(
        &self,
        source: &ObjectVersion,
        to: &str,
        replaced: &ObjectVersion,
    ) -> Result<ObjectVersion, UfsError> {
        if let Some(store) = &self.transfers {
            return store.replace_version(source, to, replaced).await;
        }
        let copy = || self.inner.replace_version(source, to, replaced);
        self.conditional_copy(&Key::unchecked(&source.key), copy, UfsError::is_changed).await
    }
    async fn rename_over(&self, from: &Key, to: &Key) -> Result<(), UfsError> {
        self.call(Verb::Rename, from, || self.inner.rename_over(from, to)).await
    }
    async fn headers(&self, key: &Key, expected: Option<&Fingerprint>) -> Result<BTreeMap<String, String>, UfsError> {
        self.call(Verb::Stat, key, || self.inner.headers(key, expected)).await
    }
    async fn tags(&self, key: &Key) -> Result<Tags, UfsError> {
        self.call(Verb::Stat, key, || self.inner.tags(key)).await
    }
    async fn set_tags(&self, key: &Key, tags: &Tags) -> Result<(), UfsError> {
        self.call(Verb::SetAttributes, key, || self.inner.set_tags(key, tags)).await
    }
    async fn put_marker(&self, dir: &Key, headers: &BTreeMap<String, String>) -> Result<(), UfsError> {
        self.call(Verb::MakeDir, dir, || self.inner.put_marker(dir, headers)).await
    }
    async fn delete_versions(&self, objects: &[ObjectVersion]) -> Result<Vec<Result<Removal, UfsError>>, UfsError> {
        let key = first_key(objects);
        // There is only one attempt, because the master checks its lease and the objects again before another.
        let request = Request { verb: Verb::Delete, key: &key, cost: RequestCost::Unrepeatable };
        self.core.call(request, || self.inner.delete_versions(objects)).await
    }
    fn as_object_store(&self) -> Option<&crate::ObjectStore> {
        self.transfers.as_ref()?.as_object_store()
    }
    async fn abort_upload(&self, key: &Key, id: &str) -> Result<(), UfsError> {
        self.call(Verb::Delete, key, || self.inner.abort_upload(key, id)).await
    }
    async fn set_attributes(&self, key: &Key, attributes: &Attributes) -> Result<(), UfsError> {
        self.call(Verb::SetAttributes, key, || self.inner.set_attributes(key, attributes)).await
    }
    async fn sweep(&self, before: UnixMs) -> Result<u64, UfsError> {
        let root = Key::root();
        self.call(Verb::Sweep, &root, || self.inner.sweep(before)).await
    }
}
