//! The simulated under store: in-memory objects with latency and faults.
//!
//! A request may take effect after its sender has died, and its response may be delayed or lost. Every object version
//! is recorded for the checkers.

use crate::Plan;
use crate::lag::Lag;
use crate::rng::Rng;
use crate::time::{Clocks, Timeline};
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use types::{Clock, Fingerprint, Mode, UnixMs};
use ufs::{
    Attributes, Capabilities, Condition, Failure, Key, MemoryStore, ObjectInfo, ObjectVersion, Page, PageToken,
    ReadStream, Removal, UfsError, UnderStore, Verb, VersionPage, WriteOptions, Writer,
};

pub const URI: &str = "mem://root";
/// The maximum delay from sending a request to its effect. It is shorter than the time that a new leader waits for the
/// store requests of its predecessor, so no such request takes effect after that wait.
const EFFECT_DELAY_MAX_US: u64 = 1_500_000;
/// The maximum delay with wild clocks, where a new leader's clock may run twice as fast and halve its waiting period.
const WILD_EFFECT_DELAY_MAX_US: u64 = 700_000;

/// The faults that currently apply to requests.
#[derive(Clone, Copy, Default, Debug)]
pub struct StoreFaults {
    /// Whether every request fails without taking effect.
    pub is_down: bool,
    /// The mean extra latency of a request and of a response, in milliseconds.
    pub slow_ms: u64,
    /// Responses lost per thousand.
    pub loss_per_mille: u64,
}

/// An object version that was deleted or replaced.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemovedVersion {
    pub at_us: u64,
    pub key: String,
    pub version: String,
    /// The kind of request that removed the version.
    pub verb: Verb,
    /// The content of the version.
    pub content: Option<Bytes>,
}

type Effect = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct State {
    faults: StoreFaults,
    /// The servers whose requests fail.
    cut_off: BTreeSet<String>,
    next_id: u64,
    /// The requests that have not taken effect yet, keyed by due time in microseconds and then by send order.
    effects: BTreeMap<(u64, u64), Effect>,
    /// The times, in microseconds, at which outstanding responses arrive.
    response_times: BTreeSet<u64>,
    /// The tasks that are waiting for a response.
    wakers: Vec<Waker>,
    removals: Vec<RemovedVersion>,
    /// The creation time of each version, and the request that created it. The request is `None` for another program's
    /// write.
    creations: BTreeMap<String, (u64, Option<Verb>)>,
    /// The previous content of each overwritten key.
    previous_content: BTreeMap<String, Bytes>,
    /// If set, listings are served from this delayed view.
    lag: Option<Lag>,
}

/// The simulated under store. Clones share its state.
#[derive(Clone)]
pub struct SimUnderStore {
    inner: Arc<MemoryStore>,
    /// The server that sends requests through this handle, or empty for any other sender.
    server: String,
    timeline: Timeline,
    effect_delay_max_us: u64,
    rng: Arc<Rng>,
    state: Arc<Mutex<State>>,
}

type Slot<T> = Arc<Mutex<Option<Result<T, UfsError>>>>;

/// A future that completes at the simulated time at which the response arrives.
struct ResponseFuture<T> {
    slot: Slot<T>,
    at_us: u64,
    under_store: SimUnderStore,
}

impl<T> std::future::Future for ResponseFuture<T> {
    type Output = Result<T, UfsError>;
    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let response = if self.under_store.timeline.now_us() < self.at_us { None } else { self.slot.lock().take() };
        if response.is_none() {
            self.under_store.state.lock().wakers.push(context.waker().clone());
        }
        response.map_or(Poll::Pending, Poll::Ready)
    }
}

impl SimUnderStore {
    pub fn new(timeline: Timeline, clock: Arc<dyn Clock>, plan: &Plan) -> SimUnderStore {
        let rng = Arc::new(Rng::new(plan.seed, "under store"));
        let effect_delay_max_us =
            if plan.clocks == Clocks::Wild { WILD_EFFECT_DELAY_MAX_US } else { EFFECT_DELAY_MAX_US };
        SimUnderStore {
            inner: Arc::new(MemoryStore::with_clock("root", clock)),
            timeline,
            effect_delay_max_us,
            server: String::new(),
            rng,
            state: Arc::default(),
        }
    }

