//! Worker disks that fail, hang or disappear, and a wall clock that jumps. Cached files must stay readable, and new
//! writes must succeed.

use crate::cluster::short_circuit::write;
use crate::support::{Pair, block_files, files, path, read_all};
use client::{FileSystem, WriteOptions};
use futures::future::{join, join_all};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use testkit::data::Data;
use testkit::{eventually_async, mounts, process};
use tokio::time::timeout;
use types::{ErrorKind, GfsPath, WriteType};

const TIMEOUT: Duration = Duration::from_secs(60);
const FILES: u64 = 12;
const FILE_BYTES: usize = 1_500_000;
const YEAR_SECONDS: i64 = 365 * 24 * 3600;

fn file(n: u64) -> GfsPath {
    path(&format!("/file-{n}"))
}

fn content(n: u64) -> Vec<u8> {
    Data::new(22).bytes(n * 1_000, FILE_BYTES).to_vec()
}

/// Starts a worker with two storage directories, and writes files to both. With `only_cached`, every second file is not
/// persisted.
async fn start_with_files(home: &Path, disks: [&Path; 2], only_cached: bool) -> (Pair, FileSystem) {
    let [a, b] = disks.map(|disk| disk.display().to_string());
    let key = "goosefs.worker.tieredstore.level0.dirs";
    let pair = Pair::start_with(home, &[&format!("{key}.path={a},{b}"), &format!("{key}.quota=40MB")]);
    let fs = pair.client().await;
    for n in 0..FILES {
        let kind = if only_cached && n % 2 == 0 { WriteType::MustCache } else { WriteType::CacheThrough };
        write(&fs, &file(n), &content(n), kind).await;
    }
    assert!(disks.iter().all(|disk| block_files(disk).len() >= 4), "both directories must have blocks");
    (pair, fs)
}

/// Writes four new files, and reads them and all initial files.
async fn assert_service_works(fs: &FileSystem, first_new: u64) {
    for n in first_new..first_new + 4 {
        let kind = if n % 2 == 0 { WriteType::MustCache } else { WriteType::CacheThrough };
        write(fs, &file(n), &content(n), kind).await;
    }
    for n in (0..FILES).chain(first_new..first_new + 4) {
        assert_readable(fs, n).await;
    }
}

/// Passes a number to a preloaded library in the worker. The library has mapped `file`, so the file must never be
/// truncated.
fn set_control_value(file: &Path, number: i64) {
    let file = std::fs::File::options().write(true).open(file).expect("the worker created the file");
    file.write_all_at(&number.to_le_bytes(), 0).expect("written");
}

fn block_on(work: impl Future<Output = ()>) {
    tokio::runtime::Runtime::new().expect("a runtime").block_on(work);
}

#[test]
fn a_disk_that_turns_read_only_loses_no_read_and_no_block() {
    let name = "failing_disks::a_disk_that_turns_read_only_loses_no_read_and_no_block";
    mounts::isolated_with_loop_devices(name, || {
        let dir = tempfile::tempdir().expect("a directory");
        let [image, bad, good, home] = ["image", "bad", "good", "goosefs"].map(|name| dir.path().join(name));
        mounts::ext4(&image, &bad, 64);
        block_on(async {
            let (mut pair, fs) = start_with_files(&home, [&good, &bad], true).await;
            mounts::abort(&bad);
            assert_service_works(&fs, 100).await;
            let file_count = usize::try_from(FILES).expect("the number fits") + 4;
            let migrated =
                || if block_files(&good).len() == file_count { Ok(()) } else { Err(block_files(&good).len()) };
            eventually_async(TIMEOUT, || async { migrated() }).await;
            assert_service_works(&fs, 200).await;
            // The restarted worker cannot use the failed disk, and has every block without it.
            pair.kill9_worker();
            pair.start_worker();
            assert_service_works(&fs, 300).await;
        });
    });
}

