//! The parents of an upload or a rename, when the store turns out to lack them.

use super::freshness::observe;
use super::persists::{begin, finish, grant};
use super::world::*;
use crate::*;
use types::{ContainerId, Mode, WriteType};

#[derive(Clone, Copy, Debug)]
enum Upload {
    Stream,
    Persist,
    Draft,
    Rename,
}

const UPLOADS: [Upload; 4] = [Upload::Stream, Upload::Persist, Upload::Draft, Upload::Rename];
const FILE_SYSTEM: &str = "file:///store";
const BUCKET: &str = "s3://bucket";

#[track_caller]
fn run(world: &mut World, op: Op) -> Done {
    world.run(op).outcome.expect("the entry is valid")
}

/// Returns a namespace over a store that has no directory yet.
fn over(store: &str, level: u32) -> World {
    let Op::Format(in_memory) = format() else { panic!("another entry") };
    let mut world = World::unformatted();
    run(&mut world, Op::Format(Format { root: spec(store), ..in_memory }));
    run(&mut world, Op::RaiseRules(RaiseRules { version: level }));
    world
}

fn make_cached_directories(world: &mut World) {
    world.run_ok("create -p /a/b/cached MUST_CACHE");
    world.run_ok("rm /a/b/cached");
    assert!(!world.directory("/a/b").persisted);
}

fn ten_bytes() -> Completion {
    Completion { length: 10, ..Completion::default() }
}

impl Upload {
    /// Takes an upload of `/a/b/f` to the point from which its file may appear in the store.
    fn permit(self, world: &mut World) -> ContainerId {
        match self {
            Upload::Stream => {
                world.run_ok("create /a/b/f CACHE_THROUGH");
                let container = world.container("/a/b/f");
                run(world, Op::AnnounceStream(AnnounceStream { container }));
                container
            }
            Upload::Persist => {
                for command in ["create /a/b/f MUST_CACHE", "complete /a/b/f 10", "persist /a/b/f"] {
                    world.run_ok(command);
                }
                let container = world.container("/a/b/f");
                run(world, begin(container, 1));
                run(world, grant(container, 1));
                container
            }
            Upload::Draft => {
                let file = CreateFile {
                    path: path("/a/b/f"),
                    block_bytes: 4,
                    recursive: true,
                    mode: Mode::new(0o644),
                    write_type: Some(WriteType::Through),
                };
                let generation = BeginGeneration { file, condition: Condition::Any, headers: None };
                let Done::Inode(draft) = run(world, Op::Native(NativeOp::Begin(generation))) else {
                    panic!("no draft")
                };
                let container = by_inode(&world.store, draft).unwrap().unwrap().spot.inode.container;
                run(world, Op::Native(NativeOp::Seal(container, ten_bytes())));
                container
            }
            Upload::Rename => {
                world.run_ok("create /source CACHE_THROUGH");
                world.close_stream("/source", 10).unwrap();
                world.run_ok("complete /source 10");
                world.run_ok("mv /source /a/b/f");
                world.container("/source")
            }
        }
    }

    fn succeed(self, world: &mut World, container: ContainerId) {
        let close = Op::CloseStream(CloseStream { container, fingerprint: etag("written"), length: 10 });
        let entries = match self {
            Upload::Stream => vec![close, complete("/a/b/f", 10)],
            Upload::Persist => vec![finish(container, 1)],
            Upload::Draft => vec![close, Op::Native(NativeOp::Commit(container, ten_bytes()))],
            Upload::Rename => return world.finish_oldest(),
        };
        for op in entries {
            run(world, op);
        }
    }

