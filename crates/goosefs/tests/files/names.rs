//! Renames, removals, symbolic links and the staging directory.

use crate::files::world::{TIMEOUT, World, assert_fails, commit, with_write_type};
use crate::support::path;
use client::files::{Begin, Existing, List, Reason};
use client::{MakeDirectory, NewNamespace, Remove};
use types::WriteType::{CacheThrough, MustCache};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_changes_name_their_reason_and_change_nothing() {
    let world = World::start().await;
    for mount in world.mounts() {
        let keys = ["file", "other", "dir/file", "full/file", "unlisted/file"];
        keys.iter().for_each(|key| mount.put_object(key, key));
        for (from, to, existing, reason) in [
            ("file", "other", Existing::Refuse, Reason::AlreadyExists),
            ("missing", "other", Existing::Replace, Reason::NotFound),
            ("file", "dir", Existing::Replace, Reason::IsDirectory),
            ("dir", "file", Existing::Replace, Reason::NotDirectory),
            ("dir", "full", Existing::Replace, Reason::NotEmpty),
            ("dir", "dir/below", Existing::Replace, Reason::IntoItself),
        ] {
            assert_fails(mount.files.rename(&mount.at(from), &mount.at(to), existing).await, reason);
        }
        assert_fails(mount.files.remove(&mount.at("unlisted"), Remove::default()).await, Reason::NotEmpty);
        assert_fails(mount.files.remove(&mount.at(""), Remove::default()).await, Reason::MountRoot);
        assert_fails(mount.synced_entry("file/below").await, Reason::NotDirectory);
        assert_fails(
            mount.files.make_directory(&mount.at("dir"), MakeDirectory::default()).await,
            Reason::AlreadyExists,
        );
        assert_fails(mount.write_with("dir", "x", Begin::default()).await, Reason::IsDirectory);
        mount.mkdir("filled").await;
        mount.put_object("filled/file", "outside");
        assert_fails(
            mount.files.rename(&mount.at("dir"), &mount.at("filled"), Existing::Replace).await,
            Reason::NotEmpty,
        );
        assert_fails(mount.files.remove(&mount.at("filled"), Remove::default()).await, Reason::NotEmpty);
        assert_eq!(mount.object("filled/file").as_deref(), Some("outside"));
        for key in keys {
            mount.assert_content(key, key).await;
        }
    }
    let (files, frozen) = (&world.s3.files, path("/frozen/file"));
    assert_fails(files.rename(&path("/s3/file"), &path("/disk/file"), Existing::Replace).await, Reason::CrossMount);
    world.bucket.store.create_bucket("frozen").expect("created");
    let namespace = NewNamespace { read_only: true, ufs_uri: "s3://frozen".into(), ..world.bucket.namespace("frozen") };
    world.s3.fs.create_namespace(namespace).await.expect("mounted");
    assert_fails(files.begin(&frozen, Begin::default()).await, Reason::ReadOnly);
    assert_fails(files.symlink(&frozen, "x").await, Reason::ReadOnly);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rename_replaces_a_file_wherever_the_two_are_stored() {
    let world = World::start().await;
    for mount in world.mounts() {
        for (source_type, target_type) in
            [CacheThrough, MustCache].map(|it| [(it, CacheThrough), (it, MustCache)]).concat()
        {
            let key = format!("{source_type:?}-over-{target_type:?}");
            let source = mount.write_with("source", "newer", with_write_type(source_type)).await.expect("written");
            let target = mount.write_with(&key, "old", with_write_type(target_type)).await.expect("written");
            mount.files.rename(&mount.at("source"), &mount.at(&key), Existing::Replace).await.expect(&key);
            mount.files.rename(&mount.at(&key), &mount.at(&key), Existing::Replace).await.expect("a no-op");
            let renamed = mount.synced_entry(&key).await.expect(&key);
            assert_eq!((renamed.inode, renamed.status.file), (source.inode, source.status.file), "{key}");
            assert_eq!(mount.read(&key).await, "newer");
            let is_stored = source_type == CacheThrough || target_type == CacheThrough;
            assert_eq!(mount.object(&key).as_deref(), is_stored.then_some("newer"), "{key}");
            assert_eq!(mount.files.entry_by_inode(source.inode).await.expect("found").status.path, mount.at(&key));
            assert_fails(mount.files.entry_by_inode(target.inode).await, Reason::NotFound);
            assert_fails(mount.synced_entry("source").await, Reason::NotFound);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rename_replaces_an_empty_directory_and_an_object_that_was_never_loaded() {
    let world = World::start().await;
    for mount in world.mounts() {
        mount.write("from/file", "content").await;
        mount.mkdir("to").await;
        mount.files.rename(&mount.at("from"), &mount.at("to"), Existing::Replace).await.expect("renamed");
        assert_eq!(mount.names("").await, ["to"]);
        mount.put_object("unloaded", "old");
        mount.files.rename(&mount.at("to/file"), &mount.at("unloaded"), Existing::Replace).await.expect("renamed");
        mount.assert_content("unloaded", "content").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sticky_directory_protects_the_target_of_a_rename() {
    let world = World::start().await;
    let (ann, bob) = (world.s3.as_user("ann"), world.s3.as_user("bob"));
    world.s3.chmod("", 0o1777).await.expect("changed");
    ann.write("ann", "hers").await;
    bob.write("bob", "his").await;
    assert_fails(bob.files.rename(&bob.at("bob"), &bob.at("ann"), Existing::Replace).await, Reason::NotOwner);
    assert_fails(bob.write_with("ann", "his", Begin::default()).await, Reason::Denied);
    ann.assert_content("ann", "hers").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn symbolic_links_survive_syncs_and_renames_and_never_reach_the_store() {
    let world = World::start().await;
    for mount in world.mounts() {
        mount.write("dir/file", "x").await;
        mount.files.symlink(&mount.at("dir/link"), "../a b").await.expect("linked");
        assert_fails(mount.files.symlink(&mount.at("dir/file"), "x").await, Reason::AlreadyExists);
        let persisting = client::ClientConfig { persist_on_rename: true, ..world.cluster.client_config() };
        let files = client::FileSystem::lazy(persisting).files();
        files.rename(&mount.at("dir"), &mount.at("moved"), Existing::Refuse).await.expect("renamed");
        assert_eq!(mount.names("moved").await, ["file", "link"]);
        let official = mount.fs.status(&mount.at("moved/link")).await.expect("found");
        assert_eq!(official.symlink.as_deref(), Some("../a b"));
        assert_eq!(official.persistence, types::PersistenceState::NotPersisted);
        files.rename(&mount.at("moved/link"), &mount.at("moved/file"), Existing::Replace).await.expect("replaced");
        assert_eq!(mount.entry("moved/file").await.status.symlink, official.symlink);
        assert_eq!((mount.object("moved/file"), mount.object("moved/link")), (None, None));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_staging_directory_is_hidden_sticky_and_cache_only() {
    let world = World::start().await;
    let (ann, bob) = (world.s3.as_user("ann").files, world.s3.as_user("bob").files);
    let upload = path(&format!("{}/upload", ann.staging_directory().await.expect("created")));
    ann.make_directory(&upload, MakeDirectory::default()).await.expect("created");
    let mut part = ann.begin(&path(&format!("{upload}/1")), Begin::default()).await.expect("started");
    part.write(b"part").await.expect("written");
    commit(part).await.expect("committed");
    assert_eq!(ann.list(&upload, &List::default()).await.expect("listed").entries.len(), 1);
    assert_fails(bob.remove(&upload, Remove { recursive: true, ..Remove::default() }).await, Reason::NotOwner);
    assert_eq!(world.s3.fs.list_all(&path("/")).await.expect("listed").len(), 2);
    assert_eq!(world.s3.files.summary(&path("/")).await.expect("counted").files, 0);
    assert_eq!(std::fs::read_dir(world.cluster.root_store()).expect("readable").count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoned_staging_trees_are_removed() {
    let world = World::start_with(&["goosefs.master.staging.lifetime=2s"]).await;
    let files = &world.s3.files;
    let staging = files.staging_directory().await.expect("created");
    files.make_directory(&path(&format!("{staging}/upload")), MakeDirectory::default()).await.expect("created");
    let is_empty = || async { files.list(&staging, &List::default()).await.expect("listed").entries.is_empty() };
    testkit::eventually_async(TIMEOUT, is_empty).await;
}
