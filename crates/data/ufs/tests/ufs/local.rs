//! Behaviour specific to local directories: links, special files, temporary files and files modified in place.

use crate::support::local;
use bytes::Bytes;
use futures::StreamExt;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::Arc;
use types::{ErrorKind, Mode, UnixMs};
use ufs::conformance::{get, key, put};
use ufs::{Failure, UnderStore, WriteOptions};

fn temp_store() -> (tempfile::TempDir, Arc<dyn UnderStore>) {
    let dir = tempfile::tempdir().expect("a directory");
    let store = local(dir.path());
    (dir, store)
}

async fn listed(store: &Arc<dyn UnderStore>, dir: &str) -> (Vec<String>, u64, Vec<String>) {
    let page = store.list(&key(dir), None, 100).await.expect("a page");
    let names = page.entries.iter().map(|info| info.key.to_string()).collect();
    (names, page.skipped.count, page.skipped.samples.into_iter().map(|sample| sample.key).collect())
}

#[tokio::test]
async fn links_are_followed_only_within_the_base() {
    let (dir, store) = temp_store();
    let outside = tempfile::tempdir().expect("a directory");
    fs::write(outside.path().join("secret"), "hidden").expect("a file");
    put(&*store, "real/f", "content").await;
    let path = |name: &str| dir.path().join(name);
    symlink(path("real"), path("inside")).expect("a link");
    symlink("real/f", path("file")).expect("a link");
    symlink(outside.path(), path("outside")).expect("a link");
    symlink(outside.path().join("secret"), path("stolen")).expect("a link");
    symlink("nowhere", path("dangling")).expect("a link");
    symlink(".", path("loop")).expect("a link");

    let (names, skipped, samples) = listed(&store, "").await;
    assert_eq!(names, ["file", "inside/", "real/"]);
    assert_eq!((skipped, samples), (4, ["dangling", "loop", "outside", "stolen"].map(String::from).into()));
    assert_eq!(get(&*store, "inside/f").await, "content");
    assert_eq!(get(&*store, "file").await, "content");
    for name in ["outside", "stolen", "outside/secret"] {
        let error = store.stat(&key(name)).await.expect_err("it leads outside");
        assert!(error.to_string().contains("leads outside"), "{error}");
        assert!(store.read(&key(name), 0..1, None).await.is_err());
    }
    assert!(store.write(&key("outside/new"), WriteOptions::default()).await.is_err());
    assert!(!outside.path().join("new").exists());

    // A recursive listing treats a link as a leaf, so that deleting the tree deletes the link and not its target.
    let tree = store.list_recursive(&key(""), None, 100).await.expect("a page");
    let names: Vec<_> = tree.entries.iter().map(|info| info.key.as_str()).collect();
    assert_eq!(names, ["file", "inside", "loop", "real/", "real/f"]);
    store.delete(&key("inside"), None).await.expect("the link is deleted");
    assert_eq!(get(&*store, "real/f").await, "content");
}

#[tokio::test]
async fn listing_terminates_on_link_cycles() {
    let (dir, store) = temp_store();
    put(&*store, "a/f", "1").await;
    put(&*store, "b/g", "2").await;
    for (target, link) in [("../b", "a/to_b"), ("../a", "b/to_a"), ("..", "b/up")] {
        symlink(target, dir.path().join(link)).expect("a link");
    }
    assert_eq!(listed(&store, "a/").await.0, ["a/f", "a/to_b/"]);
    let (names, _, skipped) = listed(&store, "a/to_b/").await;
    assert_eq!(names, ["a/to_b/g"]);
    assert_eq!(skipped, ["a/to_b/to_a", "a/to_b/up"]);
    assert_eq!(get(&*store, "a/to_b/to_a/f").await, "1", "a path through the cycle still resolves");
}

