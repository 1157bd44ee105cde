//! Masters that stay alive with a stalled disk or a wrong clock.

use crate::group::path;
use crate::group::support::{Group, MASTERS, TIMEOUT, compile_preload_library};
use client::{FileSystem, MakeDirectory};
use std::path::Path;
use testkit::eventually;
use testkit::process::STALLED_SYNC_SOURCE;
use types::{Clock, Mode, UnixMs};

const YEAR_SECONDS: i64 = 365 * 86_400;

fn start(dir: &Path, preloaded_source: &str) -> Group {
    let mut group = Group::format(dir, &[]);
    group.preload(compile_preload_library(dir, "fault", preloaded_source));
    group.start_all();
    eventually(TIMEOUT, || (0..MASTERS).all(|n| group.is_ready(n)));
    group
}

/// Creates a directory, and returns its modification time.
async fn create(fs: &FileSystem, name: &str) -> UnixMs {
    let options = MakeDirectory { recursive: false, allow_exists: false, mode: Mode::new(0o755) };
    fs.make_directory(&path(name), options).await.expect("created exactly once");
    fs.status(&path(name)).await.expect("found").modified
}

fn doctor(group: &Group) -> Result<String, String> {
    group.try_run(&["fsadmin", "doctor", "servers"])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_continue_while_the_leaders_disk_is_stalled() {
    let dir = tempfile::tempdir().expect("a directory");
    let group = start(dir.path(), STALLED_SYNC_SOURCE);
    let fs = FileSystem::connect(group.client_config()).await.expect("connected");
    let stalled = group.leader();
    let stall_file = dir.path().join(format!("master{stalled}.stall"));
    std::fs::write(&stall_file, "").expect("written");
    create(&fs, "/during").await;
    let line = format!("{}: its journal disk is stalled", group.rpc_addrs()[stalled]);
    eventually(TIMEOUT, || doctor(&group).is_err_and(|output| output.contains(&line)));
    assert_eq!(group.metric(stalled, "Master.Impairments"), Some(1));

    std::fs::remove_file(stall_file).expect("removed");
    create(&fs, "/after").await;
    group.wait_for_catch_up(stalled);
    eventually(TIMEOUT, || doctor(&group).is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn times_follow_the_majority_of_clocks_after_a_correction() {
    let dir = tempfile::tempdir().expect("a directory");
    let group = start(dir.path(), include_str!("clock.c"));
    let fs = FileSystem::connect(group.client_config()).await.expect("connected");
    let is_upgraded =
        || async { fs.list_servers(false).await.is_ok_and(|list| list.feature_level == list.supported_feature_level) };
    testkit::eventually_async(TIMEOUT, is_upgraded).await;
    (0..MASTERS).for_each(|n| group.set_clock(n, YEAR_SECONDS));
    assert!(create(&fs, "/future").await > rpc::SystemClock.unix());

    let wrong = group.leader();
    (0..MASTERS).filter(|n| *n != wrong).for_each(|n| group.set_clock(n, 0));
    eventually(TIMEOUT, || group.leader() != wrong);
    let line = format!("the clock of {}", group.journal_address(wrong));
    eventually(TIMEOUT, || doctor(&group).is_ok_and(|output| output.contains(&line)));

    group.set_clock(wrong, 0);
    let before = rpc::SystemClock.unix();
    let created = create(&fs, "/present").await;
    assert!((before..=rpc::SystemClock.unix()).contains(&created), "{created:?} is not shortly after {before:?}");
    eventually(TIMEOUT, || doctor(&group).is_ok_and(|output| !output.contains(&line)));
}
