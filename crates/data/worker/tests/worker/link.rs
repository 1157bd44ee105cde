//! Registration, unresponsive masters and masters of other clusters.

use crate::client::Client;
use crate::cluster::{BLOCK, Cluster, TIMEOUT, file, pattern};
use crate::master::{File, block};
use std::time::Duration;
use testkit::eventually_async;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::Code;
use types::WriteType;
use worker::{Env, Worker};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cached_reads_continue_without_a_master() {
    let mut cluster = Cluster::start().await;
    cluster.master.state.lock().permission_ttl_ms = 1;
    let data = pattern(1, BLOCK);
    let stored = cluster.object(1, &data).await;
    cluster.master.add(2, File { ..stored });
    let client = cluster.client().await;
    client.read(block(1, 0), 0, BLOCK).await.expect("cold");
    let (master, address) = cluster.listening.take().expect("it listens").kill().await;
    assert!(client.read(block(1, 0), 0, BLOCK).await.expect("the permission is cached") == data);
    let other = Client::connect(cluster.worker().rpc_addr(), "bob").await;
    let (other_user, other_file) = tokio::join!(other.read(block(1, 0), 0, BLOCK), client.read(block(2, 0), 0, BLOCK));
    assert_eq!(other_user.expect_err("never resolved").code(), Code::Unavailable);
    assert_eq!(other_file.expect_err("never resolved").code(), Code::Unavailable);
    let before = master.state.lock().registrations;
    // The master restarts without knowing the session's epoch.
    master.state.lock().epoch += 10;
    cluster.listening = Some(master.listen(&address));
    eventually_async(TIMEOUT, || async { master.state.lock().registrations > before }).await;
    assert!(master.reported(block(1, 0)).is_some(), "the registration lists the cached block");
    assert!(client.read(block(2, 0), 0, BLOCK).await.expect("resolved after the restart") == data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cold_read_survives_a_master_restart() {
    let mut cluster = Cluster::start().await;
    let data = pattern(1, BLOCK);
    cluster.object(1, &data).await;
    let client = cluster.client().await;
    let (master, address) = cluster.listening.take().expect("it listens").kill().await;
    let before = cluster.worker().metrics().resolves.get();
    let (read, listening) = tokio::join!(client.read(block(1, 0), 0, BLOCK), async {
        eventually_async(TIMEOUT, || async { cluster.worker().metrics().resolves.get() > before + 1 }).await;
        master.listen(&address)
    });
    assert!(read.expect("the master came back") == data);
    cluster.listening = Some(listening);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_report_each_increment_once() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let data = pattern(1, BLOCK);
    cluster.object(1, &data).await;
    for _ in 0..3 {
        client.read(block(1, 0), 0, BLOCK).await.expect("read");
    }
    eventually_async(TIMEOUT, || async {
        cluster.master.state.lock().metrics.get("read_bytes").copied() == Some(3.0 * 4_194_304.0)
    })
    .await;
    let directory = cluster.master.state.lock().directories[0].clone();
    assert_eq!((directory.tier_alias.as_str(), directory.lost.as_str()), ("SSD", ""));
    eventually_async(TIMEOUT, || async { cluster.master.state.lock().directories[0].used_bytes == BLOCK }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_rejects_another_cluster_or_an_earlier_incarnation() {
    let mut cluster = Cluster::start().await;
    let client = cluster.client().await;
    cluster.master.add(1, file(WriteType::MustCache));
    client.put(block(1, 0), &pattern(1, 10)).await.expect("written");
    cluster.stop_worker().await;
    for (other_cluster, incarnation, expected) in [(0xBAD, 1, "directories"), (0xC1, 0, "which was superseded")] {
        {
            let mut state = cluster.master.state.lock();
            (state.cluster, state.incarnation) = (other_cluster, incarnation);
        }
        let registrations = cluster.master.state.lock().registrations;
        let worker = Worker::start(cluster.config.clone(), Env::system()).await.expect("it starts, and waits");
        let client = Client::connect(worker.rpc_addr(), "ann").await;
        let refused = client.read(block(1, 0), 0, 10).await.expect_err("not served");
        assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
        assert!(refused.message().contains(expected), "{refused}");
        assert_eq!((worker.is_registered(), worker.block_count()), (false, 1), "its blocks are kept");
        assert_eq!(cluster.master.state.lock().registrations, registrations);
        worker.stop(Duration::from_secs(1)).await;
    }
    {
        let mut state = cluster.master.state.lock();
        (state.cluster, state.incarnation) = (0xC1, 2);
    }
    let worker = Worker::start(cluster.config.clone(), Env::system()).await.expect("it starts");
    eventually_async(TIMEOUT, || async { worker.is_registered() }).await;
    assert!(cluster.master.reported(block(1, 0)).is_some(), "the worker keeps its blocks in the next incarnation");
    worker.stop(Duration::from_secs(1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_key_is_refused_on_both_sides() {
    let cluster = Cluster::start().await;
    let other = cluster.home.path().join("other-key");
    rpc::ClusterKey::create(&other).expect("a new key");
    let mut config = cluster.config.clone();
    config.key_file = other;
    config.directories[0].path = cluster.home.path().join("other-blocks");
    config.work_dir = cluster.home.path().join("other-work");
    let worker = Worker::start(config.clone(), Env::system()).await.expect("it starts, and waits");
    let client = Client::connect(worker.rpc_addr(), "ann").await;
    let refused = client.read(block(1, 0), 0, 10).await.expect_err("not served");
    assert!(refused.message().contains("same key file"), "{refused}");
    worker.stop(Duration::from_secs(1)).await;
    config.key_file = cluster.home.path().join("no-key");
    let missing = Worker::start(config, Env::system()).await.err().expect("no key, no start").to_string();
    assert!(missing.contains("no-key"), "{missing}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directory_or_port_in_use_prevents_startup() {
    let cluster = Cluster::start().await;
    let mut config = cluster.config.clone();
    config.work_dir = cluster.home.path().join("other-work");
    let error = Worker::start(config.clone(), Env::system()).await.err().expect("locked").to_string();
    assert!(error.contains("in use by another worker"), "{error}");
    config.directories[0].path = cluster.home.path().join("other-blocks");
    config.rpc_addr = cluster.worker().rpc_addr();
    let error = Worker::start(config.clone(), Env::system()).await.err().expect("in use").to_string();
    assert!(error.contains("in use"), "{error}");
    config.rpc_addr.set_port(0);
    config.web_addr = cluster.worker().web_addr();
    let error = Worker::start(config, Env::system()).await.err().expect("in use").to_string();
    assert!(error.contains("goosefs.worker.web.port"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn web_pages_show_health_and_metrics() {
    let cluster = Cluster::start().await;
    let page = |path: &'static str| {
        let address = cluster.worker().web_addr();
        async move {
            let mut socket = tokio::net::TcpStream::connect(address).await.expect("it listens");
            let request = format!("GET {path} HTTP/1.1\r\nhost: worker\r\nconnection: close\r\n\r\n");
            socket.write_all(request.as_bytes()).await.expect("sent");
            let mut response = String::new();
            socket.read_to_string(&mut response).await.expect("answered");
            response
        }
    };
    assert!(page("/healthz").await.starts_with("HTTP/1.1 200"));
    assert!(page("/readyz").await.contains("registered"));
    for path in ["/metrics/prometheus", "/metrics/prometheus/"] {
        let text = page(path).await;
        assert!(text.contains("goosefs_worker_registered 1"), "{text}");
    }
    for path in ["/metrics/json", "/metrics/json/"] {
        assert!(page(path).await.contains("\"capacity_bytes\":268435456"), "{path}");
    }
}
