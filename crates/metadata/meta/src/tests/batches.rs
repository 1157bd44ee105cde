//! A batch has the same effect as its mutations applied in order.

use super::world::*;
use crate::*;
use proptest::prelude::*;
use types::{Mode, OperationId, WriteType};

const BASE: u128 = 1 << 64;

fn world_at_max_level(setup: &str) -> World {
    let mut world = World::with(setup);
    world
        .run(Op::RaiseRules(RaiseRules { version: MAX_FEATURE_LEVEL }))
        .outcome
        .expect("the feature level is supported");
    world
}

/// Parses a test command into a batch item.
fn item(world: &World, command: &str) -> BatchOp {
    match world.parse(command) {
        Op::CreateFile(op) => BatchOp::CreateFile(op),
        Op::CompleteFile(op) => BatchOp::CompleteFile(op),
        Op::CreateDirectory(op) => BatchOp::CreateDirectory(op),
        Op::Remove(op) => BatchOp::Remove(op),
        other => panic!("{other:?} is not allowed in a batch"),
    }
}

fn batch(world: &World, commands: &[&str]) -> Op {
    let items = commands.iter().zip(0..).map(|(command, number)| BatchItem { number, op: item(world, command) });
    Op::Batch(Batch { items: items.collect() })
}

fn outcomes(applied: &Applied) -> Vec<String> {
    match &applied.outcome {
        Ok(Done::Batch(outcomes)) => outcomes.iter().map(outcome_name).collect(),
        other => panic!("{other:?}"),
    }
}

/// Runs `commands` as one batch.
fn run(world: &mut World, commands: &[&str]) -> Vec<String> {
    let op = batch(world, commands);
    outcomes(&world.run_with(BASE, op))
}

#[test]
fn items_are_independent_and_see_earlier_items() {
    let mut world = world_at_max_level("/d/ /d/old");
    let results = run(
        &mut world,
        &["create /d/new", "create /no/f", "rm /d/old", "mkdir /d/sub", "create /d/sub/f", "rm /d", "create /d/new"],
    );
    assert_eq!(results, ["ok", "NotFound", "ok", "ok", "ok", "NotEmpty", "AlreadyExists"]);
    assert_eq!(world.tree(), "/d/ /d/new? /d/sub/ /d/sub/f?");
    assert_eq!(world.directory("/d").children, 2);
}

#[test]
fn retry_skips_accepted_items_and_reruns_rejected_ones() {
    let mut world = world_at_max_level("/taken");
    let commands = ["create /f", "create /taken", "mkdir /d"];
    let op = batch(&world, &commands);
    let first = world.run_with(BASE, op.clone());
    assert_eq!(outcomes(&first), ["ok", "AlreadyExists", "ok"]);
    let inode = world.inode("/f");
    world.run_ok("mv /f /elsewhere");
    world.run_ok("rm /taken");
    let retried = world.run_with(BASE, op);
    let Ok(Done::Batch(results)) = &retried.outcome else { panic!("{retried:?}") };
    assert_eq!(results[0], Ok(Done::Inode(inode)));
    assert_eq!(outcomes(&retried), ["ok", "ok", "ok"]);
    assert_eq!(world.tree(), "/d/ /elsewhere? /taken?");
}

#[test]
fn item_retried_alone_has_the_same_operation_id() {
    let mut world = world_at_max_level("");
    run(&mut world, &["create /a", "create /b"]);
    world.run_ok("rm /b");
    let alone = item(&world, "create /b");
    let results = world.run_as(root_user(), Some(OperationId(BASE).of_item(1)), alone.into());
    assert_eq!(outcome_name(&results.outcome), "ok");
    assert_eq!(world.tree(), "/a?", "the retry does not recreate the removed file");
}

#[test]
fn each_store_removal_has_its_own_intent() {
    let mut world = world_at_max_level("/a! /b! /c!");
    let results = run(&mut world, &["rm /a", "create /a", "rm /b", "rm /c"]);
    assert_eq!(results, ["pending", "Covered", "pending", "pending"]);
    let intents: Vec<_> = world.namespace.intents().map(|intent| (intent.id, intent.operation)).collect();
    assert_eq!(intents.len(), 3);
    let operation_id = |number| Some(OperationId(BASE).of_item(number));
    assert_eq!(
        intents.iter().map(|(_, operation)| *operation).collect::<Vec<_>>(),
        [operation_id(0), operation_id(2), operation_id(3)]
    );
    world
        .run_with(7, Op::Remove(Remove { path: path("/a"), recursive: false, goosefs_only: false }))
        .outcome
        .expect_err("the file is already removed");
    for _ in 0..3 {
        world.finish_oldest();
    }
    let record = |number| {
        world
            .namespace
            .operation(&world.store, OperationId(BASE).of_item(number))
            .expect("the in-memory store does not fail")
    };
    assert!(record(0).is_some_and(|record| record.pending.is_none()), "the outcome is decided");
    assert_eq!(record(1), None, "a rejection is not recorded");
    assert_eq!(world.tree(), "");
}

