//! Tests of adding, removing and resizing directories under load.

use super::*;

const UNLIMITED: RateLimit = RateLimit { bytes_per_s: None };

fn reconfigure(store: &BlockStore, configured: &[DirectoryConfig]) -> Result<Vec<String>, WorkerError> {
    let changes = store.reconfigure(configured, Settings::default(), UNLIMITED);
    store.check_invariants();
    changes
}

/// Runs maintenance and migrations until no more blocks move.
async fn settle(store: &BlockStore) {
    for _ in 0..10 {
        store.run_maintenance().await;
        store.run_migrations().await;
        store.check_invariants();
    }
    store.run_maintenance().await;
}

fn paths(store: &BlockStore) -> Vec<String> {
    store.directories().iter().map(|dir| dir.path.display().to_string()).collect()
}

async fn assert_all_cached(store: &BlockStore, blocks: std::ops::Range<u64>) {
    for index in blocks {
        assert_eq!(get(store, block(index)).await.expect("readable"), Ok(pattern(index, MIB)), "{index}");
    }
}

#[tokio::test]
async fn directories_are_added_and_drained_during_reads_and_writes() {
    let io = MemoryIo::default();
    let (a, b) = (config("/a", 20 * MIB), config("/b", 20 * MIB));
    let (store, _) = open_at(Arc::new(io.clone()), std::slice::from_ref(&a)).expect("a directory in memory");
    for index in 0..6 {
        let class = [Class::Evictable, Class::Pinned, Class::Unpersisted][usize::try_from(index % 3).expect("small")];
        put(&store, block(index), class, &pattern(index, MIB)).await.expect("the block fits");
    }
    let reader = store.lease(block(0)).await.expect("readable").expect("the block is cached");
    let mut writer = store.create(block(6), MountId(1), Class::Pinned, MIB).await.expect("the block fits");
    writer.append(pattern(6, MIB).slice(..1000), Checksums::default()).await.expect("the block fits");

    assert_eq!(reconfigure(&store, &[a, b.clone()]).expect("one is new"), ["/b was added: SSD, 20.00MB"]);
    assert_eq!(store.capacity_bytes(), 40 * MIB);
    assert_eq!(
        reconfigure(&store, std::slice::from_ref(&b)).expect("one is removed"),
        ["/a was removed from the settings: draining it"]
    );
    let report = &store.directories()[0];
    assert_eq!((report.retiring, report.capacity_bytes, report.used_bytes), (true, 6 * MIB + 1000, 6 * MIB + 1000));
    settle(&store).await;
    assert_eq!(
        (paths(&store), store.drain_status(DirIndex(0)).blocks),
        (vec!["/a".into(), "/b".into()], 1),
        "one block is still being written"
    );
    writer
        .append(pattern(6, MIB).slice(1000..), Checksums::default())
        .await
        .expect("the stream continues in its directory");
    writer.commit().await.expect("the block fits");
    settle(&store).await;
    assert_eq!(paths(&store), ["/b"]);
    let ReadOutcome::Bytes(bytes) = reader.read(0..MIB).await.expect("readable") else { panic!("it is open") };
    assert_eq!(bytes, pattern(0, MIB));
    drop(reader);
    assert_all_cached(&store, 0..7).await;
    let remaining = io.paths().into_iter().filter(|path| path.starts_with("/a")).collect::<Vec<_>>();
    assert!(remaining.is_empty(), "the directory is free for another worker: {remaining:?}");
    for after in [io.kill(), io.crash()] {
        let (store, _) = open_at(Arc::new(after), std::slice::from_ref(&b)).expect("the store reopens");
        for index in [1, 2, 4, 5, 6] {
            assert_eq!(get(&store, block(index)).await.expect("readable"), Ok(pattern(index, MIB)));
        }
    }
}

#[tokio::test]
async fn unpersisted_blocks_hold_up_a_drain_across_restarts() {
    let mut io = MemoryIo::default();
    let both = [config("/a", 20 * MIB), config("/b", 3 * MIB)];
    let (mut store, _) = open_at(Arc::new(io.clone()), &both).expect("directories in memory");
    for index in 0..6 {
        put(&store, block(index), Class::Unpersisted, &pattern(index, MIB)).await.expect("the block fits");
    }
    reconfigure(&store, &both[1..]).expect("one is removed");
    for _ in 0..3 {
        settle(&store).await;
        assert_eq!(paths(&store).len(), 2);
        let dir_index = store.directories().iter().find(|dir| dir.retiring).expect("it is not empty").index;
        let status = store.drain_status(dir_index);
        assert_eq!(status.blocks, 3);
        let reason = status.stuck.expect("the blocks have no destination").to_string();
        assert!(reason.contains("no space for 1048576 bytes") && reason.contains("0 bytes free"), "{reason}");
        assert_all_cached(&store, 0..6).await;
        // Kill the worker, and restart it with the changed settings.
        io = io.kill();
        store = open_at(Arc::new(io.clone()), &both[1..]).expect("the store reopens").0;
    }
    let changes = reconfigure(&store, &[config("/b", 10 * MIB)]).expect("the quota grows");
    assert_eq!(changes, ["/b now has a quota of 10.00MB (was 3.00MB)"]);
    settle(&store).await;
    assert_eq!(paths(&store), ["/b"]);
    assert_all_cached(&store, 0..6).await;
}

