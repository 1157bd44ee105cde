//! Transport-independent write streams: one block into the cache, or a whole file into its under store.
//!
//! Dropping a stream discards its uncommitted data. Lengths, under-store paths and write types come from the master.

pub(crate) mod append;
mod assembly;
pub(crate) mod completing;
pub(crate) mod incomplete;
pub(crate) mod open_streams;
mod part;
mod reservation;
pub(crate) mod transfer;

use crate::block_store::{BlockStore, BlockStream, Lease};
use crate::error::WorkerError;
use crate::master_client::MasterLink;
use crate::master_client::resolve::{DraftUpload, ResolvedFile, Resolver};
use crate::metrics::Metrics;
use crate::under_store::mounts::{Mounted, Mounts, parse_key};
use crate::under_store::report::{report_with_retries, roll_back_upload};
use crate::under_store::uploads::Uploads;
use crate::write::completing::CompletingStreams;
use crate::write::incomplete::IncompleteFiles;
use crate::write::open_streams::{OpenStream, OpenStreams};
use crate::write::reservation::Reservation;
use bytes::Bytes;
use rpc::Checksums;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tier::Class;
use tokio::time::sleep;
use types::{BlockId, Clock, ErrorKind, Monotonic, MountId, Principal, RateKind, WriteType};
use ufs::{Key, UploadBuffers, WriteOptions, Writer};

/// Interval at which a stream renews its incomplete file, so that the master does not expire it.
const RENEW_INTERVAL: Duration = Duration::from_secs(60);

/// Interval at which a slow upload checks that its file still exists, which also tells the master that the object may
/// appear.
const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The components that write streams use.
pub struct Writes {
    pub store: BlockStore,
    pub resolver: Arc<Resolver>,
    pub mounts: Arc<Mounts>,
    pub uploads: Arc<Uploads>,
    pub incomplete: Arc<IncompleteFiles>,
    pub completing: Arc<CompletingStreams>,
    pub open_streams: Arc<OpenStreams>,
    pub metrics: Arc<Metrics>,
    pub clock: Arc<dyn Clock>,
}

/// The destination of a write stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Target {
    Block(BlockId),
    /// `path` is the under-store path that the client was given for its file.
    StoreFile {
        mount: MountId,
        path: String,
    },
}

impl fmt::Display for Target {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Block(block) => block.fmt(out),
            Target::StoreFile { path, .. } => path.fmt(out),
        }
    }
}

/// The effect of a full or failing cache on a block whose bytes also go to the under store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnCacheFailure {
    /// The stream fails. Our clients then choose another worker, or continue without the cache.
    Fail,
    /// The block is dropped and the stream succeeds, because an official client would fail the whole file.
    Discard,
}

impl OnCacheFailure {
    /// Returns `error` unless the stream may continue without its block.
    fn tolerate(self, file: &ResolvedFile, error: WorkerError) -> Result<(), WorkerError> {
        let is_cache_fault = matches!(error.kind(), ErrorKind::Full | ErrorKind::Unavailable);
        if self == OnCacheFailure::Fail || !file.write_type.is_through() || !is_cache_fault {
            return Err(error);
        }
        tracing::warn!(container = %file.container, error = %error.sentence(), "cannot cache a block of a write-through file");
        Ok(())
    }
}

/// A write stream. Dropping it discards its data; [`Write::abort`] also waits for the cleanup.
pub struct Write {
    destination: Destination,
    metrics_guard: MetricsGuard,
    /// The namespace whose bandwidth limit the data counts towards.
    limited_mount: Option<MountId>,
    mounts: Arc<Mounts>,
}

enum Destination {
    Block(Box<BlockWrite>),
    Store(Box<StoreWrite>),
}

impl Write {
    /// Opens a stream. Fails if the master does not allow the write, there is no space or the under store fails.
    pub async fn open(writes: &Arc<Writes>, caller: Principal, target: &Target) -> Result<Write, WorkerError> {
        Write::open_with(writes, caller, target, OnCacheFailure::Fail).await
    }

