//! Pattern detection and prefetch for positioned reads, and prefetch on request.

use crate::client::Client;
use crate::cluster::{Cluster, MIB, TIMEOUT, length, pattern};
use crate::master::{File, block};
use crate::native::{connect, read_request};
use bytes::Bytes;
use proto::admin::PrefetchRequest;
use proto::admin::worker_admin_client::WorkerAdminClient;
use proto::grpc::block::RemoveBlockRequest;
use testkit::eventually_async;
use tonic::Code;

const FILE_BYTES: u64 = 48 * MIB;
const READ_BYTES: u64 = 256 << 10;

/// A cluster with a file of one block, and a client that reads it.
struct Fixture {
    cluster: Cluster,
    client: Client,
    data: Bytes,
}

impl Fixture {
    async fn new() -> Fixture {
        let cluster = Cluster::start().await;
        let data = pattern(1, FILE_BYTES);
        let stored = cluster.object(1, &data).await;
        cluster.master.add(1, File { block_bytes: FILE_BYTES, ..stored });
        let client = cluster.client().await;
        Fixture { cluster, client, data }
    }

    async fn read(&self, offset: u64, bytes: u64) {
        let read = self.client.pread(block(1, 0), offset, bytes).await.expect("read");
        let begin = usize::try_from(offset).expect("small");
        assert!(read == self.data.slice(begin..begin + read.len()) && length(&read) == bytes, "{bytes} at {offset}");
    }

    /// Asks the worker to prefetch a range of a file's first block, and returns whether it did.
    async fn prefetch(&self, container: u64, offset: u64, length: u64) -> Result<bool, Code> {
        let request = PrefetchRequest { block: block(container, 0).to_wire(), offset, length };
        let response = WorkerAdminClient::new(self.client.connection.service()).prefetch(request).await;
        response.map(|response| response.get_ref().is_cached).map_err(|status| status.code())
    }

    /// Waits until at least `bytes` have been fetched from the under store.
    async fn wait_for_fetched(&self, bytes: u64) {
        eventually_async(TIMEOUT, || async { self.fetch_bytes() >= bytes }).await;
        self.cluster.idle().await;
    }

