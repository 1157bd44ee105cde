//! Metadata loads that race with mutations.

use super::world::*;
use crate::*;
use types::{LoadId, LogIndex, PersistenceState, UnixMs};

pub fn ufs_entry(text: &str) -> UfsEntry {
    let directory = text.ends_with('/');
    let (name_, tag) = text.trim_end_matches('/').split_once('=').unwrap_or((text.trim_end_matches('/'), "v1"));
    UfsEntry {
        name: name(name_),
        directory,
        length: 10,
        modified: Some(UnixMs(77)),
        fingerprint: if directory { None } else { etag(tag) },
        owner: None,
        group: None,
        mode: None,
    }
}

pub fn open(world: &mut World, text: &str) -> LoadId {
    let op = OpenLoad { directory: world.inode(text), seen: world.namespace.applied() };
    match world.run(Op::OpenLoad(op)).outcome {
        Ok(Done::Load(load)) => load,
        other => panic!("{other:?}"),
    }
}

pub fn page(world: &mut World, text: &str, load: LoadId, items: &[&str], last: bool) -> Result<Done, Reject> {
    let items = items.iter().map(|item| ufs_entry(item)).collect();
    world.run(Op::LoadPage(LoadPage { directory: world.inode(text), load, items, last })).outcome
}

/// Runs a complete load with a single page.
pub fn load(world: &mut World, text: &str, items: &[&str]) {
    let load = open(world, text);
    page(world, text, load, items, true).expect("no conflicting entry was applied");
}

fn load_path(world: &World, text: &str, chain: &[&str], seen: LogIndex) -> Op {
    let path = path(text);
    let key = path.as_str().trim_start_matches('/').to_owned();
    let chain = chain.iter().map(|item| ufs_entry(item)).collect();
    Op::LoadPath(LoadPath { path, mount: world.status("/").spot.mount, key, chain, seen })
}

fn sync(world: &World, text: &str, reported: Option<&str>, seen: LogIndex) -> Op {
    let resolved = world.status(text).spot;
    Op::Sync(Sync { inode: resolved.inode.id, key: resolved.key.to_string(), found: reported.map(ufs_entry), seen })
}

#[test]
fn load_inserts_only_unknown_names() {
    let mut world = World::with("/mine /d/");
    load(&mut world, "/", &["a", "b/", "d/", "mine"]);
    assert_eq!(world.tree(), "/a! /b/ /d/ /mine");
    let status = world.status("/a");
    let (inode, file) = (&status.spot.inode, world.file("/a"));
    assert_eq!((inode.owner.as_str(), inode.mode.bits(), inode.modified), ("root", 0o644, UnixMs(77)));
    assert_eq!((file.length, file.block_bytes, file.fingerprint), (10, 64 << 20, etag("v1")));
    assert_eq!(world.status("/b").spot.inode.mode.bits(), 0o755);
    assert!(world.directory("/").loaded && !world.directory("/b").loaded);
    assert!(world.directory("/d").persisted, "the listing shows that the store has the directory");
    assert_eq!(world.directory("/").children, 4);
}

#[test]
fn load_session_records_its_cursor() {
    let mut world = World::with("");
    let first = open(&mut world, "/");
    page(&mut world, "/", first, &["a"], false).expect("the load session is open");
    let reached = |world: &World| world.namespace.load(ROOT).expect("the load session is open").reached.clone();
    assert_eq!(reached(&world), None, "no cursor is recorded at the first feature level");
    world
        .run(Op::RaiseRules(RaiseRules { version: MAX_FEATURE_LEVEL }))
        .outcome
        .expect("the feature level is supported");
    page(&mut world, "/", first, &["b", "c/"], false).expect("the load session is open");
    let cursor_at_c = reached(&world).expect("a page was applied");
    assert_eq!((cursor_at_c.name.as_str(), cursor_at_c.directory, cursor_at_c.at), ("c", true, world.age));
    page(&mut world, "/", first, &[], false).expect("the load session is open");
    assert_eq!(reached(&world), Some(cursor_at_c), "an empty page does not advance the cursor");
    assert_eq!(Namespace::open(&world.store).expect("the in-memory store does not fail"), world.namespace);
    page(&mut world, "/", first, &["d"], true).expect("the load session is open");
    assert!(world.namespace.load(ROOT).is_none() && world.directory("/").loaded);
}