/// A write in progress when the disk fails either still reaches the store, or fails completely and can be repeated.
#[test]
fn a_write_to_a_failing_disk_completes_or_leaves_nothing() {
    let name = "failing_disks::a_write_to_a_failing_disk_completes_or_leaves_nothing";
    mounts::isolated_with_loop_devices(name, || {
        let dir = tempfile::tempdir().expect("a directory");
        let [image, bad, good, home] = ["image", "bad", "good", "goosefs"].map(|name| dir.path().join(name));
        mounts::ext4(&image, &bad, 64);
        block_on(async {
            let (pair, fs) = start_with_files(&home, [&good, &bad], false).await;
            let (half, mut writers) = (FILE_BYTES / 2, Vec::new());
            for n in 100..100 + FILES {
                // The worker alternates between the directories, so change the write type after every second file.
                let write_type = Some(if n % 4 < 2 { WriteType::MustCache } else { WriteType::CacheThrough });
                let options = WriteOptions { write_type, ..WriteOptions::default() };
                let mut writer = fs.create(&file(n), options).await.expect("created");
                writer.write(&content(n)[..half]).await.expect("written");
                writer.flush().await.expect("written");
                writers.push((n, write_type, writer));
            }
            assert!(files(&bad, "tmp").len() > 2, "some writes must be on the failing disk");
            mounts::abort(&bad);
            let mut refused = 0;
            for (n, write_type, mut writer) in writers {
                let result = match writer.write(&content(n)[half..]).await {
                    Ok(()) => writer.close().await,
                    Err(error) => writer.cancel().await.and(Err(error)),
                };
                let Err(error) = result else { continue };
                assert_eq!(
                    write_type,
                    Some(WriteType::MustCache),
                    "a write through to the store must succeed: {error}"
                );
                let not_found = fs.status(&file(n)).await.expect_err("the failed write leaves no file");
                assert_eq!(not_found.kind(), ErrorKind::NotFound, "{not_found}");
                write(&fs, &file(n), &content(n), WriteType::MustCache).await;
                refused += 1;
            }
            assert!(refused > 0, "a cache-only write must have been on the failed disk");
            for n in 100..100 + FILES {
                assert_readable(&fs, n).await;
            }
            assert_service_works(&fs, 200).await;
            drop(pair);
        });
    });
}

#[test]
fn persisted_files_stay_readable_when_a_storage_directory_is_deleted() {
    let dir = tempfile::tempdir().expect("a directory");
    let [bad, good, home] = ["bad", "good", "goosefs"].map(|name| dir.path().join(name));
    block_on(async {
        let (pair, fs) = start_with_files(&home, [&good, &bad], false).await;
        std::fs::remove_dir_all(&bad).expect("removed");
        assert_service_works(&fs, 100).await;
        assert_eq!(pair.worker_metric(&working_metric(&bad)), Some(0));
        let worker = &fs.workers().await.expect("workers are listed")[0];
        let reloaded = fs.reload_worker(worker).await.expect("the directory is recreated");
        assert_eq!(reloaded.changes, [format!("{} was added: SSD, 40.00MB", bad.display())]);
        assert_service_works(&fs, 200).await;
        assert!(!block_files(&bad).is_empty());
    });
}

#[test]
fn an_emptied_storage_directory_accepts_new_blocks() {
    let dir = tempfile::tempdir().expect("a directory");
    let [bad, good, home] = ["bad", "good", "goosefs"].map(|name| dir.path().join(name));
    block_on(async {
        let (mut pair, fs) = start_with_files(&home, [&good, &bad], false).await;
        let entries = std::fs::read_dir(bad.join("blocks")).expect("readable");
        for shard in entries.map(|entry| entry.expect("readable").path()).filter(|path| path.is_dir()) {
            std::fs::remove_dir_all(shard).expect("removed");
        }
        assert_service_works(&fs, 100).await;
        assert!(!block_files(&bad).is_empty());
        pair.kill9_worker();
        pair.start_worker();
        assert_service_works(&fs, 200).await;
    });
}

