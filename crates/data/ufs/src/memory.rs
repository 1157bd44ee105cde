//! An in-memory store with the semantics of an object store, for tests and the simulator.

use crate::capability::{Capabilities, Precision};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::store::{
    Attributes, Condition, LIST_LIMIT_MAX, ObjectInfo, ObjectKind, Page, PageToken, ReadStream, Removal, UnderStore,
    WriteOptions, Writer,
};
use crate::uri::StoreUri;
use crate::version::{ObjectVersion, VERSION_BATCH_MAX, VersionPage};
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::stream;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::ops::{Bound, Range};
use std::sync::{Arc, LazyLock};
use std::time::{SystemTime, UNIX_EPOCH};
use types::{Clock, Fingerprint, Mode, UnixMs};

/// Size of one chunk of a read.
const CHUNK_BYTES: usize = 256 * 1024;

/// Stores opened by URI live as long as the process, so that a restarted component finds its data again.
static NAMED: LazyLock<Mutex<HashMap<String, Arc<MemoryStore>>>> = LazyLock::new(Mutex::default);

/// Objects in a sorted map; directories are prefixes and marker objects, as in S3.
pub struct MemoryStore {
    uri: String,
    clock: Option<Arc<dyn Clock>>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Object>,
    writes: u64,
    last_mtime_ns: i128,
}

#[derive(Clone)]
struct Object {
    content: Bytes,
    headers: BTreeMap<String, String>,
    tag: String,
    mtime_ns: i128,
}

impl MemoryStore {
    /// Creates a new, empty store. `name` appears only in messages.
    pub fn new(name: &str) -> MemoryStore {
        MemoryStore { uri: format!("mem://{name}"), clock: None, state: Arc::default() }
    }

    /// Creates an empty store whose modification times come from `clock`.
    pub fn with_clock(name: &str, clock: Arc<dyn Clock>) -> MemoryStore {
        MemoryStore { clock: Some(clock), ..MemoryStore::new(name) }
    }

    /// Returns the process-wide store for `uri`, and creates it on first use.
    pub(crate) fn named(uri: &StoreUri) -> Arc<MemoryStore> {
        let uri = uri.to_string();
        let create = || Arc::new(MemoryStore { uri: uri.clone(), clock: None, state: Arc::default() });
        NAMED.lock().entry(uri.clone()).or_insert_with(create).clone()
    }

    /// Stores an object under any key, even one that is not a valid path, as an external writer could.
    pub fn put_raw(&self, raw: &str, content: impl Into<Bytes>) {
        self.state.lock().put(raw, content.into(), BTreeMap::new(), self.now_ns());
    }

    fn now_ns(&self) -> i128 {
        match &self.clock {
            Some(clock) => i128::from(clock.unix().0) * 1_000_000,
            None => SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| {
                i128::try_from(since.as_nanos() / 1_000_000 * 1_000_000)
                    .expect("the current time in nanoseconds fits in i128")
            }),
        }
    }

    fn error(&self, verb: Verb, key: &Key, failure: Failure) -> UfsError {
        UfsError::new(verb, self.uri.as_str(), Some(key), failure)
    }

    /// Copies a version if `accepts` allows it for the current version at `to`.
    fn copy_if(
        &self,
        source: &ObjectVersion,
        to: &str,
        accepts: impl FnOnce(Option<ObjectVersion>) -> Result<(), Failure>,
    ) -> Result<ObjectVersion, UfsError> {
        let fail = |key, failure| self.error(Verb::Copy, &Key::unchecked(key), failure);
        let (from, mut state) = (source.key.as_str(), self.state.lock());
        let object = state.objects.get(from).cloned().ok_or_else(|| fail(from, Failure::NotFound))?;
        source.check(&object.version(from)).map_err(|failure| fail(from, failure))?;
        accepts(state.objects.get(to).map(|target| target.version(to))).map_err(|failure| fail(to, failure))?;
        Ok(state.put(to, object.content, object.headers, self.now_ns()).version(to))
    }

    fn page(&self, dir: &Key, after: Option<&PageToken>, limit: usize, recursive: bool) -> Result<Page, UfsError> {
        let (dir, limit) = (dir.to_dir(), limit.clamp(1, LIST_LIMIT_MAX));
        let state = self.state.lock();
        if after.is_none() && !dir.is_root() && !state.has_prefix(dir.as_str()) {
            return Err(self.error(Verb::List, &dir, Failure::NotFound));
        }
        let mut page = Page::default();
        let mut last = after.map_or_else(|| dir.as_str().to_owned(), |token| token.0.clone());
        let mut visited = 0;
        while let Some((raw, object)) = state.next_after(&last, dir.as_str(), recursive) {
            if visited == limit {
                page.next = Some(PageToken(last));
                break;
            }
            let entry_key = if recursive { raw } else { first_level(raw, dir.as_str()) };
            match Key::parse(entry_key) {
                Ok(key) if key.is_dir() => page.entries.push(ObjectInfo::dir(key)),
                Ok(key) => page.entries.push(object.info(key)),
                Err(_) => page.skipped.add_key(entry_key),
            }
            visited += 1;
            last = entry_key.to_owned();
        }
        Ok(page)
    }
}

