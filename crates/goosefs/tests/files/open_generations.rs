//! Generations that stay readable while a session has them open.

use crate::files::locks::open_session;
use crate::files::world::{Mount, TIMEOUT, World, assert_fails, commit, with_write_type};
use client::files::{Begin, Entry, Existing, FileError, Lookup, Reason, Result, Session};
use client::{FileSystem, Remove};
use testkit::eventually_async;
use types::{FileId, WriteType};

const RECURSIVE: Remove = Remove { recursive: true, goosefs_only: false, unchecked: false };

async fn read(fs: &FileSystem, entry: &Entry) -> Result<String> {
    let bytes = fs.open_pinned(entry.status.clone())?.read_at(0, 99).await.map_err(FileError::from)?;
    Ok(String::from_utf8(bytes.to_vec()).expect("valid UTF-8"))
}

async fn hold(session: &Session, mount: &Mount, key: &str) -> Entry {
    session.hold_entry(&mount.at(key), Lookup::default()).await.expect("found")
}

async fn wait_until_freed(mount: &Mount, entry: &Entry) {
    eventually_async(TIMEOUT / 4, || async { read(&mount.fs, entry).await.is_err() }).await;
    assert_fails(read(&mount.fs, entry).await, Reason::Stale);
}

/// Returns once the leader has discarded the unheld generations that were retired before the call.
async fn wait_for_discards(mount: &Mount) {
    let unheld = mount.write_with("unheld", "unheld", with_write_type(WriteType::MustCache)).await.expect("written");
    mount.files.remove(&mount.at("unheld"), Remove::default()).await.expect("removed");
    wait_until_freed(mount, &unheld).await;
}

