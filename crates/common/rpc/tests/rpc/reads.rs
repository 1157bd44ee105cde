//! Native protocol block reads over real sockets.

use crate::common::{Setup, TIMEOUT, TestServer, start, start_native};
use bytes::Bytes;
use futures::future::FutureExt;
use futures::stream::{self, StreamExt};
use proto::internal::ReadBlock;
use rpc::{AuthType, BlockConnection, Content, Identity, LeaseSocket, Part, Parts, wire::PIECE_BYTES};
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Code, Status};

const BLOCK_BYTES: usize = 3 << 20;
/// The number of reads that are sent in one batch.
const BATCH_SIZE: usize = 50;
/// Reads of these three blocks are, respectively, rejected, failed after the first part, and never completed.
const REFUSED: u64 = 100;
const BROKEN: u64 = 101;
const SILENT: u64 = 102;
/// This block's checksums are wrong, unless the request asks the server to verify them.
const DAMAGED: u64 = 103;

fn content(block: u64) -> Vec<u8> {
    (0..BLOCK_BYTES)
        .map(|n| {
            u8::try_from((n / 7 + usize::try_from(block).expect("the value is small")) % 251)
                .expect("the value is small")
        })
        .collect()
}

fn read_request(block: u64, offset: usize, length: usize) -> ReadBlock {
    let number = |n: usize| u64::try_from(n).expect("the value is small");
    ReadBlock { block, offset: number(offset), length: number(length), ..ReadBlock::default() }
}

/// Returns the data in parts of 1 MiB. Piece-aligned parts carry checksums for the client to verify.
fn parts(request: &ReadBlock, waiting: Arc<AtomicUsize>) -> Parts {
    struct WaitingGuard(Arc<AtomicUsize>);
    impl Drop for WaitingGuard {
        fn drop(&mut self) {
            self.0.fetch_sub(1, Ordering::SeqCst);
        }
    }
    let number = |n: u64| usize::try_from(n).expect("the value is small");
    let data = Bytes::from(content(request.block));
    let begin = number(request.offset);
    let end = (begin + number(request.length)).min(data.len());
    let crc_error = u32::from(request.block == DAMAGED && !request.checked);
    let mut offset = begin;
    let parts: Vec<Result<Part, Status>> = std::iter::from_fn(|| {
        let next = (((offset >> 20) + 1) << 20).min(end);
        let part = (offset < end).then(|| {
            let data = data.slice(offset..next);
            let has_piece_checksums = offset % PIECE_BYTES == 0 && !request.checked;
            let crcs = if has_piece_checksums {
                data.chunks(PIECE_BYTES).map(|piece| crc32c::crc32c(piece) ^ crc_error).collect()
            } else {
                vec![]
            };
            Ok(Part { data: data.into(), crcs, is_last: next == end, is_hit: true })
        });
        offset = next;
        part
    })
    .collect();
    match request.block {
        REFUSED => stream::once(async { Err(Status::permission_denied("not for you")) }).boxed(),
        BROKEN => stream::iter(parts).take(1).chain(stream::once(async { Err(Status::not_found("it left")) })).boxed(),
        SILENT => {
            waiting.fetch_add(1, Ordering::SeqCst);
            let guard = WaitingGuard(waiting);
            let hold_guard = move |part| {
                let _guard = &guard;
                part
            };
            stream::iter(parts).take(1).chain(stream::pending()).map(hold_guard).boxed()
        }
        _ => stream::iter(parts).boxed(),
    }
}

fn server() -> (TestServer, Arc<AtomicUsize>) {
    let waiting = Arc::new(AtomicUsize::new(0));
    let counter = waiting.clone();
    let started = start_native(Setup::default(), |service| {
        service.with_reads(move |request, caller, _| {
            assert_eq!(caller.user, "ann");
            parts(&request, counter.clone())
        })
    });
    (started, waiting)
}

fn ann() -> Identity {
    Identity { user: "ann".to_owned(), auth: AuthType::Simple, acting_as: None }
}

async fn open(server: &TestServer) -> BlockConnection {
    let opened = BlockConnection::open(&server.address(), &ann(), Instant::now() + TIMEOUT).await;
    opened.expect("connects").expect("the server supports block reads")
}

async fn read(connection: &mut BlockConnection, request: &ReadBlock) -> Result<Vec<u8>, Status> {
    connection.send_read(request).await?;
    let mut received = Vec::new();
    while let Some(data) = connection.next().await? {
        assert!(!data.is_empty() && data.len() <= 1 << 20);
        received.extend_from_slice(&data);
    }
    Ok(received)
}

#[tokio::test]
async fn sequential_reads_return_their_bytes() {
    let (server, _) = server();
    let mut connection = open(&server).await;
    for (offset, length) in [
        (0, BLOCK_BYTES),
        (0, 1),
        (PIECE_BYTES, PIECE_BYTES),
        (5, 100),
        (BLOCK_BYTES - 3, 100),
        (BLOCK_BYTES, 9),
        (77, 2 << 20),
    ] {
        let received = read(&mut connection, &read_request(7, offset, length)).await.expect("read");
        assert!(received == content(7)[offset..(offset + length).min(BLOCK_BYTES)], "{length} bytes at {offset}");
        assert!(connection.is_idle());
        connection.shrink_buffer();
    }
}

