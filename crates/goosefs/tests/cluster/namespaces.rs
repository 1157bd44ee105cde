//! Creates, lists, changes and deletes namespaces with the real commands, over a real S3 server and a local directory.

use crate::support::{BUCKET, Bucket, Local, path, read_all};
use client::{FileSystem, Freshness, NewNamespace, Remove, WriteOptions};
use futures::TryStreamExt;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;
use testkit::eventually;
use testkit::s3::S3Server;
use types::{ErrorKind, FreshnessPolicy, LoadMetadata, WriteType};

const TIMEOUT: Duration = Duration::from_secs(30);
/// The number of clients that list one directory concurrently.
const LISTERS: usize = 16;
/// The limit on the master's memory growth while it loads a directory of any size. It covers the memtables, the cache
/// and one page.
const GROWTH_BYTES: u64 = 320 << 20;
/// The number of entries in one page of a store listing.
const PAGE_ENTRIES: u64 = 1_000;

/// Runs a command against the cluster.
fn goosefs(local: &Local, args: &[&str]) -> Output {
    let (host, port) = local.client_config().masters.remove(0);
    let home = tempfile::tempdir().expect("a temporary directory");
    Command::new(env!("CARGO_BIN_EXE_goosefs"))
        .env_clear()
        .env("HOME", home.path())
        .current_dir(home.path())
        .arg(format!("-Dgoosefs.master.rpc.addresses={host}:{port}"))
        .arg("-Dgoosefs.security.login.username=root")
        .args(args)
        .output()
        .expect("the program starts")
}

/// Runs a command that must succeed, and returns its standard output.
fn run_ok(local: &Local, args: &[&str]) -> String {
    let output = goosefs(local, args);
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs a command that must fail, and returns its one-line error message.
fn run_err(local: &Local, args: &[&str]) -> String {
    let output = goosefs(local, args);
    assert_eq!(output.status.code(), Some(1), "{args:?}: {}", String::from_utf8_lossy(&output.stdout));
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(text.lines().count(), 1, "expected one line: {text}");
    text
}

async fn write(fs: &FileSystem, file: &str, content: &[u8]) -> client::Result<()> {
    let mut writer = fs.create(&path(file), WriteOptions::default()).await?;
    writer.write(content).await?;
    writer.close().await
}

/// Lists a directory, and syncs it with the store unless it was synced within `interval`.
async fn list(fs: &FileSystem, directory: &str, interval: Duration) -> Vec<String> {
    let freshness = Freshness { load: LoadMetadata::Once, sync_interval: Some(interval) };
    let entries = fs.list_with(&path(directory), freshness).await.expect("listed");
    entries.map_ok(|entry| entry.path.to_string()).try_collect().await.expect("the listing completes")
}

async fn read(fs: &FileSystem, file: &str) -> client::Result<Vec<u8>> {
    read_all(fs, &path(file)).await
}

/// Returns a file below `dir` that contains `needle`, if there is one.
fn find_file_containing(dir: &Path, needle: &[u8]) -> Option<std::path::PathBuf> {
    let mut pending = vec![dir.to_owned()];
    while let Some(dir) = pending.pop() {
        for entry in std::fs::read_dir(&dir).expect("a readable directory") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                pending.push(path);
            } else if let Ok(bytes) = std::fs::read(&path)
                && bytes.windows(needle.len()).any(|window| window == needle)
            {
                return Some(path);
            }
        }
    }
    None
}

