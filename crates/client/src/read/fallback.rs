//! Reads directly from the under store when workers fail or are slow.
//!
//! It uses only the client's own credentials, and returns only the version of the file that was opened.

use crate::FileStatus;
use crate::read::fallback_usage::FallbackUsage;
use crate::read::latency::{LatencyTracker, ReadClass};
use crate::units::length_of;
use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt};
use parking_lot::Mutex;
use rpc::{SystemClock, SystemEntropy};
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use types::{Fingerprint, MountId, Secret, Usage, UsageMeter};
use ufs::{Key, LayerOptions, Layered, StoreUri, UfsError, UnderStore};

/// How long a sequential read bypasses the workers before it tries them again, at the next block boundary.
const FALLBACK_DURATION: Duration = Duration::from_secs(60);
/// Timeout for the under store. It is short because the workers may cache the data, and they retry for longer.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);

/// The client's own settings and credentials for fallback reads from an under store.
#[derive(Clone, Debug)]
pub struct StoreAccess {
    /// The URI scheme, such as `s3` or `cosn`.
    pub scheme: String,
    /// The bucket. `None` matches every bucket that has no entry of its own.
    pub bucket: Option<String>,
    /// Under-store properties, such as the endpoint.
    pub properties: BTreeMap<String, String>,
    /// Credentials, by property name.
    pub secrets: BTreeMap<String, Secret>,
}

type MeteredStore = (Arc<dyn UnderStore>, Arc<UsageMeter>);

/// The client's access to under stores, which are opened at their first use.
pub(crate) struct Fallbacks {
    access: Vec<StoreAccess>,
    delay: Duration,
    /// The open stores, by mount and bucket URI.
    stores: Mutex<HashMap<(MountId, String), MeteredStore>>,
    pub(crate) usage: Arc<FallbackUsage>,
    pub(crate) latency: Arc<LatencyTracker>,
}

/// One version of a file in its under store.
pub(crate) struct Fallback {
    store: Arc<dyn UnderStore>,
    key: Key,
    version: Fingerprint,
    mount: i64,
    usage: Arc<FallbackUsage>,
    meter: Arc<UsageMeter>,
    latency: Arc<LatencyTracker>,
}

impl Fallbacks {
    pub(crate) fn new(access: Vec<StoreAccess>, delay: Duration, usage: FallbackUsage) -> Fallbacks {
        Fallbacks { access, delay, stores: Mutex::default(), usage: Arc::new(usage), latency: Arc::default() }
    }

    /// Returns how long a worker may be silent before the under store is also tried, or `None` without any store
    /// access.
    pub(crate) fn delay(&self) -> Option<Duration> {
        (!self.access.is_empty()).then_some(self.delay)
    }

    /// Returns the fallback for `file`. There is none if this client cannot read its store or its version is unknown.
    pub(crate) fn for_file(&self, file: &FileStatus) -> Option<Fallback> {
        let version = Fingerprint::parse(&file.fingerprint)?;
        let location = StoreUri::parse(&file.ufs_path).ok()?;
        let scheme = location.scheme;
        let find = |name: Option<&str>| {
            self.access.iter().find(|access| access.scheme == scheme.name() && access.bucket.as_deref() == name)
        };
        let access = find(Some(location.bucket_name())).or_else(|| find(None))?;
        let key = Key::parse(&location.base).ok()?;
        let uri = StoreUri { base: String::new(), ..location }.to_string();
        let mut stores = self.stores.lock();
        let mount = MountId(file.mount_id.cast_unsigned());
        let (store, meter) = match stores.get(&(mount, uri.clone())) {
            Some(known) => known.clone(),
            None => {
                let opened = ufs::open(&uri, &access.properties, &access.secrets);
                let opened = opened
                    .inspect_err(|error| tracing::warn!(%error, "cannot open the under store for fallback reads"))
                    .ok()?;
                let clock = Arc::new(SystemClock);
                let entropy = Arc::new(SystemEntropy);
                let options = LayerOptions {
                    attempt_timeout: STORE_TIMEOUT,
                    read_timeout: STORE_TIMEOUT,
                    ..LayerOptions::default()
                };
                let meter = self.usage.meter(mount);
                let store = Layered::new(opened, options, clock, entropy).metered(meter.clone());
                stores.entry((mount, uri)).or_insert((Arc::new(store), meter)).clone()
            }
        };
        let usage = self.usage.clone();
        let latency = self.latency.clone();
        Some(Fallback { store, key, version, mount: file.mount_id, usage, meter, latency })
    }
}

impl Fallback {
    /// Starts to read `range`, and waits for its first chunk.
    pub(crate) async fn open(self, range: Range<u64>) -> Result<FallbackRead, UfsError> {
        let opened_at = Instant::now();
        let length = range.end - range.start;
        self.usage.start_reporting();
        let mut body = self.store.read(&self.key, range, Some(&self.version)).await?.body;
        let first = body.next().await.transpose()?;
        let latency_sample = ReadClass::of(self.mount, length).map(|class| (self.latency, class));
        let body = Mutex::new(body);
        let meter = self.meter;
        Ok(FallbackRead {
            first,
            body,
            meter,
            opened_at,
            length,
            received_bytes: 0,
            waited: opened_at.elapsed(),
            latency_sample,
        })
    }
}

/// An open read from the under store.
pub(crate) struct FallbackRead {
    first: Option<Bytes>,
    /// The mutex is never locked. It only makes the reader that holds this stream `Sync`.
    body: Mutex<BoxStream<'static, Result<Bytes, UfsError>>>,
    meter: Arc<UsageMeter>,
    opened_at: Instant,
    length: u64,
    received_bytes: u64,
    waited: Duration,
    /// Where to record the latency when the read completes. `None` if the read is too long to be tracked.
    latency_sample: Option<(Arc<LatencyTracker>, ReadClass)>,
}

impl FallbackRead {
    /// Returns the next chunk, or `None` at the end. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, UfsError> {
        let next = match self.first.take() {
            Some(first) => Some(first),
            None => {
                let started = Instant::now();
                let next = self.body.get_mut().next().await.transpose()?;
                self.waited += started.elapsed();
                next
            }
        };
        let bytes = next.as_deref().map_or(0, length_of);
        self.meter
            .add(Usage { direct_requests: u64::from(self.received_bytes == 0 && bytes > 0), ..Usage::fallback(bytes) });
        rpc::ReceivedBytes::count_miss(bytes);
        self.received_bytes += bytes;
        if self.received_bytes == self.length
            && let Some((latency, class)) = self.latency_sample.take()
        {
            latency.record_store(class, self.length, self.waited);
        }
        Ok(next)
    }

    pub(crate) fn is_expired(&self) -> bool {
        self.opened_at.elapsed() >= FALLBACK_DURATION
    }
}
