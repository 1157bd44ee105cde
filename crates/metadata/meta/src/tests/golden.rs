//! Golden bytes of every record and journal entry. Changing them requires a new format version.

mod acls;
mod credentials;
mod jobs;
mod native;
mod rights;
mod sessions;

use super::world::{path, spec};
use crate::*;
use expect_test::expect_file;
use std::collections::BTreeMap;
use std::fmt::Write;
use types::{
    AgeMs, Attempt, BlockId, CachePolicy, CacheShare, ClusterId, ContainerId, FileId, Fingerprint, Incarnation,
    InodeId, IntentId, LoadId, LogIndex, Mode, MountId, Name, OperationId, PersistenceState, ReadPolicy, SessionEpoch,
    UnixMs, WorkerId, WriteType,
};

fn name() -> Name {
    Name::new("name").expect("a valid name")
}
fn some_etag() -> Option<Fingerprint> {
    Some(Fingerprint::Etag("9b2c".into()))
}
fn block() -> BlockId {
    ContainerId(5).block(2).expect("the block index is in range")
}
fn file_id() -> FileId {
    ContainerId(5).file()
}
fn share() -> CacheShare {
    CacheShare { guaranteed_percent: 20, most_percent: 50, policy: Some(CachePolicy::Epoch) }
}
fn ufs_entry() -> UfsEntry {
    UfsEntry {
        name: name(),
        directory: false,
        length: 300,
        modified: Some(UnixMs(-1)),
        fingerprint: some_etag(),
        owner: Some("o".into()),
        group: None,
        mode: Some(Mode::new(0o640)),
    }
}

