//! Requests that wait in the core: for the outcome of their own intent, for another intent to release a name, for an
//! upload to finish, or for time to pass.

use super::{Core, Now, Origin, Proposal, Ticket};
use master_shared::error::Error;
use meta::{Done, NativeOp, Op, Reject};
use std::collections::BTreeMap;
use types::{ContainerId, ErrorKind, IntentId, Monotonic, Reason};

#[derive(Default)]
pub struct Waiters {
    /// The callers of each intent, with their deadlines.
    pub(super) callers: BTreeMap<IntentId, Vec<(Ticket, Monotonic)>>,
    pub(super) covered: BTreeMap<IntentId, Vec<Covered>>,
    /// Renames and deletes that wait for a persist to complete.
    pub(super) uploading: Vec<(ContainerId, Proposal, Reject)>,
    pub(super) sleeping: Vec<(Ticket, Monotonic)>,
}

/// A request whose name an intent has reserved.
pub(super) struct Covered {
    pub(super) proposal: Proposal,
    until: Monotonic,
    /// Whether the intent invalidates the under-store lookup that the request made before it was proposed.
    must_repeat_lookup: bool,
}

impl Core {
    pub(super) fn handle_client_outcome(
        &mut self,
        now: Now,
        ticket: Ticket,
        proposal: Proposal,
        outcome: Result<Done, Reject>,
    ) {
        let deadline = proposal.request.deadline;
        match outcome {
            Ok(Done::Pending(intent)) => {
                self.waiters.callers.entry(intent).or_default().push((ticket, deadline));
                self.drive_tree(now, intent);
            }
            // An intent that no longer exists was closed later in this batch. Its effect is still to be processed.
            Err(Reject::Covered { intent, .. }) if now.mono < deadline && self.is_leading => {
                let until = deadline.min(now.mono + self.config.intent_wait);
                let moves_objects = self.namespace.intent(intent).is_none_or(|intent| match intent.tree() {
                    Some(tree) => tree.target().is_some() && tree.source.key.ends_with('/'),
                    None => matches!(intent.kind, meta::IntentKind::MoveTree { .. }),
                });
                let must_repeat_lookup = moves_objects && creates_name(&proposal.request.op);
                self.waiters.covered.entry(intent).or_default().push(Covered { proposal, until, must_repeat_lookup });
            }
            Err(reject @ Reject::Uploading { container, .. }) if self.is_leading => {
                self.waiters.uploading.push((container, proposal, reject));
            }
            outcome => self.reply(ticket, outcome.map_err(Error::from)),
        }
    }

    /// Answers the intent's callers, and retries the requests that it covered.
    pub(super) fn intent_closed(&mut self, now: Now, id: IntentId) {
        let outcome = self.intents.take_outcome(id);
        for (ticket, _) in self.waiters.callers.remove(&id).unwrap_or_default() {
            self.reply(ticket, outcome.clone());
        }
        self.intents.closed(id);
        self.end_tree(id);
        self.resume_lookups_after_move(now, id);
        for Covered { proposal, until, must_repeat_lookup } in self.waiters.covered.remove(&id).unwrap_or_default() {
            if now.mono >= until {
                self.reply_to_origin(proposal.origin, Err(busy_error(id)));
            } else if must_repeat_lookup {
                self.reply_to_origin(proposal.origin, Err(Error::Moved));
            } else {
                self.queue.push_back(Proposal { since: now.mono, ..proposal });
            }
        }
    }

    pub(super) fn has_caller(&self, id: IntentId) -> bool {
        self.waiters.callers.get(&id).is_some_and(|callers| !callers.is_empty())
    }

    /// Forgets the callers of renames and deletes that have disconnected or timed out.
    pub fn forget_callers(&mut self, has_disconnected: impl Fn(Ticket) -> bool) {
        for id in self.trees.ids() {
            let Some(mut callers) = self.waiters.callers.remove(&id) else { continue };
            callers.retain(|(ticket, _)| {
                let is_waiting = self.forget_retries(*ticket, &has_disconnected) > 0 || !has_disconnected(*ticket);
                if !is_waiting {
                    self.reply(*ticket, Err(Error::InProgress));
                }
                is_waiting
            });
            self.waiters.callers.insert(id, callers);
        }
    }

    pub(super) fn tick_waiters(&mut self, now: Now) {
        self.expire_intent_waiters(now);
        for (container, proposal, reject) in std::mem::take(&mut self.waiters.uploading) {
            if now.mono >= proposal.request.deadline {
                self.reply_to_origin(proposal.origin, Err(reject.into()));
            } else if self.namespace.is_granted(container) {
                self.waiters.uploading.push((container, proposal, reject));
            } else {
                self.queue.push_back(Proposal { since: now.mono, ..proposal });
            }
        }
        let due: Vec<_> = self.waiters.sleeping.extract_if(.., |(_, until)| now.mono >= *until).collect();
        for (ticket, _) in due {
            self.reply(ticket, Ok(Done::Nothing));
        }
    }

    /// Fails the requests whose wait for an intent has timed out. A rename or delete keeps its callers past their
    /// deadline for as long as the store responds.
    fn expire_intent_waiters(&mut self, now: Now) {
        let mut timed_out = Vec::new();
        for (id, callers) in self.waiters.callers.iter_mut().filter(|(id, _)| !self.trees.is_progressing(**id)) {
            let expired = callers.extract_if(.., |(_, deadline)| now.mono >= *deadline);
            timed_out.extend(expired.map(|(ticket, _)| (Origin::Client(ticket), *id)));
        }
        for (id, covered) in &mut self.waiters.covered {
            let expired = covered.extract_if(.., |covered| now.mono >= covered.until);
            timed_out.extend(expired.map(|covered| (covered.proposal.origin, *id)));
        }
        for (origin, id) in timed_out {
            let error = self.trees.last_error(id).or_else(|| self.intents.last_error(id));
            self.reply_to_origin(origin, Err(error.unwrap_or_else(|| busy_error(id))));
        }
    }

    pub(super) fn wake_at(&mut self, ticket: Ticket, until: Monotonic) {
        match self.is_leading {
            true => self.waiters.sleeping.push((ticket, until)),
            false => self.reply(ticket, Err(Error::NotLeader)),
        }
    }

    /// Redirects all waiting requests to the next leader.
    pub(super) fn redirect_waiters(&mut self) {
        let Waiters { callers, covered, uploading, sleeping } = std::mem::take(&mut self.waiters);
        let tickets = callers.into_values().flatten().chain(sleeping).map(|(ticket, _)| Origin::Client(ticket));
        let covered = covered.into_values().flatten().map(|covered| covered.proposal.origin);
        for origin in tickets.chain(covered).chain(uploading.into_iter().map(|(_, proposal, _)| proposal.origin)) {
            self.reply_to_origin(origin, Err(Error::NotLeader));
        }
    }
}

fn creates_name(op: &Op) -> bool {
    matches!(op, Op::CreateFile(_) | Op::CreateOfficialFile(_) | Op::CreateDirectory(_) | Op::Rename(_))
        || matches!(op, Op::Native(NativeOp::Begin(_) | NativeOp::Replace(_) | NativeOp::Symlink { .. }))
        || matches!(op, Op::Native(NativeOp::BeginWith(..) | NativeOp::CreateDirectoryWith(..)))
        || matches!(op, Op::Native(NativeOp::CreatePrefix(..)))
}

fn busy_error(id: IntentId) -> Error {
    let message = format!("Busy: an operation on the under store ({id}) is still running; try again");
    Error::UnderStore { kind: ErrorKind::Busy, reason: Reason::Other, message }
}
