//! A cluster with one file and two mounts, in memory. Each effect is a numbered step at which a fault can strike.

use crate::budget::{length_of, to_usize};
use crate::edit::host::{Failure, Guard, Host, LocalCopy, Source, Transition, Uploaded};
use crate::edit::state::{Basis, Generation};
use crate::error::Result;
use crate::node::Link;
use crate::recovery::record::EditRecord;
use bytes::Bytes;
use client::resumable::policy::Cause;
use fuser::Errno;
use futures::future::BoxFuture;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use prost::Message;
use std::collections::BTreeMap;
use std::future::{poll_fn, ready};
use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};
use types::{ContainerId, FileId, SeededRng};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The daemon dies before the step. Its code runs on, but has no more effects.
    Crash,
    Timeout,
    Refusal,
    Unexplained,
    /// The step takes effect, and its caller gets a timeout.
    LostReply,
}

pub struct World {
    pub rng: SeededRng,
    pub faults: BTreeMap<u64, Fault>,
    pub step_count: u64,
    /// The generations of the file, oldest first.
    pub history: Vec<Version>,
    /// Whether replaced generations can no longer be read.
    pub evicts: bool,
    /// Whether data may leave the spool.
    pub is_spool_tight: bool,
    pub mounts: [MountState; 2],
    last_id: u64,
    now: Instant,
}

#[derive(Clone)]
pub struct Version {
    pub generation: Generation,
    pub content: Bytes,
    pub author: Option<usize>,
}

pub struct MountState {
    pub entry: Version,
    pub dirty_length: Option<u64>,
    pub has_range_locks: bool,
    pub has_crashed: bool,
    /// A fault has struck that may fail a request.
    pub has_excuse: bool,
    /// A fault has struck that a commit does not retry.
    pub has_final_fault: bool,
    pub has_reported_loss: bool,
    /// The recovery log.
    pub recorded_entry: Version,
    pub record: Option<Vec<u8>>,
    pub spool: BTreeMap<String, Vec<u8>>,
}

#[derive(Clone)]
pub struct ModelHost {
    pub world: Arc<Mutex<World>>,
    pub index: usize,
}

pub struct ModelCopy {
    pub host: ModelHost,
    pub name: String,
    pub range: Range<u64>,
}

pub struct ModelReader {
    host: ModelHost,
    version: Version,
    offset: u64,
}

pub struct ModelDraft {
    id: FileId,
    replaces: Generation,
    basis: Basis,
    content: Vec<u8>,
}

impl World {
    pub fn new(seed: u64, content: &'static [u8], faults: BTreeMap<u64, Fault>) -> World {
        let id = ContainerId(1).file();
        let generation = Generation { id, origin: id, patch_origin: id, length: length_of(content) };
        let first = Version { generation, content: content.into(), author: None };
        World {
            rng: SeededRng::new(seed),
            faults,
            step_count: 0,
            mounts: [MountState::new(&first), MountState::new(&first)],
            history: vec![first],
            evicts: false,
            is_spool_tight: false,
            last_id: 1,
            now: Instant::now(),
        }
    }

    pub fn current(&self) -> Version {
        self.history.last().unwrap().clone()
    }

    pub fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn check_condition(&self, draft: &ModelDraft) -> Uploaded<()> {
        let holds = draft.basis == Basis::Overwrite || draft.replaces.id == self.current().generation.id;
        if holds { Ok(()) } else { Err(Failure::CONFLICT) }
    }

    fn publish(&mut self, draft: ModelDraft, author: usize) -> Uploaded<Version> {
        self.check_condition(&draft)?;
        let ModelDraft { id, replaces, basis, content } = draft;
        let length = length_of(&content);
        let is_patch = matches!(basis, Basis::Append | Basis::Patch) && length == replaces.length;
        let origin = if basis == Basis::Append { replaces.origin } else { id };
        let patch_origin = if is_patch { replaces.patch_origin } else { id };
        let generation = Generation { id, origin, patch_origin, length };
        self.history.push(Version { generation, content: content.into(), author: Some(author) });
        Ok(self.current())
    }
}

impl MountState {
    pub fn new(entry: &Version) -> MountState {
        MountState {
            entry: entry.clone(),
            dirty_length: None,
            has_range_locks: false,
            has_crashed: false,
            has_excuse: false,
            has_final_fault: false,
            has_reported_loss: false,
            recorded_entry: entry.clone(),
            record: None,
            spool: BTreeMap::new(),
        }
    }
}