#[test]
fn a_disk_without_free_inodes_evicts_old_blocks() {
    mounts::isolated("failing_disks::a_disk_without_free_inodes_evicts_old_blocks", || {
        let dir = tempfile::tempdir().expect("a directory");
        let [small, home] = ["small", "goosefs"].map(|name| dir.path().join(name));
        mounts::in_memory(&small, 64);
        mounts::limit_files(&small, 1_200);
        let key = "goosefs.worker.tieredstore.level0.dirs";
        let settings = [format!("{key}.path={}", small.display()), format!("{key}.quota=40MB")];
        block_on(async {
            let pair = Pair::start_with(&home, &settings.each_ref().map(String::as_str));
            let fs = pair.client().await;
            for n in 0..1_000 {
                write(&fs, &file(n), b"few bytes", WriteType::CacheThrough).await;
            }
            for n in 1_000..1_050 {
                eventually_async(TIMEOUT, || async {
                    let options = WriteOptions { write_type: Some(WriteType::MustCache), ..WriteOptions::default() };
                    let mut writer = fs.create(&file(n), options).await.map_err(|error| error.to_string())?;
                    let written = writer.write(b"few bytes").await;
                    let closed =
                        if written.is_ok() { writer.close().await } else { writer.cancel().await.and(written) };
                    closed.map_err(|error| error.to_string())
                })
                .await;
            }
        });
    });
}

#[test]
fn wall_clock_jumps_do_not_affect_a_worker() {
    let dir = tempfile::tempdir().expect("a directory");
    let [a, b, home] = ["a", "b", "goosefs"].map(|name| dir.path().join(name));
    std::fs::create_dir(&home).expect("created");
    let library = process::compile_preload_library(dir.path(), "clock", include_str!("../group/clock.c"));
    let offset = dir.path().join("offset");
    block_on(async {
        let (mut pair, fs) = start_with_files(&home, [&a, &b], true).await;
        pair.kill9_worker();
        pair.start_worker_with(&[("LD_PRELOAD", &library), ("CLOCK_OFFSET", &offset)]);
        for (jump, first_new) in [(YEAR_SECONDS, 100), (-YEAR_SECONDS, 200), (0, 300)] {
            set_control_value(&offset, jump);
            assert_service_works(&fs, first_new).await;
        }
        assert_eq!(pair.worker_metric("registrations_total"), Some(1), "the worker must keep its session");
    });
}

async fn assert_readable(fs: &FileSystem, n: u64) {
    assert!(read_all(fs, &file(n)).await.expect("no read fails") == content(n), "file {n}");
}

/// Returns the name of the metric that shows whether a directory accepts blocks.
fn working_metric(dir: &Path) -> String {
    format!("directory_working{{tier=\"0\",medium=\"SSD\",path=\"{}\"}}", dir.display())
}

/// Starts a cluster with files on two disks, and restarts the worker with `slow.c` preloaded for one of them. Also
/// returns that disk and the control file for its delay.
async fn start_with_slow_disk(dir: &Path, only_cached: bool) -> (Pair, FileSystem, PathBuf, PathBuf) {
    let [slow, good, home, delay] = ["slow", "good", "goosefs", "delay"].map(|name| dir.join(name));
    std::fs::create_dir(&home).expect("created");
    let library = process::compile_preload_library(dir, "slow", include_str!("slow.c"));
    let (mut pair, fs) = start_with_files(&home, [&good, &slow], only_cached).await;
    pair.kill9_worker();
    pair.start_worker_with(&[("LD_PRELOAD", &library), ("DISK", &slow), ("DISK_DELAY", &delay)]);
    (pair, fs, slow, delay)
}

