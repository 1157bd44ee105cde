//! Appends: what they send to the store, what stays cached, and how they meet other writers.

use crate::files::world::{Mount, TIMEOUT, World, assert_fails, commit, with_write_type};
use crate::support::BUCKET;
use client::files::{Begin, Draft, Entry, Reason, Result};
use client::{Reader, WriteOptions};
use futures::future::join_all;
use testkit::eventually;
use testkit::proxy::{Fault, Rule};
use types::{PersistenceState, WriteType};

const MIB: usize = 1 << 20;
/// Long enough for S3 to copy, and ends inside a piece of its sixth block.
const LARGE: usize = 5 * MIB + 200_001;

/// Returns text in which no two lines are equal.
fn text(length: usize) -> String {
    let mut text: String = (0..length.div_ceil(64)).map(|line| format!("{line:063}\n")).collect();
    text.truncate(length);
    text
}

async fn write_log(mount: &Mount, key: &str, content: &str) -> Entry {
    let write = WriteOptions { block_bytes: Some(1 << 20), ..WriteOptions::default() };
    mount.write_with(key, content, Begin { write, ..Begin::default() }).await.expect("written")
}

async fn begin(mount: &Mount, base: &Entry, line: &str) -> Result<Draft> {
    let mut draft = mount.files.begin_append(&base.status.path, base, Begin::default()).await?;
    draft.write(line.as_bytes()).await?;
    Ok(draft)
}

async fn append(mount: &Mount, base: &Entry, line: &str) -> Result<Entry> {
    commit(begin(mount, base, line).await?).await
}

async fn read(mut reader: Reader) -> String {
    let mut all = Vec::new();
    while let Some(chunk) = reader.next_chunk().await.expect("read") {
        all.extend_from_slice(&chunk);
    }
    String::from_utf8(all).expect("valid UTF-8")
}

async fn read_pinned(mount: &Mount, entry: &Entry) -> String {
    read(mount.fs.open_pinned(entry.status.clone()).expect("opened")).await
}

