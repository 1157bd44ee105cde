//! A single disk read fails on a running master: a read of its database, its log, or a snapshot that it sends. The
//! caller gets an error or a response from another master. No response is wrong, and the group keeps serving.

use crate::group::disks::DISK_FAULT_SOURCE;
use crate::group::members::create_directories;
use crate::group::path;
use crate::group::support::{DiskCall, Group, MASTERS, TIMEOUT, compile_preload_library, fail_next, has_failed};
use client::FileSystem;
use std::path::Path;
use testkit::eventually_async;

/// Makes the database write its files early and often.
const FREQUENT_CHECKPOINTS: &str = "goosefs.master.journal.checkpoint.period.entries=100";
/// A new leader's inode scan would fill the block cache before the fault is armed.
const NO_SCAN: &str = "goosefs.master.metadata.walk.rate=0";
/// Keeps a stall of the machine from moving the leadership away from the master that has the fault.
const SLOW_ELECTIONS: &str = "goosefs.master.embedded.journal.election.timeout=3s";
/// The number of directories created before the fault. They fill more than one block of the database's files.
const DIRECTORIES: usize = 600;

async fn start(dir: &Path, settings: &[&str]) -> (Group, FileSystem) {
    let mut group = Group::format(dir, settings);
    group.preload(compile_preload_library(dir, "disk", DISK_FAULT_SOURCE));
    group.start_all();
    let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
    (group, fs)
}

/// Restarts master `n` and makes it the leader, so that none of its files are cached in memory.
fn restart_as_cold_leader(group: &mut Group, n: usize) {
    group.stop_master(n);
    group.start_master(n);
    make_leader(group, n);
}

fn make_leader(group: &Group, n: usize) {
    group.wait_for_catch_up(n);
    if group.leader() != n {
        group.run(&["fsadmin", "journal", "quorum", "elect", "-address", &group.journal_address(n)]);
    }
    assert_eq!(group.leader(), n);
}

/// Starts a group with [`DIRECTORIES`] directories, and makes the leader's next database read fail. Also returns the
/// leader's index.
async fn start_with_database_read_fault(dir: &Path) -> (Group, FileSystem, usize) {
    let (mut group, fs) = start(dir, &[FREQUENT_CHECKPOINTS, NO_SCAN]).await;
    create_directories(&fs, "a", DIRECTORIES).await;
    let faulty = group.leader();
    restart_as_cold_leader(&mut group, faulty);
    fail_next(dir, faulty, DiskCall::Read, ".sst");
    (group, fs, faulty)
}