    /// Makes listings show each change only after this delay, and return short pages. The store must still be empty.
    pub fn with_lag(self, delay_us: u64) -> SimUnderStore {
        self.state.lock().lag = Some(Lag::new(delay_us));
        self
    }

    /// Writes an object immediately, as another program would.
    pub fn put(&self, key: &str, content: impl Into<Bytes>) {
        self.record_previous_content(key);
        self.inner.put_raw(key, content);
        self.record_creation(key, None);
        self.record_for_listings(key);
    }

    /// Deletes an object immediately, as another program would.
    pub fn remove(&self, key: &str) {
        ready(self.inner.delete(&parse_key(key), None)).expect("an unconditional delete succeeds");
        self.record_for_listings(key);
    }

    /// Returns the current content of an object.
    pub fn content(&self, key: &str) -> Option<Bytes> {
        let key = Key::parse(key).ok()?;
        let length = ready(self.inner.stat(&key)).ok()??.length;
        let mut body = ready(self.inner.read(&key, 0..length, None)).ok()?.body;
        let mut content = BytesMut::new();
        while let Some(bytes) = ready(body.next()) {
            content.extend_from_slice(&bytes.ok()?);
        }
        Some(content.freeze())
    }

    /// Returns a handle for the requests of `server`.
    pub fn seen_from(&self, server: &str) -> SimUnderStore {
        SimUnderStore { server: server.to_owned(), ..self.clone() }
    }

    pub fn cut_off(&self, server: &str) {
        self.state.lock().cut_off.insert(server.to_owned());
    }

    pub fn reconnect(&self, server: &str) {
        self.state.lock().cut_off.remove(server);
    }

    pub fn update_faults(&self, change: impl FnOnce(&mut StoreFaults)) {
        change(&mut self.state.lock().faults);
    }

    /// Returns the time at which the next request takes effect or the next response arrives.
    pub fn next_us(&self) -> Option<u64> {
        let state = self.state.lock();
        let effect = state.effects.keys().next().map(|(at_us, _)| *at_us);
        effect.into_iter().chain(state.response_times.first().copied()).min()
    }

    /// Applies the requests that are due, and returns whether a response has arrived.
    pub fn run_due(&self) -> bool {
        let now_us = self.timeline.now_us();
        loop {
            let due = {
                let mut state = self.state.lock();
                match state.effects.first_entry() {
                    Some(first) if first.key().0 <= now_us => Some(first.remove()),
                    Some(_) | None => None,
                }
            };
            let Some(effect) = due else { break };
            effect();
        }
        let (is_due, wakers) = {
            let mut state = self.state.lock();
            let later = state.response_times.split_off(&(now_us + 1));
            let is_due = !std::mem::replace(&mut state.response_times, later).is_empty();
            (is_due, if is_due { std::mem::take(&mut state.wakers) } else { Vec::new() })
        };
        wakers.into_iter().for_each(Waker::wake);
        is_due
    }

    /// Returns whether all requests have taken effect.
    pub fn is_idle(&self) -> bool {
        self.state.lock().effects.is_empty()
    }

    /// Returns the object versions that were removed since the last call.
    pub fn take_removals(&self) -> Vec<RemovedVersion> {
        std::mem::take(&mut self.state.lock().removals)
    }

    /// Returns the time at which `version` was created, and the request that created it.
    pub fn creation_of(&self, version: &str) -> (u64, Option<Verb>) {
        self.state.lock().creations.get(version).copied().unwrap_or_default()
    }

    /// Returns the keys of all objects.
    pub fn keys(&self) -> Vec<String> {
        let page = ready(self.inner.list_recursive(&Key::root(), None, ufs::LIST_LIMIT_MAX));
        page.map_or_else(|_| Vec::new(), |page| page.entries.iter().map(|info| info.key.as_str().to_owned()).collect())
    }

    pub fn version(&self, key: &str) -> Option<String> {
        let key = Key::parse(key).ok()?;
        let info = ready(self.inner.stat(&key)).ok()??;
        (info.kind == ufs::ObjectKind::File)
            .then(|| info.fingerprint.map(|fingerprint| fingerprint.to_string()))
            .flatten()
    }

