//! Sessions: their locks, the fencing of drafts, and the generations that are retired for them.

use super::world::*;
use crate::*;
use proptest::prelude::*;
use std::collections::BTreeMap;
use types::{ContainerId, Incarnation, InodeId, Mode, OperationId, WriteType};

const A: SessionId = SessionId(1);
const B: SessionId = SessionId(2);
const ALL: LockRange = LockRange { first: 0, last: u64::MAX };
const FLOCK: Lock = Lock { owner: LockOwner { kind: LockKind::Flock, id: 1 }, is_exclusive: true, range: ALL, pid: 1 };

fn open(timeout_ms: u64) -> SessionOp {
    SessionOp::Open { description: "host:/mnt".into(), timeout_ms }
}

fn with_sessions(setup: &str) -> World {
    let mut world = World::with(setup);
    world.run(Op::RaiseRules(RaiseRules { version: LEVEL_SESSIONS })).outcome.unwrap();
    for id in [A, B] {
        world.run(Op::Session(id, open(2_000))).outcome.unwrap();
    }
    world
}

fn run(world: &mut World, id: SessionId, op: SessionOp) -> String {
    outcome_name(&world.run(Op::Session(id, op)).outcome)
}

fn take(world: &mut World, id: SessionId, inode: InodeId, lock: Lock) -> bool {
    world.run(Op::Session(id, SessionOp::Lock { inode, lock })).outcome.unwrap() == Done::Inode(inode)
}

/// Each owner's mode (`true` if exclusive) for each of the bytes `0..BYTES`.
type Model = BTreeMap<(SessionId, bool, u64), [Option<bool>; BYTES]>;
const BYTES: usize = 8;

/// Maps the last byte of the model to the largest offset, so that ranges reach both ends.
fn range_of(first: usize, last: usize) -> LockRange {
    LockRange { first: first as u64, last: if last == BYTES - 1 { u64::MAX } else { last as u64 } }
}

proptest! {
    #[test]
    fn locks_agree_with_a_model_of_single_bytes(
        steps in proptest::collection::vec((any::<[bool; 2]>(), 0..2_u64, any::<Option<bool>>(), 0..BYTES, 0..BYTES), 1..60),
    ) {
        let (mut locks, mut model) = (InodeLocks::default(), Model::new());
        for ([is_a, is_flock], id, mode, one, other) in steps {
            let (session, kind) = (if is_a { A } else { B }, if is_flock { LockKind::Flock } else { LockKind::Posix });
            let (owner, range) = (LockOwner { kind, id }, range_of(one.min(other), one.max(other)));
            let (key, bytes) = ((session, is_flock, id), if is_flock { 0..=BYTES - 1 } else { one.min(other)..=one.max(other) });
            let mut others = model.iter().filter(|(other, _)| **other != key && other.1 == is_flock);
            let is_refused = mode.is_some_and(|wanted| {
                others.any(|(_, held)| held[bytes.clone()].iter().flatten().any(|held| *held || wanted))
            });
            if !is_refused || is_flock {
                model.entry(key).or_default()[bytes].fill(mode.filter(|_| !is_refused));
            }
            if let Some(is_exclusive) = mode {
                let (lock, before) = (Lock { owner, is_exclusive, range, pid: 1 }, locks.clone());
                prop_assert_eq!(locks.acquire(HeldLock { session, lock, user: "u".into() }), !is_refused);
                prop_assert_eq!(before.refuses_unchanged(session, &lock), is_refused && locks == before);
            } else {
                locks.release(session, owner, range);
            }

            let mut expected = Vec::new();
            for (key, bytes) in &model {
                let mut first = 0;
                for run in bytes.chunk_by(|a, b| a == b) {
                    let range = range_of(first, first + run.len() - 1);
                    expected.extend(run[0].map(|is_exclusive| (*key, range.first, range.last, is_exclusive)));
                    first += run.len();
                }
            }
            let mut actual: Vec<_> = locks.0.iter().map(|HeldLock { session, lock, .. }| {
                let key = (*session, lock.owner.kind == LockKind::Flock, lock.owner.id);
                (key, lock.range.first, lock.range.last, lock.is_exclusive)
            }).collect();
            actual.sort_unstable();
            prop_assert_eq!(actual, expected);
        }
    }
}

#[test]
fn opening_is_idempotent_and_validated() {
    assert_eq!(run(&mut World::native(""), A, open(2_000)), "Refused");
    let mut world = with_sessions("");
    assert_eq!(run(&mut world, A, open(2_000)), "ok");
    for (id, timeout_ms) in [(A, 3_000), (SessionId(3), 1_999), (SessionId(3), 600_001)] {
        assert_eq!(run(&mut world, id, open(timeout_ms)), "Invalid");
    }
}