    fn fetch_bytes(&self) -> u64 {
        self.cluster.worker().metrics().fetch_bytes.get()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_requested_prefetch_fetches_only_the_missing_pieces() {
    let fixture = Fixture::new().await;
    assert_eq!(fixture.prefetch(1, MIB, MIB).await, Ok(true));
    assert_eq!(fixture.prefetch(1, 0, 4 * MIB).await, Ok(true));
    fixture.read(0, 4 * MIB).await;
    fixture.cluster.idle().await;
    let metrics = fixture.cluster.worker().metrics();
    assert_eq!((fixture.fetch_bytes(), metrics.fetches.get(), metrics.ahead_used_bytes.get()), (4 * MIB, 3, 4 * MIB));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_requested_prefetch_needs_a_valid_range_of_a_cacheable_file() {
    let fixture = Fixture::new().await;
    for (offset, length) in [(0, 0), (0, 4 * MIB + 1), (FILE_BYTES - 1, 2), (u64::MAX, u64::MAX)] {
        assert_eq!(fixture.prefetch(1, offset, length).await, Err(Code::InvalidArgument), "{length} at {offset}");
    }
    let stored = fixture.cluster.object(2, &pattern(2, MIB)).await;
    fixture.cluster.master.add(2, File { cacheable: false, ..stored });
    assert_eq!(fixture.prefetch(2, 0, MIB).await, Ok(false));
    assert_eq!(fixture.fetch_bytes(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strided_reads_are_prefetched() {
    let fixture = Fixture::new().await;
    // The first misses also fetch surrounding data, in shrinking amounts.
    let (stride, around) = (3 * MIB, [MIB, MIB / 2, READ_BYTES, READ_BYTES]);
    for (record, _) in (0..).zip(around) {
        fixture.read(record * stride, READ_BYTES).await;
    }
    let mut expected = around.iter().sum::<u64>() + READ_BYTES;
    fixture.wait_for_fetched(expected).await;
    for record in 4..16 {
        assert_eq!(fixture.fetch_bytes(), expected, "one record ahead");
        fixture.read(record * stride, READ_BYTES).await;
        expected += if record < 15 { READ_BYTES } else { 0 };
        fixture.wait_for_fetched(expected).await;
    }
    assert_eq!(fixture.fetch_bytes(), expected);
    assert_eq!(
        fixture.cluster.worker().metrics().read_store_bytes.get(),
        4 * READ_BYTES,
        "only the first reads waited for the store"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sequential_positioned_reads_grow_the_prefetch_and_fetch_each_byte_once() {
    let fixture = Fixture::new().await;
    for read in 0..FILE_BYTES / READ_BYTES {
        fixture.read(read * READ_BYTES, READ_BYTES).await;
    }
    fixture.cluster.idle().await;
    let metrics = fixture.cluster.worker().metrics();
    assert_eq!((fixture.fetch_bytes(), metrics.fetch_cancels.get()), (FILE_BYTES, 0));
    assert!(metrics.fetches.get() <= 40, "{} requests for 48 MiB", metrics.fetches.get());
    assert!(metrics.ahead_used_bytes.get() >= 40 * MIB, "{}", metrics.ahead_used_bytes.get());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn footer_is_fetched_in_one_request() {
    let fixture = Fixture::new().await;
    fixture.read(FILE_BYTES - 8, 8).await;
    fixture.read(FILE_BYTES - 300_008, 300_000).await;
    fixture.cluster.idle().await;
    assert_eq!((fixture.fetch_bytes(), fixture.cluster.worker().metrics().fetches.get()), (3 * MIB / 4, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_reads_stop_prefetching_and_count_the_waste() {
    let fixture = Fixture::new().await;
    for offset_mib in [5, 21, 13, 41, 29] {
        fixture.read(offset_mib * MIB, READ_BYTES).await;
        fixture.cluster.idle().await;
    }
    let before = fixture.fetch_bytes();
    for offset_mib in [9, 33, 17] {
        fixture.read(offset_mib * MIB, READ_BYTES).await;
    }
    fixture.cluster.idle().await;
    assert_eq!(fixture.fetch_bytes(), before + 3 * READ_BYTES);
    let metrics = fixture.cluster.worker().metrics();
    assert_eq!((metrics.ahead_used_bytes.get(), metrics.ahead_wasted_bytes.get()), (0, 0), "it may still be read");
    let remove = RemoveBlockRequest { block_id: Some(block(1, 0).to_wire()) };
    fixture.client.stub.clone().remove_block(remove).await.expect("removed");
    assert_eq!(metrics.ahead_wasted_bytes.get(), before - 5 * READ_BYTES);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prefetch_for_abandoned_streams_counts_as_wasted() {
    const FILES: u64 = 20;
    let cluster = Cluster::start().await;
    let (client, data) = (cluster.client().await, pattern(3, 8 * MIB));
    for container in 1..=FILES {
        let stored = cluster.object(container, &data).await;
        cluster.master.add(container, File { block_bytes: FILE_BYTES, ..stored });
        let mut connection = connect(&cluster).await;
        connection.send_read(&read_request(block(container, 0), 0, 8 * MIB)).await.expect("the request is sent");
        connection.next().await.expect("read").expect("the first chunk");
        drop(connection);
        cluster.idle().await;
        let remove = RemoveBlockRequest { block_id: Some(block(container, 0).to_wire()) };
        client.stub.clone().remove_block(remove).await.expect("removed");
    }
    let metrics = cluster.worker().metrics();
    let (fetched, wasted) = (metrics.fetch_bytes.get(), metrics.ahead_wasted_bytes.get());
    // The worker cannot know how much of the sent data was read.
    assert!(wasted >= fetched / 2, "{wasted} of {fetched} bytes");
}