    fn record_creation(&self, key: &str, verb: Option<Verb>) {
        if let Some(version) = self.version(key) {
            self.state.lock().creations.entry(version).or_insert((self.timeline.now_us(), verb));
        }
    }

    fn record_for_listings(&self, key: &str) {
        if let Some(lag) = &mut self.state.lock().lag {
            lag.record(
                self.timeline.now_us(),
                key,
                ready(self.inner.stat_version(key)).expect("the in-memory store does not fail"),
            );
        }
    }

    /// Runs `query` on the lagging listings, if they are enabled, and passes it a page length of at most `limit`.
    fn query_lagging_listings<T>(&self, limit: usize, query: impl FnOnce(&Lag, usize) -> T) -> Option<T> {
        let mut state = self.state.lock();
        let lag = state.lag.as_mut()?;
        lag.catch_up(self.timeline.now_us());
        Some(query(lag, if self.rng.one_in(2) { limit } else { limit.min(1 + self.rng.index(4)) }))
    }

    async fn page(
        &self,
        dir: &Key,
        after: Option<&PageToken>,
        limit: usize,
        is_recursive: bool,
    ) -> Result<Page, UfsError> {
        let (this, owned_dir, after) = (self.clone(), dir.to_dir(), after.cloned());
        let operation = move |store: Arc<MemoryStore>| {
            async move {
                match this.query_lagging_listings(limit, |lag, limit| {
                    lag.page(&owned_dir, after.as_ref().map(PageToken::key), limit, is_recursive)
                }) {
                    Some(page) => page,
                    None if is_recursive => store.list_recursive(&owned_dir, after.as_ref(), limit).await,
                    None => store.list(&owned_dir, after.as_ref(), limit).await,
                }
            }
            .boxed()
        };
        self.call(Verb::List, dir, operation).await
    }

    fn record_previous_content(&self, key: &str) {
        if let Some(content) = self.content(key) {
            self.state.lock().previous_content.insert(key.to_owned(), content);
        }
    }

    fn record_removal(&self, key: &str, old_version: Option<String>, content: Option<Bytes>, verb: Verb) {
        let new_version = self.version(key);
        if let Some(version) = old_version.filter(|old_version| new_version.as_ref() != Some(old_version)) {
            let removal = RemovedVersion { at_us: self.timeline.now_us(), key: key.to_owned(), version, verb, content };
            self.state.lock().removals.push(removal);
        }
    }

    /// Sends a request. `operation` runs when the request reaches the store, and its result arrives after a further
    /// delay.
    async fn call<T: Send + 'static>(
        &self,
        verb: Verb,
        key: &Key,
        operation: impl FnOnce(Arc<MemoryStore>) -> BoxFuture<'static, Result<T, UfsError>> + Send + 'static,
    ) -> Result<T, UfsError> {
        let slot: Slot<T> = Slot::default();
        let at_us = self.send(verb, key, slot.clone(), operation);
        ResponseFuture { slot, at_us, under_store: self.clone() }.await
    }

    /// Schedules the effect of a request, which stores its result in `slot`. Returns the arrival time of the response.
    fn send<T: Send + 'static>(
        &self,
        verb: Verb,
        key: &Key,
        slot: Slot<T>,
        operation: impl FnOnce(Arc<MemoryStore>) -> BoxFuture<'static, Result<T, UfsError>> + Send + 'static,
    ) -> u64 {
        let now_us = self.timeline.now_us();
        let faults = self.state.lock().faults;
        let latency_us = |rng: &Rng| rng.between(300, 4_000 + 2 * 1000 * faults.slow_ms);
        let effect_us = now_us + latency_us(&self.rng).min(self.effect_delay_max_us);
        let response_us = effect_us + latency_us(&self.rng);
        let lost = self.rng.per_mille(faults.loss_per_mille);
        let unreachable = Failure::Unreachable { words: "the simulated store is unavailable".to_owned() };
        let failure = UfsError::new(verb, URI, Some(key), unreachable);
        let mut state = self.state.lock();
        state.response_times.insert(response_us);
        if faults.is_down || state.cut_off.contains(&self.server) {
            *slot.lock() = Some(Err(failure));
            return response_us;
        }
        let (this, name) = (self.clone(), key.as_str().to_owned());
        let effect = move || {
            let old_version = this.version(&name);
            let old_content = if verb.is_mutation() { this.content(&name) } else { None };
            if verb == Verb::Write {
                this.record_previous_content(&name);
            }
            let result = ready(operation(this.inner.clone()));
            if verb.is_mutation() {
                this.record_removal(&name, old_version, old_content, verb);
                this.record_creation(&name, Some(verb));
                this.record_for_listings(&name);
            }
            *slot.lock() = Some(if lost { Err(failure) } else { result });
        };
        let number = state.next_id;
        state.next_id += 1;
        state.effects.insert((effect_us, number), Box::new(effect));
        response_us
    }
}