#[test]
fn closing_releases_only_the_sessions_own_locks_and_a_new_incarnation_releases_all() {
    let mut world = with_sessions("/a /b");
    let (a, b, shared) = (world.inode("/a"), world.inode("/b"), Lock { is_exclusive: false, ..FLOCK });
    assert!(take(&mut world, A, a, FLOCK) && take(&mut world, A, b, shared) && take(&mut world, B, b, shared));
    assert_eq!([SessionOp::Close, SessionOp::Close].map(|op| run(&mut world, A, op)), ["ok", "ok"]);
    assert_eq!(run(&mut world, A, SessionOp::Lock { inode: a, lock: FLOCK }), "SessionEnded");
    assert_eq!(world.namespace.lock_count(), 1);
    world.run(Op::BeginIncarnation(BeginIncarnation { after: Incarnation(0) })).outcome.unwrap();
    assert_eq!((world.namespace.sessions().len(), world.namespace.lock_count()), (0, 0));
}

#[test]
fn a_duplicate_request_does_not_lock_again_after_an_unlock() {
    let mut world = with_sessions("/a");
    let inode = world.inode("/a");
    let lock = || Op::Session(A, SessionOp::Lock { inode, lock: FLOCK });
    world.run_as(root_user(), Some(OperationId(5)), lock());
    run(&mut world, A, SessionOp::Unlock { inode, owner: FLOCK.owner, range: ALL });
    world.run_as(root_user(), Some(OperationId(5)), lock());
    assert_eq!(world.namespace.lock_count(), 0);
}

#[test]
fn the_locks_of_a_session_are_limited() {
    let mut world = with_sessions("");
    let lock = |number: u64| Op::Session(A, SessionOp::Lock { inode: InodeId(1 << 40 | number), lock: FLOCK });
    assert_eq!(outcome_name(&world.run_as(root_user(), None, lock(0)).outcome), "LockDenied", "an unallocated id");
    let mut batch: Vec<_> = (0..=10_000).map(|inode| world.entry(root_user(), None, lock(inode))).collect();
    (batch[0].1.ids.inode, batch[0].1.ids.count) = (InodeId(1 << 41), 1);
    batch.iter_mut().zip(0..).for_each(|((index, _), offset)| index.0 += offset);
    let (changes, applied) = world.namespace.apply(&world.store, &batch).unwrap();
    world.store.apply(&changes);
    assert_eq!([9_999, 10_000].map(|index| outcome_name(&applied[index].outcome)), ["ok", "TooLarge"]);
    run(&mut world, A, SessionOp::Close);
    assert_eq!(world.namespace.lock_count(), 0);
}

#[test]
fn a_locked_placeholder_is_not_removed() {
    let mut world = with_sessions("");
    for command in ["create /f MUST_CACHE", "complete /f 0"] {
        world.run_ok(command);
    }
    let (inode, container) = (world.inode("/f"), world.container("/f"));
    assert!(take(&mut world, B, inode, FLOCK));
    world.run(Op::Native(NativeOp::RemovePlaceholder(path("/f"), container))).outcome.unwrap();
    assert_eq!(world.inode("/f"), inode);
}

#[test]
fn a_sync_keeps_a_locked_file_and_its_directory() {
    let mut world = with_sessions("/d/f!");
    let file = world.inode("/d/f");
    let sync_all = |world: &mut World| {
        for (text, key) in [("/d", "d/"), ("/d/f", "d/f")] {
            let Ok(status) = world.find(text) else { continue };
            let sync =
                Sync { inode: status.spot.inode.id, key: key.into(), found: None, seen: world.namespace.applied() };
            world.run(Op::Sync(sync)).outcome.unwrap();
        }
        world.tree()
    };
    take(&mut world, A, file, FLOCK);
    assert_eq!(sync_all(&mut world), "/d/ /d/f!");
    run(&mut world, A, SessionOp::Close);
    assert_eq!(sync_all(&mut world), "");
}

fn begin_upload(world: &mut World, text: &str) -> ContainerId {
    let write_type = Some(WriteType::CacheThrough);
    let file = CreateFile { path: path(text), block_bytes: 4, recursive: true, mode: Mode::new(0o644), write_type };
    let begin = NativeOp::Begin(BeginGeneration { file, condition: Condition::Any, headers: None });
    let Ok(Done::Inode(draft)) = world.run(Op::Native(begin)).outcome else { panic!("the draft was refused") };
    by_inode(&world.store, draft).unwrap().unwrap().spot.inode.container
}

#[test]
fn a_draft_is_fenced_until_it_is_sealed() {
    let mut world = with_sessions("");
    let [sealed, unsealed] = ["/a", "/b"].map(|text| begin_upload(&mut world, text));
    let seal = |container| SessionOp::Fenced(NativeOp::Seal(container, Completion::default()));
    let commit = |container| SessionOp::Fenced(NativeOp::Commit(container, Completion::default()));
    assert_eq!(run(&mut world, A, seal(sealed)), "ok");
    run(&mut world, A, SessionOp::Close);
    world.run(Op::CloseStream(CloseStream { container: sealed, fingerprint: etag("new"), length: 0 }));
    let outcomes = [seal(unsealed), commit(unsealed), commit(sealed)].map(|op| run(&mut world, A, op));
    assert_eq!(outcomes, ["SessionEnded", "SessionEnded", "ok"]);
}