/// Returns one operation of each variant, in variant order. The variant's position is the first byte of its encoding.
fn ops() -> Vec<(&'static str, Op)> {
    let (container, attempt, directory) = (ContainerId(5), Attempt(3), InodeId(9));
    let (load, intent) = (LoadId(8), IntentId(7));
    let full = MountSpec {
        shared: true,
        properties: BTreeMap::from([("k".into(), "v".into())]),
        secrets: BTreeMap::from([("s".into(), vec![1, 2])]),
        write_policy: Some(WriteType::AsyncThrough),
        read_policy: Some(ReadPolicy::CacheConsistent),
        ..spec("s3://b")
    };
    let ops = vec![
        Op::Format(Format {
            cluster: ClusterId(1),
            owner: "root".into(),
            group: "wheel".into(),
            mode: Mode::new(0o755),
            root: spec("file:///u"),
        }),
        Op::CreateFile(CreateFile {
            path: path("/a/b"),
            block_bytes: 67_108_864,
            recursive: true,
            mode: Mode::new(0o644),
            write_type: Some(WriteType::Through),
        }),
        Op::CompleteFile(CompleteFile {
            path: path("/a"),
            file: Some(file_id()),
            length: 1_000,
            checksum: Some(Checksum { kind: 2, value: 0xDEAD_BEEF }),
            locations: vec![(block(), vec![WorkerId(4)])],
            persist_after_ms: Some(5),
            force_persisted: true,
        }),
        Op::CreateDirectory(CreateDirectory {
            path: path("/a"),
            recursive: true,
            allow_exists: true,
            mode: Mode::new(0o755),
        }),
        Op::Rename(Rename { path: path("/a"), to: path("/b") }),
        Op::Remove(Remove { path: path("/a"), recursive: true, goosefs_only: false }),
        Op::SetAttribute(SetAttribute {
            path: path("/a"),
            mode: Some(Mode::new(0o1777)),
            owner: Some("o".into()),
            group: None,
            recursive: true,
        }),
        Op::CommitLocation(CommitLocation {
            path: path("/a"),
            file: None,
            locations: vec![(block(), vec![WorkerId(4), WorkerId(300)])],
        }),
        Op::CloseStream(CloseStream { container, fingerprint: some_etag(), length: 7 }),
        Op::SchedulePersist(SchedulePersist { path: path("/a"), after_ms: 1_000 }),
        Op::GrantPersist(GrantPersist { container, attempt }),
        Op::FinishPersist(FinishPersist {
            container,
            attempt,
            fingerprint: Some(Fingerprint::Version("v".into())),
            length: 7,
        }),
        Op::FailPersist(FailPersist { container, attempt, retry_after_ms: 200, error: "no".into() }),
        Op::ExpireIncomplete(ExpireIncomplete { container }),
        Op::BeginAttempt(BeginAttempt { intent, attempt }),
        Op::CloseIntent(CloseIntent { intent, attempt, end: IntentEnd::Done { fingerprint: some_etag() } }),
        Op::Collect(Collect { directory, limit: 500 }),
        Op::OpenLoad(OpenLoad { directory, seen: LogIndex(6) }),
        Op::LoadPage(LoadPage { directory, load, items: vec![ufs_entry()], last: true }),
        Op::AbortLoad(AbortLoad { directory, load }),
        Op::LoadPath(LoadPath {
            path: path("/name"),
            mount: MountId(1),
            key: "name".into(),
            chain: vec![ufs_entry()],
            seen: LogIndex(6),
        }),
        Op::Sync(Sync { inode: directory, key: "name".into(), found: Some(ufs_entry()), seen: LogIndex(6) }),
        Op::CreateMount(CreateMount { name: name(), spec: full }),
        Op::UpdateMount(UpdateMount {
            name: name(),
            read_only: Some(true),
            shared: None,
            properties: Some(BTreeMap::new()),
            secrets: None,
            write_policy: Some(None),
            read_policy: Some(Some(ReadPolicy::NoCache)),
        }),
        Op::DeleteMount(DeleteMount { name: name() }),
        Op::RegisterWorker(RegisterWorker {
            worker: Some(WorkerId(4)),
            new_id: WorkerId(5),
            identity: 1 << 100,
            host: "h".into(),
            rpc_port: 9203,
            web_port: 9204,
            session_lost: true,
        }),
        Op::ForgetOperations(ForgetOperations { before: AgeMs(900), limit: 10 }),
        Op::RaiseRules(RaiseRules { version: 1 }),
        Op::SetXattr(SetXattr { path: path("/a"), name: "n".into(), value: Some(vec![1]) }),
        Op::MarkLost(MarkLost { container }),
        Op::BeginPersist(BeginPersist { container, attempt }),
        Op::AnnounceStream(AnnounceStream { container }),
        Op::BeginIncarnation(BeginIncarnation { after: Incarnation(1) }),
        Op::HoldPersist(HoldPersist { container }),
        Op::Repair(Repair { fault: faults().swap_remove(0) }),
        Op::NoteUse(NoteUse { begins: true, containers: vec![container, ContainerId(300)] }),
        Op::Expire(Expire { unused_ms: 1_000, inodes: vec![directory, InodeId(300)] }),
        Op::Batch(Batch {
            items: vec![
                BatchItem {
                    number: 0,
                    op: BatchOp::CreateFile(CreateFile {
                        path: path("/a/b"),
                        block_bytes: 67_108_864,
                        recursive: false,
                        mode: Mode::new(0o644),
                        write_type: None,
                    }),
                },
                BatchItem {
                    number: 1,
                    op: BatchOp::CompleteFile(CompleteFile {
                        path: path("/a/b"),
                        file: None,
                        length: 0,
                        checksum: None,
                        locations: Vec::new(),
                        persist_after_ms: None,
                        force_persisted: false,
                    }),
                },
                BatchItem {
                    number: 2,
                    op: BatchOp::CreateDirectory(CreateDirectory {
                        path: path("/a/c"),
                        recursive: true,
                        allow_exists: false,
                        mode: Mode::new(0o755),
                    }),
                },
                BatchItem {
                    number: 300,
                    op: BatchOp::Remove(Remove { path: path("/a/b"), recursive: false, goosefs_only: true }),
                },
            ],
        }),
        Op::RestrictCache(RestrictCache { paths: vec![path("/n/a")] }),
        Op::ShareCache(ShareCache { name: name(), share: Some(share()) }),
        Op::Pin(Pin { path: path("/n/a"), pinned: true }),
        Op::UpdateRootMount(UpdateRootMount {
            properties: [("k".into(), "v".into())].into(),
            secrets: [("s".into(), vec![1])].into(),
        }),
        advance(TreeStep::Stop, Some(TreeFailure::refused("w".into()))),
        Op::RemoveListed(Remove { path: path("/a"), recursive: true, goosefs_only: false }),
        Op::Native(NativeOp::CreateStaging),
        Op::AccessKey(crate::AccessKeyOp::Create { id: "i".into(), user: "u".into(), secret: vec![1] }),
        Op::Job(Box::new(JobOp::Cancel(JobId(1)))),
        Op::ActiveSync(ActiveSyncOp::Start { path: path("/a"), prefetch: true }),
        Op::Ttl(TtlOp::Remove { container: ContainerId(5) }),
        Op::RecordUsage(RecordUsage { sequence: 3, minutes: vec![(UnixMs(8), UsageBucket::default())] }),
        Op::Freshness(crate::FreshnessOp::ResumeRules),
        Op::Session(SessionId(1), SessionOp::Close),
        Op::ForgetWorker(ForgetWorker { worker: WorkerId(7), epoch: SessionEpoch(12) }),
        Op::Worker(crate::WorkerOp::Change(WorkerId(7), crate::OrderChange::Drain { hand_over: true })),
        Op::Credential(CredentialOp::RevokeToken(TokenId(7))),
        Op::CreatePrivateMount(CreateMount { name: name(), spec: MountSpec::plain("s3://b") }),
        Op::SetLimits(SetLimits { scope: LimitScope::User("u".into()), changes: vec![(Limit::Jobs, Some(7))] }),
        Op::User(UserOp::Disable("u".into())),
        Op::RecordCapabilities(crate::RecordCapabilities { mount: MountId(1), capabilities: capabilities() }),
        Op::Table(Box::new(crate::TableOp::Detach("d".into()))),
        Op::CreateOfficialFile(CreateFile {
            path: path("/a/b"),
            block_bytes: 67_108_864,
            recursive: true,
            mode: Mode::new(0o644),
            write_type: Some(WriteType::Through),
        }),
        Op::BeginLeadership(BeginLeadership { id: 7 }),
    ];
    ops.into_iter().map(|op| (op_name(&op), op)).collect()
}

