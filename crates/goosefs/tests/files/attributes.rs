//! Times, modes, extended attributes and headers.

use crate::files::world::{World, assert_fails};
use client::Remove;
use client::files::{Begin, Change, Lookup, Reason, Time, XattrMode};
use std::collections::BTreeMap;
use types::{ErrorKind, Right, UnixMs};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn times_and_modes_survive_a_sync_and_only_the_owner_sets_them() {
    let world = World::start().await;
    for mount in world.mounts() {
        let (before, file) = (mount.write("file", "x").await, mount.at("file"));
        let (modified, accessed) = (UnixMs(-1_000), UnixMs(2_000));
        let times =
            Change { modified: Some(Time::At(modified)), accessed: Some(Time::At(accessed)), ..Change::default() };
        let all = Change { mode: Some(types::Mode::new(0o2666)), ..times.clone() };
        for entry in
            [mount.files.change(&file, all).await.expect("changed"), mount.synced_entry("file").await.expect("found")]
        {
            assert_eq!((entry.status.modified, entry.accessed, entry.status.mode.bits()), (modified, accessed, 0o2666));
            assert!(entry.changed >= before.changed && entry.status.file == before.status.file);
        }
        let ann = mount.as_user("ann");
        assert_fails(ann.files.change(&file, times).await, Reason::NotOwner);
        assert_fails(ann.chmod("file", 0o777).await, Reason::NotOwner);
        let touch = Change { modified: Some(Time::Now), accessed: Some(Time::Now), ..Change::default() };
        assert!(ann.files.change(&file, touch).await.expect("a writer may touch").status.modified >= before.changed);
        let access = |right| Lookup { access: Some(right), ..Lookup::default() };
        ann.files.entry_with(&file, access(Right::WRITE)).await.expect("writable");
        assert_fails(ann.files.entry_with(&file, access(Right::EXECUTE)).await, Reason::Denied);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extended_attributes_honour_create_replace_and_size_limits() {
    let world = World::start().await;
    let (files, file) = (&world.s3.files, world.s3.at("file"));
    world.s3.put_object("file", "x");
    assert_fails(files.set_xattr(&file, "user.a", b"0", XattrMode::Replace).await, Reason::NoAttribute);
    files.set_xattr(&file, "user.a", b"1", XattrMode::Create).await.expect("created");
    assert_fails(files.set_xattr(&file, "user.a", b"2", XattrMode::Create).await, Reason::AlreadyExists);
    files.set_xattr(&file, "user.a", b"", XattrMode::Replace).await.expect("replaced");
    assert_fails(files.set_xattr(&file, "user.a", &vec![0; 65_537], XattrMode::Any).await, Reason::TooLarge);
    assert_eq!(world.s3.entry("file").await.status.xattr["user.a"], b"");
    files.remove_xattr(&file, "user.a").await.expect("removed");
    assert_fails(files.remove_xattr(&file, "user.a").await, Reason::NoAttribute);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn headers_reach_the_bucket_and_are_read_back_once_per_generation() {
    let world = World::start().await;
    let (mount, file) = (&world.s3, world.s3.at("file"));
    let headers = BTreeMap::from([("content-type".into(), "text/csv".into()), ("x-amz-meta-a".into(), "b".into())]);
    let with = |headers| Begin { headers: Some(headers), ..Begin::default() };
    let load =
        async || mount.files.entry_with(&file, Lookup { headers: true, ..Lookup::default() }).await.expect("found");
    let forget = async || {
        mount.files.remove(&file, Remove { goosefs_only: true, ..Remove::default() }).await.expect("forgotten");
        assert_eq!(mount.entry("file").await.headers, None);
    };
    mount.write_with("file", "first", with(headers.clone())).await.expect("written");
    assert_eq!(mount.write("file", "second").await.headers.as_ref(), Some(&headers), "an overwrite keeps them");
    forget().await;
    world.bucket.proxy.reset_stats();
    assert_eq!([load().await.headers, load().await.headers], [Some(headers.clone()), Some(headers)]);
    assert_eq!(world.bucket.proxy.stats().total_requests(), 1);

    forget().await;
    mount.put_object("file", "outside");
    let newer = load().await;
    assert!(newer.status.length == 7 && !newer.headers.expect("loaded").contains_key("x-amz-meta-a"));
    let refused = mount.write_with("file", "x", with([("x-amz-acl".into(), "public-read".into())].into())).await;
    assert_eq!(refused.expect_err("not a content header").kind(), ErrorKind::Invalid);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn set_id_bits_never_reach_a_file_in_a_local_store() {
    use std::os::unix::fs::MetadataExt;
    let world = World::start().await;
    let file = format!("{}/file", world.disk.uri.trim_start_matches("file://"));
    let stored_mode = || std::fs::metadata(&file).expect("the file exists").mode() & 0o7777;
    world.disk.write("file", "old").await;
    assert_eq!(world.disk.chmod("file", 0o6750).await.expect("changed").status.mode.bits(), 0o6750);
    assert_eq!(stored_mode(), 0o750);
    world.disk.write("file", "newer").await;
    assert_eq!(stored_mode(), 0o750);
}
