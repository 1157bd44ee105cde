//! The feature level of each operation. A leader proposes no entry that a master at the current level cannot decode.
//!
//! A new variant or field needs a level that no release has. `tests/levels.rs` checks this, also for the types inside
//! an operation that are not matched here.

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

use super::{AdvanceTree, Batch, BatchItem, BatchOp, CloseIntent, IntentEnd, Op};
use crate::{
    AccessKeyOp, ActiveSyncOp, AfterListing, CredentialOp, FailureCause, Feature, FreshnessOp, JobOp, JobWork,
    NativeOp, ObjectChange, OrderChange, SessionOp, TreeFailure, TreeStep, TtlOp, WorkerOp,
};
use types::AclChange;

impl Op {
    /// Returns the lowest feature level at which the operation may be proposed.
    pub fn level(&self) -> u32 {
        self.feature().level
    }

    /// Returns the newest feature that the operation uses. Cost: linear in the items of a batch.
    pub fn feature(&self) -> Feature {
        match self {
            Op::Format(_)
            | Op::CreateFile(_)
            | Op::CompleteFile(_)
            | Op::CreateDirectory(_)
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
            | Op::Collect(_)
            | Op::OpenLoad(_)
            | Op::LoadPage(_)
            | Op::AbortLoad(_)
            | Op::LoadPath(_)
            | Op::Sync(_)
            | Op::CreateMount(_)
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
            | Op::HoldPersist(_) => Feature::BASIC,
            Op::CloseIntent(CloseIntent { intent: _, attempt: _, end }) => intent_end(end),
            Op::Repair(_) => Feature::REPAIRS,
            Op::NoteUse(_) | Op::Expire(_) => Feature::EXPIRY,
            Op::Batch(Batch { items }) => items.iter().map(batch_item).fold(Feature::BATCHES, Feature::newer),
            Op::RestrictCache(_) | Op::ShareCache(_) => Feature::CACHE_RULES,
            Op::Pin(_) => Feature::PINS,
            Op::UpdateRootMount(_) => Feature::ROOT_UPDATES,
            Op::AdvanceTree(AdvanceTree { intent: _, attempt: _, step, failure }) => {
                failure.iter().map(tree_failure).fold(tree_step(step), Feature::newer)
            }
            Op::RemoveListed(_) => Feature::TREES,
            Op::Native(op) => native(op),
            Op::AccessKey(AccessKeyOp::Create { .. } | AccessKeyOp::Revoke { .. }) => Feature::NATIVE,
            Op::Job(op) => job(op),
            Op::ActiveSync(ActiveSyncOp::Start { .. } | ActiveSyncOp::Stop { .. } | ActiveSyncOp::Apply { .. })
            | Op::Ttl(TtlOp::Set { .. } | TtlOp::Remove { .. } | TtlOp::Forget { .. }) => Feature::SYNC_AND_TTL,
            Op::RecordUsage(_) => Feature::USAGE,
            Op::Freshness(
                FreshnessOp::SetPolicy { .. }
                | FreshnessOp::LoadRange(_)
                | FreshnessOp::SuspendRules
                | FreshnessOp::ResumeRules,
            ) => Feature::FRESHNESS,
            Op::Freshness(FreshnessOp::Rights(_)) => Feature::TEAMS,
            Op::Session(_, op) => session(op),
            Op::ForgetWorker(_) | Op::Worker(WorkerOp::ExpediteUploads(_)) => Feature::WORKERS,
            Op::Worker(WorkerOp::Change(_, change)) => order_change(change),
            Op::User(_) => Feature::TEAMS,
            Op::Credential(
                CredentialOp::CreateToken(_)
                | CredentialOp::RenewToken { .. }
                | CredentialOp::RevokeToken(_)
                | CredentialOp::RevokeCertificate(_),
            )
            | Op::CreatePrivateMount(_) => Feature::CREDENTIALS,
            Op::SetLimits(_) => Feature::TEAMS,
            Op::RecordCapabilities(_) => Feature::CAPABILITIES,
            Op::CreateOfficialFile(_) => Feature::OFFICIAL_FILES,
            Op::Table(_) => Feature::TABLES,
            Op::BeginLeadership(_) => Feature::LEADERSHIPS,
        }
    }
}

fn intent_end(end: &IntentEnd) -> Feature {
    match end {
        IntentEnd::Done { .. }
        | IntentEnd::Refused { .. }
        | IntentEnd::Copied { .. }
        | IntentEnd::CopiedTree { .. }
        | IntentEnd::DoneForNow => Feature::BASIC,
    }
}

fn batch_item(BatchItem { number: _, op }: &BatchItem) -> Feature {
    match op {
        BatchOp::CreateFile(_) | BatchOp::CompleteFile(_) | BatchOp::CreateDirectory(_) | BatchOp::Remove(_) => {
            Feature::BATCHES
        }
        BatchOp::RemoveListed(_) => Feature::TREES,
    }
}

