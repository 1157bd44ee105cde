//! One of three masters has a full or failing disk. Clients see no failure, the master reports the cause, and it
//! rejoins once the disk is repaired. If it was the leader, another master takes over before it exits.

use crate::group::support::{DiskCall, Group, MASTERS, TIMEOUT, compile_preload_library, fail_next, has_failed};
use crate::group::{path, write_and_count};
use client::FileSystem;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use testkit::{eventually, eventually_async, mounts};

/// The index of the master with the faulty disk.
const FAULTY: usize = 0;
/// The source of a preloaded library that makes disk calls fail.
pub const DISK_FAULT_SOURCE: &str = include_str!("disk.c");
/// The number of operations that the client must complete at each stage.
const OPERATIONS_PER_STAGE: u64 = 20;

/// The role of the faulty master when its disk fails.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Leader,
    Follower,
}

fn is_led_by_another(group: &Group) -> bool {
    (0..MASTERS).any(|n| n != FAULTY && group.metric(n, "Master.IsLeader") == Some(1))
}

async fn wait_for_progress(count: &AtomicU64) {
    let before = count.load(Ordering::Relaxed);
    eventually_async(TIMEOUT, || async { count.load(Ordering::Relaxed) >= before + OPERATIONS_PER_STAGE }).await;
}

/// Calls `inject` while a client writes, and waits until the faulty master exits with all of `words` in its error. Then
/// calls `repair`, and checks that the master rejoins.
fn run_disk_fault(mut group: Group, role: Role, words: &[&str], inject: impl FnOnce(), repair: impl FnOnce()) {
    group.start_all();
    eventually(TIMEOUT, || group.is_ready(FAULTY));
    let chosen = if role == Role::Leader { FAULTY } else { FAULTY + 1 };
    if group.leader() != chosen {
        group.run(&["fsadmin", "journal", "quorum", "elect", "-address", &group.journal_address(chosen)]);
        eventually(TIMEOUT, || group.leader() == chosen);
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
        let (stop, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let load = tokio::spawn(write_and_count(fs.clone(), stop.clone(), count.clone()));
        wait_for_progress(&count).await;
        inject();
        eventually(TIMEOUT, || is_led_by_another(&group));
        group
            .master(FAULTY)
            .wait_for_line("stopped after a fatal error", TIMEOUT)
            .expect("an error message is printed");
        let output = group.master(FAULTY).output();
        let last = output.lines().rev().find(|line| line.contains("stopped after a fatal error")).expect("it was seen");
        words.iter().for_each(|word| assert!(last.contains(word), "{word:?} is missing from: {last}"));
        let transferred = output.contains("transferring leadership")
            || output.contains("transferred leadership after the fatal error");
        // A leader that knows no suitable successor at that moment logs no transfer. The others then hold an election.
        assert!(!transferred || role == Role::Leader, "{output}");
        assert!(!output.contains("panicked"), "{output}");
        wait_for_progress(&count).await;
        group.kill_if_running(FAULTY);
        repair();
        group.start_master(FAULTY);
        group.wait_for_catch_up(FAULTY);
        stop.store(true, Ordering::Relaxed);
        let created = load.await.expect("no call failed");
        // Check that the repaired master's log and vote count: the group works without another master.
        let leader = group.leader();
        group.kill9((0..MASTERS).find(|n| *n != FAULTY && *n != leader).expect("there is a third master"));
        assert_eq!(
            fs.list_all(&path("/")).await.expect("listed").len() as u64,
            created,
            "each directory must exist exactly once"
        );
    });
}

fn faulty_path(dir: &Path, name: &str) -> std::path::PathBuf {
    dir.join(format!("master{FAULTY}")).join(name)
}

/// Mounts a disk of `mib` MiB at the faulty master's directory `name`, and fills it suddenly under load.
fn run_full_disk(role: Role, name: &str, mib: u64, setting: &str, words: &[&str]) {
    let dir = tempfile::tempdir().expect("a directory");
    let directory = faulty_path(dir.path(), name);
    mounts::in_memory(&directory, mib);
    let filler = directory.join("somebody-elses");
    let group = Group::format(dir.path(), &[setting]);
    let words = [words, &[directory.to_str().expect("valid UTF-8"), "No space left"]].concat();
    let repair = || std::fs::remove_file(&filler).expect("removed");
    run_disk_fault(group, role, &words, || mounts::fill(&filler), repair);
}

const SMALL_SEGMENTS: &str = "goosefs.master.journal.log.size.bytes.max=256KB";

