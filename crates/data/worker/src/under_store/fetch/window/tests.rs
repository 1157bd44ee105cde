//! Request counts and concurrency of sequential reads. Stalled requests make concurrency observable.

use super::{PARKED_TIMEOUT, RANGE_BYTES, START_BYTES, head_start_bytes};
use crate::config::WorkerConfig;
use crate::read::{BlockRead, ReadSpec};
use crate::worker::assembly::tests::Parts;
use crate::worker::assembly::tests::master::block;
use bytes::Bytes;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use testkit::data::Data;
use testkit::eventually_async;
use testkit::proxy::Network;
use tokio::time::Instant;
use types::Principal;
use ufs::Verb;
use ufs::fault::{Fault, Faulty, Rule};

const MIB: u64 = 1 << 20;
const LENGTH: u64 = 48 * MIB + 5;
const TIMEOUT: Duration = Duration::from_secs(30);
const QUICK: Duration = Duration::from_millis(100);
const LATE: Duration = Duration::from_secs(3);
static CONTENT: LazyLock<Bytes> = LazyLock::new(|| Data::new(1).bytes(0, size(LENGTH)));

fn size(bytes: u64) -> usize {
    usize::try_from(bytes).expect("the size fits in memory")
}

/// One cold file on the only worker of a cluster.
struct ColdFile {
    parts: Parts,
    block_bytes: u64,
}

impl ColdFile {
    /// The store serves its first `served_count` requests and stalls all later ones.
    async fn new(block_bytes: u64, served_count: u64, edit: impl FnOnce(&mut WorkerConfig)) -> ColdFile {
        let stall = Fault::Delay(Duration::from_secs(3600));
        let rule = Rule { from: served_count.saturating_add(1), ..Rule::always(Verb::Read, stall) };
        ColdFile::with_rule(block_bytes, rule, edit).await
    }

    /// The file has one block, and the store answers each read after `latency`.
    async fn with_latency(latency: Duration) -> ColdFile {
        ColdFile::with_rule(64 * MIB, Rule::always(Verb::Read, Fault::Delay(latency)), |_| {}).await
    }

    async fn with_rule(block_bytes: u64, rule: Rule, edit: impl FnOnce(&mut WorkerConfig)) -> ColdFile {
        let parts = Parts::with(edit, move |under| Arc::new(Faulty::new(under, 1, vec![rule.clone()])));
        parts.master.state.lock().sole_worker = true;
        parts.object(1, &CONTENT, block_bytes).await;
        ColdFile { parts, block_bytes }
    }

    /// Opens a read and verifies its first `bytes`, or all of it if it is shorter.
    async fn read(&self, spec: ReadSpec, bytes: u64) -> BlockRead {
        let reads = Arc::clone(&self.parts.assembly.service.reads);
        let mut read = BlockRead::open(reads, Principal::system(), spec).await.expect("the read is permitted");
        let start = size(spec.block.index() * self.block_bytes + spec.offset);
        let mut at = start;
        while at - start < size(bytes)
            && let Some(data) = read.next().await.expect("the read succeeds")
        {
            assert!(data == CONTENT[at..at + data.len()], "at {at}");
            at += data.len();
        }
        read
    }

    /// Reads like a mount: one positioned read at `offset`, and then `streamed_bytes` of a stream.
    async fn read_like_a_mount(&self, offset: u64, streamed_bytes: u64) -> BlockRead {
        let length = MIB / 4;
        self.read(ReadSpec { offset, length: Some(length), positioned: true, ..stream(0) }, length).await;
        self.read(ReadSpec { offset: offset + length, ..stream(0) }, streamed_bytes).await
    }

    /// Waits until all fetches have ended, and returns the bytes that they have received.
    async fn fetched_bytes(&self) -> u64 {
        self.expect_in_flight(0).await;
        self.parts.metrics.fetch_bytes.get()
    }

    async fn expect_in_flight(&self, count: i64) {
        eventually_async(TIMEOUT, || async {
            let active = self.parts.metrics.active_fetches.get();
            if active == count { Ok(()) } else { Err(format!("{active} requests are in flight, not {count}")) }
        })
        .await;
    }
}

