//! File descriptor leases over a UNIX socket.

use crate::common::{Setup, TIMEOUT, TestServer, start_native};
use bytes::{Bytes, BytesMut};
use prost::Message;
use proto::internal::{BorrowBlocks, FramesHello, LentBlocks};
use rpc::wire::{self, Kind};
use rpc::{
    AuthType, BlockConnection, Checksums, FdLease, Identity, LeaseClient, LeaseRequest, LeaseSocket, LeasedFile,
    MAX_LEASES_PER_REQUEST,
};
use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use testkit::eventually_async;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::Instant;
use tonic::Code;

/// The server refuses to lease blocks with this id or a higher one.
const REFUSED: u64 = 1_000;
/// A block with several pieces.
const LARGE: u64 = 999;
/// A block of the same length. A client that accepts partly cached blocks gets its first and last piece.
const PARTIAL: u64 = 998;

/// Counts one active lease until it is dropped.
struct CountedLease(Arc<AtomicUsize>);

impl rpc::LeaseHolder for CountedLease {}

impl Drop for CountedLease {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Starts a server that leases files in `dir`, each of which contains its block id. Also returns the counter of active
/// leases.
fn server(dir: &Path, socket_path: Option<&Path>) -> (TestServer, Arc<AtomicUsize>) {
    let (dir, active_leases) = (dir.to_owned(), Arc::new(AtomicUsize::new(0)));
    let (socket, counter) = (LeaseSocket::bind(socket_path).expect("bind the socket"), active_leases.clone());
    let lease_block = move |block: u64, accepts_partial: bool| {
        let path = dir.join(block.to_string());
        let text = block.to_string().repeat(if block >= PARTIAL { 50_000 } else { 1 });
        File::create(&path).and_then(|mut file| file.write_all(text.as_bytes())).expect("write the block file");
        counter.fetch_add(1, Ordering::SeqCst);
        FdLease {
            file: File::open(&path).expect("the file exists").into(),
            sums: Checksums::of(text.as_bytes()),
            pieces: (block == PARTIAL && accepts_partial).then(|| vec![0b101]),
            hold: Box::new(CountedLease(counter.clone())),
        }
    };
    let lease_block = Arc::new(lease_block);
    let started = start_native(Setup::default(), |service| {
        let service = service.with_reads(|_, _, _| Box::pin(futures::stream::empty()));
        service.with_leases(socket, move |LeaseRequest { blocks, accepts_partial, .. }, caller| {
            assert_eq!(caller.user, "ann");
            let leases = blocks.into_iter().map(|block| (block < REFUSED).then(|| lease_block(block, accepts_partial)));
            std::future::ready(leases.collect())
        })
    });
    (started, active_leases)
}

fn ann() -> Identity {
    Identity { user: "ann".to_owned(), auth: AuthType::Simple, acting_as: None }
}

async fn lease_client(server: &TestServer) -> LeaseClient {
    let connection = BlockConnection::open(&server.address(), &ann(), Instant::now() + TIMEOUT).await;
    let address = connection.expect("connects").expect("the server supports block reads").lease_address().to_owned();
    LeaseClient::open(&address, &ann(), Instant::now() + TIMEOUT).await.expect("the socket is reachable")
}

fn read_text(leased: &LeasedFile) -> String {
    let mut text = String::new();
    (&leased.file).read_to_string(&mut text).expect("readable");
    assert_eq!(leased.sums, Checksums::of(text.as_bytes()));
    text
}

#[tokio::test]
async fn leases_last_until_they_are_released() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let (server, active_leases) = server(dir.path(), None);
    let mut client = lease_client(&server).await;
    let leased = client.acquire(vec![7, REFUSED, 8]).await.expect("the call succeeds");
    let [Some(seven), None, Some(eight)] = &leased[..] else { panic!("{leased:?}") };
    assert_eq!((read_text(seven), read_text(eight)), ("7".to_owned(), "8".to_owned()));
    assert!((&seven.file).write_all(b"x").is_err(), "the descriptor is read-only");
    assert_eq!(active_leases.load(Ordering::SeqCst), 2);
    assert!(client.release(&[seven.loan]));
    eventually_async(TIMEOUT, || async { active_leases.load(Ordering::SeqCst) == 1 }).await;
    let max_blocks = u64::try_from(MAX_LEASES_PER_REQUEST).expect("the value is small");
    let many = client.acquire((0..max_blocks).collect()).await.expect("a request at the limit succeeds");
    assert!(
        many.iter()
            .zip(0..)
            .all(|(leased, block)| read_text(leased.as_ref().expect("the block is leased")) == block.to_string())
    );
    let too_many =
        client.acquire(vec![1; MAX_LEASES_PER_REQUEST + 1]).await.expect_err("the request exceeds the limit");
    assert_eq!(too_many.code(), Code::InvalidArgument, "{too_many}");
    assert!(client.is_idle());
    drop(client);
    eventually_async(TIMEOUT, || async { active_leases.load(Ordering::SeqCst) == 0 }).await;
}

