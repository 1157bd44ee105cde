//! The data clients' use of the native service.
//!
//! A slot keeps its expected content until its draft is sealed or committed, so the usual checks prove that an open or
//! aborted draft changes neither the file nor the store.

use super::{
    BLOCK_BYTES, DataClient, DataRequest, ExpectedContent, LENGTH_MAX, MasterRequest, Reply, Slot, SlotState,
    WorkerRequest, WriteMode, block_of, generate_content, slice_clamped,
};
use crate::calls::{Refusal, root_principal};
use crate::checker::{Failure, Kind};
use bytes::Bytes;
use master::harness::Operations;
use meta::{BeginGeneration, Completion, Condition, CreateFile, NativeOp, NewTime, Op, Rename, SetXattr, XattrMode};
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;
use types::{ContainerId, Entropy, GfsPath, Mode, OperationId, WriteType};

type Contents = BTreeMap<i64, ExpectedContent>;

#[derive(Clone, Debug)]
pub struct NativeRequest {
    path: GfsPath,
    op: NativeOp,
}

pub(super) struct NativeJob {
    slot: usize,
    stage: Stage,
    write: WriteMode,
    data: Bytes,
    file: i64,
    is_conditional: bool,
    /// Whether the writer aborts the draft instead of committing it.
    aborts: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Begin,
    Block(u64),
    Seal,
    Upload,
    Commit,
    Abort,
    /// Renames the slot's file over this other slot.
    Replace(usize),
    SetTimes,
    SetXattr,
}

impl NativeJob {
    pub fn random(client: &DataClient, slot: usize) -> NativeJob {
        let (rng, other) = (&client.rng, (slot + 1) % client.slots.len());
        let is_cache_only = |slot: usize| {
            matches!(
                client.slots[slot].state,
                SlotState::Absent | SlotState::Stored { write: WriteMode::MustCache, .. }
            )
        };
        let stage = match &client.slots[slot].state {
            SlotState::Stored { .. } if rng.one_in(6) => Stage::SetTimes,
            // Any other source needs an upload first, which never ends if its disk is lost.
            SlotState::Stored { write, .. }
                if rng.one_in(3) && (*write == WriteMode::CacheThrough || is_cache_only(other)) =>
            {
                Stage::Replace(other)
            }
            SlotState::Stored { .. } | SlotState::Absent | SlotState::Dirty => Stage::Begin,
        };
        NativeJob {
            slot,
            stage,
            write: *rng.pick(&[WriteMode::MustCache, WriteMode::CacheThrough, WriteMode::AsyncThrough]),
            data: generate_content(rng.next_u64(), rng.below(LENGTH_MAX)),
            file: 0,
            is_conditional: rng.one_in(2),
            aborts: rng.one_in(6),
        }
    }

    pub fn renames(&self, slot: usize) -> bool {
        matches!(self.stage, Stage::Replace(target) if slot == target || slot == self.slot)
    }

    pub fn abandon(self) -> NativeJob {
        NativeJob { stage: Stage::Abort, ..self }
    }

    /// Returns the request of the current stage.
    pub fn request(
        &self,
        slots: &mut [Slot],
        contents: &mut Contents,
        worker: usize,
        operation: OperationId,
    ) -> DataRequest {
        if matches!(self.stage, Stage::Seal | Stage::Commit) {
            slots[self.slot].state = SlotState::Dirty;
        }
        let path_of = |slot: usize| GfsPath::parse(&slots[slot].path).expect("a valid path");
        let path = || path_of(self.slot);
        let op = match self.stage {
            Stage::Block(index) => {
                contents.get_mut(&self.file).expect("the draft has begun").workers.insert(worker);
                let data = slice_clamped(&self.data, index * BLOCK_BYTES, (index + 1) * BLOCK_BYTES);
                return DataRequest::Worker(worker, WorkerRequest::Block { block: block_of(self.file, index), data });
            }
            Stage::Upload => {
                let path = proto::convert::draft::to_wire(container(self.file));
                return DataRequest::Worker(worker, WorkerRequest::Store { path, data: self.data.clone() });
            }
            Stage::Begin => NativeOp::Begin(self.begin_request(path(), &slots[self.slot].state)),
            Stage::Seal => NativeOp::Seal(container(self.file), self.completion()),
            Stage::Commit => NativeOp::Commit(container(self.file), self.completion()),
            Stage::Abort => NativeOp::Abort(container(self.file)),
            Stage::Replace(target) => NativeOp::Replace(Rename { path: path(), to: path_of(target) }),
            Stage::SetTimes => NativeOp::SetTimes { path: path(), modified: Some(NewTime::Now), accessed: None },
            // A retry that is applied twice fails, because the attribute exists.
            Stage::SetXattr => {
                let op = SetXattr { path: path(), name: operation.to_string(), value: Some(Vec::new()) };
                NativeOp::SetXattr(op, XattrMode::Create)
            }
        };
        DataRequest::Master(MasterRequest::Native(NativeRequest { path: path(), op }), operation)
    }

