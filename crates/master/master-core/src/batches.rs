//! Proposes many mutations as one log entry.
//!
//! Once applied, each item is handled like a separate request, so an item that waits for its store delays no other.

use super::{Core, Now, Origin, Proposal, Request, Ticket};
use master_shared::error::Error;
use meta::{BatchItem, BatchOp, Done, Op, Reject};

/// Maximum number of batch items in the core, which take about 40 MB together with their entries. A batch that would
/// exceed it is rejected with Busy.
const MAX_BATCHED_ITEMS: usize = 64_000;

impl Core {
    pub(super) fn admit_batch(&mut self, mut tickets: Vec<Ticket>, mut request: Request) {
        let Op::Batch(batch) = &mut request.op else { unreachable!("a batch event carries a batch operation") };
        assert_eq!(batch.items.len(), tickets.len(), "each item has a ticket");
        let items = std::mem::take(&mut batch.items).into_iter().zip(tickets);
        let is_first = |(item, ticket): &(BatchItem, Ticket)| {
            let operation = request.operation.map(|operation| operation.of_item(item.number));
            self.is_first_attempt(operation, *ticket)
        };
        (batch.items, tickets) = items.filter(is_first).unzip();
        if tickets.is_empty() {
            return;
        }
        self.batched_items += tickets.len();
        if self.batched_items > MAX_BATCHED_ITEMS {
            return self.reply_to_batch(tickets, &Err(Error::Overloaded(MAX_BATCHED_ITEMS)));
        }
        self.admit(Proposal::new(Origin::Batch(tickets), request));
    }

    /// Sends the same result to every item of a batch.
    pub(super) fn reply_to_batch(&mut self, tickets: Vec<Ticket>, result: &Result<Done, Error>) {
        self.batched_items -= tickets.len();
        for ticket in tickets {
            self.reply(ticket, result.clone());
        }
    }

    pub(super) fn handle_batch_outcome(
        &mut self,
        now: Now,
        tickets: Vec<Ticket>,
        request: Request,
        outcome: Result<Done, Reject>,
    ) {
        let Request { who: caller, operation, op, came: arrived_at, among: queue_length, deadline } = request;
        let (outcomes, batch) = match (outcome, op) {
            (Ok(Done::Batch(outcomes)), Op::Batch(batch)) => (outcomes, batch),
            (Ok(other), _) => unreachable!("unexpected outcome of a batch: {other:?}"),
            (Err(reject), _) => return self.reply_to_batch(tickets, &Err(reject.into())),
        };
        self.batched_items -= tickets.len();
        for ((BatchItem { number, op }, ticket), outcome) in batch.items.into_iter().zip(tickets).zip(outcomes) {
            match outcome {
                // Whether a directory is empty depends on all earlier items. The client repeats such items in order.
                Err(reject @ Reject::Covered { .. }) if matches!(&op, BatchOp::Remove(op) if !op.recursive) => {
                    self.reply(ticket, Err(reject.into()));
                }
                // From here on the item is an ordinary request that waits for an intent or an upload.
                Ok(Done::Pending(_)) | Err(Reject::Covered { .. } | Reject::Uploading { .. }) => {
                    let operation = operation.map(|operation| operation.of_item(number));
                    let item_request = Request {
                        who: caller.clone(),
                        operation,
                        op: op.into(),
                        came: arrived_at,
                        among: queue_length,
                        deadline,
                    };
                    self.handle_client_outcome(
                        now,
                        ticket,
                        Proposal::new(Origin::Client(ticket), item_request),
                        outcome,
                    );
                }
                outcome => self.reply(ticket, outcome.map_err(Error::from)),
            }
        }
    }
}
