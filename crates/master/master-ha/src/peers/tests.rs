//! Message delivery and rejection between two members over a real port.

use super::*;
use bytes::Bytes;
use master_core::Event;
use proto::internal::{PeerMessage, PeerNote};
use rpc::{ServerConfig, SystemEntropy};
use sender::{Route, Traffic, connect_grpc};
use std::path::Path;
use std::time::Duration;
use testkit::eventually_async;

const TIMEOUT: Duration = Duration::from_secs(30);

fn identity(dir: &Path, key: &ClusterKey, own_id: u64, members: &[&str], disk: u128) -> Arc<Identity> {
    let members: Vec<String> = members.iter().map(|&member| member.to_owned()).collect();
    let members = Founders::new(&members).expect("a group");
    let journal_dir = dir.join(format!("member-{own_id}-{disk}-{}", members.iter().count()));
    std::fs::create_dir_all(&journal_dir).expect("a directory");
    let group = Group::create(&journal_dir, MemberId(own_id), members.clone(), disk).expect("written");
    let membership = Arc::new(members.membership());
    Arc::new(Identity::new(group, "x:1".to_owned(), membership, key, Arc::default(), || true))
}

fn serve(identity: Arc<Identity>) -> (Running, Arc<Inbox>) {
    serve_with_protocol(identity, false)
}

fn serve_with_protocol(identity: Arc<Identity>, is_native: bool) -> (Running, Arc<Inbox>) {
    let inbox: Arc<Inbox> = Arc::default();
    let service = Arc::new(PeerService::new(identity, inbox.clone(), Arc::new(SystemEntropy)));
    let server = Server::bind("127.0.0.1:0", ServerConfig { threads: 1, ..ServerConfig::default() }).expect("a port");
    let server = match is_native {
        true => server.with_native(peers_calls(&service, NativeService::without_identity())),
        false => server,
    };
    let routes =
        Routes::new().service(PeersServer::from_arc(service).max_decoding_message_size(MAX_PEER_MESSAGE_BYTES));
    (server.serve(move |_| routes.clone()).expect("the server starts"), inbox)
}

fn route(identity: Arc<Identity>, server: &Running) -> Route {
    let (to, address) = (MemberId(2), server.local_addr().to_string());
    Route { identity, inbox: Arc::default(), to, address, traffic: Traffic::Control }
}

async fn rejection(identity: Arc<Identity>, server: &Running) -> String {
    match connect_grpc(&route(identity, server)).await {
        Ok(_) => panic!("the connection was accepted"),
        Err(error) => error,
    }
}

#[tokio::test]
async fn messages_arrive_in_order_with_the_replicated_index() {
    let dir = tempfile::tempdir().expect("a directory");
    let key = ClusterKey::create(&dir.path().join("key")).expect("a key");
    // Test the native protocol, and the gRPC stream of earlier releases.
    for is_native in [true, false] {
        let dir = dir.path().join(is_native.to_string());
        let (server, inbox) = serve_with_protocol(identity(&dir, &key, 2, &["a:1", "b:1", "c:1"], 22), is_native);
        let one = identity(&dir, &key, 1, &["a:1", "b:1", "c:1"], 11);
        let peer_sender = PeerSender::start(route(one, &server), &tokio::runtime::Handle::current());
        let mut sent = 0_u64;
        let mut arrived: Vec<Event> = Vec::new();
        eventually_async(TIMEOUT, || {
            if sent < 10 && peer_sender.send(Bytes::from(sent.to_string()), LogIndex(sent)) {
                sent += 1;
            }
            arrived.extend(inbox.take());
            std::future::ready(arrived.len() == 10)
        })
        .await;
        for (number, event) in (0..).zip(arrived) {
            let Event::PeerMessage { from, message, everywhere: replicated_index } = event else { panic!("{event:?}") };
            assert_eq!(
                (from, message, replicated_index),
                (MemberId(1), Bytes::from(number.to_string()), LogIndex(number))
            );
        }
        assert!(
            !peer_sender.send(Bytes::from(vec![0; 33 << 20]), LogIndex(0)),
            "the message exceeds the sender's queue limit"
        );
    }
}

#[tokio::test]
async fn unauthenticated_message_is_rejected_and_closes_the_connection() {
    let dir = tempfile::tempdir().expect("a directory");
    let key = ClusterKey::create(&dir.path().join("key")).expect("a key");
    let (server, inbox) = serve_with_protocol(identity(dir.path(), &key, 2, &["a:1", "b:1", "c:1"], 22), true);
    let keepalive = rpc::Keepalive { ask_after: TIMEOUT, silence: TIMEOUT, always: false };
    let until = tokio::time::Instant::now() + TIMEOUT;
    let address = server.local_addr().to_string();
    let connection = rpc::NativeConnection::open_anonymous(&address, keepalive, until)
        .await
        .expect("the connection opens")
        .expect("the server supports the native protocol");
    let note = PeerNote { session: Bytes::from_static(b"made up"), message: Some(PeerMessage::default()) };
    assert!(connection.send_one_way(&note, 1 << 20).expect("the connection is open"));
    let error = connection.closed().await;
    assert!(error.message().contains("repeat the handshake"), "{error}");
    assert!(inbox.take().is_empty());
}

