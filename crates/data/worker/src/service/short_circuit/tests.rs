//! Tests of the pieces that a partly cached block offers, and of the effects of its reported reads.

use super::*;
use crate::block_store::Origin;
use crate::read::{BlockRead, ReadSpec};
use crate::worker::assembly::tests::Parts;
use crate::worker::assembly::tests::master::block;
use proto::internal::LeasedRange;
use rpc::{LeaseHolder, LeaseUse};
use std::ops::Range;
use std::time::Duration;
use testkit::eventually_async;
use tier::PIECE_BYTES;
use ufs::fault::{Fault, Faulty, Rule};
use ufs::{Failure, Verb};

const MIB: u64 = 1 << 20;
const LENGTH: u64 = 16 * MIB;
const TIMEOUT: Duration = Duration::from_secs(20);

/// A worker with one uncached file of one block.
struct Fixture {
    parts: Parts,
    service: ShortCircuit,
    file: Arc<ResolvedFile>,
}

impl Fixture {
    async fn start(faults: Vec<Rule>) -> Fixture {
        let parts = Parts::new(move |under| Arc::new(Faulty::new(under, 1, faults.clone())));
        parts.object(1, &vec![7; usize::try_from(LENGTH).expect("small")], LENGTH).await;
        let reads = Arc::clone(&parts.assembly.service.reads);
        let file = reads.resolver.for_read(&Principal::system(), block(1, 0).container()).await.expect("resolved");
        Fixture { parts, service: ShortCircuit::new(reads), file }
    }

    /// Caches `pieces` without a fetch.
    async fn fill(&self, origin: &Origin, pieces: Range<u32>) {
        let lease = self.parts.store.lease_to_fill(block(1, 0), LENGTH, origin).await.expect("there is space");
        let data = vec![7; pieces.len() * rpc::wire::PIECE_BYTES];
        lease.fill(pieces.start, data.into()).await.expect("there is space");
    }

    fn origin(&self) -> Origin {
        self.file.origin().expect("the file is persisted")
    }

    async fn lease(&self) -> Lease {
        self.parts.store.lease(block(1, 0)).await.expect("readable").expect("the block is cached")
    }

    fn offered(&self, lease: &Lease) -> Option<Vec<u32>> {
        let pieces = self.service.leasable_pieces(lease, &self.file, lease.presence())?;
        Some((0..pieces.pieces()).filter(|piece| pieces.has(*piece)).collect())
    }

    async fn holder(&self) -> LeasedBlock {
        let lease = self.lease().await;
        let cached_bytes = lease.presence().resident_bytes();
        LeasedBlock::new(&self.service, lease, &Principal::system(), &self.file, cached_bytes)
    }

    async fn open(&self, spec: ReadSpec) -> BlockRead {
        BlockRead::open(Arc::clone(&self.service.reads), Principal::system(), spec).await.expect("permitted")
    }

    async fn read_at(&self, offset: u64, length: u64) {
        let spec = ReadSpec { offset, length: Some(length), positioned: true, ..ReadSpec::whole(block(1, 0)) };
        let mut read = self.open(spec).await;
        while read.next().await.expect("the store works").is_some() {}
    }

    /// Waits until the fetches that have been started or scheduled have ended.
    async fn wait_for_fetches(&self) {
        tokio::task::yield_now().await;
        self.service.reads.fetcher.wait_for_fetches(block(1, 0)).await;
    }
}

fn positioned(offset: u64, length: u64) -> LeasedRange {
    LeasedRange { lease: 1, offset, length, positioned: true }
}

#[tokio::test]
async fn a_partial_block_is_offered_only_if_it_has_the_origin_of_its_file() {
    let fixture = Fixture::start(Vec::new()).await;
    fixture.fill(&Origin { key: "data/other".to_owned(), ..fixture.origin() }, 2..4).await;
    assert_eq!(fixture.offered(&fixture.lease().await), None);
    fixture.fill(&fixture.origin(), 3..5).await;
    assert_eq!(fixture.offered(&fixture.lease().await), Some(vec![3, 4]));
}

