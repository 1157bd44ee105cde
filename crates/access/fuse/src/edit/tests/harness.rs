//! Plays the kernel and the supervisor of two model mounts, and repeats each workload with a fault at every step.

use super::model::{Fault, ModelCopy, ModelDraft, ModelHost, MountState, Version, World, yield_now};
use crate::budget::{length_of, to_usize};
use crate::edit::editor::{Changes, Editor};
use crate::edit::host::Host;
use crate::edit::state::Edit;
use crate::error::Result;
use crate::recovery::record::EditRecord;
use fuser::Errno;
use parking_lot::Mutex;
use prost::Message;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::{Context, Waker};
use types::SeededRng;

pub const FIRST_CONTENT: &[u8] = &[1; 12];
const FAULTS: [Fault; 5] = [Fault::Crash, Fault::Unexplained, Fault::Timeout, Fault::Refusal, Fault::LostReply];
/// A second fault follows within this many steps, so that it often strikes the recovery from the first.
const SECOND_FAULT_STEPS: u64 = 24;
const TURNS_MAX: u32 = 10_000;
/// A seed takes hundreds of runs, so it counts as several rounds.
const ROUNDS_PER_SEED: u64 = 4;

#[derive(Debug)]
pub enum Request {
    Write { offset: u64, data: Vec<u8> },
    Append(Vec<u8>),
    Truncate(u64),
    Commit,
    CommitEarly,
    Lock,
    OpenForMapping,
}

/// A descriptor of the file on one mount.
pub struct OpenFile {
    pub host: ModelHost,
    /// It was opened with `O_TRUNC`.
    pub overwrites: bool,
    changes: Changes<ModelCopy, ModelDraft>,
}

/// Runs `workload` on both mounts at once: for each seed, without faults and then with each fault at each step.
pub fn explore(workload: impl AsyncFn(OpenFile)) {
    for seed in 0..testkit::rounds(4 * ROUNDS_PER_SEED).div_ceil(ROUNDS_PER_SEED) {
        let run = |faults: BTreeMap<u64, Fault>| {
            let world = World::new(seed, FIRST_CONTENT, faults.clone());
            catch_unwind(AssertUnwindSafe(|| interleave(world, &workload)))
                .unwrap_or_else(|_| panic!("seed {seed} fails with the faults {faults:?}"))
        };
        let rng = SeededRng::new(seed);
        for step in 1..=run(BTreeMap::new()) {
            for fault in FAULTS {
                let mut faults = BTreeMap::from([(step, fault)]);
                if rng.once_in(2) {
                    faults.insert(step + 1 + rng.below(SECOND_FAULT_STEPS), FAULTS[rng.index(FAULTS.len())]);
                }
                run(faults);
            }
        }
    }
}

/// Returns the number of steps.
fn interleave(world: World, workload: &impl AsyncFn(OpenFile)) -> u64 {
    let rng = SeededRng::new(world.rng.below(u64::MAX));
    let world = Arc::new(Mutex::new(world));
    let start = |index| Box::pin(workload(OpenFile::new(ModelHost { world: world.clone(), index })));
    let mut tasks = vec![start(0), start(1)];
    let mut context = Context::from_waker(Waker::noop());
    for _ in 0..TURNS_MAX {
        let index = rng.index(tasks.len());
        let poll_count = 1 << rng.below(6);
        if (0..poll_count).any(|_| tasks[index].as_mut().poll(&mut context).is_ready()) {
            drop(tasks.remove(index));
        }
        if tasks.is_empty() {
            return world.lock().step_count;
        }
    }
    panic!("the workload does not end");
}

impl OpenFile {
    fn new(host: ModelHost) -> OpenFile {
        OpenFile { changes: Changes::new(Edit::new(host.entry().generation)), overwrites: false, host }
    }

