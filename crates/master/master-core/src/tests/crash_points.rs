//! Cuts power after every step of a rename or delete. The client's retry must give the same result as a run without a
//! crash.

use super::store_fixture::{StoreFixture, StoreKind, path};
use super::*;

/// Runs `op` with a crash after `crash_step` steps, then retries it until it succeeds. Returns false if the operation
/// finished before the crash point.
fn run_with_crash(fixture: &mut StoreFixture, op: &Op, crash_step: usize) -> bool {
    let operation = fixture.operation();
    let ticket = fixture.submit(operation, op);
    for step in 0.. {
        if step == crash_step {
            fixture.crash();
            break;
        }
        if fixture.is_idle() && fixture.world.replies.contains_key(&ticket) {
            return false;
        }
        fixture.one_step();
    }
    fixture
        .submit_with_retries(operation, op, StoreFixture::one_step)
        .unwrap_or_else(|err| panic!("{op:?} with a crash at {crash_step}: {err}"));
    fixture.settle();
    true
}

/// Runs `op` on a fresh tree for every crash point, and calls `check` on each result. Returns the number of crash
/// points.
fn for_each_crash_point(kind: StoreKind, op: &Op, check: impl Fn(&mut StoreFixture, usize)) -> usize {
    for crash_step in 0..1_000 {
        let mut fixture = StoreFixture::new(7, kind);
        for (file, content) in [("/a/f", "one"), ("/a/sub/g", "two"), ("/b/h", "three")] {
            fixture.write(file, content, StoreFixture::one_step);
        }
        fixture.settle();
        let crashed = run_with_crash(&mut fixture, op, crash_step);
        let read = fixture.world.shared.state.latest();
        let violations = fixture.world.core.namespace().check_invariants(&read).expect("readable");
        assert!(violations.is_empty(), "{violations:?}");
        check(&mut fixture, crash_step);
        fixture.persisted();
        if !crashed {
            return crash_step;
        }
    }
    panic!("the operation never finishes");
}

fn objects(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, content)| ((*key).to_owned(), (*content).to_owned())).collect()
}

fn names(fixture: &StoreFixture) -> Vec<String> {
    let tree = fixture.tree();
    let files = tree.iter().filter(|status| status.spot.inode.file().is_some());
    let mut names: Vec<String> = files.map(|status| status.spot.path.as_str().to_owned()).collect();
    names.sort();
    names
}

#[test]
fn file_rename_survives_a_crash_at_any_step() {
    for kind in [StoreKind::Objects, StoreKind::Files] {
        let op = Op::Rename(Rename { path: path("/a/f"), to: path("/b/moved") });
        let points = for_each_crash_point(kind, &op, |fixture, crash_step| {
            let expected = objects(&[("a/sub/g", "two"), ("b/h", "three"), ("b/moved", "one")]);
            assert_eq!(fixture.objects(), expected, "{kind:?}, crash at {crash_step}");
            assert_eq!(names(fixture), ["/a/sub/g", "/b/h", "/b/moved"], "{kind:?}, crash at {crash_step}");
        });
        assert!(points >= 6, "{kind:?}: logging, beginning, executing, closing and replying took {points} steps");
    }
}

#[test]
fn tree_rename_survives_a_crash_at_any_step() {
    for kind in [StoreKind::Objects, StoreKind::Files] {
        let op = Op::Rename(Rename { path: path("/a"), to: path("/b/a") });
        let points = for_each_crash_point(kind, &op, |fixture, crash_step| {
            let expected = objects(&[("b/a/f", "one"), ("b/a/sub/g", "two"), ("b/h", "three")]);
            assert_eq!(fixture.objects(), expected, "{kind:?}, crash at {crash_step}");
            assert_eq!(names(fixture), ["/b/a/f", "/b/a/sub/g", "/b/h"], "{kind:?}, crash at {crash_step}");
        });
        assert!(points >= 6, "{kind:?}: {points} steps");
    }
}

#[test]
fn delete_survives_a_crash_at_any_step() {
    for kind in [StoreKind::Objects, StoreKind::Files] {
        let op = Op::Remove(Remove { path: path("/a/f"), recursive: false, goosefs_only: false });
        for_each_crash_point(kind, &op, |fixture, crash_step| {
            assert_eq!(
                fixture.objects(),
                objects(&[("a/sub/g", "two"), ("b/h", "three")]),
                "{kind:?}, crash at {crash_step}"
            );
            assert_eq!(names(fixture), ["/a/sub/g", "/b/h"], "{kind:?}, crash at {crash_step}");
        });
        let op = Op::Remove(Remove { path: path("/a"), recursive: true, goosefs_only: false });
        for_each_crash_point(kind, &op, |fixture, crash_step| {
            assert_eq!(fixture.objects(), objects(&[("b/h", "three")]), "{kind:?}, crash at {crash_step}");
            assert_eq!(names(fixture), ["/b/h"], "{kind:?}, crash at {crash_step}");
        });
    }
}

#[test]
fn renamed_tree_stays_renamed_when_a_late_upload_recreates_its_source() {
    let mut fixture = StoreFixture::new(7, StoreKind::Files);
    for (file, content) in [("/a/f", "one"), ("/a/sub/g", "two"), ("/b/h", "three")] {
        fixture.write(file, content, StoreFixture::one_step);
    }
    fixture.settle();
    let (operation, op) = (fixture.operation(), Op::Rename(Rename { path: path("/a"), to: path("/b/a") }));
    fixture.submit(operation, &op);
    while fixture.objects().contains_key("a/f") {
        fixture.one_step();
    }
    // The store has renamed the directory, but the master has not journaled that yet.
    fixture.put("a/sub/late", "late");
    fixture.crash();
    fixture.settle();
    assert_eq!(names(&fixture), ["/b/a/f", "/b/a/sub/g", "/b/h"]);
    let expected = objects(&[("b/a/f", "one"), ("b/a/sub/g", "two"), ("a/sub/late", "late"), ("b/h", "three")]);
    assert_eq!(fixture.objects(), expected);
    fixture.persisted();
}
