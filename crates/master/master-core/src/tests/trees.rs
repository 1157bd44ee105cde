//! Renames and deletes of trees with several manifest pages, with a concurrent writer, store failures and crashes.

use super::store_fixture::{StoreFixture, StoreKind, path};
use super::*;
use types::ErrorKind;
use ufs::fault::{Fault, Rule};
use ufs::{Failure, Verb};

/// Number of parts that fill three manifest pages.
const PARTS: usize = 2_100;
const ID: OperationId = OperationId(1 << 64);

fn part(number: usize) -> String {
    format!("d/part-{number:04}")
}

/// Creates `/d` with `_SUCCESS` and `parts` part files. Only the first and the last part are in the namespace.
fn job_output(kind: StoreKind, parts: usize) -> StoreFixture {
    let mut fixture = StoreFixture::new(3, kind);
    for number in 1..parts - 1 {
        fixture.put(&part(number), "data");
    }
    fixture.put("d/_SUCCESS", "");
    for number in [0, parts - 1] {
        fixture.write(&format!("/{}", part(number)), "data", StoreFixture::one_step);
    }
    fixture
}

fn rename() -> Op {
    Op::Rename(Rename { path: path("/d"), to: path("/e") })
}

fn delete() -> Op {
    Op::Remove(Remove { path: path("/d"), recursive: true, goosefs_only: false })
}

fn denied() -> Fault {
    Fault::Fail(Failure::Refused { words: "AccessDenied".to_owned() })
}

impl StoreFixture {
    fn count(&self, prefix: &str) -> usize {
        self.objects().keys().filter(|key| key.starts_with(prefix)).count()
    }

    fn run_to(&mut self, phase: &TreePhase) {
        for _ in 0..1_000 {
            if self.world.core.namespace().intents().any(|it| it.tree().is_some_and(|tree| tree.phase == *phase)) {
                return;
            }
            self.one_step();
        }
        panic!("{phase:?} is never reached");
    }

    fn leftovers(&self) -> Vec<String> {
        meta::leftovers(&self.world.shared.state.latest()).unwrap().reports.into_iter().map(|it| it.key).collect()
    }
}

#[test]
fn commit_marker_is_visible_only_with_all_its_data() {
    let mut fixture = job_output(StoreKind::Objects, PARTS);
    let step = |fixture: &mut StoreFixture| {
        fixture.one_step();
        for directory in ["d", "e"] {
            let has_marker = fixture.count(&format!("{directory}/_SUCCESS")) == 1;
            assert!(!has_marker || fixture.count(&format!("{directory}/part")) == PARTS);
        }
    };
    fixture.submit_with_retries(ID, &rename(), step).unwrap();
    assert_eq!((fixture.count("d/"), fixture.count("e/"), fixture.persisted().len()), (0, PARTS + 1, 2));
    let manifest = meta::Read::scan(&fixture.world.shared.state.latest(), meta::Family::State, b"tree/", b"tree0", 1);
    assert_eq!(manifest.unwrap().len(), 0, "the manifest is dropped with its operation");
}

#[test]
fn rename_resumes_after_a_crash_without_copying_twice() {
    let mut fixture = job_output(StoreKind::Objects, PARTS);
    fixture.submit(ID, &rename());
    fixture.run_to(&TreePhase::Copying { page: 1 });
    assert!(fixture.execute(0));
    fixture.crash();
    fixture.submit_with_retries(ID, &rename(), StoreFixture::one_step).unwrap();
    assert_eq!((fixture.count("d/"), fixture.count("e/")), (0, PARTS + 1));
    assert_eq!(fixture.store.calls(Verb::Copy), PARTS as u64 + 1);
}

#[test]
fn objects_written_after_a_crash_survive_the_recovery() {
    for (kind, op) in
        [StoreKind::Objects, StoreKind::Files].into_iter().flat_map(|kind| [(kind, rename()), (kind, delete())])
    {
        for steps in 0..24 {
            let mut fixture = job_output(kind, 3);
            fixture.submit(ID, &op);
            (0..steps).for_each(|_| fixture.one_step());
            fixture.crash();
            let newer = ["d/new", "d/part-0001", "e/part-0002"];
            newer.iter().for_each(|key| drop(fixture.put(key, "newer data")));
            fixture.settle();
            let (objects, case) = (fixture.objects(), format!("{kind:?}, {op:?}, crash after {steps} steps"));
            assert!(newer.iter().all(|key| objects.get(*key).is_some_and(|it| it == "newer data")), "{case}");
            assert!(!objects.contains_key("e/new"), "{case}");
            assert!(op == delete() || fixture.count("d/part-0000") + fixture.count("e/part-0000") > 0, "{case}");
        }
    }
}

