//! `was_committed` for each way in which a draft can end.

use crate::files::rollback::{self, faulty_client};
use crate::files::world::{Mount, TIMEOUT, World, assert_fails, commit, with_write_type};
use client::Remove;
use client::files::{Begin, Reason};
use proto::Unary;
use proto::admin::SettleGenerationRequest;
use testkit::eventually;
use testkit::proxy::{Fault, Rule};
use types::{ErrorKind, FileId, WriteType};

async fn was_committed(mount: &Mount, draft: FileId) -> bool {
    mount.files.was_committed(&mount.at("file"), draft).await.expect("settled")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_draft_is_aborted_by_its_own_user_only() {
    let world = World::start().await;
    let mount = &world.s3;
    mount.write("file", "old").await;
    let draft = mount.draft("file", "new", Begin::default()).await.expect("started");
    assert_fails(mount.as_user("bob").files.was_committed(&mount.at("file"), draft.file()).await, Reason::NotOwner);
    assert!(!was_committed(mount, draft.file()).await);
    commit(draft).await.expect_err("the draft was aborted");
    mount.assert_content("file", "old").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_is_remembered_after_its_generation_is_gone() {
    let mut world = World::start().await;
    let mount = world.s3.clone();
    let cached = mount.write_with("file", "one", with_write_type(WriteType::MustCache)).await.expect("written");
    let stored = mount.write("file", "two").await;
    assert!(was_committed(&mount, stored.status.file).await);
    mount.fs.remove(&mount.at("file"), Remove::default()).await.expect("removed");
    world.cluster.kill9_master();
    world.cluster.start_master();
    assert!(was_committed(&mount, cached.status.file).await && was_committed(&mount, stored.status.file).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_whose_writer_dies_is_finished_by_recovery() {
    let world = World::start().await;
    let (mount, proxy) = (&world.s3, &world.bucket.proxy);
    mount.write("file", "old").await;
    let draft = mount.draft("file", "newer", Begin::default()).await.expect("started");
    let (file, held) = (draft.file(), proxy.inject(Rule::once(Fault::Late).method("PUT")));
    let committing = tokio::spawn(commit(draft));
    eventually(TIMEOUT, || proxy.hits(held) == 1);
    committing.abort();
    proxy.clear();
    eventually(TIMEOUT, || mount.object("file").as_deref() == Some("newer"));
    assert!(was_committed(mount, file).await);
    mount.assert_content("file", "newer").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_append_that_lands_after_its_worker_was_killed_counts_as_committed() {
    let mut world = World::start().await;
    let (mount, proxy) = (&world.s3, &world.bucket.proxy);
    let base = mount.write("file", "a\n").await;
    let mut draft = mount.files.begin_append(&mount.at("file"), &base, Begin::default()).await.expect("started");
    draft.write(b"b\n").await.expect("written");
    let (file, held) = (draft.file(), proxy.inject(Rule::once(Fault::Late).method("PUT")));
    let committing = tokio::spawn(commit(draft));
    eventually(TIMEOUT, || proxy.hits(held) == 1 && proxy.stats().kept == 1);
    world.cluster.kill9_worker();
    proxy.clear();
    committing.await.expect("no panic").expect_err("the outcome is unknown");
    world.cluster.start_worker();
    assert!(was_committed(mount, file).await, "a retry would repeat the line");
    mount.assert_content("file", "a\nb\n").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_of_an_earlier_release_knows_current_and_retired_generations() {
    let world = World::start().await;
    let (retired, current) = (world.s3.write("file", "one").await, world.s3.write("file", "two").await);
    let open = world.s3.draft("file", "three", Begin::default()).await.expect("started");
    for (file, expected) in [(retired.status.file, true), (current.status.file, true), (open.file(), false)] {
        let unknown = (SettleGenerationRequest::PATH, rollback::Fault::Refuse(ErrorKind::Unimplemented));
        let mount = world.s3.with_client(faulty_client(&world, vec![unknown]).await.0);
        assert_eq!(was_committed(&mount, file).await, expected);
    }
    world.s3.assert_content("file", "two").await;
}
