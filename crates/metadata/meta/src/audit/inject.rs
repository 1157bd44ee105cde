//! Injects each kind of inconsistency into a small tree, for tests.

use crate::entry::{CompleteFile, CreateDirectory, CreateFile, CreateMount, MountSpec, Op};
use crate::key::{
    Key, ROOT, StateKey, container_key, edge_key, incomplete_key, inode_key, intent_key, mount_key, operation_age_key,
    operation_key, outcome_key, place_key, worker_key,
};
use crate::permission::Caller;
use crate::read::{Status, status};
use crate::record::{
    Counters, Detached, Directory, Inode, Intent, IntentKind, Load, Node, OperationRecord, Parent, Persist, Record,
    WorkerRecord,
};
use crate::store::{Change, Family, Read};
use bytes::Bytes;
use std::collections::BTreeMap;
use types::{
    AgeMs, Attempt, ContainerId, GfsPath, InodeId, IntentId, LoadId, LogIndex, Mode, MountId, Name, OperationId,
    PersistenceState, SessionEpoch, WorkerId, WriteType,
};

/// An id that no inode, container or other record uses.
const UNUSED_ID: u64 = 1_000_000_000;

/// The record changes that inject one fault.
pub struct InjectedFault {
    /// The expected [`Fault::kind`](crate::Fault::kind).
    pub kind: &'static str,
    pub is_repairable: bool,
    pub changes: Vec<Change>,
}

/// Returns the operations that build the tree into which [`all`] injects faults:
/// - the directories `/d/` and `/d/e/`
/// - `/d/s`, which [`mark_persisted`] then marks as persisted
/// - `/d/c` and `/d/e/x`, which are only cached
/// - `/open`, which is being written
/// - `/async`, which is to be persisted
/// - `/n`, where `store` is mounted
pub fn tree(store: &str) -> Vec<Op> {
    let directory = |text: &str| {
        let mode = Mode::new(0o755);
        Op::CreateDirectory(CreateDirectory { path: path(text), recursive: false, allow_exists: false, mode })
    };
    let create = |text: &str, write_type| {
        let mode = Mode::new(0o644);
        let write_type = Some(write_type);
        Op::CreateFile(CreateFile { path: path(text), block_bytes: 1 << 20, recursive: false, mode, write_type })
    };
    let complete = |text: &str, persist_after_ms| {
        Op::CompleteFile(CompleteFile {
            path: path(text),
            file: None,
            length: 10,
            checksum: None,
            locations: Vec::new(),
            persist_after_ms,
            force_persisted: false,
        })
    };
    vec![
        directory("/d"),
        create("/d/s", WriteType::MustCache),
        complete("/d/s", None),
        create("/d/c", WriteType::MustCache),
        complete("/d/c", None),
        directory("/d/e"),
        create("/d/e/x", WriteType::MustCache),
        complete("/d/e/x", None),
        create("/open", WriteType::MustCache),
        create("/async", WriteType::AsyncThrough),
        complete("/async", Some(1 << 40)),
        Op::CreateMount(CreateMount { name: name("n"), spec: MountSpec::plain(store) }),
    ]
}

/// Returns the changes that mark `/d/s` as persisted, as if it had been loaded from the under store.
pub fn mark_persisted(read: &dyn Read) -> Vec<Change> {
    let mut changes = edit(read, "/d/s", |inode| {
        if let Node::File(file) = &mut inode.node {
            file.persistence = PersistenceState::Persisted;
        }
    });
    changes.extend(edit_directory(read, "/d", |directory| directory.persisted = true));
    changes
}

fn path(text: &str) -> GfsPath {
    GfsPath::parse(text).expect("a valid path")
}

fn name(text: &str) -> Name {
    Name::new(text).expect("a valid name")
}

fn status_of(read: &dyn Read, text: &str) -> Status {
    status(read, &Caller::system(), &path(text))
        .expect("the store is readable")
        .expect("the path is part of the test tree")
}

fn change(family: Family, key: impl AsRef<[u8]>, value: Option<Bytes>) -> Change {
    Change { family, key: Key::new(key.as_ref()), value }
}

fn put(family: Family, key: impl AsRef<[u8]>, record: &impl Record) -> Change {
    change(family, key, Some(record.encode()))
}

fn edit(read: &dyn Read, text: &str, edit: impl FnOnce(&mut Inode)) -> Vec<Change> {
    let mut resolved = status_of(read, text).spot;
    let key = resolved.edge_key();
    edit(std::sync::Arc::make_mut(&mut resolved.inode));
    vec![put(Family::Edges, key, &*resolved.inode)]
}

fn edit_directory(read: &dyn Read, text: &str, change: impl FnOnce(&mut Directory)) -> Vec<Change> {
    edit(read, text, |inode| match &mut inode.node {
        Node::Directory(directory) => change(directory),
        Node::File(_) => {}
    })
}

