//! Tests of three masters as real processes: elections, faults under load, official clients and refused requests.

mod backup;
mod chaos;
mod disk_reads;
mod disks;
mod members;
mod permissions;
mod prefetch;
mod reads;
mod repair;
mod runbook;
mod sessions;
mod silent_master;
mod support;
mod unfinished;
mod unfit;
mod writes;

use client::{FileSystem, MakeDirectory, WriteOptions};
use goosefs_sdk::client::WorkerManagerClient;
use goosefs_sdk::config::GoosefsConfig;
use goosefs_sdk::fs::BaseFileSystem;
use goosefs_sdk::io::{GoosefsFileReader, GoosefsFileWriter};
use goosefs_sdk::proto::grpc::file::{CreateFilePOptions, WritePType};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use support::{Group, MASTERS, TIMEOUT};
use testkit::data::Data;
use types::{ErrorKind, GfsPath, Mode, WriteType};

/// The maximum number of calls that an official client abandons per fault. It keeps using the broken connection for a
/// few calls.
const MAX_ABANDONED_CALLS: usize = 8;
const FILE_BYTES: usize = 100_000;

fn path(text: &str) -> GfsPath {
    GfsPath::parse(text).expect("a path")
}

fn content(seed: u64) -> Vec<u8> {
    Data::new(seed).bytes(0, FILE_BYTES).to_vec()
}

async fn connect_official(group: &Group) -> Arc<BaseFileSystem> {
    let masters: Vec<String> = group.rpc_addrs().iter().map(ToString::to_string).collect();
    let properties = format!(
        "goosefs.master.rpc.addresses={}\n\
         goosefs.security.authentication.type=SIMPLE\n\
         goosefs.security.login.username=root\n\
         goosefs.user.file.replication.durable=1\n\
         goosefs.user.file.replication.durable.min=1\n",
        masters.join(",")
    );
    BaseFileSystem::connect(GoosefsConfig::from_properties_str(&properties))
        .await
        .expect("the official client connects")
}

/// Returns whether `error` is the official client's report of a connection that broke before, during or at the end of a
/// call.
fn is_transport_error(error: &str) -> bool {
    ["transport error", "transport::Error", "hyper::Error"].iter().any(|words| error.contains(words))
}

/// Writes a file with the official client. Returns false if the client abandoned a call that was in flight when its
/// master died: it retries UNAVAILABLE, but not transport errors.
async fn write(fs: &BaseFileSystem, path: &str, data: &[u8], write_type: WritePType) -> bool {
    let options = Some(CreateFilePOptions { write_type: Some(write_type as i32), ..CreateFilePOptions::default() });
    let context = fs.context().clone();
    match GoosefsFileWriter::write_file_with_context_and_options(context, path, data, options).await {
        Ok(written) => assert_eq!(written, data.len() as u64),
        Err(err) if is_transport_error(&err.to_string()) => return false,
        Err(err) => panic!("cannot write {path}: {err}"),
    }
    true
}

/// Reads a file with the official client, and retries after transport errors.
async fn read(fs: &BaseFileSystem, path: &str) -> Vec<u8> {
    for _ in 0..MAX_ABANDONED_CALLS {
        match GoosefsFileReader::read_file_with_context(fs.context().clone(), path).await {
            Ok(bytes) => return bytes.to_vec(),
            Err(err) if is_transport_error(&err.to_string()) => {}
            Err(err) => panic!("cannot read {path}: {err}"),
        }
    }
    panic!("cannot read {path}: {MAX_ABANDONED_CALLS} transport errors");
}

/// Writes files and reads them back with the official client until `stop` is set. Returns the numbers of the
/// acknowledged files and the count of abandoned writes.
async fn write_and_read(fs: Arc<BaseFileSystem>, stop: Arc<AtomicBool>, done: Arc<AtomicU64>) -> (Vec<u64>, usize) {
    let (mut acknowledged, mut abandoned) = (Vec::new(), 0);
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let (name, data) = (format!("/official/f{number}"), content(number));
        let kind = if number.is_multiple_of(2) { WritePType::MustCache } else { WritePType::CacheThrough };
        if write(&fs, &name, &data, kind).await {
            assert!(read(&fs, &name).await == data, "{name}");
            acknowledged.push(number);
            done.fetch_add(1, Ordering::Relaxed);
        } else {
            abandoned += 1;
        }
    }
    (acknowledged, abandoned)
}