    async fn open_with(
        writes: &Arc<Writes>,
        caller: Principal,
        target: &Target,
        on_failure: OnCacheFailure,
    ) -> Result<Write, WorkerError> {
        let metrics_guard = MetricsGuard::new(writes);
        let mounts = Arc::clone(&writes.mounts);
        let writes = Arc::clone(writes);
        let destination = match target {
            Target::Block(block) => {
                Destination::Block(Box::new(BlockWrite::open(writes, caller, *block, on_failure).await?))
            }
            Target::StoreFile { mount, path } => {
                Destination::Store(Box::new(StoreWrite::open(writes, caller, *mount, path).await?))
            }
        };
        Ok(Write { destination, metrics_guard, limited_mount: None, mounts })
    }

    /// Works like [`Write::open`], for a stream that the rate limits on clients apply to.
    pub async fn open_for_client(
        writes: &Arc<Writes>,
        caller: Principal,
        target: &Target,
        on_failure: OnCacheFailure,
    ) -> Result<Write, WorkerError> {
        let mut write = Write::open_with(writes, caller, target, on_failure).await?;
        write.limited_mount = match &write.destination {
            // The same bytes are counted in the file's stream to the under store.
            Destination::Block(block) if block.file.write_type.is_through() => None,
            Destination::Block(block) => Some(block.file.mount),
            Destination::Store(store) => Some(store.mount),
        };
        write.throttle(RateKind::Requests, 1).await;
        Ok(write)
    }

    async fn throttle(&mut self, kind: RateKind, amount: u64) {
        if let Some(mount) = self.limited_mount {
            self.mounts.rates.acquire(mount, kind, amount).await;
        }
    }

    /// Appends `data`. `checksums` are its verified checksums, or empty if the sender computed none.
    pub async fn append(&mut self, data: Bytes, checksums: Checksums) -> Result<(), WorkerError> {
        self.throttle(RateKind::Bandwidth, data.len() as u64).await;
        match &mut self.destination {
            Destination::Block(write) => write.append(data, checksums).await,
            Destination::Store(write) => write.append(data, checksums).await,
        }
    }

    /// Also caches the block that starts at the current position of an under-store write. A failure to cache it is only
    /// logged, because the store gets all the data. Fails if no block starts here.
    pub fn cache_next_block(&mut self) -> Result<(), WorkerError> {
        match &mut self.destination {
            Destination::Store(write) if write.written_bytes.is_multiple_of(write.file.block_bytes) => {
                write.caches_next_block = true;
                Ok(())
            }
            Destination::Store(_) | Destination::Block(_) => {
                Err(WorkerError::Invalid("no block of an under-store file begins at this position".into()))
            }
        }
    }

    /// Returns how many bytes were received. None of them is visible, or survives a restart, before [`Write::commit`].
    pub async fn flush(&mut self) -> Result<u64, WorkerError> {
        match &mut self.destination {
            Destination::Block(write) => write.flush().await,
            Destination::Store(write) => Ok(write.written_bytes - write.copied_bytes),
        }
    }

    /// Works like [`Write::flush`], and waits until the commit of an upload will be brief. No data may follow.
    pub async fn flush_last(&mut self) -> Result<u64, WorkerError> {
        if let Destination::Store(write) = &mut self.destination
            && let Err(source) = write.writer.send_remaining().await
        {
            return Err(fail_file(&write.writes, &write.file, &write.key, source).await);
        }
        self.flush().await
    }

    /// Commits the stream and returns its length in bytes. Afterwards a block is visible, and durable if it is the only
    /// copy. An object is in its under store, and the master knows its version.
    ///
    /// Not cancel-safe: run it in its own task.
    pub async fn commit(mut self) -> Result<u64, WorkerError> {
        let written = match self.destination {
            Destination::Block(write) => write.commit().await?,
            Destination::Store(write) => write.commit().await?,
        };
        self.metrics_guard.is_committed = true;
        Ok(written)
    }

    /// Aborts the stream, leaving nothing in the cache or the under store.
    pub async fn abort(self) {
        match self.destination {
            Destination::Block(_) => {}
            Destination::Store(write) => write.abort().await,
        }
    }
}

/// Counts a stream as active while it lives, and as cancelled if it ends without a commit.
struct MetricsGuard {
    metrics: Arc<Metrics>,
    is_committed: bool,
}

impl MetricsGuard {
    fn new(writes: &Writes) -> MetricsGuard {
        writes.metrics.active_writes.inc();
        MetricsGuard { metrics: Arc::clone(&writes.metrics), is_committed: false }
    }
}