impl ModelHost {
    pub fn state(&self) -> MappedMutexGuard<'_, MountState> {
        MutexGuard::map(self.world.lock(), |world| &mut world.mounts[self.index])
    }

    pub fn below(&self, bound: u64) -> u64 {
        self.world.lock().rng.below(bound)
    }

    /// Counts a step that only a crash can prevent. Returns whether it takes effect.
    pub fn survives(&self) -> bool {
        self.next_fault() != Some(Fault::Crash)
    }

    fn next_fault(&self) -> Option<Fault> {
        let world = &mut *self.world.lock();
        let mount = &mut world.mounts[self.index];
        if mount.has_crashed {
            return Some(Fault::Crash);
        }
        world.step_count += 1;
        let fault = world.faults.remove(&world.step_count);
        mount.has_crashed = fault == Some(Fault::Crash);
        fault
    }

    fn use_disk(&self) -> Result<()> {
        let Some(fault) = self.next_fault() else { return Ok(()) };
        self.state().has_excuse |= fault != Fault::Crash;
        Err(Errno::ENOSPC)
    }

    /// Makes a request to the cluster. The other mount may run before and after it.
    fn call<'a, T: Send + 'a>(
        &'a self,
        effect: impl FnOnce(&mut World) -> Uploaded<T> + Send + 'a,
    ) -> BoxFuture<'a, Uploaded<T>> {
        Box::pin(async move {
            yield_now().await;
            let fault = self.next_fault();
            self.state().has_excuse |= fault.is_some_and(|fault| fault != Fault::Crash);
            self.state().has_final_fault |= fault == Some(Fault::Refusal);
            let outcome = match fault {
                None => effect(&mut self.world.lock()),
                Some(Fault::Crash | Fault::Refusal) => Err(Errno::EDQUOT.into()),
                Some(Fault::Unexplained) => Err(Failure { cause: Cause::Unexplained, errno: Errno::EIO }),
                Some(Fault::Timeout) => Err(Failure { cause: Cause::Transient, errno: Errno::EIO }),
                Some(Fault::LostReply) => {
                    effect(&mut self.world.lock()).ok();
                    Err(Failure { cause: Cause::Transient, errno: Errno::EIO })
                }
            };
            yield_now().await;
            outcome
        })
    }

    /// Fails a call that does its own retries.
    fn give_up(&self, failure: Failure) -> Errno {
        let mut state = self.state();
        state.has_final_fault |= !state.has_crashed;
        failure.errno
    }

    fn is_short_of_space(&self, once_in: u64) -> bool {
        let world = self.world.lock();
        world.is_spool_tight && world.rng.once_in(once_in)
    }
}

impl Host for ModelHost {
    type Entry = Version;
    type Copy = ModelCopy;
    type Reader = ModelReader;
    type Stream = ModelDraft;
    type Draft = ModelDraft;
    type Fence = ();

    fn generation(entry: &Version) -> Generation {
        entry.generation
    }

    fn draft_id(draft: &ModelDraft) -> FileId {
        draft.id
    }

    fn has_same_path(_: &ModelDraft, _: &Version) -> bool {
        true
    }

    fn entry(&self) -> Version {
        self.state().entry.clone()
    }

    fn link(&self) -> Link {
        Link::Current
    }

    fn dirty_length(&self) -> Option<u64> {
        self.state().dirty_length
    }

    fn mark_dirty(&self, length: u64) {
        self.state().dirty_length = Some(length);
    }

    fn advance(&self, transition: Transition<Version>) {
        let mut state = self.state();
        state.dirty_length = None;
        match transition {
            Transition::Committed(entry) | Transition::Moved(entry) => state.entry = entry,
            Transition::Rebased { entry, length } => {
                state.entry = entry;
                state.dirty_length = Some(length);
            }
            Transition::Diverged | Transition::Reverted => {}
        }
    }

    fn has_range_locks(&self) -> bool {
        self.state().has_range_locks
    }

    fn save(&self, record: EditRecord) {
        if self.survives() {
            let mut state = self.state();
            state.recorded_entry = state.entry.clone();
            state.record = Some(record.encode_to_vec());
        }
    }

    /// The kernel may take arbitrarily long.
    fn discard_pages(&self) {}

    fn report_loss(&self, _: Errno) {
        if self.survives() {
            self.state().has_reported_loss = true;
        }
    }

    fn warn(&self, _: &str) {}

    fn create_copy(&self, start: u64) -> Result<ModelCopy> {
        self.use_disk()?;
        let name = self.world.lock().new_id().to_string();
        self.state().spool.insert(name.clone(), vec![0; to_usize(start)]);
        Ok(ModelCopy { host: self.clone(), name, range: start..start })
    }

    fn has_spool_space(&self, _: u64) -> bool {
        !self.is_short_of_space(8)
    }

    fn has_spare_space(&self, _: u64) -> bool {
        !self.is_short_of_space(2)
    }

    fn prefers_stream(&self, bytes: u64) -> bool {
        bytes >= 3 || self.is_short_of_space(2)
    }

    fn gives_up_copy(&self, _: u64, _: bool) -> bool {
        self.is_short_of_space(3)
    }

    fn mark_unspooled(&self) -> Guard {
        Guard::new(())
    }

    fn try_reserve_stream(&self) -> Option<Guard> {
        (self.below(8) > 0).then(|| Guard::new(()))
    }

