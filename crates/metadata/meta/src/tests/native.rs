//! Rename with replace, symbolic links, times and the system directories.

use super::world::*;
use crate::*;
use types::{UnixMs, WriteType};

#[test]
fn a_replacing_rename_follows_posix() {
    for (setup, outcome, tree) in [
        ("/a /b", "ok", "/b"),
        ("/a /b~", "ok", "/b"),
        ("/a", "ok", "/b"),
        ("/a/f /b/", "ok", "/b/ /b/f"),
        ("/a/ /b/f", "NotEmpty", "/a/ /b/ /b/f"),
        ("/a /b/", "IsDirectory", "/a /b/"),
        ("/a/ /b", "ParentIsFile", "/a/ /b"),
        ("/a /b?", "Incomplete", "/a /b?"),
        ("/a /b!", "NotPersisted", "/a /b!"),
    ] {
        let mut world = World::native(setup);
        assert_eq!(
            (outcome_name(&world.command("mv -f /a /b")), world.tree()),
            (outcome.into(), tree.into()),
            "{setup}"
        );
    }
}

#[test]
fn a_target_is_replaced_only_after_the_store_has_the_copy() {
    for setup in ["/a! /b!", "/a! /b"] {
        let mut world = World::native(setup);
        let (source, target) = (world.container("/a"), world.container("/b"));
        for command in ["mv -f /a /b", "done", "refused"] {
            world.run_ok(command);
        }
        if setup == "/a! /b" {
            world.finish_oldest();
        }
        assert_eq!((world.tree().as_str(), world.namespace.intents().count()), (setup, 0));

        world.run_ok("mv -f /a /b");
        world.finish_oldest();
        assert_eq!((world.tree().as_str(), world.container("/b")), ("/b!", source));
        assert!(world.effects.contains(&Effect::FreeContainer(target)));
    }
}

#[test]
fn only_an_empty_cached_file_of_the_given_generation_is_a_placeholder() {
    let mut world = World::native("/full /stored! /open? /dir/");
    for command in ["create /empty MUST_CACHE", "complete /empty 0", "ln x /link"] {
        world.run_ok(command);
    }
    let (before, empty) = (world.tree(), world.container("/empty"));
    let remove = |text: &str, container| Op::Native(NativeOp::RemovePlaceholder(path(text), container));
    for text in ["/full", "/stored", "/open", "/dir", "/link", "/"] {
        assert_eq!(world.run(remove(text, world.container(text))).outcome, Ok(Done::Nothing));
    }
    for (text, container) in [("/empty", world.container("/full")), ("/missing", empty), ("/empty/below", empty)] {
        assert_eq!(world.run(remove(text, container)).outcome, Ok(Done::Nothing));
    }
    assert_eq!(outcome_name(&world.run_as(user("bob"), None, remove("/empty", empty)).outcome), "Denied");
    assert_eq!(world.tree(), before);
    assert_eq!(world.run(remove("/empty", empty)).outcome, Ok(Done::Nothing));
    assert!(world.find("/empty").is_err() && !world.directory("/").loaded);
}

#[test]
fn a_sticky_directory_protects_the_target() {
    let mut world = World::native("/t/b");
    world.run_ok("chmod 1777 /t");
    world.run_ok("bob: ln x /t/a");
    assert_eq!(outcome_name(&world.command("bob: mv -f /t/a /t/b")), "Sticky");
    assert_eq!(outcome_name(&world.command("persist /t/a")), "Refused");
}

#[test]
fn a_rename_advances_only_the_change_time_and_only_from_its_feature_level() {
    for (level, advances) in [(crate::LEVEL_RENAME_TIMES - 1, false), (crate::LEVEL_RENAME_TIMES, true)] {
        let mut world = World::native("/stored! /cached /directory/");
        world.run(Op::RaiseRules(crate::RaiseRules { version: level })).outcome.unwrap();
        for from in ["/stored", "/cached", "/directory"] {
            let before = world.status(from).spot.inode;
            world.run_ok(&format!("mv {from} {from}2"));
            if world.namespace.intents().count() > 0 {
                world.finish_oldest();
            }
            let after = world.status(&format!("{from}2")).spot.inode;
            assert_eq!(after.modified, before.modified, "{from}");
            assert_eq!(after.change_time() > before.change_time(), advances, "{from} at level {level}");
        }
    }
}

#[test]
fn only_the_owner_sets_an_explicit_time() {
    let mut world = World::native("/a");
    world.run_ok("chmod 666 /a");
    let set = |time| Op::Native(NativeOp::SetTimes { path: path("/a"), modified: Some(time), accessed: None });
    assert_eq!(outcome_name(&world.run_as(user("bob"), None, set(NewTime::Now)).outcome), "ok");
    assert_eq!(outcome_name(&world.run_as(user("bob"), None, set(NewTime::At(UnixMs(5)))).outcome), "NotOwner");
    world.run(set(NewTime::At(UnixMs(5))));
    let inode = world.status("/a").spot.inode;
    assert_eq!((inode.modified, inode.extension().changed), (UnixMs(5), Some(world.namespace.counters().wall)));
}

#[test]
fn staged_files_are_hidden_and_never_reach_the_root_store() {
    let mut world = World::native("/a!");
    assert_eq!(outcome_name(&world.command("mkdir /.goosefs.system")), "Reserved");
    world.run(Op::Native(NativeOp::CreateStaging));
    let part = format!("{}/part", SystemDirectory::Staging.path());
    world.run_ok(&format!("bob: create {part} CACHE_THROUGH"));
    world.run_ok(&format!("bob: complete {part} 10"));
    assert_eq!((world.tree().as_str(), world.file(&part).write_type), ("/a!", WriteType::MustCache));
    assert_eq!(outcome_name(&world.command(&format!("persist {part}"))), "Refused");
    assert_eq!(outcome_name(&world.command(&format!("mv /a {part}2"))), "Reserved");
    assert_eq!(outcome_name(&world.command("rm -r /.goosefs.system")), "Reserved");
}

#[test]
fn a_load_records_no_headers_that_may_be_outdated() {
    let mut world = World::native("/f!");
    world.run(Op::RaiseRules(RaiseRules { version: LEVEL_LOADED_HEADERS })).outcome.unwrap();
    let container = world.container("/f");
    let modified = world.status("/f").spot.inode.modified;
    let of_type = |value: &str| Headers::from([("content-type".to_owned(), value.to_owned())]);
    let batch = vec![
        LoadedHeaders { container, modified: UnixMs(modified.0 - 1), headers: of_type("outdated") },
        LoadedHeaders { container, modified, headers: of_type("first") },
        LoadedHeaders { container, modified, headers: of_type("second") },
    ];
    assert_eq!(world.run(Op::Native(NativeOp::LoadHeaders(batch))).outcome, Ok(Done::Nothing));
    assert_eq!(world.status("/f").spot.inode.extension().headers, Some(of_type("first")));
}