/// Truncates `raw` after the first slash below `dir`.
fn first_level<'a>(raw: &'a str, dir: &str) -> &'a str {
    raw[dir.len()..].find('/').map_or(raw, |slash| &raw[..=dir.len() + slash])
}

impl State {
    fn put(&mut self, raw: &str, content: Bytes, headers: BTreeMap<String, String>, now_ns: i128) -> Object {
        // Each write gets its own time, even if the clock stands still.
        let mtime_ns = now_ns.max(self.last_mtime_ns) + 1;
        self.last_mtime_ns = mtime_ns;
        self.writes += 1;
        let object = Object { content, headers, tag: format!("v{}", self.writes), mtime_ns };
        self.objects.insert(raw.to_owned(), object.clone());
        object
    }

    fn has_prefix(&self, prefix: &str) -> bool {
        self.objects
            .range::<str, _>((Bound::Included(prefix), Bound::Unbounded))
            .next()
            .is_some_and(|(raw, _)| raw.starts_with(prefix))
    }

    /// Returns the first object in `dir` after `last`. A one-level listing also skips everything below `last` if it is
    /// a prefix.
    fn next_after(&self, last: &str, dir: &str, recursive: bool) -> Option<(&str, &Object)> {
        let prefix_end;
        let from = if !recursive && last.ends_with('/') && last != dir {
            prefix_end = format!("{}0", &last[..last.len() - 1]); // '0' follows '/'
            Bound::Included(prefix_end.as_str())
        } else {
            Bound::Excluded(last)
        };
        let (raw, object) = self.objects.range::<str, _>((from, Bound::Unbounded)).next()?;
        raw.starts_with(dir).then_some((raw.as_str(), object))
    }
}

impl Object {
    fn fingerprint(&self) -> Fingerprint {
        Fingerprint::Etag(self.tag.clone())
    }
    fn info(&self, key: Key) -> ObjectInfo {
        ObjectInfo {
            kind: ObjectKind::File,
            length: u64::try_from(self.content.len()).expect("a usize fits in u64"),
            mtime_ns: Some(self.mtime_ns),
            fingerprint: Some(self.fingerprint()),
            ..ObjectInfo { key, ..ObjectInfo::dir(Key::root()) }
        }
    }
    fn version(&self, key: &str) -> ObjectVersion {
        let ObjectInfo { length, mtime_ns, fingerprint, .. } = self.info(Key::root());
        ObjectVersion { key: key.to_owned(), length, mtime_ns, fingerprint, version_id: None }
    }
    fn check_fingerprint(&self, expected: Option<&Fingerprint>) -> Result<(), Failure> {
        match expected {
            Some(expected) if *expected != self.fingerprint() => {
                Err(Failure::Changed { expected: expected.to_string(), found: self.fingerprint().to_string() })
            }
            Some(_) | None => Ok(()),
        }
    }
}