#[test]
fn the_locks_of_an_ended_session_last_until_its_sealed_drafts_are_settled() {
    for level in [LEVEL_OPEN_FILES - 1, LEVEL_OPEN_FILES] {
        let mut world = with_sessions("/lock /other");
        world.run(Op::RaiseRules(RaiseRules { version: level })).outcome.unwrap();
        let [locked, other] = ["/lock", "/other"].map(|text| world.inode(text));
        assert!(take(&mut world, A, locked, FLOCK));
        let [committed, abandoned] = ["/a", "/b"].map(|text| begin_upload(&mut world, text));
        for container in [committed, abandoned] {
            assert_eq!(run(&mut world, A, SessionOp::Fenced(NativeOp::Seal(container, Completion::default()))), "ok");
        }
        let is_fenced = level == LEVEL_OPEN_FILES;
        for _ in 0..2 {
            run(&mut world, A, SessionOp::Close);
            assert_eq!(fenced_conflict(&world.store, locked, B, &FLOCK).unwrap().is_some(), is_fenced);
        }
        assert!(take(&mut world, B, other, FLOCK));

        world.run(Op::CloseStream(CloseStream { container: committed, fingerprint: etag("new"), length: 0 }));
        assert_eq!(run(&mut world, A, SessionOp::Fenced(NativeOp::Commit(committed, Completion::default()))), "ok");
        assert_eq!(take(&mut world, B, locked, FLOCK), !is_fenced);
        let Ok(Done::Pending(intent)) = world.run(Op::Native(NativeOp::Abort(abandoned))).outcome else {
            panic!("the draft was not sealed")
        };
        let settled = world.run(Op::Native(NativeOp::Settle(intent, None)));
        assert_eq!(settled.effects.contains(&Effect::LocksChanged(locked)), is_fenced);
        assert!(take(&mut world, B, locked, FLOCK));
    }
}

#[test]
fn a_sync_keeps_a_file_whose_lock_outlasts_its_session() {
    let mut world = with_sessions("/lock!");
    world.run(Op::RaiseRules(RaiseRules { version: LEVEL_OPEN_FILES })).outcome.unwrap();
    let inode = world.inode("/lock");
    assert!(take(&mut world, A, inode, FLOCK));
    let draft = begin_upload(&mut world, "/a");
    assert_eq!(run(&mut world, A, SessionOp::Fenced(NativeOp::Seal(draft, Completion::default()))), "ok");
    run(&mut world, A, SessionOp::Close);
    let survives_sync = |world: &mut World| {
        let sync = Sync { inode, key: "lock".into(), found: None, seen: world.namespace.applied() };
        world.run(Op::Sync(sync)).outcome.unwrap();
        world.find("/lock").is_ok()
    };
    assert!(survives_sync(&mut world));
    world.run(Op::CloseStream(CloseStream { container: draft, fingerprint: etag("new"), length: 0 }));
    assert_eq!(run(&mut world, A, SessionOp::Fenced(NativeOp::Commit(draft, Completion::default()))), "ok");
    assert!(!survives_sync(&mut world));
}

/// Returns the path of a retained generation, and whether bob may reach it.
fn retained(world: &World, container: ContainerId) -> Option<(String, bool)> {
    let spot = placed_generation(&world.store, container).unwrap()?.spot;
    assert_eq!(spot.path.as_str()[1..], *spot.key);
    Some((spot.path.to_string(), spot.inode.extension().retention.as_ref()?.was_reachable_by(&user("bob"))))
}

#[test]
fn removed_files_stay_resolvable_before_and_after_their_collection() {
    let mut world = with_sessions("/d/open/f /d/closed/deep/f /pending~");
    world.run_ok("chmod 700 /d/closed");
    let expected = [("/d/open/f", true), ("/d/closed/deep/f", false), ("/pending", true)];
    let files = expected.map(|(text, _)| (world.inode(text), world.container(text)));
    world.run_ok("rm /pending");
    world.run_ok("rm -r /d");
    loop {
        for ((inode, container), (text, is_reachable)) in files.into_iter().zip(expected) {
            assert_eq!(retained(&world, container), Some((text.to_owned(), is_reachable)));
            assert_eq!(by_inode(&world.store, inode).unwrap(), None);
        }
        let Some(&directory) = detached(&world.store, None, 1).unwrap().first() else { break };
        world.run(Op::Collect(Collect { directory, limit: 1 }));
    }
    assert_eq!(persists(&world.store, None, 1).unwrap(), []);
    assert_eq!(world.store.scan(Family::State, b"former/", b"former0", 1).unwrap(), []);
    for (_, container) in files {
        assert!(world.effects.contains(&Effect::Retained(container)));
        assert!(!world.effects.contains(&Effect::FreeContainer(container)));
        world.run(Op::Native(NativeOp::Discard(vec![container])));
        assert!(world.effects.contains(&Effect::FreeContainer(container)));
    }
}

#[test]
fn nothing_is_retained_without_a_session() {
    let mut world = with_sessions("/a");
    let container = world.container("/a");
    assert_eq!([A, B].map(|id| run(&mut world, id, SessionOp::Close)), ["ok", "ok"]);
    world.run_ok("rm /a");
    assert!(world.effects.contains(&Effect::FreeContainer(container)));
}
