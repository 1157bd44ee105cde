//! Changes that another process repeats with the same operation id.

use crate::files::world::{Mount, World, assert_fails, commit, with_write_type};
use client::files::{Begin, Change, Condition, Draft, Existing, Files, Reason, Time, XattrMode};
use client::{FileSystem, MakeDirectory, Remove};
use types::{Mode, OperationId, UnixMs, WriteType};

/// Returns a new client, as a restarted process has, for the operation with this number.
fn process(mount: &Mount, number: u128) -> Files {
    let namespace = u128::from(mount.uri.starts_with("s3"));
    FileSystem::lazy(mount.fs.config().clone()).files().with_operation(OperationId(namespace << 64 | number))
}

async fn claim(mount: &Mount, number: u128, key: &str) -> client::files::Result<Draft> {
    let options = Begin { condition: Condition::Absent, ..with_write_type(WriteType::MustCache) };
    process(mount, number).begin(&mount.at(key), options).await
}

async fn rename(mount: &Mount, number: u128, from: &str, to: &str, existing: Existing) {
    process(mount, number).rename(&mount.at(from), &mount.at(to), existing).await.expect("renamed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_creations_and_removals_take_effect_once() {
    let mut world = World::start().await;
    for mount in world.mounts() {
        let mkdir =
            async |number| process(&mount, number).make_directory(&mount.at("dir"), MakeDirectory::default()).await;
        let link = async |number| process(&mount, number).symlink(&mount.at("link"), "dir").await;
        let remove = async |number, key| process(&mount, number).remove(&mount.at(key), Remove::default()).await;
        let created = (mkdir(1).await.expect("created").inode, link(2).await.expect("created").inode);
        mount.write("file", "old").await;
        remove(3, "file").await.expect("removed");
        world.cluster.kill9_master();
        world.cluster.start_master();

        assert_eq!((mkdir(1).await.expect("repeated").inode, link(2).await.expect("repeated").inode), created);
        assert_fails(mkdir(4).await, Reason::AlreadyExists);
        remove(3, "file").await.expect("repeated");
        mount.write("file", "new").await;
        remove(3, "file").await.expect("repeated");
        mount.assert_content("file", "new").await;

        for _ in 0..2 {
            remove(5, "dir").await.expect("removed");
        }
        assert_fails(mkdir(1).await, Reason::NotFound);
        assert_eq!(mount.names("").await, ["file", "link"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_rename_leaves_a_new_source_alone() {
    let world = World::start().await;
    for mount in world.mounts() {
        let (through, cached) = (WriteType::CacheThrough, WriteType::MustCache);
        let cases = [
            (Existing::Refuse, through),
            (Existing::Refuse, cached),
            (Existing::Replace, through),
            (Existing::Replace, cached),
        ];
        for (number, (existing, write_type)) in (1..).zip(cases) {
            let (from, to) = (format!("from{number}"), format!("to{number}"));
            mount.write_with(&from, "first", with_write_type(write_type)).await.expect("written");
            if existing == Existing::Replace {
                mount.write(&to, "replaced").await;
            }
            for _ in 0..2 {
                rename(&mount, number, &from, &to, existing).await;
            }
            mount.write(&from, "second").await;
            rename(&mount, number, &from, &to, existing).await;
            assert_eq!([mount.read(&from).await, mount.read(&to).await], ["second", "first"], "case {number}");
        }

        // Replacing a directory in the store takes two steps.
        mount.mkdir("tree/first").await;
        mount.mkdir("empty").await;
        rename(&mount, 9, "tree", "empty", Existing::Replace).await;
        mount.mkdir("tree/second").await;
        rename(&mount, 9, "tree", "empty", Existing::Replace).await;
        assert_eq!([mount.names("tree").await, mount.names("empty").await], [["second"], ["first"]]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_attribute_changes_undo_no_later_change() {
    let world = World::start().await;
    for mount in world.mounts() {
        let (path, inode) = (mount.at("file"), mount.write("file", "data").await.inode);
        let chmod = Change { mode: Some(Mode::new(0o600)), ..Change::default() };
        let changes = [(1, Change { modified: Some(Time::At(UnixMs(5000))), ..chmod.clone() }), (2, chmod)];
        let repeat = async || {
            for (number, change) in changes.clone() {
                assert_eq!(process(&mount, number).change(&path, change).await.expect("changed").inode, inode);
            }
            process(&mount, 3).set_xattr(&path, "user.a", b"1", XattrMode::Create).await.expect("set");
            process(&mount, 4).remove_xattr(&path, "user.a").await.expect("removed");
        };
        repeat().await;
        repeat().await;
        let later = Change { mode: Some(Mode::new(0o640)), modified: Some(Time::Now), ..Change::default() };
        mount.files.change(&path, later).await.expect("changed");
        mount.files.set_xattr(&path, "user.a", b"2", XattrMode::Create).await.expect("set");
        let before = mount.entry("file").await.status;
        repeat().await;
        let after = mount.entry("file").await.status;
        assert_eq!((after.mode, after.modified, after.xattr), (before.mode, before.modified, before.xattr));

        mount.files.rename(&path, &mount.at("moved"), Existing::Refuse).await.expect("renamed");
        repeat().await;
        let mode = mount.write("file", "other").await.status.mode;
        repeat().await;
        assert_eq!(mount.entry("file").await.status.mode, mode);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_exclusive_creation_gets_the_same_file() {
    let world = World::start().await;
    for mount in world.mounts() {
        let create = async |number, key| commit(claim(&mount, number, key).await?).await;
        let unfinished = claim(&mount, 1, "file").await.expect("begun");
        let created = create(1, "file").await.expect("repeated after the begin");
        assert_eq!((created.status.file, created.inode), (unfinished.file(), unfinished.inode()));
        drop(unfinished);
        assert_eq!(create(1, "file").await.expect("repeated after the commit"), created);
        assert_fails(create(2, "file").await, Reason::AlreadyExists);

        mount.write("file", "content").await;
        assert_eq!(create(1, "file").await.expect("repeated after an overwrite").inode, created.inode);
        mount.assert_content("file", "content").await;
        mount.files.remove(&mount.at("file"), Remove::default()).await.expect("removed");
        assert_fails(create(1, "file").await, Reason::NotFound);

        claim(&mount, 3, "aborted").await.expect("begun").abort().await.expect("aborted");
        let created = create(3, "aborted").await.expect("repeated after an abort");
        assert_eq!(create(3, "aborted").await.expect("repeated again"), created);
        assert_eq!(mount.names("").await, ["aborted"]);
    }
}