/// Like [`Mount::assert_content`], without printing megabytes.
async fn assert_log(mount: &Mount, key: &str, content: &str) {
    assert!(mount.object(key).as_deref() == Some(content), "{key} differs in the store");
    assert!(mount.read(key).await == content, "{key} differs in GooseFS");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_share_an_origin_until_the_file_is_rewritten() {
    let world = World::start().await;
    for mount in world.mounts() {
        let first = mount.write("log", "").await;
        let second = append(&mount, &first, "a\n").await.expect("appended");
        let draft = begin(&mount, &second, "b\n").await.expect("started");
        assert_eq!(draft.written(), 4);
        let third = commit(draft).await.expect("appended");
        mount.assert_content("log", "a\nb\n").await;
        assert_eq!([first.origin, second.origin, third.origin], [first.status.file; 3]);
        assert_eq!((third.inode, mount.entry("log").await.origin), (first.inode, first.origin));

        let rewritten = mount.write("log", "a\nb\nc\n").await;
        assert_eq!(rewritten.origin, rewritten.status.file);
        append(&mount, &rewritten, "d\n").await.expect("appended");
        mount.put_object("log", "other");
        let loaded = mount.synced_entry("log").await.expect("loaded");
        assert_eq!(loaded.origin, loaded.status.file);
    }
}

async fn check_cost_of_appends(workers: usize) {
    let world = World::start_with_workers(&[], workers).await;
    let (mount, proxy, mut content) = (&world.s3, &world.bucket.proxy, text(LARGE));
    let first = write_log(mount, "log", &content).await;
    let mut entry = first.clone();
    proxy.reset_stats();
    for line in 0..4 {
        let line = format!("line {line}\n");
        entry = append(mount, &entry, &line).await.expect("appended");
        content += &line;
        assert!(read_pinned(mount, &entry).await == content);
    }
    assert_log(mount, "log", &content).await;
    assert!(read_pinned(mount, &first).await == content[..LARGE], "the first generation stays readable");
    let stats = proxy.stats();
    assert!(stats.up_bytes < 4_000 && stats.down_bytes < 10_000, "{stats:?}");
    assert_eq!(stats.of("GET"), 4, "each append reads only the tags");
    assert_eq!((stats.of("PUT"), stats.of("POST")), (4 * 2, 4 * 2), "a copied and a new part for each append");
    eventually(TIMEOUT, || usize::try_from(world.cached_bytes()) == Ok(content.len()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_append_sends_only_the_new_bytes_and_keeps_one_cached_copy() {
    check_cost_of_appends(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_find_the_cached_prefix_on_several_workers() {
    check_cost_of_appends(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_log_is_sent_again_and_leaves_no_retired_copies() {
    let world = World::start_with_workers(&[], 2).await;
    let (mount, mut content) = (&world.s3, text(100_000));
    let first = write_log(mount, "log", &content).await;
    let mut entry = first.clone();
    world.bucket.proxy.reset_stats();
    for _ in 0..10 {
        entry = append(mount, &entry, "line\n").await.expect("appended");
        content += "line\n";
    }
    assert_log(mount, "log", &content).await;
    let stats = world.bucket.proxy.stats();
    assert_eq!((stats.of("PUT"), stats.of("POST"), stats.of("GET")), (10, 0, 10), "the GETs read the tags");
    eventually(TIMEOUT, || usize::try_from(world.cached_bytes()) == Ok(content.len()));
    assert!(read_pinned(mount, &first).await == content[..100_000]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_across_block_boundaries_keep_the_content_the_checksum_and_the_cache() {
    let world = World::start_with_workers(&[], 2).await;
    let whole = text(9 * MIB);
    for mount in world.mounts() {
        let mut entry = write_log(&mount, "log", &whole[..5 * MIB]).await;
        world.bucket.proxy.reset_stats();
        // From a boundary, by nothing, up to a boundary, from it, and across two.
        for end in [5 * MIB + 1, 5 * MIB + 1, 6 * MIB, 6 * MIB + 70_000, 8 * MIB + 3] {
            let start = usize::try_from(entry.status.length).expect("small");
            entry = append(&mount, &entry, &whole[start..end]).await.expect("appended");
            assert_log(&mount, "log", &whole[..end]).await;
            assert_eq!(entry.status.crc32c(), Some(rpc::crc32c(&whole.as_bytes()[..end])));
        }
        let stats = world.bucket.proxy.stats();
        assert!(stats.of("GET") <= 5 && stats.down_bytes < 10_000, "only the tags are read: {stats:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_append_to_an_uncached_object_reads_nothing_and_has_no_checksum() {
    let world = World::start().await;
    for mount in world.mounts() {
        let content = text(LARGE);
        mount.put_object("log", &content);
        let base = mount.entry("log").await;
        let entry = append(&mount, &base, "line\n").await.expect("appended");
        assert_eq!((entry.status.crc32c(), world.cluster.worker_metric("active_reads")), (None, Some(0)));
        assert!(world.bucket.proxy.stats().down_bytes < 100_000);
        assert!(read_pinned(&mount, &base).await == content, "uncached ranges of the base come from the new object");
        assert_log(&mount, "log", &(content + "line\n")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cached_pieces_of_partly_cached_blocks_are_kept() {
    let world = World::start().await;
    let (mount, content) = (&world.s3, text(LARGE));
    let base = write_log(mount, "log", &content).await;
    mount.fs.free_worker(&mount.fs.workers().await.expect("listed")[0]).await.expect("freed");
    let read_pieces = async |entry: &Entry| {
        let reader = mount.fs.open_pinned(entry.status.clone()).expect("opened");
        for offset in [MIB + 300_000, 5 * MIB + 10] {
            let bytes = reader.read_at(u64::try_from(offset).expect("small"), 100).await.expect("read");
            assert_eq!(bytes, content.as_bytes()[offset..offset + 100]);
        }
    };
    read_pieces(&base).await;
    eventually(TIMEOUT, || world.bucket.proxy.in_flight() == 0 && world.cached_bytes() > 0);
    let entry = append(mount, &base, "line\n").await.expect("appended");
    world.bucket.proxy.reset_stats();
    read_pieces(&entry).await;
    assert_eq!(world.bucket.proxy.stats().of("GET"), 0);
    assert_log(mount, "log", &(content.clone() + "line\n")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_base_is_sent_again_if_the_store_refuses_the_copy() {
    let world = World::start().await;
    let (mount, content) = (&world.s3, text(LARGE));
    let base = write_log(mount, "log", &content).await;
    let refusal = world.bucket.proxy.inject(Rule::once(Fault::Status(403)).path("partNumber"));
    let entry = append(mount, &base, "line\n").await.expect("appended");
    assert_eq!((world.bucket.proxy.hits(refusal), entry.origin), (1, base.origin));
    assert_log(mount, "log", &(content + "line\n")).await;
    eventually(TIMEOUT, || world.bucket.store.open_uploads() == 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_append_never_overwrites_another_programs_object() {
    let world = World::start().await;
    for mount in world.mounts() {
        for length in [10, LARGE] {
            let base = write_log(&mount, "log", &text(length)).await;
            let draft = begin(&mount, &base, "line\n").await.expect("started");
            // This object has the length that the append would have.
            let (file, other) = (draft.file(), text(length) + "mine\n");
            mount.put_object("log", &other);
            assert_fails(commit(draft).await, Reason::ConditionFailed);
            assert!(!mount.files.was_committed(&mount.at("log"), file).await.expect("settled"));
            assert_log(&mount, "log", &other).await;

            let base = mount.entry("log").await;
            mount.put_object("log", "replaced\n");
            assert_fails(append(&mount, &base, "line\n").await, Reason::ConditionFailed);
            append(&mount, &mount.entry("log").await, "line\n").await.expect("the master knows the new object");
            mount.assert_content("log", "replaced\nline\n").await;
        }
    }
    assert_eq!(world.bucket.store.keys(BUCKET, ""), ["log"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_appenders_that_retry_lose_nothing() {
    let world = World::start_with_workers(&[], 2).await;
    for mount in world.mounts() {
        for length in [0, LARGE] {
            write_log(&mount, "log", &text(length)).await;
            let append_lines = async |writer: u8| {
                for line in 0..3 {
                    while let Err(error) = append(&mount, &mount.entry("log").await, &format!("{writer}{line} ")).await
                    {
                        assert_eq!(error.reason(), Reason::ConditionFailed, "{error}");
                    }
                }
            };
            join_all((0..3).map(append_lines)).await;
            let content = mount.object("log").expect("it exists");
            let mut lines: Vec<&str> = content[length..].split_whitespace().collect();
            lines.sort_unstable();
            assert_eq!(lines, ["00", "01", "02", "10", "11", "12", "20", "21", "22"]);
            assert_log(&mount, "log", &(text(length) + &content[length..])).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_restart_fails_the_open_append_and_keeps_the_linked_blocks() {
    let mut world = World::start().await;
    let (mount, mut content) = (world.s3.clone(), text(LARGE));
    let first = write_log(&mount, "log", &content).await;
    let second = append(&mount, &first, "one\n").await.expect("appended");
    let draft = begin(&mount, &second, "lost\n").await.expect("started");
    let file = draft.file();
    world.cluster.kill9_worker();
    world.cluster.start_worker();
    commit(draft).await.expect_err("the upload is lost");
    assert!(!mount.files.was_committed(&mount.at("log"), file).await.expect("settled"));
    world.bucket.proxy.reset_stats();
    assert!(read_pinned(&mount, &first).await == content);
    append(&mount, &second, "two\n").await.expect("appended");
    content += "one\ntwo\n";
    assert_log(&mount, "log", &content).await;
    assert_eq!(world.bucket.proxy.stats().of("GET"), 1, "only the tags are read");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_base_stays_readable_after_its_append_is_overwritten() {
    let world = World::start().await;
    let (mount, content) = (&world.disk, text(2 * MIB + 5));
    let base = write_log(mount, "log", &content).await;
    append(mount, &base, "line\n").await.expect("appended");
    mount.write("log", "rotated").await;
    assert!(read_pinned(mount, &base).await == content);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cache_only_file_can_be_appended_to() {
    let world = World::start().await;
    let (mount, options) = (&world.s3, || with_write_type(WriteType::MustCache));
    let base = mount.write_with("log", "a\n", options()).await.expect("written");
    let mut draft = mount.files.begin_append(&mount.at("log"), &base, options()).await.expect("started");
    draft.write(b"b\n").await.expect("written");
    let entry = commit(draft).await.expect("appended");
    assert_eq!((entry.origin, entry.status.persistence), (base.origin, PersistenceState::NotPersisted));
    assert_eq!((mount.read("log").await.as_str(), mount.object("log")), ("a\nb\n", None));
    assert_fails(append(mount, &base, "late\n").await, Reason::ConditionFailed);
}
