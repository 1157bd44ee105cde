//! Starts an under-store attempt for an intent, and fences off the results of earlier attempts.

use crate::effect::Done;
use crate::entry::BeginAttempt;
use crate::key::intent_key;
use crate::op::close_intent::find;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &BeginAttempt) -> Outcome {
    let mut intent = find(step, op.intent)?;
    if op.attempt <= intent.attempt {
        let reason = format!("{} of {} is stale: the latest is {}", op.attempt, op.intent, intent.attempt);
        return Err(Reject::Stale(reason).into());
    }

    intent.attempt = op.attempt;
    step.txn.put(Family::Intents, intent_key(op.intent), &intent);
    Ok(Done::Nothing)
}
