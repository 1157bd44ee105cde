//! The reasons of refused renames and deletes.

use super::world::*;
use crate::*;
use types::{AgeMs, ErrorKind, Reason};

/// The message of every refusal. Its phrase suggests `NoSpace`.
const MESSAGE: &str = "cannot copy /the store is full: no";

/// Ends a rename with the operation that `end` builds, and returns the failure that a retry gets after a restart.
fn retried_failure(level: u32, end: impl Fn(&Intent) -> Op) -> TreeFailure {
    let mut world = World::with("/f!");
    world.run(Op::RaiseRules(RaiseRules { version: level })).outcome.expect("the feature level is supported");
    let rename = || Op::Rename(Rename { path: path("/f"), to: path("/g") });
    world.run_with(1, rename()).outcome.expect("the rename is accepted");
    world.run(end(world.intent())).outcome.expect("the rename ends");

    world.namespace = Namespace::open(&world.store).expect("the in-memory store does not fail");
    match world.run_with(1, rename()).outcome {
        Err(Reject::UnderStore(failure)) => failure,
        outcome => panic!("unexpected outcome {outcome:?}"),
    }
}

fn stop(intent: &Intent, cause: FailureCause) -> Op {
    let failure = Some(TreeFailure { cause, message: MESSAGE.into() });
    Op::AdvanceTree(AdvanceTree { intent: intent.id, attempt: intent.attempt, step: TreeStep::Stop, failure })
}

#[test]
fn a_retry_at_a_new_leader_gets_the_journaled_reason() {
    for (cause, expected) in [
        (FailureCause::refusal(LEVEL_REASONS, Reason::StoreDenied), Reason::StoreDenied),
        (FailureCause::refusal(LEVEL_REASONS, Reason::Other), Reason::Other),
        (FailureCause::RefusedFor(200), Reason::Other),
        (FailureCause::Refused, Reason::NoSpace),
    ] {
        let failure = retried_failure(LEVEL_REASONS, |intent| stop(intent, cause));
        assert_eq!(failure, TreeFailure { cause, message: MESSAGE.into() });
        assert_eq!(failure.kind(), ErrorKind::Precondition);
        assert_eq!(failure.reason(), expected);
    }
}

#[test]
fn apply_records_a_reason_only_from_its_feature_level() {
    let abandon = |intent: &Intent| close(intent.id, intent.attempt, IntentEnd::Refused { why: MESSAGE.into() });
    assert_eq!(retried_failure(LEVEL_REASONS - 1, abandon).cause, FailureCause::Refused);
    assert_eq!(retried_failure(LEVEL_REASONS, abandon).reason(), Reason::Other);
}

#[test]
fn outcomes_with_and_without_a_reason_are_pinned() {
    for (level, ending) in [(15, &[1, 0, 1, b'w'][..]), (16, &[1, 4, 24, 1, b'w'])] {
        let failure =
            Some(TreeFailure { cause: FailureCause::refusal(level, Reason::StoreDenied), message: "w".into() });
        let bytes = OperationRecord { inode: None, mount: None, pending: None, age: AgeMs(9), failure }.encode();
        assert!(bytes.ends_with(ending), "level {level}: {bytes:?}");
    }
}