#[test]
fn a_namespace_survives_restarts_and_never_exposes_its_secrets() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let dir = tempfile::tempdir().expect("a directory");
    let bucket = Bucket::start(&dir.path().join("s3"));
    let (store, proxy) = (&bucket.store, &bucket.proxy);
    let mut local = Local::start(&dir.path().join("goosefs"));

    let attributes = S3Server::properties(proxy.endpoint()).map(|(key, value)| format!("{key}={value}"));
    let secrets = store.secrets().map(|(key, value)| format!("{key}={value}"));
    let mut create = vec!["ns", "create", "lake", "s3://bucket", "--wPolicy", "CACHE_THROUGH"];
    attributes.iter().for_each(|attribute| create.extend(["--attribute", attribute]));
    secrets.iter().for_each(|secret| create.extend(["--secret", secret]));
    assert_eq!(run_ok(&local, &create), "Namespace lake created over s3://bucket\n");
    let again = run_err(&local, &create);
    assert!(again.contains("/lake"), "{again}");

    let nas = dir.path().join("nas");
    std::fs::create_dir(&nas).expect("a directory");
    let nas_uri = nas.to_str().expect("valid UTF-8");
    run_ok(&local, &["ns", "create", "nas", nas_uri, "--wPolicy", "MUST_CACHE", "--rPolicy", "CACHE_CONSISTENT"]);
    let nested = nas.join("deep");
    std::fs::create_dir(&nested).expect("a directory");
    let message = run_err(&local, &["ns", "create", "deep", nested.to_str().expect("valid UTF-8")]);
    assert!(message.contains("/nas"), "the error must name the enclosing namespace: {message}");
    let message = run_err(&local, &["ns", "create", "away", "/no/such/directory"]);
    assert!(message.contains("/no/such/directory"), "{message}");

    let describe = |local: &Local| {
        let listed = run_ok(local, &["ns", "ls", "--timestamp"]);
        let json = run_ok(local, &["ns", "ls", "--json"]);
        let stat = run_ok(local, &["ns", "stat", "lake"]);
        let stat_nas = run_ok(local, &["ns", "stat", "nas"]);
        for text in [&listed, &json, &stat, &run_ok(local, &["getConf"]), &run_ok(local, &["fsadmin", "report"])] {
            assert!(!text.contains(store.secret_key()), "{text}");
        }
        (listed, json, stat, stat_nas)
    };
    let before = describe(&local);
    assert!(before.0.contains("lake") && before.0.contains("s3://bucket") && before.0.contains("CACHE_THROUGH"));
    assert!(before.2.contains("s3a.secretKey=******") && before.2.contains("us-east-1"), "{}", before.2);
    assert!(before.3.contains("wPolicy=MUST_CACHE, rPolicy=CACHE_CONSISTENT"), "{}", before.3);
    runtime.block_on(async { write(&local.client().await, "/lake/kept", b"kept").await.expect("written") });

    for shut_down in [Local::stop, Local::kill9] {
        shut_down(&mut local);
        assert_eq!(
            find_file_containing(&dir.path().join("goosefs"), store.secret_key().as_bytes()),
            None,
            "the secret is stored in plain text"
        );
        local.restart();
        assert_eq!(describe(&local), before, "the namespaces must be unchanged");
    }
    runtime.block_on(async {
        let fs = local.client().await;
        assert_eq!(read(&fs, "/lake/kept").await.expect("read"), b"kept");
        store.put(BUCKET, "new", b"found with the secret that was sealed").expect("put");
        assert_eq!(read(&fs, "/lake/new").await.expect("read"), b"found with the secret that was sealed");
    });

    assert_eq!(run_ok(&local, &["ns", "delete", "lake"]), "Namespace lake deleted; its store keeps its data\n");
    assert_eq!(store.get(BUCKET, "kept").expect("readable").as_deref(), Some(&b"kept"[..]));
    assert!(!run_ok(&local, &["ns", "ls"]).contains("lake"));
    let message = run_err(&local, &["ns", "stat", "lake"]);
    assert!(
        message.contains("\"lake\"") && message.contains("nas"),
        "the error must list the existing namespaces: {message}"
    );
    runtime.block_on(async {
        let not_found = local.client().await.status(&path("/lake/kept")).await.expect_err("unmounted");
        assert_eq!(not_found.kind(), ErrorKind::NotFound);
    });
    run_ok(&local, &create);
    runtime.block_on(async {
        assert_eq!(read(&local.client().await, "/lake/kept").await.expect("mounted again"), b"kept");
    });
}

