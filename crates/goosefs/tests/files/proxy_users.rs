//! Gateways that act for their users.

use crate::files::world::{World, assert_fails};
use client::files::{FileError, Reason};
use client::{Auth, ClientConfig, FileSystem};
use types::ErrorKind;

const RULE: &str = "goosefs.master.security.impersonation.gateway.users=ann, bob";

fn login(world: &World, user: &str, auth: Auth) -> FileSystem {
    FileSystem::lazy(ClientConfig { user: user.to_owned(), auth, ..world.cluster.client_config() })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn masters_and_workers_check_the_permissions_of_the_proxied_user() {
    let world = World::start_with(&[RULE]).await;
    world.s3.chmod("", 0o777).await.expect("changed");
    let gateway = world.s3.with_client(login(&world, "gateway", Auth::Simple));
    let (ann, content) = (gateway.as_user("ann"), "secret".repeat(400_000));
    ann.mkdir("dir").await;
    assert_eq!(ann.write("dir/file", &content).await.status.owner, "ann");
    let file = ann.chmod("dir/file", 0o600).await.expect("changed");
    ann.chmod("dir", 0o711).await.expect("changed");
    assert!(ann.read("dir/file").await == content);
    // A streamed listing uses gRPC.
    assert_eq!(ann.fs.list_all(&ann.at("dir")).await.expect("listed").len(), 1);
    for other in [gateway.as_user("bob"), ann.as_user("bob"), world.s3.as_user("bob"), gateway] {
        let reader = other.fs.open_pinned(file.status.clone()).expect("opened");
        assert_fails(reader.read_at(0, file.status.length).await.map_err(FileError::from), Reason::Denied);
        assert_eq!(other.fs.list_all(&other.at("dir")).await.expect_err("private").kind(), ErrorKind::Denied);
        assert_fails(other.files.entry_by_inode(file.inode).await, Reason::Denied);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_configured_proxies_may_act_for_others() {
    let world = World::start_with(&[RULE, "goosefs.security.authentication.type=NOSASL"]).await;
    for (proxy, user) in [("gateway", "root"), ("ann", "bob"), ("root", ""), ("root", "a\0b")] {
        for auth in [Auth::Simple, Auth::Nosasl] {
            assert_fails(
                login(&world, proxy, auth).as_user(user).files().entry(&world.s3.at("")).await,
                Reason::Denied,
            );
        }
    }
    let identity = rpc::Identity { user: "ann".into(), auth: rpc::AuthType::Simple, acting_as: Some("bob".into()) };
    let (worker, deadline) =
        (world.cluster.worker_addr().to_string(), tokio::time::Instant::now() + crate::files::world::TIMEOUT);
    let grpc = rpc::Connection::open(&worker, &identity, deadline).await.map(drop);
    let native = rpc::BlockConnection::open(&worker, &identity, deadline).await.map(drop);
    assert_eq!([grpc, native].map(|opened| opened.expect_err("refused").kind()), [ErrorKind::Unauthenticated; 2]);
}
