//! Files written straight into their under store.

use crate::client::Protocol;
use crate::cluster::{Cluster, MIB, TIMEOUT, file, length, pattern};
use crate::master::File;
use testkit::eventually_async;
use tonic::Code;
use types::WriteType;

crate::with_both_protocols! {
    object_is_visible_and_reported_before_the_response
    a_reset_leaves_nothing_in_the_store
    only_the_key_of_an_incomplete_file_can_be_written
    upload_of_a_removed_file_is_rolled_back_with_its_directories
}

fn through(key: &str) -> File {
    File { key: key.to_owned(), ..file(WriteType::Through) }
}

async fn object_is_visible_and_reported_before_the_response(protocol: Protocol) {
    let cluster = Cluster::start().await;
    let client = cluster.client().await.with_protocol(protocol);
    for (container, size) in [(1, 0), (2, 1), (3, 5 * MIB + 3)] {
        let key = format!("new/dir/{container}");
        cluster.master.add(container, through(&key));
        let data = pattern(container, size);
        let mut write = client.write_store(&format!("{}/{key}", cluster.uri));
        data.chunks(1 << 20).for_each(|part| write.send(data.slice_ref(part)));
        assert_eq!(write.flush().await, Some(size));
        assert_eq!(cluster.stored(&key).await, None, "not before the close");
        assert!(!cluster.master.state.lock().announced.contains(&key));
        write.commit().await.expect("written");
        assert_eq!(cluster.stored(&key).await.map(|content| content == data), Some(true));
        let closed = cluster.master.state.lock().closed.last().cloned().expect("reported");
        assert_eq!((closed.container, closed.length), (container, length(&data)));
        assert_eq!(cluster.master.state.lock().announced.last(), Some(&key), "before its object could appear");
        assert!(!closed.fingerprint.is_empty());
    }
    cluster.idle().await;
}

async fn a_reset_leaves_nothing_in_the_store(protocol: Protocol) {
    let cluster = Cluster::start().await;
    let client = cluster.client().await.with_protocol(protocol);
    cluster.master.add(1, through("a"));
    let write = client.write_store(&format!("{}/a", cluster.uri));
    write.send(pattern(1, MIB));
    eventually_async(TIMEOUT, || async { cluster.worker().metrics().store_write_bytes.get() == MIB }).await;
    drop(write);
    eventually_async(TIMEOUT, || async { cluster.worker().metrics().write_cancels.get() == 1 }).await;
    cluster.idle().await;
    assert_eq!(cluster.stored("a").await, None);
    assert!(cluster.master.state.lock().closed.is_empty());
}

/// The official Rust SDK cancels in this way, and its reset is late if its process is busy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_half_close_without_a_flush_is_discarded_by_a_late_reset() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await.with_protocol(Protocol::Grpc);
    for (container, size, was_flushed) in [(1, 0, false), (2, 1000, false), (3, 1000, true)] {
        let key = format!("cancelled-{container}");
        cluster.master.add(container, through(&key));
        let mut write = client.write_store(&format!("{}/{key}", cluster.uri));
        if was_flushed {
            write.flush().await;
        }
        if size > 0 {
            write.send(pattern(container, size));
        }
        write.half_close();
        // A whole later write on the same connection gives the worker the time to commit this one.
        cluster.master.add(container + 10, through(&format!("later-{container}")));
        let mut later = client.write_store(&format!("{}/later-{container}", cluster.uri));
        later.flush().await;
        later.commit().await.expect("written");
        drop(write);
        cluster.idle().await;
        assert_eq!(cluster.stored(&key).await, None, "{key}");
    }
    assert_eq!(cluster.worker().metrics().write_cancels.get(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_half_close_without_a_flush_commits_if_no_reset_follows() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await.with_protocol(Protocol::Grpc);
    cluster.master.add(1, through("a"));
    let data = pattern(1, 1000);
    let write = client.write_store(&format!("{}/a", cluster.uri));
    write.send(data.clone());
    write.commit().await.expect("written");
    assert_eq!(cluster.stored("a").await.map(|content| content == data), Some(true));
}

async fn only_the_key_of_an_incomplete_file_can_be_written(protocol: Protocol) {
    let cluster = Cluster::start().await;
    let client = cluster.client().await.with_protocol(protocol);
    let refused = |path: String| {
        let client = &client;
        async move { client.write_store(&path).commit().await.expect_err("refused").code() }
    };
    assert_eq!(refused(format!("{}/nobody-knows", cluster.uri)).await, Code::NotFound);
    assert_eq!(refused("/etc/passwd".into()).await, Code::InvalidArgument);
    assert_eq!(refused(format!("{}/../x", cluster.uri)).await, Code::InvalidArgument);
    cluster.master.add(1, File { allowed_user: Some("bob".into()), ..through("his") });
    assert_eq!(refused(format!("{}/his", cluster.uri)).await, Code::PermissionDenied);
    // Another file takes over the key while the stream is open.
    cluster.master.add(2, through("contested"));
    let mut write = client.write_store(&format!("{}/contested", cluster.uri));
    write.send(pattern(1, 1000));
    assert_eq!(write.flush().await, Some(1000));
    let file = cluster.master.state.lock().files.remove(&2).expect("known");
    cluster.master.add(3, file);
    let fenced = write.commit().await.expect_err("the generation was replaced");
    assert_eq!(fenced.code(), Code::FailedPrecondition, "{fenced}");
    assert_eq!(cluster.stored("contested").await, None);
    cluster.idle().await;
}

async fn upload_of_a_removed_file_is_rolled_back_with_its_directories(protocol: Protocol) {
    let cluster = Cluster::start().await;
    let base = cluster.home.path().join("store");
    std::fs::create_dir(&base).expect("a new directory");
    let uri = format!("file://{}", base.display());
    {
        let mut state = cluster.master.state.lock();
        state.uri.clone_from(&uri);
        state.removes_before_close = true;
    }
    // The master knows one of the parent directories.
    cluster.master.add(1, through("kept/"));
    cluster.master.add(2, through("kept/gone/too/f"));
    let client = cluster.client().await.with_protocol(protocol);
    let mut write = client.write_store(&format!("{uri}/kept/gone/too/f"));
    write.send(pattern(2, 1000));
    write.flush().await;
    write.commit().await.expect_err("the file was removed");
    assert_eq!(cluster.master.state.lock().closed.len(), 1, "the upload completed and was reported");
    assert!(base.join("kept").is_dir());
    assert!(!base.join("kept/gone").exists());
    cluster.idle().await;
}
