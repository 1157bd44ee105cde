//! Proxy users that assert the groups of the users that they act as.

use crate::files::world::{Mount, TIMEOUT, World, assert_fails, commit, with_write_type};
use crate::support::path;
use client::files::{Begin, Change, Entry, FileError, Reason};
use client::{ClientConfig, FileSystem, MakeDirectory};
use proto::admin::LookupRequest;
use proto::grpc::block::ReadRequest;
use proto::grpc::block::block_worker_client::BlockWorkerClient;
use rpc::{AuthType, BlockConnection, Connection, Identity, LeaseClient, Login};
use std::time::Duration;
use tokio::time::Instant;
use types::{Mode, WriteType};

pub(super) fn names(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

pub(super) fn in_groups(mount: &Mount, user: &str, groups: &str) -> Mount {
    mount.with_client(mount.fs.as_user_in_groups(user, &names(groups)))
}

pub(super) fn login_as(world: &World, user: &str) -> Mount {
    world.s3.with_client(FileSystem::lazy(ClientConfig { user: user.to_owned(), ..world.cluster.client_config() }))
}

fn proxy_login(groups: &[String]) -> Login {
    Login::in_groups(Identity { user: "root".into(), auth: AuthType::Simple, acting_as: Some("4321".into()) }, groups)
}

/// Creates `team/file`, which only the group 34567 can reach.
pub(super) async fn team_file(mount: &Mount) -> Entry {
    mount.mkdir("team").await;
    let change = Change { mode: Some(Mode::new(0o2770)), group: Some("34567".into()), ..Change::default() };
    mount.files.change(&mount.at("team"), change).await.expect("changed");
    mount.write("team/file", "shared").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn masters_and_workers_check_exactly_the_asserted_groups() {
    let world = World::start().await;
    let file = team_file(&world.s3).await;
    let member = in_groups(&world.s3, "4321", "100 34567");
    assert_eq!(member.read("team/file").await, "shared");
    assert_eq!(member.write("team/setgid", "ours").await.status.group, "34567");
    let without_setgid = Change { mode: Some(Mode::new(0o770)), ..Change::default() };
    world.s3.files.change(&world.s3.at("team"), without_setgid).await.expect("changed");
    let written = member.write("team/new", "mine").await.status;
    assert_eq!((written.owner.as_str(), written.group.as_str()), ("4321", "100"));
    // A streamed listing uses gRPC.
    assert_eq!(member.fs.list_all(&member.at("team")).await.expect("listed").len(), 3);

    // The worker has cached the permission of a caller with the same name.
    let strangers = [in_groups(&world.s3, "4321", "100"), in_groups(&world.s3, "4321", ""), member.as_user("4321")];
    for other in strangers {
        let reader = other.fs.open_pinned(file.status.clone()).expect("opened");
        assert_fails(reader.read_at(0, file.status.length).await.map_err(FileError::from), Reason::Denied);
        assert_fails(other.files.entry(&other.at("team/file")).await, Reason::Denied);
        assert_fails(other.write_with("team/other", "", Begin::default()).await, Reason::Denied);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_transport_of_a_worker_applies_the_asserted_groups() {
    let world = World::start().await;
    let block = team_file(&world.s3).await.status.blocks[0].block.to_wire();
    let (worker, deadline) = (world.cluster.worker_addr().to_string(), Instant::now() + TIMEOUT);
    let mut many: Vec<String> = (0..1023).map(|number| format!("{number:060}")).collect();
    many.push("34567".into());
    for (groups, is_allowed) in [(names("34567"), true), (names("100"), false), (many, true)] {
        let login = proxy_login(&groups);
        let mut native = BlockConnection::open(&worker, &login, deadline).await.expect("connected").expect("native");
        let read = proto::internal::ReadBlock { block: block.cast_unsigned(), length: 6, ..Default::default() };
        native.send_read(&read).await.expect("sent");
        assert_eq!(native.next().await.is_ok(), is_allowed, "native");

        let mut local = LeaseClient::open(native.lease_address(), &login, deadline).await.expect("connected");
        let leased = local.acquire(vec![block.cast_unsigned()]).await.expect("answered");
        assert_eq!(leased[0].is_some(), is_allowed, "short circuit");

        let grpc = Connection::open(&worker, &login, deadline).await.expect("connected");
        let read = ReadRequest { block_id: Some(block), offset: Some(0), length: Some(6), ..Default::default() };
        let requests = futures::StreamExt::chain(futures::stream::iter([read]), futures::stream::pending());
        let first =
            async { BlockWorkerClient::new(grpc.service()).read_block(requests).await?.into_inner().message().await };
        assert_eq!(first.await.is_ok(), is_allowed, "gRPC");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_proxy_user_may_assert_groups_and_never_the_supergroup() {
    let world = World::start_with(&[
        "goosefs.master.security.impersonation.gateway.users=ann",
        "goosefs.master.security.impersonation.portal.groups=34567",
    ])
    .await;
    let file = team_file(&world.s3).await;
    assert_eq!(in_groups(&login_as(&world, "gateway"), "ann", "34567").read("team/file").await, "shared");
    for (proxy, user) in [("ann", "ann"), ("gateway", "bob"), ("portal", "ann")] {
        let asserting = in_groups(&login_as(&world, proxy), user, "34567");
        assert_fails(asserting.files.entry(&world.s3.at("")).await, Reason::Denied);
    }

    let ann = in_groups(&world.s3, "ann", "supergroup 100");
    assert_fails(ann.files.entry(&ann.at("team/file")).await, Reason::Denied);
    let reader = ann.fs.open_pinned(file.status.clone()).expect("opened");
    assert_fails(reader.read_at(0, file.status.length).await.map_err(FileError::from), Reason::Denied);
    world.s3.chmod("", 0o777).await.expect("changed");
    assert_eq!(ann.mkdir("own").await.status.group, "100");

    let crowded = world.s3.fs.as_user_in_groups("ann", &vec!["g".to_owned(); 4097]).files();
    let error = crowded.make_directory(&ann.at("more"), MakeDirectory::default()).await.expect_err("too many");
    assert!(error.reason() == Reason::Denied && error.to_string().contains("the limit is 4096"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_its_owner_reaches_by_an_asserted_group_is_persisted_from_several_workers() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = testkit::cluster::Cluster::new(env!("CARGO_BIN_EXE_goosefs"), dir.path(), 1, 2).expect("ports");
    cluster.format().expect("formatted");
    cluster.start().expect("started");
    let masters = vec![("127.0.0.1".to_owned(), cluster.masters[0].rpc_addr().port())];
    let config = ClientConfig { masters, user: "root".into(), replicas: 1, block_bytes: 65_536, ..Default::default() };
    let (fs, team, file) = (FileSystem::lazy(config), path("/team"), path("/team/file"));
    fs.files().make_directory(&team, MakeDirectory::default()).await.expect("created");
    let change = Change { mode: Some(Mode::new(0o770)), group: Some("34567".into()), ..Change::default() };
    fs.files().change(&team, change).await.expect("changed");

    let (member, content) = (fs.as_user_in_groups("4321", &names("34567")), vec![7; 32 * 65_536]);
    let mut draft = member.files().begin(&file, with_write_type(WriteType::MustCache)).await.expect("begun");
    draft.write(&content).await.expect("written");
    let blocks = commit(draft).await.expect("committed").status.blocks;
    assert!(blocks.iter().any(|block| block.locations != blocks[0].locations), "both workers hold blocks");
    member.schedule_persist(&file, Duration::ZERO).await.expect("scheduled");
    let object = cluster.root_store().join("team/file");
    testkit::eventually(TIMEOUT, || std::fs::read(&object).is_ok_and(|stored| stored == content));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn asserted_groups_survive_a_master_restart() {
    let mut world = World::start().await;
    team_file(&world.s3).await;
    let (host, port) = &world.cluster.client_config().masters[0];
    let login = proxy_login(&names("34567"));
    let grpc = Connection::open(&format!("{host}:{port}"), &login, Instant::now() + TIMEOUT).await.expect("connected");
    let member = in_groups(&world.s3, "4321", "34567");
    member.entry("team/file").await;
    world.cluster.kill9_master();
    world.cluster.start_master();
    member.entry("team/file").await;
    // This connection does not repeat its handshake.
    let lookup = LookupRequest { path: "/s3/team/file".into(), ..Default::default() };
    let is_found = || async { grpc.call(lookup.clone(), 1 << 20).await.is_ok_and(|it| it.entry.is_some()) };
    testkit::eventually_async(TIMEOUT, is_found).await;
}