/// Returns one fault of each variant, in variant order.
fn faults() -> Vec<Fault> {
    let (inode, directory, container, intent) = (InodeId(9), InodeId(9), ContainerId(5), IntentId(7));
    let (operation, age) = (OperationId(2), AgeMs(900));
    let place = || Place { parent: InodeId(1), name: Some(name()) };
    vec![
        Fault::Unreadable { family: Family::Incomplete, key: vec![1, 2], why: "w".into() },
        Fault::RootMissing,
        Fault::PlaceMissing { inode, place: place() },
        Fault::PlaceWrong { inode, place: Place { parent: InodeId(0), name: None } },
        Fault::TwoEdges { inode, place: place() },
        Fault::PlaceWithoutEdge { inode },
        Fault::ContainerMissing { container, place: place() },
        Fault::ContainerShared { container, place: place(), only_cached: true },
        Fault::ContainerWithoutInode { container },
        Fault::Miscounted { directory, says: 3, counted: 4, removed_at: LogIndex(6) },
        Fault::Orphans { directory },
        Fault::BelowFile { file: inode },
        Fault::Loop { directory },
        Fault::IncompleteMissing { place: place() },
        Fault::IncompleteStale { opened: age, container },
        Fault::PersistMissing { place: place() },
        Fault::PersistStale { container },
        Fault::DetachedAttached { directory },
        Fault::DetachedEmpty { directory },
        Fault::OutcomeUnindexed { operation },
        Fault::IndexStale { age, operation },
        Fault::OutcomeUndecided { operation },
        Fault::LoadMiscounted { directory },
        Fault::LoadOfNothing { directory },
        Fault::RemovalsWithoutLoad { directory },
        Fault::KeyWithoutMove { place: place() },
        Fault::MoveWithoutKey { intent },
        Fault::NotMarked { place: place() },
        Fault::MountWithoutDirectory { mount: MountId(1), is_free: true },
        Fault::RootOfNoMount { place: place() },
        Fault::IntentOfNoMount { intent },
        Fault::Misplaced { family: Family::Mounts, key: vec![1] },
        Fault::IdsBehind { inode, container },
    ]
}

