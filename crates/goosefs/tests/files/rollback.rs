//! A failed or cancelled `Writer` touches only its own file.

use crate::files::world::{Mount, TIMEOUT, World};
use client::files::Reason;
use client::{ClientConfig, FileSystem, MasterTransport, Remove, WriteOptions, Writer};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prost::bytes::Bytes;
use proto::Unary;
use proto::admin::DiscardIncompleteRequest;
use proto::grpc::file::{CompleteFilePRequest, DeletePRequest};
use rpc::{AuthType, Connection, Identity, SystemEntropy};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;
use types::{Entropy, ErrorKind, WriteType};

const COMPLETE: &str = CompleteFilePRequest::PATH;
const DISCARD: &str = DiscardIncompleteRequest::PATH;
const FORGET: Remove = Remove { recursive: false, goosefs_only: true, unchecked: true };

pub enum Fault {
    /// Runs this future before the request is sent to the master.
    After(BoxFuture<'static, ()>),
    /// Fails the request without sending it.
    Refuse(ErrorKind),
    /// Sends the request, and replaces its response by an error.
    LoseResponse(ErrorKind),
}

/// Relays calls to the master, and applies each fault in turn to the next call of its method.
pub struct Relay {
    master: Arc<Connection>,
    faults: Mutex<VecDeque<(&'static str, Fault)>>,
    methods: Mutex<Vec<&'static str>>,
}

impl Entropy for Relay {
    fn next_u64(&self) -> u64 {
        SystemEntropy.next_u64()
    }
}

impl MasterTransport for Relay {
    fn ask(&self, _: &str, method: &'static str, request: Bytes) -> BoxFuture<'static, Result<Bytes, Status>> {
        self.methods.lock().push(method);
        let (master, mut faults) = (self.master.clone(), self.faults.lock());
        let fault = if faults.front().is_some_and(|(next, _)| *next == method) { faults.pop_front() } else { None };
        Box::pin(async move {
            let send = master.call_encoded(method, request, rpc::MAX_MESSAGE_BYTES);
            match fault.map(|(_, fault)| fault) {
                None => send.await,
                Some(Fault::After(action)) => {
                    action.await;
                    send.await
                }
                Some(Fault::Refuse(kind)) => Err(rpc::status(kind, "injected")),
                Some(Fault::LoseResponse(kind)) => send.await.and(Err(rpc::status(kind, "injected"))),
            }
        })
    }
}

/// Returns a client that encounters `faults` and does not retry failed calls itself.
pub async fn faulty_client(world: &World, faults: Vec<(&'static str, Fault)>) -> (FileSystem, Arc<Relay>) {
    let config = ClientConfig { polling_timeout: Duration::ZERO, ..world.cluster.client_config() };
    let identity = Identity { user: config.user.clone(), auth: AuthType::Simple, acting_as: None };
    let address = format!("127.0.0.1:{}", config.masters[0].1);
    let master = Arc::new(Connection::open(&address, &identity, Instant::now() + TIMEOUT).await.expect("connected"));
    let relay = Arc::new(Relay { master, faults: Mutex::new(faults.into()), methods: Mutex::default() });
    (FileSystem::with_transport(config, relay.clone()), relay)
}

/// Writes "ours" to `key` with a [`faulty_client`].
async fn writer(
    world: &World,
    mount: &Mount,
    (key, write_type): (&str, WriteType),
    faults: Vec<(&'static str, Fault)>,
) -> (Writer, Arc<Relay>) {
    let (fs, relay) = faulty_client(world, faults).await;
    let options = WriteOptions { write_type: Some(write_type), ..WriteOptions::default() };
    let mut writer = fs.create(&mount.at(key), options).await.expect("created");
    writer.write(b"ours").await.expect("written");
    (writer, relay)
}

/// Returns a fault in which another client removes the file and creates a cache-only file at its path.
fn replace_in_cache(mount: &Mount, key: &'static str) -> Fault {
    let mount = mount.clone();
    Fault::After(Box::pin(async move {
        mount.fs.remove(&mount.at(key), Remove::default()).await.expect("removed");
        let options = WriteOptions { write_type: Some(WriteType::MustCache), ..WriteOptions::default() };
        let mut other = mount.fs.create(&mount.at(key), options).await.expect("created");
        other.write(b"mine").await.expect("written");
        other.close().await.expect("closed");
    }))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_completion_neither_removes_nor_accepts_the_file_that_took_its_path() {
    let world = World::start().await;
    for mount in world.mounts() {
        let faults = vec![(COMPLETE, replace_in_cache(&mount, "cached"))];
        let (ours, _) = writer(&world, &mount, ("cached", WriteType::CacheThrough), faults).await;
        assert_eq!(ours.close().await.expect_err("the file was removed").kind(), ErrorKind::NotFound);
        assert_eq!(mount.read("cached").await, "mine");

        let (other, (loaded, loaded_id)) = (mount.clone(), tokio::sync::oneshot::channel());
        let replace_in_store = Fault::After(Box::pin(async move {
            other.fs.remove(&other.at("stored"), FORGET).await.expect("removed");
            other.put_object("stored", "mine");
            loaded.send(other.entry("stored").await.status.file).expect("awaited");
        }));
        let (ours, _) =
            writer(&world, &mount, ("stored", WriteType::Through), vec![(COMPLETE, replace_in_store)]).await;
        assert_eq!(ours.close().await.expect_err("the length proves nothing").kind(), ErrorKind::NotFound);
        assert_eq!(mount.entry("stored").await.status.file, loaded_id.await.expect("loaded"));
        mount.assert_content("stored", "mine").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_completion_with_an_unknown_outcome_loses_nothing() {
    let world = World::start().await;
    let mount = &world.s3;
    let close = async |key, write_type, faults: Vec<Fault>| {
        let faults = faults.into_iter().map(|fault| (COMPLETE, fault)).collect();
        let (ours, relay) = writer(&world, mount, (key, write_type), faults).await;
        let (file, outcome) = (ours.file(), ours.close().await.map_err(|error| error.kind()));
        let methods = relay.methods.lock().clone();
        assert!(!methods.contains(&DeletePRequest::PATH));
        let status = mount.entry(key).await.status;
        (outcome, status.file == file, status.completed)
    };
    let (timeout, lost) = (ErrorKind::Timeout, ErrorKind::Unavailable);
    let (through, cached) = (WriteType::CacheThrough, WriteType::MustCache);

    assert_eq!(close("late", through, vec![Fault::Refuse(timeout)]).await, (Err(timeout), true, false));
    assert_eq!(mount.object("late").as_deref(), Some("ours"));
    assert_eq!(close("applied", through, vec![Fault::LoseResponse(timeout)]).await, (Err(timeout), true, true));
    assert_eq!(close("retried", through, vec![Fault::Refuse(lost)]).await, (Ok(()), true, true));
    assert_eq!(close("cached", cached, vec![Fault::LoseResponse(lost)]).await, (Err(lost), true, true));
    let faults = vec![Fault::Refuse(lost), Fault::Refuse(lost)];
    assert_eq!(close("reloaded", through, faults).await, (Err(lost), false, true));
    for key in ["applied", "retried", "cached", "reloaded"] {
        assert_eq!(mount.read(key).await, "ours", "{key}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancel_removes_only_its_own_file() {
    let world = World::start().await;
    for mount in world.mounts() {
        let faults = vec![(DISCARD, replace_in_cache(&mount, "replaced"))];
        writer(&world, &mount, ("replaced", WriteType::MustCache), faults).await.0.cancel().await.expect("cancelled");
        assert_eq!(mount.read("replaced").await, "mine");

        let (ours, _) = writer(&world, &mount, ("foreign", WriteType::CacheThrough), Vec::new()).await;
        mount.put_object("foreign", "mine");
        ours.cancel().await.expect("cancelled");
        mount.assert_content("foreign", "mine").await;

        let (ours, _) = writer(&world, &mount, ("from", WriteType::MustCache), Vec::new()).await;
        mount.fs.rename(&mount.at("from"), &mount.at("to")).await.expect("renamed");
        ours.cancel().await.expect("cancelled");
        crate::files::world::assert_fails(mount.synced_entry("to").await, Reason::NotFound);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancel_at_an_older_master_checks_the_id_and_keeps_the_object() {
    let world = World::start().await;
    let (mount, older) = (&world.disk, || vec![(DISCARD, Fault::Refuse(ErrorKind::Unimplemented))]);
    let (ours, _) = writer(&world, mount, ("foreign", WriteType::CacheThrough), older()).await;
    mount.put_object("foreign", "mine");
    ours.cancel().await.expect("cancelled");
    mount.assert_content("foreign", "mine").await;

    let (ours, _) = writer(&world, mount, ("replaced", WriteType::MustCache), older()).await;
    mount.fs.remove(&mount.at("replaced"), FORGET).await.expect("removed");
    let other = mount.write("replaced", "mine").await;
    ours.cancel().await.expect("cancelled");
    assert_eq!(mount.entry("replaced").await.status.file, other.status.file);
}
