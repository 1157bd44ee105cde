//! Slow, late and silent responses at the default timeouts, on Tokio's paused clock.

use crate::support::fake_cos::{FakeCos, Fault};
use crate::support::layered;
use async_trait::async_trait;
use futures::future::join_all;
use futures::{FutureExt, StreamExt, stream};
use http::{Request, Response};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use types::ErrorKind;
use ufs::conformance::{get, key, pattern, put};
use ufs::{
    Body, Chunks, Condition, CosOptions, Failure, LayerOptions, Layered, ObjectInfo, ObjectStore, Transport,
    UnderStore, WriteOptions,
};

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

/// A proxy that passes every request on, and changes the responses to those whose first line contains `pattern`.
struct Proxy<F> {
    fake: FakeCos,
    pattern: &'static str,
    matches: AtomicUsize,
    /// Also gets the number of the response, from 0.
    change: F,
}

#[async_trait]
impl<F: Fn(usize, Response<Body>) -> Response<Body> + Send + Sync> Transport for Proxy<F> {
    async fn fetch(&self, request: Request<Chunks>) -> Result<Response<Body>, Failure> {
        let line = format!("{} {}", request.method(), request.uri().path_and_query().expect("a path"));
        let response = self.fake.fetch(request).await?;
        if !line.contains(self.pattern) {
            return Ok(response);
        }
        Ok((self.change)(self.matches.fetch_add(1, Ordering::Relaxed), response))
    }
}

fn open_behind_proxy(
    fake: &FakeCos,
    pattern: &'static str,
    change: impl Fn(usize, Response<Body>) -> Response<Body> + Send + Sync + 'static,
) -> Layered {
    let properties = [
        ("bucket.endpoint_suffix", "cos.test.example"),
        ("userinfo.appid", "1250000000"),
        ("userinfo.secretId", "cosid"),
        ("userinfo.secretKey", "coskey"),
        ("upload.part.size", "1048576"),
    ];
    let properties = properties.map(|(name, value)| (format!("fs.cosn.{name}"), value.to_owned()));
    let options = CosOptions::parse("cosn://bucket/", &properties.into()).expect("valid properties");
    let proxy = Proxy { fake: fake.clone(), pattern, matches: AtomicUsize::new(0), change };
    layered(Arc::new(ObjectStore::cos_with_transport(options, proxy).expect("valid settings")), LayerOptions::default())
}

fn bare_503(retry_after: &str) -> Response<Body> {
    let response = Response::builder().status(503).header("retry-after", retry_after);
    response.body(stream::empty().boxed()).expect("a valid header")
}