#[tokio::test]
async fn directory_removed_while_the_worker_was_down_is_drained() {
    let io = MemoryIo::default();
    let both = [config("/a", 20 * MIB), config("/b", 20 * MIB)];
    let (store, _) = open_at(Arc::new(io.clone()), &both).expect("directories in memory");
    for index in 0..8 {
        put(&store, block(index), Class::Pinned, &pattern(index, MIB)).await.expect("the block fits");
    }
    for after in [io.kill(), io.crash()] {
        let (store, _) = open_at(Arc::new(after.clone()), &both[..1]).expect("the store reopens");
        assert_all_cached(&store, 0..8).await;
        settle(&store).await;
        assert_eq!(paths(&store), ["/a"]);
        drop(store);
        let (store, _) = open_at(Arc::new(after), &both[..1]).expect("again");
        assert_eq!(paths(&store), ["/a"]);
        assert_all_cached(&store, 0..8).await;
    }
}

#[tokio::test]
async fn failed_reconfiguration_changes_nothing() {
    let io = MemoryIo::default();
    let a = config("/a", 20 * MIB);
    let (store, _) = open_at(Arc::new(io.clone()), std::slice::from_ref(&a)).expect("a directory in memory");
    let (other, _) = open_at(Arc::new(io.clone()), &[config("/taken", MIB)]).expect("another worker's");
    io.fail(Fault { on: FaultTarget::Create, path: "/bad".into(), skip: 0, times: u64::MAX, errno: 13 });
    for (path, reason) in
        [("/taken", "in use by another worker"), ("/bad", "/bad/blocks"), ("/new", "configured twice")]
    {
        let configured = [config("/a", MIB), config("/new", MIB), config(path, MIB)];
        let error = reconfigure(&store, &configured).expect_err("the directory is unusable").sentence();
        assert!(error.contains(reason), "{error}");
        assert_eq!((paths(&store), store.capacity_bytes()), (vec!["/a".into()], 20 * MIB));
    }
    drop(other);
    assert_eq!(reconfigure(&store, &[a]).expect("nothing is new"), Vec::<String>::new());
}

#[tokio::test]
async fn abandoned_directory_is_reused_after_its_disk_is_replaced() {
    let io = MemoryIo::default();
    let both = [config("/a", 20 * MIB), config("/b", 20 * MIB)];
    let (store, _) = open_at(Arc::new(io.clone()), &both).expect("directories in memory");
    for index in 0..60 {
        put(&store, block(index), Class::Evictable, &pattern(index, 10)).await.expect("the block fits");
    }
    io.fail(Fault { on: FaultTarget::Read, path: "/a/blocks".into(), skip: 0, times: u64::MAX, errno: 5 });
    for index in 0..60 {
        let _ = get(&store, block(index)).await;
    }
    assert!(store.directories()[0].failure.contains("reads failed"));
    io.fail(Fault { on: FaultTarget::List, path: "/a/blocks".into(), skip: 0, times: u64::MAX, errno: 5 });
    assert_eq!(reconfigure(&store, &both).expect("nothing is new"), Vec::<String>::new(), "it still fails");
    io.heal();
    let changes = reconfigure(&store, &both).expect("it works");
    assert!(changes.iter().all(|change| change.starts_with("/a was added")), "{changes:?}");
    store.run_maintenance().await;
    let directories = store.directories();
    assert!(directories.len() == 2 && directories.iter().all(|dir| dir.failure.is_empty()), "{directories:?}");
    for index in 100..110 {
        put(&store, block(index), Class::Pinned, &pattern(index, MIB)).await.expect("the block fits");
    }
    assert!(store.directories().iter().all(|dir| dir.used_bytes >= 4 * MIB), "both directories accept blocks");
}

#[tokio::test]
async fn deleted_directory_is_abandoned_and_can_be_added_again() {
    let home = tempfile::tempdir().expect("a directory");
    let both = ["a", "b"].map(|name| config(&home.path().join(name).to_string_lossy(), 20 * MIB));
    let (store, _) = open_at(Arc::new(RealIo), &both).expect("new");
    for index in 0..8 {
        put(&store, block(index), Class::Evictable, &pattern(index, MIB)).await.expect("the block fits");
    }
    std::fs::remove_dir_all(&both[1].path).expect("the directory is deleted");
    for index in 10..14 {
        put(&store, block(index), Class::Pinned, &pattern(index, MIB))
            .await
            .expect("the other directory accepts the block");
        assert_eq!(get(&store, block(index)).await.expect("readable"), Ok(pattern(index, MIB)));
    }
    assert!(store.directories()[1].failure.contains("deleted or unmounted"), "{:?}", store.directories());
    for index in 0..8 {
        let actual = get(&store, block(index)).await.expect("readable");
        assert!(actual == Ok(pattern(index, MIB)) || actual == Err(0), "block {index} is complete or absent");
    }
    assert_eq!(
        reconfigure(&store, &both).expect("the directory is recreated"),
        [format!("{} was added: SSD, 20.00MB", both[1].path.display())]
    );
    put(&store, block(20), Class::Pinned, &pattern(20, MIB)).await.expect("the block fits");
    assert!(store.directories().iter().any(|dir| dir.path == both[1].path && dir.used_bytes == MIB));
}
