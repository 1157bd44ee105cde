//! Intents: the keys that they reserve, and the effects of closing them.

use super::world::*;
use crate::*;
use types::{Attempt, Fingerprint, IntentId};

#[test]
fn persisted_file_is_renamed_after_its_object() {
    let mut world = World::with("/a/f! /b/");
    let inode = world.inode("/a/f");
    assert_eq!(outcome_name(&world.command("mv /a/f /b/g")), "pending");
    assert_eq!(world.tree(), "/a/ /a/f! /b/");
    let intent = world.intent().clone();
    assert!(matches!(&intent.kind, IntentKind::RenameFile { from, to, .. } if from == "a/f" && to == "b/g"));
    for command in ["create /b/g", "mkdir /b/g", "rm /a/f", "mv /a/f /c", "mv /b /c", "rm -r /a", "rm -r /b"] {
        assert_eq!(outcome_name(&world.command(command)), "Covered", "{command}");
    }
    world.run_ok("create /b/h");
    world.run_ok("done");
    assert_eq!(world.tree(), "/a/ /b/ /b/g! /b/h?");
    assert_eq!((world.inode("/b/g"), world.file("/b/g").fingerprint), (inode, etag("moved")));
    assert!(world.directory("/b").persisted);
    assert_eq!(world.effects.last(), Some(&Effect::ClosedIntent(intent.id)));
}

#[test]
fn refused_file_rename_keeps_the_old_path() {
    check_tree("/f!", &["mv /f /g", "refused", "create /g"], "/f! /g?");
    let mut world = World::with("/f!");
    world.run_ok("mv /f /g");
    world.run_ok("refused");
    assert_eq!(world.file("/f").fingerprint, etag("written"));
    // The store makes the directories above before it can refuse.
    let mut world = World::with("/f! /a/b/");
    world.run_ok("mv /f /a/b/f");
    world.run_ok("refused");
    assert!(world.directory("/a").persisted && world.directory("/a/b").persisted);
}

#[test]
fn persisted_tree_is_renamed_immediately_and_keeps_its_keys_until_moved() {
    let mut world = World::with("/a/b/f! /c/");
    world.run_ok("mv /a /c/d");
    assert_eq!(world.tree(), "/c/ /c/d/ /c/d/b/ /c/d/b/f!");
    assert_eq!(world.status("/c/d/b/f").spot.key, "a/b/f");
    assert_eq!(world.status("/c/d/b/f").ufs_path(), "mem://root/a/b/f");
    let root = types::MountId(1);
    let path_of = |world: &World, key: &str| {
        by_key(&world.store, root, key).expect("the in-memory store does not fail").map(|s| s.spot.path)
    };
    assert_eq!(path_of(&world, "a/b/f"), Some(path("/c/d/b/f")));
    assert_eq!(path_of(&world, "a"), Some(path("/c/d")));
    assert_eq!(path_of(&world, "c/d/b/f"), None);
    for command in ["mkdir /a", "create /c/d/b/g", "rm /c/d/b/f", "mv /c/d /e", "mv /c /e", "rm -r /c", "rm -r -g /c/d"]
    {
        assert_eq!(outcome_name(&world.command(command)), "Covered", "{command}");
    }
    world.run_ok("done");
    assert_eq!(world.status("/c/d/b/f").spot.key, "c/d/b/f");
    assert_eq!(path_of(&world, "c/d/b/f"), Some(path("/c/d/b/f")));
    assert_eq!(path_of(&world, "a/b/f"), None);
    world.run_ok("mkdir /a");
    world.run_ok("mv /c/d /e");
}

#[test]
fn refused_tree_rename_is_rolled_back() {
    check_tree("/a/f! /c/", &["mv /a /c/d", "refused"], "/a/ /a/f! /c/");
    check_tree("/a/f! /c/", &["mv /a /c/d", "refused", "mv /a /c/d", "done"], "/c/ /c/d/ /c/d/f!");
}

#[test]
fn unpersisted_tree_is_renamed_without_an_intent() {
    let mut world = World::with("/a/b/f /c/");
    world.run_ok("mv /a /c/d");
    assert_eq!(world.namespace.intents().count(), 0);
    assert_eq!(world.status("/c/d/b/f").spot.key, "c/d/b/f");
}

#[test]
fn a_persisted_file_is_removed_with_its_object() {
    let mut world = World::with("/a/f!");
    let container = world.container("/a/f");
    assert_eq!(outcome_name(&world.command("rm /a/f")), "pending");
    assert_eq!(world.tree(), "/a/");
    let id = world.intent().id;
    assert_eq!(world.effects, [Effect::FreeContainer(container), Effect::OpenedIntent(id)]);
    assert_eq!(outcome_name(&world.command("create /a/f")), "Covered");
    assert_eq!(outcome_name(&world.command("rm -r /a")), "Covered");
    world.run_ok("done");
    world.run_ok("create /a/f");
}