#[async_trait]
impl UnderStore for MemoryStore {
    fn uri(&self) -> &str {
        &self.uri
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            rename: false,
            append: false,
            mtime_precision: Precision::Nanosecond,
            etags: true,
            versions: false,
            conditional_read: true,
            conditional_write: true,
            exclusive_create: true,
            conditional_delete: true,
            modes: false,
            directories: false,
            lagging_listings: false,
            quirks: types::Quirks::NONE,
        }
    }

    async fn check(&self) -> Result<(), UfsError> {
        Ok(())
    }

    async fn stat(&self, key: &Key) -> Result<Option<ObjectInfo>, UfsError> {
        let state = self.state.lock();
        if let Some(object) = state.objects.get(key.as_str()).filter(|_| !key.is_dir()) {
            return Ok(Some(object.info(key.clone())));
        }
        let dir = key.to_dir();
        Ok((dir.is_root() || state.has_prefix(dir.as_str())).then(|| ObjectInfo::dir(dir)))
    }

    async fn list(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        self.page(dir, after, limit, false)
    }

    async fn list_recursive(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        self.page(dir, after, limit, true)
    }

    async fn read(
        &self,
        key: &Key,
        range: Range<u64>,
        condition: Option<&Fingerprint>,
    ) -> Result<ReadStream, UfsError> {
        let fail = |failure| self.error(Verb::Read, key, failure);
        let object = self.state.lock().objects.get(key.as_str()).cloned().ok_or_else(|| fail(Failure::NotFound))?;
        object.check_fingerprint(condition).map_err(fail)?;
        let length = u64::try_from(object.content.len()).expect("a usize fits in u64");
        if range.end > length {
            let (expected_bytes, got_bytes) = (range.end - range.start, length.saturating_sub(range.start));
            return Err(fail(Failure::Short { expected_bytes, got_bytes }));
        }
        let index = |offset: u64| usize::try_from(offset).expect("an offset within the content fits in usize");
        let mut content = object.content.slice(index(range.start)..index(range.end.max(range.start)));
        let chunks = std::iter::from_fn(move || {
            let size = content.len().min(CHUNK_BYTES);
            (size > 0).then(|| Ok(content.split_to(size)))
        });
        Ok(ReadStream {
            fingerprint: Some(object.fingerprint()),
            headers: None,
            checksum: None,
            body: stream::iter(chunks).boxed(),
        })
    }

    async fn write(&self, key: &Key, options: WriteOptions) -> Result<Box<dyn Writer>, UfsError> {
        if key.is_dir() {
            return Err(self.error(Verb::Write, key, Failure::IsDirectory));
        }
        let store = MemoryStore { uri: self.uri.clone(), clock: self.clock.clone(), state: self.state.clone() };
        let (key, content) = (key.clone(), Some(BytesMut::new()));
        Ok(Box::new(MemoryWriter { store, key, condition: options.condition, headers: options.headers, content }))
    }

    async fn delete(&self, key: &Key, expected: Option<&Fingerprint>) -> Result<Removal, UfsError> {
        let mut state = self.state.lock();
        match state.objects.get(key.as_str()) {
            Some(object) => {
                object.check_fingerprint(expected).map_err(|failure| self.error(Verb::Delete, key, failure))?
            }
            None => return Ok(Removal::Missing),
        }
        state.objects.remove(key.as_str());
        Ok(Removal::Deleted)
    }

    async fn delete_dir(&self, dir: &Key) -> Result<Removal, UfsError> {
        let removed = self.state.lock().objects.remove(dir.to_dir().as_str());
        Ok(if removed.is_some() { Removal::Deleted } else { Removal::Missing })
    }

    async fn make_dir(&self, dir: &Key, _: Option<Mode>) -> Result<(), UfsError> {
        if !dir.is_root() {
            self.state.lock().put(dir.to_dir().as_str(), Bytes::new(), BTreeMap::new(), self.now_ns());
        }
        Ok(())
    }

    async fn rename(&self, from: &Key, _: &Key) -> Result<(), UfsError> {
        let message = "an object store renames by copy and delete".to_owned();
        Err(self.error(Verb::Rename, from, Failure::Unsupported { words: message }))
    }

    async fn copy(&self, from: &Key, to: &Key, expected: Option<&Fingerprint>) -> Result<ObjectInfo, UfsError> {
        let fail = |failure| self.error(Verb::Copy, from, failure);
        let mut state = self.state.lock();
        let object = state.objects.get(from.as_str()).cloned().ok_or_else(|| fail(Failure::NotFound))?;
        object.check_fingerprint(expected).map_err(fail)?;
        Ok(state.put(to.as_str(), object.content, object.headers, self.now_ns()).info(to.clone()))
    }

    async fn list_versions(&self, dir: &Key, after: Option<&str>, limit: usize) -> Result<VersionPage, UfsError> {
        let (dir, state) = (dir.to_dir(), self.state.lock());
        let start = after.filter(|after| *after >= dir.as_str()).map_or(Bound::Included(dir.as_str()), Bound::Excluded);
        let rest = state.objects.range::<str, _>((start, Bound::Unbounded));
        let mut below =
            rest.take_while(|(key, _)| key.starts_with(dir.as_str())).map(|(key, object)| object.version(key));
        let objects = below.by_ref().take(limit.clamp(1, VERSION_BATCH_MAX)).collect();
        Ok(VersionPage { objects, more: below.next().is_some() })
    }

    async fn stat_version(&self, key: &str) -> Result<Option<ObjectVersion>, UfsError> {
        Ok(self.state.lock().objects.get(key).map(|object| object.version(key)))
    }

    async fn copy_version(&self, source: &ObjectVersion, to: &str) -> Result<ObjectVersion, UfsError> {
        self.copy_if(source, to, |found| found.map_or(Ok(()), |_| Err(Failure::AlreadyExists)))
    }

    async fn replace_version(
        &self,
        source: &ObjectVersion,
        to: &str,
        replaced: &ObjectVersion,
    ) -> Result<ObjectVersion, UfsError> {
        self.copy_if(source, to, |found| replaced.overwrite_condition(found.as_ref()).map(drop))
    }

    async fn headers(&self, key: &Key, expected: Option<&Fingerprint>) -> Result<BTreeMap<String, String>, UfsError> {
        let object = self.state.lock().objects.get(key.as_str()).cloned().ok_or(Failure::NotFound);
        let headers = object.and_then(|object| object.check_fingerprint(expected).map(|()| object.headers));
        headers.map_err(|failure| self.error(Verb::Stat, key, failure))
    }

    async fn delete_versions(&self, objects: &[ObjectVersion]) -> Result<Vec<Result<Removal, UfsError>>, UfsError> {
        let mut state = self.state.lock();
        let delete = |expected: &ObjectVersion| {
            let key = &expected.key;
            let Some(found) = state.objects.get(key) else { return Ok(Removal::Missing) };
            expected
                .check(&found.version(key))
                .map_err(|failure| self.error(Verb::Delete, &Key::unchecked(key), failure))?;
            state.objects.remove(key);
            Ok(Removal::Deleted)
        };
        Ok(objects.iter().map(delete).collect())
    }

    async fn set_attributes(&self, key: &Key, _: &Attributes) -> Result<(), UfsError> {
        let message = "objects have no owner, group or mode".to_owned();
        Err(self.error(Verb::SetAttributes, key, Failure::Unsupported { words: message }))
    }

    async fn sweep(&self, _: UnixMs) -> Result<u64, UfsError> {
        Ok(0)
    }
}

