//! Short-circuit reads.

use crate::cluster::{BLOCK, Cluster, MIB, TIMEOUT, pattern};
use crate::master::block;
use rpc::{AuthType, BlockConnection, Checksums, Identity, LeaseClient};
use std::os::unix::fs::FileExt;
use testkit::eventually_async;
use tokio::time::Instant;

async fn lease_client(cluster: &Cluster, user: &str) -> LeaseClient {
    let identity = Identity { user: user.to_owned(), auth: AuthType::Simple, acting_as: None };
    let (address, deadline) = (cluster.worker().rpc_addr().to_string(), Instant::now() + TIMEOUT);
    let connection = BlockConnection::open(&address, &identity, deadline)
        .await
        .expect("connects")
        .expect("the worker speaks the native protocol");
    LeaseClient::open(connection.lease_address(), &identity, deadline).await.expect("on this host")
}

fn wire(container: u64, index: u64) -> u64 {
    block(container, index).to_wire().cast_unsigned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn complete_blocks_are_leased_to_permitted_users_and_pinned_until_released() {
    let cluster = Cluster::start().await;
    let data = pattern(1, BLOCK + 200_000);
    let boundary = usize::try_from(BLOCK).expect("small");
    cluster.object(1, &data).await;
    let mut bobs_file = cluster.put("data/2", &data).await;
    bobs_file.allowed_user = Some("bob".to_owned());
    cluster.master.add(2, bobs_file);
    let mut leases = lease_client(&cluster, "ann").await;
    let nothing = leases.acquire(vec![wire(1, 0)]).await.expect("answered");
    assert!(nothing[0].is_none(), "the block is not cached yet");
    let client = cluster.client().await;
    assert!(client.read(block(1, 0), 0, BLOCK).await.expect("read") == data[..boundary]);
    assert!(client.read(block(1, 1), 0, 200_000).await.expect("read") == data[boundary..]);
    cluster.idle().await;
    let requested = vec![wire(1, 0), wire(2, 0), 0, wire(1, 2), wire(1, 1)];
    let granted = leases.acquire(requested).await.expect("answered");
    let [Some(first), None, None, None, Some(last)] = &granted[..] else { panic!("{granted:?}") };
    for (granted, range) in [(first, 0..boundary), (last, boundary..data.len())] {
        let mut bytes = vec![0; range.len()];
        granted.file.read_exact_at(&mut bytes, 0).expect("readable");
        assert!(bytes == data[range], "the file has the block's bytes");
        assert_eq!(granted.sums, Checksums::of(&bytes));
    }
    assert_eq!(cluster.worker().opens(block(1, 0)), 1);
    drop(leases);
    eventually_async(TIMEOUT, || async { cluster.worker().opens(block(1, 0)) == 0 }).await;
    assert_eq!(cluster.worker().metrics().lent_bytes.get(), BLOCK + 200_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_request_resolves_its_files_in_batches() {
    const FILES: u64 = 100;
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    for container in 1..=FILES {
        cluster.object(container, &pattern(container, 140_000)).await;
        client.read(block(container, 0), 0, 140_000).await.expect("read");
    }
    let mut anns_file = cluster.put("data/1", &pattern(1, 140_000)).await;
    anns_file.allowed_user = Some("ann".to_owned());
    cluster.master.add(1, anns_file);
    cluster.idle().await;
    let before = cluster.master.state.lock().resolve_messages;
    let requested = (1..=FILES).map(|container| wire(container, 0)).collect();
    let granted = lease_client(&cluster, "bob").await.acquire(requested).await.expect("answered");
    assert!(granted[0].is_none() && granted[1..].iter().all(Option::is_some), "all but the forbidden file");
    let messages = cluster.master.state.lock().resolve_messages - before;
    assert!(messages < FILES / 10, "{messages} messages for {FILES} files");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_most_a_quarter_of_the_capacity_is_leased() {
    let cluster = Cluster::with(|config| config.directories[0].quota_bytes = 64 * MIB).await;
    let data = pattern(1, 8 * BLOCK);
    cluster.object(1, &data).await;
    let client = cluster.client().await;
    for index in 0..8 {
        client.read(block(1, index), 0, BLOCK).await.expect("read");
    }
    cluster.idle().await;
    let mut leases = lease_client(&cluster, "ann").await;
    let granted = leases.acquire((0..8).map(|index| wire(1, index)).collect()).await.expect("answered");
    assert_eq!(granted.iter().flatten().count(), 4, "a quarter of 64 MiB");
    let lease_ids: Vec<u64> = granted.iter().flatten().map(|granted| granted.loan).collect();
    assert!(leases.release(&lease_ids));
    let again = leases.acquire((4..8).map(|index| wire(1, index)).collect()).await.expect("answered");
    assert_eq!(again.iter().flatten().count(), 4, "released capacity can be leased again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partial_block_is_leased_only_with_a_bitmap_and_is_charged_for_its_cached_bytes() {
    const BLOCKS: u64 = 8;
    let cluster = Cluster::with(|config| config.directories[0].quota_bytes = 64 * MIB).await;
    let data = pattern(1, BLOCKS * BLOCK);
    cluster.object(1, &data).await;
    let client = cluster.client().await;
    for index in 0..BLOCKS {
        client.read(block(1, index), MIB, MIB).await.expect("read");
    }
    cluster.idle().await;
    let blocks: Vec<u64> = (0..BLOCKS).map(|index| wire(1, index)).collect();
    let mut leases = lease_client(&cluster, "ann").await;
    assert!(leases.acquire(blocks.clone()).await.expect("answered").iter().all(Option::is_none));
    assert_eq!(cluster.worker().metrics().lent_blocks.get(), 0);

    let granted = leases.acquire_partial(blocks, Vec::new()).await.expect("answered");
    assert!(granted.iter().all(Option::is_some), "as whole blocks, only four would fit a quarter of 64 MiB");
    let first = granted[0].as_ref().expect("leased");
    assert!(first.covers(&(MIB..2 * MIB)) && !first.covers(&(MIB - 1..MIB)) && !first.covers(&(BLOCK - 1..BLOCK)));
    let mut bytes = vec![0; 1 << 20];
    first.file.read_exact_at(&mut bytes, MIB).expect("readable");
    assert!(bytes == data[1 << 20..2 << 20]);
    assert_eq!(first.sums.covering(&(MIB..2 * MIB)).verify(&bytes), Ok(()));
    assert_eq!(cluster.worker().opens(block(1, 0)), 1, "the block cannot be evicted");
    drop(leases);
    eventually_async(TIMEOUT, || async { cluster.worker().opens(block(1, 0)) == 0 }).await;
}