/// Creates and renames directories with the native client until `stop` is set, and returns their count. Panics if an
/// operation is lost or applied twice.
async fn create_and_rename(fs: FileSystem, stop: Arc<AtomicBool>, done: Arc<AtomicU64>) -> u64 {
    let options = MakeDirectory { recursive: false, allow_exists: false, mode: Mode::new(0o755) };
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        let (created, renamed) = (path(&format!("/own/made{count}")), path(&format!("/own/renamed{count}")));
        fs.make_directory(&created, options)
            .await
            .unwrap_or_else(|err| panic!("{created} must be created exactly once: {err}"));
        fs.rename(&created, &renamed)
            .await
            .unwrap_or_else(|err| panic!("{created} must be renamed exactly once: {err}"));
        count += 1;
        done.store(count, Ordering::Relaxed);
    }
    count
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_three_masters_serve_and_the_third_catches_up_from_the_log() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::start(dir.path(), &["goosefs.master.journal.checkpoint.period.entries=20"]);
    let leader = group.leader();
    let lagging = (leader + 1) % MASTERS;
    for n in 0..MASTERS {
        testkit::eventually(TIMEOUT, || group.is_ready(n));
    }
    group.kill9(lagging);
    let fs = FileSystem::connect(group.client_config()).await.expect("two of three masters are a quorum");
    let options = MakeDirectory { recursive: false, allow_exists: false, mode: Mode::new(0o755) };
    // The leader retains the log for the stopped master across several checkpoints.
    for n in 0..200 {
        fs.make_directory(&path(&format!("/d{n}")), options).await.expect("created");
    }
    testkit::eventually(TIMEOUT, || group.master(leader).output().contains("a master is far behind or unreachable"));
    group.start_master(lagging);
    group.wait_for_catch_up(lagging);
    // Without the old leader, the group needs the vote and the log of the master that caught up.
    group.kill9(leader);
    group.leader();
    assert_eq!(fs.list_all(&path("/")).await.expect("listed").len(), 200);
    fs.make_directory(&path("/after"), options).await.expect("two masters keep serving");
    // A single master has no quorum and must refuse requests.
    let survivor = group.leader();
    let other = (0..MASTERS).find(|n| *n != survivor && *n != leader).expect("there is a third master");
    group.kill9(other);
    let config = client::ClientConfig { rpc_timeout: std::time::Duration::from_secs(3), ..group.client_config() };
    let failure = match FileSystem::connect(config).await {
        Ok(fs) => fs.make_directory(&path("/never"), options).await.expect_err("no quorum"),
        Err(error) => error,
    };
    assert!(matches!(failure.kind(), ErrorKind::Unavailable | ErrorKind::Timeout), "{failure}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_transferred_and_the_new_leader_knows_block_locations() {
    let dir = tempfile::tempdir().expect("a directory");
    let group = Group::start(dir.path(), &[]);
    let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
    let data = content(1);
    let options = WriteOptions { write_type: Some(WriteType::MustCache), ..WriteOptions::default() };
    let mut writer = fs.create(&path("/cached"), options).await.expect("created");
    writer.write(&data).await.expect("written");
    writer.close().await.expect("closed");
    for n in 0..MASTERS {
        testkit::eventually(TIMEOUT, || group.metric(n, "Master.BlockLocations") == Some(1));
        testkit::eventually(TIMEOUT, || group.metric(n, "Cluster.Workers") == Some(1));
    }
    let old = group.leader();
    let next = (old + 1) % MASTERS;
    let info = group.run(&["fsadmin", "journal", "quorum", "info"]);
    assert!(info.contains(&format!("{}  LEADER", group.journal_address(old))), "{info}");
    let elected = group.run(&["fsadmin", "journal", "quorum", "elect", "-address", &group.journal_address(next)]);
    assert!(elected.contains("leads"), "{elected}");
    assert_eq!(group.leader(), next);
    let status = fs.status(&path("/cached")).await.expect("found");
    assert!(
        status.blocks.iter().all(|block| !block.locations.is_empty()),
        "the locations must be known immediately: {status:?}"
    );
    let sdk = connect_official(&group).await;
    assert!(read(&sdk, "/cached").await == data);
    let report = group.run(&["fsadmin", "report"]);
    assert!(report.contains(&format!("Journal Member: {} (leader)", group.journal_address(next))), "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_serves_the_worker_list_but_no_metadata() {
    let dir = tempfile::tempdir().expect("a directory");
    let group = Group::start(dir.path(), &[]);
    let leader = group.leader();
    for n in (0..MASTERS).filter(|n| *n != leader) {
        testkit::eventually(TIMEOUT, || group.metric(n, "Cluster.Workers") == Some(1));
        let config = GoosefsConfig::new(group.rpc_addrs()[n].to_string()).with_auth_username("root");
        let workers = WorkerManagerClient::connect(&config).await.expect("connected");
        assert_eq!(workers.get_worker_info_list().await.expect("every master serves the worker list").len(), 1);
        // Our client learns the leader from the follower, which refuses its calls.
        let address = group.rpc_addrs()[n];
        let masters = vec![(address.ip().to_string(), address.port())];
        let fs = FileSystem::connect(client::ClientConfig { masters, ..group.client_config() }).await;
        let fs = fs.expect("connected");
        fs.status(&path("/")).await.expect("the leader serves metadata");
        let served_by = fs.master_info().await.expect("the leader responds").rpc_port;
        assert_eq!(served_by, u32::from(group.rpc_addrs()[leader].port()));
    }
}

#[test]
fn a_reformatted_master_is_refused_by_the_group() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::format(dir.path(), &[]);
    (0..MASTERS).for_each(|n| group.start_master(n));
    let leader = group.leader();
    let blank = (leader + 1) % MASTERS;
    testkit::eventually(TIMEOUT, || group.is_ready(blank));
    // A master with a replaced disk may have forgotten its votes and acknowledged entries.
    group.stop_master(blank);
    group.format_master(blank, &["--force"]);
    group.start_master(blank);
    group.master(blank).wait_for_line("has a different disk than before", TIMEOUT).expect("the master logs the reason");
    assert!(!group.is_ready(blank));
    assert_eq!(group.leader(), leader, "the other masters keep serving");
}

/// Creates directories in the root with the native client until `stop` is set, and returns their count. Panics if a
/// call fails.
async fn write_and_count(fs: FileSystem, stop: Arc<AtomicBool>, done: Arc<AtomicU64>) -> u64 {
    let options = MakeDirectory { recursive: false, allow_exists: false, mode: Mode::new(0o755) };
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        let name = path(&format!("/load{count}"));
        fs.make_directory(&name, options)
            .await
            .unwrap_or_else(|err| panic!("{name} must be created exactly once: {err}"));
        count += 1;
        done.store(count, Ordering::Relaxed);
    }
    count
}