fn stream(index: u64) -> ReadSpec {
    ReadSpec::whole(block(1, index))
}

#[tokio::test]
async fn the_window_grows_across_block_boundaries() {
    for (ranges_read, in_flight) in [(1, 4), (2, 8)] {
        let file = ColdFile::new(8 * MIB, ranges_read, |_| {}).await;
        let _read = file.read(ReadSpec { no_cache: true, ..stream(0) }, ranges_read * RANGE_BYTES - MIB / 4).await;
        // The range being read is still held in memory.
        file.expect_in_flight(in_flight + 1).await;
    }
}

#[tokio::test]
async fn prefetch_is_bounded_by_parallelism_connections_and_memory() {
    let limits: [fn(&mut WorkerConfig); 3] = [
        |config| config.read_parallelism = Some(3),
        |config| config.fetches_per_store = 4,
        |config| config.memory_budget_bytes = 32 * MIB,
    ];
    for limit in limits {
        let file = ColdFile::new(32 * MIB, 1, limit).await;
        let _read = file.read(stream(0), RANGE_BYTES).await;
        file.expect_in_flight(2).await;
        assert_eq!(file.parts.metrics.fetches.get(), 3);
    }
}

#[tokio::test]
async fn a_reader_that_leaves_cancels_its_prefetches() {
    let file = ColdFile::new(32 * MIB, 1, |config| config.read_parallelism = Some(4)).await;
    let read = file.read(stream(0), RANGE_BYTES).await;
    file.expect_in_flight(3).await;
    drop(read);
    file.expect_in_flight(0).await;
    assert_eq!((file.parts.metrics.fetch_cancels.get(), file.parts.store.budget().held_bytes()), (3, 0));
}

#[tokio::test(start_paused = true)]
async fn a_second_reader_that_stops_at_the_same_offset_cancels_no_prefetch() {
    let file = ColdFile::new(16 * MIB, 4, |config| config.read_parallelism = Some(4)).await;
    let (first, second) = tokio::join!(file.read(stream(0), 1), file.read(stream(0), 1));
    for mut read in [first, second] {
        while read.next().await.expect("the read succeeds").is_some() {}
    }
    tokio::time::sleep(PARKED_TIMEOUT / 2).await;
    assert_eq!(file.parts.metrics.fetch_cancels.get(), 0);
    file.expect_in_flight(0).await;
    assert!(file.parts.metrics.fetch_cancels.get() > 0, "the prefetches end with the parked windows");
}

#[tokio::test]
async fn a_seek_collapses_the_window() {
    let file = ColdFile::new(LENGTH - 1, u64::MAX, |_| {}).await;
    let read = file.read(stream(0), RANGE_BYTES).await;
    // A prefetch that has not begun when its reader leaves sends no request.
    eventually_async(TIMEOUT, || async { file.parts.metrics.fetches.get() > 2 }).await;
    drop(read);
    file.expect_in_flight(0).await;
    let before = file.parts.metrics.fetches.get();
    file.read(ReadSpec { offset: 32 * MIB, ..stream(0) }, MIB).await;
    file.expect_in_flight(0).await;
    assert_eq!(file.parts.metrics.fetches.get(), before + 1);
}

#[tokio::test]
async fn a_sequential_read_fetches_every_byte_once() {
    for (no_cache, quota_bytes) in [(false, 256 * MIB), (true, 256 * MIB), (false, 20 * MIB)] {
        let file = ColdFile::new(16 * MIB, u64::MAX, |config| config.directories[0].quota_bytes = quota_bytes).await;
        for index in 0..4 {
            file.read(ReadSpec { no_cache, ..stream(index) }, LENGTH).await;
        }
        file.expect_in_flight(0).await;
        let Parts { metrics, store, .. } = &file.parts;
        assert_eq!((metrics.fetches.get(), metrics.fetch_bytes.get()), (13, LENGTH));
        assert_eq!((metrics.read_cached_bytes.get(), store.budget().held_bytes()), (0, 0));
        assert_eq!(store.block_count() == 0, no_cache);
        store.check_invariants();
    }
}

