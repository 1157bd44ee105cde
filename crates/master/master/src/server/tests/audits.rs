//! Online audits of records that were corrupted while the master was stopped.

use crate::server::Master;
use crate::server::tests::fsck::{copy_master, create_tree, damage, fsck_findings, start_master};
use master_admin::audits::Audits;
use master_shared::config::{GroupConfig, MasterConfig, Metastore};
use meta::{CreateDirectory, LEVEL_REPAIRS, Op};
use proto::admin::AuditFinding;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use types::{GfsPath, Mode, Principal};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Fault kinds that a leader fixes as soon as it is elected, before an audit can be requested.
const FIXED_BY_LEADER: [&str; 5] =
    ["detached-attached", "detached-empty", "load-miscounted", "load-of-nothing", "intent-of-no-mount"];

/// Runs an audit. Returns the findings of all passes, and those of the last pass.
async fn run_audit(audits: &Audits, repair: bool) -> (Vec<AuditFinding>, Vec<AuditFinding>) {
    // The previous audit was cancelled, but may not have exited yet.
    let begin = || async { audits.begin(repair).ok() };
    let mut reports = testkit::eventually_async(TIMEOUT, begin).await;
    let (mut all, mut last, mut pass) = (Vec::new(), Vec::new(), 0);
    while let Some(report) = reports.recv().await {
        let report = report.expect("the audit does not fail");
        if report.pass != pass {
            pass = report.pass;
            last.clear();
        }
        last.extend(report.findings.clone());
        all.extend(report.findings);
        if report.done {
            return (all, last);
        }
    }
    panic!("the reports ended before the audit was done");
}

