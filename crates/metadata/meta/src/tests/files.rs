//! File creation, completion and persistence states.

use super::world::*;
use crate::*;
use types::{PersistenceState, WorkerId, WriteType};

#[test]
fn completion_sets_the_length_and_blocks() {
    let mut world = World::with("/f?");
    let container = world.container("/f");
    world.run_ok("complete /f 10");
    let status = world.status("/f");
    let blocks: Vec<_> = status.blocks().map(|block| (block.id.to_wire(), block.offset, block.length)).collect();
    let base = container.file().to_wire() >> 24 << 24;
    assert_eq!(blocks, [(base, 0, 4), (base + 1, 4, 4), (base + 2, 8, 2)]);
    assert_eq!(world.file("/f").persistence, PersistenceState::NotPersisted);
}

#[test]
fn repeated_completion_requires_the_same_length() {
    check("/f", "complete /f 10", "ok");
    check("/f", "complete /f 11", "Length");
    check("", "complete /f 1", "NotFound");
    check("/a/", "complete /a 1", "IsDirectory");
    check("/f?", "complete /f 0", "ok");
}

#[test]
fn file_id_takes_precedence_over_the_path() {
    let mut world = World::with("/f?");
    let file = Some(world.container("/f").file());
    world.run_ok("mv /f /g");
    world.run_ok("create /f");
    world
        .run(Op::CompleteFile(CompleteFile { file, ..complete_file("/f", 3) }))
        .outcome
        .expect("the file is found by its id");
    assert_eq!(world.tree(), "/f? /g");
    let gone = types::ContainerId(9_999).file();
    let op = CompleteFile { file: Some(gone), ..complete_file("/f", 3) };
    assert_eq!(world.run(Op::CompleteFile(op)).outcome, Err(Reject::NotFound(path("/f"))));
}

#[test]
fn file_with_too_many_blocks_is_rejected() {
    let mut world = World::with("/f?");
    assert_eq!(outcome_name(&world.run(complete("/f", 4 << 24)).outcome), "TooManyBlocks");
    assert_eq!(outcome_name(&world.run(complete("/f", 4 * ((1 << 24) - 1))).outcome), "ok");
}

#[test]
fn write_through_completes_only_with_the_streamed_length() {
    let mut world = World::with("/a/f??");
    assert_eq!(outcome_name(&world.run(complete("/a/f", 10)).outcome), "Refused", "no stream to the store was closed");
    assert!(!world.directory("/a").persisted);
    world.close_stream("/a/f", 10).expect("the file is being written");
    assert!(world.directory("/a").persisted);
    assert_eq!(outcome_name(&world.run(complete("/a/f", 9)).outcome), "StreamLength");
    world.run_ok("complete /a/f 10");
    let file = world.file("/a/f");
    assert_eq!((file.persistence, file.fingerprint), (PersistenceState::Persisted, etag("written")));
    assert_eq!(world.effects, [Effect::Evictable(world.container("/a/f"))]);
    assert_eq!(outcome_name(&world.close_stream("/a/f", 10)), "Stale", "a late report for a complete file is stale");
}

#[test]
fn announced_stream_marks_all_ancestors_as_persisted() {
    let announce = |world: &mut World, text: &str| {
        let container = world.container(text);
        outcome_name(&world.run(Op::AnnounceStream(AnnounceStream { container })).outcome)
    };
    let mut world = World::with("/a/b/f?? /a/c");
    assert!(!world.directory("/a/b").persisted);
    assert_eq!(announce(&mut world, "/a/b/f"), "ok");
    assert!(world.directory("/a").persisted && world.directory("/a/b").persisted, "the object may appear now");
    assert_eq!(announce(&mut world, "/a/c"), "Stale", "the file is already complete");
    // The worker was killed before it could report, and the file was abandoned. The directories that the store created
    // for it remain.
    world.run_ok("rm /a/b/f");
    world.run_ok("done");
    world.run_ok("mv /a/b /a/d");
    assert!(matches!(&world.intent().kind, IntentKind::MoveTree { from, to, .. } if from == "a/b/" && to == "a/d/"));
    world.run_ok("done");
    world.run_ok("rm -r /a/d");
    assert!(matches!(&world.intent().kind, IntentKind::DeleteTree { key, .. } if key == "a/d/"));
    // The stream's key was fixed when the file was created.
    let mut world = World::with("/a/f??");
    world.run_ok("mv /a /b");
    assert_eq!(announce(&mut world, "/b/f"), "Stale");
    let mut world = World::with("/a/f?? /a/g!");
    world.run_ok("mv /a /b");
    assert_eq!(announce(&mut world, "/b/f"), "Stale");
    let mut world = World::with("/f?");
    assert_eq!(announce(&mut world, "/f"), "Refused");
}

