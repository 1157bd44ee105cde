//! Tests of readers that join an existing fetch.

use super::*;
use crate::read::{BlockRead, ReadSpec};
use crate::worker::assembly::tests::Parts;
use crate::worker::assembly::tests::master::block;
use bytes::Bytes;
use proto::internal::ReadBlock;
use rpc::ReadPriority;
use std::time::Duration;
use testkit::data::Data;
use testkit::eventually_async;
use types::{ErrorKind, Principal};
use ufs::fault::{Fault, Faulty, Rule};
use ufs::{Failure, Verb};

const MIB: u64 = 1 << 20;
const LENGTH: u64 = 20 * MIB;
/// The response fails beyond the fetch's maximum lead over the first reader, but before the second reader's offset.
const FAILURE_OFFSET: u64 = 8 * MIB + MIB / 2;
const SECOND_OFFSET: u64 = 9 * MIB;
const TIMEOUT: Duration = Duration::from_secs(20);

fn refusal() -> Failure {
    Failure::Refused { words: "injected failure".to_owned() }
}

/// Lets a second reader join a fetch that then fails. The store fails its first `times` responses and then recovers.
/// Returns the second reader's result and the number of fetches.
async fn join_failing_fetch(failure: Failure, times: u64) -> (Result<Option<Bytes>, WorkerError>, u64) {
    let rule = Rule { times, ..Rule::nth(Verb::Read, 1, Fault::CutAfter(0, failure.clone())) };
    let first = Rule::nth(Verb::Read, 1, Fault::CutAfter(FAILURE_OFFSET, failure));
    let parts = Parts::new(move |under| Arc::new(Faulty::new(under, 1, vec![first.clone(), rule.clone()])));
    parts.object(1, &Data::new(1).bytes(0, usize::try_from(LENGTH).expect("the size fits in memory")), LENGTH).await;
    let (id, reads) = (block(1, 0), Arc::clone(&parts.assembly.service.reads));
    let spec = ReadSpec::whole(id);
    let caller = Principal::system();
    let mut first = BlockRead::open(Arc::clone(&reads), caller.clone(), spec).await.expect("the read is permitted");
    first.next().await.expect("the response starts intact");
    // The second reader joins only if the fetch is close enough to its offset.
    eventually_async(TIMEOUT, || async { parts.metrics.fetch_bytes.get() >= 2 * MIB }).await;
    let mut second = BlockRead::open(reads, caller, ReadSpec { offset: SECOND_OFFSET, ..spec })
        .await
        .expect("the read is permitted");
    let second_read = tokio::spawn(async move { second.next().await });
    eventually_async(TIMEOUT, || async { parts.assembly.fetcher.subscriber_count(id) == 2 }).await;
    // The first reader advances so that the fetch reaches the failure. The lead counts from the start of the reader's
    // last chunk, which is at most 1 MiB. The reader itself stays far from the failure.
    let mut read_bytes = 0;
    while read_bytes < 3 * MIB {
        read_bytes +=
            first.next().await.expect("the bytes have been fetched").expect("the block has more bytes").len() as u64;
    }
    let result = second_read.await.expect("the second reader does not panic");
    (result, parts.metrics.fetches.get())
}

#[tokio::test]
async fn a_reader_that_joined_a_failed_fetch_starts_its_own() {
    // The retry also happens if the object seemed to be missing.
    for failure in [refusal(), Failure::NotFound] {
        let (result, fetches) = join_failing_fetch(failure, 1).await;
        let bytes = result.expect("the store has recovered").expect("the block has more bytes");
        Data::new(1).verify(SECOND_OFFSET, &bytes).expect("the bytes match the object");
        assert_eq!(fetches, 2);
    }
}

#[tokio::test]
async fn a_reader_gets_the_error_if_its_own_fetch_also_fails() {
    let (result, fetches) = join_failing_fetch(refusal(), 2).await;
    let error = result.expect_err("the second request fails too");
    assert!(matches!(&error, WorkerError::Store { .. }) && error.kind() == ErrorKind::Precondition, "{error}");
    assert_eq!(fetches, 2);
}

/// The store detects corruption at the end of an object, by its checksum.
#[tokio::test]
async fn an_object_corrupted_in_transit_fails_the_read_and_is_not_cached() {
    // The fetch must wait for its reader, because a read that has returned no bytes yet may recover by a second fetch.
    let parts = worker_with_corrupt_response(3 * MIB).await;
    let content = Data::new(1).bytes(0, usize::try_from(4 * MIB).expect("the size fits in memory"));
    let reads = &parts.assembly.service.reads;
    let read = async || {
        let mut read = BlockRead::open(Arc::clone(reads), Principal::system(), ReadSpec::whole(block(1, 0))).await?;
        let mut all = Vec::new();
        while let Some(bytes) = read.next().await? {
            all.extend_from_slice(&bytes);
        }
        Ok::<_, WorkerError>(all)
    };
    let error = read().await.expect_err("the read fails before its last bytes");
    assert!(error.kind() == ErrorKind::Precondition && error.sentence().contains("read it again"), "{error:?}");
    assert_eq!(reads.store.resident_bytes(block(1, 0)), None);
    assert!(read().await.expect("the second response is intact") == content);
    assert_eq!(parts.metrics.fetch_failures.get(), 1);
}