fn parse_key(key: &str) -> Key {
    Key::parse(key).expect("the simulation uses only valid keys")
}

/// Returns the result of an operation on the in-memory store, which never blocks.
fn ready<T>(future: impl std::future::Future<Output = T>) -> T {
    future.now_or_never().expect("a store in memory does not wait")
}

#[async_trait]
impl UnderStore for SimUnderStore {
    fn uri(&self) -> &str {
        URI
    }
    fn capabilities(&self) -> Capabilities {
        let lagging_listings = self.state.lock().lag.as_ref().is_some_and(|lag| lag.delay_us > 0);
        Capabilities { lagging_listings, ..self.inner.capabilities() }
    }
    async fn check(&self) -> Result<(), UfsError> {
        Ok(())
    }
    async fn stat(&self, key: &Key) -> Result<Option<ObjectInfo>, UfsError> {
        let (this, owned_key) = (self.clone(), key.clone());
        let operation = |store: Arc<MemoryStore>| {
            async move {
                let found = store.stat(&owned_key).await?;
                // A bucket finds a directory by listing it.
                let is_file = found.as_ref().is_some_and(|found| !found.key.is_dir());
                let is_listed = this
                    .query_lagging_listings(1, |lag, _| lag.has_directory(&owned_key.to_dir()))
                    .filter(|_| !is_file);
                Ok(is_listed.map_or(found, |is_listed| is_listed.then(|| ObjectInfo::dir(owned_key))))
            }
            .boxed()
        };
        self.call(Verb::Stat, key, operation).await
    }
    async fn list(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        self.page(dir, after, limit, false).await
    }
    async fn list_recursive(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        self.page(dir, after, limit, true).await
    }
    async fn read(&self, key: &Key, range: Range<u64>, expected: Option<&Fingerprint>) -> Result<ReadStream, UfsError> {
        let (owned_key, expected) = (key.clone(), expected.cloned());
        let operation = move |store: Arc<MemoryStore>| {
            async move { store.read(&owned_key, range, expected.as_ref()).await }.boxed()
        };
        self.call(Verb::Read, key, operation).await
    }
    async fn write(&self, key: &Key, options: WriteOptions) -> Result<Box<dyn Writer>, UfsError> {
        Ok(Box::new(Upload { under_store: self.clone(), key: key.clone(), options, content: BytesMut::new() }))
    }
    async fn delete(&self, key: &Key, expected: Option<&Fingerprint>) -> Result<Removal, UfsError> {
        let (owned_key, expected) = (key.clone(), expected.cloned());
        let operation =
            move |store: Arc<MemoryStore>| async move { store.delete(&owned_key, expected.as_ref()).await }.boxed();
        self.call(Verb::Delete, key, operation).await
    }
    async fn delete_dir(&self, dir: &Key) -> Result<Removal, UfsError> {
        let owned_dir = dir.clone();
        self.call(Verb::Delete, dir, |store| async move { store.delete_dir(&owned_dir).await }.boxed()).await
    }
    async fn make_dir(&self, dir: &Key, mode: Option<Mode>) -> Result<(), UfsError> {
        let owned_dir = dir.clone();
        self.call(Verb::MakeDir, dir, move |store| async move { store.make_dir(&owned_dir, mode).await }.boxed()).await
    }
    async fn rename(&self, from: &Key, to: &Key) -> Result<(), UfsError> {
        self.inner.rename(from, to).await
    }
    async fn copy(&self, from: &Key, to: &Key, expected: Option<&Fingerprint>) -> Result<ObjectInfo, UfsError> {
        let (from, target, expected) = (from.clone(), to.clone(), expected.cloned());
        let operation =
            move |store: Arc<MemoryStore>| async move { store.copy(&from, &target, expected.as_ref()).await }.boxed();
        self.call(Verb::Copy, to, operation).await
    }
    async fn list_versions(&self, dir: &Key, after: Option<&str>, limit: usize) -> Result<VersionPage, UfsError> {
        let (this, owned_dir, after) = (self.clone(), dir.to_dir(), after.map(str::to_owned));
        let operation = move |store: Arc<MemoryStore>| {
            async move {
                match this.query_lagging_listings(limit, |lag, limit| lag.versions(&owned_dir, after.as_deref(), limit))
                {
                    Some(page) => Ok(page),
                    None => store.list_versions(&owned_dir, after.as_deref(), limit).await,
                }
            }
            .boxed()
        };
        self.call(Verb::List, dir, operation).await
    }
    async fn stat_version(&self, key: &str) -> Result<Option<ObjectVersion>, UfsError> {
        let owned_key = key.to_owned();
        self.call(Verb::Stat, &parse_key(key), |store| async move { store.stat_version(&owned_key).await }.boxed())
            .await
    }
    async fn copy_version(&self, source: &ObjectVersion, to: &str) -> Result<ObjectVersion, UfsError> {
        let (source, target) = (source.clone(), to.to_owned());
        self.call(Verb::Copy, &parse_key(to), |store| async move { store.copy_version(&source, &target).await }.boxed())
            .await
    }
    async fn replace_version(
        &self,
        source: &ObjectVersion,
        to: &str,
        replaced: &ObjectVersion,
    ) -> Result<ObjectVersion, UfsError> {
        let (source, target, replaced) = (source.clone(), to.to_owned(), replaced.clone());
        let operation =
            |store: Arc<MemoryStore>| async move { store.replace_version(&source, &target, &replaced).await }.boxed();
        self.call(Verb::Copy, &parse_key(to), operation).await
    }
    async fn headers(&self, key: &Key, expected: Option<&Fingerprint>) -> Result<BTreeMap<String, String>, UfsError> {
        let (owned_key, expected) = (key.clone(), expected.cloned());
        self.call(Verb::Stat, key, |store| async move { store.headers(&owned_key, expected.as_ref()).await }.boxed())
            .await
    }
    async fn delete_versions(&self, objects: &[ObjectVersion]) -> Result<Vec<Result<Removal, UfsError>>, UfsError> {
        // A bulk request is not atomic: each object is deleted at a different time.
        let delete = async |object: ObjectVersion| {
            let key = parse_key(&object.key);
            let operation =
                |store: Arc<MemoryStore>| async move { store.delete_versions(&[object]).await?.remove(0) }.boxed();
            self.call(Verb::Delete, &key, operation).await
        };
        Ok(futures::future::join_all(objects.iter().cloned().map(delete)).await)
    }
    async fn set_attributes(&self, key: &Key, attributes: &Attributes) -> Result<(), UfsError> {
        self.inner.set_attributes(key, attributes).await
    }
    async fn sweep(&self, _: UnixMs) -> Result<u64, UfsError> {
        Ok(0)
    }
}