#[test]
fn a_hung_disk_is_skipped_and_used_again_when_it_recovers() {
    let dir = tempfile::tempdir().expect("a directory");
    block_on(async {
        let (pair, fs, bad, delay) = start_with_slow_disk(dir.path(), false).await;
        set_control_value(&delay, -1);
        // Start more readers than the number of threads that may block on one disk.
        let paths: Vec<GfsPath> = (0..FILES).map(file).collect();
        let reads = paths.iter().map(|path| join_all((0..10).map(|_| read_all(&fs, path))));
        let outcomes = timeout(TIMEOUT, join_all(reads)).await.expect("reads do not wait for the hung disk");
        // Generating the content takes seconds. In the readers' task, that would make their probes time out.
        for (n, copies) in (0..FILES).zip(outcomes) {
            let expected = content(n);
            assert!(copies.into_iter().all(|copy| copy.expect("no read fails") == expected), "file {n}");
        }
        let metric = working_metric(&bad);
        assert_eq!(pair.worker_metric(&metric), Some(0));
        let before = block_files(&bad).len();
        timeout(TIMEOUT, assert_service_works(&fs, 100)).await.expect("the other disk accepts new blocks");
        assert_eq!(block_files(&bad).len(), before);

        set_control_value(&delay, 0);
        eventually_async(TIMEOUT, || async { pair.worker_metric(&metric) == Some(1) }).await;
        assert_service_works(&fs, 200).await;
        assert!(block_files(&bad).len() > before, "the recovered disk must accept blocks");
    });
}

#[test]
fn a_read_of_an_only_copy_waits_for_a_hung_disk() {
    let dir = tempfile::tempdir().expect("a directory");
    block_on(async {
        let (pair, fs, bad, delay) = start_with_slow_disk(dir.path(), true).await;
        set_control_value(&delay, -1);
        let recover = async {
            eventually_async(TIMEOUT, || async { pair.worker_metric(&working_metric(&bad)) == Some(0) }).await;
            set_control_value(&delay, 0);
        };
        join(join_all((0..FILES).map(|n| assert_readable(&fs, n))), recover).await;
    });
}

#[test]
fn a_worker_starts_without_a_hung_disk_and_adds_it_on_reload() {
    let dir = tempfile::tempdir().expect("a directory");
    block_on(async {
        let (mut pair, fs, bad, delay) = start_with_slow_disk(dir.path(), false).await;
        pair.kill9_worker();
        set_control_value(&delay, -1);
        pair.start_worker();
        assert_eq!(pair.worker_metric(&working_metric(&bad)), Some(0));
        assert_service_works(&fs, 100).await;
        set_control_value(&delay, 0);
        let worker = &fs.workers().await.expect("workers are listed")[0];
        // The startup check that hung holds the directory until it finishes, a moment later.
        eventually_async(TIMEOUT, || async {
            let reloaded = fs.reload_worker(worker).await.expect("the request succeeds");
            reloaded.changes.first().is_some_and(|change| change.contains("was added"))
        })
        .await;
        assert_service_works(&fs, 200).await;
        assert_eq!(pair.worker_metric(&working_metric(&bad)), Some(1));
    });
}

#[test]
fn fetched_data_bypasses_a_slow_disk() {
    let dir = tempfile::tempdir().expect("a directory");
    block_on(async {
        let (pair, fs, _, delay) = start_with_slow_disk(dir.path(), false).await;
        // These writes cache nothing, so each read fetches from the store.
        let write_and_fetch = async |first: u64| {
            for n in first..first + FILES {
                write(&fs, &file(n), &content(n), WriteType::Through).await;
                assert_readable(&fs, n).await;
            }
        };
        write_and_fetch(100).await;
        assert_eq!(pair.worker_metric("passed_bytes_total"), Some(0), "fast disks must cache everything");
        set_control_value(&delay, 1_000);
        write_and_fetch(200).await;
        assert!(pair.worker_metric("passed_bytes_total") > Some(0), "readers must not wait for the slow disk");
    });
}
