//! Restores into both metastores: pending operations are closed, and a master starts on the result.

use crate::server::Master;
use bytes::Bytes;
use master_admin::backup::archive::{Encoder, Header};
use master_admin::backup::format_from_backup;
use master_shared::config::{MasterConfig, Metastore};
use master_shared::storage::open_state;
use meta::{
    Caller, CompleteFile, CreateFile, Entry, Family, Format, Ids, MemoryStore, MountSpec, Namespace, Op, Read as _,
    Remove,
};
use rpc::{ClusterKey, SystemClock, SystemEntropy};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use types::*;

const CLUSTER: ClusterId = ClusterId(0xc1);

fn config(dir: &Path, metastore: Metastore) -> MasterConfig {
    MasterConfig { metastore, ..MasterConfig::for_tests().below(dir) }
}

fn path(text: &str) -> GfsPath {
    GfsPath::parse(text).expect("a path")
}

fn create(name: &str, write_type: WriteType) -> Op {
    Op::CreateFile(CreateFile {
        path: path(name),
        block_bytes: 1 << 20,
        recursive: false,
        mode: Mode::new(0o644),
        write_type: Some(write_type),
    })
}

/// Builds a state with an incomplete file, a file awaiting its persist, and a removal that is still pending in the
/// under store.
fn state(dir: &Path, secrets: BTreeMap<String, Vec<u8>>) -> (MemoryStore, LogIndex) {
    let mut store = MemoryStore::default();
    let mut namespace = Namespace::open(&store).expect("an empty store opens");
    let root = MountSpec { secrets, ..MountSpec::plain(format!("file://{}", dir.join("ufs").display())) };
    let format = Format { cluster: CLUSTER, owner: "u".into(), group: "g".into(), mode: Mode::new(0o755), root };
    let block = ContainerId(30).block(0);
    let complete = CompleteFile {
        path: path("/async"),
        file: None,
        length: 10,
        checksum: None,
        locations: vec![(block.expect("block 0 is valid"), vec![WorkerId(5)])],
        persist_after_ms: Some(0),
        force_persisted: false,
    };
    let ops = [
        Op::Format(format),
        create("/open", WriteType::MustCache),
        create("/async", WriteType::AsyncThrough),
        Op::CompleteFile(complete),
        create("/gone", WriteType::Through),
        Op::Remove(Remove { path: path("/gone"), recursive: false, goosefs_only: false }),
    ];
    for (index, op) in (1..).zip(ops) {
        let entry = Entry {
            wall: UnixMs(1_700_000_000_000),
            age: AgeMs(index),
            who: Caller { user: "u".into(), groups: vec!["g".into()], superuser: true },
            operation: None,
            ids: Ids { inode: InodeId(10 * index), container: ContainerId(10 * index), count: 1 },
            op,
        };
        let (changes, applied) =
            namespace.apply(&store, &[(LogIndex(index), entry)]).expect("the memory store cannot fail");
        assert!(applied[0].outcome.is_ok(), "{:?}", applied[0].outcome);
        store.apply(&changes);
    }
    assert_eq!(
        (namespace.intents().count(), meta::persists(&store, None, 9).expect("the memory store cannot fail").len()),
        (1, 1)
    );
    let applied = namespace.applied();
    (store, applied)
}

fn archive(store: &MemoryStore, index: LogIndex, key: ClusterId) -> Vec<u8> {
    let head = Header {
        index,
        term: Term(3),
        cluster: CLUSTER,
        key,
        incarnation: Incarnation(0),
        feature_level: meta::MAX_FEATURE_LEVEL,
        written: UnixMs(1_700_000_000_000),
        release: "0.1.0".into(),
    };
    let (mut out, mut encoder) = (head.encode().to_vec(), Encoder::default());
    for family in Family::ALL {
        for (key, value) in store.scan(family, &[], &[0xff; 16], 1000).expect("the memory store cannot fail") {
            out.extend(encoder.push(family, &key, &value).unwrap_or_default());
        }
    }
    out.extend(encoder.finish().0);
    out
}

async fn restore(config: &MasterConfig, bytes: &[u8], force: bool) -> Result<crate::Restored, String> {
    let file = config.journal_dir.parent().expect("the journal is inside the test directory").join("backup");
    std::fs::write(&file, bytes).expect("written");
    let (clock, entropy) = (Arc::new(SystemClock), Arc::new(SystemEntropy));
    let name = file.to_str().expect("the path is UTF-8");
    format_from_backup(config, clock, entropy, force, name, |_| ()).await.map_err(|error| error.to_string())
}