impl Drop for MetricsGuard {
    fn drop(&mut self) {
        if !self.is_committed {
            self.metrics.write_cancels.inc();
        }
        self.metrics.active_writes.dec();
    }
}

/// Returns the class of a block that is written with `write_type`.
pub fn class_of(write_type: WriteType) -> Class {
    match write_type {
        WriteType::AsyncThrough => Class::Unpersisted,
        WriteType::MustCache => Class::Pinned,
        WriteType::TryCache | WriteType::CacheThrough | WriteType::Through | WriteType::None => Class::Evictable,
    }
}

/// Periodically tells the master that the stream is alive.
struct Renewal {
    caller: Principal,
    renewed_at: Monotonic,
}

impl Renewal {
    /// Renews the file if that is due. Fails if it was removed or replaced by another generation.
    async fn renew(&mut self, writes: &Writes, file: &ResolvedFile) -> Result<(), WorkerError> {
        let now = writes.clock.monotonic();
        if now - self.renewed_at < RENEW_INTERVAL {
            return Ok(());
        }
        self.renewed_at = now;
        match writes.resolver.renew_write(&self.caller, file.container).await {
            Ok(()) => Ok(()),
            // No master is available. Continue, because closing the file will reveal any problem.
            Err(error) if error.kind().is_transient() => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// A block being written into the cache.
struct BlockWrite {
    writes: Arc<Writes>,
    file: Arc<ResolvedFile>,
    renewal: Renewal,
    reservation: Reservation,
    sink: Sink,
    _listed: Option<OpenStream>,
    on_failure: OnCacheFailure,
}

/// The destination of a block's data.
enum Sink {
    Cache(BlockStream),
    /// The data is only counted, because the cache does not take it and the under store receives the same bytes.
    Discard {
        discarded_bytes: u64,
    },
}

impl BlockWrite {
    /// Opens a block stream. Fails if there is no such incomplete file, the caller lacks permission or there is no
    /// space.
    async fn open(
        writes: Arc<Writes>,
        caller: Principal,
        block: BlockId,
        on_failure: OnCacheFailure,
    ) -> Result<BlockWrite, WorkerError> {
        let file = writes.resolver.for_new_block(&caller, block).await?;
        if file.complete {
            return Err(WorkerError::Refused(format!("{block} belongs to a file that is complete; write a new file")));
        }
        let class = class_of(file.write_type);
        BlockWrite::begin_with(writes, caller, file, block, class, on_failure).await
    }

    async fn begin(
        writes: Arc<Writes>,
        caller: Principal,
        file: Arc<ResolvedFile>,
        block: BlockId,
        class: Class,
    ) -> Result<BlockWrite, WorkerError> {
        BlockWrite::begin_with(writes, caller, file, block, class, OnCacheFailure::Fail).await
    }

    async fn begin_with(
        writes: Arc<Writes>,
        caller: Principal,
        file: Arc<ResolvedFile>,
        block: BlockId,
        class: Class,
        on_failure: OnCacheFailure,
    ) -> Result<BlockWrite, WorkerError> {
        let listed = writes.open_streams.add(&file);
        let reservation = Reservation::open(writes.resolver.link(), &file, block).await?;
        let sink = if file.cacheable || !file.write_type.is_through() {
            writes.incomplete.make_space_for(file.container, writes.store.evictable_capacity_bytes()).await;
            match writes.store.create(block, file.mount, class, file.block_bytes).await {
                Ok(stream) if file.write_type.is_through() && class == Class::Evictable => {
                    Sink::Cache(stream.into_optional())
                }
                Ok(stream) => Sink::Cache(stream),
                Err(error) => {
                    on_failure.tolerate(&file, error)?;
                    Sink::Discard { discarded_bytes: 0 }
                }
            }
        } else {
            Sink::Discard { discarded_bytes: 0 }
        };
        writes.metrics.write_streams.inc();
        let renewal = Renewal { caller, renewed_at: writes.clock.monotonic() };
        Ok(BlockWrite { writes, file, renewal, reservation, sink, _listed: listed, on_failure })
    }

    async fn append(&mut self, data: Bytes, checksums: Checksums) -> Result<(), WorkerError> {
        self.renewal.renew(&self.writes, &self.file).await?;
        let bytes = u64::try_from(data.len()).expect("a message is smaller than 2^64");
        let needed_bytes = self.written_bytes() + bytes;
        self.reservation.cover(self.writes.resolver.link(), needed_bytes).await?;
        let _permit = self.writes.store.budget().acquire(bytes).await;
        match &mut self.sink {
            Sink::Cache(stream) => {
                if let Err(error) = stream.append(data, checksums).await {
                    self.discard_after(error, needed_bytes)?;
                }
            }
            Sink::Discard { discarded_bytes } => *discarded_bytes += bytes,
        }
        self.writes.metrics.write_bytes.inc_by(bytes);
        Ok(())
    }

    async fn flush(&mut self) -> Result<u64, WorkerError> {
        let written_bytes = self.written_bytes();
        let Sink::Cache(stream) = &mut self.sink else { return Ok(written_bytes) };
        let flushed = stream.flush().await;
        flushed.or_else(|error| self.discard_after(error, written_bytes).map(|()| written_bytes))
    }

    /// Drops the block and only counts further data, if the stream may continue after `error`.
    fn discard_after(&mut self, error: WorkerError, discarded_bytes: u64) -> Result<(), WorkerError> {
        self.on_failure.tolerate(&self.file, error)?;
        self.sink = Sink::Discard { discarded_bytes };
        Ok(())
    }

    fn written_bytes(&self) -> u64 {
        match &self.sink {
            Sink::Cache(stream) => stream.written_bytes(),
            Sink::Discard { discarded_bytes } => *discarded_bytes,
        }
    }

    async fn commit(self) -> Result<u64, WorkerError> {
        let written_bytes = self.written_bytes();
        let lease = match self.sink {
            Sink::Cache(stream) => match stream.commit().await {
                Ok(lease) => lease,
                Err(error) => return self.on_failure.tolerate(&self.file, error).map(|()| written_bytes),
            },
            Sink::Discard { discarded_bytes } => return Ok(discarded_bytes),
        };
        let length = lease.as_ref().map_or(0, Lease::length);
        if let Some(lease) = lease.filter(|_| matches!(self.file.write_type, WriteType::TryCache | WriteType::None)) {
            self.writes.incomplete.protect(lease)?;
        }
        self.writes.metrics.write_commits.inc();
        Ok(length)
    }
}

/// Returns once `file`, which is being completed, no longer owns `key`.
async fn wait_until_key_lost(resolver: &Resolver, caller: &Principal, file: &ResolvedFile, key: &Key) {
    loop {
        sleep(OWNER_CHECK_INTERVAL).await;
        match resolver.for_completion(caller, file, key.as_str()).await {
            Ok(current) if current.container == file.container => {}
            Err(error) if error.kind().is_transient() => {}
            Ok(_) | Err(_) => return,
        }
    }
}

/// Removes the name of a file whose write the store failed, so that the client can create it again, and
/// returns the error for the client. Official clients do not remove the name themselves.
async fn fail_file(writes: &Writes, file: &ResolvedFile, key: &Key, source: ufs::UfsError) -> WorkerError {
    Box::pin(writes.resolver.link().abort_stream(file.container, !source.kind().is_transient())).await;
    if file.draft.is_some() && source.is_changed() {
        return WorkerError::WriteConflict { key: key.to_string() };
    }
    WorkerError::StoreWrite { key: key.to_string(), source }
}

fn file_removed_error(key: &Key) -> WorkerError {
    WorkerError::Refused(format!("the file at {key} was removed or moved during the write; write it again"))
}

/// A file being written into its under store.
struct StoreWrite {
    writes: Arc<Writes>,
    file: Arc<ResolvedFile>,
    renewal: Renewal,
    mount: MountId,
    mounted: Mounted,
    key: Key,
    writer: Box<dyn Writer>,
    /// The length of the object so far, including `copied_bytes`.
    written_bytes: u64,
    /// The length of the base of an append, if the under store has copied it.
    copied_bytes: u64,
    /// Whether to cache the block that starts at the current position.
    caches_next_block: bool,
    /// The cached copy of the current block.
    cached_block: Option<BlockWrite>,
    _listed: Option<OpenStream>,
}

impl StoreWrite {
    /// Opens an upload to `store_path`, the path that the client was given for its file. Fails if that is not an
    /// incomplete file which `caller` may write, the mount is read-only or the under store fails.
    async fn open(
        writes: Arc<Writes>,
        caller: Principal,
        mount: MountId,
        store_path: &str,
    ) -> Result<StoreWrite, WorkerError> {
        let mounted = writes.mounts.get(mount).await?;
        let append = proto::convert::draft::append_from_wire(store_path);
        let (file, key) = if let Some(container) = append.or_else(|| proto::convert::draft::from_wire(store_path)) {
            // The path of a draft names only its container. The key comes from the master, so a client cannot choose
            // which object it replaces.
            let file = writes.resolver.for_write(&caller, container).await?;
            let key = file.key.as_deref().filter(|_| file.draft.is_some() && file.mount == mount);
            let key = parse_key(key.ok_or_else(|| WorkerError::Invalid(format!("{mount} has no draft {container}")))?)?;
            (file, key)
        } else {
            let key = mounted.key_of(store_path)?;
            (writes.resolver.for_store_write(&caller, mount, key.as_str()).await?, key)
        };
        if file.complete {
            return Err(WorkerError::Refused(format!(
                "{store_path} belongs to a file that is complete; write a new file"
            )));
        }
        if mounted.read_only() {
            return Err(WorkerError::Refused(format!("{mount} is mounted read-only; {store_path} cannot be written")));
        }
        if let Err(error) = Box::pin(writes.mounts.check_shared(mount, &mounted)).await {
            if !error.kind().is_transient() {
                Box::pin(writes.resolver.link().abort_stream(file.container, true)).await;
            }
            return Err(error);
        }
        let listed = writes.open_streams.add(&file);
        let text = |value: &str| (!value.is_empty()).then(|| value.to_owned());
        let DraftUpload { condition, headers, is_edit, .. } = file.draft.as_deref().cloned().unwrap_or_default();
        let options = WriteOptions {
            condition,
            headers,
            is_edit,
            owner: text(&file.owner),
            group: text(&file.group),
            mode: Some(file.mode),
            ..writes.uploads.options(mount)
        };
        let writer = match mounted.store.write(&key, options).await {
            Ok(writer) => writer,
            // The client may still open the stream at another worker, so the file must stay.
            Err(source) if source.kind() == ErrorKind::Unavailable => {
                return Err(WorkerError::StoreWrite { key: key.to_string(), source });
            }
            Err(source) => return Err(fail_file(&writes, &file, &key, source).await),
        };
        writes.metrics.store_write_streams.inc();
        let renewal = Renewal { caller, renewed_at: writes.clock.monotonic() };
        let mut write = StoreWrite {
            writes,
            file,
            renewal,
            mount,
            mounted,
            key,
            writer,
            written_bytes: 0,
            copied_bytes: 0,
            caches_next_block: false,
            cached_block: None,
            _listed: listed,
        };
        if append.is_some() {
            Box::pin(write.copy_base()).await?;
        }
        Ok(write)
    }

    async fn append(&mut self, data: Bytes, checksums: Checksums) -> Result<(), WorkerError> {
        self.renewal.renew(&self.writes, &self.file).await?;
        if let Err(error) = self.append_to_cache(&data, checksums).await {
            self.stop_caching(&error);
        }
        let bytes = u64::try_from(data.len()).expect("a message is smaller than 2^64");
        // The store may take long, so the message must not occupy the readers' part of the budget.
        // Waiting for the uploads' part would free nothing: the message is in memory already.
        let _permit = self.writes.uploads.try_reserve(bytes);
        if let Err(source) = self.writer.write(data).await {
            return Err(fail_file(&self.writes, &self.file, &self.key, source).await);
        }
        self.written_bytes += bytes;
        self.writes.metrics.store_write_bytes.inc_by(bytes);
        Ok(())
    }

    /// Appends `data` to the cached copy of the current block, if there is one.
    async fn append_to_cache(&mut self, data: &Bytes, checksums: Checksums) -> Result<(), WorkerError> {
        let writes = &self.writes;
        let file = &self.file;
        if std::mem::take(&mut self.caches_next_block)
            && file.cacheable
            && let Some(block) = file.container.block(self.written_bytes / file.block_bytes)
        {
            let writes = Arc::clone(writes);
            let file = Arc::clone(file);
            let caller = self.renewal.caller.clone();
            // The block is evictable, because the under store will have it.
            self.cached_block = Some(BlockWrite::begin(writes, caller, file, block, Class::Evictable).await?);
        }
        let Some(cached_block) = &mut self.cached_block else { return Ok(()) };
        cached_block.append(data.clone(), checksums).await?;
        if cached_block.written_bytes() == self.file.block_bytes { self.commit_cached_block().await } else { Ok(()) }
    }

    /// Commits the cached copy of the current block.
    async fn commit_cached_block(&mut self) -> Result<(), WorkerError> {
        let Some(cached_block) = self.cached_block.take() else { return Ok(()) };
        // The commit finishes even if the connection ends meanwhile.
        tokio::spawn(cached_block.commit()).await.unwrap_or(Err(WorkerError::Stopping)).map(drop)
    }

    fn stop_caching(&mut self, error: &WorkerError) {
        self.cached_block = None;
        tracing::warn!(key = %self.key, error = %error.sentence(), "cannot cache a block; writing it to the under store only");
    }

    /// Adopts the condition of a sealed draft, if the master could not name it when the upload began.
    fn update_condition(&mut self, current: &ResolvedFile) {
        if let (Some(opened), Some(sealed)) = (&self.file.draft, &current.draft)
            && opened.condition != sealed.condition
        {
            self.writer.set_condition(sealed.condition.clone());
        }
    }

    /// Completes the upload and reports it to the master. An empty stream creates an empty object.
    async fn commit(mut self) -> Result<u64, WorkerError> {
        let completion = self.writes.completing.begin(self.file.container, self.mount, self.key.as_str());
        // Fencing: check that no other file has taken over this key.
        let resolved = self.writes.resolver.for_completion(&self.renewal.caller, &self.file, self.key.as_str()).await;
        let is_owner = match resolved {
            Ok(current) => {
                self.update_condition(&current);
                current.container == self.file.container && !current.complete
            }
            Err(error) => {
                // Nothing has asked the store to complete the upload, so a new leader need not wait for it.
                completion.settle();
                self.abort().await;
                return Err(error);
            }
        };
        if !is_owner {
            let key = self.key.to_string();
            completion.settle();
            self.abort().await;
            return Err(WorkerError::Refused(format!("{key} now belongs to another file; this write was aborted")));
        }
        let key_lost = wait_until_key_lost(&self.writes.resolver, &self.renewal.caller, &self.file, &self.key);
        let finished = tokio::select! {
            biased;
            finished = self.writer.finish() => finished,
            // Dropping the future aborts the upload. A slow upload must not overwrite a file that took over the key.
            () = key_lost => return Err(file_removed_error(&self.key)),
        };
        // A failure leaves `completion` unsettled, because the store may still execute the request.
        let object = match finished {
            Ok(object) => object,
            Err(source) => return Err(fail_file(&self.writes, &self.file, &self.key, source).await),
        };
        if object.length != self.written_bytes {
            return Err(WorkerError::Bug(format!(
                "the under store has {} bytes at {}, but {} were written",
                object.length, self.key, self.written_bytes
            )));
        }
        let link: &MasterLink = self.writes.resolver.link();
        let written = object.fingerprint.as_ref();
        // The report precedes the response, because the master refuses to commit a sealed draft without it.
        if report_with_retries(|| link.close_stream(self.file.container, written, self.written_bytes)).await? {
            completion.settle();
            if let Err(error) = self.commit_cached_block().await {
                self.stop_caching(&error);
            }
            return Ok(self.written_bytes - self.copied_bytes);
        }
        // A draft may have replaced an object, so deleting it would lose both versions.
        if self.file.draft.is_none() {
            roll_back_upload(link, self.mounted.store.as_ref(), self.mount, &self.key, written).await;
        }
        Err(file_removed_error(&self.key))
    }

    async fn abort(mut self) {
        if let Err(error) = self.writer.abort().await {
            tracing::warn!(key = %self.key, %error, "cannot abort an unfinished upload; a later cleanup retries");
        }
    }
}
