//! Slow, late and silent responses at the default timeouts, on Tokio's paused clock.

use crate::support::fake_cos::{FakeCos, Fault};
use crate::support::layered;
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use types::ErrorKind;
use ufs::conformance::{get, key, pattern, put};
use ufs::{LayerOptions, Layered, ObjectInfo, UnderStore};

const MIB: usize = 1 << 20;
const GET: &str = "GET /o";
const PART: &str = "partNumber=";
const NEVER: Fault = Fault::Delay(Duration::from_secs(100_000));

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn open(fake: &FakeCos) -> Layered {
    layered(Arc::new(fake.open("", &[("upload.part.size", "1048576")])), LayerOptions::default())
}

/// Reads all but the first byte, and returns how long that took.
async fn read_pinned(store: &Layered, object: &ObjectInfo) -> Duration {
    let started = Instant::now();
    let read = store.read(&object.key, 1..object.length, object.fingerprint.as_ref()).await.expect("a response");
    assert!(read.collect().await.expect("a body") == pattern(object.length as usize, 1)[1..]);
    started.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_listing_that_takes_longer_than_an_attempt_succeeds() {
    let fake = FakeCos::default();
    let store = open(&fake);
    put(&store, "d/o", "x").await;
    store.check().await.expect("the bucket exists");
    for delay in [18, 50] {
        fake.clear_faults();
        fake.inject("prefix=d", usize::MAX, Fault::Delay(seconds(delay)));
        assert_eq!(store.list(&key("d/"), None, 10).await.expect("the first attempt is answered").entries.len(), 1);
    }
    fake.clear_faults();
    fake.inject("prefix=d", usize::MAX, NEVER);
    let started = Instant::now();
    assert_eq!(store.list(&key("d/"), None, 10).await.expect_err("the store is dead").kind(), ErrorKind::Timeout);
    assert!(started.elapsed() < seconds(62), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_small_object_that_trickles_in_is_requested_once() {
    let fake = FakeCos::default();
    let store = open(&fake);
    let content = pattern(MIB, 1);
    put(&store, "o", content.clone()).await;
    fake.inject(GET, usize::MAX, Fault::Trickle(seconds(10)));
    let started = Instant::now();
    assert!(store.read(&key("o"), 0..MIB as u64, None).await.expect("a read").collect().await == Ok(content));
    assert!(started.elapsed() > seconds(60) && fake.requests(GET).len() == 1, "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_straggling_read_is_repeated_on_its_version() {
    let fake = FakeCos::default();
    let store = open(&fake);
    let object = put(&store, "o", pattern(1000, 1)).await;
    fake.inject(GET, 1, NEVER);
    assert!(read_pinned(&store, &object).await < seconds(5), "nothing is known about the store");
    fake.inject(GET, 1, NEVER);
    assert!(read_pinned(&store, &object).await < seconds(3), "no other request shows that the store responds");
    fake.inject(GET, 1, NEVER);
    let later = async {
        tokio::time::advance(Duration::from_millis(10)).await;
        read_pinned(&store, &object).await
    };
    assert!(tokio::join!(read_pinned(&store, &object), later).0 < seconds(1));
    fake.inject(GET, 1, Fault::Trickle(seconds(100_000)));
    assert!(read_pinned(&store, &object).await < seconds(3), "a silent body is a straggler too");
    let requests = fake.requests(GET);
    assert!(requests.len() == 9 && requests.iter().all(|headers| headers.contains_key("if-match")));
}

#[tokio::test(start_paused = true)]
async fn no_read_is_repeated_early_after_throttling() {
    let fake = FakeCos::default();
    let store = open(&fake);
    let object = put(&store, "o", pattern(1000, 1)).await;
    fake.inject(GET, 1, Fault::Refuse(503, "SlowDown"));
    read_pinned(&store, &object).await;
    fake.inject(GET, 1, Fault::Delay(seconds(8)));
    assert!(read_pinned(&store, &object).await >= seconds(8));
    assert_eq!(fake.requests(GET).len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_silent_part_is_sent_again_within_seconds_and_a_slow_store_gets_more_time() {
    let content = pattern(40 * MIB, 1);
    for (times, fault, limit) in [(1, NEVER, 16), (usize::MAX, Fault::Delay(seconds(100)), 1000)] {
        let fake = FakeCos::default();
        let store = open(&fake);
        fake.inject(PART, times, fault);
        let started = Instant::now();
        put(&store, "o", content.clone()).await;
        assert!(started.elapsed() < seconds(limit), "{:?}", started.elapsed());
        assert!(get(&store, "o").await == content && fake.open_uploads() == 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_store_fails_queued_uploads_together() {
    let fake = FakeCos::default();
    let store = layered(Arc::new(fake.open("", &[])), LayerOptions { writes_max: 1000, ..LayerOptions::default() });
    fake.inject("PUT /o", usize::MAX, NEVER);
    let content = pattern(MIB / 2, 1);
    let upload = async |number| {
        let mut writer = store.write(&key(&format!("o{number}")), Default::default()).await?;
        writer.write(content.clone()).await?;
        writer.finish().await
    };
    let started = Instant::now();
    assert!(join_all((0..200).map(upload)).await.iter().all(Result::is_err));
    assert!(started.elapsed() < seconds(250), "{:?}", started.elapsed());
}