    fn reserve_memory(&self, _: u64) -> BoxFuture<'_, Guard> {
        Box::pin(ready(Guard::new(())))
    }

    fn check_locks(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { self.call(|_| Ok(())).await.map_err(|failure| self.give_up(failure)) })
    }

    fn locate(&self) -> BoxFuture<'_, Result<Version>> {
        Box::pin(async move { self.call(|world| Ok(world.current())).await.map_err(|failure| self.give_up(failure)) })
    }

    fn check_store(&self, _: Version) -> BoxFuture<'_, ()> {
        Box::pin(yield_now())
    }

    fn open(&self, version: Version, offset: u64) -> BoxFuture<'_, Result<ModelReader>> {
        Box::pin(ready(Ok(ModelReader { host: self.clone(), version, offset })))
    }

    fn begin(&self, current: Version, basis: Basis) -> BoxFuture<'_, Uploaded<ModelDraft>> {
        self.call(move |world| {
            let content = if basis == Basis::Append { current.content.to_vec() } else { Vec::new() };
            let id = ContainerId(world.new_id()).file();
            let draft = ModelDraft { id, replaces: current.generation, basis, content };
            world.check_condition(&draft).map(|()| draft)
        })
    }

    fn send<'a>(&'a self, stream: &'a mut ModelDraft, data: &'a [u8]) -> BoxFuture<'a, Uploaded<()>> {
        self.call(move |_| {
            stream.content.extend_from_slice(data);
            Ok(())
        })
    }

    fn make_irreplaceable<'a>(&'a self, _: &'a mut ModelDraft) -> BoxFuture<'a, Uploaded<()>> {
        self.call(|_| Ok(()))
    }

    fn finish(&self, stream: ModelDraft, (): ()) -> BoxFuture<'_, Uploaded<ModelDraft>> {
        self.call(move |_| Ok(stream))
    }

    fn commit(&self, draft: ModelDraft, _: bool) -> BoxFuture<'_, Uploaded<Version>> {
        self.call(move |world| world.publish(draft, self.index))
    }

    fn was_committed(&self, _: Version, draft: FileId) -> BoxFuture<'_, Uploaded<bool>> {
        self.call(move |world| Ok(world.history.iter().any(|version| version.generation.id == draft)))
    }

    fn remove_placeholder(&self) -> BoxFuture<'_, ()> {
        Box::pin(yield_now())
    }

    fn overcomes(&mut self, _: Errno) -> bool {
        false
    }

    fn now(&self) -> Instant {
        self.world.lock().now
    }

    fn back_off(&self, delay: Duration) -> BoxFuture<'_, ()> {
        self.world.lock().now += delay;
        Box::pin(yield_now())
    }

    fn random(&self) -> u64 {
        self.below(u64::MAX)
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(60)
    }
}

impl ModelCopy {
    fn file(&self) -> MappedMutexGuard<'_, Vec<u8>> {
        MappedMutexGuard::map(self.host.state(), |state| state.spool.get_mut(&self.name).unwrap())
    }
}

impl LocalCopy for ModelCopy {
    fn name(&self) -> String {
        self.name.clone()
    }

    fn end(&self) -> u64 {
        self.range.end
    }

    fn read(&self, range: Range<u64>) -> Result<Bytes> {
        assert!(self.range.start <= range.start && range.end <= self.range.end);
        Ok(Bytes::copy_from_slice(&self.file()[to_usize(range.start)..to_usize(range.end)]))
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> Result<()> {
        assert!(offset >= self.range.start);
        self.host.use_disk()?;
        write_at(&mut self.file(), offset, &data[..data.len() / 2]);
        if !self.host.survives() {
            return Err(Errno::EIO);
        }
        write_at(&mut self.file(), offset, data);
        self.range.end = self.range.end.max(offset + length_of(data));
        Ok(())
    }

    fn resize(&mut self, range: Range<u64>) -> Result<()> {
        self.host.use_disk()?;
        self.file().resize(to_usize(range.end), 0);
        self.range = range;
        Ok(())
    }
}

impl Drop for ModelCopy {
    fn drop(&mut self) {
        if self.host.survives() {
            self.host.state().spool.remove(&self.name);
        }
    }
}

impl Source for ModelReader {
    fn read_next(&mut self) -> BoxFuture<'_, Uploaded<Bytes>> {
        let start = self.offset;
        assert!(start < self.version.generation.length);
        self.offset += 4 + self.host.below(8);
        self.read_range(start..self.offset)
    }

    fn read_range(&self, range: Range<u64>) -> BoxFuture<'_, Uploaded<Bytes>> {
        let Version { generation, content, .. } = &self.version;
        self.host.call(move |world| {
            if world.evicts && world.current().generation.id != generation.id {
                return Err(Errno::ESTALE.into());
            }
            Ok(content.slice(to_usize(range.start)..to_usize(range.end.min(generation.length))))
        })
    }
}

pub fn write_at(file: &mut Vec<u8>, offset: u64, data: &[u8]) {
    if !data.is_empty() {
        let end = to_usize(offset) + data.len();
        file.resize(file.len().max(end), 0);
        file[to_usize(offset)..end].copy_from_slice(data);
    }
}

pub async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|_| if std::mem::replace(&mut has_yielded, true) { Poll::Ready(()) } else { Poll::Pending }).await;
}