#[test]
fn file_can_be_reloaded_after_a_refused_delete() {
    let mut world = World::with("/a/ /a/f!");
    super::loads::load(&mut world, "/a", &[]);
    assert!(world.directory("/a").loaded);
    world.run_ok("rm /a/f");
    world.run_ok("refused");
    assert!(!world.directory("/a").loaded);
    assert_eq!(world.tree(), "/a/");
}

#[test]
fn removing_a_persisted_tree_deletes_its_prefix() {
    let mut world = World::with("/a/b/f! /a/g");
    let top = world.inode("/a");
    assert_eq!(outcome_name(&world.command("rm -r /a")), "ok", "the call returns when the intent is opened");
    let intent = world.intent().clone();
    assert!(matches!(&intent.kind, IntentKind::DeleteTree { key, .. } if key == "a/"));
    assert_eq!(world.effects, [Effect::Collect(top), Effect::OpenedIntent(intent.id)]);
    assert_eq!(outcome_name(&world.command("mkdir /a")), "Covered");
    assert_eq!(outcome_name(&world.command("create -p /a/x")), "Covered");
    world.run_ok("done");
    world.run_ok("mkdir /a");
}

#[test]
fn metadata_only_removal_opens_no_intent() {
    let mut world = World::with("/a/f! /a/g!");
    super::loads::load(&mut world, "/a", &[]);
    world.run_ok("rm -g /a/f");
    assert_eq!(world.namespace.intents().count(), 0);
    assert!(!world.directory("/a").loaded, "the store may still have the file");
    world.run_ok("rm -r -g /a");
    assert_eq!((world.tree().as_str(), world.namespace.intents().count()), ("", 0));
}

#[test]
fn unloaded_directory_is_not_treated_as_empty() {
    let mut world = World::with("/a/f!");
    world.run_ok("rm /a/f");
    world.run_ok("done");
    assert_eq!(outcome_name(&world.command("rm /a")), "Busy");
    super::loads::load(&mut world, "/a", &[]);
    world.run_ok("rm /a");
    assert!(matches!(&world.intent().kind, IntentKind::DeleteTree { key, .. } if key == "a/"));
}

#[test]
fn removing_an_incomplete_file_deletes_its_streamed_object() {
    let mut world = World::with("/f??");
    world.close_stream("/f", 10).expect("the file is being written");
    assert_eq!(outcome_name(&world.command("rm /f")), "pending");
    let fingerprint = match &world.intent().kind {
        IntentKind::DeleteFile { fingerprint, .. } => fingerprint.clone(),
        other => panic!("{other:?}"),
    };
    assert_eq!(fingerprint, etag("written"));
    // No close was reported, but a killed worker may have created the object.
    check("/f??", "rm /f", "pending");
    check("/f?", "rm /f", "ok");
}

#[test]
fn file_with_an_open_stream_cannot_change_its_key() {
    check("/f??", "mv /f /g", "Incomplete");
    check("/f?", "mv /f /g", "ok");
    let mut world = World::with("/a/f??");
    world.run_ok("mv /a /b");
    assert_eq!(outcome_name(&world.close_stream("/b/f", 10)), "Stale", "the stream wrote to the old key");
    let mut world = World::with("/a/f?? /a/g!");
    world.run_ok("mv /a /b");
    assert_eq!(outcome_name(&world.close_stream("/b/f", 10)), "Stale");
}

#[test]
fn intent_attempts_are_fenced() {
    let mut world = World::with("/f!");
    world.run_ok("rm /f");
    let intent = world.intent().id;
    let begin = |attempt| Op::BeginAttempt(BeginAttempt { intent, attempt: Attempt(attempt) });
    let done = || IntentEnd::Done { fingerprint: None };
    assert_eq!(outcome_name(&world.run(begin(0)).outcome), "Stale");
    assert_eq!(outcome_name(&world.run(begin(2)).outcome), "ok");
    assert_eq!(outcome_name(&world.run(begin(1)).outcome), "Stale");
    assert_eq!(outcome_name(&world.run(close(intent, Attempt(1), done())).outcome), "Stale");
    assert_eq!(outcome_name(&world.run(close(intent, Attempt(2), done())).outcome), "ok");
    assert_eq!(outcome_name(&world.run(close(intent, Attempt(2), done())).outcome), "Stale");
    assert_eq!(outcome_name(&world.run(close(IntentId(999), Attempt(0), done())).outcome), "Stale");
}