#[tokio::test]
async fn the_pieces_of_a_response_that_fails_its_checksum_are_never_offered() {
    let fault = Rule::nth(Verb::Read, 1, Fault::CutAfter(LENGTH - MIB, Failure::Damaged));
    let fixture = Fixture::start(vec![fault]).await;
    // The block exists already, so the reader's lease does not count as a filler.
    let empty = fixture.parts.store.lease_to_fill(block(1, 0), LENGTH, &fixture.origin()).await.expect("space");
    let lease = fixture.lease().await;
    drop(empty);
    let mut read = fixture.open(ReadSpec::whole(block(1, 0))).await;
    read.next().await.expect("the response starts intact");
    eventually_async(TIMEOUT, || async { lease.has(0) }).await;
    assert_eq!(fixture.offered(&lease), None, "the checksum is not known yet");
    while let Ok(Some(_)) = read.next().await {}
    drop(read);
    assert_eq!(fixture.parts.metrics.fetch_failures.get(), 1);
    assert_eq!(fixture.offered(&lease), None, "the checksum did not match");
}

#[tokio::test]
async fn prefetched_pieces_are_offered_only_after_their_first_read() {
    let fixture = Fixture::start(Vec::new()).await;
    fixture.read_at(0, 10).await;
    fixture.wait_for_fetches().await;
    let lease = fixture.lease().await;
    assert!(lease.has(3), "the miss was widened");
    eventually_async(TIMEOUT, || async { fixture.offered(&lease) == Some(vec![0]) }).await;
    fixture.read_at(3 * PIECE_BYTES, 10).await;
    eventually_async(TIMEOUT, || async { fixture.offered(&lease) == Some(vec![0, 3]) }).await;
}

#[tokio::test]
async fn a_block_is_not_offered_while_a_window_holds_unread_ranges_of_it() {
    let fixture = Fixture::start(Vec::new()).await;
    fixture.fill(&fixture.origin(), 0..1).await;
    let mut read = fixture.open(ReadSpec { offset: PIECE_BYTES, ..ReadSpec::whole(block(1, 0)) }).await;
    let mut read_bytes = 0;
    while read_bytes < 5 * MIB {
        read_bytes += read.next().await.expect("the store works").expect("not at the end").len() as u64;
    }
    let lease = fixture.lease().await;
    assert!(lease.has_fillers());
    assert_eq!(fixture.offered(&lease), None);
    drop(read);
    eventually_async(TIMEOUT, || async { !lease.has_fillers() }).await;
}

#[tokio::test]
async fn only_the_reported_ranges_count_as_read_and_as_used_prefetch() {
    let fixture = Fixture::start(Vec::new()).await;
    fixture.fill(&fixture.origin(), 8..16).await;
    fixture.parts.store.prefetch_budget().charge_dense(block(1, 0), LENGTH, 8..16);
    let used_bytes = || fixture.parts.metrics.ahead_used_bytes.get();
    let mut holder = fixture.holder().await;
    assert_eq!(fixture.service.leased_bytes.load(Ordering::Relaxed), 8 * PIECE_BYTES);
    assert_eq!(used_bytes(), 0);
    holder.report_range(&positioned(9 * PIECE_BYTES, 2 * PIECE_BYTES));
    holder.report_range(&positioned(u64::MAX, u64::MAX));
    holder.report(LeaseUse { bytes: 2 * PIECE_BYTES, reads: 1 });
    drop(holder);
    assert_eq!(used_bytes(), 2 * PIECE_BYTES);
    assert_eq!(fixture.service.leased_bytes.load(Ordering::Relaxed), 0);
}

/// Scans a block whose first half is cached, and returns the number of fetches.
async fn scan_half_cached(is_leased: bool) -> u64 {
    const STEP: u64 = 128 << 10;
    let fixture = Fixture::start(Vec::new()).await;
    fixture.fill(&fixture.origin(), 0..128).await;
    let mut holder = fixture.holder().await;
    for offset in (0..LENGTH / STEP).map(|step| step * STEP) {
        if is_leased && offset < LENGTH / 2 {
            holder.report_range(&positioned(offset, STEP));
        } else {
            fixture.read_at(offset, STEP).await;
            fixture.wait_for_fetches().await;
        }
    }
    fixture.parts.metrics.fetches.get()
}

#[tokio::test]
async fn a_scan_needs_no_more_fetches_if_it_has_read_the_cached_half_by_short_circuit() {
    let through_the_worker = scan_half_cached(false).await;
    let by_short_circuit = scan_half_cached(true).await;
    assert!((1..=through_the_worker).contains(&by_short_circuit), "{by_short_circuit} against {through_the_worker}");
}