/// Asserts that every acknowledged directory exists exactly once. The faulty master must either still run, or have
/// reported the error and work again after a restart.
async fn assert_group_recovers(group: &mut Group, fs: &FileSystem, faulty: usize, file: &str, count: usize) {
    create_directories(fs, "after", 20).await;
    assert_eq!(
        fs.list_all(&path("/")).await.expect("listed").len(),
        count + 20,
        "each directory must exist exactly once"
    );
    let output = group.master(faulty).output();
    assert!(!output.contains("panicked"), "{output}");
    if group.master(faulty).exit_status().expect("the status is returned").is_some() {
        let last = output
            .lines()
            .rev()
            .find(|line| line.contains("stopped after a fatal error"))
            .expect("an error message is printed");
        assert!(last.contains("Input/output error") && last.contains(file), "{last}");
        group.kill_if_running(faulty);
        group.start_master(faulty);
    }
    (0..MASTERS).for_each(|n| group.wait_for_catch_up(n));
    // Check that the faulty master's log and vote count: the group works without another master, also with the faulty
    // one as leader.
    let leader = group.leader();
    group.kill9((0..MASTERS).find(|n| *n != faulty && *n != leader).expect("there is a third master"));
    create_directories(fs, "last", 5).await;
    if leader != faulty {
        group.run(&["fsadmin", "journal", "quorum", "elect", "-address", &group.journal_address(faulty)]);
    }
    assert_eq!(
        fs.list_all(&path("/")).await.expect("listed").len(),
        count + 25,
        "each directory must exist exactly once"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_read_error_during_a_listing_returns_no_partial_list() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut group, fs, faulty) = start_with_database_read_fault(dir.path()).await;
    match fs.list_all(&path("/")).await {
        Ok(listed) => assert_eq!(listed.len(), DIRECTORIES, "a successful listing must be complete"),
        Err(error) => assert!(error.to_string().contains("Input/output error"), "{error}"),
    }
    eventually_async(TIMEOUT, || async { has_failed(dir.path(), faulty) }).await;
    assert_group_recovers(&mut group, &fs, faulty, ".sst", DIRECTORIES).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_read_error_during_a_write_does_not_stop_the_group() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut group, fs, faulty) = start_with_database_read_fault(dir.path()).await;
    for n in 0..DIRECTORIES {
        if has_failed(dir.path(), faulty) {
            break;
        }
        let renamed = fs.rename(&path(&format!("/a{n}")), &path(&format!("/renamed{n}"))).await;
        renamed.unwrap_or_else(|error| panic!("this leader or the next must apply the rename once: {error}"));
    }
    assert!(has_failed(dir.path(), faulty), "the master never read its database files");
    assert_group_recovers(&mut group, &fs, faulty, ".sst", DIRECTORIES).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_read_error_does_not_prevent_a_follower_from_catching_up() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut group, fs) = start(dir.path(), &["goosefs.master.journal.log.size.bytes.max=64KB"]).await;
    let faulty = group.leader();
    let lagging = (faulty + 1) % MASTERS;
    group.kill9(lagging);
    create_directories(&fs, "a", DIRECTORIES).await;
    restart_as_cold_leader(&mut group, faulty);
    fail_next(dir.path(), faulty, DiskCall::Read, "journal/segment-");
    group.start_master(lagging);
    eventually_async(TIMEOUT, || async { has_failed(dir.path(), faulty) }).await;
    group.wait_for_catch_up(lagging);
    assert_group_recovers(&mut group, &fs, faulty, "journal/segment-", DIRECTORIES).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_read_error_is_reported_and_the_download_resumes() {
    let dir = tempfile::tempdir().expect("a directory");
    let settings = [
        "goosefs.master.journal.checkpoint.period.entries=50",
        "goosefs.master.embedded.journal.retained.entries=50",
        "goosefs.master.journal.log.size.bytes.max=64KB",
        SLOW_ELECTIONS,
    ];
    let (mut group, fs) = start(dir.path(), &settings).await;
    let faulty = group.leader();
    let lagging = (faulty + 1) % MASTERS;
    // Fail a read while the snapshot is created, then one while it is sent. The database itself does not read this file
    // with that system call.
    let files = [".partial/", "/MANIFEST-"];
    for (round, file) in files.iter().enumerate() {
        group.kill9(lagging);
        create_directories(&fs, &format!("a{round}-"), DIRECTORIES).await;
        make_leader(&group, faulty);
        group.run(&["fsadmin", "journal", "checkpoint"]);
        fail_next(dir.path(), faulty, DiskCall::Read, file);
        group.start_master(lagging);
        group.wait_for_catch_up(lagging);
        assert!(has_failed(dir.path(), faulty), "{file} was not read");
        // Once the follower is past the snapshot, the leader has learned of its progress and stops retaining the log
        // for it.
        create_directories(&fs, &format!("b{round}-"), 1).await;
        group.wait_for_catch_up(lagging);
        let output = group.master(lagging).output();
        let warning = output.lines().find(|line| line.contains("snapshot download interrupted"));
        let warning = warning.expect("the follower logs the interruption");
        assert!(warning.contains("/sent/") && warning.contains("Input/output error"), "{warning}");
    }
    assert!(
        group.master(faulty).exit_status().expect("known").is_none(),
        "the leader's state and log are intact, so it must keep running"
    );
    assert_group_recovers(&mut group, &fs, faulty, "/sent/", (DIRECTORIES + 1) * files.len()).await;
}
