//! Opens the directories of three masters and a worker of an earlier release. Their files contain their addresses and
//! the path of their store, so both must be the same in every run. The test therefore uses its own network and mount
//! namespaces.

use super::*;
use client::Remove;
use std::net::Ipv4Addr;
use testkit::cluster::{Ports, lan_node};
use testkit::mounts;

/// The in-memory directory that contains all state.
const STATE_DIR: &str = "/mnt";
const STATE_DIR_MIB: u64 = 512;
const MASTERS: usize = 3;
/// The length of the longest file of each write type. The MUST_CACHE file is longer than one piece of a block.
const MAX_FILE_LENGTHS: [usize; 3] = [MULTI_PIECE_BYTES, 3_000, 3_000];
/// The ports of every master, as stored in the fixtures.
const MASTER_PORTS: Ports = Ports { rpc: 9200, web: 9201, journal: 9202, internal: 9205 };
const LEVEL_TIMEOUT: Duration = Duration::from_secs(60);

/// The way in which the group of a fixture has run.
struct Kind {
    archive: &'static str,
    hold: Option<u32>,
    /// The number of masters that have started. The others were only formatted.
    founders: usize,
}

const COMPLETE: Kind = Kind { archive: "GROUP.tar.gz", hold: None, founders: MASTERS };
const HELD: Kind = Kind { archive: "GROUP-HELD.tar.gz", hold: Some(25), founders: MASTERS };
const TWO_FOUNDERS: Kind = Kind { archive: "GROUP-TWO-FOUNDERS.tar.gz", hold: None, founders: 2 };

impl Kind {
    /// Returns the group's feature level, unless that is the highest one of its release.
    fn low_level(&self) -> Option<u32> {
        if self.founders < MASTERS { Some(meta::FIRST_FEATURE_LEVEL) } else { self.hold }
    }
}

/// Describes the cluster with the directories and addresses that the fixtures were written with.
fn mount_cluster(program: &Path, logs: &Path) -> Cluster {
    mounts::in_memory(Path::new(STATE_DIR), STATE_DIR_MIB);
    let mut cluster = Cluster::new(program, Path::new(STATE_DIR), MASTERS, 1).expect("free ports").with_settings(&[
        "goosefs.master.journal.log.size.bytes.max=256KB",
        "goosefs.master.journal.checkpoint.period.entries=40",
    ]);
    cluster.log_dir = logs.to_owned();
    for (n, master) in cluster.masters.iter_mut().enumerate() {
        master.name = format!("m{}", n + 1);
        master.host = Ipv4Addr::new(127, 0, 1, lan_node(n + 1)).into();
        master.ports = MASTER_PORTS;
    }
    let worker = &mut cluster.workers[0];
    worker.name = "w1".to_owned();
    (worker.ports.rpc, worker.ports.web) = (9203, 9204);
    cluster
}

fn wait_caught_up(cluster: &Cluster, masters: usize) {
    cluster.wait_caught_up(0..masters).expect("every master catches up");
}

fn elect(cluster: &Cluster, n: usize) {
    if cluster.leader() != Ok(n) {
        let address = cluster.masters[n].journal_addr().to_string();
        let command = cluster.spawn_command(&["fsadmin", "journal", "quorum", "elect", "-address", &address]);
        command.and_then(|command| command.wait_success(cluster.timeout)).expect("the leadership is transferred");
        assert_eq!(cluster.leader(), Ok(n));
    }
}

async fn client(cluster: &Cluster) -> FileSystem {
    let masters = cluster.masters.iter().map(|master| (master.host.to_string(), master.ports.rpc)).collect();
    let config = ClientConfig { masters, user: "root".into(), replicas: 1, replicas_min: 1, ..ClientConfig::default() };
    FileSystem::connect(config).await.expect("a leader is elected")
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime")
}

/// Starts the first `count` masters, and the worker.
fn start_founders(cluster: &mut Cluster, count: usize) {
    (0..count).for_each(|n| cluster.spawn_master(n, &[]).expect("the master starts"));
    cluster.masters[..count].iter().for_each(|master| cluster.wait_ready(master).expect("the master becomes ready"));
    cluster.start_worker(0).expect("the worker registers");
}

async fn wait_for_level(fs: &FileSystem, level: u32) {
    testkit::eventually_async(LEVEL_TIMEOUT, || async {
        fs.list_servers(false).await.is_ok_and(|servers| servers.feature_level == level)
    })
    .await;
}

/// Loads, renames and deletes trees of the store. Each of those operations has other rules at a low level.
async fn change_trees(fs: &FileSystem, store: &Path) {
    for tree in ["staging", "expired"] {
        std::fs::create_dir_all(store.join("trees").join(tree)).expect("created");
        std::fs::write(store.join("trees").join(tree).join("part"), tree).expect("written");
    }
    for tree in ["/trees/staging", "/trees/expired"] {
        assert_eq!(fs.list_all(&path(tree)).await.expect("listed").len(), 1);
    }
    fs.rename(&path("/trees/staging"), &path("/trees/published")).await.expect("renamed");
    fs.remove(&path("/trees/expired"), Remove { recursive: true, ..Remove::default() }).await.expect("removed");
}

