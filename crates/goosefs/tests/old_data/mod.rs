//! Starts masters and a worker of this release on directories written by earlier releases, and checks every file and
//! block.
//!
//! `fixtures/<release>/<metastore>.tar.gz` holds the state of a killed `goosefs local`, and `GROUP*.tar.gz` that of
//! three masters and a worker. CONTRIBUTING.md describes when and how to add fixtures.

mod digests;
mod group;

use crate::support::{path, read_all};
use client::{ClientConfig, FileSystem, MakeDirectory, WriteOptions};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use testkit::cluster::Cluster;
use testkit::data::Data;
use testkit::process::Process;
use types::{Mode, WriteType};

/// If this environment variable names a release, the tests create that release's fixtures instead of checking them.
/// They use the binary in [`PROGRAM_VARIABLE`], or else the one under test.
const CREATE_FIXTURE_VARIABLE: &str = "GOOSEFS_MAKE_FIXTURE";
const PROGRAM_VARIABLE: &str = "GOOSEFS_FIXTURE_PROGRAM";
const METASTORES: [&str; 2] = ["ROCKS", "HEAP"];
/// A file length that exceeds one piece, so that the block has two.
const MULTI_PIECE_BYTES: usize = 70_000;
/// The old and the new path of the file that is renamed as the last step of a fixture.
const MOVED: (&str, &str) = ("/work/moved", "/work/there");

/// A file of a fixture: its path, write type and length.
type FileSpec = (String, WriteType, usize);

/// Returns the files of a fixture.
///
/// - `longest`: the length of the longest file of each write type.
/// - `keeps_store`: whether the fixture includes the under store, and can therefore have files that exist only there.
fn files(longest: [usize; 3], keeps_store: bool) -> Vec<FileSpec> {
    let write_types = [WriteType::MustCache, WriteType::CacheThrough, WriteType::Through];
    let mut files = Vec::new();
    for (number, (write_type, longest)) in write_types.into_iter().zip(longest).enumerate() {
        for (name, length) in [("empty", 0), ("byte", 1), ("long", longest)] {
            if keeps_store || write_type != WriteType::Through || length == 0 {
                files.push((format!("/work/k{number}/{name}"), write_type, length));
            }
        }
    }
    files.push((MOVED.0.to_owned(), WriteType::MustCache, 5_000));
    files
}

/// Returns the files of a `goosefs local` fixture, whose in-memory store is lost with the process.
fn local_files() -> Vec<FileSpec> {
    files([MULTI_PIECE_BYTES; 3], false)
}

fn seed(path: &str) -> u64 {
    path.bytes().fold(7, |sum: u64, byte| sum.wrapping_mul(31).wrapping_add(u64::from(byte)))
}

/// Starts `goosefs local` with its state in `dir` and an in-memory root store. Also returns the master's RPC port.
fn start(program: &Path, logs: &Path, dir: &Path, metastore: &str) -> (Process, u16) {
    let mut cluster = Cluster::new(program, logs, 1, 1).expect("free ports").with_settings(&[
        "goosefs.master.journal.log.size.bytes.max=256KB",
        "goosefs.master.journal.checkpoint.period.entries=40",
        &format!("goosefs.master.metastore={metastore}"),
        // The in-memory store was lost with the fixture's process, so a recheck would correctly remove its files.
        "goosefs.master.mount.table.root.freshness=never",
    ]);
    cluster.start_local(dir, &["--root-ufs", "mem://root"]).expect("goosefs local becomes ready");
    let master = cluster.masters.remove(0);
    (master.process.expect("the process was started"), master.ports.rpc)
}

async fn connect(port: u16) -> FileSystem {
    let masters = vec![("127.0.0.1".to_owned(), port)];
    let config = ClientConfig { masters, user: "root".into(), replicas: 1, replicas_min: 1, ..ClientConfig::default() };
    FileSystem::connect(config).await.expect("the master responds")
}

async fn make_directory(fs: &FileSystem, target: &str) {
    let options = MakeDirectory { recursive: true, allow_exists: false, mode: Mode::new(0o755) };
    fs.make_directory(&path(target), options).await.expect("created");
}