struct MemoryWriter {
    store: MemoryStore,
    key: Key,
    condition: Condition,
    headers: BTreeMap<String, String>,
    /// `None` once aborted. The content outlives `finish`, so that a repeated `finish` writes it again, like a retried
    /// request.
    content: Option<BytesMut>,
}

impl MemoryWriter {
    fn closed_error(&self) -> UfsError {
        let message = "the writer is closed".to_owned();
        self.store.error(Verb::Write, &self.key, Failure::BadRequest { words: message })
    }
}

#[async_trait]
impl Writer for MemoryWriter {
    async fn copy_prefix(&mut self, length: u64) -> Result<bool, UfsError> {
        let Condition::Is(expected) = &self.condition else { return Ok(false) };
        let range = self.store.read(&self.key, 0..length, Some(expected)).await?;
        self.write(range.collect().await?).await.map(|()| true)
    }

    async fn write(&mut self, bytes: Bytes) -> Result<(), UfsError> {
        let closed_error = self.closed_error();
        self.content.as_mut().ok_or(closed_error)?.extend_from_slice(&bytes);
        Ok(())
    }

    fn set_condition(&mut self, condition: Condition) {
        self.condition = condition;
    }

    async fn finish(&mut self) -> Result<ObjectInfo, UfsError> {
        let content = self.content.as_ref().ok_or_else(|| self.closed_error())?;
        let mut state = self.store.state.lock();
        let existing = state.objects.get(self.key.as_str());
        let found = || existing.map_or_else(|| "nothing".to_owned(), |object| object.fingerprint().to_string());
        let unmet_expectation = match (&self.condition, existing) {
            (Condition::Any, _) | (Condition::Absent, None) => None,
            (Condition::Absent, Some(_)) => Some("nothing".to_owned()),
            (Condition::Is(expected), Some(object)) if object.fingerprint() == *expected => None,
            (Condition::Is(expected), _) => Some(expected.to_string()),
        };
        if let Some(expected) = unmet_expectation {
            return Err(self.store.error(Verb::Write, &self.key, Failure::Changed { expected, found: found() }));
        }
        let content = Bytes::copy_from_slice(content);
        Ok(state.put(self.key.as_str(), content, self.headers.clone(), self.store.now_ns()).info(self.key.clone()))
    }

    async fn abort(&mut self) -> Result<(), UfsError> {
        self.content = None;
        Ok(())
    }
}
