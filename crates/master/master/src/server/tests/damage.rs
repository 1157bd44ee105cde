//! Starts a master on corrupted files. It must report a repair or name the problem, and never panic or silently lose or
//! alter acknowledged records.

use super::*;
use bytes::Bytes;
use master_shared::config::GroupConfig;
use meta::{CreateDirectory, Family, Rename, SetXattr};
use std::collections::BTreeMap;
use std::path::PathBuf;
use testkit::TestRng;
use testkit::damage::{copy_tree, damage};

/// Number of entries between two metastore flushes.
const CHECKPOINT_ENTRIES: u64 = 40;
/// The path that the log's last batch creates. A single master may treat a corrupt last batch as torn (SEMANTICS.md).
const LAST_PATH: &str = "/last/one";
/// Length of the longest key of any family.
const KEY_BYTES_MAX: usize = 512;

type Records = BTreeMap<(Family, Bytes), Bytes>;

/// The kind of master under test.
#[derive(Clone)]
struct MasterKind {
    metastore: Metastore,
    /// Set for the last member of a group, which continues after a forced recovery. None for a master that was always
    /// single.
    group: Option<GroupConfig>,
}

fn small_config(dir: &Path, root: &Path, kind: &MasterKind) -> MasterConfig {
    MasterConfig {
        metastore: kind.metastore,
        group: kind.group.clone(),
        root_ufs: root.to_str().expect("the path is valid UTF-8").to_owned(),
        segment_bytes: 64 << 10,
        checkpoint_entries: CHECKPOINT_ENTRIES,
        memory_budget_bytes: 16 << 20,
        ..config(dir)
    }
}

async fn open_master(config: &MasterConfig) -> Result<Master, Error> {
    if let Some(group) = &config.group {
        // The previous master may still be releasing the port.
        testkit::eventually_async(TIMEOUT, || async { std::net::TcpListener::bind(group.listen) }).await;
    }
    let master = Master::start(config.clone(), Arc::new(SystemClock), Arc::new(SystemEntropy)).await?;
    if config.group.is_some() {
        // A single master already leads when its start returns.
        let leads_or_ends = || async { master.handle.shared.leads() || master.fatal.borrow().is_some() };
        testkit::eventually_async(TIMEOUT, leads_or_ends).await;
        // After this read, the master has applied all committed entries. If it cannot, later requests report the reason
        // again.
        drop(master.handle.read(|_| Ok(())).await);
    }
    Ok(master)
}

/// Returns every record except the counters, and checks that a scan and a lookup agree on each.
fn records(master: &Master) -> Result<Records, Error> {
    master.handle.shared.read_any(|read| {
        let mut all = Records::new();
        for family in Family::ALL.into_iter().filter(|family| *family != Family::State) {
            for (key, value) in read.scan(family, &[], &[0xff; KEY_BYTES_MAX], usize::MAX)? {
                assert_eq!(read.get(family, &key)?.as_ref(), Some(&value), "a scan and a lookup agree");
                all.insert((family, key), value);
            }
        }
        Ok(all)
    })
}

fn directory(path: &str) -> Op {
    let path = GfsPath::parse(path).expect("a path");
    Op::CreateDirectory(CreateDirectory { path, recursive: true, allow_exists: false, mode: Mode::new(0o755) })
}

/// Makes enough changes for the metastore to be flushed, and to leave unflushed entries in the log.
async fn make_changes(handle: &Handle, round: u64) {
    for n in 0..12 {
        submit(handle, directory(&format!("/r{round}/d{n}"))).await;
        let path = GfsPath::parse(&format!("/r{round}/d{n}/f")).expect("a path");
        let (mode, write_type) = (Mode::new(0o644), Some(WriteType::MustCache));
        let file = CreateFile { path: path.clone(), block_bytes: BLOCK_BYTES, recursive: false, mode, write_type };
        submit(handle, Op::CreateFile(file)).await;
        let value = Some(vec![7; 300 * usize::try_from(n).expect("small")]);
        submit(handle, Op::SetXattr(SetXattr { path: path.clone(), name: "note".into(), value })).await;
        let to = GfsPath::parse(&format!("/r{round}/d{n}/renamed")).expect("a path");
        submit(handle, Op::Rename(Rename { path, to })).await;
    }
    let path = GfsPath::parse(&format!("/r{round}/d3")).expect("a path");
    submit(handle, Op::Remove(Remove { path, recursive: true, goosefs_only: false })).await;
}