#[tokio::test]
async fn batched_reads_all_start_before_the_first_response() {
    let (started, _) = watch::channel(0);
    let server = start_native(Setup::default(), |service| {
        service.with_reads(move |request, _, _| {
            started.send_modify(|started| *started += 1);
            let (mut started_receiver, response) = (started.subscribe(), parts(&request, Arc::default()));
            let after_all_started = async move {
                started_receiver.wait_for(|started| *started == BATCH_SIZE).await.expect("the sender is alive");
                response
            };
            after_all_started.flatten_stream().boxed()
        })
    });
    let mut connection = open(&server).await;
    let requests: Vec<ReadBlock> = (0..BATCH_SIZE).map(|n| read_request(7, n * 1000, 100 + n)).collect();
    connection.send_reads(&requests).await.expect("the request is sent");
    for n in 0..BATCH_SIZE {
        let data = connection.next().await.expect("read").expect("bytes");
        assert!(data == content(7)[n * 1000..n * 1001 + 100], "read {n}");
        assert!(connection.next().await.expect("read").is_none(), "each read has one part");
    }
    assert!(connection.is_idle());
}

#[tokio::test]
async fn rejected_and_failed_reads_leave_the_connection_idle() {
    let (server, _) = server();
    let mut connection = open(&server).await;
    let refused = read(&mut connection, &read_request(REFUSED, 0, 10)).await.expect_err("refused");
    assert_eq!((refused.code(), refused.message()), (Code::PermissionDenied, "not for you"));
    let broken =
        read(&mut connection, &read_request(BROKEN, 0, BLOCK_BYTES)).await.expect_err("the read fails partway");
    assert_eq!(broken.code(), Code::NotFound);
    assert!(rpc::is_server_response(&refused) && rpc::is_server_response(&broken), "both errors come from the server");
    assert!(connection.is_idle());
    assert!(read(&mut connection, &read_request(1, 0, 10)).await.expect("read") == content(1)[..10]);
}

#[tokio::test]
async fn data_with_a_wrong_checksum_is_not_returned() {
    let (server, _) = server();
    let mut connection = open(&server).await;
    let damaged = read(&mut connection, &read_request(DAMAGED, 0, BLOCK_BYTES)).await.expect_err("damaged");
    assert_eq!(damaged.code(), Code::DataLoss, "{damaged}");
    assert!(!connection.is_idle());
    let mut connection = open(&server).await;
    let checked = ReadBlock { checked: true, ..read_request(DAMAGED, 0, BLOCK_BYTES) };
    assert!(read(&mut connection, &checked).await.expect("the server verified the data") == content(DAMAGED));
}

#[tokio::test]
async fn client_disconnect_cancels_the_read() {
    let (server, waiting) = server();
    let mut connection = open(&server).await;
    connection.send_read(&read_request(SILENT, 0, BLOCK_BYTES)).await.expect("the request is sent");
    assert!(connection.next().await.expect("the first part arrives").is_some());
    assert_eq!(waiting.load(Ordering::SeqCst), 1);
    drop(connection);
    testkit::eventually_async(TIMEOUT, || async {
        if waiting.load(Ordering::SeqCst) == 0 { Ok(()) } else { Err("the read is still running") }
    })
    .await;
}

#[tokio::test]
async fn drain_completes_a_read_and_closes_idle_connections() {
    let (server, _) = server();
    let (mut reading, mut idle) = (open(&server).await, open(&server).await);
    reading.send_read(&read_request(7, 0, BLOCK_BYTES)).await.expect("the request is sent");
    let mut received = reading.next().await.expect("the first part arrives").expect("the read has data").to_vec();
    let stop = tokio::spawn(server.running.stop(TIMEOUT));
    let result = read(&mut idle, &read_request(7, 0, 10)).await;
    // The server may have responded before it noticed the shutdown.
    assert!(
        result.is_ok()
            || result.is_err_and(|error| error.code() == Code::Unavailable && !rpc::is_server_response(&error))
    );
    drop(idle);
    while let Some(data) = reading.next().await.expect("the remaining parts arrive") {
        received.extend_from_slice(&data);
    }
    assert!(received == content(7));
    assert_eq!(stop.await.expect("no panic"), 0, "no connection was aborted");
}

#[tokio::test]
async fn unsupported_or_unauthenticated_reads_are_rejected() {
    let without = start(Setup::default());
    assert!(
        BlockConnection::open(&without.address(), &ann(), Instant::now() + TIMEOUT)
            .await
            .expect("the server is reachable")
            .is_none()
    );
    let calls_only = start_native(Setup::default(), |service| service);
    assert!(
        BlockConnection::open(&calls_only.address(), &ann(), Instant::now() + TIMEOUT)
            .await
            .expect("the server is reachable")
            .is_none()
    );
    let strict = Setup { strict_channel: true, ..Setup::default() };
    let strict = start_native(strict, |service| service.with_reads(|request, _, _| parts(&request, Arc::default())));
    let anonymous = Identity { auth: AuthType::NoSasl, ..ann() };
    let opened = BlockConnection::open(&strict.address(), &anonymous, Instant::now() + TIMEOUT).await;
    let refused =
        read(&mut opened.expect("connects").expect("the server supports block reads"), &read_request(7, 0, 10)).await;
    assert_eq!(refused.expect_err("the caller is not authenticated").code(), Code::Unauthenticated);
}