/// Returns the name of an operation. A new variant must also be added to [`ops`].
fn op_name(op: &Op) -> &'static str {
    match op {
        Op::Format(_) => "Format",
        Op::CreateFile(_) => "CreateFile",
        Op::CompleteFile(_) => "CompleteFile",
        Op::CreateDirectory(_) => "CreateDirectory",
        Op::Rename(_) => "Rename",
        Op::Remove(_) => "Remove",
        Op::SetAttribute(_) => "SetAttribute",
        Op::CommitLocation(_) => "CommitLocation",
        Op::CloseStream(_) => "CloseStream",
        Op::SchedulePersist(_) => "SchedulePersist",
        Op::GrantPersist(_) => "GrantPersist",
        Op::FinishPersist(_) => "FinishPersist",
        Op::FailPersist(_) => "FailPersist",
        Op::ExpireIncomplete(_) => "ExpireIncomplete",
        Op::BeginAttempt(_) => "BeginAttempt",
        Op::CloseIntent(_) => "CloseIntent",
        Op::Collect(_) => "Collect",
        Op::OpenLoad(_) => "OpenLoad",
        Op::LoadPage(_) => "LoadPage",
        Op::AbortLoad(_) => "AbortLoad",
        Op::LoadPath(_) => "LoadPath",
        Op::Sync(_) => "Sync",
        Op::CreateMount(_) => "CreateMount",
        Op::UpdateMount(_) => "UpdateMount",
        Op::UpdateRootMount(_) => "UpdateRootMount",
        Op::DeleteMount(_) => "DeleteMount",
        Op::RegisterWorker(_) => "RegisterWorker",
        Op::ForgetOperations(_) => "ForgetOperations",
        Op::RaiseRules(_) => "RaiseRules",
        Op::SetXattr(_) => "SetXattr",
        Op::MarkLost(_) => "MarkLost",
        Op::BeginPersist(_) => "BeginPersist",
        Op::AnnounceStream(_) => "AnnounceStream",
        Op::BeginIncarnation(_) => "BeginIncarnation",
        Op::HoldPersist(_) => "HoldPersist",
        Op::Repair(_) => "Repair",
        Op::NoteUse(_) => "NoteUse",
        Op::Expire(_) => "Expire",
        Op::RestrictCache(_) => "RestrictCache",
        Op::SetLimits(_) => "SetLimits",
        Op::ShareCache(_) => "ShareCache",
        Op::Pin(_) => "Pin",
        Op::AccessKey(_) => "AccessKey",
        Op::ActiveSync(_) => "ActiveSync",
        Op::Ttl(_) => "Ttl",
        Op::RecordUsage(_) => "RecordUsage",
        Op::Freshness(_) => "Freshness",
        Op::Session(..) => "Session",
        Op::ForgetWorker(_) => "ForgetWorker",
        Op::Worker(_) => "Worker",
        Op::User(_) => "User",
        Op::RecordCapabilities(_) => "RecordCapabilities",
        Op::CreateOfficialFile(_) => "CreateOfficialFile",
        Op::Table(_) => "Table",
        Op::BeginLeadership(_) => "BeginLeadership",
        Op::Credential(_) => "Credential",
        Op::CreatePrivateMount(_) => "CreatePrivateMount",
        Op::Job(_) => "Job",
        Op::AdvanceTree(_) => "AdvanceTree",
        Op::RemoveListed(_) => "RemoveListed",
        Op::Native(_) => "Native",
        Op::Batch(_) => "Batch",
    }
}

