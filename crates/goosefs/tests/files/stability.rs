//! How long an entry may be used without another lookup, also after it was recorded as bytes.

use crate::files::world::{TIMEOUT, World};
use crate::support::{BUCKET, path};
use client::files::{Entry, List, Lookup};
use client::{Freshness, NewNamespace};
use std::time::Duration;
use testkit::eventually_async;
use types::FreshnessPolicy;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_of_a_read_only_namespace_are_stable_until_their_recheck() {
    let world = World::start().await;
    let (fs, files) = (&world.disk.fs, &world.disk.files);
    fs.delete_namespace("s3").await.expect("deleted");
    fs.create_namespace(NewNamespace { read_only: true, ..world.bucket.namespace("data") }).await.expect("mounted");
    world.bucket.store.put(BUCKET, "dir/file", b"content").expect("written");
    let (directory, file) = (path("/data/dir"), path("/data/dir/file"));
    let periods = async || {
        let entry = files.entry(&file).await.expect("found");
        let by_inode = files.entry_by_inode(entry.inode).await.expect("found");
        let listed = files.list(&directory, &List::default()).await.expect("listed").entries.remove(0);
        [entry, by_inode, listed].map(|entry| entry.stable_for.as_secs())
    };
    let with = async |freshness| {
        let lookup = Lookup { freshness: Some(freshness), ..Lookup::default() };
        files.entry_with(&file, lookup).await.expect("found").stable_for
    };
    let within = |seconds| Freshness { sync_interval: Some(Duration::from_secs(seconds)), ..Freshness::CURRENT };

    let unset = periods().await;
    assert!(unset.iter().all(|seconds| (20..=54).contains(seconds)), "{unset:?}");
    let earlier = with(within(3600)).await;
    eventually_async(TIMEOUT, || async { (Duration::from_secs(1)..earlier).contains(&with(within(3600)).await) }).await;
    assert_eq!([with(Freshness::NOW).await, with(within(30)).await], [Duration::ZERO; 2]);
    let keys = files.list_keys(&directory, &List::default(), false).await.expect("listed");
    assert_eq!(keys.entries[0].stable_for, Duration::ZERO);

    for (policy, seconds) in
        [(FreshnessPolicy::Strict, 0), (FreshnessPolicy::WithinMs(3_600_000), 60), (FreshnessPolicy::Never, 60)]
    {
        fs.set_freshness("data", policy).await.expect("set");
        assert_eq!(periods().await, [seconds; 3], "{policy}");
    }
    fs.start_sync(&directory, false).await.expect("started");
    assert_eq!(periods().await, [0; 3]);

    world.disk.write("file", "content").await;
    assert_eq!(world.disk.entry("file").await.stable_for, Duration::ZERO);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recorded_entry_can_be_read_by_another_client() {
    let world = World::start().await;
    let options = crate::files::world::with_write_type(types::WriteType::MustCache);
    let entry = world.s3.write_with("file", "content", options).await.expect("written");
    let recorded = Entry::from_bytes(&entry.to_bytes()).expect("decoded");
    assert_eq!(recorded, entry);
    let reader = world.cluster.client().await.open_pinned(recorded.status).expect("opened");
    assert_eq!(&reader.read_at(0, 7).await.expect("read")[..], b"content");
}