fn tree_step(step: &TreeStep) -> Feature {
    match step {
        TreeStep::Listed { objects: _, next } => match next {
            AfterListing::More | AfterListing::Complete | AfterListing::NativeRename => Feature::TREES,
            AfterListing::Replacing(_) => Feature::NATIVE,
        },
        TreeStep::Renamed
        | TreeStep::Copied { .. }
        | TreeStep::Deleted { .. }
        | TreeStep::Continue
        | TreeStep::Stop => Feature::TREES,
    }
}

fn tree_failure(TreeFailure { cause, message: _ }: &TreeFailure) -> Feature {
    match cause {
        FailureCause::Refused | FailureCause::TargetExists | FailureCause::Interrupted => Feature::TREES,
        FailureCause::NotEmpty => Feature::NATIVE,
        FailureCause::RefusedFor(_) => Feature::REASONS,
    }
}

fn native(op: &NativeOp) -> Feature {
    match op {
        NativeOp::Begin(_)
        | NativeOp::Seal(_, _)
        | NativeOp::Commit(_, _)
        | NativeOp::Abort(_)
        | NativeOp::Settle(_, _)
        | NativeOp::Discard(_)
        | NativeOp::Replace(_)
        | NativeOp::Symlink { .. }
        | NativeOp::SetTimes { .. }
        | NativeOp::SetXattr(_, _)
        | NativeOp::RecordHeaders(_, _)
        | NativeOp::CreateStaging => Feature::NATIVE,
        NativeOp::BeginAppend(_) => Feature::APPENDS,
        NativeOp::BeginPatch(_) => Feature::PATCHES,
        NativeOp::BeginEdit(_) => Feature::EDITS,
        NativeOp::RecordStoreDirectory(_, _) => Feature::STORE_DIRECTORIES,
        NativeOp::SettleInDoubt(_, _) => Feature::UPLOADS_IN_DOUBT,
        NativeOp::RemovePlaceholder(_, _) => Feature::PLACEHOLDERS,
        NativeOp::SetAcl(op) => acl_change(&op.change),
        NativeOp::BeginWith(_, _) | NativeOp::CreateDirectoryWith(_, _) => Feature::TEAMS,
        NativeOp::CreatePrefix(_, _) => Feature::PREFIX_RIGHTS,
        NativeOp::LoadHeaders(_) => Feature::LOADED_HEADERS,
        NativeOp::ChangeObjects(changes) => changes.iter().map(object_change).fold(Feature::OBJECTS, Feature::newer),
    }
}

fn acl_change(change: &AclChange) -> Feature {
    let has_colon = change.entries.iter().filter_map(|entry| entry.tag.name()).any(|name| name.contains(':'));
    if has_colon { Feature::COLONS_IN_ACLS } else { Feature::TEAMS }
}

fn object_change(change: &ObjectChange) -> Feature {
    match change {
        ObjectChange::Deleted { .. }
        | ObjectChange::MarkerDeleted { .. }
        | ObjectChange::Unmarked { .. }
        | ObjectChange::Emptied { .. } => Feature::OBJECTS,
        ObjectChange::Forgotten { .. } => Feature::PREFIX_RIGHTS,
    }
}

fn job(op: &JobOp) -> Feature {
    match op {
        JobOp::Submit { token: _, spec, paths: _ } => match &spec.work {
            JobWork::Load { .. }
            | JobWork::Free { .. }
            | JobWork::Persist
            | JobWork::Copy(_)
            | JobWork::Move(_)
            | JobWork::Replicate
            | JobWork::SetAttributes(_) => Feature::JOBS,
            JobWork::LoadZones { .. } => Feature::ZONES,
            JobWork::SetAcl(change) => acl_change(change),
        },
        JobOp::SetAcl { .. } => Feature::TEAMS,
        JobOp::Checkpoint { .. }
        | JobOp::Cancel(_)
        | JobOp::Retry(_)
        | JobOp::SetAttributes { .. }
        | JobOp::RemoveMoved { .. }
        | JobOp::SetReplication { .. } => Feature::JOBS,
    }
}

fn session(op: &SessionOp) -> Feature {
    match op {
        SessionOp::Open { .. } | SessionOp::Close | SessionOp::Lock { .. } | SessionOp::Unlock { .. } => {
            Feature::SESSIONS
        }
        SessionOp::Fenced(op) => Feature::SESSIONS.newer(native(op)),
        SessionOp::Claim(_, _) => Feature::CLAIMS,
    }
}

fn order_change(change: &OrderChange) -> Feature {
    match change {
        OrderChange::Drain { .. }
        | OrderChange::Unlist { .. }
        | OrderChange::Activate
        | OrderChange::Shutdown(_, _)
        | OrderChange::Attributes { .. } => Feature::WORKERS,
    }
}