#[test]
fn only_the_last_page_makes_a_directory_loaded() {
    let mut world = World::with("");
    let load = open(&mut world, "/");
    page(&mut world, "/", load, &["a"], false).expect("the load session is open");
    assert!(!world.directory("/").loaded);
    let again = Op::OpenLoad(OpenLoad { directory: ROOT, seen: world.namespace.applied() });
    assert_eq!(outcome_name(&world.run(again).outcome), "Busy");
    page(&mut world, "/", load, &["b"], true).expect("the load session is open");
    assert!(world.directory("/").loaded);
    assert_eq!(outcome_name(&page(&mut world, "/", load, &["c"], true)), "Stale");
}

#[test]
fn an_aborted_load_leaves_the_directory_not_loaded() {
    let mut world = World::with("/x");
    let load = open(&mut world, "/");
    world.run_ok("rm /x");
    world.run(Op::AbortLoad(AbortLoad { directory: ROOT, load })).outcome.expect("the load session is open");
    assert!(!world.directory("/").loaded);
    assert_eq!(world.store.count(Family::Loads), 0);
    assert_eq!(outcome_name(&world.run(Op::AbortLoad(AbortLoad { directory: ROOT, load })).outcome), "Stale");
}

#[test]
fn load_does_not_restore_names_removed_or_renamed_meanwhile() {
    let mut world = World::with("/a! /b! /c");
    let load = open(&mut world, "/");
    for command in ["rm /a", "done", "mv /b /b2", "done", "rm /c"] {
        world.run_ok(command);
    }
    page(&mut world, "/", load, &["a", "b", "c", "d"], true).expect("the load session is open");
    assert_eq!(world.tree(), "/b2! /c! /d!", "the removed c was never persisted, so the listed c is a different file");
    assert_eq!(world.store.count(Family::Loads), 0);
}

#[test]
fn load_does_not_restore_an_object_deleted_during_the_listing() {
    // The intent was open when the load began, and closed after the store was listed.
    let mut world = World::with("/a!");
    world.run_ok("rm /a");
    let load = open(&mut world, "/");
    world.run_ok("done");
    page(&mut world, "/", load, &["a"], true).expect("the load session is open");
    assert_eq!(world.tree(), "");
}

#[test]
fn load_skips_keys_reserved_by_an_intent() {
    let mut world = World::with("/a! /d/x!");
    world.run_ok("rm /a");
    world.run_ok("mv /d /e");
    load(&mut world, "/", &["a", "d/", "b"]);
    assert_eq!(world.tree(), "/b! /e/ /e/x!");
    let inside = Op::OpenLoad(OpenLoad { directory: world.inode("/e"), seen: world.namespace.applied() });
    assert_eq!(outcome_name(&world.run(inside).outcome), "Covered");
}

#[test]
fn metadata_only_removal_during_a_load_leaves_the_directory_not_loaded() {
    let mut world = World::with("/a!");
    let load = open(&mut world, "/");
    page(&mut world, "/", load, &["a"], false).expect("the load session is open");
    world.run_ok("rm -g /a");
    page(&mut world, "/", load, &["b"], true).expect("the load session is open");
    assert!(!world.directory("/").loaded, "the listing had already passed a");
}

#[test]
fn too_many_removals_end_the_session() {
    let mut world = World::with("/x!");
    let load = open(&mut world, "/");
    let inode = world.inode("/");
    let mut record: Load = Load::decode(
        &world
            .store
            .get(Family::Loads, &inode_key(inode))
            .expect("the in-memory store does not fail")
            .expect("the load session is open"),
    )
    .expect("the record decodes");
    record.removed = MAX_TOMBSTONES;
    let change = Change { family: Family::Loads, key: inode_key(inode).into(), value: Some(record.encode()) };
    world.store.apply(&Changes { applied: LogIndex(0), changes: vec![change] });
    world.namespace = Namespace::open(&world.store).expect("the in-memory store does not fail");
    let counters = world.namespace.counters().clone();
    let op = world.parse("rm /x");
    let ids = Ids { inode: counters.next_inode, container: counters.next_container, count: 1 };
    let entry = Entry { wall: counters.wall, age: counters.age, who: root_user(), operation: None, ids, op };
    let batch = [(LogIndex(counters.applied.0 + 1), entry)];
    let (changes, _) = world.namespace.apply(&world.store, &batch).expect("the in-memory store does not fail");
    world.store.apply(&changes);
    assert_eq!((world.namespace.loads().count(), world.store.count(Family::Loads)), (0, 0));
    assert_eq!(outcome_name(&page(&mut world, "/", load, &["a"], true)), "Stale");
}