#[tokio::test]
async fn a_long_positioned_read_is_split_and_fetches_nothing_beyond_its_end() {
    let file = ColdFile::new(32 * MIB, u64::MAX, |_| {}).await;
    file.read(ReadSpec { offset: MIB, length: Some(13 * MIB), positioned: true, ..stream(0) }, LENGTH).await;
    file.expect_in_flight(0).await;
    assert_eq!((file.parts.metrics.fetches.get(), file.parts.metrics.fetch_bytes.get()), (4, 13 * MIB));
}

#[tokio::test]
async fn one_of_several_workers_fetches_only_its_own_blocks_and_needs_no_second_ramp_up() {
    let file = ColdFile::new(16 * MIB, 5, |_| {}).await;
    file.parts.master.state.lock().sole_worker = false;
    file.read(stream(0), LENGTH).await;
    file.expect_in_flight(0).await;
    assert_eq!(file.parts.metrics.fetch_bytes.get(), 16 * MIB);
    let _read = file.read(stream(2), 1).await;
    eventually_async(TIMEOUT, || async { file.parts.metrics.fetches.get() == 8 }).await;
}

/// Returns the serial requests that fit the time since `started`. The clock must be paused.
fn round_trips(started: Instant, latency: Duration) -> u128 {
    started.elapsed().as_millis() / latency.as_millis()
}

#[tokio::test(start_paused = true)]
async fn a_whole_file_takes_two_round_trips_to_a_late_store() {
    for (latency, expected) in [(LATE, 2..=2), (QUICK, 4..=5)] {
        let file = ColdFile::with_latency(latency).await;
        let started = Instant::now();
        file.read_like_a_mount(0, LENGTH).await;
        let count = round_trips(started, latency);
        assert!(expected.contains(&count), "{count} round trips of {latency:?}");
        assert_eq!(file.fetched_bytes().await, LENGTH);
        assert_eq!(file.parts.metrics.fetches.get(), 14);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_ends_early_waits_for_one_round_trip_and_cancels_its_head_start() {
    for latency in [LATE, QUICK] {
        let file = ColdFile::with_latency(latency).await;
        let started = Instant::now();
        file.read_like_a_mount(0, MIB / 4).await;
        assert_eq!(round_trips(started, latency), 1);
        // The file's last range is so short that it is not cancelled.
        assert!(file.fetched_bytes().await <= MIB + LENGTH % RANGE_BYTES);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_stream_from_the_start_of_a_file_on_a_late_store_gets_a_head_start() {
    for (latency, offset, has_head_start) in [(LATE, 0, true), (QUICK, 0, false), (LATE, 8 * MIB, false)] {
        let file = ColdFile::with_latency(latency).await;
        let _read = file.read_like_a_mount(offset, MIB).await;
        let fetched_bytes = file.fetched_bytes().await;
        assert_eq!(fetched_bytes, if has_head_start { LENGTH } else { RANGE_BYTES }, "at {offset} after {latency:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_overdrawn_budget_allows_no_head_start() {
    let file = ColdFile::with_latency(LATE).await;
    file.parts.store.prefetch_budget().charge(block(2, 0), 64 * MIB, 0..1024);
    let _read = file.read_like_a_mount(0, MIB).await;
    assert_eq!(file.parts.metrics.fetches.get(), 2);
}

#[test]
fn a_head_start_needs_a_late_store_and_a_fast_link() {
    for network in [Network::STANDARD, Network::OFFICE, Network::WIDE, Network::TAIL, Network::THROTTLED] {
        let bytes_per_s = network.connection_bytes_per_s.or(network.link_bytes_per_s).expect("it has a limit");
        assert_eq!(head_start_bytes(network.latency, bytes_per_s as f64), 0, "{network:?}");
    }
    let latency = Duration::from_millis(200);
    assert!(head_start_bytes(latency, 100e6 / 8.0) >= START_BYTES);
    assert!(head_start_bytes(latency, 10e6 / 8.0) < START_BYTES);
}