#[tokio::test]
async fn foreign_masters_are_rejected_with_a_reason() {
    let dir = tempfile::tempdir().expect("a directory");
    let list = ["a:1", "b:1", "c:1"];
    let key = ClusterKey::create(&dir.path().join("key")).expect("a key");
    let (server, inbox) = serve(identity(dir.path(), &key, 2, &list, 22));
    let other_key = ClusterKey::create(&dir.path().join("other")).expect("a key");
    let error = rejection(identity(dir.path(), &other_key, 1, &list, 11), &server).await;
    assert!(error.contains("formatted with another key"), "{error}");
    let error = rejection(identity(dir.path(), &key, 1, &["a:1", "b:1", "d:1"], 11), &server).await;
    assert!(error.contains("formatted for the group a:1,b:1,d:1, this one for a:1,b:1,c:1"), "{error}");
    let error = rejection(identity(dir.path(), &key, 2, &list, 22), &server).await;
    assert!(error.contains("two masters have the same address"), "{error}");
    connect_grpc(&route(identity(dir.path(), &key, 1, &list, 11), &server))
        .await
        .map(drop)
        .expect("a valid member is accepted");
    let error = rejection(identity(dir.path(), &key, 1, &list, 12), &server).await;
    assert!(error.contains("member-1 (a:1) has a different disk than before"), "{error}");
    // Claiming the cluster's id is not enough: the caller must prove that it holds the key.
    let impostor = Identity {
        cluster: key.group_id(),
        token: other_key.peer_token(),
        ..Arc::into_inner(identity(dir.path(), &other_key, 3, &list, 33)).expect("the identity is not shared")
    };
    let error = rejection(Arc::new(impostor), &server).await;
    assert!(error.contains("does not hold this cluster's key"), "{error}");
    assert!(inbox.take().is_empty());
}

#[test]
fn inbox_is_bounded() {
    let inbox = Inbox::default();
    let message =
        || Event::PeerMessage { from: MemberId(1), message: Bytes::from(vec![0; 1 << 20]), everywhere: LogIndex(0) };
    let accepted = (0..100).take_while(|_| inbox.enqueue(message()).is_some()).count();
    assert_eq!(accepted, 63, "64 MiB, less the overhead of each event");
    assert_eq!(inbox.take().len(), accepted);
    assert!(inbox.enqueue(message()).is_some(), "the inbox has capacity again");
}

#[tokio::test]
async fn removed_member_is_rejected_and_only_a_learner_id_admits_a_waiting_master() {
    let dir = tempfile::tempdir().expect("a directory");
    let list = ["a:1", "b:1", "c:1"];
    let key = ClusterKey::create(&dir.path().join("key")).expect("a key");
    let two = identity(dir.path(), &key, 2, &list, 22);
    let (server, _inbox) = serve(two.clone());
    let mut members = Membership::founding([2, 3].map(|id| (MemberId(id), format!("m{id}:1"))));
    *two.members.lock() = Arc::new(members.clone());
    let error = rejection(identity(dir.path(), &key, 1, &list, 11), &server).await;
    assert!(error.contains("member-1 was removed from the group"), "{error}");

    // A master with a blank disk waits to join. Only a leader that knows it as a learner can admit it.
    let journal_dir = dir.path().join("waiting");
    std::fs::create_dir_all(&journal_dir).expect("a directory");
    let waiting = Group::create_waiting(&journal_dir, 99).expect("written");
    let none = Arc::new(Membership::founding([]));
    let (waiting, _inbox) =
        serve(Arc::new(Identity::new(waiting, "d:1".to_owned(), none, &key, Arc::default(), || false)));
    let route_to =
        |member_id: u64, identity: Arc<Identity>| Route { to: MemberId(member_id), ..route(identity, &waiting) };
    let three = identity(dir.path(), &key, 3, &list, 33);
    let error = connect_grpc(&route_to(2, three.clone())).await.map(drop).expect_err("a voter's id is not assigned");
    assert!(error.contains("waiting for the leader"), "{error}");
    members.reduce_to(MemberId(3));
    let learner = journal::Membership::decode(&with_learner(&members, 4)).expect("a valid membership");
    *three.members.lock() = Arc::new(learner);
    connect_grpc(&route_to(4, three)).await.map(drop).expect("the master is admitted");
    let group = Group::open(&journal_dir).expect("readable").expect("the file exists");
    assert_eq!(
        (group.own_id, group.disk_id, group.founders.addresses()),
        (MemberId(4), 99, list.map(str::to_owned).to_vec())
    );
}

/// Returns the encoded membership of these members plus a learner.
fn with_learner(members: &Membership, id: u64) -> Vec<u8> {
    let mut bytes = members.encode().to_vec();
    bytes[1..9].copy_from_slice(&(id + 1).to_le_bytes());
    bytes.extend_from_slice(&id.to_le_bytes());
    bytes.push(0);
    bytes.extend_from_slice(&0_u64.to_le_bytes());
    bytes.extend_from_slice(&[3, 0, b'd', b':', b'1']);
    bytes
}