#[test]
fn policies_decide_where_writes_go_and_how_reads_check() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let dir = tempfile::tempdir().expect("a directory");
    let local = Local::start(&dir.path().join("goosefs"));
    let store = dir.path().join("store");
    std::fs::create_dir(&store).expect("a directory");
    run_ok(&local, &["ns", "create", "n", store.to_str().expect("valid UTF-8"), "--wPolicy", "1"]);
    let stored = |name: &str| std::fs::read(store.join(name)).ok();
    runtime.block_on(async {
        let fs = local.client().await;
        write(&fs, "/n/cached", b"1").await.expect("written");
        assert_eq!(stored("cached"), None, "MUST_CACHE does not write to the store");

        run_ok(&local, &["ns", "setPolicy", "--wPolicy", "CACHE_THROUGH", "n"]);
        write(&fs, "/n/through", b"2").await.expect("written");
        assert_eq!(stored("through").as_deref(), Some(&b"2"[..]));
        run_ok(&local, &["ns", "setPolicy", "--wPolicy", "ASYNC_THROUGH", "n"]);
        write(&fs, "/n/later", b"3").await.expect("written");
        eventually(TIMEOUT, || stored("later").as_deref() == Some(&b"3"[..]));
        run_ok(&local, &["ns", "setPolicy", "--wPolicy", "THROUGH", "n"]);
        write(&fs, "/n/only", b"4").await.expect("written");
        assert_eq!(stored("only").as_deref(), Some(&b"4"[..]));
        let status = fs.status(&path("/n/only")).await.expect("the status is returned");
        assert!(status.blocks.iter().all(|block| block.locations.is_empty()), "THROUGH caches nothing");
        run_ok(&local, &["ns", "unsetPolicy", "n"]);
        assert!(run_ok(&local, &["ns", "stat", "n"]).contains("wPolicy=CACHE_THROUGH, rPolicy=CACHE,"));
        write(&fs, "/n/default", b"5").await.expect("written");
        assert_eq!(stored("default").as_deref(), Some(&b"5"[..]));

        // The sync interval applies to a directory's entries as well as to the directory itself.
        std::fs::create_dir(store.join("sub")).expect("a directory");
        std::fs::write(store.join("sub/a"), b"a").expect("written");
        assert_eq!(list(&fs, "/n/sub", Duration::from_secs(3600)).await, ["/n/sub/a"]);
        std::fs::write(store.join("sub/b"), b"b").expect("written");
        assert_eq!(list(&fs, "/n/sub", Duration::from_secs(3600)).await, ["/n/sub/a"], "the last sync is still fresh");
        let both = || async { list(&fs, "/n/sub", Duration::from_millis(1)).await.len() == 2 };
        testkit::eventually_async(TIMEOUT, both).await;

        // By default the master does not recheck a known file. With CACHE_CONSISTENT it checks on every access.
        assert_eq!(read(&fs, "/n/through").await.expect("read"), b"2");
        std::fs::write(store.join("through"), b"changed outside").expect("written");
        assert_eq!(
            fs.status(&path("/n/through")).await.expect("the status is returned").length,
            1,
            "ONCE does not reload the file"
        );
        run_ok(&local, &["ns", "setPolicy", "--rPolicy", "CACHE_CONSISTENT", "n"]);
        assert_eq!(read(&fs, "/n/through").await.expect("read"), b"changed outside");

        run_ok(&local, &["ns", "setPolicy", "--rPolicy", "NO_CACHE", "n"]);
        std::fs::write(store.join("passing"), b"through").expect("written");
        assert_eq!(read(&fs, "/n/passing").await.expect("read"), b"through");
        let status = fs.status(&path("/n/passing")).await.expect("the status is returned");
        assert!(status.blocks.iter().all(|block| block.locations.is_empty()), "NO_CACHE caches nothing");
    });
}

#[test]
fn a_read_only_namespace_refuses_every_change() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let dir = tempfile::tempdir().expect("a directory");
    let local = Local::start(&dir.path().join("goosefs"));
    let store = dir.path().join("store");
    std::fs::create_dir_all(store.join("d")).expect("a directory");
    std::fs::write(store.join("f"), b"to be read").expect("written");
    std::fs::write(dir.path().join("mine"), b"mine").expect("written");
    let local_file = dir.path().join("mine");
    let local_file = local_file.to_str().expect("valid UTF-8");
    run_ok(&local, &["ns", "create", "ro", store.to_str().expect("valid UTF-8"), "--readonly"]);
    for change in [
        &["fs", "mkdir", "/ro/new"][..],
        &["fs", "rm", "/ro/f"],
        &["fs", "rm", "-R", "/ro/d"],
        &["fs", "mv", "/ro/f", "/ro/g"],
        &["fs", "chmod", "600", "/ro/f"],
        &["fs", "chown", "nobody", "/ro/f"],
        &["fs", "copyFromLocal", local_file, "/ro/mine"],
        &["fs", "cp", "/ro/f", "/ro/copy"],
    ] {
        let message = run_err(&local, change);
        assert!(message.contains("/ro") && message.contains("read-only"), "{change:?}: {message}");
    }
    runtime.block_on(async {
        let fs = local.client().await;
        for kind in WriteType::ALL {
            let options = WriteOptions { write_type: Some(kind), ..WriteOptions::default() };
            let denied = fs.create(&path("/ro/new"), options).await.err().expect("the namespace is read-only");
            assert_eq!(denied.kind(), ErrorKind::Denied, "{kind:?}: {denied}");
        }
        assert_eq!(read(&fs, "/ro/f").await.expect("reads still work"), b"to be read");
        let metadata_only = Remove { goosefs_only: true, ..Remove::default() };
        fs.remove(&path("/ro/f"), metadata_only).await.expect("cached metadata may be removed");
        assert_eq!(read(&fs, "/ro/f").await.expect("the file is loaded again"), b"to be read");
    });
    let names: Vec<_> =
        std::fs::read_dir(&store).expect("readable").map(|e| e.expect("an entry").file_name()).collect();
    assert_eq!(names.len(), 2, "{names:?}");
}