#[test]
fn files_keep_their_generations_when_a_tree_is_renamed_by_copying() {
    let mut world = World::with("/a/ /a/b/ /a/b/f! /a/g!");
    world.run_ok("mv /a /c");
    let containers = [world.container("/c/b/f"), world.container("/c/g")];
    let was = world.file("/c/b/f").fingerprint.expect("a persisted file has a fingerprint");
    let renewed_object = |key: &str, was: &Fingerprint| Renewed {
        key: key.into(),
        was: was.clone(),
        is: Fingerprint::Etag("copy".into()),
    };
    let other = Fingerprint::Etag("overwritten behind our back".into());
    let renewed = vec![
        renewed_object("b/f", &was),
        renewed_object("g", &other),
        renewed_object("gone", &was),
        renewed_object("g/no", &was),
        renewed_object("b", &was),
    ];
    let intent = world.intent().id;
    let end = IntentEnd::CopiedTree { renewed };
    assert_eq!(outcome_name(&world.run(close(intent, Attempt(0), end)).outcome), "ok");
    assert_eq!(world.file("/c/b/f").fingerprint, etag("copy"));
    assert_ne!(world.file("/c/g").fingerprint, etag("copy"), "the copied object was a different version");
    assert_eq!([world.container("/c/b/f"), world.container("/c/g")], containers);
}

#[test]
fn source_of_a_copy_is_deleted_by_a_new_intent() {
    let mut world = World::with("/f!");
    world.run_ok("mv /f /g");
    let intent = world.intent().id;
    let copied = IntentEnd::Copied { fingerprint: None };
    assert_eq!(outcome_name(&world.run(close(intent, Attempt(0), copied)).outcome), "ok");
    assert!(matches!(&world.intent().kind, IntentKind::DeleteFile { key, .. } if key == "f"), "{:?}", world.intent());
    let mut world = World::with("/a/f!");
    world.run_ok("mv /a /b");
    let intent = world.intent().id;
    let copied = IntentEnd::CopiedTree { renewed: Vec::new() };
    assert_eq!(outcome_name(&world.run(close(intent, Attempt(0), copied)).outcome), "ok");
    assert!(matches!(&world.intent().kind, IntentKind::DeleteTree { key, .. } if key == "a/"), "{:?}", world.intent());
}

#[test]
fn late_upload_is_deleted_again_while_its_key_stays_reserved() {
    for (setup, command, key) in
        [("/a/f??", "rm /a/f", "a/f"), ("/a/f?? /a/g!", "rm -r /a", "a/"), ("/a/f?? /a/g!", "mv /a /b", "a/")]
    {
        let mut world = World::with(setup);
        world.run_ok(command);
        let first = world.intent().id;
        world.run_ok("for-now");
        assert_eq!(world.effects.last(), Some(&Effect::OpenedIntent(world.intent().id)), "{command}");
        assert_ne!(world.intent().id, first);
        let reserved_key = |world: &World| match &world.intent().kind {
            IntentKind::DeleteAgain { key, .. } => key.clone(),
            other => panic!("{command}: {other:?}"),
        };
        assert_eq!(reserved_key(&world), key);
        assert_eq!(outcome_name(&world.command("create -p /a/f")), "Covered", "{command}");
        // The delete repeats as often as necessary.
        world.run_ok("for-now");
        assert_eq!(reserved_key(&world), key);
        world.run_ok("done");
        world.run_ok("create -p /a/f");
    }
}

#[test]
fn removal_outcome_is_decided_by_the_first_delete() {
    let mut world = World::with("/f??");
    let rm = world.parse("rm /f");
    assert_eq!(outcome_name(&world.run_with(1, rm.clone()).outcome), "pending");
    world.run_ok("for-now");
    assert_eq!(outcome_name(&world.run_with(1, rm).outcome), "ok");
}

#[test]
fn removal_after_a_rename_by_copying_deletes_the_copy() {
    let mut world = World::with("/a/f??");
    world.close_stream("/a/f", 10).expect("the file is being written");
    world.run_ok("mv /a /b");
    let was = Fingerprint::Etag("written".into());
    let renewed = vec![Renewed { key: "f".into(), was, is: Fingerprint::Etag("copy".into()) }];
    let intent = world.intent().id;
    world.run(close(intent, Attempt(0), IntentEnd::CopiedTree { renewed })).outcome.expect("the intent is open");
    world.run_ok("done");
    world.run_ok("rm /b/f");
    match &world.intent().kind {
        IntentKind::DeleteFile { fingerprint, .. } => assert_eq!(*fingerprint, etag("copy")),
        other => panic!("{other:?}"),
    }
}
