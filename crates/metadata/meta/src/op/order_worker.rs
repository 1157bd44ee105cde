//! Changes a worker's orders, and starts the uploads that a departing worker waits for.

use super::NOTHING;
use crate::effect::Effect;
use crate::key::StateKey;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::{Family, StoreError};
use crate::worker_orders::{Drain, OrderChange, Orders, WorkerOp, worker_orders};
use types::{Attempt, WorkerId};

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &WorkerOp) -> Outcome {
    match op {
        WorkerOp::Change(worker, change) => return apply_change(step, *worker, *change),
        WorkerOp::ExpediteUploads(containers) => {
            for &container in containers {
                if step.persist(container)?.is_some_and(|persist| persist.attempt == Attempt(0)) {
                    step.expedite_persist(container, 0)?;
                }
            }
        }
    }
    NOTHING
}

fn apply_change(step: &mut Step<'_, '_>, worker: WorkerId, change: OrderChange) -> Outcome {
    let Some(record) = step.index.workers.get(&worker) else {
        return Err(Reject::Stale(format!("{worker} has been forgotten")).into());
    };
    if matches!(change, OrderChange::Shutdown(epoch, _) if epoch != record.epoch) {
        return Err(Reject::Stale(format!("{}:{} has registered again", record.host, record.rpc_port)).into());
    }
    edit(step, worker, |orders| match change {
        OrderChange::Drain { hand_over } => {
            if orders.drain.is_none_or(|drain| hand_over && !drain.hand_over) {
                orders.drain = Some(Drain { hand_over, is_unlisted: false });
            }
        }
        OrderChange::Unlist { hand_over } => {
            if let Some(drain) = orders.drain.as_mut().filter(|drain| drain.hand_over == hand_over) {
                drain.is_unlisted = true;
            }
        }
        OrderChange::Activate => orders.drain = None,
        OrderChange::Shutdown(_, shutdown) => orders.shutdown = Some(shutdown),
        OrderChange::Attributes { forbid_write, virtual_nodes } => {
            orders.forbid_write = forbid_write.unwrap_or(orders.forbid_write);
            orders.virtual_nodes = virtual_nodes.unwrap_or(orders.virtual_nodes);
        }
    })?;
    step.effects.push(Effect::WorkerChanged(worker));
    NOTHING
}

/// Writes nothing unless the orders change, so a cluster that has never had any lacks the record.
pub(super) fn edit(
    step: &mut Step<'_, '_>,
    worker: WorkerId,
    change: impl FnOnce(&mut Orders),
) -> Result<(), StoreError> {
    let mut all = worker_orders(step.read())?;
    let mut orders = all.of(worker);
    change(&mut orders);
    if orders == all.of(worker) {
        return Ok(());
    }
    all.0.insert(worker, orders);
    all.0.retain(|_, orders| *orders != Orders::default());
    step.txn.put(Family::State, StateKey::WorkerOrders, &all);
    Ok(())
}