#[test]
fn denied_copy_keeps_the_source_and_a_retry_gets_the_same_error() {
    let mut fixture = job_output(StoreKind::Objects, PARTS);
    let before = fixture.objects();
    fixture.store.set_rules(vec![Rule::nth(Verb::Copy, 1_500, denied())]);
    for _ in 0..2 {
        let error = fixture.submit_with_retries(ID, &rename(), StoreFixture::one_step).unwrap_err();
        assert!(error.kind() == ErrorKind::Precondition && error.to_string().contains("AccessDenied"), "{error}");
        assert!(fixture.objects() == before && fixture.status("/e").is_none());
        assert_eq!((fixture.persisted().len(), fixture.leftovers().len()), (2, 0));
        fixture.crash();
    }
}

#[test]
fn rollback_keeps_replaced_copies_and_copies_whose_source_is_gone() {
    let mut fixture = job_output(StoreKind::Objects, 4);
    fixture.submit(ID, &rename());
    fixture.run_to(&TreePhase::Copying { page: 1 });
    fixture.delete("d/part-0001");
    fixture.put("e/part-0002", "replaced");
    fixture.store.set_rules(vec![Rule::always(Verb::Copy, denied())]);
    fixture.settle();
    let error = fixture.submit_with_retries(ID, &rename(), StoreFixture::one_step).unwrap_err().to_string();
    assert!(error.contains(r#""e/part-0001", "e/part-0002""#), "{error}");
    assert_eq!((fixture.count("e/"), fixture.leftovers()), (2, vec!["e/".to_owned()]));
}

#[test]
fn failed_delete_keeps_exactly_the_names_of_the_remaining_objects() {
    let mut fixture = job_output(StoreKind::Objects, PARTS);
    let ticket = fixture.submit(ID, &delete());
    fixture.run_to(&TreePhase::Deleting { page: 0 });
    fixture.store.set_rules(vec![Rule::always(Verb::Delete, denied())]);
    fixture.settle();
    let error = fixture.world.replies[&ticket].clone().unwrap_err().to_string();
    assert!(error.contains("d/part-0000") && error.contains("994 more"), "{error}");
    assert_eq!(fixture.persisted().into_keys().collect::<Vec<_>>(), [part(0)]);
}

#[test]
fn without_a_caller_only_a_committed_rename_continues() {
    for (op, phase, expected) in [
        (rename(), TreePhase::Copying { page: 1 }, (PARTS + 1, 0)),
        (rename(), TreePhase::Deleting { page: 2 }, (0, PARTS + 1)),
        (delete(), TreePhase::Listing { after: None }, (PARTS + 1, 0)),
        (delete(), TreePhase::Deleting { page: 2 }, (1_999, 0)),
    ] {
        let mut fixture = job_output(StoreKind::Objects, PARTS);
        fixture.submit(ID, &op);
        fixture.run_to(&phase);
        fixture.world.core.forget_callers(|_| true);
        fixture.settle();
        assert_eq!((fixture.count("d/"), fixture.count("e/")), expected, "{op:?} in {phase:?}");
        assert!(!fixture.persisted().is_empty());
    }
}

#[test]
fn sources_stay_if_their_copies_are_deleted_or_replaced() {
    for crashes in [false, true] {
        let mut fixture = job_output(StoreKind::Objects, 4);
        fixture.submit(ID, &rename());
        fixture.run_to(&TreePhase::Deleting { page: 1 });
        if crashes {
            fixture.crash();
        }
        fixture.delete("e/part-0000");
        fixture.put("e/part-0001", "else");
        // A rerun job writes the same bytes, which are as good as the copy.
        fixture.put("e/part-0002", "data");
        fixture.settle();
        let error = fixture.submit_with_retries(ID, &rename(), StoreFixture::one_step).unwrap_err().to_string();
        assert!(error.contains(r#""d/part-0000", "d/part-0001")"#) && error.contains("e/part-0000"), "{error}");
        assert_eq!((fixture.count("d/"), fixture.leftovers()), (2, vec!["d/".to_owned()]));
    }
}

#[test]
fn the_last_copy_commits_a_rename_only_if_its_caller_returns() {
    for returns in [false, true] {
        let mut fixture = job_output(StoreKind::Objects, 3);
        fixture.submit(ID, &rename());
        fixture.run_to(&TreePhase::Copying { page: 1 });
        fixture.world.core.forget_callers(|_| true);
        assert!(fixture.execute(0));
        if returns {
            fixture.submit_with_retries(ID, &rename(), StoreFixture::one_step).unwrap();
        }
        fixture.settle();
        assert_eq!((fixture.count("d/"), fixture.count("e/")), if returns { (0, 4) } else { (4, 0) });
    }
}

#[test]
fn recovery_without_a_caller_neither_copies_nor_commits() {
    for has_copied in [false, true] {
        let mut fixture = job_output(StoreKind::Objects, 3);
        fixture.submit(ID, &rename());
        fixture.run_to(&TreePhase::Copying { page: 1 });
        assert!(!has_copied || fixture.execute(0));
        fixture.crash();
        fixture.settle();
        assert_eq!(fixture.count("d/"), 4);
        assert_eq!(fixture.store.calls(Verb::Copy), 3 + u64::from(has_copied));
    }
}

#[test]
fn retry_without_an_operation_id_joins_the_running_rename() {
    let mut fixture = job_output(StoreKind::Objects, 3);
    let submit = |fixture: &mut StoreFixture| {
        fixture
            .world
            .submit_as(ID, rename(), |ticket, request| Event::Request(ticket, Request { operation: None, ..request }))
    };
    let first = submit(&mut fixture);
    fixture.run_to(&TreePhase::Deleting { page: 1 });
    let retry = submit(&mut fixture);
    fixture.sync();
    // Both requests outlast their deadline.
    (0..600).for_each(|_| fixture.tick());
    fixture.settle();
    assert!(fixture.world.replies[&first].is_ok() && fixture.world.replies[&retry].is_ok());
}

#[test]
fn persistent_store_failure_releases_the_reserved_names() {
    let mut fixture = job_output(StoreKind::Objects, 3);
    let unreachable = Fault::Fail(Failure::Unreachable { words: "500".to_owned() });
    fixture.store.set_rules(vec![Rule { from: 2, ..Rule::always(Verb::Copy, unreachable) }]);
    let ticket = fixture.submit(ID, &rename());
    fixture.settle();
    assert_eq!(fixture.world.replies[&ticket].as_ref().unwrap_err().kind(), ErrorKind::Unavailable);
    assert_eq!((fixture.count("d/"), fixture.count("e/")), (4, 0));
    fixture.store.set_rules(Vec::new());
    fixture.submit_with_retries(ID, &rename(), StoreFixture::one_step).unwrap();
}

#[test]
fn data_is_kept_if_its_marker_cannot_be_deleted() {
    let mut fixture = job_output(StoreKind::Objects, 3);
    fixture.store.set_rules(vec![Rule::nth(Verb::Delete, 1, denied())]);
    fixture.submit_with_retries(ID, &delete(), StoreFixture::one_step).unwrap_err();
    assert_eq!(fixture.count("d/"), 4);
}

#[test]
fn cancelling_an_uploaded_file_keeps_the_object_that_replaced_it() {
    let mut fixture = StoreFixture::new(3, StoreKind::Objects);
    let (mode, write_type) = (Mode::new(0o644), Some(WriteType::Through));
    let create = CreateFile { path: path("/d"), block_bytes: 8, recursive: false, mode, write_type };
    fixture.submit_with_retries(OperationId(1), &Op::CreateFile(create), StoreFixture::one_step).unwrap();
    let container = fixture.status("/d").unwrap().spot.inode.container;
    let close = meta::CloseStream { container, fingerprint: fixture.put("d", "ours").fingerprint, length: 4 };
    fixture.submit_with_retries(OperationId(2), &Op::CloseStream(close), StoreFixture::one_step).unwrap();
    fixture.put("d", "theirs");
    fixture.submit_with_retries(ID, &delete(), StoreFixture::one_step).unwrap();
    assert!(fixture.status("/d").is_none() && fixture.objects()["d"] == "theirs");
}

#[test]
fn delete_of_a_file_repeats_its_lookup_only_after_a_crash() {
    for (crashes, lookups) in [(false, 1), (true, 2)] {
        let mut fixture = StoreFixture::new(3, StoreKind::Objects);
        fixture.write("/d", "data", StoreFixture::one_step);
        let before = fixture.store.calls(Verb::Stat);
        fixture.submit(ID, &delete());
        fixture.run_to(&TreePhase::Deleting { page: 0 });
        if crashes {
            fixture.crash();
        }
        fixture.settle();
        assert_eq!(fixture.store.calls(Verb::Stat) - before, lookups);
        assert_eq!(fixture.count("d"), 0);
    }
}

#[test]
fn rename_of_a_file_keeps_a_target_that_was_written_after_its_listing() {
    let replace = Op::Native(meta::NativeOp::Replace(Rename { path: path("/d"), to: path("/e") }));
    for has_target in [false, true] {
        let mut fixture = StoreFixture::new(3, StoreKind::Objects);
        fixture.write("/d", "ours", StoreFixture::one_step);
        if has_target {
            fixture.write("/e", "old", StoreFixture::one_step);
        }
        let ticket = fixture.submit(ID, &replace);
        fixture.run_to(&TreePhase::Copying { page: 0 });
        fixture.put("e", "theirs");
        fixture.settle();
        assert_eq!(fixture.world.replies[&ticket].as_ref().unwrap_err().kind(), ErrorKind::AlreadyExists);
        assert_eq!(fixture.objects().into_values().collect::<Vec<_>>(), ["ours", "theirs"]);
    }
}