/// Returns the changes that delete an inode's edge, location record and container record.
fn delete_inode(read: &dyn Read, text: &str) -> Vec<Change> {
    let resolved = status_of(read, text).spot;
    vec![
        change(Family::Edges, resolved.edge_key(), None),
        change(Family::Inodes, inode_key(resolved.inode.id), None),
        change(Family::Containers, container_key(resolved.inode.container), None),
    ]
}

/// Returns at least one fault of each kind.
pub fn all(read: &dyn Read) -> Vec<InjectedFault> {
    [
        name_faults(read),
        container_faults(read),
        directory_faults(read),
        file_faults(read),
        in_progress_faults(read),
        unrepairable_faults(read),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn repairable(kind: &'static str, changes: Vec<Change>) -> InjectedFault {
    InjectedFault { kind, is_repairable: true, changes }
}

fn unrepairable(kind: &'static str, changes: Vec<Change>) -> InjectedFault {
    InjectedFault { kind, is_repairable: false, changes }
}

fn name_faults(read: &dyn Read) -> Vec<InjectedFault> {
    let cached = status_of(read, "/d/c").spot;
    let elsewhere = Parent { parent: ROOT, name: name("elsewhere") };
    let other = Inode { container: ContainerId(UNUSED_ID), ..Inode::clone(&cached.inode) };
    vec![
        repairable("place-missing", vec![change(Family::Inodes, inode_key(cached.inode.id), None)]),
        repairable("place-wrong", vec![put(Family::Inodes, inode_key(cached.inode.id), &elsewhere)]),
        repairable("two-edges", vec![put(Family::Edges, edge_key(ROOT, &name("twin")), &*cached.inode)]),
        repairable("two-edges", vec![put(Family::Edges, edge_key(ROOT, &name("twin")), &other)]),
        repairable("place-without-edge", vec![put(Family::Inodes, inode_key(InodeId(UNUSED_ID)), &elsewhere)]),
    ]
}

fn container_faults(read: &dyn Read) -> Vec<InjectedFault> {
    let (cached, stored) = (status_of(read, "/d/c").spot.inode, status_of(read, "/d/s").spot.inode);
    let unused_owner = Bytes::copy_from_slice(&inode_key(InodeId(UNUSED_ID)));
    vec![
        repairable("container-missing", vec![change(Family::Containers, container_key(cached.container), None)]),
        repairable(
            "container-missing",
            vec![change(Family::Containers, container_key(cached.container), Some(unused_owner.clone()))],
        ),
        repairable("container-shared", edit(read, "/d/s", |inode| inode.container = cached.container)),
        unrepairable("container-shared", edit(read, "/d/c", |inode| inode.container = stored.container)),
        repairable(
            "container-without-inode",
            vec![change(Family::Containers, container_key(ContainerId(UNUSED_ID)), Some(unused_owner))],
        ),
    ]
}

fn directory_faults(read: &dyn Read) -> Vec<InjectedFault> {
    let (outer, inner) = (status_of(read, "/d").spot, status_of(read, "/d/e").spot);
    let cyclic_parent = Parent { parent: inner.inode.id, name: name("d") };
    vec![
        repairable("miscounted", edit_directory(read, "/d", |directory| directory.children += 3)),
        repairable("miscounted", edit_directory(read, "/d/e", |directory| directory.children = 0)),
        repairable("orphans", delete_inode(read, "/d/e")),
        repairable(
            "loop",
            vec![
                change(Family::Edges, outer.edge_key(), None),
                put(Family::Edges, edge_key(inner.inode.id, &name("d")), &*outer.inode),
                put(Family::Inodes, inode_key(outer.inode.id), &cyclic_parent),
            ],
        ),
        repairable("not-marked", edit_directory(read, "/d", |directory| directory.persisted = false)),
        repairable("mount-without-directory", delete_inode(read, "/n")),
    ]
}

fn file_faults(read: &dyn Read) -> Vec<InjectedFault> {
    let (open, waiting, cached) =
        (status_of(read, "/open").spot.inode, status_of(read, "/async").spot.inode, status_of(read, "/d/c").spot.inode);
    let opened = open.file().map(|file| file.opened).unwrap_or_default();
    let persist = Persist {
        inode: cached.id,
        mount: MountId::default(),
        key: String::new(),
        attempt: Attempt(0),
        due: AgeMs(1 << 40),
        granted: false,
        uncertain: false,
        failures: 0,
        last_error: String::new(),
    };
    vec![
        repairable(
            "incomplete-missing",
            vec![change(Family::Incomplete, incomplete_key(opened, open.container), None)],
        ),
        repairable(
            "incomplete-stale",
            vec![change(Family::Incomplete, incomplete_key(AgeMs(3), cached.container), Some(Bytes::new()))],
        ),
        repairable("persist-missing", vec![change(Family::Persists, container_key(waiting.container), None)]),
        repairable("persist-stale", vec![put(Family::Persists, container_key(cached.container), &persist)]),
    ]
}

fn in_progress_faults(read: &dyn Read) -> Vec<InjectedFault> {
    let directory = status_of(read, "/d").spot.inode.id;
    let detached = Detached { since: AgeMs(1) };
    let load = Load {
        id: LoadId(UNUSED_ID),
        mount: MountId(1),
        key: "d/".to_owned(),
        seen: LogIndex(1),
        since: AgeMs(1),
        removed: 2,
        holes: false,
        reached: None,
    };
    let operation = OperationId(u128::from(UNUSED_ID));
    let outcome = |pending| OperationRecord { inode: None, mount: None, pending, age: AgeMs(1), failure: None };
    let index = change(Family::Operations, operation_age_key(AgeMs(1), operation), Some(Bytes::new()));
    let intent = Intent {
        id: IntentId(UNUSED_ID),
        mount: MountId(UNUSED_ID),
        attempt: Attempt(0),
        operation: None,
        opened: AgeMs(1),
        kind: IntentKind::DeleteFile { key: "k".to_owned(), fingerprint: None, parent: ROOT, name: name("k") },
    };
    let mut counters = counters(read);
    counters.next_inode = InodeId(2);
    vec![
        repairable("detached-attached", vec![put(Family::Detached, inode_key(directory), &detached)]),
        repairable("detached-empty", vec![put(Family::Detached, inode_key(InodeId(UNUSED_ID)), &detached)]),
        repairable("outcome-unindexed", vec![put(Family::Operations, operation_key(operation), &outcome(None))]),
        repairable("outcome-index-stale", vec![index.clone()]),
        repairable(
            "outcome-undecided",
            vec![put(Family::Operations, outcome_key(LogIndex(2), operation), &outcome(Some(IntentId(UNUSED_ID))))],
        ),
        repairable(
            "outcome-undecided",
            vec![put(Family::Operations, operation_key(operation), &outcome(Some(IntentId(UNUSED_ID)))), index],
        ),
        repairable("load-miscounted", vec![put(Family::Loads, inode_key(directory), &load)]),
        repairable("load-of-nothing", vec![put(Family::Loads, inode_key(InodeId(UNUSED_ID)), &load)]),
        repairable(
            "removals-without-load",
            vec![change(Family::Loads, edge_key(directory, &name("gone")), Some(Bytes::new()))],
        ),
        repairable("intent-of-no-mount", vec![put(Family::Intents, intent_key(intent.id), &intent)]),
        repairable("ids-behind", vec![put(Family::State, StateKey::Counters.bytes(), &counters)]),
    ]
}

fn counters(read: &dyn Read) -> Counters {
    let bytes = read
        .get(Family::State, StateKey::Counters.bytes())
        .expect("the store is readable")
        .expect("the namespace is formatted");
    Counters::decode(&bytes).expect("the counters decode")
}

/// Returns the kinds of fault that an audit reports but cannot repair.
fn unrepairable_faults(read: &dyn Read) -> Vec<InjectedFault> {
    let (cached, directory, mounted) =
        (status_of(read, "/d/c").spot, status_of(read, "/d").spot, status_of(read, "/n"));
    let below = Inode {
        id: InodeId(UNUSED_ID),
        container: ContainerId(UNUSED_ID),
        xattrs: BTreeMap::new(),
        ..Inode::clone(&cached.inode)
    };
    let below_place = Parent { parent: cached.inode.id, name: name("x") };
    let owner = Bytes::copy_from_slice(&inode_key(below.id));
    let move_intent = Intent {
        id: IntentId(UNUSED_ID),
        mount: MountId(1),
        attempt: Attempt(0),
        operation: None,
        opened: AgeMs(1),
        kind: IntentKind::MoveTree {
            from: "was/".to_owned(),
            to: "d/".to_owned(),
            inode: directory.inode.id,
            parent: ROOT,
            name: name("was"),
        },
    };
    let worker = WorkerRecord {
        id: WorkerId(UNUSED_ID + 1),
        host: "h".to_owned(),
        rpc_port: 1,
        web_port: 2,
        epoch: SessionEpoch(1),
        identity: 3,
    };
    vec![
        unrepairable(
            "below-file",
            vec![
                put(Family::Edges, edge_key(cached.inode.id, &name("x")), &below),
                put(Family::Inodes, inode_key(below.id), &below_place),
                change(Family::Containers, container_key(below.container), Some(owner)),
            ],
        ),
        unrepairable("key-without-move", edit(read, "/d", |inode| inode.store_key = Some("was/".to_owned()))),
        unrepairable("move-without-key", vec![put(Family::Intents, intent_key(move_intent.id), &move_intent)]),
        unrepairable("root-of-no-mount", vec![change(Family::Mounts, mount_key(mounted.mount.id), None)]),
        unrepairable("misplaced-record", vec![put(Family::Workers, worker_key(WorkerId(UNUSED_ID)), &worker)]),
        unrepairable(
            "unreadable-record",
            vec![change(Family::Edges, cached.edge_key(), Some(Bytes::from_static(&[9, 9])))],
        ),
        unrepairable("root-missing", vec![change(Family::Edges, place_key(InodeId(0), None), None)]),
    ]
}
