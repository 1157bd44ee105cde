//! Membership: masters that fall too far behind, lose their disks, join or leave.

use crate::group::support::{Group, MASTERS, TIMEOUT};
use crate::group::{content, path, write_and_count};
use client::{FileSystem, MakeDirectory, WriteOptions};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use testkit::eventually_async;
use types::{Mode, WriteType};

/// Settings that truncate the log early, so that a master needs a snapshot after a short outage.
const SHORT_LOG: [&str; 3] = [
    "goosefs.master.journal.checkpoint.period.entries=50",
    "goosefs.master.embedded.journal.retained.entries=50",
    "goosefs.master.journal.log.size.bytes.max=64KB",
];
const MKDIR_OPTIONS: MakeDirectory = MakeDirectory { recursive: false, allow_exists: false, mode: Mode::new(0o755) };

pub async fn create_directories(fs: &FileSystem, prefix: &str, count: usize) {
    for n in 0..count {
        fs.make_directory(&path(&format!("/{prefix}{n}")), MKDIR_OPTIONS).await.expect("created");
    }
}

/// Writes a cache-only file.
pub async fn write_cached(fs: &FileSystem, name: &str, data: &[u8]) {
    let options = WriteOptions { write_type: Some(WriteType::MustCache), ..WriteOptions::default() };
    let mut writer = fs.create(&path(name), options).await.expect("created");
    writer.write(data).await.expect("written");
    writer.close().await.expect("closed");
}

/// Returns a file's content, or `None` if the read fails.
pub async fn try_read(fs: &FileSystem, name: &str) -> Option<Vec<u8>> {
    let mut reader = fs.open(&path(name)).await.ok()?;
    let mut data = Vec::new();
    while let Some(chunk) = reader.next_chunk().await.ok()? {
        data.extend_from_slice(&chunk);
    }
    Some(data)
}

/// Makes master `n` the leader, and asserts that it lists `count` entries in the root.
async fn assert_has_full_state(group: &Group, n: usize, fs: &FileSystem, count: usize) {
    if group.leader() != n {
        group.run(&["fsadmin", "journal", "quorum", "elect", "-address", &group.journal_address(n)]);
    }
    assert_eq!(group.leader(), n);
    assert_eq!(fs.list_all(&path("/")).await.expect("listed").len(), count);
}