/// The files of a killed master, and its acknowledged records without and with the last batch.
struct CrashImage {
    dir: PathBuf,
    root: PathBuf,
    acknowledged: [Records; 2],
}

async fn create_crash_image(dir: &Path, kind: &MasterKind) -> CrashImage {
    let (live, root, image) = (dir.join("live"), dir.join("ufs"), dir.join("image"));
    std::fs::create_dir_all(&live).expect("a directory");
    let config = small_config(&live, &root, kind);
    std::fs::create_dir_all(&config.root_ufs).expect("a root store");
    crate::format(&config, &SystemEntropy, false).expect("empty directories");
    let mut first = config.clone();
    if let Some(group) = &mut first.group {
        group.recover = true;
    }
    let master = open_master(&first).await.expect("a fresh master");
    for round in 0..4 {
        make_changes(&master.handle, round).await;
    }
    submit(&master.handle, directory("/last")).await;
    master.stop(Duration::from_secs(10)).await.expect("a clean stop");
    let master = open_master(&config).await.expect("the master reopens its files");
    make_unflushed_changes(&master.handle).await;
    let is_settled = || async {
        let all = records(&master).expect("healthy");
        !all.keys().any(|(family, _)| matches!(family, Family::Detached | Family::Intents))
    };
    testkit::eventually_async(TIMEOUT, is_settled).await;
    let before = records(&master).expect("healthy");
    submit(&master.handle, directory(LAST_PATH)).await;
    let after = records(&master).expect("healthy");
    copy_tree(&live, &image).expect("copied");
    master.stop(Duration::from_secs(10)).await.expect("a clean stop");
    assert!(before != after);
    CrashImage { dir: image, root, acknowledged: [before, after] }
}

/// Makes too few changes for a flush, so that they exist only in the log.
async fn make_unflushed_changes(handle: &Handle) {
    for n in 0..CHECKPOINT_ENTRIES / 4 {
        submit(handle, directory(&format!("/tail/d{n}"))).await;
    }
}

/// Starts a master on corrupted files, and classifies the outcome. The error describes forbidden behaviour.
async fn outcome(image: &CrashImage, dir: &Path, kind: &MasterKind) -> Result<&'static str, String> {
    let location = dir.to_str().expect("the path is valid UTF-8");
    let check_message =
        |message: &str| match message.contains(location) && !message.contains("panicked") && message.contains(';') {
            true => Ok(()),
            false => Err(format!("it does not say what is wrong where and what to do: {message}")),
        };
    let master = match open_master(&small_config(dir, &image.root, kind)).await {
        Ok(master) => master,
        Err(error) => return check_message(&error.to_string()).map(|()| "refused at the start"),
    };
    let (verdict, is_healthy) = exercise(image, &master, check_message).await;
    // Stop the master in any case, because it would interfere with the next one.
    match master.stop(Duration::from_secs(10)).await {
        Err(error) if verdict.is_ok() && is_healthy => Err(format!("it does not stop cleanly: {error}")),
        Err(error) if error.to_string().contains("panicked") => Err(error.to_string()),
        Ok(()) | Err(_) => verdict,
    }
}

