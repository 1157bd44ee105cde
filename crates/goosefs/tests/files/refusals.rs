//! Expected refusals have reasons, which a mount can map to an errno.

use crate::files::world::{Mount, World, assert_fails, commit, with_write_type};
use crate::support::path;
use client::files::{Begin, Change, Existing, FileError, Reason, XattrMode};
use client::{MakeDirectory, Remove};
use futures::StreamExt;
use testkit::proxy::{Fault, Rule};
use types::WriteType;

/// Asserts that every call that would create `key` fails for this reason.
async fn assert_cannot_create(mount: &Mount, key: &str, reason: Reason) {
    let (files, path) = (&mount.files, mount.at(key));
    for write_type in [WriteType::CacheThrough, WriteType::MustCache] {
        assert_fails(files.begin(&path, with_write_type(write_type)).await, reason);
    }
    assert_fails(files.make_directory(&path, MakeDirectory::default()).await, reason);
    assert_fails(files.symlink(&path, "target").await, reason);
    mount.write("source", "data").await;
    for existing in [Existing::Refuse, Existing::Replace] {
        assert_fails(files.rename(&mount.at("source"), &path, existing).await, reason);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_above_the_limit_of_the_store_is_too_long() {
    let world = World::start().await;
    let local_limit = 4095 - (world.disk.uri.len() - "file://".len() + 1);
    for (mount, limit) in [(&world.s3, 1024), (&world.disk, local_limit)] {
        let parent = format!("{}/", "d".repeat(199)).repeat((limit - 1) / 200);
        mount.mkdir(&parent).await;
        let longest = format!("{parent}{}", "f".repeat(limit - parent.len()));
        assert_fails(mount.files.entry(&mount.at(&longest)).await, Reason::NotFound);
        mount.write(&longest, "fits").await;
        mount.assert_content(&longest, "fits").await;

        let key = format!("{longest}f");
        assert_fails(mount.files.entry(&mount.at(&key)).await, Reason::NameTooLong);
        assert_cannot_create(mount, &key, Reason::NameTooLong).await;
    }

    // The names fit, but a directory's marker or a moved descendant does not.
    let (mount, top) = (&world.s3, "d".repeat(199));
    let marker = format!("{}{}", format!("{top}/").repeat(5), "g".repeat(24));
    assert_fails(mount.files.make_directory(&mount.at(&marker), MakeDirectory::default()).await, Reason::NameTooLong);
    let renamed = mount.files.rename(&mount.at(&top), &mount.at(&format!("{top}x")), Existing::Refuse).await;
    assert_fails(renamed, Reason::NameTooLong);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reserved_names_and_other_limits_have_reasons() {
    let world = World::start().await;
    for mount in world.mounts() {
        assert_fails(mount.files.entry(&mount.at(".goosefs-tmp-1")).await, Reason::NotFound);
        assert_cannot_create(&mount, ".goosefs-tmp-1", Reason::Reserved).await;
    }
    let (mount, files) = (&world.s3, &world.s3.files);
    let system = path("/.goosefs.system");
    assert_fails(files.remove(&system, Remove::default()).await, Reason::Reserved);

    assert_fails(files.symlink(&mount.at("link"), &"t".repeat(4096)).await, Reason::NameTooLong);
    let named = files.set_xattr(&mount.at("source"), &"n".repeat(256), b"", XattrMode::Any).await;
    assert_fails(named, Reason::NameTooLong);
    files.symlink(&mount.at("link"), "source").await.expect("created");
    assert_fails(files.begin(&mount.at("link"), Begin::default()).await, Reason::IsSymlink);

    mount.chmod("", 0o777).await.expect("changed");
    let ann = mount.as_user("ann");
    ann.write("own", "data").await;
    let change = Change { group: Some("strangers".into()), ..Change::default() };
    assert_fails(ann.files.change(&ann.at("own"), change).await, Reason::NotOwner);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_whose_draft_is_gone_has_expired() {
    let world = World::start().await;
    let (files, path) = (world.s3.files.with_operation(types::OperationId(1)), world.s3.at("file"));
    let options = Begin { condition: client::files::Condition::Absent, ..with_write_type(WriteType::MustCache) };
    let draft = files.begin(&path, options.clone()).await.expect("begun");
    files.begin(&path, options).await.expect("the same draft").abort().await.expect("aborted");
    assert_fails(commit(draft).await, Reason::WriteExpired);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denial_by_the_store_has_a_reason() {
    let world = World::start().await;
    let (mount, files) = (&world.s3, &world.s3.files);
    mount.write("file", "data").await;
    for method in ["PUT", "POST", "DELETE"] {
        world.bucket.proxy.inject(Rule::always(Fault::Status(403)).method(method));
    }
    assert_fails(mount.write_with("new", "data", Begin::default()).await, Reason::StoreDenied);
    assert_fails(files.make_directory(&mount.at("dir"), MakeDirectory::default()).await, Reason::StoreDenied);
    assert_fails(files.rename(&mount.at("file"), &mount.at("moved"), Existing::Refuse).await, Reason::StoreDenied);
    assert_fails(files.remove(&mount.at("file"), Remove::default()).await, Reason::StoreDenied);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_a_namespace_advises_a_persist_only_for_files() {
    let world = World::start().await;
    let mount = &world.s3;
    let refusal = async || mount.fs.delete_namespace("s3").await.expect_err("refused").to_string();
    mount.files.symlink(&mount.at("link"), "target").await.expect("created");
    let message = refusal().await;
    assert!(message.contains("1 symbolic link exists only in GooseFS") && message.contains("/s3/link"), "{message}");
    assert!(!message.contains("fs persist") && message.contains("--force"), "{message}");

    mount.write_with("file", "data", with_write_type(WriteType::MustCache)).await.expect("written");
    let message = refusal().await;
    for words in ["1 file exists only in the cache", "goosefs fs persist /s3", "1 symbolic link exists only"] {
        assert!(message.contains(words), "{message}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_and_batched_refusals_keep_their_reason_whatever_the_name() {
    let world = World::start().await;
    let mount = &world.s3;
    let name = "the store is full: it was removed or rewritten";
    mount.mkdir(name).await;
    mount.write(&format!("{name}/file"), "data").await;
    let directory = mount.at(name);

    let single = mount.fs.remove(&directory, Remove::default()).await;
    assert_fails(single.map_err(FileError::from), Reason::NotEmpty);
    let batched = mount.fs.remove_many(futures::stream::iter([directory.clone(), directory]), Remove::default());
    let reasons: Vec<_> = batched.map(|(_, result)| result.map_err(|error| error.reason())).collect().await;
    assert_eq!(reasons, [Err(Reason::NotEmpty); 2]);
}
