//! Corrupts a stopped master's directories in several ways, then checks and repairs them.

use crate::server::Master;
use master_admin::fsck::{Altered, Finding, Fsck, cluster_of};
use master_ha::peers::Group;
use master_shared::config::{MasterConfig, Metastore};
use master_shared::storage::open_state;
use meta::{Change, Changes, Family, Op, inject};
use rpc::{SystemClock, SystemEntropy};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use types::{ClusterId, GfsPath, LogIndex, Principal};

pub(crate) fn config(dir: &Path, metastore: Metastore) -> MasterConfig {
    MasterConfig { metastore, ..MasterConfig::for_tests().below(dir) }
}

pub(crate) async fn start_master(config: &MasterConfig) -> Result<Master, String> {
    let started = Master::start(config.clone(), Arc::new(SystemClock), Arc::new(SystemEntropy)).await;
    started.map_err(|error| error.to_string())
}

/// Runs a master that creates the tree for fault injection through its log, and stops it cleanly.
pub(crate) async fn create_tree(dir: &Path, metastore: Metastore) -> MasterConfig {
    let config = config(dir, metastore);
    fs::create_dir_all(&config.root_ufs).expect("a root store");
    fs::create_dir_all(dir.join("n")).expect("another store");
    crate::format(&config, &SystemEntropy, false).expect("formatted");
    let master = start_master(&config).await.expect("a fresh master");
    let mounted = format!("file://{}", dir.join("n").display());
    for op in inject::tree(&mounted) {
        master.handle().submit(&Principal::system(), None, op).await.expect("the operation is accepted");
    }
    master.stop(Duration::ZERO).await.expect("stopped");
    damage(&config, inject::mark_persisted);
    config
}

/// Commits the result of `changes` directly to the metastore, bypassing the state machine.
pub(crate) fn damage(config: &MasterConfig, changes: impl FnOnce(&dyn meta::Read) -> Vec<Change>) {
    let store = open_state(config, &config.metastore_dir, cluster_of(config).expect("formatted")).expect("stopped");
    let mut changes = changes(&*store);
    changes.push(store::invalidate_live_bitmap());
    store.commit(&Changes { changes, applied: store.applied() }).expect("committed");
    store.flush().expect("flushed");
}

/// Returns one fault of each kind for the tree that [`create_tree`] builds.
pub(crate) fn injectable_faults(config: &MasterConfig) -> Vec<inject::InjectedFault> {
    let store = open_state(config, &config.metastore_dir, cluster_of(config).expect("formatted")).expect("stopped");
    inject::all(&*store)
}

pub(crate) fn fsck_findings(config: &MasterConfig) -> Vec<Finding> {
    // A cancelled audit may still hold the metastore's lock.
    let fsck = testkit::eventually(Duration::from_secs(60), || Fsck::open(config));
    let mut findings = Vec::new();
    fsck.check(|finding| findings.push(finding.clone()), |_| ()).expect("readable");
    findings
}

fn kinds(findings: &[Finding]) -> BTreeSet<&'static str> {
    findings.iter().map(|finding| finding.kind).collect()
}

pub(crate) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("the directory is created");
    for entry in fs::read_dir(from).expect("listed") {
        let (entry, to) = (entry.expect("listed"), to.to_owned());
        let to = to.join(entry.file_name());
        match entry.file_type().expect("the file type is readable").is_dir() {
            true => copy(&entry.path(), &to),
            false => drop(fs::copy(entry.path(), to).expect("copied")),
        }
    }
}

/// Copies a master's directories into `dir`. The copy uses the same under stores.
pub(crate) fn copy_master(config: &MasterConfig, dir: &Path) -> MasterConfig {
    copy(&config.journal_dir, &dir.join("journal"));
    copy(&config.metastore_dir, &dir.join("metastore"));
    MasterConfig {
        journal_dir: dir.join("journal"),
        metastore_dir: dir.join("metastore"),
        work_dir: dir.join("work"),
        ..config.clone()
    }
}