fn capabilities() -> crate::StoreCapabilities {
    let quirks = types::Quirks::NONE.with(types::Quirk::UnquotedEtags).with(types::Quirk::RealDirectories);
    crate::StoreCapabilities { has_modes: false, is_remote: true, quirks, revision: 2 }
}

fn advance(step: TreeStep, failure: Option<TreeFailure>) -> Op {
    Op::AdvanceTree(AdvanceTree { intent: IntentId(7), attempt: Attempt(3), step, failure })
}

fn entry(op: Op) -> Entry {
    Entry {
        wall: UnixMs(1_700_000_000_000),
        age: AgeMs(900),
        who: Caller { user: "u".into(), groups: vec!["g".into()], superuser: false },
        operation: Some(OperationId(2)),
        ids: Ids { inode: InodeId(10), container: ContainerId(11), count: 2 },
        op,
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("writing to a string cannot fail");
        text
    })
}

#[track_caller]
fn line<R: Record + PartialEq + std::fmt::Debug>(name: &str, record: &R) -> String {
    let bytes = record.encode();
    assert_eq!(&R::decode(&bytes).expect("an encoded record decodes"), record);
    format!("{name} {}\n", hex(&bytes))
}

#[test]
fn entries_are_pinned() {
    let ops = ops();
    let numbers: Vec<u8> =
        ops.iter().map(|(_, op)| postcard::to_allocvec(op).expect("the value is serializable")[0]).collect();
    assert_eq!(numbers, (0..).take(ops.len()).collect::<Vec<u8>>(), "every variant is listed once, in order");
    let mut text: String = ops.into_iter().map(|(name, op)| line(name, &entry(op))).collect();
    let close = |end| entry(Op::CloseIntent(CloseIntent { intent: IntentId(7), attempt: Attempt(3), end }));
    text += &line("CloseIntent-Refused", &close(IntentEnd::Refused { why: "w".into() }));
    text += &line("CloseIntent-Copied", &close(IntentEnd::Copied { fingerprint: some_etag() }));
    let renewed =
        Renewed { key: "k/l".into(), was: Fingerprint::Etag("9b2c".into()), is: Fingerprint::Etag("9b2d".into()) };
    text += &line("CloseIntent-CopiedTree", &close(IntentEnd::CopiedTree { renewed: vec![renewed] }));
    text += &line("CloseIntent-DoneForNow", &close(IntentEnd::DoneForNow));
    for (number, fault) in (0..).zip(faults()) {
        assert_eq!(
            postcard::to_allocvec(&fault).expect("the value is serializable")[0],
            number,
            "every variant is listed once, in order"
        );
        text += &line(&format!("Repair-{}", fault.kind()), &entry(Op::Repair(Repair { fault })));
    }
    let anonymous = Entry { operation: None, ..entry(Op::RaiseRules(RaiseRules { version: 1 })) };
    text += &line("no-operation", &anonymous);
    expect_file!["../../golden/entries.txt"].assert_eq(&text);
}

#[test]
fn sync_and_ttl_formats_are_pinned() {
    let (path, mount, owner) = (path("/a"), MountId(3), Caller::system());
    let observations = vec![Observation { path: path.clone(), found: None, seen: LogIndex(6) }];
    let mut text = line("Stop", &entry(Op::ActiveSync(ActiveSyncOp::Stop { path: path.clone() })));
    text += &line("Apply", &entry(Op::ActiveSync(ActiveSyncOp::Apply { mount, observations })));
    text += &line("Forget", &entry(Op::Ttl(TtlOp::Forget { inodes: vec![InodeId(9)] })));
    for action in [TtlAction::Free, TtlAction::DeleteOnlyGoosefs, TtlAction::Delete] {
        let ttl = Ttl { lifetime_ms: 7, action };
        text += &line(&format!("Set-{action:?}"), &entry(Op::Ttl(TtlOp::Set { path: path.clone(), ttl: Some(ttl) })));
        text += &line(&format!("TtlRule-{action:?}"), &TtlRule { ttl, owner: owner.clone() });
    }
    text +=
        &line("SyncPoints", &SyncPoints(vec![SyncPoint { path, mount, prefetch: true, owner, created: UnixMs(8) }]));
    expect_file!["../../golden/freshness.txt"].assert_eq(&text);
    assert_eq!(
        postcard::to_allocvec(&DeleteScope::NotModifiedAfter(UnixMs(8))).expect("the value is serializable"),
        [4, 16]
    );
}

