//! Parts that a proxy accepts at once and answers late, at the default timeouts and on Tokio's paused clock.

use super::*;
use crate::layered::RequestPolicy;
use crate::layered::core::Request;
use crate::{Failure, Key, LayerOptions, Layered, MemoryStore, UfsError, Verb};
use futures::future::join_all;
use std::future::pending;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::time::timeout;
use types::{Clock, Monotonic, SeededRng, UnixMs};

const PART_BYTES: u64 = 8 << 20;
const MBIT_PER_S: u64 = 125_000;
/// The default of `goosefs.fuse.request.timeout`.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(60);

struct StoppedClock;

impl Clock for StoppedClock {
    fn unix(&self) -> UnixMs {
        UnixMs(0)
    }
    fn monotonic(&self) -> Monotonic {
        Monotonic::default()
    }
}

struct Store {
    core: Arc<Core>,
    requests: AtomicUsize,
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

async fn pass(duration: Duration) {
    timeout(duration, pending::<()>()).await.expect_err("only the timeout ends the wait");
}

impl Store {
    fn new(options: LayerOptions) -> Store {
        let inner = Arc::new(MemoryStore::new("parts"));
        let layered = Layered::new(inner, options, Arc::new(StoppedClock), Arc::new(SeededRng::new(1)));
        Store { core: layered.core, requests: AtomicUsize::new(0) }
    }

    /// Sends a part whose bytes are acknowledged at once. `respond` gets the number of the request, and ends with it.
    async fn send(&self, bytes: u64, respond: impl AsyncFn(usize)) -> Result<(), UfsError> {
        let request = || async {
            Watch::current().expect("an attempt has a watch").record_sent(bytes);
            respond(self.requests.fetch_add(1, Ordering::Relaxed)).await;
            Ok(())
        };
        self.core.run(Request { verb: Verb::Write, key: &Key::root(), cost: RequestCost::Part(bytes) }, request).await
    }

    /// Sends parts together, and returns the number of requests that this took.
    async fn upload(&self, count: usize, respond: impl AsyncFn(usize)) -> usize {
        for outcome in join_all((0..count).map(|_| self.send(PART_BYTES, &respond))).await {
            outcome.expect("the part is stored");
        }
        self.requests.swap(0, Ordering::Relaxed)
    }

    /// Fails if a mount would give up `work` for its silence.
    async fn on_mount<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            output = work => output,
            () = self.core.uploads.silent_for(MOUNT_TIMEOUT) => panic!("the mount has given up"),
        }
    }
}

/// A link behind a proxy, which the open requests share equally.
struct Link {
    bytes_per_s: u64,
    users: Arc<()>,
}

impl Link {
    fn new(mbit_per_s: u64) -> Link {
        Link { bytes_per_s: mbit_per_s * MBIT_PER_S, users: Arc::default() }
    }

