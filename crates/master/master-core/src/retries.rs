//! Merges concurrent attempts of one operation: one executes, and all receive its outcome.
//!
//! A client that times out retries with the same operation id while the first attempt may still wait for a store. If
//! both ran, the retry could be rejected and the first attempt take effect afterwards. This module tracks pending and
//! recently rejected operations; successful ones are in the replicated state.

use super::{Action, Core, Origin, Proposal, Request, Ticket};
use master_shared::error::Error;
use meta::{Done, OperationRecord, StoreError};
use std::collections::{HashMap, VecDeque};
use types::OperationId;

/// Number of rejections that are remembered for attempts which are still passing through this master when the last one
/// is answered.
const MAX_REJECTIONS: usize = 10_000;
/// Maximum number of retries that wait for one attempt. Further retries are rejected with Busy.
const MAX_WAITING_RETRIES: usize = 100;

#[derive(Default)]
pub struct Retries {
    /// The attempt that executes each pending operation.
    executing: HashMap<OperationId, Ticket>,
    /// The operation of each executing attempt, and the retries that wait for it.
    waiting: HashMap<Ticket, (OperationId, Vec<Ticket>)>,
    rejections: HashMap<OperationId, Error>,
    /// The keys of `rejections`, oldest first.
    rejection_order: VecDeque<OperationId>,
}

impl Retries {
    /// Ends an attempt, and returns the retries that wait for its outcome.
    fn finish(&mut self, ticket: Ticket, result: &Result<Done, Error>) -> Vec<Ticket> {
        let Some((operation, retries)) = self.waiting.remove(&ticket) else { return Vec::new() };
        self.executing.remove(&operation);
        if let Err(error) = result
            && error.is_final()
            // A replacing rename uploads its source, then proposes the same operation again.
            && !matches!(error, Error::Rejected(meta::Reject::NotPersisted(_)))
        {
            self.rejections.insert(operation, error.clone());
            self.rejection_order.push_back(operation);
            if self.rejection_order.len() > MAX_REJECTIONS
                && let Some(oldest) = self.rejection_order.pop_front()
            {
                self.rejections.remove(&oldest);
            }
        }
        retries
    }
}

impl Core {
    /// Returns whether this attempt should execute. Otherwise it either waits for the outcome of an earlier attempt, or
    /// has just been rejected.
    pub(super) fn is_first_attempt(&mut self, operation: Option<OperationId>, ticket: Ticket) -> bool {
        // A master that does not lead redirects every attempt immediately.
        let Some(operation) = operation.filter(|_| self.is_leading) else { return true };
        if let Some(rejection) = self.retries.rejections.get(&operation) {
            let rejection = rejection.clone();
            self.reply(ticket, Err(rejection));
            return false;
        }
        if let Some(first) = self.retries.executing.get(&operation) {
            let (_, retries) = self.retries.waiting.get_mut(first).expect("both maps hold each executing attempt");
            match retries.len() < MAX_WAITING_RETRIES {
                true => retries.push(ticket),
                false => self.reply(ticket, Err(Error::Overloaded(MAX_WAITING_RETRIES))),
            }
            return false;
        }
        self.retries.executing.insert(operation, ticket);
        self.retries.waiting.insert(ticket, (operation, Vec::new()));
        true
    }

    /// Confirms a rejection that was decided outside the core, unless an earlier attempt is in progress or took effect.
    pub(super) fn reject_unless_executed(&mut self, ticket: Ticket, request: Request, rejection: Error) {
        if !self.is_leading {
            return self.reply(ticket, Err(Error::NotLeader));
        }
        if !self.is_first_attempt(request.operation, ticket) {
            return;
        }
        match request.operation.map_or(Ok(None), |operation| self.recorded_outcome(operation)) {
            Ok(None) => self.reply(ticket, Err(rejection)),
            // Applying the entry returns the recorded outcome of the earlier attempt.
            Ok(Some(_)) => self.admit(Proposal::new(Origin::Client(ticket), request)),
            Err(error) => self.reply(ticket, Err(error.into())),
        }
    }

    fn recorded_outcome(&self, operation: OperationId) -> Result<Option<OperationRecord>, StoreError> {
        self.namespace.operation(&self.shared.state.latest(), operation)
    }

    pub(super) fn has_run(&mut self, ticket: Ticket, operation: OperationId) {
        let result = match self.recorded_outcome(operation) {
            Ok(Some(_)) => Ok(Done::Nothing),
            Ok(None) => Err(Error::NotFound(format!("{operation} did not take effect"))),
            Err(error) => Err(error.into()),
        };
        self.actions.push(Action::Reply(ticket, result));
    }

    /// Releases the retries that joined `first` and whose callers have disconnected. Returns how many still wait.
    pub(super) fn forget_retries(&mut self, first: Ticket, has_disconnected: impl Fn(Ticket) -> bool) -> usize {
        let Some((_, retries)) = self.retries.waiting.get_mut(&first) else { return 0 };
        let abandoned = retries.extract_if(.., |retry| has_disconnected(*retry));
        self.actions.extend(abandoned.map(|retry| Action::Reply(retry, Err(Error::InProgress))));
        retries.len()
    }

    pub(super) fn reply(&mut self, ticket: Ticket, result: Result<Done, Error>) {
        for retry in self.retries.finish(ticket, &result) {
            self.actions.push(Action::Reply(retry, result.clone()));
        }
        self.actions.push(Action::Reply(ticket, result));
    }
}
