//! A client retries while its first attempt is still pending.

use super::*;

fn mkdir(name: &str) -> Op {
    Op::CreateDirectory(CreateDirectory {
        path: in_root(name),
        recursive: false,
        allow_exists: false,
        mode: Mode::new(0o755),
    })
}

fn remove(name: &str) -> Op {
    Op::Remove(Remove { path: in_root(name), recursive: true, goosefs_only: false })
}

fn names(world: &World) -> Vec<String> {
    let names = meta::children(&world.shared.state.latest(), meta::ROOT, None, 10).expect("readable");
    names.iter().map(|(name, _)| name.as_str().to_owned()).collect()
}

/// `old` is being deleted from its store, so a rename of `d` to that name waits. The rename is retried after `d` is
/// deleted, and its first attempt then finds a new `d`.
#[test]
fn rename_whose_retry_was_rejected_does_not_take_effect_later() {
    let mut world = World::new(1);
    world.load_stored_file("old");
    let rename = || Op::Rename(Rename { path: in_root("d"), to: in_root("old") });
    world.request(mkdir("d"));
    world.request(remove("old"));
    world.sync();
    world.sync();
    let first = world.attempt(OperationId(9), rename());
    world.sync();
    world.request(remove("d"));
    world.sync();
    let retry = world.attempt(OperationId(9), rename());
    world.sync();
    let was_rejected = matches!(world.replies.get(&retry), Some(Err(error)) if !error.kind().is_transient());
    world.request(mkdir("d"));
    world.settle();
    let moved = names(&world) == ["old"];
    assert!(moved || names(&world) == ["d"], "{:?}", names(&world));
    assert!(!(was_rejected && moved), "the rename was rejected but took effect");
    assert_eq!(world.replies[&first].is_ok(), moved);
    assert_eq!(world.replies[&retry].is_ok(), moved, "all attempts get the same outcome");
}

/// This happens, for example, when the last attempt is answered while an earlier one is still querying the store.
#[test]
fn late_attempt_gets_the_same_rejection() {
    let mut world = World::new(2);
    let last = world.attempt(OperationId(9), remove("d"));
    world.settle();
    assert!(matches!(world.replies[&last], Err(Error::Rejected(Reject::NotFound(_)))));
    world.request(mkdir("d"));
    world.settle();
    let late = world.attempt(OperationId(9), remove("d"));
    world.settle();
    assert!(matches!(world.replies[&late], Err(Error::Rejected(Reject::NotFound(_)))));
    assert_eq!(names(&world), ["d"]);
}

/// The last attempt is rejected before it reaches the log, while the first one waits for its store or has taken effect.
#[test]
fn early_rejection_of_a_retry_defers_to_the_first_attempt() {
    let rejection = || Error::Refused("there is more in its store".to_owned());
    let mut world = World::new(3);
    world.load_stored_file("old");
    world.request(mkdir("d"));
    world.settle();
    let first = world.attempt(OperationId(9), remove("old"));
    let retry = world.rejected_attempt(OperationId(9), remove("old"), rejection());
    assert!(!world.replies.contains_key(&retry), "{:?}", world.replies[&retry]);
    world.settle();
    let late = world.rejected_attempt(OperationId(9), remove("old"), rejection());
    world.settle();
    for ticket in [first, retry, late] {
        assert!(world.replies[&ticket].is_ok(), "{:?}", world.replies[&ticket]);
    }
    assert_eq!(names(&world), ["d"]);

    let rejected = world.rejected_attempt(OperationId(10), remove("d"), rejection());
    let late = world.attempt(OperationId(10), remove("d"));
    world.settle();
    for ticket in [rejected, late] {
        assert!(matches!(world.replies[&ticket], Err(Error::Refused(_))), "{:?}", world.replies[&ticket]);
    }
    assert_eq!(names(&world), ["d"]);
}