    async fn carry(&self, mut bytes: u64) {
        let _user = self.users.clone();
        while bytes > 0 {
            pass(seconds(1)).await;
            let users = Arc::strong_count(&self.users) as u64 - 1;
            bytes = bytes.saturating_sub(self.bytes_per_s / users);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn parts_that_a_proxy_has_buffered_are_sent_once_although_a_short_one_overtakes_them() {
    let store = Store::new(LayerOptions::default());
    let link = &Link::new(10);
    let sizes = [PART_BYTES; 8].into_iter().chain([300_000]);
    let parts = sizes.map(|bytes| store.send(bytes, async move |_| link.carry(bytes).await));
    assert!(store.on_mount(join_all(parts)).await.iter().all(Result::is_ok));
    assert_eq!(store.requests.into_inner(), 9);
}

#[tokio::test(start_paused = true)]
async fn one_timeout_gives_the_other_buffered_parts_more_time() {
    let store = Store::new(LayerOptions::default());
    let link = Link::new(10);
    assert_eq!(store.on_mount(store.upload(16, async |_| link.carry(PART_BYTES).await)).await, 17);
}

#[tokio::test(start_paused = true)]
async fn parts_that_time_out_together_are_sent_again_a_few_at_a_time() {
    let store = Store::new(LayerOptions::default());
    let link = Link::new(5);
    assert!(store.upload(16, async |_| link.carry(PART_BYTES).await).await <= 2 * 16);
}

#[tokio::test(start_paused = true)]
async fn parts_that_are_answered_late_are_sent_once() {
    let store = Store::new(LayerOptions::default());
    // Later parts are answered a little earlier.
    let late = async |number| pass(seconds(19) - Duration::from_millis(100) * number as u32).await;
    assert_eq!(store.upload(8, late).await, 8);
    let last_to_first = async |number| pass(seconds(18) * (16 - number as u32)).await;
    assert_eq!(store.on_mount(store.upload(16, last_to_first)).await, 16);
}

#[tokio::test(start_paused = true)]
async fn the_next_file_waits_longer_until_the_store_answers_quickly() {
    let store = Store::new(LayerOptions::default());
    let late = async |_| pass(seconds(70)).await;
    assert_eq!(store.upload(1, late).await, 2);
    assert_eq!(store.upload(1, late).await, 1);
    assert_eq!(store.upload(1, async |_| ()).await, 1);
    assert_eq!(store.upload(1, late).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_lost_part_is_sent_again_before_a_mount_gives_up_and_early_if_it_was_overtaken() {
    for (lost, limit) in [(0, 16), (3, 61)] {
        let store = Store::new(LayerOptions::default());
        let started = Instant::now();
        let respond = async |number| pass(if number == lost { seconds(100_000) } else { Duration::ZERO }).await;
        assert_eq!(store.on_mount(store.upload(4, respond)).await, 5);
        assert!(started.elapsed() < seconds(limit), "{:?}", started.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_shorter_setting_shortens_the_wait_for_a_delivered_part() {
    let store = Store::new(LayerOptions { write_timeout: seconds(3), ..LayerOptions::default() });
    assert_eq!(store.upload(1, async |_| pass(seconds(18)).await).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_answers_no_part_fails_an_upload_within_four_minutes() {
    let store = Store::new(LayerOptions::default());
    let parts = (0..16).map(|_| store.send(PART_BYTES, async |_| pending().await));
    let upload = timeout(seconds(225), futures::future::try_join_all(parts));
    assert_eq!(upload.await.expect("it has ended").expect_err("no part is stored").kind(), types::ErrorKind::Timeout);
}

#[tokio::test(start_paused = true)]
async fn parts_whose_connections_died_in_an_outage_are_sent_again_before_a_mount_gives_up() {
    let store = Store::new(LayerOptions::default());
    let outage_end = Instant::now() + seconds(35);
    let request = || async {
        if Instant::now() < outage_end {
            pending::<()>().await;
        }
        Ok(())
    };
    let part = Request { verb: Verb::Write, key: &Key::root(), cost: RequestCost::Part(PART_BYTES) };
    let parts = (0..8).map(|_| store.core.run(part, request));
    assert!(store.on_mount(join_all(parts)).await.iter().all(Result::is_ok));
}

/// Sends 24 parts, `width` at a time, over a link whose connections are all reset once per `period`.
async fn upload_between_resets(link: Link, width: usize, period: u64) {
    let store = Store::new(LayerOptions::default());
    let started = Instant::now();
    let key = Key::root();
    let request = || async {
        let _user = link.users.clone();
        let watch = Watch::current().expect("an attempt has a watch");
        while watch.sent_bytes() < PART_BYTES {
            let second = started.elapsed().as_secs();
            pass(seconds(1)).await;
            if (second + 1).is_multiple_of(period) {
                return Err(store.core.error(Verb::Write, &key, Failure::Unreachable { words: "reset".into() }));
            }
            watch.record_sent(link.bytes_per_s / (Arc::strong_count(&link.users) as u64 - 1));
        }
        Ok(())
    };
    let slots = Semaphore::new(width);
    let parts = (0..24).map(|_| async {
        let _slot = slots.acquire().await;
        store.core.run(Request { verb: Verb::Write, key: &key, cost: RequestCost::Part(PART_BYTES) }, &request).await
    });
    let outcomes = store.on_mount(join_all(parts)).await;
    assert!(outcomes.iter().all(Result::is_ok), "{width} parts at once, and a reset every {period} s");
}

#[tokio::test(start_paused = true)]
async fn an_upload_succeeds_although_connections_are_reset_before_parts_that_share_the_link_can_finish() {
    for width in [4, 16] {
        for period in [12, 25, 45, 90] {
            upload_between_resets(Link::new(10), width, period).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn resets_on_a_fast_link_do_not_make_parts_take_turns() {
    let store = Store::new(LayerOptions::default());
    let key = Key::root();
    let started = Instant::now();
    let request = || async {
        pass(seconds(2)).await;
        Watch::current().expect("an attempt has a watch").record_sent(PART_BYTES / 2);
        let reset = store.core.error(Verb::Write, &key, Failure::Unreachable { words: "reset".into() });
        if started.elapsed() < seconds(7) { Err(reset) } else { Ok(()) }
    };
    let part = Request { verb: Verb::Write, key: &key, cost: RequestCost::Part(PART_BYTES) };
    assert!(join_all((0..16).map(|_| store.core.run(part, &request))).await.iter().all(Result::is_ok));
    assert!(started.elapsed() < seconds(10), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_part_that_cannot_finish_alone_between_two_resets_fails() {
    let store = Store::new(LayerOptions::default());
    let key = Key::root();
    let request = || async {
        pass(seconds(6)).await;
        Watch::current().expect("an attempt has a watch").record_sent(PART_BYTES / 2);
        Err::<(), _>(store.core.error(Verb::Write, &key, Failure::Unreachable { words: "reset".into() }))
    };
    let part = Request { verb: Verb::Write, key: &key, cost: RequestCost::Part(PART_BYTES) };
    timeout(seconds(70), store.core.run(part, request)).await.expect("it has ended").expect_err("it is not stored");
}

#[tokio::test(start_paused = true)]
async fn a_mount_waits_ten_minutes_for_a_silent_completion() {
    let store = Store::new(LayerOptions::default());
    let policy = RequestPolicy(Some(store.core.clone()));
    store.on_mount(policy.await_completion(Instant::now(), pass(seconds(590)))).await;

    let started = Instant::now();
    tokio::select! {
        () = policy.await_completion(started, pending::<()>()) => unreachable!("the store never answers"),
        () = store.core.uploads.silent_for(MOUNT_TIMEOUT) => {}
    }
    assert!(started.elapsed() <= seconds(600) + MOUNT_TIMEOUT, "{:?}", started.elapsed());
}