#[test]
fn a_leader_with_a_full_journal_disk_transfers_leadership_and_recovers() {
    mounts::isolated("disks::a_leader_with_a_full_journal_disk_transfers_leadership_and_recovers", || {
        run_full_disk(Role::Leader, "journal", 4, SMALL_SEGMENTS, &["free space", "restart this master"]);
    });
}

#[test]
fn a_follower_with_a_full_journal_disk_exits_and_recovers() {
    mounts::isolated("disks::a_follower_with_a_full_journal_disk_exits_and_recovers", || {
        run_full_disk(Role::Follower, "journal", 4, SMALL_SEGMENTS, &["free space", "restart this master"]);
    });
}

#[test]
fn a_leader_with_a_full_database_disk_is_replaced_before_it_exits() {
    mounts::isolated("disks::a_leader_with_a_full_database_disk_is_replaced_before_it_exits", || {
        run_full_disk(Role::Leader, "metastore", 32, FREQUENT_CHECKPOINTS, &[]);
    });
}

#[test]
fn a_leader_with_a_failed_disk_is_replaced_before_it_exits() {
    let name = "disks::a_leader_with_a_failed_disk_is_replaced_before_it_exits";
    mounts::isolated_with_loop_devices(name, || {
        let dir = tempfile::tempdir().expect("a directory");
        let (image, home) = (dir.path().join("disk.ext4"), faulty_path(dir.path(), ""));
        mounts::ext4(&image, &home, 128);
        let group = Group::format(dir.path(), &["goosefs.master.journal.log.size.bytes.max=1MB"]);
        let words = [home.join("journal").to_str().expect("valid UTF-8").to_owned(), "repair the disk".to_owned()];
        run_disk_fault(
            group,
            Role::Leader,
            &words.each_ref().map(|word| &**word),
            || mounts::abort(&home),
            || mounts::repair(&image, &home),
        );
    });
}

/// Fails a single disk call of the faulty master, which must exit because of it.
fn run_single_error(role: Role, call: DiskCall, file: &str, setting: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::format(dir.path(), &[setting]);
    group.preload(compile_preload_library(dir.path(), "disk", DISK_FAULT_SOURCE));
    let home = faulty_path(dir.path(), "");
    let words = [home.to_str().expect("valid UTF-8"), "Input/output error"];
    run_disk_fault(
        group,
        role,
        &words,
        || fail_next(dir.path(), FAULTY, call, file),
        || {
            assert!(has_failed(dir.path(), FAULTY), "the master exited for another reason");
        },
    );
}

const FREQUENT_CHECKPOINTS: &str = "goosefs.master.journal.checkpoint.period.entries=100";

#[test]
fn a_log_write_error_stops_the_leader_but_not_the_group() {
    run_single_error(Role::Leader, DiskCall::Write, "journal/segment-", SMALL_SEGMENTS);
}

#[test]
fn a_log_sync_error_stops_the_leader_but_not_the_group() {
    run_single_error(Role::Leader, DiskCall::Sync, "journal/segment-", SMALL_SEGMENTS);
}

#[test]
fn a_log_sync_error_stops_a_follower_but_not_the_group() {
    run_single_error(Role::Follower, DiskCall::Sync, "journal/segment-", SMALL_SEGMENTS);
}

#[test]
fn a_database_write_error_stops_the_leader_but_not_the_group() {
    run_single_error(Role::Leader, DiskCall::Write, ".sst", FREQUENT_CHECKPOINTS);
}

#[test]
fn a_database_sync_error_stops_the_leader_but_not_the_group() {
    run_single_error(Role::Leader, DiskCall::Sync, ".sst", FREQUENT_CHECKPOINTS);
}