async fn start_with_audits(config: &MasterConfig) -> (Master, Audits) {
    let master = start_master(config).await.expect("started");
    let audits = Audits::new(master.handle().clone());
    let supports_repairs =
        || async { master.handle().shared.counters().is_some_and(|counters| counters.rules >= LEVEL_REPAIRS) };
    testkit::eventually_async(TIMEOUT, supports_repairs).await;
    (master, audits)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn online_audit_reports_faults_and_repairs_them_through_the_log() {
    let dir = tempfile::tempdir().expect("a directory");
    let base = create_tree(dir.path(), Metastore::Rocks).await;
    {
        let (master, audits) = start_with_audits(&base).await;
        assert_eq!(run_audit(&audits, false).await.0, [], "an intact metastore has no findings");
        master.stop(Duration::ZERO).await.expect("stopped");
    }
    let faults = crate::server::tests::fsck::injectable_faults(&base);
    let mut seen = BTreeSet::new();
    for (number, fault) in faults.into_iter().enumerate() {
        if !fault.is_repairable || FIXED_BY_LEADER.contains(&fault.kind) || !seen.insert(fault.kind) {
            continue;
        }
        let config = copy_master(&base, &dir.path().join(format!("twin-{number}")));
        damage(&config, |_| fault.changes);
        let (master, audits) = start_with_audits(&config).await;
        let (all, _) = run_audit(&audits, false).await;
        assert!(all.iter().any(|finding| finding.kind == fault.kind), "{}: {all:#?}", fault.kind);
        assert!(all.iter().all(|finding| !finding.repaired), "no repair was requested");
        let (all, last) = run_audit(&audits, true).await;
        assert!(all.iter().any(|finding| finding.kind == fault.kind && finding.repaired), "{}: {all:#?}", fault.kind);
        assert_eq!(last, [], "{}: the last pass finds nothing", fault.kind);
        // The repaired master works normally and allocates unused ids.
        let path = GfsPath::parse("/after").expect("a path");
        let op = CreateDirectory { path, recursive: false, allow_exists: false, mode: Mode::new(0o755) };
        master
            .handle()
            .submit(&Principal::system(), None, Op::CreateDirectory(op))
            .await
            .expect("the directory is created");
        assert_eq!(run_audit(&audits, false).await.0, [], "{}", fault.kind);
        drop(audits);
        master.stop(Duration::ZERO).await.expect("stopped");
        assert_eq!(fsck_findings(&config), [], "{}", fault.kind);
    }
    assert!(seen.len() >= 18, "{seen:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_audit_runs_at_a_time_and_stops_when_its_receiver_is_dropped() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = create_tree(dir.path(), Metastore::Heap).await;
    let (master, audits) = start_with_audits(&config).await;
    for n in 0..2_000 {
        let path = GfsPath::parse(&format!("/d{n}")).expect("a path");
        let op = CreateDirectory { path, recursive: false, allow_exists: false, mode: Mode::new(0o755) };
        master
            .handle()
            .submit(&Principal::system(), None, Op::CreateDirectory(op))
            .await
            .expect("the directory is created");
    }
    let first = audits.begin(false).expect("the first audit starts");
    let error = audits.begin(false).map(drop).expect_err("one at a time").to_string();
    assert!(error.contains("another audit is running"), "{error}");
    drop(first);
    assert_eq!(run_audit(&audits, false).await.0, [], "a new audit runs after the first is cancelled");
    master.stop(Duration::ZERO).await.expect("stopped");
}

/// Entries that are created and removed during an audit are not reported as faults.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_changes_are_not_reported_as_faults() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = create_tree(dir.path(), Metastore::Rocks).await;
    let (master, audits) = start_with_audits(&config).await;
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let work = tokio::spawn({
        let handle = master.handle().clone();
        async move {
            let mut n = 0_u64;
            while !*stopped.borrow() {
                let name = |n: u64| GfsPath::parse(&format!("/d/x{n}")).expect("a path");
                let mode = Mode::new(0o755);
                let op = CreateDirectory { path: name(n), recursive: false, allow_exists: false, mode };
                handle
                    .submit(&Principal::system(), None, Op::CreateDirectory(op))
                    .await
                    .expect("the directory is created");
                if n >= 40 {
                    let op = meta::Remove { path: name(n - 40), recursive: true, goosefs_only: true };
                    handle.submit(&Principal::system(), None, Op::Remove(op)).await.expect("removed");
                }
                n += 1;
            }
            n
        }
    });
    for _ in 0..5 {
        assert_eq!(run_audit(&audits, true).await.0, []);
    }
    stop.send_replace(true);
    assert!(work.await.expect("the workload does not panic") > 10);
    drop(audits);
    master.stop(Duration::ZERO).await.expect("stopped");
    assert_eq!(fsck_findings(&config), []);
}

/// Formats three masters below `dir`.
fn format_group(dir: &Path) -> Vec<MasterConfig> {
    let ports = testkit::ports::free_ports(3).expect("free ports");
    let members: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let root = dir.join("root").to_str().expect("the path is UTF-8").to_owned();
    std::fs::create_dir_all(&root).expect("a root store");
    std::fs::create_dir_all(dir.join("n")).expect("another store");
    let member = |address: &String| MasterConfig {
        group: Some(GroupConfig {
            members: members.clone(),
            own: address.clone(),
            listen: address.parse().expect("an address"),
            election_timeout: Duration::from_millis(500),
            heartbeat: Duration::from_millis(100),
            retained_entries: 10_000,
            snapshot_bandwidth: None,
            priority: 1,
            recover: false,
        }),
        key_file: dir.join("key"),
        root_ufs: root.clone(),
        ..crate::server::tests::fsck::config(&dir.join(address.rsplit(':').next().expect("a port")), Metastore::Rocks)
    };
    let configs: Vec<MasterConfig> = members.iter().map(member).collect();
    for config in &configs {
        crate::format(config, &rpc::SystemEntropy, false).expect("formatted");
    }
    configs
}

/// Starts all masters. Returns them with the index of the leader.
async fn start_group(configs: &[MasterConfig]) -> (Vec<Master>, usize) {
    let mut masters = Vec::new();
    for config in configs {
        masters.push(start_master(config).await.expect("started"));
    }
    let masters_ref = &masters;
    let leads = || async { masters_ref.iter().position(|master| master.handle().shared.leads()) };
    let leader = testkit::eventually_async(TIMEOUT, leads).await;
    (masters, leader)
}

/// Waits until all masters have caught up with the leader, and stops them.
async fn stop_group(masters: Vec<Master>, leader: usize) {
    let target = masters[leader].handle().shared.applied();
    let masters_ref = &masters;
    let caught_up = || async { masters_ref.iter().all(|master| master.handle().shared.applied() >= target) };
    testkit::eventually_async(TIMEOUT, caught_up).await;
    for master in masters {
        master.stop(Duration::ZERO).await.expect("stopped");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repair_reaches_every_master_of_a_group() {
    let dir = tempfile::tempdir().expect("a directory");
    let configs = format_group(dir.path());
    let (masters, leader) = start_group(&configs).await;
    for op in meta::inject::tree(&format!("file://{}", dir.path().join("n").display())) {
        masters[leader].handle().submit(&Principal::system(), None, op).await.expect("the operation is accepted");
    }
    stop_group(masters, leader).await;
    configs.iter().for_each(|config| damage(config, meta::inject::mark_persisted));

    let mut repaired = BTreeSet::new();
    while repaired.len() < 3 {
        let faults = crate::server::tests::fsck::injectable_faults(&configs[0]);
        let is_suitable = |fault: &meta::inject::InjectedFault| {
            let is_shared = fault.changes.iter().all(|change| change.family != meta::Family::State);
            fault.is_repairable && is_shared && !FIXED_BY_LEADER.contains(&fault.kind) && !repaired.contains(fault.kind)
        };
        let fault = faults.into_iter().find(is_suitable).expect("an untested fault kind remains");
        configs.iter().for_each(|config| damage(config, |_| fault.changes.clone()));
        let (masters, leader) = start_group(&configs).await;
        let shared = &masters[leader].handle().shared;
        let supports_repairs = || async { shared.counters().is_some_and(|counters| counters.rules >= LEVEL_REPAIRS) };
        testkit::eventually_async(TIMEOUT, supports_repairs).await;
        let audits = Audits::new(masters[leader].handle().clone());
        let (all, last) = run_audit(&audits, true).await;
        assert!(all.iter().any(|finding| finding.kind == fault.kind && finding.repaired), "{}: {all:#?}", fault.kind);
        assert_eq!(last, [], "{}: the last pass finds nothing", fault.kind);
        drop(audits);
        stop_group(masters, leader).await;
        for config in &configs {
            assert_eq!(fsck_findings(config), [], "{} at {:?}", fault.kind, config.group);
        }
        repaired.insert(fault.kind);
    }
}
