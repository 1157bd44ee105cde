//! Atomic overwrites and their conditions.

use crate::files::world::{TIMEOUT, World, assert_fails, commit, only_if, with_write_type};
use client::files::{Begin, Commit, Condition, FileError, Reason, XattrMode};
use futures::future::join_all;
use testkit::proxy::{Fault, Rule};
use types::{UnixMs, WriteType};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_overwrite_is_invisible_until_its_commit_and_keeps_the_inode() {
    let world = World::start().await;
    for mount in world.mounts() {
        mount.write("file", "old").await;
        mount.files.set_xattr(&mount.at("file"), "user.kept", b"1", XattrMode::Any).await.expect("set");
        let old = mount.chmod("file", 0o640).await.expect("changed");
        let mut draft = mount.draft("file", "newer", Begin::default()).await.expect("started");
        draft.flush().await.expect("flushed");
        mount.assert_content("file", "old").await;
        assert_eq!(mount.names("").await, ["file"]);
        assert_eq!((draft.inode(), draft.written()), (old.inode, 5));

        let (generation, xattrs) = (draft.file(), [("user.added".to_owned(), Some(b"2".to_vec()))].into());
        draft.commit(Commit { etag: Some("tag".into()), modified: Some(UnixMs(5)), xattrs }).await.expect("committed");
        let new = mount.synced_entry("file").await.expect("found");
        assert_eq!((new.inode, new.status.file, new.status.mode), (old.inode, generation, old.status.mode));
        assert_eq!((new.etag.as_deref(), new.status.modified), (Some("tag"), UnixMs(5)));
        assert_eq!([&new.status.xattr["user.kept"], &new.status.xattr["user.added"]], [b"1", b"2"]);
        mount.assert_content("file", "newer").await;
        assert_eq!(mount.fs.open_pinned(old.status).expect("opened").read_at(0, 9).await.expect("cached"), "old");

        mount.put_object("file", "outside");
        assert_eq!(mount.synced_entry("file").await.expect("found").etag, None, "an ETag belongs to one generation");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pinned_reader_never_returns_a_newer_generation() {
    let world = World::start().await;
    for mount in world.mounts() {
        mount.put_object("file", "old");
        let reader = mount.fs.open_pinned(mount.entry("file").await.status).expect("opened");
        mount.write("file", "new").await;
        assert_fails(reader.read_at(0, 3).await.map_err(FileError::from), Reason::Stale);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replacing_a_stored_file_writes_through_under_every_write_type() {
    use WriteType::{AsyncThrough, CacheThrough, MustCache, Through, TryCache};
    let world = World::start().await;
    for mount in world.mounts() {
        mount.put_object("file", "old");
        for write_type in [MustCache, TryCache, AsyncThrough, CacheThrough, Through] {
            for content in [write_type.name(), ""] {
                mount.write_with("file", content, with_write_type(write_type)).await.expect("written");
                mount.assert_content("file", content).await;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_of_several_asynchronous_generations_reaches_the_store() {
    let world = World::start().await;
    for mount in world.mounts() {
        for content in ["1", "22", "333"] {
            mount.write_with("file", content, with_write_type(WriteType::AsyncThrough)).await.expect("written");
        }
        testkit::eventually(TIMEOUT, || mount.object("file").as_deref() == Some("333"));
        assert_eq!(mount.read("file").await, "333");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_conditional_writer_wins_a_race_and_all_unconditional_ones_succeed() {
    const CONTENTS: [&str; 4] = ["a", "bb", "ccc", "dddd"];
    let world = World::start().await;
    for mount in world.mounts() {
        for write_type in [WriteType::CacheThrough, WriteType::MustCache] {
            let key = write_type.name();
            let race = async |condition: Condition| {
                let begin = |content| mount.draft(key, content, Begin { condition, ..with_write_type(write_type) });
                let drafts = join_all(CONTENTS.map(begin)).await;
                let outcomes = join_all(drafts.into_iter().map(|draft| commit(draft.expect("started")))).await;
                let content = mount.read(key).await;
                assert!(
                    CONTENTS.iter().zip(&outcomes).any(|(written, outcome)| *written == content && outcome.is_ok())
                );
                assert_eq!(mount.object(key), write_type.is_through().then_some(content));
                outcomes.into_iter().filter_map(Result::err).map(|error| error.reason()).collect::<Vec<_>>()
            };
            assert_eq!(race(Condition::Absent).await, [Reason::AlreadyExists; 3]);
            assert_eq!(
                race(Condition::Generation(mount.entry(key).await.status.file)).await,
                [Reason::ConditionFailed; 3]
            );
            assert_eq!(race(Condition::Any).await, []);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conditional_commit_keeps_an_object_that_another_program_wrote() {
    let world = World::start().await;
    for mount in world.mounts() {
        let known = Condition::Generation(mount.write("known", "old").await.status.file);
        let cached = mount.write_with("cached", "", with_write_type(WriteType::MustCache)).await.expect("written");
        let cached = Condition::Generation(cached.status.file);
        for (key, condition, reason) in [
            ("new", Condition::Absent, Reason::AlreadyExists),
            ("known", known, Reason::ConditionFailed),
            ("cached", cached, Reason::ConditionFailed),
        ] {
            let draft = mount.draft(key, "ours", only_if(condition)).await.expect("started");
            mount.put_object(key, "outside");
            assert_fails(commit(draft).await, reason);
            mount.assert_content(key, "outside").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_aborted_dropped_or_rejected_draft_leaves_the_old_content() {
    let world = World::start().await;
    for mount in world.mounts() {
        mount.write("file", "old").await;
        for key in ["file", "new/file"] {
            mount.draft(key, "aborted", Begin::default()).await.expect("started").abort().await.expect("aborted");
            drop(mount.draft(key, "dropped", Begin::default()).await.expect("started"));
        }
        mount.assert_content("file", "old").await;
        assert_fails(mount.synced_entry("new/file").await, Reason::NotFound);
    }
    world.bucket.proxy.inject(Rule::always(Fault::Status(403)).method("PUT"));
    world.s3.write_with("file", "rejected", Begin::default()).await.expect_err("the store refuses");
    world.bucket.proxy.clear();
    world.s3.assert_content("file", "old").await;
    world.s3.write("file", "next").await;
    world.s3.assert_content("file", "next").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permission_is_checked_again_at_commit() {
    let world = World::start().await;
    let (root, ann) = (&world.s3, world.s3.as_user("ann"));
    root.write("file", "old").await;
    root.chmod("file", 0o666).await.expect("changed");
    assert_eq!(ann.write("file", "allowed").await.status.owner, "root");
    let draft = ann.draft("file", "revoked", Begin::default()).await.expect("started");
    root.chmod("file", 0o644).await.expect("changed");
    assert_fails(commit(draft).await, Reason::Denied);
    root.assert_content("file", "allowed").await;
}