async fn check_trees(fs: &FileSystem) {
    assert_eq!(fs.list_all(&path("/trees")).await.expect("listed").len(), 1);
    assert_eq!(read_all(fs, &path("/trees/published/part")).await.expect("read"), b"staging"[..]);
}

fn create_fixture(release: &str, kind: &Kind) {
    let (program, logs) = (fixture_program(), tempfile::tempdir().expect("a directory"));
    let mut cluster = mount_cluster(&program, logs.path());
    cluster.settings.extend(kind.hold.map(|level| format!("goosefs.feature.level.hold={level}")));
    cluster.format().expect("the masters are formatted");
    start_founders(&mut cluster, kind.founders);
    runtime().block_on(async {
        let fs = client(&cluster).await;
        if let Some(level) = kind.low_level() {
            wait_for_level(&fs, level).await;
            change_trees(&fs, &cluster.root_store()).await;
        }
        write(&fs, &files(MAX_FILE_LENGTHS, true)).await;
        // Change the term several times, so that one term ends within the checkpointed state.
        for n in 1..=kind.founders {
            wait_caught_up(&cluster, kind.founders);
            elect(&cluster, n - 1);
            make_directory(&fs, &format!("/led/by{n}")).await;
        }
    });
    wait_caught_up(&cluster, kind.founders);
    for node in cluster.masters[..kind.founders].iter_mut().chain(&mut cluster.workers) {
        node.kill9().expect("the node can be killed");
    }
    for n in 1..=MASTERS {
        // Logs are not part of the fixture.
        let _ = std::fs::remove_dir_all(format!("{STATE_DIR}/m{n}/logs"));
    }
    std::fs::create_dir_all(fixtures().join(release)).expect("created");
    let archive = fixtures().join(release).join(kind.archive);
    // The POSIX format keeps the nanoseconds of modification times, which are part of a local object's fingerprint.
    tar(&["--format=posix", "--owner=0", "--group=0", "--sparse", "-czf"], &archive, Path::new(STATE_DIR));
}

fn verify_fixture(archive: &Path, kind: &Kind) {
    let logs = tempfile::tempdir().expect("a directory");
    let mut cluster = mount_cluster(env!("CARGO_BIN_EXE_goosefs").as_ref(), logs.path());
    tar(&["--no-same-owner", "-xzpf"], archive, Path::new(STATE_DIR));
    start_founders(&mut cluster, kind.founders);
    runtime().block_on(async {
        let fs = client(&cluster).await;
        if kind.founders < MASTERS {
            check(&fs, &files(MAX_FILE_LENGTHS, true)).await;
            (kind.founders..MASTERS).for_each(|n| cluster.spawn_master(n, &[]).expect("the last founder starts"));
        }
        wait_for_level(&fs, meta::MAX_FEATURE_LEVEL).await;
        // Every master must have the whole state.
        for n in 1..=MASTERS {
            wait_caught_up(&cluster, MASTERS);
            elect(&cluster, n - 1);
            check(&fs, &files(MAX_FILE_LENGTHS, true)).await;
            assert_eq!(fs.list_all(&path("/led")).await.expect("listed").len(), kind.founders);
            if kind.low_level().is_some() {
                check_trees(&fs).await;
            }
        }
        write_more(&fs).await;
        wait_caught_up(&cluster, MASTERS);
    });
    for node in cluster.workers.iter_mut().chain(&mut cluster.masters) {
        node.stop().expect("the node stops cleanly");
    }
}

/// Checks or creates the fixtures of one kind. `test` is the name of the calling test.
fn run(test: &str, kind: &Kind) {
    let name = format!("group::{test}");
    if let Ok(release) = std::env::var(CREATE_FIXTURE_VARIABLE) {
        return mounts::isolated(&name, || create_fixture(&release, kind));
    }
    let releases = std::fs::read_dir(fixtures()).expect("fixtures").map(|entry| entry.expect("readable").path());
    let archives: Vec<PathBuf> =
        releases.map(|release| release.join(kind.archive)).filter(|archive| archive.exists()).collect();
    assert!(!archives.is_empty(), "there must be at least one {}", kind.archive);
    mounts::isolated(&name, || archives.iter().for_each(|archive| verify_fixture(archive, kind)));
}

#[test]
fn group_directories_of_earlier_releases_are_complete_on_every_master() {
    run("group_directories_of_earlier_releases_are_complete_on_every_master", &COMPLETE);
}

#[test]
fn a_group_that_was_held_is_complete_at_the_highest_level() {
    run("a_group_that_was_held_is_complete_at_the_highest_level", &HELD);
}

#[test]
fn a_group_whose_third_founder_never_started_is_complete_before_and_after_it_starts() {
    run("a_group_whose_third_founder_never_started_is_complete_before_and_after_it_starts", &TWO_FOUNDERS);
}