#[test]
fn empty_write_through_file_needs_a_stream() {
    let mut world = World::with("/f??");
    assert_eq!(outcome_name(&world.run(complete("/f", 0)).outcome), "Refused");
    world.close_stream("/f", 0).expect("an empty stream is accepted");
    world.run_ok("complete /f 0");
    assert_eq!(world.tree(), "/f!");
}

#[test]
fn cache_only_file_cannot_stream_to_the_store() {
    let mut world = World::with("/f?");
    assert_eq!(outcome_name(&world.close_stream("/f", 1)), "Refused");
}

#[test]
fn degraded_async_write_is_persisted_on_completion() {
    let mut world = World::with("");
    world.run_ok("create /f ASYNC_THROUGH");
    let op = || Op::CompleteFile(CompleteFile { force_persisted: true, ..complete_file("/f", 5) });
    assert_eq!(outcome_name(&world.run(op()).outcome), "Refused");
    world.close_stream("/f", 5).expect("the fallback stream is accepted");
    assert_eq!(outcome_name(&world.run(op()).outcome), "ok");
    assert_eq!(world.tree(), "/f!");
}

#[test]
fn async_write_keeps_its_locations_until_it_is_persisted() {
    let mut world = World::with("");
    world.run_ok("create /f ASYNC_THROUGH");
    let container = world.container("/f");
    let block = |index| container.block(index).expect("the block index is in range");
    let commit = |locations| CommitLocation { path: path("/f"), file: Some(container.file()), locations };
    let op = commit(vec![(block(1), vec![WorkerId(5)]), (block(0), vec![WorkerId(3), WorkerId(4)])]);
    world.run(Op::CommitLocation(op)).outcome.expect("the blocks belong to the file");
    let other = types::ContainerId(container.0 + 1).block(0).expect("the block index is in range");
    assert_eq!(outcome_name(&world.run(Op::CommitLocation(commit(vec![(other, Vec::new())]))).outcome), "Stale");
    let op = CompleteFile {
        persist_after_ms: Some(1_000),
        locations: vec![(block(2), vec![WorkerId(3)]), (block(1), vec![WorkerId(5)])],
        ..complete_file("/f", 10)
    };
    world.run(Op::CompleteFile(op)).outcome.expect("the file is being written");
    assert_eq!(world.tree(), "/f~");
    let (three, four, five) = (WorkerId(3), WorkerId(4), WorkerId(5));
    assert_eq!(world.file("/f").locations, [(0, vec![three, four]), (1, vec![five]), (2, vec![three])]);
    let workers: Vec<_> = world.status("/f").blocks().map(|block| block.workers.len()).collect();
    assert_eq!(workers, [2, 1, 1]);
    let due = persist(&world.store, container)
        .expect("the in-memory store does not fail")
        .expect("the persist record exists")
        .due;
    assert_eq!(due, types::AgeMs(world.age.0 + 1_000));
}

#[test]
fn write_type_defaults_to_the_directory_or_namespace_policy() {
    let mut world = World::with("/a/b/");
    let kind = |world: &World, text: &str| world.file(text).write_type;
    world.run_ok("create /a/b/1");
    assert_eq!(kind(&world, "/a/b/1"), WriteType::MustCache);
    let policy = UpdateMount { write_policy: Some(Some(WriteType::Through)), ..update("x") };
    assert_eq!(outcome_name(&world.run(Op::UpdateMount(policy)).outcome), "NoNamespace");
    world.run_ok("xattr /a innerWriteType=ASYNC_THROUGH");
    world.run_ok("create /a/b/2");
    assert_eq!(kind(&world, "/a/b/2"), WriteType::AsyncThrough);
    world.run_ok("create /a/b/3 TRY_CACHE");
    assert_eq!(kind(&world, "/a/b/3"), WriteType::TryCache);
    check("/a/", "xattr /a innerWriteType=SOMETIMES", "Invalid");
    check("/a/f", "xattr /a/f innerWriteType=THROUGH", "Invalid");
    check("/f", "xattr /f CrcType=1", "Invalid");
}

pub fn update(name_: &str) -> UpdateMount {
    UpdateMount {
        name: name(name_),
        read_only: None,
        shared: None,
        properties: None,
        secrets: None,
        write_policy: None,
        read_policy: None,
    }
}

