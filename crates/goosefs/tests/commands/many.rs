//! Commands and calls on many paths. Each page of paths takes one log entry, and each path gets its own result even if
//! others fail.

use super::*;
use crate::support::path;
use client::{MakeDirectory, Remove, WriteOptions};
use futures::stream::{self, StreamExt};
use types::{GfsPath, Mode, WriteType};

const MANY: usize = 2_500;

fn names(count: usize, top: &str) -> Vec<String> {
    (0..count).map(|n| format!("{top}/{n}")).collect()
}

#[test]
fn thousands_of_files_are_created_and_removed_with_few_log_entries() {
    let dir = tempfile::tempdir().expect("a directory");
    let (local, home) = (Local::start(dir.path()), dir.path());
    run_ok(&local, home, &["fs", "mkdir", "/d"]);
    block_on(async {
        let fs = local.client().await;
        let options = WriteOptions { write_type: Some(WriteType::MustCache), ..WriteOptions::default() };
        let all: Vec<GfsPath> = names(MANY, "/d").iter().map(|name| path(name)).collect();
        let before = fs.master_info().await.expect("the request succeeds").applied_index;
        let created: Vec<_> = fs.create_empty(stream::iter(all.clone()), options).collect().await;
        assert!(created.iter().all(|(_, created)| created.is_ok()));
        let listed = fs.list_all(&path("/d")).await.expect("listed");
        assert_eq!(listed.len(), MANY);
        assert!(listed.iter().all(|file| file.completed && file.length == 0));
        let removed: Vec<_> = fs.remove_many(stream::iter(all), Remove::default()).collect().await;
        assert!(removed.iter().all(|(_, removed)| removed.is_ok()));
        assert_eq!(fs.list_all(&path("/d")).await.expect("listed").len(), 0);
        let entries = fs.master_info().await.expect("the request succeeds").applied_index - before;
        // Creating, completing and removing take three pages each. The master adds a few entries of its own.
        assert!((9..40).contains(&entries), "{entries} entries for {MANY} files");
    });
}