async fn start(config: &MasterConfig) -> Result<Master, String> {
    let started = Master::start(config.clone(), Arc::new(SystemClock), Arc::new(SystemEntropy)).await;
    started.map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_closes_pending_operations_and_master_starts() {
    for metastore in [Metastore::Rocks, Metastore::Heap] {
        let dir = tempfile::tempdir().expect("a directory");
        let config = config(dir.path(), metastore);
        std::fs::create_dir_all(&config.root_ufs).expect("a root store");
        let (store, index) = state(dir.path(), BTreeMap::new());
        let restored = restore(&config, &archive(&store, index, ClusterId(1)), false).await.expect("restored");
        assert_eq!((restored.cluster, restored.intents, restored.held), (CLUSTER, 1, 1));
        let first_cell = |title| &restored.sections.iter().find(|it| it.title == title).expect("listed").rows[0][0];
        assert_eq!(first_cell("Pending uploads"), "/async");
        assert_eq!(first_cell("Unfinished store operations"), "delete");
        assert_eq!(first_cell("Files being written"), "/open");
        {
            let state = open_state(&config, &config.metastore_dir, CLUSTER).expect("the restored metastore opens");
            let namespace = Namespace::open(&*state).expect("the restored namespace opens");
            assert_eq!(namespace.check_invariants(&*state).expect("readable"), Vec::<String>::new());
            assert_eq!(namespace.intents().count(), 0);
            let file = meta::by_container(&*state, ContainerId(30)).expect("readable").expect("the file exists");
            let file = file.spot.inode.file().expect("a file").clone();
            assert_eq!((file.persistence, file.length), (PersistenceState::NotPersisted, 10));
            let counters = namespace.counters();
            assert_eq!(counters.incarnation, Incarnation(1));
            assert!(
                counters.applied.0 > index.0 + (1 << 32),
                "the log index must jump, because it numbers worker sessions"
            );
            assert!(meta::skipped_containers(&*state).expect("readable").contains(ContainerId(100)));
        }
        for _ in 0..2 {
            let master = start(&config).await.expect("a master");
            assert!(master.is_ready());
            master.stop(Duration::ZERO).await.expect("stopped");
        }
        let error = restore(&config, &archive(&store, index, ClusterId(1)), false).await.expect_err("not empty");
        assert!(error.contains("not empty"), "{error}");
        restore(&config, &archive(&store, index, ClusterId(1)), true).await.expect("a forced restore succeeds");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn master_does_not_start_after_a_damaged_backup_is_rejected() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = config(dir.path(), Metastore::Rocks);
    std::fs::create_dir_all(&config.root_ufs).expect("a root store");
    let (store, index) = state(dir.path(), BTreeMap::new());
    let complete = archive(&store, index, ClusterId(1));
    let mut damaged = complete.clone();
    damaged[complete.len() - 60] ^= 1;
    for (bytes, expected) in [
        (&complete[..complete.len() - 1], "is truncated: it ends after"),
        (&complete[..40], "is truncated: it ends after"),
        (&damaged[..], "its checksum is wrong"),
        (&b"hello"[..], "not a GooseFS backup"),
    ] {
        let error = restore(&config, bytes, true).await.expect_err("refused");
        assert!(error.contains(expected), "{error}");
        start(&config).await.map(drop).expect_err("a master must not start after a failed restore");
    }
    restore(&config, &complete, true).await.expect("restored");
    restore(&config, &damaged, true).await.expect_err("refused before anything is erased");
    start(&config).await.expect("a master").stop(Duration::ZERO).await.expect("stopped");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restoring_secrets_requires_the_original_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = config(dir.path(), Metastore::Heap);
    std::fs::create_dir_all(&config.root_ufs).expect("a root store");
    let key = ClusterKey::create(&config.key_file).expect("a new key");
    let sealed = key.seal(b"hush", master_ufs::stores::SECRET_CONTEXT.as_bytes());
    let (store, index) = state(dir.path(), BTreeMap::from([("s".to_owned(), sealed)]));
    let error =
        restore(&config, &archive(&store, index, ClusterId(1)), true).await.expect_err("the key does not match");
    assert!(error.contains("sealed with another key") && error.contains("original cluster's key file"), "{error}");
    start(&config).await.map(drop).expect_err("a master must not start after a failed restore");
    restore(&config, &archive(&store, index, key.group_id()), true).await.expect("the key matches");
    let newer = Bytes::from(archive(&store, index, ClusterId(1)));
    let newer = [b"goosefs-backup-9", &newer[16..]].concat();
    assert!(restore(&config, &newer, true).await.expect_err("refused").contains("newer release"));
}
