use super::*;
use futures::FutureExt;
use futures::future::join_all;
use std::sync::atomic::AtomicU64;
use tokio::time::{Instant, timeout_at};

const LIMITED: MountId = MountId(2);
const OTHER: MountId = MountId(3);
const KIND: RateKind = RateKind::Requests;
const KEY: RateKey = RateKey { mount: Some(LIMITED), kind: KIND };

#[derive(Default)]
struct Leader {
    limits: RateLimits,
    calls: AtomicU64,
}

#[async_trait]
impl RateCoordinator for Leader {
    async fn reserve(&self, key: RateKey, amount: u64) -> Option<Duration> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        Some(self.limits.get(key)?.reserve(amount))
    }
}

struct Cluster {
    leader: Arc<Leader>,
    workers: [RateLimits; 4],
}

/// Returns a cluster with a limit of 1,000 per second.
fn cluster(key: RateKey) -> Cluster {
    let limits = BTreeMap::from([(key, 1_000)]);
    let leader = Arc::new(Leader::default());
    leader.limits.set(&limits, 1);
    let workers = [(); 4].map(|()| RateLimits::with_coordinator(leader.clone()));
    workers.iter().for_each(|worker| worker.set(&limits, 4));
    Cluster { leader, workers }
}

/// Returns the number of requests that pass in a period of the paused clock.
async fn saturate(server: &RateLimits, mount: MountId, period_ms: u64) -> u64 {
    let deadline = Instant::now() + Duration::from_millis(period_ms);
    let mut count = 0;
    while timeout_at(deadline, server.acquire(mount, KIND, 1)).await.is_ok() {
        count += 1;
    }
    count
}

fn assert_near(count: u64, expected: u64) {
    assert!(count.abs_diff(expected) <= 150, "{count} instead of {expected}");
}

#[tokio::test(start_paused = true)]
async fn a_rate_limit_holds_on_one_worker_and_on_all() {
    for busy_count in [1, 4] {
        let Cluster { leader, workers } = cluster(KEY);
        let counts = join_all(workers[..busy_count].iter().map(|worker| saturate(worker, LIMITED, 10_000))).await;
        assert_near(counts.iter().sum(), 10_000);
        counts.iter().for_each(|count| assert_near(*count, 10_000 / busy_count as u64));
        assert!(leader.calls.load(Ordering::Relaxed) <= 520);
        let usage = leader.limits.get(KEY).expect("the limit is set").usage();
        assert_near(usage.current_per_second as u64, 1_000);
        assert_eq!(usage.throttled.as_secs(), 10);
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_moves_between_workers_keeps_its_rate() {
    let workers = cluster(KEY).workers;
    let mut count = 0;
    for worker in workers.iter().cycle().take(50) {
        count += saturate(worker, LIMITED, 200).await;
    }
    assert_near(count, 10_000);
}

#[tokio::test(start_paused = true)]
async fn workers_without_a_leader_share_the_rate_equally() {
    let Cluster { leader, workers } = cluster(KEY);
    leader.limits.set(&BTreeMap::new(), 1);
    assert_near(saturate(&workers[0], LIMITED, 8_000).await, 2_000);
    assert_eq!(leader.calls.load(Ordering::Relaxed), 2);
}

#[tokio::test(start_paused = true)]
async fn the_cluster_rate_covers_the_sum_of_the_namespaces() {
    let workers = cluster(RateKey { mount: None, kind: KIND }).workers;
    let counts = join_all([LIMITED, OTHER].map(|mount| saturate(&workers[0], mount, 10_000))).await;
    assert_near(counts.iter().sum(), 10_000);
}

#[tokio::test(start_paused = true)]
async fn a_delayed_caller_blocks_no_other_namespace_and_ends_with_its_limit() {
    let [worker, ..] = cluster(KEY).workers;
    let mut delayed = worker.acquire(LIMITED, KIND, 1_000_000).boxed();
    assert!((&mut delayed).now_or_never().is_none());
    assert!(worker.acquire(OTHER, KIND, 1_000_000).now_or_never().is_some());
    worker.set(&BTreeMap::new(), 4);
    assert!(delayed.now_or_never().is_some());
}