#[test]
fn page_for_a_renamed_directory_is_stale() {
    let mut world = World::with("/a/x!");
    let session = open(&mut world, "/a");
    let directory = world.inode("/a");
    let late = |items: &[&str]| {
        Op::LoadPage(LoadPage {
            directory,
            load: session,
            items: items.iter().map(|i| ufs_entry(i)).collect(),
            last: true,
        })
    };
    world.run_ok("mv /a /b");
    assert_eq!(outcome_name(&world.run(late(&["y"])).outcome), "Stale");
    world.run_ok("done");
    assert_eq!(outcome_name(&world.run(late(&["y"])).outcome), "Stale");
    world.run_ok("mv /b /a");
    world.run_ok("done");
    assert_eq!(outcome_name(&world.run(late(&["y"])).outcome), "Stale", "the directory was renamed in between");
    world.run_ok("rm -r /a");
    assert_eq!(outcome_name(&world.run(late(&["y"])).outcome), "Stale");
}

#[test]
fn path_is_loaded_with_its_ancestors() {
    let mut world = World::with("/a/");
    let op = load_path(&world, "/a/b/f", &["a/", "b/", "f"], world.namespace.applied());
    world.run(op.clone()).outcome.expect("no conflicting entry was applied");
    assert_eq!(world.tree(), "/a/ /a/b/ /a/b/f!");
    assert!(world.directory("/a").persisted && !world.directory("/a/b").loaded);
    let inode = world.inode("/a/b/f");
    assert_eq!(world.run(op).outcome, Ok(Done::Inode(inode)), "the path is already loaded");
    let op = load_path(&world, "/a/c", &["a/"], world.namespace.applied());
    assert_eq!(outcome_name(&world.run(op).outcome), "Invalid");
    let op = load_path(&world, "/q/c", &["q", "c"], world.namespace.applied());
    assert_eq!(outcome_name(&world.run(op).outcome), "Invalid");
}

#[test]
fn lookup_older_than_a_removal_is_stale() {
    let mut world = World::with("/a/f!");
    let before = world.namespace.applied();
    world.run_ok("rm /a/f");
    let requested_at = world.namespace.applied();
    let op = |world: &World, seen| load_path(world, "/a/f", &["a/", "f"], seen);
    assert_eq!(outcome_name(&world.run(op(&world, before)).outcome), "Stale");
    assert_eq!(outcome_name(&world.run(op(&world, requested_at)).outcome), "Covered");
    world.run_ok("done");
    assert_eq!(
        outcome_name(&world.run(op(&world, requested_at)).outcome),
        "Stale",
        "the lookup started before the object was deleted"
    );
    assert_eq!(outcome_name(&world.run(op(&world, world.namespace.applied())).outcome), "ok");
}

#[test]
fn lookup_below_a_replaced_directory_is_stale() {
    let mut world = World::with("/a/f!");
    let requested_at = world.namespace.applied();
    for command in ["rm -r /a", "done", "mkdir /a"] {
        world.run_ok(command);
    }
    let op = load_path(&world, "/a/f", &["a/", "f"], requested_at);
    assert_eq!(outcome_name(&world.run(op).outcome), "Stale");
}

#[test]
fn a_changed_object_begins_a_new_generation() {
    let mut world = World::with("/f!");
    let (inode, old) = (world.inode("/f"), world.container("/f"));
    let seen = world.namespace.applied();
    world.run(sync(&world, "/f", Some("f=written"), seen)).outcome.expect("a sync with the same version is accepted");
    assert_eq!(world.container("/f"), old);
    world.run(sync(&world, "/f", Some("f=v2"), seen)).outcome.expect("a sync with a new version is accepted");
    assert_eq!(world.inode("/f"), inode);
    assert!(world.container("/f") > old);
    assert_eq!(world.effects, [Effect::FreeContainer(old)]);
    assert_eq!((world.file("/f").fingerprint, world.status("/f").spot.inode.modified), (etag("v2"), UnixMs(77)));
    assert_eq!(by_container(&world.store, old).expect("the in-memory store does not fail"), None);
}