    /// Handles a response, and returns the job if it has more stages. Each path has one writer, so only a lost upload
    /// may be refused.
    pub fn advance(
        mut self,
        slots: &mut [Slot],
        contents: &mut Contents,
        reply: &Reply,
    ) -> Result<Option<NativeJob>, Failure> {
        self.stage = match (self.stage, reply) {
            (Stage::Begin, Reply::DraftCreated(file, write)) => {
                (self.file, self.write) = (*file, *write);
                contents.insert(
                    *file,
                    ExpectedContent { data: self.data.clone(), workers: BTreeSet::new(), may_be_lost: false },
                );
                self.stage_at_block(0)
            }
            (Stage::Block(index), Reply::Done) => self.stage_at_block(index + 1),
            (Stage::Seal, Reply::Done) => Stage::Upload,
            (Stage::Seal, Reply::Refused(Refusal::Precondition)) => Stage::Abort,
            (Stage::Upload, Reply::Done) => Stage::Commit,
            (Stage::SetTimes, Reply::Done) => Stage::SetXattr,
            (Stage::Abort | Stage::SetXattr, Reply::Done) => return Ok(None),
            (Stage::Commit, Reply::Done) => {
                slots[self.slot].state = SlotState::Stored { file: self.file, write: self.write, data: self.data };
                return Ok(None);
            }
            (Stage::Replace(target), Reply::Done) => {
                slots[target].state = std::mem::replace(&mut slots[self.slot].state, SlotState::Absent);
                return Ok(None);
            }
            (stage, reply) => {
                let message = format!("{stage:?} of {} returned {reply:?}", slots[self.slot].path);
                return Err(Failure::new(Kind::NotLinearisable, message));
            }
        };
        Ok(Some(self))
    }

    fn stage_at_block(&self, index: u64) -> Stage {
        match self.write {
            _ if index * BLOCK_BYTES < self.completion().length => Stage::Block(index),
            _ if self.aborts => Stage::Abort,
            WriteMode::CacheThrough => Stage::Seal,
            WriteMode::MustCache | WriteMode::AsyncThrough => Stage::Commit,
        }
    }

    fn begin_request(&self, path: GfsPath, state: &SlotState) -> BeginGeneration {
        let condition = match state {
            SlotState::Stored { file, .. } if self.is_conditional => Condition::Generation(container(*file)),
            SlotState::Absent if self.is_conditional => Condition::Absent,
            SlotState::Stored { .. } | SlotState::Absent | SlotState::Dirty => Condition::Any,
        };
        let write_type = Some(match self.write {
            WriteMode::MustCache => WriteType::MustCache,
            WriteMode::CacheThrough => WriteType::CacheThrough,
            WriteMode::AsyncThrough => WriteType::AsyncThrough,
        });
        let file = CreateFile { path, block_bytes: BLOCK_BYTES, recursive: true, mode: Mode::new(0o644), write_type };
        BeginGeneration { file, condition, headers: None }
    }

    fn completion(&self) -> Completion {
        let length = u64::try_from(self.data.len()).expect("the length fits");
        let persist_after_ms = (self.write == WriteMode::AsyncThrough).then_some(0);
        Completion { depth: 2, length, persist_after_ms, ..Completion::default() }
    }
}

impl NativeRequest {
    pub(super) async fn perform(self, fs: &Operations, operation: OperationId) -> Result<Reply, Status> {
        let (caller, operation) = (root_principal(), Some(operation));
        let result = match self.op {
            NativeOp::Begin(op) => fs.begin_draft(&caller, operation, op).await.map(|(draft, _)| {
                let write = match draft.spot.inode.file().map(|file| file.write_type) {
                    Some(WriteType::MustCache) => WriteMode::MustCache,
                    Some(WriteType::AsyncThrough) => WriteMode::AsyncThrough,
                    _ => WriteMode::CacheThrough,
                };
                Reply::DraftCreated(draft.spot.inode.container.file().to_wire(), write)
            }),
            NativeOp::Commit(container, result) => {
                fs.commit_draft(&caller, operation, &self.path, container, result).await.map(|_| Reply::Done)
            }
            NativeOp::Replace(op) => fs.replace_path(&caller, operation, op).await.map(|()| Reply::Done),
            op @ (NativeOp::Seal(..) | NativeOp::Abort(_)) => {
                fs.submit(&caller, None, Op::Native(op)).await.map(|_| Reply::Done)
            }
            op => fs.submit(&caller, operation, Op::Native(op)).await.map(|_| Reply::Done),
        };
        result.map_err(Status::from)
    }
}

fn container(file: i64) -> ContainerId {
    block_of(file, 0).container()
}