async fn write(fs: &FileSystem, files: &[FileSpec]) {
    for number in 0..30 {
        make_directory(fs, &format!("/made/d{number}")).await;
    }
    for (target, write_type, length) in files {
        let options = WriteOptions { write_type: Some(*write_type), recursive: true, ..WriteOptions::default() };
        let mut writer = fs.create(&path(target), options).await.expect("created");
        writer.write(&Data::new(seed(target)).bytes(0, *length)).await.expect("written");
        writer.close().await.expect("closed");
    }
    fs.rename(&path(MOVED.0), &path(MOVED.1)).await.expect("renamed");
}

async fn check(fs: &FileSystem, files: &[FileSpec]) {
    assert_eq!(fs.list_all(&path("/made")).await.expect("listed").len(), 30);
    for (target, _, length) in files {
        let current = if target == MOVED.0 { MOVED.1 } else { target };
        let status = fs.status(&path(current)).await.unwrap_or_else(|error| panic!("{current}: {error}"));
        assert_eq!(
            (status.length, status.completed),
            (u64::try_from(*length).expect("the number fits"), true),
            "{current}"
        );
        let content = read_all(fs, &path(current)).await.unwrap_or_else(|error| panic!("{current}: {error}"));
        assert!(content == Data::new(seed(target)).bytes(0, *length), "{current} must have the written content");
    }
    assert!(fs.find(&path(MOVED.0)).await.expect("the request succeeds").is_none(), "the old name must be gone");
}

/// Checks that the cluster also accepts writes.
async fn write_more(fs: &FileSystem) {
    make_directory(fs, "/made/later").await;
    assert_eq!(fs.list_all(&path("/made")).await.expect("listed").len(), 31);
}

/// Returns the binary that creates fixtures.
fn fixture_program() -> PathBuf {
    std::env::var_os(PROGRAM_VARIABLE).map_or_else(|| env!("CARGO_BIN_EXE_goosefs").into(), PathBuf::from)
}

fn fixtures() -> PathBuf {
    std::path::absolute("tests/fixtures").expect("tests run in the directory of their crate")
}

#[track_caller]
fn tar(arguments: &[&str], archive: &Path, dir: &Path) {
    let status = Command::new("tar").args(arguments).arg(archive).arg("-C").arg(dir).arg(".").status();
    assert!(status.expect("tar starts").success(), "tar {}", archive.display());
}

/// Creates the fixtures of a release.
fn create_fixtures(release: &str) {
    let program = fixture_program();
    let target = fixtures().join(release);
    std::fs::create_dir_all(&target).expect("created");
    for metastore in METASTORES {
        let dir = tempfile::tempdir().expect("a directory");
        let state = dir.path().join("state");
        // The first release does not create this directory for a HEAP metastore.
        std::fs::create_dir_all(state.join("metastore")).expect("created");
        let (process, port) = start(&program, dir.path(), &state, metastore);
        tokio::runtime::Runtime::new()
            .expect("a runtime")
            .block_on(async { write(&connect(port).await, &local_files()).await });
        process.kill9().expect("the process is killed");
        std::fs::remove_dir_all(state.join("logs")).expect("the logs are removed");
        tar(&["--owner=0", "--group=0", "--sparse", "-czf"], &target.join(format!("{metastore}.tar.gz")), &state);
    }
}

#[test]
fn directories_of_every_earlier_release_open_with_every_file_and_block() {
    if let Ok(release) = std::env::var(CREATE_FIXTURE_VARIABLE) {
        return create_fixtures(&release);
    }
    let releases = std::fs::read_dir(fixtures()).expect("fixtures").map(|entry| entry.expect("readable").path());
    let mut opened = 0;
    for release in releases {
        for metastore in METASTORES {
            let archive = release.join(format!("{metastore}.tar.gz"));
            if !archive.exists() {
                continue;
            }
            let dir = tempfile::tempdir().expect("a directory");
            let state = dir.path().join("state");
            std::fs::create_dir_all(&state).expect("created");
            tar(&["--no-same-owner", "-xzpf"], &archive, &state);
            let (process, port) = start(env!("CARGO_BIN_EXE_goosefs").as_ref(), dir.path(), &state, metastore);
            tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
                let fs = connect(port).await;
                check(&fs, &local_files()).await;
                write_more(&fs).await;
            });
            let status = process.terminate(Duration::from_secs(60)).expect("the process stops");
            assert!(status.success(), "a clean stop exited with {status}");
            opened += 1;
        }
    }
    assert!(opened >= METASTORES.len(), "the fixtures of at least the first release must exist");
}