#[test]
fn records_are_pinned() {
    let file = File {
        complete: true,
        length: 10,
        block_bytes: 4,
        write_type: WriteType::CacheThrough,
        persistence: PersistenceState::Persisted,
        fingerprint: Some(Fingerprint::Stamp { mtime_ns: -1, length: 10 }),
        closed: Some((some_etag(), 10)),
        checksum: Some(Checksum { kind: 2, value: 0xDEAD_BEEF }),
        locations: vec![(1, vec![WorkerId(4)])],
        opened: AgeMs(900),
    };
    let directory = Directory {
        children: 2,
        loaded: true,
        persisted: true,
        removed_at: LogIndex(6),
        mount: Some(MountId(1)),
        flat: false,
    };
    let inode = Inode {
        id: InodeId(9),
        container: ContainerId(5),
        owner: "o".into(),
        group: "g".into(),
        mode: Mode::new(0o644),
        created: UnixMs(1),
        modified: UnixMs(2),
        changed: LogIndex(3),
        extension: None,
        store_key: None,
        xattrs: BTreeMap::from([("x".into(), vec![1])]),
        node: Node::File(file),
    };
    let moved = Inode {
        store_key: Some("old/".into()),
        node: Node::Directory(directory.clone()),
        xattrs: BTreeMap::new(),
        ..inode.clone()
    };
    let intent = |kind| Intent {
        id: IntentId(7),
        mount: MountId(1),
        attempt: Attempt(3),
        operation: Some(OperationId(2)),
        opened: AgeMs(900),
        kind,
    };
    let (key, parent) = ("k".to_owned(), InodeId(1));
    let kinds = [
        IntentKind::DeleteFile { key: key.clone(), fingerprint: some_etag(), parent, name: name() },
        IntentKind::DeleteTree { key: "k/".into(), parent, name: name() },
        IntentKind::RenameFile {
            from: key.clone(),
            to: "t".into(),
            fingerprint: None,
            inode: InodeId(9),
            to_parent: parent,
            to_name: name(),
        },
        IntentKind::MoveTree { from: "k/".into(), to: "t/".into(), inode: InodeId(9), parent, name: name() },
        IntentKind::MakeDirectory { key: "k/".into(), inode: InodeId(9) },
        IntentKind::DeleteAgain { key: "k/".into(), parent, name: name() },
    ];
    let mount = Mount {
        id: MountId(1),
        path: path("/n"),
        uri: "s3://b".into(),
        read_only: true,
        shared: false,
        properties: BTreeMap::from([("k".into(), "v".into())]),
        secrets: BTreeMap::from([("s".into(), vec![1, 2])]),
        write_policy: Some(WriteType::None),
        read_policy: Some(ReadPolicy::Cache),
        created: UnixMs(1),
        cached: Vec::new(),
        share: None,
        freshness: types::FreshnessPolicy::Unset,
        capabilities: None,
    };
    let mount_with_cache_rules = Mount { cached: vec![path("/n/a")], share: Some(share()), ..mount.clone() };
    let load = Load {
        id: LoadId(8),
        mount: MountId(1),
        key: "k/".into(),
        seen: LogIndex(6),
        since: AgeMs(900),
        removed: 1,
        holes: true,
        reached: None,
    };
    let reached = Some(LoadCursor { name: name(), directory: true, at: AgeMs(900) });
    let load_with_cursor = Load { reached, ..load.clone() };
    let persist = Persist {
        inode: InodeId(9),
        mount: MountId(1),
        key,
        attempt: Attempt(3),
        due: AgeMs(900),
        granted: true,
        uncertain: false,
        failures: 2,
        last_error: "no".into(),
    };
    let worker = WorkerRecord {
        id: WorkerId(4),
        host: "h".into(),
        rpc_port: 9203,
        web_port: 9204,
        epoch: SessionEpoch(12),
        identity: 1 << 100,
    };
    let counters = Counters {
        cluster: Some(ClusterId(1)),
        incarnation: Incarnation(2),
        rules: 1,
        applied: LogIndex(300),
        wall: UnixMs(1),
        age: AgeMs(900),
        next_inode: InodeId(10),
        next_container: ContainerId(11),
        inode_offset: 0,
    };
    let operation = OperationRecord {
        inode: Some(InodeId(9)),
        mount: None,
        pending: Some(IntentId(7)),
        age: AgeMs(900),
        failure: None,
    };
    let flat = Inode { node: Node::Directory(Directory { flat: true, ..directory }), ..moved.clone() };
    let mut text = line("inode-file", &inode) + &line("inode-directory", &moved) + &line("inode-flat-directory", &flat);
    text += &line("parent", &Parent { parent, name: name() });
    text += &line("operation", &operation);
    text += &line("mount", &mount);
    text += &line("mount-ruled", &mount_with_cache_rules);
    for (kind, number) in kinds.into_iter().zip(0..) {
        text += &line(&format!("intent-{number}"), &intent(kind));
    }
    text += &line("detached", &Detached { since: AgeMs(900) });
    text += &line("load", &load);
    text += &line("load-on", &load_with_cursor);
    text += &line("persist", &persist);
    text += &line("worker", &worker);
    let drain = Some(crate::Drain { hand_over: true, is_unlisted: false });
    let shutdown = Some(crate::Shutdown::Stopped);
    let orders = crate::Orders { drain, shutdown, forbid_write: true, virtual_nodes: Some(300) };
    text += &line("worker-orders", &crate::WorkerOrders([(WorkerId(4), orders)].into()));
    text += &line("counters", &counters);
    let skipped = SkippedContainers { ranges: vec![(ContainerId(11), ContainerId(11 + (1 << 32)))] };
    text += &line("left-out", &skipped);
    text += &line("pins", &Pins { inodes: [InodeId(9), InodeId(300)].into() });
    let period = |number| TrackingPeriod { number, began: AgeMs(900), at: LogIndex(300) };
    text += &line("uses", &TrackingPeriods { times: vec![period(3), period(4)] });
    text += &line("used", &AccessBitmap { words: vec![1 << 63, 2] });
    text += &line("mount-capabilities", &Mount { capabilities: Some(capabilities()), ..mount.clone() });
    text += &line("mount-freshness", &Mount { freshness: types::FreshnessPolicy::WithinMs(300), ..mount });
    text += &line("counters-restored", &Counters { inode_offset: 1 << 40, ..counters });
    let mut listed = flat;
    listed.extend(|extension| {
        (extension.dropped_name, extension.emptied, extension.follows_store) = (Some(LogIndex(300)), true, true)
    });
    text += &line("inode-freshness", &listed);
    expect_file!["../../golden/records.txt"].assert_eq(&text);
}

