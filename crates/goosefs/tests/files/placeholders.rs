//! The removal of an empty, cache-only file that has claimed a name.

use crate::files::world::{Mount, TIMEOUT, World, assert_fails, with_write_type};
use client::files::{Entry, Reason};
use client::{FileSystem, MasterTransport, Remove};
use futures::future::BoxFuture;
use prost::bytes::Bytes;
use proto::Unary;
use proto::admin::RemovePlaceholderRequest;
use rpc::{AuthType, Connection, Identity, SystemEntropy};
use std::sync::Arc;
use tonic::Status;
use types::{Entropy, WriteType};

/// Relays calls to the master, except the one that earlier releases lack.
struct EarlierMaster(Arc<Connection>);

impl Entropy for EarlierMaster {
    fn next_u64(&self) -> u64 {
        SystemEntropy.next_u64()
    }
}

impl MasterTransport for EarlierMaster {
    fn ask(&self, _: &str, method: &'static str, request: Bytes) -> BoxFuture<'static, Result<Bytes, Status>> {
        let master = self.0.clone();
        Box::pin(async move {
            if method == RemovePlaceholderRequest::PATH {
                return Err(Status::unimplemented("unknown method"));
            }
            master.call_encoded(method, request, rpc::MAX_MESSAGE_BYTES).await
        })
    }
}

async fn cached(mount: &Mount, key: &str, content: &str) -> Entry {
    mount.write_with(key, content, with_write_type(WriteType::MustCache)).await.expect("written")
}

async fn check_removals(mount: &Mount) {
    let remove = async |key, entry: &Entry| {
        mount.files.remove_placeholder(&mount.at(key), entry.status.file).await.expect("succeeds");
    };
    let placeholder = cached(mount, "claimed", "").await;
    for _ in 0..2 {
        remove("claimed", &placeholder).await;
        assert_fails(mount.files.entry(&mount.at("claimed")).await, Reason::NotFound);
    }

    let first = cached(mount, "again", "").await;
    mount.files.remove(&mount.at("again"), Remove::default()).await.expect("removed");
    cached(mount, "again", "").await;
    remove("again", &first).await;
    remove("again/below", &first).await;
    remove("full", &cached(mount, "full", "data").await).await;
    remove("stored", &mount.write("stored", "").await).await;
    remove("dir", &mount.mkdir("dir").await).await;
    remove("link", &mount.files.symlink(&mount.at("link"), "x").await.expect("created")).await;
    assert_eq!(mount.names("").await, ["again", "dir", "full", "link", "stored"]);

    let hiding = cached(mount, "object", "").await;
    mount.put_object("object", "theirs");
    remove("object", &hiding).await;
    assert_eq!(mount.fs.list_all(&mount.at("")).await.expect("listed").len(), 6);
    mount.assert_content("object", "theirs").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_unchanged_placeholder_is_removed() {
    let world = World::start().await;
    for mount in world.mounts() {
        check_removals(&mount).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_placeholder_is_removed_at_an_earlier_master() {
    let (world, deadline) = (World::start().await, tokio::time::Instant::now() + TIMEOUT);
    let config = world.cluster.client_config();
    let identity = Identity { user: config.user.clone(), auth: AuthType::Simple, acting_as: None };
    let address = format!("127.0.0.1:{}", config.masters[0].1);
    let master = EarlierMaster(Arc::new(Connection::open(&address, &identity, deadline).await.expect("connected")));
    let files = FileSystem::with_transport(config, Arc::new(master)).files();
    let mut mount = world.s3.clone();
    mount.files = files;
    check_removals(&mount).await;
}
