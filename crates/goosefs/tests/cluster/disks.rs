//! Adds, resizes and removes storage directories while the worker serves requests.

use crate::cluster::short_circuit::write;
use crate::support::{Pair, block_files, path, read_all};
use client::FileSystem;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use testkit::data::Data;
use testkit::eventually_async;
use types::{GfsPath, WriteType};

const TIMEOUT: Duration = Duration::from_secs(60);
const FILES: u64 = 12;
const FILE_BYTES: usize = 1_500_000;
const MIB: u64 = 1 << 20;

struct Disks {
    pair: Pair,
    home: PathBuf,
}

impl Disks {
    /// Writes a site file with these storage directories and their quotas in MiB.
    fn write_site_file(home: &Path, disks: &[(&Path, u64)], extra_settings: &str) {
        let list = |item: fn(&(&Path, u64)) -> String| disks.iter().map(item).collect::<Vec<_>>().join(",");
        let (paths, quotas) = (list(|(path, _)| path.display().to_string()), list(|(_, mib)| format!("{mib}MB")));
        let key = "goosefs.worker.tieredstore";
        let site = format!("{key}.level0.dirs.path={paths}\n{key}.level0.dirs.quota={quotas}\n{extra_settings}\n");
        std::fs::write(home.join("goosefs-site.properties"), site).expect("written");
    }

    /// Runs `fsadmin reloadWorker` as `user`, and returns the worker's report or error.
    fn reload(&self, user: &str) -> Result<serde_json::Value, String> {
        let port = self.pair.client_config().masters[0].1;
        let output = Command::new(env!("CARGO_BIN_EXE_goosefs"))
            .arg(format!("-Dgoosefs.master.rpc.addresses=127.0.0.1:{port}"))
            .arg(format!("-Dgoosefs.security.login.username={user}"))
            .args(["fsadmin", "reloadWorker", "127.0.0.1", "--json"])
            .env("GOOSEFS_CONF_DIR", &self.home)
            .output()
            .expect("the program starts");
        let mut document: serde_json::Value = serde_json::from_slice(&output.stdout).expect("one JSON document");
        let worker = document["workers"][0].take();
        match worker["error"].as_str() {
            None => Ok(worker),
            Some(error) => Err(error.to_owned()),
        }
    }

    /// Waits until the worker uses exactly these directories.
    async fn wait_for_directories(&self, disks: &[&Path]) {
        eventually_async(TIMEOUT, || async {
            let report = self.reload("root").expect("the reload succeeds");
            let in_use = report["directories"].as_array().expect("a list");
            let in_use: Vec<&Path> =
                in_use.iter().filter_map(|directory| directory["path"].as_str()).map(Path::new).collect();
            if in_use == disks { Ok(()) } else { Err(report.to_string()) }
        })
        .await;
    }
}

fn file(n: u64) -> GfsPath {
    path(&format!("/file-{n}"))
}

fn content(n: u64) -> Vec<u8> {
    Data::new(21).bytes(n * 1_000, FILE_BYTES).to_vec()
}

/// Repeatedly reads all files and writes a new one until `stop` is set. Counts the completed passes in `passes`.
async fn run_workload(fs: &FileSystem, stop: &AtomicBool, passes: &AtomicU64) {
    while !stop.load(Ordering::Relaxed) {
        for n in 0..FILES {
            assert!(read_all(fs, &file(n)).await.expect("no read fails") == content(n), "file {n}");
        }
        let pass = passes.fetch_add(1, Ordering::Relaxed);
        write(fs, &path(&format!("/new-{pass}")), &content(pass)[..100_000], WriteType::MustCache).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_are_added_and_removed_while_the_worker_serves() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = dir.path().join("goosefs");
    std::fs::create_dir(&home).expect("created");
    let [a, b, c] = ["a", "b", "c"].map(|name| dir.path().join(name));
    Disks::write_site_file(&home, &[(&a, 100)], "");
    let mut disks = Disks { pair: Pair::start_with(&home, &[]), home: home.clone() };
    let fs = disks.pair.client().await;
    for n in 0..FILES {
        // Half of the files exist only in the cache.
        let kind = if n % 2 == 0 { WriteType::MustCache } else { WriteType::CacheThrough };
        write(&fs, &file(n), &content(n), kind).await;
    }
    let (stop, passes) = (AtomicBool::new(false), AtomicU64::new(0));
    let operate = async {
        Disks::write_site_file(&home, &[(&a, 100), (&b, 60)], "goosefs.worker.rpc.threads=3");
        let report = disks.reload("root").expect("the reload succeeds");
        assert_eq!(report["changes"], serde_json::json!([format!("{} was added: SSD, 60.00MB", b.display())]));
        assert_eq!(report["atNextStart"], serde_json::json!(["goosefs.worker.rpc.threads"]));
        eventually_async(TIMEOUT, || async { fs.capacity_bytes().await.expect("the master responds") == 160 * MIB })
            .await;

        Disks::write_site_file(&home, &[(&b, 80)], "");
        disks.wait_for_directories(&[&b]).await;
        assert_eq!(block_files(&a), Vec::<PathBuf>::new());
        eventually_async(TIMEOUT, || async { fs.capacity_bytes().await.expect("the master responds") == 80 * MIB })
            .await;
        let capacity_metric = format!("directory_capacity_bytes{{tier=\"0\",medium=\"SSD\",path=\"{}\"}}", b.display());
        assert_eq!(disks.pair.worker_metric(&capacity_metric), i64::try_from(80 * MIB).ok());

        Disks::write_site_file(&home, &[(Path::new("/dev/null/disk"), 10)], "");
        let error = disks.reload("root").expect_err("the path is not a directory");
        assert!(error.contains("/dev/null/disk"), "{error}");
        let error = disks.reload("stranger").expect_err("the user is not a superuser");
        assert!(error.contains("reload a worker's settings; stranger is neither"), "{error}");
        let before = passes.load(Ordering::Relaxed);
        eventually_async(TIMEOUT, || async { passes.load(Ordering::Relaxed) > before + 1 }).await;
        stop.store(true, Ordering::Relaxed);
    };
    tokio::join!(operate, run_workload(&fs, &stop, &passes));

    // Kill the worker during a drain, which the bandwidth limit slows down. The drain must resume after the restart.
    Disks::write_site_file(&home, &[(&c, 100)], "goosefs.worker.tieredstore.move.bandwidth=4MB");
    disks.reload("root").expect("the reload succeeds");
    eventually_async(TIMEOUT, || async { c.join("blocks").exists() && !block_files(&c).is_empty() }).await;
    assert!(!block_files(&b).is_empty(), "the drain must still be in progress");
    disks.pair.kill9_worker();
    disks.pair.start_worker();
    disks.wait_for_directories(&[&c]).await;
    for n in 0..FILES {
        assert!(read_all(&fs, &file(n)).await.expect("nothing is lost") == content(n), "file {n}");
    }
}