#[tokio::test]
async fn special_files_are_skipped_and_never_block() {
    let (dir, store) = temp_store();
    let status = std::process::Command::new("mkfifo").arg(dir.path().join("pipe")).status().expect("mkfifo runs");
    assert!(status.success());
    fs::write(dir.path().join("f"), "x").expect("a file");
    assert_eq!(listed(&store, "").await, (vec!["f".into()], 1, vec!["pipe".into()]));
    let error = store.read(&key("pipe"), 0..1, None).await.expect_err("a pipe is not read");
    assert!(error.to_string().contains("neither a file nor a directory"), "{error}");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn names_that_are_not_utf8_are_skipped_and_counted() {
    use std::os::unix::ffi::OsStrExt;
    let (dir, store) = temp_store();
    fs::write(dir.path().join(std::ffi::OsStr::from_bytes(b"bad\xff")), "x").expect("a file");
    fs::write(dir.path().join("good"), "x").expect("a file");
    let (names, skipped, _) = listed(&store, "").await;
    assert_eq!((names, skipped), (vec!["good".to_owned()], 1));
}

#[tokio::test]
async fn unusable_base_is_reported() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("file"), "x").expect("a file");
    for (name, message) in [("missing", "No such file or directory"), ("file", "it is not a directory")] {
        let store = local(&dir.path().join(name));
        let error = store.check().await.expect_err("it cannot be used");
        assert!(error.to_string().contains(message), "{error}");
        assert_eq!(error.kind(), ErrorKind::Precondition);
        assert!(store.stat(&key("x")).await.is_err(), "a missing base is not an empty one");
        assert!(store.list(&key(""), None, 1).await.is_err(), "a missing base is not an empty one");
        assert!(store.delete(&key("x"), None).await.is_err(), "a missing base is not an empty one");
        assert!(store.write(&key("x"), WriteOptions::default()).await.is_err());
    }
    let base = dir.path().join("gone");
    fs::create_dir(&base).expect("a base");
    let store = local(&base);
    put(&*store, "f", "x").await;
    fs::remove_dir_all(&base).expect("removed");
    let error = store.stat(&key("f")).await.expect_err("the base is gone, not the file");
    assert!(matches!(error.failure(), Failure::NoStore { .. }), "{error}");
}

#[tokio::test]
async fn unfinished_files_are_hidden_and_swept_when_old() {
    let (dir, store) = temp_store();
    let mut writer = store.write(&key("d/f"), WriteOptions::default()).await.expect("a writer");
    writer.write(Bytes::from(vec![0; 3 << 20])).await.expect("a write");
    assert_eq!(fs::read_dir(dir.path()).expect("a directory").count(), 1, "one temporary file, and no parent yet");
    assert_eq!(listed(&store, "").await, (vec![], 0, vec![]));
    fs::write(dir.path().join(".goosefs-tmp-of-a-crash"), "x").expect("a file");

    assert_eq!(store.sweep(UnixMs(0)).await, Ok(0), "recent files may belong to an active writer");
    let later =
        fs::metadata(dir.path().join(".goosefs-tmp-of-a-crash")).expect("the file exists").modified().expect("a time");
    let later = later.duration_since(std::time::UNIX_EPOCH).expect("after 1970").as_millis() + 10_000;
    drop(writer);
    testkit::try_eventually_async(std::time::Duration::from_secs(10), async || {
        fs::read_dir(dir.path()).expect("a directory").count() == 1
    })
    .await
    .expect("the dropped writer removes its file");
    assert_eq!(store.sweep(UnixMs(later.try_into().expect("the time fits in i64"))).await, Ok(1));
    assert_eq!(fs::read_dir(dir.path()).expect("a directory").count(), 0);
}

#[tokio::test]
async fn a_file_overwritten_in_place_while_it_is_read_is_an_error() {
    let (dir, store) = temp_store();
    let info = put(&*store, "f", vec![1; 5 << 20]).await;
    let read = store.read(&key("f"), 0..5 << 20, info.fingerprint.as_ref()).await.expect("a read");
    let mut body = read.body;
    body.next().await.expect("a chunk").expect("bytes");
    fs::write(dir.path().join("f"), vec![2; 5 << 20]).expect("overwritten in place");
    let rest: Vec<_> = body.collect().await;
    let error = rest.into_iter().find_map(Result::err).expect("two versions must not be mixed");
    assert!(error.is_changed(), "{error}");
}

#[tokio::test]
async fn path_conflicts_fail_when_the_write_opens() {
    let (_dir, store) = temp_store();
    put(&*store, "f", "x").await;
    store.make_dir(&key("d/"), None).await.expect("a directory");
    let error = store.write(&key("f/below"), WriteOptions::default()).await.expect_err("the parent is a file");
    assert_eq!(*error.failure(), Failure::NotDirectory);
    assert_eq!(error.kind(), ErrorKind::Precondition);
    let error = store.write(&key("d"), WriteOptions::default()).await.expect_err("the key is a directory");
    assert_eq!(*error.failure(), Failure::IsDirectory);
    let error = store.delete(&key("d"), None).await.expect_err("a directory is not a file");
    assert_eq!(*error.failure(), Failure::IsDirectory);
    assert!(store.delete_dir(&key("")).await.is_err(), "the base was removed");
}

#[tokio::test]
async fn requested_mode_is_applied() {
    let (_dir, store) = temp_store();
    let options = WriteOptions { mode: Some(Mode::new(0o604)), ..WriteOptions::default() };
    let mut writer = store.write(&key("f"), options).await.expect("a writer");
    assert_eq!(writer.finish().await.expect("the write finishes").mode, Some(Mode::new(0o604)));
    store.make_dir(&key("d/e/"), Some(Mode::new(0o711))).await.expect("a directory");
    assert_eq!(
        store.stat(&key("d/e")).await.expect("a stat").expect("the directory exists").mode,
        Some(Mode::new(0o711))
    );
}