#[tokio::test]
async fn next_is_cancel_safe() {
    let (server, _) = server();
    let mut connection = open(&server).await;
    connection.send_read(&read_request(9, 3, BLOCK_BYTES)).await.expect("the request is sent");
    let mut received = Vec::new();
    loop {
        match tokio::time::timeout(Duration::from_micros(50), connection.next()).await {
            Ok(Ok(Some(data))) => received.extend_from_slice(&data),
            Ok(Ok(None)) => break,
            Ok(Err(error)) => panic!("{error}"),
            Err(_) => {}
        }
    }
    assert!(received == content(9)[3..]);
}

#[tokio::test]
async fn each_batched_read_ends_separately() {
    let (server, _) = server();
    let mut connection = open(&server).await;
    let requests =
        [read_request(1, 5, 100), read_request(REFUSED, 0, 10), read_request(2, 0, BLOCK_BYTES), read_request(3, 0, 1)];
    for _ in 0..2 {
        connection.send_reads(&requests).await.expect("sent");
        let mut results = Vec::new();
        for _ in &requests {
            let mut received = Vec::new();
            let end = loop {
                match connection.next().await {
                    Ok(Some(data)) => received.extend_from_slice(&data),
                    Ok(None) => break Ok(received),
                    Err(refused) => break Err(refused.code()),
                }
            };
            results.push(end);
        }
        assert!(results[0].as_ref().is_ok_and(|data| *data == content(1)[5..105]));
        assert_eq!(results[1], Err(Code::PermissionDenied));
        assert!(results[2].as_ref().is_ok_and(|data| *data == content(2)));
        assert!(results[3].as_ref().is_ok_and(|data| *data == content(3)[..1]));
        assert!(connection.is_idle());
        assert_eq!(connection.next().await.expect("no read is pending"), None);
    }
}

#[tokio::test]
async fn zero_copy_reads_work_and_detect_a_truncated_file() {
    const PART_BYTES: usize = 1 << 20;
    let mut file = tempfile::tempfile().expect("create a temporary file");
    file.write_all(&content(7)).expect("write the file");
    let file = Arc::new(file);
    let source = file.clone();
    let part = move |socket: usize| {
        let crcs = content(7)[socket..socket + PART_BYTES].chunks(PIECE_BYTES).map(crc32c::crc32c).collect();
        let data = Content::File { file: source.clone(), offset: socket as u64, bytes: PART_BYTES };
        Ok(Part { data, crcs, is_last: socket + PART_BYTES == BLOCK_BYTES, is_hit: true })
    };
    let lease_socket = LeaseSocket::bind(None).expect("bind the socket");
    let server = start_native(Setup::default(), |service| {
        let service = service.with_reads(move |_, _, _| {
            let parts: Vec<_> = (0..BLOCK_BYTES).step_by(PART_BYTES).map(&part).collect();
            stream::iter(parts).boxed()
        });
        service.with_leases(lease_socket, |_, _| async { Vec::new() })
    });
    let tcp = open(&server).await;
    let socket = tcp.local_socket().expect("the server has a local socket");
    let local = BlockConnection::open_local(&socket, tcp.address(), &ann(), Instant::now() + TIMEOUT).await;
    let mut both = [tcp, local.expect("connects").expect("the server supports block reads")];
    for connection in &mut both {
        assert!(read(connection, &read_request(7, 0, BLOCK_BYTES)).await.expect("read") == content(7));
        assert_eq!(connection.address(), server.address());
    }
    file.set_len(BLOCK_BYTES as u64 - 10).expect("truncate the file");
    for connection in &mut both {
        let result = read(connection, &read_request(7, 0, BLOCK_BYTES)).await.expect_err("the file is truncated");
        assert_eq!(result.code(), Code::DataLoss, "{result}");
    }
}

/// This happens when workers on many hosts listen at the same path, on a shared file system or on each host's own.
#[tokio::test]
async fn local_socket_of_another_server_is_rejected() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let path = dir.path().join("socket");
    let start = || {
        let lease_socket = LeaseSocket::bind(Some(&path)).expect("the path is unused");
        start_native(Setup::default(), |service| {
            let service = service.with_reads(|_, _, _| stream::empty().boxed());
            service.with_leases(lease_socket, |_, _| async { Vec::new() })
        })
    };
    let first = start();
    let tcp = open(&first).await;
    let local = tcp.local_socket().expect("the server has a local socket");
    let open_local =
        async || BlockConnection::open_local(&local, tcp.address(), &ann(), Instant::now() + TIMEOUT).await;
    assert!(open_local().await.expect("connects").is_some());
    std::fs::remove_file(&path).expect("the socket file exists");
    let _second = start();
    assert!(open_local().await.expect("connects").is_none());
}
