//! The number of ids that the leader reserves for each operation.

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

use super::{BatchOp, CreateDirectory, CreateFile, Op};
use crate::{
    AccessKeyOp, ActiveSyncOp, CredentialOp, FreshnessOp, JobOp, NativeOp, SessionOp, TreeStep, TtlOp, WorkerOp,
};

impl Op {
    /// Returns the maximum number of inodes that the entry can create.
    pub fn id_count(&self) -> usize {
        match self {
            Op::Format(_) | Op::Sync(_) | Op::CreateMount(_) | Op::Repair(_) | Op::CreatePrivateMount(_) => 1,
            Op::CreateFile(op) | Op::CreateOfficialFile(op) => op.path.depth(),
            Op::CreateDirectory(op) => op.path.depth(),
            Op::LoadPage(op) => op.items.len(),
            Op::LoadPath(op) => op.chain.len(),
            Op::ActiveSync(op) => op.id_count(),
            Op::Batch(op) => op.items.iter().map(|item| item_id_count(&item.op)).sum(),
            Op::AdvanceTree(op) => step_id_count(&op.step),
            Op::Freshness(op) => op.id_count(),
            Op::Native(op) => op.id_count(),
            Op::Session(_, op) => op.id_count(),
            Op::Job(op) => job_id_count(op),
            Op::CompleteFile(_)
            | Op::Rename(_)
            | Op::Remove(_)
            | Op::SetAttribute(_)
            | Op::CommitLocation(_)
            | Op::CloseStream(_)
            | Op::SchedulePersist(_)
            | Op::GrantPersist(_)
            | Op::FinishPersist(_)
            | Op::FailPersist(_)
            | Op::ExpireIncomplete(_)
            | Op::BeginAttempt(_)
            | Op::CloseIntent(_)
            | Op::Collect(_)
            | Op::OpenLoad(_)
            | Op::AbortLoad(_)
            | Op::UpdateMount(_)
            | Op::DeleteMount(_)
            | Op::RegisterWorker(_)
            | Op::ForgetOperations(_)
            | Op::RaiseRules(_)
            | Op::SetXattr(_)
            | Op::MarkLost(_)
            | Op::BeginPersist(_)
            | Op::AnnounceStream(_)
            | Op::BeginIncarnation(_)
            | Op::BeginLeadership(_)
            | Op::HoldPersist(_)
            | Op::NoteUse(_)
            | Op::Expire(_)
            | Op::RestrictCache(_)
            | Op::ShareCache(_)
            | Op::SetLimits(_)
            | Op::RecordCapabilities(_)
            | Op::Table(_)
            | Op::Pin(_)
            | Op::UpdateRootMount(_)
            | Op::RemoveListed(_)
            | Op::RecordUsage(_)
            | Op::ForgetWorker(_)
            | Op::AccessKey(AccessKeyOp::Create { .. } | AccessKeyOp::Revoke { .. })
            | Op::User(_)
            | Op::Ttl(TtlOp::Set { .. } | TtlOp::Remove { .. } | TtlOp::Forget { .. })
            | Op::Worker(WorkerOp::Change(_, _) | WorkerOp::ExpediteUploads(_))
            | Op::Credential(
                CredentialOp::CreateToken(_)
                | CredentialOp::RenewToken { .. }
                | CredentialOp::RevokeToken(_)
                | CredentialOp::RevokeCertificate(_),
            ) => 0,
        }
    }
}

/// A system directory and its parent.
const SYSTEM_INODES: usize = 2;

impl NativeOp {
    /// Returns the number of inodes that the entry may create.
    pub fn id_count(&self) -> usize {
        match self {
            NativeOp::Begin(_) | NativeOp::Settle(..) | NativeOp::CreateStaging => SYSTEM_INODES + 1,
            NativeOp::BeginAppend(_) | NativeOp::SettleInDoubt(..) => SYSTEM_INODES + 1,
            NativeOp::Seal(_, completion) | NativeOp::Commit(_, completion) => {
                SYSTEM_INODES + usize::from(completion.depth)
            }
            NativeOp::BeginWith(..) | NativeOp::BeginPatch(_) | NativeOp::BeginEdit(_) => SYSTEM_INODES + 1,
            NativeOp::CreateDirectoryWith(op, _) | NativeOp::CreatePrefix(op, _) => op.path.depth(),
            NativeOp::Symlink { .. } => 1,
            NativeOp::Abort(_)
            | NativeOp::ChangeObjects(_)
            | NativeOp::Discard(_)
            | NativeOp::RecordStoreDirectory(..)
            | NativeOp::RemovePlaceholder(..)
            | NativeOp::Replace(_)
            | NativeOp::SetAcl(_)
            | NativeOp::SetTimes { .. }
            | NativeOp::SetXattr(..)
            | NativeOp::LoadHeaders(_)
            | NativeOp::RecordHeaders(..) => 0,
        }
    }
}

impl SessionOp {
    /// Returns the number of inodes that the entry may create.
    pub fn id_count(&self) -> usize {
        match self {
            // The directory of retired generations and its parent.
            SessionOp::Open { .. } => 2,
            SessionOp::Fenced(op) => op.id_count(),
            SessionOp::Claim(_, completion) => SYSTEM_INODES + usize::from(completion.depth),
            SessionOp::Close | SessionOp::Lock { .. } | SessionOp::Unlock { .. } => 0,
        }
    }
}

impl FreshnessOp {
    /// Returns the number of inodes that the entry may create.
    pub fn id_count(&self) -> usize {
        match self {
            FreshnessOp::LoadRange(range) => range.directories.iter().map(|names| names.items.len()).sum(),
            FreshnessOp::SetPolicy { .. }
            | FreshnessOp::SuspendRules
            | FreshnessOp::ResumeRules
            | FreshnessOp::Rights(_) => 0,
        }
    }
}

impl ActiveSyncOp {
    /// Returns the number of inodes that the entry may create.
    pub fn id_count(&self) -> usize {
        match self {
            ActiveSyncOp::Apply { mount: _, observations } => observations.len(),
            ActiveSyncOp::Start { .. } | ActiveSyncOp::Stop { .. } => 0,
        }
    }
}

/// Returns the maximum number of inodes that a batch item can create. Ancestors count only for a recursive item, so
/// that a batch of thousands does not waste ids on existing directories.
fn item_id_count(op: &BatchOp) -> usize {
    match op {
        BatchOp::CreateFile(CreateFile { path, recursive, .. })
        | BatchOp::CreateDirectory(CreateDirectory { path, recursive, .. }) => {
            if *recursive {
                path.depth()
            } else {
                1
            }
        }
        BatchOp::CompleteFile(_) | BatchOp::Remove(_) | BatchOp::RemoveListed(_) => 0,
    }
}

fn step_id_count(step: &TreeStep) -> usize {
    match step {
        TreeStep::Copied { .. } => 1,
        TreeStep::Listed { .. }
        | TreeStep::Renamed
        | TreeStep::Deleted { .. }
        | TreeStep::Continue
        | TreeStep::Stop => 0,
    }
}

fn job_id_count(op: &JobOp) -> usize {
    match op {
        JobOp::Submit { .. }
        | JobOp::Checkpoint { .. }
        | JobOp::Cancel(_)
        | JobOp::Retry(_)
        | JobOp::SetAttributes { .. }
        | JobOp::SetAcl { .. }
        | JobOp::RemoveMoved { .. }
        | JobOp::SetReplication { .. } => 0,
    }
}
