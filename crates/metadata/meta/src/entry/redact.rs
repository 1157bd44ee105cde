//! Removes secrets from an operation before it is printed.
//!
//! Types that describe a store or a credential are destructured without `..`, so a new field must be classified here.

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

use super::{BatchOp, CreateMount, Format, MountSpec, Op, UpdateMount, UpdateRootMount};
use crate::{
    AccessKeyOp, ActiveSyncOp, Attachment, CredentialOp, FreshnessOp, JobOp, NativeOp, SessionId, SessionOp, TableOp,
    Token, TtlOp, WorkerOp,
};
use std::collections::BTreeMap;

impl Op {
    /// Erases sealed secrets, token hashes and session ids, and keeps the names of secrets. The result must not be
    /// applied.
    pub fn redact(&mut self) {
        match self {
            Op::Format(Format { root: spec, cluster: _, owner: _, group: _, mode: _ })
            | Op::CreateMount(CreateMount { spec, name: _ })
            | Op::CreatePrivateMount(CreateMount { spec, name: _ }) => mount_spec(spec),
            Op::UpdateMount(op) => mount_update(op),
            Op::UpdateRootMount(UpdateRootMount { secrets, properties: _ }) => clear_values(secrets),
            Op::AccessKey(AccessKeyOp::Create { secret, id: _, user: _ }) => secret.clear(),
            Op::Credential(op) => credential(op),
            Op::Session(id, op) => {
                *id = SessionId(0);
                session(op);
            }
            Op::Batch(batch) => batch.items.iter_mut().for_each(|item| batch_item(&mut item.op)),
            Op::Native(op) => native(op),
            Op::Job(op) => job(op),
            Op::Table(op) => table(op),
            Op::CreateFile(_)
            | Op::CreateOfficialFile(_)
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
            | Op::CloseIntent(_)
            | Op::Collect(_)
            | Op::OpenLoad(_)
            | Op::LoadPage(_)
            | Op::AbortLoad(_)
            | Op::LoadPath(_)
            | Op::Sync(_)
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
            | Op::Repair(_)
            | Op::NoteUse(_)
            | Op::Expire(_)
            | Op::RestrictCache(_)
            | Op::ShareCache(_)
            | Op::SetLimits(_)
            | Op::RecordCapabilities(_)
            | Op::Pin(_)
            | Op::AdvanceTree(_)
            | Op::RemoveListed(_)
            | Op::RecordUsage(_)
            | Op::ForgetWorker(_)
            | Op::AccessKey(AccessKeyOp::Revoke { id: _ })
            | Op::ActiveSync(ActiveSyncOp::Start { .. } | ActiveSyncOp::Stop { .. } | ActiveSyncOp::Apply { .. })
            | Op::User(_)
            | Op::Ttl(TtlOp::Set { .. } | TtlOp::Remove { .. } | TtlOp::Forget { .. })
            | Op::Freshness(
                FreshnessOp::SetPolicy { .. }
                | FreshnessOp::LoadRange(_)
                | FreshnessOp::SuspendRules
                | FreshnessOp::ResumeRules
                | FreshnessOp::Rights(_),
            )
            | Op::Worker(WorkerOp::Change(_, _) | WorkerOp::ExpediteUploads(_)) => {}
        }
    }
}

fn mount_spec(spec: &mut MountSpec) {
    let MountSpec { secrets, uri: _, read_only: _, shared: _, properties: _, write_policy: _, read_policy: _ } = spec;
    clear_values(secrets);
}

fn mount_update(op: &mut UpdateMount) {
    let UpdateMount { secrets, name: _, read_only: _, shared: _, properties: _, write_policy: _, read_policy: _ } = op;
    secrets.iter_mut().for_each(clear_values);
}

fn table(op: &mut TableOp) {
    match op {
        TableOp::Attach { attachment, name: _ } => {
            let Attachment { secrets, kind: _, address: _, database: _, options: _ } = attachment;
            clear_values(secrets);
        }
        TableOp::Detach(_) | TableOp::Follow(_) | TableOp::Unfollow(_) | TableOp::SetPins { .. } => {}
    }
}

fn clear_values(secrets: &mut BTreeMap<String, Vec<u8>>) {
    secrets.values_mut().for_each(Vec::clear);
}

fn credential(op: &mut CredentialOp) {
    match op {
        CredentialOp::CreateToken(created) => token(created),
        CredentialOp::RenewToken { id: _, expires: _ }
        | CredentialOp::RevokeToken(_)
        | CredentialOp::RevokeCertificate(_) => {}
    }
}

fn token(token: &mut Token) {
    let Token { hash, id: _, user: _, creator: _, parent: _, created: _, expires: _, revoked: _, delegation: _ } =
        token;
    hash.clear();
}

fn session(op: &mut SessionOp) {
    match op {
        SessionOp::Fenced(op) => native(op),
        SessionOp::Open { description: _, timeout_ms: _ }
        | SessionOp::Close
        | SessionOp::Claim(_, _)
        | SessionOp::Lock { inode: _, lock: _ }
        | SessionOp::Unlock { inode: _, owner: _, range: _ } => {}
    }
}

fn batch_item(op: &mut BatchOp) {
    match op {
        BatchOp::CreateFile(_)
        | BatchOp::CompleteFile(_)
        | BatchOp::CreateDirectory(_)
        | BatchOp::Remove(_)
        | BatchOp::RemoveListed(_) => {}
    }
}

fn native(op: &mut NativeOp) {
    match op {
        NativeOp::Begin(_)
        | NativeOp::Seal(_, _)
        | NativeOp::Commit(_, _)
        | NativeOp::Abort(_)
        | NativeOp::Settle(_, _)
        | NativeOp::Discard(_)
        | NativeOp::Replace(_)
        | NativeOp::Symlink { .. }
        | NativeOp::SetAcl(_)
        | NativeOp::BeginWith(_, _)
        | NativeOp::CreateDirectoryWith(_, _)
        | NativeOp::CreatePrefix(_, _)
        | NativeOp::SetTimes { .. }
        | NativeOp::SetXattr(_, _)
        | NativeOp::LoadHeaders(_)
        | NativeOp::RecordHeaders(_, _)
        | NativeOp::CreateStaging
        | NativeOp::BeginAppend(_)
        | NativeOp::BeginPatch(_)
        | NativeOp::BeginEdit(_)
        | NativeOp::RecordStoreDirectory(_, _)
        | NativeOp::SettleInDoubt(_, _)
        | NativeOp::RemovePlaceholder(_, _)
        | NativeOp::ChangeObjects(_) => {}
    }
}

fn job(op: &mut JobOp) {
    match op {
        JobOp::Submit { .. }
        | JobOp::Checkpoint { .. }
        | JobOp::Cancel(_)
        | JobOp::Retry(_)
        | JobOp::SetAttributes { .. }
        | JobOp::SetAcl { .. }
        | JobOp::RemoveMoved { .. }
        | JobOp::SetReplication { .. } => {}
    }
}
