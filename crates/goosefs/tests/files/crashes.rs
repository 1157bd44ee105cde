//! Overwrites and replacing renames while a server is killed.

use crate::files::world::{Mount, TIMEOUT, World, commit};
use client::files::{Begin, Existing};
use testkit::proxy::{Fault, Rule};
use testkit::{eventually, eventually_async};

/// Waits until the store has `content` and GooseFS serves it, without an explicit sync.
async fn wait_for_content(mount: &Mount, key: &str, content: &str) {
    eventually(TIMEOUT, || mount.object(key).as_deref() == Some(content));
    let is_served = || async {
        crate::support::read_all(&mount.fs, &mount.at(key)).await.is_ok_and(|read| read == content.as_bytes())
    };
    eventually_async(TIMEOUT * 2, is_served).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_draft_survives_a_master_restart() {
    let mut world = World::start().await;
    for mount in world.mounts() {
        mount.write("file", "old").await;
        let mut draft = mount.draft("file", "newer", Begin::default()).await.expect("started");
        draft.flush().await.expect("flushed");
        world.cluster.kill9_master();
        world.cluster.start_master();
        commit(draft).await.expect("committed");
        mount.assert_content("file", "newer").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_killed_before_the_commit_leaves_the_old_content() {
    let mut world = World::start().await;
    for mount in world.mounts() {
        mount.write("file", "old").await;
        let mut draft = mount.draft("file", "newer", Begin::default()).await.expect("started");
        draft.flush().await.expect("flushed");
        world.cluster.kill9_worker();
        commit(draft).await.expect_err("the data is lost");
        world.cluster.start_worker();
        mount.assert_content("file", "old").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_that_lands_after_its_worker_was_killed_becomes_visible() {
    let mut world = World::start().await;
    let (mount, proxy) = (&world.s3, &world.bucket.proxy);
    mount.write("file", "old").await;
    let draft = mount.draft("file", "newer", Begin::default()).await.expect("started");
    let held = proxy.inject(Rule::once(Fault::Late).method("PUT"));
    let committing = tokio::spawn(commit(draft));
    eventually(TIMEOUT, || proxy.hits(held) == 1);
    world.cluster.kill9_worker();
    proxy.clear();
    committing.await.expect("no panic").expect_err("the outcome is unknown");
    world.cluster.start_worker();
    wait_for_content(mount, "file", "newer").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacing_rename_finishes_after_the_master_is_killed_during_its_copy() {
    let mut world = World::start().await;
    let (mount, proxy) = (world.s3.clone(), &world.bucket.proxy);
    mount.write("source", "newer").await;
    mount.write("target", "old").await;
    let held = proxy.inject(Rule::once(Fault::Late).method("PUT"));
    let renaming =
        tokio::spawn(
            async move { mount.files.rename(&mount.at("source"), &mount.at("target"), Existing::Replace).await },
        );
    eventually(TIMEOUT, || proxy.hits(held) == 1);
    world.cluster.kill9_master();
    proxy.clear();
    eventually(TIMEOUT, || world.s3.object("target").as_deref() == Some("newer"));
    world.cluster.start_master();
    renaming.await.expect("no panic").expect("renamed");
    wait_for_content(&world.s3, "target", "newer").await;
    assert_eq!(world.bucket.keys(), ["target"]);
}
