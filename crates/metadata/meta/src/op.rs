//! Applies journal entries, with one module per operation. An operation normally validates the entry before it writes.
//! If it rejects the entry after a write, the caller discards the entry's record changes.

pub(crate) mod abort_load;
mod active_sync;
pub(crate) mod announce_stream;
pub(crate) mod begin_attempt;
pub(crate) mod begin_incarnation;
pub(crate) mod begin_persist;
mod change_remembered;
pub(crate) mod close_intent;
pub(crate) mod close_stream;
pub(crate) mod collect;
pub(crate) mod commit_location;
pub(crate) mod complete_file;
pub(crate) mod create_directory;
pub(crate) mod create_file;
pub(crate) mod create_mount;
mod credential;
pub(crate) mod delete_mount;
pub(crate) mod expire;
pub(crate) mod expire_incomplete;
pub(crate) mod fail_persist;
pub(crate) mod finish_persist;
pub(crate) mod forget_operations;
mod forget_worker;
pub(crate) mod format;
mod freshness;
pub(crate) mod grant_persist;
mod hold_persist;
mod job;
pub(crate) mod load_page;
pub(crate) mod load_path;
pub(crate) mod mark_lost;
mod native;
pub(crate) mod note_use;
pub(crate) mod open_load;
mod order_worker;
pub(crate) mod pin;
pub(crate) mod raise_rules;
pub(crate) mod register_worker;
pub(crate) mod remove;
pub(crate) mod rename;
mod repair;
mod restrict_cache;
mod rights;
pub(crate) mod schedule_persist;
mod session;
pub(crate) mod set_attribute;
mod set_limits;
mod set_replication;
pub(crate) mod set_xattr;
mod share_cache;
pub(crate) mod sync;
mod table;
mod tree;
mod ttl;
pub(crate) mod update_mount;
mod update_root_mount;
mod user;

use crate::effect::Done;
use crate::entry::{BatchOp, Op};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::tree::DeleteScope;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &Op) -> Outcome {
    match op {
        Op::Format(op) => format::apply(step, op),
        Op::CreateFile(op) => create_file::apply(step, op),
        Op::CompleteFile(op) => complete_file::apply(step, op),
        Op::CreateDirectory(op) => create_directory::apply(step, op),
        Op::Rename(op) => rename::apply(step, op, rename::Existing::Refuse),
        Op::Native(op) => native::apply(step, op),
        Op::Remove(op) => remove::apply(step, op, DeleteScope::All),
        Op::RemoveListed(op) => remove::apply(step, op, DeleteScope::Listed),
        Op::AdvanceTree(op) => tree::apply(step, op),
        Op::SetAttribute(op) => set_attribute::apply(step, op),
        Op::CommitLocation(op) => commit_location::apply(step, op),
        Op::CloseStream(op) => close_stream::apply(step, op),
        Op::SchedulePersist(op) => schedule_persist::apply(step, op),
        Op::GrantPersist(op) => grant_persist::apply(step, op),
        Op::FinishPersist(op) => finish_persist::apply(step, op),
        Op::FailPersist(op) => fail_persist::apply(step, op),
        Op::ExpireIncomplete(op) => expire_incomplete::apply(step, op),
        Op::BeginAttempt(op) => begin_attempt::apply(step, op),
        Op::CloseIntent(op) => close_intent::apply(step, op),
        Op::Collect(op) => collect::apply(step, op),
        Op::OpenLoad(op) => open_load::apply(step, op),
        Op::LoadPage(op) => load_page::apply(step, op),
        Op::AbortLoad(op) => abort_load::apply(step, op),
        Op::LoadPath(op) => load_path::apply(step, op),
        Op::Sync(op) => sync::apply(step, op),
        Op::CreateMount(op) => create_mount::apply(step, op, create_mount::PUBLIC),
        Op::CreatePrivateMount(op) => create_mount::apply(step, op, create_mount::PRIVATE),
        Op::UpdateMount(op) => update_mount::apply(step, op),
        Op::UpdateRootMount(op) => update_root_mount::apply(step, op),
        Op::DeleteMount(op) => delete_mount::apply(step, op),
        Op::RegisterWorker(op) => register_worker::apply(step, op),
        Op::ForgetWorker(op) => forget_worker::apply(step, op),
        Op::Worker(op) => order_worker::apply(step, op),
        Op::ForgetOperations(op) => forget_operations::apply(step, op),
        Op::RaiseRules(op) => raise_rules::apply(step, op),
        Op::SetXattr(op) => set_xattr::apply(step, op),
        Op::MarkLost(op) => mark_lost::apply(step, op),
        Op::BeginPersist(op) => begin_persist::apply(step, op),
        Op::AnnounceStream(op) => announce_stream::apply(step, op),
        Op::BeginIncarnation(op) => begin_incarnation::apply(step, op),
        Op::BeginLeadership(op) => crate::leaderships::apply(step, op),
        Op::HoldPersist(op) => hold_persist::apply(step, op),
        Op::Repair(op) => repair::apply(step, op),
        Op::NoteUse(op) => note_use::apply(step, op),
        Op::Expire(op) => expire::apply(step, op),
        Op::Pin(op) => pin::apply(step, op),
        Op::AccessKey(op) => crate::access_keys::apply(step, op),
        Op::Credential(op) => credential::apply(step, op),
        Op::ActiveSync(op) => active_sync::apply(step, op),
        Op::Ttl(op) => ttl::apply(step, op),
        Op::RecordUsage(op) => crate::savings::apply(step, op),
        Op::Freshness(op) => freshness::apply(step, op),
        Op::Session(id, op) => session::apply(step, *id, op),
        Op::Job(op) => job::apply(step, op),
        Op::User(op) => user::apply(step, op),
        Op::RestrictCache(op) => restrict_cache::apply(step, op),
        Op::RecordCapabilities(op) => crate::capabilities::apply(step, op),
        Op::CreateOfficialFile(op) => create_file::apply_official(step, op),
        Op::Table(op) => table::apply(step, op),
        Op::SetLimits(op) => set_limits::apply(step, op),
        Op::ShareCache(op) => share_cache::apply(step, op),
        // `Namespace` applies the items of a batch one by one, so that each sees the changes of the earlier ones.
        Op::Batch(_) => Err(Reject::Refused("batches cannot be nested; this is a bug in the leader".to_owned()).into()),
    }
}

/// Applies one item of a batch.
pub(crate) fn apply_item(step: &mut Step<'_, '_>, op: &BatchOp) -> Outcome {
    match op {
        BatchOp::CreateFile(op) => create_file::apply(step, op),
        BatchOp::CompleteFile(op) => complete_file::apply(step, op),
        BatchOp::CreateDirectory(op) => create_directory::apply(step, op),
        BatchOp::Remove(op) => remove::apply(step, op, DeleteScope::All),
        BatchOp::RemoveListed(op) => remove::apply(step, op, DeleteScope::Listed),
    }
}

/// The successful outcome of an entry that has no result to return.
pub(crate) const NOTHING: Outcome = Ok(Done::Nothing);