/// Reads from and writes to a started master. Returns the outcome, and whether the master stayed healthy.
async fn exercise(
    image: &CrashImage,
    master: &Master,
    check_message: impl Fn(&str) -> Result<(), String>,
) -> (Result<&'static str, String>, bool) {
    let actual = records(master);
    let verdict = match &actual {
        Err(error) => check_message(&error.to_string()).map(|()| "refused when read"),
        Ok(all) if *all == image.acknowledged[1] => Ok("unharmed or repaired"),
        Ok(all) if *all == image.acknowledged[0] => Ok("without the last batch"),
        Ok(all) => Err(difference(all, &image.acknowledged[1])),
    };
    // The master must keep working as far as it can, or explain why it stops.
    for round in 0..4 {
        let caller = Principal::system();
        let checked = match master.handle.submit(&caller, None, directory(&format!("/r{round}/d1/new"))).await {
            Ok(_) | Err(Error::Stopping) => Ok(()),
            Err(error @ (Error::Database(_) | Error::Start(_))) => check_message(&error.to_string()),
            Err(error) => Err(format!("a new directory is refused: {error}")),
        };
        if let Err(error) = checked {
            return (Err(error), false);
        }
    }
    let fatal = master.fatal.borrow().clone();
    let is_healthy = fatal.is_none() && actual.is_ok();
    match fatal.as_deref().map_or(Ok(()), check_message) {
        Ok(()) => (verdict, is_healthy),
        Err(error) => (Err(error), is_healthy),
    }
}

fn difference(actual: &Records, expected: &Records) -> String {
    let lost = expected.keys().filter(|key| !actual.contains_key(*key)).count();
    let unexpected = actual.iter().filter(|(key, value)| expected.get(*key) != Some(value)).count();
    format!("it lost {lost} of {} records and holds {unexpected} that nobody wrote", expected.len())
}

fn campaign(kind: &MasterKind, times: u64) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let dir = tempfile::tempdir().expect("a directory");
    runtime.block_on(async {
        let image = create_crash_image(dir.path(), kind).await;
        let unharmed = dir.path().join("unharmed");
        copy_tree(&image.dir, &unharmed).expect("copied");
        assert_eq!(outcome(&image, &unharmed, kind).await, Ok("unharmed or repaired"));
        let mut verdicts: BTreeMap<&str, u64> = BTreeMap::new();
        let mut failed = Vec::new();
        for seed in 0..times {
            let copy = dir.path().join(format!("seed-{seed}"));
            copy_tree(&image.dir, &copy).expect("copied");
            let injected = damage(&copy, &mut TestRng::new(seed)).expect("files").expect("one with bytes");
            match outcome(&image, &copy, kind).await {
                Ok("without the last batch") if !injected.file.starts_with(copy.join("journal")) => {
                    failed.push(format!("seed {seed}: {injected}: the last batch is lost"));
                }
                Ok(verdict) => *verdicts.entry(verdict).or_default() += 1,
                Err(error) => failed.push(format!("seed {seed}: {injected}: {error}")),
            }
            // A master that has failed may still be shutting down.
            testkit::eventually_async(TIMEOUT, || async { std::fs::remove_dir_all(&copy) }).await;
        }
        assert!(failed.is_empty(), "{} of {times} fail:\n{}", failed.len(), failed.join("\n"));
        println!("{:?}: {verdicts:?}", kind.metastore);
    });
}

#[test]
fn corrupt_file_is_repaired_or_reported_with_rocks() {
    campaign(&MasterKind { metastore: Metastore::Rocks, group: None }, 5 * testkit::rounds(10));
}

#[test]
fn corrupt_file_is_repaired_or_reported_with_heap() {
    campaign(&MasterKind { metastore: Metastore::Heap, group: None }, 2 * testkit::rounds(10));
}

/// A group member also has the group file, which records its member id.
#[test]
fn corrupt_file_is_repaired_or_reported_in_a_group() {
    let ports = testkit::ports::free_ports(3).expect("free ports");
    let members: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let group = GroupConfig {
        own: members[0].clone(),
        listen: members[0].parse().expect("an address"),
        members,
        election_timeout: Duration::from_millis(100),
        heartbeat: Duration::from_millis(20),
        retained_entries: 1_000,
        snapshot_bandwidth: None,
        priority: 0,
        recover: false,
    };
    campaign(&MasterKind { metastore: Metastore::Heap, group: Some(group) }, testkit::rounds(10));
}