#[test]
fn freshness_entries_are_pinned() {
    use types::FreshnessPolicy::{Never, Strict, Unset, WithinMs};
    let policies = [Unset, Strict, WithinMs(300), Never].map(|policy| FreshnessOp::SetPolicy { name: name(), policy });
    let directories = vec![NewNames { directory: path("/a"), items: vec![ufs_entry()], completes: true }];
    let load = FreshnessOp::LoadRange(LoadRange { mount: MountId(1), seen: LogIndex(300), directories });
    let ops = policies.into_iter().chain([load, FreshnessOp::SuspendRules, FreshnessOp::ResumeRules]);
    let text: String = ops.map(|op| line("entry", &entry(Op::Freshness(op)))).collect();
    expect_file!["../../golden/level-13.txt"].assert_eq(&text);
}

fn recorded_copy() -> RecordedCopy {
    let version =
        RecordedVersion { length: 300, mtime_ns: Some(5), fingerprint: some_etag(), version_id: Some("v".into()) };
    RecordedCopy { version, adopted: true }
}

fn recorded_objects() -> Vec<RecordedObject> {
    let object = |role| RecordedObject {
        key: "k/l".into(),
        role,
        version: recorded_copy().version,
        copy: Some(recorded_copy()),
    };
    [ObjectRole::Data, ObjectRole::CommitMarker, ObjectRole::Unlisted, ObjectRole::Temporary].map(object).into()
}