#[test]
fn a_read_error_at_startup_is_reported_and_the_next_start_succeeds() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::format(dir.path(), &[FREQUENT_CHECKPOINTS]);
    group.preload(compile_preload_library(dir.path(), "disk", DISK_FAULT_SOURCE));
    group.start_all();
    group.run(&["fsadmin", "journal", "checkpoint"]);
    group.stop_master(FAULTY);
    for file in ["journal/segment-", "metastore/"] {
        fail_next(dir.path(), FAULTY, DiskCall::Read, file);
        group.start_master(FAULTY);
        let status = group.master(FAULTY).wait_exit(TIMEOUT).expect("the master fails to start");
        let output = group.master(FAULTY).output();
        assert!(!status.success() && has_failed(dir.path(), FAULTY), "{output}");
        let last = output.lines().last().expect("an error message is printed");
        let directory = faulty_path(dir.path(), file.trim_end_matches('/'));
        assert!(last.contains(directory.to_str().expect("valid UTF-8")), "{last}");
        assert!(last.contains("Input/output error") && !output.contains("panicked"), "{output}");
        group.kill_if_running(FAULTY);
    }
    group.start_master(FAULTY);
    group.wait_for_catch_up(FAULTY);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_error_while_preparing_the_next_segment_stops_no_master() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::format(dir.path(), &["goosefs.master.journal.log.size.bytes.max=64KB"]);
    group.preload(compile_preload_library(dir.path(), "disk", DISK_FAULT_SOURCE));
    group.start_all();
    let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
    let (stop, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let load = tokio::spawn(write_and_count(fs.clone(), stop.clone(), count.clone()));
    let leader = group.leader();
    wait_for_progress(&count).await;
    fail_next(dir.path(), leader, DiskCall::Write, "journal/filling.tmp");
    eventually_async(TIMEOUT, || async { has_failed(dir.path(), leader) }).await;
    eventually_async(TIMEOUT, || async { group.master(leader).output().contains("filling.tmp") }).await;
    wait_for_progress(&count).await;
    stop.store(true, Ordering::Relaxed);
    let created = load.await.expect("no call fails");
    (0..MASTERS).for_each(|n| group.wait_for_catch_up(n));
    assert_eq!(fs.list_all(&path("/")).await.expect("listed").len() as u64, created, "each directory once");
    (0..MASTERS).for_each(|n| assert!(group.master(n).exit_status().expect("known").is_none(), "master {n} exited"));
}

/// Waits until the report lists exactly `disk` as low on space for the faulty master. Ignores the other masters, which
/// use the machine's own disk and may also be low.
fn wait_for_low_space_report(group: &Group, disk: Option<&str>) {
    let prefix = format!("Low Disk Space: {}:", group.journal_address(FAULTY));
    let expected = disk.map(|disk| format!("{prefix} {disk} disk"));
    eventually(TIMEOUT, || {
        let report = group.run(&["fsadmin", "report"]);
        let lines: Vec<&str> = report.lines().map(str::trim).filter(|line| line.starts_with(&prefix)).collect();
        if lines == Vec::from_iter(expected.as_deref()) { Ok(()) } else { Err(report) }
    });
}

fn run_low_disk_space() {
    let dir = tempfile::tempdir().expect("a directory");
    let (journal, metastore) = (faulty_path(dir.path(), "journal"), faulty_path(dir.path(), "metastore"));
    mounts::in_memory(&journal, 4);
    mounts::in_memory(&metastore, 64);
    let mut group = Group::format(dir.path(), &[SMALL_SEGMENTS]);
    group.start_all();
    if group.leader() == FAULTY {
        group.run(&["fsadmin", "journal", "quorum", "elect", "-address", &group.journal_address(FAULTY + 1)]);
    }
    wait_for_low_space_report(&group, None);
    assert_eq!(group.metric(FAULTY, "Master.MetastoreDiskShort"), Some(0));
    let filler = metastore.join("somebody-elses");
    mounts::fill(&filler);
    eventually(TIMEOUT, || group.metric(FAULTY, "Master.MetastoreDiskShort") == Some(1));
    // The check that set the flag may have run while the disk was still being filled.
    eventually(TIMEOUT, || group.metric(FAULTY, "Master.MetastoreDiskFreeBytes") == Some(0));
    wait_for_low_space_report(&group, Some("metadata"));
    assert!(group.master(FAULTY).output().contains("the metastore disk is nearly full"));
    std::fs::remove_file(&filler).expect("removed");
    wait_for_low_space_report(&group, None);

    // The next log segment is preallocated. The shortage shows only when that segment is in use and another cannot be
    // created.
    let filler = journal.join("somebody-elses");
    mounts::fill(&filler);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
        let (stop, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let load = tokio::spawn(write_and_count(fs, stop.clone(), count));
        eventually_async(TIMEOUT, || async { group.metric(FAULTY, "Master.JournalDiskShort") == Some(1) }).await;
        stop.store(true, Ordering::Relaxed);
        load.await.expect("no call fails");
    });
    wait_for_low_space_report(&group, Some("journal"));
    std::fs::remove_file(&filler).expect("removed");
    wait_for_low_space_report(&group, None);
    assert_eq!(group.metric(FAULTY, "Master.JournalDiskShort"), Some(0));
    assert!(
        group.master(FAULTY).exit_status().expect("known").is_none(),
        "space was freed in time, so the master must keep running"
    );
}

#[test]
fn low_disk_space_is_reported_before_the_master_exits() {
    let name = "disks::low_disk_space_is_reported_before_the_master_exits";
    mounts::isolated(name, run_low_disk_space);
}