#[test]
fn each_path_gets_its_own_result_and_a_failure_does_not_stop_the_rest() {
    let dir = tempfile::tempdir().expect("a directory");
    let (local, home) = (Local::start(dir.path()), dir.path());
    let output = run(&local, home, &["fs", "touch", "/d/a", "/d/b", "/d/a", "/d/c"]);
    assert_eq!(output.status.code(), Some(1));
    let out = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(out, "/d/a has been created\n/d/b has been created\n/d/c has been created\n");
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(errors, "goosefs: cannot create /d/a: Path \"/d/a\" already exists.\n");
    for name in ["a", "b", "c"] {
        assert!(local.store().join("d").join(name).exists(), "the default write type is CACHE_THROUGH");
    }

    let output = run(&local, home, &["fs", "rm", "/d/a", "/d/none", "/d", "/d/b"]);
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(String::from_utf8_lossy(&output.stdout), "/d/a has been removed\n/d/b has been removed\n");
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(errors.lines().count(), 2, "{errors}");
    assert!(errors.contains("/d/none") && errors.contains("/d is not empty"), "{errors}");
    assert!(!local.store().join("d/a").exists() && local.store().join("d/c").exists());
    run_ok(&local, home, &["fs", "rm", "-R", "/d"]);

    let output = run(&local, home, &["fs", "mkdir", "/x/y", "/x", "/z"]);
    assert_eq!(String::from_utf8_lossy(&output.stdout).lines().count(), 2, "/x was created as the parent of /x/y");
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn a_batched_remove_also_deletes_from_the_store() {
    let dir = tempfile::tempdir().expect("a directory");
    let local = Local::start(dir.path());
    let store = local.store().join("s");
    std::fs::create_dir_all(&store).expect("created");
    for n in 0..300 {
        std::fs::write(store.join(n.to_string()), b"content").expect("written");
    }
    block_on(async {
        let fs = local.client().await;
        let mut all: Vec<GfsPath> = names(301, "/s").iter().map(|name| path(name)).collect();
        all.push(path("/s"));
        let results: Vec<_> = fs.remove_many(stream::iter(all), Remove::default()).collect().await;
        let failed: Vec<_> = results.iter().filter(|(_, result)| result.is_err()).collect();
        let paths: Vec<_> = failed.iter().map(|(path, _)| path.as_str()).collect();
        assert_eq!(paths, ["/s/300"], "only the missing file fails, and the emptied directory is removed: {failed:?}");
        testkit::eventually(std::time::Duration::from_secs(30), || !store.exists());
    });
}

#[test]
fn each_writer_of_a_batch_writes_its_own_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let local = Local::start(dir.path());
    block_on(async {
        let fs = local.client().await;
        let mkdir_options = MakeDirectory { recursive: false, allow_exists: false, mode: Mode::new(0o755) };
        let tree = ["/t", "/t/a", "/t/b", "/missing/c"].map(path);
        let created: Vec<_> = fs.make_directories(stream::iter(tree), mkdir_options).collect().await;
        assert_eq!(created.iter().map(|(_, created)| created.is_ok()).collect::<Vec<_>>(), [true, true, true, false]);
        for (kind, write_type) in [WriteType::MustCache, WriteType::CacheThrough, WriteType::Through].iter().enumerate()
        {
            let options = WriteOptions { write_type: Some(*write_type), ..WriteOptions::default() };
            let all: Vec<GfsPath> = (0..40).map(|n| path(&format!("/t/a/{kind}-{n}"))).collect();
            let mut writers = std::pin::pin!(fs.create_many(stream::iter(all), options));
            while let Some((target, writer)) = writers.next().await {
                let mut writer = writer.expect("created");
                writer.write(target.as_str().as_bytes()).await.expect("written");
                writer.close().await.expect("closed");
            }
        }
        for file in fs.list_all(&path("/t/a")).await.expect("listed") {
            let bytes = fs
                .open(&file.path)
                .await
                .expect("opens")
                .next_chunk()
                .await
                .expect("read")
                .expect("the file is not empty");
            assert_eq!(&bytes[..], file.path.as_str().as_bytes());
        }
    });
}

#[test]
fn load_metadata_loads_a_directory_or_a_tree() {
    let dir = tempfile::tempdir().expect("a directory");
    let (local, home) = (Local::start(dir.path()), dir.path());
    let store = local.store().join("s");
    for name in ["a/x", "a/b/y", "z"] {
        let target = store.join(name);
        std::fs::create_dir_all(target.parent().expect("the path has a parent")).expect("created");
        std::fs::write(target, name).expect("written");
    }
    let never = client::Freshness { load: types::LoadMetadata::Never, sync_interval: None };
    let is_loaded =
        |target: &str| block_on(async { local.client().await.status_with(&path(target), never).await.is_ok() });
    assert_eq!(run_ok(&local, home, &["fs", "loadMetadata", "/s"]), "/s is loaded: 1 directory\n");
    assert!(is_loaded("/s/z") && is_loaded("/s/a") && !is_loaded("/s/a/x"));
    assert_eq!(run_ok(&local, home, &["fs", "loadMetadata", "-R", "/s"]), "/s is loaded: 3 directories\n");
    assert!(is_loaded("/s/a/x") && is_loaded("/s/a/b/y"));
    std::fs::write(store.join("z"), "another length").expect("written");
    std::fs::remove_file(store.join("a/x")).expect("removed");
    run_ok(&local, home, &["fs", "loadMetadata", "-R", "-F", "/s"]);
    assert!(!is_loaded("/s/a/x"));
    let length = block_on(async {
        local.client().await.status_with(&path("/s/z"), never).await.expect("the status is returned").length
    });
    assert_eq!(length, 14);
    let message = run_err(&local, home, &["fs", "loadMetadata", "/none"]);
    assert!(message.contains("does not exist"), "{message}");
}