/// Writes a file for each way of losing its generation, and holds them all. Each file's content is its key.
async fn hold_and_lose(session: &Session, mount: &Mount, write_type: WriteType) -> Vec<(String, Entry)> {
    let key = |name: &str| format!("{}/{name}", write_type.name());
    let write = async |name, content: &str| {
        let mut options = with_write_type(write_type);
        options.write.recursive = true;
        mount.write_with(&key(name), content, options).await.expect("written")
    };
    let mut held = Vec::new();
    for name in ["rewritten", "renamed-over", "removed", "tree/deep/file", "overwritten", "deleted"] {
        if write_type.is_through() || !["overwritten", "deleted"].contains(&name) {
            write(name, &key(name)).await;
            held.push((key(name), hold(session, mount, &key(name)).await));
        }
    }
    write("rewritten", "new").await;
    write("source", "new").await;
    let (source, target) = (mount.at(&key("source")), mount.at(&key("renamed-over")));
    mount.files.rename(&source, &target, Existing::Replace).await.expect("renamed");
    mount.files.remove(&mount.at(&key("removed")), Remove::default()).await.expect("removed");
    mount.files.remove(&mount.at(&key("tree")), RECURSIVE).await.expect("removed");
    if write_type.is_through() {
        mount.put_object(&key("overwritten"), "outside");
        mount.delete_object(&key("deleted"));
        mount.synced_entry(&key("overwritten")).await.expect("found");
        assert_fails(mount.synced_entry(&key("deleted")).await, Reason::NotFound);
    }
    held
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_generation_stays_readable_until_it_is_released() {
    let mut world = World::start().await;
    let mount = world.s3.clone();
    let (_, session) = open_session(&mount, 5 * TIMEOUT).await;
    let mut held = hold_and_lose(&session, &mount, WriteType::CacheThrough).await;
    held.extend(hold_and_lose(&session, &mount, WriteType::MustCache).await);
    let assert_readable = async || {
        wait_for_discards(&mount).await;
        for (key, entry) in &held {
            assert_eq!(read(&mount.fs, entry).await.map_err(|it| it.to_string()).as_ref(), Ok(key));
        }
    };
    assert_readable().await;
    for (key, entry) in held.iter().filter(|(key, _)| key.ends_with("removed") || key.ends_with("file")) {
        println!("{key}");
        assert_fails(mount.files.entry_by_inode(entry.inode).await, Reason::NotFound);
    }

    // The restarted worker must resolve each generation again, and the restarted master must learn the holds again.
    world.cluster.stop_worker();
    world.cluster.kill9_master();
    world.cluster.start_master();
    world.cluster.start_worker();
    let unknown = (1 << 30..).take(100_000).map(|container| types::ContainerId(container).file());
    let open: Vec<FileId> = unknown.chain(held.iter().map(|(_, entry)| entry.status.file)).collect();
    for _ in 0..3 {
        session.renew(&open).await.expect("renewed");
    }
    assert_readable().await;
    assert_eq!(mount.fs.damaged_files().await.expect("listed"), []);
    mount.fs.audit_metadata(false, |report| assert_eq!(report.findings, [])).await.expect("audited");

    session.renew(&[]).await.expect("renewed");
    // A generation that a commit replaced in the store has a grace period, as without sessions.
    for (_, entry) in held.iter().filter(|(key, _)| key != "CACHE_THROUGH/rewritten") {
        wait_until_freed(&mount, entry).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uncached_ranges_of_an_open_generation_are_stale() {
    let mut world = World::start().await;
    let mount = world.s3.clone();
    let (_, session) = open_session(&mount, 5 * TIMEOUT).await;
    mount.put_object("stored", "old");
    mount.write_with("cached", "old", with_write_type(WriteType::MustCache)).await.expect("written");
    let held = [hold(&session, &mount, "stored").await, hold(&session, &mount, "cached").await];
    for key in ["stored", "cached"] {
        mount.files.remove(&mount.at(key), Remove::default()).await.expect("removed");
        mount.put_object(key, "new");
    }
    world.cluster.stop_worker();
    crate::support::block_files(world.dir()).iter().for_each(|file| std::fs::remove_file(file).expect("removed"));
    world.cluster.start_worker();
    for entry in &held {
        assert_fails(read(&mount.fs, entry).await, Reason::Stale);
    }
    mount.fs.delete_namespace("s3").await.expect("a retired generation is not an unpersisted file");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_generation_keeps_the_protection_of_its_directories() {
    let world = World::start().await;
    let (root, ann) = (&world.s3, world.s3.as_user("ann"));
    let (_, session) = open_session(root, TIMEOUT).await;
    let mut held = Vec::new();
    for (top, top_mode, file_mode) in [("open", 0o711, 0o644), ("closed", 0o700, 0o644), ("private", 0o755, 0o600)] {
        let key = format!("{top}/deep/file");
        root.mkdir(&format!("{top}/deep")).await;
        root.write(&key, "data").await;
        root.chmod(&key, file_mode).await.expect("changed");
        root.chmod(top, top_mode).await.expect("changed");
        held.push(hold(&session, root, &key).await);
        root.files.remove(&root.at(top), RECURSIVE).await.expect("removed");
        root.mkdir(&format!("{top}/deep")).await;
        root.write(&key, "public").await;
    }
    assert_eq!(read(&ann.fs, &held[0]).await.expect("allowed"), "data");
    for entry in &held[1..] {
        assert_fails(read(&ann.fs, entry).await, Reason::Denied);
        assert_eq!(read(&root.fs, entry).await.expect("allowed"), "data");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_generation_stays_readable_after_its_append_is_removed() {
    let world = World::start().await;
    let mount = &world.disk;
    let (_, session) = open_session(mount, 5 * TIMEOUT).await;
    mount.write("log", "a\n").await;
    let held = hold(&session, mount, "log").await;
    for _ in 0..2 {
        let base = mount.entry("log").await;
        let mut draft = mount.files.begin_append(&mount.at("log"), &base, Begin::default()).await.expect("started");
        draft.write(b"b\n").await.expect("written");
        commit(draft).await.expect("appended");
    }
    mount.files.remove(&mount.at("log"), Remove::default()).await.expect("removed");
    wait_for_discards(mount).await;
    assert_eq!(read(&mount.fs, &held).await.expect("read"), "a\n");
}