#[test]
fn entries_and_records_of_tree_operations_are_pinned() {
    let steps = [
        TreeStep::Listed { objects: recorded_objects(), next: AfterListing::More },
        TreeStep::Listed { objects: Vec::new(), next: AfterListing::Complete },
        TreeStep::Listed { objects: Vec::new(), next: AfterListing::NativeRename },
        TreeStep::Renamed,
        TreeStep::Copied { copies: vec![(2, recorded_copy())] },
        TreeStep::Deleted { kept: vec![2] },
        TreeStep::Continue,
    ];
    let mut text = steps.map(|step| line("step", &entry(advance(step, None)))).concat();
    let op = BatchOp::RemoveListed(Remove { path: path("/a"), recursive: true, goosefs_only: false });
    text += &line("batch", &entry(Op::Batch(Batch { items: vec![BatchItem { number: 1, op }] })));
    let intent = |kind| Intent {
        id: IntentId(7),
        mount: MountId(1),
        attempt: Attempt(3),
        operation: None,
        opened: AgeMs(900),
        kind,
    };
    let place = || TreePlace { path: path("/k"), key: "k/".into(), parent: InodeId(1), name: name() };
    for (kind, phase) in [
        (TreeKind::Delete(DeleteScope::Empty), TreePhase::Listing { after: Some("k/l".into()) }),
        (TreeKind::Rename(place()), TreePhase::Renaming),
        (TreeKind::Rename(place()), TreePhase::Copying { page: 1 }),
        (TreeKind::Rename(place()), TreePhase::Renewing { page: 1 }),
        (TreeKind::Delete(DeleteScope::Listed), TreePhase::Deleting { page: 1 }),
        (TreeKind::Rename(place()), TreePhase::RollingBack { page: 1 }),
        (TreeKind::Delete(DeleteScope::All), TreePhase::Pruning { page: 2, lowest: 1 }),
    ] {
        let tree = TreeOperation {
            user: "u".into(),
            inode: InodeId(9),
            source: place(),
            kind,
            phase,
            data_pages: 2,
            marker_pages: 1,
            objects: 300,
            objects_done: 4,
            kept_count: 5,
            kept_keys: vec!["k/l".into()],
            failure: None,
        };
        text += &line("intent-tree", &intent(IntentKind::Tree(Box::new(tree))));
    }
    let change =
        SetAttribute { path: path("/k"), mode: Some(Mode::new(0o640)), owner: None, group: None, recursive: true };
    text +=
        &line("intent-attributes", &intent(IntentKind::SetAttributes { key: "k".into(), inode: InodeId(9), change }));
    for cause in [FailureCause::Refused, FailureCause::TargetExists, FailureCause::Interrupted] {
        let failure = Some(TreeFailure { cause, message: "w".into() });
        text += &line(
            "operation-failed",
            &OperationRecord { inode: None, mount: None, pending: None, age: AgeMs(900), failure },
        );
    }
    text += &line("manifest-page", &ManifestPage { after: Some("k/a".into()), objects: recorded_objects() });
    let report = Leftover { mount: MountId(1), key: "k/".into(), reason: "w".into(), at: AgeMs(900) };
    text += &line("leftovers", &Leftovers { reports: vec![report] });
    expect_file!["../../golden/trees.txt"].assert_eq(&text);
}

#[test]
fn unknown_version_and_corrupt_record_errors_name_the_record() {
    let refuse = |bytes: &[u8]| Parent::decode(bytes).expect_err("the record is invalid").what;
    assert!(refuse(&[2, 0]).contains("version 2"), "{}", refuse(&[2, 0]));
    assert!(refuse(&[]).contains("parent record: it is empty"));
    assert!(refuse(&[1, 7]).contains("parent record"));
}