/// An upload in progress. The content is buffered, and sent with the request that makes the object visible.
struct Upload {
    under_store: SimUnderStore,
    key: Key,
    options: WriteOptions,
    content: BytesMut,
}

#[async_trait]
impl Writer for Upload {
    async fn write(&mut self, bytes: Bytes) -> Result<(), UfsError> {
        self.content.extend_from_slice(&bytes);
        Ok(())
    }

    fn set_condition(&mut self, condition: Condition) {
        self.options.condition = condition;
    }

    async fn finish(&mut self) -> Result<ObjectInfo, UfsError> {
        let (key, options, content) = (self.key.clone(), self.options.clone(), self.content.clone().freeze());
        let operation = move |store: Arc<MemoryStore>| {
            async move {
                let mut writer = store.write(&key, options).await?;
                writer.write(content).await?;
                writer.finish().await
            }
            .boxed()
        };
        self.under_store.call(Verb::Write, &self.key, operation).await
    }

    async fn abort(&mut self) -> Result<(), UfsError> {
        Ok(())
    }
}

/// The store as workers see it with [`crate::Bug::OldBlock`]. Reads return a key's previous content, whichever version
/// they request.
pub struct StaleReadStore(pub SimUnderStore);

#[async_trait]
impl UnderStore for StaleReadStore {
    fn uri(&self) -> &str {
        URI
    }
    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }
    async fn check(&self) -> Result<(), UfsError> {
        self.0.check().await
    }
    async fn stat(&self, key: &Key) -> Result<Option<ObjectInfo>, UfsError> {
        self.0.stat(key).await
    }
    async fn list(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        self.0.list(dir, after, limit).await
    }
    async fn list_recursive(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        self.0.list_recursive(dir, after, limit).await
    }
    async fn read(&self, key: &Key, range: Range<u64>, expected: Option<&Fingerprint>) -> Result<ReadStream, UfsError> {
        let opened = self.0.read(key, range.clone(), expected).await?;
        let previous_content = self.0.state.lock().previous_content.get(key.as_str()).cloned();
        let bounds = usize::try_from(range.start).ok().zip(usize::try_from(range.end).ok());
        let old = previous_content.zip(bounds).and_then(|(previous_content, (start, end))| {
            (end <= previous_content.len()).then(|| previous_content.slice(start..end))
        });
        Ok(match old {
            Some(old) => ReadStream { body: futures::stream::iter([Ok(old)]).boxed(), ..opened },
            None => opened,
        })
    }
    async fn write(&self, key: &Key, options: WriteOptions) -> Result<Box<dyn Writer>, UfsError> {
        self.0.write(key, options).await
    }
    async fn delete(&self, key: &Key, expected: Option<&Fingerprint>) -> Result<Removal, UfsError> {
        self.0.delete(key, expected).await
    }
    async fn delete_dir(&self, dir: &Key) -> Result<Removal, UfsError> {
        self.0.delete_dir(dir).await
    }
    async fn make_dir(&self, dir: &Key, mode: Option<Mode>) -> Result<(), UfsError> {
        self.0.make_dir(dir, mode).await
    }
    async fn rename(&self, from: &Key, to: &Key) -> Result<(), UfsError> {
        self.0.rename(from, to).await
    }
    async fn copy(&self, from: &Key, to: &Key, expected: Option<&Fingerprint>) -> Result<ObjectInfo, UfsError> {
        self.0.copy(from, to, expected).await
    }
    async fn list_versions(&self, dir: &Key, after: Option<&str>, limit: usize) -> Result<VersionPage, UfsError> {
        self.0.list_versions(dir, after, limit).await
    }
    async fn stat_version(&self, key: &str) -> Result<Option<ObjectVersion>, UfsError> {
        self.0.stat_version(key).await
    }
    async fn copy_version(&self, source: &ObjectVersion, to: &str) -> Result<ObjectVersion, UfsError> {
        self.0.copy_version(source, to).await
    }
    async fn replace_version(
        &self,
        source: &ObjectVersion,
        to: &str,
        replaced: &ObjectVersion,
    ) -> Result<ObjectVersion, UfsError> {
        self.0.replace_version(source, to, replaced).await
    }
    async fn headers(&self, key: &Key, expected: Option<&Fingerprint>) -> Result<BTreeMap<String, String>, UfsError> {
        self.0.headers(key, expected).await
    }
    async fn delete_versions(&self, objects: &[ObjectVersion]) -> Result<Vec<Result<Removal, UfsError>>, UfsError> {
        self.0.delete_versions(objects).await
    }
    async fn set_attributes(&self, key: &Key, attributes: &Attributes) -> Result<(), UfsError> {
        self.0.set_attributes(key, attributes).await
    }
    async fn sweep(&self, older_than: UnixMs) -> Result<u64, UfsError> {
        self.0.sweep(older_than).await
    }
}