#[test]
fn batch_intents_sort_before_those_of_later_entries() {
    let mut world = world_at_max_level("/a! /b! /c!");
    run(&mut world, &["rm /a", "rm /b"]);
    world.run_ok("rm /c");
    let ids: Vec<_> = world.namespace.intents().map(|intent| intent.id).collect();
    let opened: Vec<_> = world.namespace.intents().map(|intent| intent.opened).collect();
    assert!(ids.is_sorted() && opened.is_sorted() && opened[0] == opened[1] && opened[1] < opened[2], "{opened:?}");
}

#[test]
fn items_use_the_permissions_of_the_caller() {
    let mut world = world_at_max_level("/d/ /d/mine /open/");
    world.run_ok("chmod 777 /open");
    let op = batch(&world, &["create /d/f", "create /open/f", "rm /d/mine"]);
    let applied = world.run_as(user("bob"), None, op);
    assert_eq!(outcomes(&applied), ["Denied", "ok", "Denied"]);
    assert_eq!(world.status("/open/f").spot.inode.owner, "bob");
}

#[test]
fn batch_requires_its_feature_level() {
    let mut world = World::with("");
    let op = batch(&world, &["create /f"]);
    let refused = world.run(op).outcome.expect_err("the feature level is too low");
    assert!(refused.to_string().contains("one at a time"), "{refused}");
    assert_eq!(world.tree(), "");
}

#[test]
fn items_share_the_ids_of_the_entry() {
    let mut world = world_at_max_level("");
    let op = batch(&world, &["create -p /a/b/c", "create -p /a/b/d"]);
    let (text, mut entry) = world.entry(root_user(), None, op);
    entry.ids.count = 4;
    let next = entry.ids.inode.0 + 4;
    assert_eq!(outcomes(&world.apply(text, entry)), ["ok", "ok"]);
    assert_eq!(world.namespace.counters().next_inode.0, next);
    let ids: std::collections::BTreeSet<_> =
        ["/a", "/a/b", "/a/b/c", "/a/b/d"].map(|text| world.inode(text)).into_iter().collect();
    assert_eq!(ids.len(), 4, "each inode has a distinct id");
}

fn op() -> impl Strategy<Value = BatchOp> {
    let text = proptest::collection::vec(prop::sample::select(vec!["a", "b"]), 1..4)
        .prop_map(|names| format!("/{}", names.join("/")));
    let mode = Mode::new(0o755);
    (text, 0..6_u8, any::<bool>()).prop_map(move |(text, kind, flag)| {
        let text = path(&text);
        match kind {
            0 => BatchOp::CreateDirectory(CreateDirectory { path: text, recursive: flag, allow_exists: !flag, mode }),
            1 | 2 => BatchOp::CreateFile(CreateFile {
                path: text,
                block_bytes: 4,
                recursive: flag,
                mode,
                write_type: Some(if kind == 1 { WriteType::MustCache } else { WriteType::CacheThrough }),
            }),
            3 => BatchOp::CompleteFile(complete_file(text.as_str(), 0)),
            _ => BatchOp::Remove(Remove { path: text, recursive: flag, goosefs_only: kind == 5 }),
        }
    })
}

proptest! {
    /// A batch gives the same outcomes, tree and records as its items applied in order, except for times and intent
    /// ids.
    #[test]
    fn batch_matches_its_items_applied_sequentially(
        before in proptest::collection::vec(op(), 0..8), items in proptest::collection::vec(op(), 1..16),
    ) {
        let (mut batched, mut sequential) = (world_at_max_level("/a/"), world_at_max_level("/a/"));
        for world in [&mut batched, &mut sequential] {
            for op in before.clone() {
                world.run(op.into()).outcome.ok();
            }
        }
        let batch = items.iter().cloned().zip(0..).map(|(op, number)| BatchItem { number, op }).collect();
        let results = outcomes(&batched.run_with(BASE, Op::Batch(Batch { items: batch })));
        let operations = (0..).map(|number| OperationId(BASE).of_item(number));
        let one_by_one: Vec<String> = items
            .into_iter()
            .zip(operations)
            .map(|(op, operation)| outcome_name(&sequential.run_as(root_user(), Some(operation), op.into()).outcome))
            .collect();
        prop_assert_eq!(results, one_by_one);
        prop_assert_eq!(batched.tree(), sequential.tree());
        prop_assert_eq!(batched.namespace.intents().count(), sequential.namespace.intents().count());
        for family in Family::ALL {
            prop_assert_eq!(batched.store.count(family), sequential.store.count(family), "{:?}", family);
        }
        let reopened = Namespace::open(&batched.store).expect("the in-memory store does not fail");
        prop_assert_eq!(&reopened, &batched.namespace, "the in-memory state matches the records");
    }
}