#[test]
fn abandoned_incomplete_files_expire() {
    let mut world = World::with("/f? /g /h??");
    let open =
        incomplete_before(&world.store, types::AgeMs(u64::MAX), None, 10).expect("the in-memory store does not fail");
    assert_eq!(open.iter().map(|(_, id)| *id).collect::<Vec<_>>(), [world.container("/f"), world.container("/h")]);
    assert_eq!(
        incomplete_before(&world.store, types::AgeMs(u64::MAX), Some(open[0]), 10)
            .expect("the in-memory store does not fail"),
        open[1..]
    );
    assert_eq!(
        incomplete_before(&world.store, open[1].0, None, 10).expect("the in-memory store does not fail"),
        open[..1]
    );
    let expire = |container| Op::ExpireIncomplete(ExpireIncomplete { container });
    assert_eq!(outcome_name(&world.run(expire(world.container("/g"))).outcome), "Stale");
    assert_eq!(outcome_name(&world.run(expire(world.container("/f"))).outcome), "ok");
    assert_eq!(world.tree(), "/g /h?");
    // A stream may have left a complete object, whether or not its close was reported, so the file can be loaded again.
    for reported in [true, false] {
        let mut world = World::with("/a/h??");
        super::loads::load(&mut world, "/a", &[]);
        assert!(world.directory("/a").loaded);
        if reported {
            world.close_stream("/a/h", 4).expect("the file is being written");
        }
        world.run(expire(world.container("/a/h"))).outcome.expect("the file is incomplete");
        assert!(!world.directory("/a").loaded, "reported: {reported}");
    }
}

#[test]
fn lost_file_is_marked_and_its_persist_is_cancelled() {
    let mut world = World::with("/f~ /g!");
    let container = world.container("/f");
    world.run(Op::MarkLost(MarkLost { container })).outcome.expect("an unpersisted file can be marked as lost");
    assert_eq!(world.tree(), "/f† /g!");
    assert_eq!(world.effects, [Effect::CancelPersist(container)]);
    assert_eq!(outcome_name(&world.command("persist /f")), "Refused");
    let container = world.container("/g");
    assert_eq!(outcome_name(&world.run(Op::MarkLost(MarkLost { container })).outcome), "Stale");
    world.run_ok("rm /f");
}

#[test]
fn pins_cover_descendants_follow_renames_and_end_with_removal() {
    let mut world = World::with("/a/ /a/b/ /a/b/f /c/ /c/g");
    let pin = |text: &str, pinned| Op::Pin(Pin { path: path(text), pinned });
    let is_pinned = |world: &World, text: &str| {
        pins(&world.store)
            .expect("the in-memory store does not fail")
            .covers(&world.store, world.inode(text))
            .expect("the in-memory store does not fail")
    };
    assert_eq!(world.run(pin("/a", true)).effects, [Effect::PinsChanged]);
    assert_eq!(["/a", "/a/b/f", "/c/g", "/"].map(|text| is_pinned(&world, text)), [true, true, false, false]);
    let rename = |world: &mut World, from: &str, to: &str| {
        let applied = world.run(Op::Rename(Rename { path: path(from), to: path(to) }));
        applied.outcome.expect("the rename succeeds");
        applied.effects
    };
    assert_eq!(rename(&mut world, "/a", "/d"), []);
    assert!(is_pinned(&world, "/d/b/f"), "the pin follows the renamed directory");
    assert_eq!(rename(&mut world, "/d/b", "/b"), [Effect::PinsChanged]);
    assert!(!is_pinned(&world, "/b/f"));
    assert!(matches!(rename(&mut world, "/c/g", "/d/g")[..], [Effect::Repinned(_)]));
    world
        .run(Op::Remove(Remove { path: path("/d"), recursive: true, goosefs_only: false }))
        .outcome
        .expect("the removal succeeds");
    world.run(pin("/b/f", true)).outcome.expect("the path exists");
    assert_eq!(pins(&world.store).expect("the in-memory store does not fail").inodes.len(), 1);
    world.run(pin("/b/f", false)).outcome.expect("the path exists");
    assert_eq!(
        (pins(&world.store).expect("the in-memory store does not fail").inodes.len(), is_pinned(&world, "/b/f")),
        (0, false)
    );
    assert_eq!(outcome_name(&world.run_as(user("bob"), None, pin("/b", true)).outcome), "Denied");
}
