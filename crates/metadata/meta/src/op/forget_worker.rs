//! Removes the record of a worker that has left the cluster.

use super::NOTHING;
use crate::effect::Effect;
use crate::entry::ForgetWorker;
use crate::key::worker_key;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
use crate::worker_orders::Orders;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &ForgetWorker) -> Outcome {
    let Some(record) = step.index.workers.get(&op.worker) else { return NOTHING };
    if record.epoch != op.epoch {
        return Err(Reject::Stale(format!("{}:{} has registered again", record.host, record.rpc_port)).into());
    }
    step.txn.delete(Family::Workers, worker_key(op.worker));
    super::order_worker::edit(step, op.worker, |orders| *orders = Orders::default())?;
    step.effects.push(Effect::WorkerChanged(op.worker));
    NOTHING
}