async fn catch_up_by_snapshot(metastore: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::start(dir.path(), &[&SHORT_LOG[..], &[metastore]].concat());
    let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
    let lagging = (group.leader() + 1) % MASTERS;
    group.kill9(lagging);
    create_directories(&fs, "a", 1500).await;
    group.run(&["fsadmin", "journal", "checkpoint"]);
    group.start_master(lagging);
    group.wait_for_catch_up(lagging);
    assert!(group.master(lagging).output().contains("snapshot installed"), "the master must catch up by snapshot");
    create_directories(&fs, "b", 20).await;
    group.wait_for_catch_up(lagging);
    assert_has_full_state(&group, lagging, &fs, 1520).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_behind_the_retained_log_gets_a_snapshot() {
    catch_up_by_snapshot("goosefs.master.metastore=ROCKS").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_with_a_heap_metastore_also_gets_a_snapshot() {
    catch_up_by_snapshot("goosefs.master.metastore=HEAP").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_lost_its_disk_is_replaced_by_one_command_while_the_others_serve() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::start(dir.path(), &SHORT_LOG);
    let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
    create_directories(&fs, "a", 300).await;
    let lost = (group.leader() + 1) % MASTERS;
    let address = group.journal_address(lost);
    group.kill9(lost);
    group.lose_disk(lost);
    group.format_master(lost, &["--join"]);
    group.start_master(lost);
    group.master(lost).wait_for_line("is waiting to join a group", TIMEOUT).expect("the blank master waits to join");
    let (stop, done) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let workload = tokio::spawn(write_and_count(fs.clone(), stop.clone(), done.clone()));
    let replaced = group.run(&["fsadmin", "journal", "quorum", "replace", "-address", &address]);
    assert!(replaced.contains("has caught up and is now a voter"), "{replaced}");
    stop.store(true, Ordering::Relaxed);
    let created = usize::try_from(workload.await.expect("no call fails")).expect("the count fits");
    let info = group.run(&["fsadmin", "journal", "quorum", "info", "--json"]);
    // The output includes standard error, so a warning about the environment may precede the JSON.
    let info = info.lines().find(|line| line.starts_with('{')).expect("one line of json");
    let info: serde_json::Value = serde_json::from_str(info).expect("json");
    let mut members: Vec<(u64, String)> = info["members"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|member| {
            (member["id"].as_u64().expect("an id"), member["address"].as_str().expect("valid UTF-8").to_owned())
        })
        .collect();
    members.sort_unstable();
    assert_eq!(members.len(), MASTERS);
    assert_eq!(members[2], (4, address), "a blank disk never reuses an old id");
    // The new member's vote counts: it forms a quorum with one other master.
    group.wait_for_catch_up(lost);
    assert_has_full_state(&group, lost, &fs, 300 + created).await;
    let other = (lost + 1) % MASTERS;
    group.kill9(other);
    create_directories(&fs, "z", 10).await;
    // The new member keeps its identity across a restart.
    group.start_master(other);
    group.wait_for_catch_up(other);
    group.kill9(lost);
    group.leader();
    group.start_master(lost);
    group.wait_for_catch_up(lost);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_killed_while_fetching_or_installing_a_snapshot_catches_up() {
    let dir = tempfile::tempdir().expect("a directory");
    let slow = "goosefs.master.embedded.journal.snapshot.bandwidth=200KB";
    let mut group = Group::start(dir.path(), &[&SHORT_LOG[..], &[slow]].concat());
    let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
    let lagging = (group.leader() + 1) % MASTERS;
    group.kill9(lagging);
    let lines = ["fetching a snapshot", "snapshot fetched", "restarting to install the snapshot"];
    for (round, line) in lines.iter().enumerate() {
        // The previous kill may have come after the master caught up, so make it fall behind again.
        create_directories(&fs, &format!("a{round}-"), 1000).await;
        group.run(&["fsadmin", "journal", "checkpoint"]);
        group.start_master(lagging);
        // The master may catch up without logging the line: it installs an already fetched snapshot at startup, and the
        // leader retains the log from there.
        let has_reached_step =
            || async { group.master(lagging).output().contains(line) || group.has_caught_up(lagging) };
        eventually_async(TIMEOUT, has_reached_step).await;
        group.kill9(lagging);
    }
    group.start_master(lagging);
    group.wait_for_catch_up(lagging);
    assert_has_full_state(&group, lagging, &fs, 1000 * lines.len()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_master_no_longer_affects_the_group() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::start(dir.path(), &[]);
    let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
    let leader = group.leader();
    let message = group
        .try_run(&["fsadmin", "journal", "quorum", "remove", "-address", &group.journal_address(leader)])
        .expect_err("the leader cannot be removed");
    assert!(message.contains("transfer leadership first"), "{message}");
    let follower = (leader + 1) % MASTERS;
    let removed = group.run(&["fsadmin", "journal", "quorum", "remove", "-address", &group.journal_address(follower)]);
    assert!(removed.contains("is no longer one of the masters"), "{removed}");
    create_directories(&fs, "a", 10).await;
    let info = group.run(&["fsadmin", "journal", "quorum", "info"]);
    assert!(!info.contains(&group.journal_address(follower)), "{info}");
    // The master learns of its removal from the log, or from its peers at the next connection.
    eventually_async(TIMEOUT, || async { group.master(follower).output().contains("was removed from the group") })
        .await;
    group.kill_if_running(follower);
    assert_eq!(group.leader(), leader, "the other masters keep serving");
    create_directories(&fs, "b", 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_fails_no_call() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::start(dir.path(), &[]);
    rolling_restart(&mut group).await;
}

/// Upgrades from the previous release.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_upgrade_fails_no_call() {
    rolling_upgrade(testkit::Release::Previous).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_upgrade_fails_no_call_from_release_0_5() {
    rolling_upgrade(testkit::Release::Fifth).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_upgrade_fails_no_call_from_release_0_4() {
    rolling_upgrade(testkit::Release::Fourth).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_upgrade_fails_no_call_from_release_0_3() {
    rolling_upgrade(testkit::Release::Third).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_upgrade_fails_no_call_from_release_0_2() {
    rolling_upgrade(testkit::Release::Second).await;
}

async fn rolling_upgrade(from: testkit::Release) {
    let Some(old) = from.binary() else { return };
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::format_with_program(old, dir.path());
    group.start_all();
    let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
    write_cached(&fs, "/kept", &content(1)).await;
    group.set_program(crate::group::support::program_under_test());
    rolling_restart(&mut group).await;
    // The workers are upgraded last.
    group.restart_workers();
    eventually_async(TIMEOUT, || async { try_read(&fs, "/kept").await.is_some_and(|data| data == content(1)) }).await;
    create_directories(&fs, "after", 10).await;
}

/// A log message in the wording of this release and of release 0.2.0.
const LEVEL_RAISED: [&str; 2] = ["raising the feature level", "every master can apply newer rules"];
const TRANSFERRED: [&str; 2] = ["leadership transferred", "the lead was handed over"];

fn logged(output: &str, wordings: [&str; 2]) -> bool {
    wordings.iter().any(|wording| output.contains(wording))
}

/// Restarts each master in turn with the group's current program, while a client writes.
async fn rolling_restart(group: &mut Group) {
    let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
    let raised = |group: &Group, n| logged(&group.master(n).output(), LEVEL_RAISED);
    testkit::eventually(TIMEOUT, || (0..MASTERS).any(|n| raised(group, n)));
    let initial_entries = fs.list_all(&path("/")).await.expect("listed").len() as u64;
    let (stop, done) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let workload = tokio::spawn(write_and_count(fs.clone(), stop.clone(), done.clone()));
    for n in 0..MASTERS {
        let before = done.load(Ordering::Relaxed);
        eventually_async(TIMEOUT, || async {
            assert!(!workload.is_finished(), "a call failed");
            done.load(Ordering::Relaxed) > before + 10
        })
        .await;
        let was_leader = group.leader() == n;
        let output = group.stop_master(n);
        assert!(!was_leader || logged(&output, TRANSFERRED), "{output}");
        group.start_master(n);
        group.wait_for_catch_up(n);
    }
    stop.store(true, Ordering::Relaxed);
    let created = workload.await.expect("no call fails");
    assert_eq!(fs.list_all(&path("/")).await.expect("listed").len() as u64, initial_entries + created);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_recovers_from_quorum_loss_and_accepts_new_masters() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::start(dir.path(), &[]);
    let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
    create_directories(&fs, "a", 50).await;
    write_cached(&fs, "/kept", &content(1)).await;
    let survivor = (group.leader() + 1) % MASTERS;
    let lost = [(survivor + 1) % MASTERS, (survivor + 2) % MASTERS];
    // Two masters suffice to acknowledge a write, so the survivor may not have it yet.
    group.wait_for_catch_up(survivor);
    group.kill9(survivor);
    // Only the other two masters learn of this file.
    write_cached(&fs, "/lost", &content(2)).await;
    for n in lost {
        group.kill9(n);
        group.lose_disk(n);
    }
    group.start_master_with(survivor, &["--recover-from-quorum-loss"]);
    assert_eq!(group.leader(), survivor);
    let output = group.master(survivor).output();
    assert!(
        output.contains("RECOVERING FROM A LOST QUORUM") && output.contains("RECOVERED FROM A LOST QUORUM"),
        "{output}"
    );
    assert_eq!(fs.list_all(&path("/")).await.expect("listed").len(), 51, "the survivor keeps every entry that it had");
    create_directories(&fs, "b", 10).await;
    // The worker continues with the survivor. It does not free the blocks of unknown files, which may be the only
    // copies.
    eventually_async(TIMEOUT, || async { try_read(&fs, "/kept").await.is_some_and(|data| data == content(1)) }).await;
    let quarantined = |group: &Group| {
        let result = group.try_run(&["fsadmin", "doctor", "quarantine"]);
        result.is_err_and(|listed| listed.contains(": 1 blocks of 1 files, "))
    };
    testkit::eventually(TIMEOUT, || quarantined(&group));
    write_cached(&fs, "/later", &content(3)).await;
    assert!(try_read(&fs, "/later").await.is_some_and(|data| data == content(3)), "the new file must get an unused id");
    for n in lost {
        group.format_master(n, &["--join"]);
        group.start_master(n);
        let added = group.run(&["fsadmin", "journal", "quorum", "add", "-address", &group.journal_address(n)]);
        assert!(added.contains("has caught up and is now a voter"), "{added}");
    }
    // The group has a quorum without the survivor, which then restarts without the recovery flag.
    group.kill9(survivor);
    group.leader();
    create_directories(&fs, "c", 10).await;
    group.start_master(survivor);
    group.wait_for_catch_up(survivor);
    assert_eq!(fs.list_all(&path("/")).await.expect("listed").len(), 72);
    // The blocks are still quarantined. The new leader may have received their report before it knew that the file was
    // lost in the recovery, so it checks them again.
    testkit::eventually(TIMEOUT, || quarantined(&group));
}