/// Injects every fault kind into a real metastore and checks that it is reported. A repairable fault must be repaired
/// and recorded, leave no findings, and allow a master to start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_fault_kind_is_reported_and_repaired_if_repairable() {
    let dir = tempfile::tempdir().expect("a directory");
    let base = create_tree(dir.path(), Metastore::Rocks).await;
    assert_eq!(fsck_findings(&base), []);
    let faults = injectable_faults(&base);
    let mut repaired = BTreeSet::new();
    for (number, fault) in faults.into_iter().enumerate() {
        let config = copy_master(&base, &dir.path().join(format!("twin-{number}")));
        let changes = fault.changes;
        damage(&config, |_| changes);
        let findings = fsck_findings(&config);
        let expected = findings.iter().find(|finding| finding.kind == fault.kind);
        let expected = expected.unwrap_or_else(|| panic!("{} is not among {findings:#?}", fault.kind));
        assert_eq!(expected.is_repairable, fault.is_repairable, "{expected:?}");
        assert!(!expected.what.is_empty() && !expected.advice.is_empty());
        if !fault.is_repairable {
            continue;
        }
        let mut recorded = Vec::new();
        {
            let fsck = Fsck::open(&config).expect("stopped");
            let record = |altered: &Altered| {
                recorded.push(format!("{altered:?}"));
                Ok(())
            };
            assert!(fsck.repair(record, |_| ()).expect("repaired") > 0, "{}", fault.kind);
        }
        assert!(recorded.iter().any(|line| line.contains(fault.kind)), "{}: {recorded:#?}", fault.kind);
        assert_eq!(fsck_findings(&config), [], "{}", fault.kind);
        if repaired.insert(fault.kind) {
            let master = start_master(&config).await.unwrap_or_else(|error| panic!("{}: {error}", fault.kind));
            master.stop(Duration::ZERO).await.expect("stopped");
            assert_eq!(fsck_findings(&config), [], "{} after a start", fault.kind);
        }
    }
    assert!(repaired.len() >= 24, "{repaired:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_bitmap_is_dropped_and_rebuilt() {
    for metastore in [Metastore::Rocks, Metastore::Heap] {
        let dir = tempfile::tempdir().expect("a directory");
        let config = create_tree(dir.path(), metastore).await;
        let master = start_master(&config).await.expect("started");
        let path = GfsPath::parse("/late").expect("a path");
        let mode = types::Mode::new(0o755);
        let op = meta::CreateDirectory { path, recursive: false, allow_exists: false, mode };
        master
            .handle()
            .submit(&Principal::system(), None, Op::CreateDirectory(op))
            .await
            .expect("the directory is created");
        master.stop(Duration::ZERO).await.expect("stopped");
        let store =
            open_state(&config, &config.metastore_dir, cluster_of(&config).expect("formatted")).expect("stopped");
        let is_bitmap_key = |key: &[u8]| key.starts_with(b"live/");
        let state = store.scan(Family::State, &[], &[0xff; 9], 100).expect("readable");
        let chunk = state.iter().find(|(key, _)| is_bitmap_key(key)).expect("the bitmap has a chunk").0.clone();
        for (value, expected) in [
            (None, "is missing from the live-container bitmap"),
            (Some(bytes::Bytes::from_static(&[9, 9, 9])), "cannot be read"),
        ] {
            let change = Change { family: Family::State, key: chunk.clone().into(), value };
            store.commit(&Changes { changes: vec![change], applied: store.applied() }).expect("committed");
            let fsck = Fsck::of_store(&store);
            let mut findings = Vec::new();
            fsck.check(|finding| findings.push(finding.clone()), |_| ()).expect("readable");
            assert_eq!(kinds(&findings), BTreeSet::from(["live-drift"]), "{findings:#?}");
            assert!(findings[0].what.contains(expected), "{findings:#?}");
        }
        let fsck = Fsck::of_store(&store);
        assert_eq!(fsck.repair(|_| Ok(()), |_| ()).expect("repaired"), 1);
        drop((fsck, store));
        start_master(&config).await.expect("started").stop(Duration::ZERO).await.expect("stopped");
        assert_eq!(fsck_findings(&config), []);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fsck_refuses_a_running_master_and_repair_refuses_a_group_member() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = create_tree(dir.path(), Metastore::Rocks).await;
    let master = start_master(&config).await.expect("started");
    let error = Fsck::open(&config).err().expect("refused").to_string();
    assert!(error.contains("another process holds its lock; stop that master"), "{error}");
    master.stop(Duration::ZERO).await.expect("stopped");

    let members = master_ha::peers::Founders::new(&["a:1".to_owned(), "b:1".to_owned()]).expect("two valid members");
    Group::create(&config.journal_dir, journal::MemberId(1), members, 7).expect("written");
    damage(&config, |read| inject::all(read).swap_remove(0).changes);
    assert_eq!(kinds(&fsck_findings(&config)), BTreeSet::from(["place-missing"]));
    let fsck = Fsck::open(&config).expect("a member can be checked");
    let error = fsck.repair(|_| Ok(()), |_| ()).expect_err("refused").to_string();
    assert!(error.contains("one of several masters") && error.contains("doctor metadata --repair"), "{error}");
    drop(fsck);
    assert_eq!(kinds(&fsck_findings(&config)), BTreeSet::from(["place-missing"]), "nothing was changed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn journal_that_does_not_match_the_metastore_is_reported() {
    let dir = tempfile::tempdir().expect("a directory");
    let base = create_tree(dir.path(), Metastore::Rocks).await;
    let mut number = 0;
    let mut fresh = |base: &MasterConfig| {
        number += 1;
        copy_master(base, &dir.path().join(format!("twin-{number}")))
    };
    let options = journal::SegmentOptions { segment_bytes: 1 << 20 };
    let format = |config: &MasterConfig, cluster| {
        journal::SegmentLog::format(&journal::disk::RealDisk, &config.journal_dir, cluster, options, true)
            .expect("empty");
    };

    let config = fresh(&base);
    format(&config, cluster_of(&config).expect("formatted"));
    assert_eq!(kinds(&fsck_findings(&config)), BTreeSet::from(["journal-behind"]));

    let config = fresh(&base);
    format(&config, ClusterId(99));
    assert_eq!(kinds(&fsck_findings(&config)), BTreeSet::from(["journal-behind", "journal-foreign"]));

    let config = fresh(&base);
    let start = journal::ResetPoint {
        after: LogIndex(1_000),
        after_term: types::Term(9),
        hard_state: journal::HardState::default(),
        generation: 9,
    };
    let cluster = cluster_of(&config).expect("formatted");
    journal::SegmentLog::reset(&journal::disk::RealDisk, &config.journal_dir, cluster, options, start)
        .expect("the log is reset");
    assert_eq!(kinds(&fsck_findings(&config)), BTreeSet::from(["journal-gap"]));

    let config = fresh(&base);
    let segment: PathBuf = config.journal_dir.join("segment-0000000000000001.log");
    let file = fs::File::options().read(true).write(true).open(&segment).expect("the segment exists");
    let mut byte = [0];
    file.read_exact_at(&mut byte, 1024 + 40).expect("read");
    file.write_all_at(&[byte[0] ^ 1], 1024 + 40).expect("written");
    let findings = fsck_findings(&config);
    assert_eq!(kinds(&findings), BTreeSet::from(["journal-unreadable"]), "{findings:#?}");
    assert!(findings[0].what.contains("the batch at byte 1024"), "{findings:#?}");
    let error = Fsck::open(&config).expect("stopped").repair(|_| Ok(()), |_| ()).expect_err("refused").to_string();
    assert!(error.contains("allocated ids are unknown"), "{error}");
}

/// Entries that are not yet applied have already allocated ids, so a repair must allocate different ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repair_does_not_reuse_ids_of_unapplied_entries() {
    let dir = tempfile::tempdir().expect("a directory");
    let base = create_tree(dir.path(), Metastore::Rocks).await;
    let earlier = copy_master(&base, &dir.path().join("earlier"));
    let master = start_master(&base).await.expect("started");
    for name in 0..20 {
        let path = GfsPath::parse(&format!("/late-{name}")).expect("a path");
        let mode = types::Mode::new(0o755);
        let op = meta::CreateDirectory { path, recursive: false, allow_exists: false, mode };
        master
            .handle()
            .submit(&Principal::system(), None, Op::CreateDirectory(op))
            .await
            .expect("the directory is created");
    }
    master.stop(Duration::ZERO).await.expect("stopped");
    // Combine the earlier metastore, as a crash would leave it, with the complete log.
    fs::remove_dir_all(&earlier.journal_dir).expect("removed");
    copy(&base.journal_dir, &earlier.journal_dir);
    damage(&earlier, |read| {
        inject::all(read).into_iter().find(|fault| fault.kind == "orphans").expect("the fault kind exists").changes
    });
    let fsck = Fsck::open(&earlier).expect("stopped");
    assert!(fsck.repair(|_| Ok(()), |_| ()).expect("repaired") > 0);
    drop(fsck);
    start_master(&earlier).await.expect("the master replays its log").stop(Duration::ZERO).await.expect("stopped");
    assert_eq!(fsck_findings(&earlier), []);
}