#[tokio::test]
async fn a_bitmap_is_sent_on_request_and_limits_the_readable_ranges() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let (server, _) = server(dir.path(), None);
    let mut client = lease_client(&server).await;
    let leased = client.acquire_partial(vec![PARTIAL, LARGE], Vec::new()).await.expect("the call succeeds");
    let [Some(partial), Some(whole)] = &leased[..] else { panic!("{leased:?}") };
    assert!(whole.is_whole() && whole.covers(&(0..u64::MAX)));
    assert!(!partial.is_whole());
    assert!(partial.covers(&(0..65_536)) && partial.covers(&(131_072..u64::MAX)));
    assert!(!partial.covers(&(0..65_537)) && !partial.covers(&(131_071..131_073)));
    assert!(client.acquire_partial(Vec::new(), Vec::new()).await.expect("an empty request gets a response").is_empty());
    let leased = client.acquire(vec![PARTIAL]).await.expect("the call succeeds");
    assert!(leased[0].as_ref().is_some_and(LeasedFile::is_whole), "the handler was not offered a bitmap");
}

#[tokio::test]
async fn legacy_client_receives_whole_piece_checksums() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let path = dir.path().join("socket");
    let (_server, _) = server(dir.path(), Some(&path));
    let hello =
        FramesHello { oldest: 1, newest: 1, plain: Some(Bytes::from_static(b"\0ann\0x")), ..FramesHello::default() };
    let mut output = BytesMut::from(wire::PREFACE);
    wire::put(&mut output, Kind::Hello, 0, 0, &hello.encode_to_vec());
    let request = BorrowBlocks { blocks: vec![LARGE], ..BorrowBlocks::default() };
    wire::put(&mut output, Kind::Borrow, 0, 1, &request.encode_to_vec());
    let mut stream = UnixStream::connect(&path).await.expect("the server is listening");
    stream.write_all(&output).await.expect("the request is sent");
    let mut input = BytesMut::new();
    let leased = loop {
        match wire::take(&mut input, 1 << 20).expect("the frames are valid") {
            Some(frame) if frame.kind == Kind::Lent => {
                break LentBlocks::decode(frame.body).expect("a response arrives");
            }
            Some(_) => {}
            None => assert!(
                stream.read_buf(&mut input).await.expect("the read succeeds") > 0,
                "the connection is still open"
            ),
        }
    };
    let text = LARGE.to_string().repeat(50_000);
    let pieces: Vec<u32> = text.as_bytes().chunks(wire::PIECE_BYTES).map(crc32c::crc32c).collect();
    assert_eq!(leased.blocks[0].crcs, pieces);
    assert_eq!(text.len(), 150_000, "three pieces");
}

#[tokio::test]
async fn stale_socket_is_replaced_and_removed_at_shutdown() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let path = dir.path().join("socket");
    drop(std::os::unix::net::UnixListener::bind(&path).expect("the path is unused"));
    let (server, _) = server(dir.path(), Some(&path));
    let taken = LeaseSocket::bind(Some(&path)).expect_err("the socket is in use");
    assert_eq!(taken.kind(), std::io::ErrorKind::AddrInUse);
    let leased = lease_client(&server).await.acquire(vec![5]).await.expect("the call succeeds");
    assert_eq!(read_text(leased[0].as_ref().expect("the block is leased")), "5");
    server.running.stop(TIMEOUT).await;
    assert!(!path.exists());
    let gone = LeaseClient::open(path.to_str().expect("the path is UTF-8"), &ann(), Instant::now() + TIMEOUT).await;
    assert!(gone.is_err());
}