/// The directory has more names than one scan retains.
#[tokio::test]
async fn a_directory_larger_than_a_window_is_listed_completely() {
    let (dir, store) = temp_store();
    const COUNT: usize = 70_000;
    fill(&dir.path().join("d"), COUNT);
    let (mut after, mut seen, mut last) = (None, 0, String::new());
    loop {
        let page = store.list(&key("d/"), after.as_ref(), 10_000).await.expect("a page");
        for info in &page.entries {
            assert!(info.key.as_str() > last.as_str(), "{} after {last}", info.key);
            last = info.key.to_string();
        }
        seen += page.entries.len();
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(seen, COUNT);
}

fn fill(dir: &Path, count: usize) {
    fs::create_dir(dir).expect("a directory");
    fs::write(dir.join("first"), "").expect("a file");
    for index in 1..count {
        let target = dir.join(format!("{index:06}"));
        // Hard links are faster to create than files, but the number of links per file is limited.
        match fs::hard_link(dir.join("first"), &target) {
            Ok(()) => {}
            Err(_) => fs::write(target, "").expect("a file"),
        }
    }
}

#[test]
fn cancelled_finish_does_not_publish_the_file_later() {
    // Use a single blocking thread, which the test keeps busy.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(1).build();
    runtime.expect("a runtime").block_on(async {
        let (dir, store) = temp_store();
        let mut writer = store.write(&key("d/f"), WriteOptions::default()).await.expect("a writer");
        writer.write(Bytes::from_static(b"late")).await.expect("a write");
        let (release, released) = std::sync::mpsc::channel::<()>();
        let blocker = tokio::task::spawn_blocking(move || released.recv());
        let mut finish = writer.finish();
        assert!(futures::poll!(finish.as_mut()).is_pending(), "the finish waits for the blocking thread");
        drop(finish);
        release.send(()).expect("the blocker is waiting");
        blocker.await.expect("no panic").expect("the release signal arrives");
        // The stat runs after the cancelled finish, on the same thread.
        assert_eq!(store.stat(&key("d/f")).await.expect("a stat"), None);
        assert!(!dir.path().join("d").exists());
        drop(writer);
        assert_eq!(store.stat(&key("d")).await.expect("a stat"), None);
        assert_eq!(fs::read_dir(dir.path()).expect("readable").count(), 0, "no temporary file remains");
    });
}

#[tokio::test]
async fn tree_operations_affect_links_and_never_their_targets() {
    let (dir, store) = temp_store();
    put(&*store, "v1/f", "content").await;
    put(&*store, "tree/own", "x").await;
    for (target, link) in [("v1", "latest"), ("../v1", "tree/dir"), ("../v1/f", "tree/file"), ("none", "tree/gone")] {
        symlink(target, dir.path().join(link)).expect("a link");
    }
    assert_eq!(store.list_recursive(&key("latest/"), None, 10).await, Ok(ufs::Page::default()));
    let before = store.stat(&key("v1")).await;
    let chmod = ufs::Attributes { mode: Some(Mode::new(0o701)), ..Default::default() };
    store.set_attributes(&key("latest/"), &chmod).await.expect("a link is left alone");
    assert_eq!(store.stat(&key("v1")).await, before);
    store.rename(&key("latest/"), &key("moved/")).await.expect("the link moves");
    for (top, expected) in
        [("moved/", &["moved"][..]), ("tree/", &["tree/", "tree/dir", "tree/file", "tree/gone", "tree/own"])]
    {
        let mut listed = store.list_versions(&key(top), None, 10).await.expect("a page").objects;
        assert_eq!(listed.iter().map(|object| &object.key).collect::<Vec<_>>(), expected);
        assert!(listed.iter().all(|object| object.is_link() == dir.path().join(&object.key).is_symlink()));
        listed.reverse();
        assert!(store.delete_versions(&listed).await.expect("results").iter().all(Result::is_ok));
    }
    assert_eq!(listed(&store, "").await.0, ["v1/"]);
    let top = store.list_versions(&key("v1/"), None, 1).await.expect("a page").objects;
    let refused = store.delete_versions(&top).await.expect("results").remove(0).expect_err("it holds a file");
    assert_eq!(*refused.failure(), Failure::NotEmpty);
    assert_eq!(get(&*store, "v1/f").await, "content");
    assert_eq!(store.stat_version("v1/..").await.expect_err("not a name").kind(), ErrorKind::Invalid);
}