/// A small cache lets a fetch run 8 pieces ahead of its reader, so it pauses after chunks of 1, 2, 4 and 4 pieces.
const PAUSE_OFFSET: u64 = 11 * PIECE_BYTES;

/// Returns a worker whose first fetch fails its checksum as soon as it continues beyond `offset`.
async fn worker_with_corrupt_response(offset: u64) -> Parts {
    let rule = Rule::nth(Verb::Read, 1, Fault::CutAfter(offset, Failure::Damaged));
    let parts = Parts::with(
        |config| (config.directories[0].quota_bytes, config.memory_budget_bytes) = (16 * MIB, 128 * MIB),
        move |under| Arc::new(Faulty::new(under, 1, vec![rule.clone()])),
    );
    parts.object(1, &Data::new(1).bytes(0, 4 << 20), 4 * MIB).await;
    parts
}

async fn open_at(parts: &Parts, offset: u64) -> Result<BlockRead, WorkerError> {
    let spec = ReadSpec { offset, ..ReadSpec::whole(block(1, 0)) };
    BlockRead::open(Arc::clone(&parts.assembly.service.reads), Principal::system(), spec).await
}

#[tokio::test]
async fn a_reader_of_pieces_that_another_readers_corrupt_fetch_cached_fails() -> Result<(), WorkerError> {
    let parts = worker_with_corrupt_response(PAUSE_OFFSET).await;
    let mut fetching = open_at(&parts, 0).await?;
    fetching.next().await?;
    eventually_async(TIMEOUT, || async { parts.store.resident_bytes(block(1, 0)) == Some(PAUSE_OFFSET) }).await;
    let mut cached = open_at(&parts, 0).await?;
    cached.next().await?;
    while let Ok(Some(_)) = fetching.next().await {}
    assert_eq!(parts.metrics.fetch_failures.get(), 1);
    let error = cached.next().await.expect_err("the reader has received corrupt bytes");
    assert!(error.is_store_corruption(), "{error:?}");
    Ok(())
}

#[tokio::test]
async fn a_queued_reader_does_not_use_the_pieces_of_a_corrupt_fetch() -> Result<(), WorkerError> {
    let parts = worker_with_corrupt_response(PAUSE_OFFSET).await;
    let mut fetching = open_at(&parts, 0).await?;
    fetching.next().await?;
    eventually_async(TIMEOUT, || async { parts.store.resident_bytes(block(1, 0)) == Some(PAUSE_OFFSET) }).await;
    let spec = ReadSpec { length: Some(PIECE_BYTES), ..ReadSpec::whole(block(1, 0)) };
    let mut queued =
        BlockRead::open_queued(Arc::clone(&parts.assembly.service.reads), Principal::system(), spec).await?;
    while let Ok(Some(_)) = fetching.next().await {}
    assert_eq!((parts.metrics.fetches.get(), parts.metrics.fetch_failures.get()), (1, 1));
    queued.next().await?;
    assert!(parts.metrics.fetches.get() > 1, "the piece is fetched again");
    Ok(())
}

#[tokio::test]
async fn a_reader_that_has_read_all_cached_pieces_of_a_corrupt_fetch_fails() {
    let parts = worker_with_corrupt_response(PAUSE_OFFSET).await;
    // Under memory pressure the fetch releases cached pieces at once, so the reader must take them from the disk.
    let _pressure = parts.store.budget().acquire(parts.store.budget().total_bytes() - 15 * MIB).await;
    let open = |offset| open_at(&parts, offset);
    let outcome = async {
        let mut read = open(0).await?;
        read.next().await?;
        eventually_async(TIMEOUT, || async { parts.store.resident_bytes(block(1, 0)) == Some(PAUSE_OFFSET) }).await;
        read.next().await?;
        // A second reader resumes the fetch, which then fails while the first reader is idle.
        let _ = open(PAUSE_OFFSET).await?.next().await;
        while read.next().await?.is_some() {}
        Ok::<_, WorkerError>(())
    };
    let error = outcome.await.expect_err("the reader has received corrupt bytes");
    assert!(error.is_store_corruption(), "{error:?}");
}

#[tokio::test]
async fn misses_of_queued_reads_are_fetched_concurrently() {
    const FILES: u64 = 50;
    let (sender, receiver) = std::sync::mpsc::channel();
    let parts = Parts::new(move |under| {
        let slow = Rule::always(Verb::Read, Fault::Delay(Duration::from_secs(3600)));
        let slow = Arc::new(Faulty::new(under, 1, vec![slow]));
        sender.send(Arc::clone(&slow)).expect("the receiver is alive");
        slow
    });
    let slow = receiver.recv().expect("the store has been created");
    let caller = Arc::new(Principal::system());
    let mut streams = Vec::new();
    for file in 1..=FILES {
        parts.object(file, b"cold", MIB).await;
        let request = ReadBlock { block: block(file, 0).to_wire().cast_unsigned(), length: 4, ..ReadBlock::default() };
        let reads = Arc::clone(&parts.assembly.service.reads);
        streams.push(crate::service::native::read(reads, &request, Arc::clone(&caller), ReadPriority::Later));
    }
    // All requests reach the store, although none has completed and no stream has been polled.
    eventually_async(TIMEOUT, || async { slow.calls(Verb::Read) >= FILES }).await;
}