/// Returns the number of objects in the large directory. It grows with the number of rounds, to a million in the
/// nightly run.
fn object_count() -> u64 {
    (testkit::rounds(20) * 5_000).clamp(10_000, 1_000_000)
}

/// Returns the `/proc` directory of the process whose command line contains `dir`.
fn find_process(dir: &Path) -> std::path::PathBuf {
    let dir = dir.to_str().expect("valid UTF-8");
    let mut all = std::fs::read_dir("/proc").expect("Linux").filter_map(|entry| Some(entry.ok()?.path()));
    let uses_dir = |path: &std::path::PathBuf| {
        std::fs::read(path.join("cmdline")).is_ok_and(|line| String::from_utf8_lossy(&line).contains(dir))
    };
    all.find(uses_dir).expect("the process is running")
}

/// Returns the peak resident memory of a process.
fn peak_bytes(process: &Path) -> u64 {
    let status = std::fs::read_to_string(process.join("status")).expect("the process is running");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("the status has a VmHWM line");
    line.trim().trim_end_matches("kB").trim().parse::<u64>().expect("a number") * 1024
}

#[test]
fn a_large_directory_is_listed_once_for_all_clients_in_bounded_memory() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let dir = tempfile::tempdir().expect("a directory");
    let bucket = Bucket::start(&dir.path().join("s3"));
    let (store, proxy) = (&bucket.store, &bucket.proxy);
    let objects = object_count();
    for n in 0..objects {
        store.put(BUCKET, &format!("large/object-{n:07}"), b"").expect("put");
    }
    let settings = [
        "goosefs.master.metastore.cache.bytes=32MB",
        "goosefs.master.process.memory.budget=256MB",
        // A million entries take more than a minute on a busy machine, and the waiting requests must not time out.
        "goosefs.master.request.timeout=10min",
    ];
    let local = Local::start_with(&dir.path().join("goosefs"), &settings);
    let process = find_process(&dir.path().join("goosefs"));
    let config = client::ClientConfig { rpc_timeout: TIMEOUT * 20, ..local.client_config() };
    runtime.block_on(async {
        let fs = FileSystem::connect(config.clone()).await.expect("the master responds");
        let new = NewNamespace { write_policy: None, ..bucket.namespace("ns") };
        fs.create_namespace(new).await.expect("the namespace is created");
        // On a busy machine, the first pages would be due for a recheck before the last one is loaded.
        fs.set_freshness("ns", FreshnessPolicy::WithinMs(3_600_000)).await.expect("the policy is set");
        fs.status(&path("/ns/large")).await.expect("a prefix is a directory");
        let before = peak_bytes(&process);
        proxy.reset_stats();
        let mut listers = tokio::task::JoinSet::new();
        for _ in 0..LISTERS {
            let config = config.clone();
            listers.spawn(async move {
                let fs = FileSystem::connect(config).await.expect("the master responds");
                // The first entries arrive only after the whole directory is loaded, so the rest need not be read.
                let entries = fs.list(&path("/ns/large")).await.expect("listed");
                drop(entries);
            });
        }
        listers.join_all().await;
        let requests = proxy.stats().total_requests();
        let pages = objects.div_ceil(PAGE_ENTRIES);
        assert!((pages..pages + 8).contains(&requests), "{requests} requests for {pages} pages and {LISTERS} clients");
        let growth = peak_bytes(&process) - before;
        assert!(growth < GROWTH_BYTES, "{objects} entries took {} MiB", growth >> 20);

        proxy.reset_stats();
        let status =
            fs.status(&path(&format!("/ns/large/object-{:07}", objects - 1))).await.expect("the status is returned");
        assert!(status.completed && status.length == 0);
        drop(fs.list(&path("/ns/large")).await.expect("listed"));
        assert_eq!(proxy.stats().total_requests(), 0, "loaded entries need no store request");
        // A sync of the whole directory also takes only one listing.
        store.put(BUCKET, "large/zz-late", b"late").expect("put");
        store.delete(BUCKET, "large/object-0000000").expect("deleted");
        drop(fs.list_with(&path("/ns/large"), Freshness::NOW).await.expect("listed"));
        let requests = proxy.stats().total_requests();
        assert!((pages..pages + 8).contains(&requests), "{requests} requests to sync {pages} pages");
        assert!(fs.find(&path("/ns/large/object-0000000")).await.expect("the request succeeds").is_none());
        assert_eq!(fs.status(&path("/ns/large/zz-late")).await.expect("found").length, 4);
        let growth = peak_bytes(&process) - before;
        assert!(growth < GROWTH_BYTES, "{objects} entries took {} MiB", growth >> 20);
    });
}