    /// Ends the upload without a file in the store, and removes its file.
    fn fail(self, world: &mut World, container: ContainerId) {
        match self {
            Upload::Stream => world.run_ok("rm /a/b/f"),
            Upload::Persist => {
                let attempt = types::Attempt(1);
                let error = "the worker was lost".to_owned();
                run(world, Op::FailPersist(FailPersist { container, attempt, retry_after_ms: 0, error }));
                world.run_ok("rm /a/b/f");
            }
            Upload::Draft => world.run_ok("refused"),
            Upload::Rename => {
                world.run_ok("refused");
                world.run_ok("rm /source");
            }
        }
        while world.namespace.intents().next().is_some() {
            world.finish_oldest();
        }
    }
}

/// Applies each observation in an entry of its own.
fn recheck(world: &mut World, observations: &[&str]) {
    for observation in observations {
        let seen = world.namespace.applied();
        observe(world, seen, observation);
    }
}

#[test]
fn a_failed_upload_leaves_its_parents() {
    for store in [FILE_SYSTEM, BUCKET] {
        for upload in UPLOADS {
            let mut world = over(store, LEVEL_PRESUMED_DIRECTORIES);
            make_cached_directories(&mut world);
            let container = upload.permit(&mut world);
            upload.fail(&mut world, container);
            recheck(&mut world, &["-/a/b", "-/a"]);
            assert_eq!(world.tree(), "/a/ /a/b/", "{upload:?} in {store}");
        }
    }
}

#[test]
fn the_parents_of_an_uploaded_file_follow_the_store() {
    for store in [FILE_SYSTEM, BUCKET] {
        for upload in UPLOADS {
            let mut world = over(store, LEVEL_PRESUMED_DIRECTORIES);
            make_cached_directories(&mut world);
            let container = upload.permit(&mut world);
            upload.succeed(&mut world, container);
            recheck(&mut world, &["-/a/b/f", "-/a/b", "-/a"]);
            assert_eq!(world.tree(), "", "{upload:?} in {store}");
        }
    }
}

#[test]
fn a_parent_follows_the_store_once_another_program_has_used_it() {
    let mut world = over(FILE_SYSTEM, LEVEL_PRESUMED_DIRECTORIES);
    make_cached_directories(&mut world);
    let container = Upload::Stream.permit(&mut world);
    Upload::Stream.fail(&mut world, container);
    recheck(&mut world, &["/a/b/outside", "-/a/b/outside", "-/a/b", "-/a"]);
    assert_eq!(world.tree(), "");
}

#[test]
fn the_implicit_parents_of_a_failed_draft_disappear() {
    let mut world = over(FILE_SYSTEM, LEVEL_PRESUMED_DIRECTORIES);
    let container = Upload::Draft.permit(&mut world);
    Upload::Draft.fail(&mut world, container);
    recheck(&mut world, &["-/a/b", "-/a"]);
    assert_eq!(world.tree(), "");
}

#[test]
fn a_parent_above_an_implicit_one_stays_only_until_an_upload_succeeds() {
    for store in [FILE_SYSTEM, BUCKET] {
        let mut world = over(store, LEVEL_PRESUMED_DIRECTORIES);
        make_cached_directories(&mut world);
        world.run_ok("rm /a/b");
        let container = Upload::Draft.permit(&mut world);
        Upload::Draft.fail(&mut world, container);
        recheck(&mut world, &["-/a/b", "-/a"]);
        assert_eq!(world.tree(), "/a/", "{store}");

        let container = Upload::Draft.permit(&mut world);
        Upload::Draft.succeed(&mut world, container);
        recheck(&mut world, &["-/a/b/f", "-/a/b", "-/a"]);
        assert_eq!(world.tree(), "", "{store}");
    }
}

#[test]
fn below_its_feature_level_the_parents_disappear_as_they_do_in_an_earlier_release() {
    for upload in UPLOADS {
        let mut world = over(FILE_SYSTEM, LEVEL_PRESUMED_DIRECTORIES - 1);
        make_cached_directories(&mut world);
        let container = upload.permit(&mut world);
        upload.fail(&mut world, container);
        recheck(&mut world, &["-/a/b", "-/a"]);
        assert_eq!(world.tree(), "", "{upload:?}");
    }
}