#[test]
fn sync_drops_vanished_objects_but_keeps_unpersisted_files() {
    let mut world = World::with("/f! /g /h? /i~ /d/x! /e/x! /e/y");
    let seen = world.namespace.applied();
    for text in ["/f", "/g", "/h", "/i", "/d", "/e"] {
        world.run(sync(&world, text, None, seen)).outcome.expect("no conflicting entry was applied");
    }
    assert_eq!(world.tree(), "/e/ /e/x! /e/y /g /h? /i~");
    assert_eq!(world.namespace.intents().count(), 0, "the store is not touched");
    assert!(!world.directory("/e").loaded);
}

#[test]
fn sync_skips_inodes_changed_since_the_lookup() {
    let mut world = World::with("/f! /d/ /d/x!");
    let seen = world.namespace.applied();
    world.run_ok("mv /f /g");
    assert_eq!(outcome_name(&world.run(sync(&world, "/f", None, seen)).outcome), "Covered");
    world.run_ok("done");
    world.run_ok("mv /g /f");
    world.run_ok("done");
    world.run(sync(&world, "/f", None, seen)).outcome.expect("the sync is accepted and changes nothing");
    world.run_ok("mv /d /e");
    let late = Sync { inode: world.inode("/e"), key: "d/".into(), found: None, seen };
    assert_eq!(
        outcome_name(&world.run(Op::Sync(late.clone())).outcome),
        "ok",
        "the inode changed, so the sync is skipped"
    );
    world.run_ok("done");
    assert_eq!(outcome_name(&world.run(Op::Sync(late)).outcome), "Stale", "the inode now has a different key");
    world.run_ok("mv /e /d");
    world.run_ok("done");
    world.run(sync(&world, "/d/x", None, seen)).outcome.expect("the sync is accepted and changes nothing");
    assert_eq!(world.tree(), "/d/ /d/x! /f!");
}

#[test]
fn sync_skips_a_directory_with_removals_since_the_lookup() {
    let mut world = World::with("/a/f??");
    let late = sync(&world, "/a", None, world.namespace.applied());
    world.close_stream("/a/f", 10).expect("the file is being written");
    world.run_ok("rm -g /a/f");
    world.run(late).outcome.expect("the sync is accepted and changes nothing");
    assert_eq!(world.tree(), "/a/", "the store has a/f now");
}

#[test]
fn tree_renamed_into_an_unloaded_directory_is_not_loaded() {
    let mut world = World::with("/a/f! /b/ /c/");
    load(&mut world, "/a", &[]);
    load(&mut world, "/c", &[]);
    world.run_ok("mv /a /c/a");
    world.run_ok("done");
    assert!(world.directory("/c/a").loaded);
    world.run_ok("mv /c/a /b/a");
    assert!(!world.directory("/b/a").loaded);
}

#[test]
fn entry_that_changed_type_is_dropped_and_reloaded() {
    let mut world = World::with("/f! /d/x!");
    load(&mut world, "/", &[]);
    let seen = world.namespace.applied();
    world.run(sync(&world, "/f", Some("f/"), seen)).outcome.expect("no conflicting entry was applied");
    world.run(sync(&world, "/d", Some("d"), seen)).outcome.expect("no conflicting entry was applied");
    assert_eq!(world.tree(), "");
    assert!(!world.directory("/").loaded);
    load(&mut world, "/", &["f/", "d"]);
    assert_eq!(world.tree(), "/d! /f/");
}

#[test]
fn sync_fills_in_a_missing_fingerprint() {
    let mut world = World::with("");
    let mut item = ufs_entry("f");
    item.fingerprint = None;
    let session = open(&mut world, "/");
    let op = LoadPage { directory: ROOT, load: session, items: vec![item], last: true };
    world.run(Op::LoadPage(op)).outcome.expect("the load session is open");
    let old = world.container("/f");
    world.run(sync(&world, "/f", Some("f=v9"), world.namespace.applied())).outcome.expect("the length and time match");
    assert_eq!((world.container("/f"), world.file("/f").fingerprint), (old, etag("v9")));
    assert_eq!(world.file("/f").persistence, PersistenceState::Persisted);
}
