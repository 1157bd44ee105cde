//! Background uploads that the master requests.

use crate::cluster::{BLOCK, Cluster, MIB, TIMEOUT, file, pattern};
use crate::master::block;
use bytes::Bytes;
use proto::internal::{BlockPlace, EndPersistRequest, HeartbeatResponse, PersistTask};
use std::os::unix::fs::FileExt;
use std::path::Path;
use testkit::eventually_async;
use testkit::proxy::{Fault, FaultProxy, Protocol, Rule, Side};
use types::WriteType;

fn task(container: u64, attempt: u32, data: &Bytes) -> PersistTask {
    let length = crate::cluster::length(data);
    let location =
        |index| BlockPlace { block: block(container, index).to_wire().cast_unsigned(), addresses: Vec::new() };
    PersistTask {
        container,
        attempt,
        key: format!("out/{container}"),
        mount: 1,
        length,
        block_bytes: BLOCK,
        blocks: (0..length.div_ceil(BLOCK)).map(location).collect(),
        owner: "ann".into(),
        group: String::new(),
        headers: Default::default(),
        mode: 0o644,
    }
}

fn send_commands(cluster: &Cluster, commands: HeartbeatResponse) {
    cluster.master.state.lock().next_response = commands;
}

async fn write(cluster: &Cluster, container: u64, data: &Bytes) {
    let client = cluster.client().await;
    cluster.master.add(container, file(WriteType::AsyncThrough));
    for (index, start) in (0..).zip((0..data.len()).step_by(4 << 20)) {
        let part = data.slice(start..data.len().min(start + (4 << 20)));
        client.put(block(container, index), &part).await.expect("written");
    }
    let length = crate::cluster::length(data);
    cluster.master.change(container, |file| (file.complete, file.length) = (true, length));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn file_is_uploaded_after_a_grant_and_becomes_evictable() {
    let cluster = Cluster::start().await;
    for (container, size) in [(1, 0), (2, 2 * BLOCK + 17)] {
        let data = pattern(container, size);
        write(&cluster, container, &data).await;
        let persist = vec![task(container, 3, &data)];
        send_commands(&cluster, HeartbeatResponse { persist, ..Default::default() });
        let ended = eventually_async(TIMEOUT, || async {
            cluster.master.state.lock().ended.iter().find(|end| end.container == container).cloned()
        })
        .await;
        assert_eq!((ended.attempt, ended.error.as_str(), ended.length), (3, "", size));
        assert!(cluster.master.state.lock().granted.contains(&(container, 3)));
        assert_eq!(cluster.stored(&format!("out/{container}")).await.map(|content| content == data), Some(true));
    }
    assert!(cluster.master.reported(block(2, 0)).expect("reported").unpersisted);
    send_commands(&cluster, HeartbeatResponse { evictable: vec![2], ..Default::default() });
    eventually_async(TIMEOUT, || async { !cluster.master.reported(block(2, 0)).expect("still cached").unpersisted })
        .await;
    send_commands(&cluster, HeartbeatResponse { free: vec![2], ..Default::default() });
    eventually_async(TIMEOUT, || async { cluster.master.reported(block(2, 0)).is_none() }).await;
    cluster.idle().await;
    assert_eq!(cluster.worker().block_count(), 0);
    eventually_async(TIMEOUT, || async { cluster.files("").is_empty() }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_was_read_before_its_upload_stays_readable_without_a_master() {
    let mut cluster = Cluster::start().await;
    let data = pattern(1, BLOCK);
    write(&cluster, 1, &data).await;
    let client = cluster.client().await;
    client.read(block(1, 0), 0, BLOCK).await.expect("the block is cached");
    send_commands(&cluster, HeartbeatResponse { evictable: vec![1], ..Default::default() });
    eventually_async(TIMEOUT, || async { cluster.master.reported(block(1, 0)).is_some_and(|it| !it.unpersisted) })
        .await;
    let _stopped = cluster.listening.take().expect("it listens").kill().await;
    assert!(client.read(block(1, 0), 0, BLOCK).await.expect("the metadata is kept") == data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_stored_without_a_grant() {
    let cluster = Cluster::start().await;
    let data = pattern(1, BLOCK);
    write(&cluster, 1, &data).await;
    cluster.master.state.lock().refuse_grants = true;
    send_commands(&cluster, HeartbeatResponse { persist: vec![task(1, 1, &data)], ..Default::default() });
    let ended = eventually_async(TIMEOUT, || async { cluster.master.state.lock().ended.first().cloned() }).await;
    assert!(ended.error.contains("this attempt is over"), "{}", ended.error);
    assert_eq!(cluster.stored("out/1").await, None);
    // A block that no worker has causes an error instead of being skipped.
    let longer = pattern(1, 2 * BLOCK);
    cluster.master.state.lock().refuse_grants = false;
    send_commands(&cluster, HeartbeatResponse { persist: vec![task(1, 2, &longer)], ..Default::default() });
    let ended = eventually_async(TIMEOUT, || async { cluster.master.state.lock().ended.get(1).cloned() }).await;
    assert!(ended.error.contains("is not on this worker"), "{}", ended.error);
    assert_eq!(cluster.stored("out/1").await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outcome_is_reported_to_a_master_that_restarts_during_the_handshake() {
    let cluster = Cluster::start().await;
    let data = pattern(1, 0);
    write(&cluster, 1, &data).await;
    cluster.master.state.lock().forgets_hellos = 3;
    send_commands(&cluster, HeartbeatResponse { persist: vec![task(1, 1, &data)], ..Default::default() });
    let ended = eventually_async(TIMEOUT, || async { cluster.master.state.lock().ended.first().cloned() }).await;
    assert_eq!((ended.container, ended.attempt), (1, 1));
    // The repeated task succeeds.
    send_commands(&cluster, HeartbeatResponse { persist: vec![task(1, 1, &data)], ..Default::default() });
    let ended = eventually_async(TIMEOUT, || async { cluster.master.state.lock().ended.get(1).cloned() }).await;
    assert_eq!((ended.attempt, ended.error.as_str()), (1, ""));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocks_of_other_workers_are_fetched_from_them() {
    let one = Cluster::start().await;
    let two = Cluster::start().await;
    let data = pattern(1, 2 * BLOCK);
    let client = two.client().await;
    for cluster in [&one, &two] {
        cluster.master.add(1, file(WriteType::AsyncThrough));
    }
    client.put(block(1, 1), &data.slice(4_194_304..)).await.expect("on the second worker");
    two.master.change(1, |file| (file.complete, file.length) = (true, 2 * BLOCK));
    one.client().await.put(block(1, 0), &data.slice(..4_194_304)).await.expect("on the first");
    let mut persist = task(1, 1, &data);
    persist.blocks[1].addresses = vec!["127.0.0.1:1".into(), two.worker().rpc_addr().to_string()];
    send_commands(&one, HeartbeatResponse { persist: vec![persist], ..Default::default() });
    let ended = eventually_async(TIMEOUT, || async { one.master.state.lock().ended.first().cloned() }).await;
    assert_eq!(ended.error, "");
    assert_eq!(one.stored("out/1").await.map(|content| content == data), Some(true));
}

/// Starts two workers that both have the whole file, which has one block.
async fn two_copies(data: &Bytes) -> (Cluster, Cluster) {
    let both = (Cluster::start().await, Cluster::start().await);
    write(&both.0, 1, data).await;
    write(&both.1, 1, data).await;
    both
}

/// Runs an upload on the first worker, with replicas of the block at `addresses`, and returns its report.
async fn upload(one: &Cluster, attempt: u32, data: &Bytes, addresses: Vec<String>) -> EndPersistRequest {
    let mut persist = task(1, attempt, data);
    persist.blocks[0].addresses = addresses;
    send_commands(one, HeartbeatResponse { persist: vec![persist], ..Default::default() });
    eventually_async(TIMEOUT, || async {
        one.master.state.lock().ended.iter().find(|end| end.attempt == attempt).cloned()
    })
    .await
}

/// Flips a bit in a worker's only block.
fn damage(cluster: &Cluster, offset: u64) {
    let paths = cluster.files(".data");
    let [path] = &paths[..] else { panic!("one block, not {paths:?}") };
    flip(path, offset);
}

fn flip(path: &Path, offset: u64) {
    let disk = std::fs::File::options().read(true).write(true).open(path).expect("the file exists");
    let mut byte = [0];
    disk.read_exact_at(&mut byte, offset).expect("readable");
    disk.write_all_at(&[byte[0] ^ 4], offset).expect("writable");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bit_flipped_between_workers_never_reaches_the_store() {
    let (one, two) = (Cluster::start().await, Cluster::start().await);
    let data = pattern(1, BLOCK);
    write(&two, 1, &data).await;
    let proxy = FaultProxy::start(two.worker().rpc_addr(), Protocol::Tcp).expect("it starts");
    let flip = |offset| Fault::Flip { side: Side::Response, at: offset };
    let always = proxy.inject(Rule::always(flip(100_000)));
    let ended = upload(&one, 1, &data, vec![proxy.addr().to_string()]).await;
    assert!(ended.error.contains("invalid frame from"), "{:?}", ended.error);
    assert!(one.stored("out/1").await.is_none() && one.master.state.lock().granted.is_empty());
    proxy.remove(always);
    let once = proxy.inject(Rule::once(flip(2 * MIB)));
    let ended = upload(&one, 2, &data, vec![proxy.addr().to_string()]).await;
    assert_eq!((ended.error.as_str(), proxy.hits(once)), ("", 1));
    assert!(one.stored("out/1").await.expect("the object exists") == data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn file_with_replicas_corrupt_at_different_offsets_is_uploaded() {
    let data = pattern(1, BLOCK);
    let (one, two) = two_copies(&data).await;
    damage(&one, MIB / 2);
    damage(&two, 2 * MIB + 7);
    let ended = upload(&one, 1, &data, vec![two.worker().rpc_addr().to_string()]).await;
    assert_eq!(ended.error, "");
    assert!(one.stored("out/1").await.expect("the object exists") == data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_replica_is_repaired_from_an_intact_one() {
    let data = pattern(1, BLOCK);
    let (mut one, two) = two_copies(&data).await;
    let read = async |one: &Cluster| one.client().await.read(block(1, 0), 0, BLOCK).await;
    for offset in [5, 2 * MIB, BLOCK - 1] {
        damage(&one, offset);
    }
    let error = read(&one).await.expect_err("no other replica is known");
    assert!(error.message().contains("damaged"), "{error}");
    let proxy = FaultProxy::start(two.worker().rpc_addr(), Protocol::Tcp).expect("it starts");
    let bad = proxy.inject(Rule::always(Fault::Flip { side: Side::Response, at: 3_000 }));
    one.master.state.lock().copies = vec![proxy.addr().to_string()];
    eventually_async(TIMEOUT, || async { proxy.hits(bad) > 0 }).await;
    read(&one).await.expect_err("data corrupted in transit is not written");
    one.master.state.lock().copies.insert(0, two.worker().rpc_addr().to_string());
    // Each corrupt piece is detected when a read reaches it.
    eventually_async(TIMEOUT, || async { read(&one).await.is_ok_and(|read| read == data) }).await;
    assert_eq!(one.worker().metrics().healed_pieces.get(), 3);

    // A corrupt sidecar makes the whole block unusable, whether it is detected at startup or later.
    for restarts in [false, true] {
        one.stop_worker().await;
        let meta = one.files(".meta").pop().expect("one block");
        if restarts {
            flip(&meta, 20);
        }
        one.start_worker().await;
        if !restarts {
            flip(&meta, 20);
        }
        // Reads are relayed from the intact replica until the repair has finished.
        let is_repaired = || {
            let quarantined = std::fs::read_dir(one.home.path().join("blocks/damaged")).map(Iterator::count);
            (one.worker().block_count(), one.files("").len(), quarantined.ok()) == (1, 2, Some(0))
        };
        eventually_async(TIMEOUT, || async { read(&one).await.is_ok_and(|read| read == data) && is_repaired() }).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upload_fails_over_to_the_next_replica_mid_block() {
    let (one, two) = (Cluster::start().await, Cluster::start().await);
    let data = pattern(1, BLOCK);
    write(&two, 1, &data).await;
    let proxy = FaultProxy::start(two.worker().rpc_addr(), Protocol::Tcp).expect("it starts");
    let cut = proxy.inject(Rule::always(Fault::Cut { side: Side::Response, after_bytes: 5 * MIB / 2 }));
    let ended = upload(&one, 1, &data, vec![proxy.addr().to_string(), two.worker().rpc_addr().to_string()]).await;
    assert_eq!((ended.error.as_str(), proxy.hits(cut)), ("", 1));
    assert!(one.stored("out/1").await.expect("the object exists") == data);
}
