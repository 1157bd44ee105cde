//! Assigns a worker a new epoch and its id, which survives restarts and disk replacement.

use crate::effect::{Done, Effect};
use crate::entry::RegisterWorker;
use crate::key::worker_key;
use crate::record::WorkerRecord;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
use types::{SessionEpoch, WorkerId};

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &RegisterWorker) -> Outcome {
    let id = choose_id(step, op)?;

    let epoch = SessionEpoch(step.log_index.0);
    let record = WorkerRecord {
        id,
        host: op.host.clone(),
        rpc_port: op.rpc_port,
        web_port: op.web_port,
        epoch,
        identity: op.identity,
    };
    step.txn.put(Family::Workers, worker_key(id), &record);
    super::order_worker::edit(step, id, |orders| orders.shutdown = None)?;
    step.effects.push(Effect::WorkerChanged(id));
    Ok(Done::Worker { id, epoch })
}

fn choose_id(step: &Step<'_, '_>, op: &RegisterWorker) -> Result<WorkerId, Reject> {
    let workers = &step.index.workers;
    let existing = match op.worker {
        Some(id) => workers.get(&id),
        // Identifies a returning worker by its disks, or else by its address.
        None => workers
            .values()
            .find(|existing| existing.identity == op.identity)
            .or_else(|| workers.values().find(|existing| existing.host == op.host && existing.rpc_port == op.rpc_port)),
    };
    match (existing, op.worker) {
        (Some(existing), _) if existing.identity == op.identity || op.session_lost => Ok(existing.id),
        (Some(existing), _) => Err(Reject::WorkerTwice(existing.id)),
        (None, Some(id)) => Ok(id),
        (None, None) if workers.contains_key(&op.new_id) => {
            Err(Reject::Busy(format!("{} was just given to another worker; register again", op.new_id)))
        }
        (None, None) => Ok(op.new_id),
    }
}