    /// Drops the changes, and opens the current generation.
    pub fn reopen(&mut self) {
        let current = self.current();
        self.changes = Changes::new(Edit::new(current.generation));
        *self.host.state() = MountState::new(&current);
    }

    pub fn edit(&self) -> &Edit {
        &self.changes.edit
    }

    pub fn current(&self) -> Version {
        self.host.world.lock().current()
    }

    pub fn history(&self) -> Vec<Version> {
        self.host.world.lock().history.clone()
    }

    pub fn has_excuse(&self) -> bool {
        self.host.state().has_excuse
    }

    pub fn has_reported_loss(&self) -> bool {
        self.host.state().has_reported_loss
    }

    /// Returns what a program on this mount reads.
    pub fn read(&self) -> Vec<u8> {
        let entry = self.host.entry();
        let start = self.changes.local_start();
        let end = self.host.dirty_length().unwrap_or(entry.generation.length);
        [&entry.content[..to_usize(start)], &self.changes.read(start..end).unwrap().concat()].concat()
    }

    /// Sends a request, and sends it again to each new daemon until one has answered.
    pub async fn request(&mut self, request: &Request) -> Result<()> {
        let id = self.host.world.lock().new_id();
        loop {
            yield_now().await;
            let outcome = self.serve(id, request).await;
            if self.host.survives() {
                self.changes.check_invariants(self.host.dirty_length());
                return outcome;
            }
            self.restart();
            if self.has_reported_loss() {
                return Err(Errno::EIO);
            }
            // An early commit is background work, which ends with its daemon.
            if matches!(request, Request::CommitEarly) {
                return Ok(());
            }
        }
    }

    async fn serve(&mut self, id: u64, request: &Request) -> Result<()> {
        let current = self.current();
        let is_due = self.host.dirty_length().is_some_and(|length| self.edit().may_commit_early(length));
        let mut editor = Editor { host: self.host.clone(), changes: &mut self.changes, is_early: false };
        if self.overwrites && matches!(request, Request::Write { .. } | Request::Append(_) | Request::Truncate(_)) {
            editor.overwrite();
        }
        match request {
            Request::Write { offset, data } => editor.write(*offset, data).await,
            Request::Append(data) => editor.append(id, data).await,
            Request::Truncate(length) => editor.truncate(*length).await,
            Request::Commit => editor.commit().await,
            Request::CommitEarly if is_due => editor.commit_early().await,
            Request::Lock if current.generation.id != editor.base().id => editor.move_to(current).await,
            Request::OpenForMapping => {
                editor.keep_base().await;
                Ok(())
            }
            Request::CommitEarly | Request::Lock => Ok(()),
        }
    }

    /// Starts a daemon from the recovery log and the spool alone.
    fn restart(&mut self) {
        let entry = self.host.state().recorded_entry.clone();
        let base = entry.generation;
        self.changes = Changes::new(Edit::new(base));
        let record = self.host.state().record.as_deref().map(|bytes| EditRecord::decode(bytes).unwrap());
        let mut dirty_length = None;
        if let Some(record) = record {
            let copy = record.spool_file.as_ref().map(|name| self.kept_copy(name, record.start));
            let base_copy = record.base_file.as_ref().map(|name| self.kept_copy(name, 0));
            if let Some(changes) = Changes::restore(base, &record, copy, base_copy) {
                dirty_length = changes.restored_length(&record);
                self.changes = changes;
            } else {
                assert!(record.is_unspooled, "a crash has lost spooled data");
                self.host.state().has_excuse = true;
                self.host.state().has_reported_loss = true;
            }
        }
        let mut state = self.host.state();
        state.entry = entry;
        state.dirty_length = dirty_length;
        state.has_crashed = false;
    }

    fn kept_copy(&self, name: &str, start: u64) -> ModelCopy {
        let end = length_of(self.host.state().spool.get(name).expect("a recorded copy is kept"));
        ModelCopy { host: self.host.clone(), name: name.to_owned(), range: start..end.max(start) }
    }
}