fn with_late_body(response: Response<Body>, delay: Duration) -> Response<Body> {
    let wait = tokio::time::timeout(delay, std::future::pending::<()>());
    response.map(|body| stream::once(wait.map(|_| body)).flatten().boxed())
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
    for code in ["SlowDown", "TotalQpsLimitExceeded", ""] {
        let fake = FakeCos::default();
        let store = open(&fake);
        let object = put(&store, "o", pattern(1000, 1)).await;
        fake.inject(GET, 1, Fault::Refuse(503, code));
        read_pinned(&store, &object).await;
        fake.inject(GET, 1, Fault::Delay(seconds(8)));
        assert!(read_pinned(&store, &object).await >= seconds(8), "{code}");
        assert_eq!(fake.requests(GET).len(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_503_with_any_code_narrows_the_transfers() {
    for code in ["SlowDown", "TotalQpsLimitExceeded", ""] {
        let fake = FakeCos::default();
        let store = open(&fake);
        let object = put(&store, "o", pattern(1000, 1)).await;
        for _ in 0..12 {
            fake.inject(GET, 4, Fault::Refuse(503, code));
            fake.inject(GET, 8, Fault::Delay(Duration::from_millis(300)));
            join_all((0..8).map(|_| read_pinned(&store, &object))).await;
        }
        assert!(store.downloads().stream_width() < ufs::Flow::INITIAL_STREAM_WIDTH, "{code}");
        assert_eq!(store.metrics().take_read_load().throttled_reads, 12 * 4);
    }
}

#[tokio::test(start_paused = true)]
async fn retry_after_is_honoured_up_to_ten_seconds_and_within_the_read_timeout() {
    let fake = FakeCos::default();
    let object = put(&open(&fake), "o", pattern(1000, 1)).await;
    for (retry_after, refusals, expected) in [("3", 1, 3), ("86400", 1, 10), ("86400", 4, 40), ("soon", 1, 0)] {
        let refuse = move |number, response| if number < refusals { bare_503(retry_after) } else { response };
        let store = open_behind_proxy(&fake, GET, refuse);
        assert_eq!(read_pinned(&store, &object).await.as_secs(), expected, "{retry_after}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_put_or_a_completion_that_is_applied_but_answered_with_a_bare_503_succeeds() {
    for (request, length) in [("PUT /o", 1000), ("POST /o?uploadId=", 2 * MIB)] {
        for condition in [Condition::default(), Condition::Absent] {
            let fake = FakeCos::default();
            let refuse = |number, response| if number == 0 { bare_503("0") } else { response };
            let store = open_behind_proxy(&fake, request, refuse);
            let options = WriteOptions { condition, ..WriteOptions::default() };
            let mut writer = store.write(&key("o"), options).await.expect("a writer");
            writer.write(pattern(length, 1)).await.expect("a write");
            let written = writer.finish().await.expect("the writer recognises its object");
            let stored = store.stat(&key("o")).await.expect("a lookup").expect("the object exists");
            assert_eq!(written.fingerprint, stored.fingerprint);
            assert!(get(&store, "o").await == pattern(length, 1) && fake.open_uploads() == 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_body_that_follows_its_headers_late_is_read_and_the_next_is_requested_once() {
    let fake = FakeCos::default();
    let content = pattern(2 * MIB, 1);
    let object = put(&open(&fake), "o", content.clone()).await;
    let store = open_behind_proxy(&fake, GET, |_, response| with_late_body(response, seconds(20)));
    for is_first in [true, false] {
        let started = Instant::now();
        let before = fake.requests(GET).len();
        let read = store.read(&key("o"), 0..object.length, None).await.expect("a response");
        assert!(read.collect().await.expect("a body") == content);
        assert_eq!(started.elapsed().as_secs(), 20);
        assert_eq!(fake.requests(GET).len() > before + 1, is_first);
    }
    assert_eq!(read_pinned(&store, &object).await.as_secs(), 20, "a repetition that has only headers does not win");
}

#[tokio::test(start_paused = true)]
async fn a_read_fails_no_later_after_the_store_has_been_slow() {
    let fake = FakeCos::default();
    let store = open(&fake);
    put(&store, "o", "x").await;
    fake.inject(GET, 2, Fault::Delay(seconds(20)));
    store.read(&key("o"), 0..1, None).await.expect("the first attempt is answered");
    fake.inject(GET, usize::MAX, NEVER);
    let started = Instant::now();
    assert_eq!(store.read(&key("o"), 0..1, None).await.expect_err("the store is dead").kind(), ErrorKind::Timeout);
    assert_eq!(started.elapsed().as_secs(), 45);
    assert_eq!(fake.requests(GET).len(), 2 + 2);
}

#[tokio::test(start_paused = true)]
async fn a_change_gets_more_time_after_a_timeout_but_fails_no_later() {
    let fake = FakeCos::default();
    let store = open(&fake);
    fake.inject("PUT /slow", usize::MAX, Fault::Delay(seconds(18)));
    for requests in [2, 3] {
        store.make_dir(&key("slow/"), None).await.expect("the store answers within 30 s");
        assert_eq!(fake.requests("PUT /slow").len(), requests);
    }
    fake.inject("PUT /dead", usize::MAX, NEVER);
    let started = Instant::now();
    assert_eq!(store.make_dir(&key("dead/"), None).await.expect_err("the store is dead").kind(), ErrorKind::Timeout);
    assert!(started.elapsed() < seconds(61), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_late_page_of_a_tree_is_repeated_unless_the_store_is_slow_or_throttles() {
    const LIST: &str = "prefix=d";
    let quick = Fault::Delay(Duration::from_millis(50));
    for (earlier, requests) in [(quick, 2), (Fault::Delay(seconds(1)), 1), (Fault::Refuse(503, "SlowDown"), 1)] {
        let fake = FakeCos::default();
        let store = open(&fake);
        put(&store, "d/o", "x").await;
        let list = async || store.list_recursive(&key("d/"), None, 10).await.expect("a page").entries.len();
        fake.inject(LIST, 1, earlier);
        assert_eq!(list().await, 1);
        let before = fake.requests(LIST).len();
        fake.inject(LIST, 1, Fault::Delay(seconds(8)));
        assert_eq!(list().await, 1);
        assert_eq!(fake.requests(LIST).len() - before, requests, "{earlier:?}");
    }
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
