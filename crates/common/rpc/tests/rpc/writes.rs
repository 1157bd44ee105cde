//! Native protocol writes over real sockets.

use crate::common::{Setup, TIMEOUT, TestServer, start_native};
use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use prost::Message;
use proto::internal::{FramesHello, ReadBlock, WriteBytes, Written};
use rpc::wire::{self, Kind, PIECE_BYTES};
use rpc::{AuthType, BlockConnection, Checksums, Identity, Part, SEND_BYTES, WriteSink};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use testkit::proxy::{Fault, FaultProxy, Protocol, Rule, Side};
use tokio::time::Instant;
use tonic::{Code, Status};

/// A write to the first of these blocks is rejected. A write to the second fails at its third part.
const REFUSED: u64 = 100;
const FAILING: u64 = 101;

/// The outcomes of the writes to a server.
#[derive(Default)]
struct WriteLog {
    committed: Vec<(u64, Vec<u8>)>,
    /// Writes that are neither committed nor aborted.
    open: usize,
    aborted: usize,
    /// The number of parts that arrived with checksums. `parts` counts all parts.
    parts_with_checksums: usize,
    parts: usize,
}

struct TestSink {
    block: u64,
    data: Vec<u8>,
    log: Arc<Mutex<WriteLog>>,
}

#[tonic::async_trait]
impl WriteSink for TestSink {
    async fn append(&mut self, data: Bytes, checksums: Checksums) -> Result<(), Status> {
        let mut log = self.log.lock();
        log.parts += 1;
        if !checksums.is_empty() {
            log.parts_with_checksums += 1;
            assert_eq!(checksums, Checksums::of(&data), "the checksums match the data");
        }
        if self.block == FAILING && self.data.len() > SEND_BYTES {
            return Err(Status::resource_exhausted("no room for more"));
        }
        self.data.extend_from_slice(&data);
        Ok(())
    }

    fn keep(&mut self) -> Result<(), Status> {
        if self.data.len().is_multiple_of(4) { Ok(()) } else { Err(Status::invalid_argument("no block begins here")) }
    }

    async fn flush(&mut self) -> Result<u64, Status> {
        Ok(u64::try_from(self.data.len()).expect("the value is small"))
    }

    async fn commit(self: Box<Self>) -> Result<u64, Status> {
        let mut log = self.log.lock();
        log.open -= 1;
        let bytes = u64::try_from(self.data.len()).expect("the value is small");
        log.committed.push((self.block, self.data));
        Ok(bytes)
    }

    async fn abort(self: Box<Self>) {
        let mut log = self.log.lock();
        (log.open, log.aborted) = (log.open - 1, log.aborted + 1);
    }
}

fn server() -> (TestServer, Arc<Mutex<WriteLog>>) {
    let log = Arc::new(Mutex::new(WriteLog::default()));
    let shared_log = log.clone();
    let started = start_native(Setup::default(), |service| {
        let service = service.with_reads(|_, _, _| {
            let part = Part { data: Bytes::from_static(b"read").into(), crcs: Vec::new(), is_last: true, is_hit: true };
            stream::once(async { Ok(part) }).boxed()
        });
        service.with_writes(move |request, caller| {
            assert_eq!(caller.user, "ann");
            let log = shared_log.clone();
            async move {
                if request.block == REFUSED {
                    return Err(Status::permission_denied("not for you"));
                }
                log.lock().open += 1;
                Ok(Box::new(TestSink { block: request.block, data: Vec::new(), log }) as Box<dyn WriteSink>)
            }
            .boxed()
        })
    });
    (started, log)
}

fn ann() -> Identity {
    Identity { user: "ann".to_owned(), auth: AuthType::Simple, acting_as: None }
}

async fn open(address: &str) -> BlockConnection {
    let opened = BlockConnection::open(address, &ann(), Instant::now() + TIMEOUT).await;
    opened.expect("connects").expect("the server supports block connections")
}

fn content(length: usize) -> Vec<u8> {
    (0..length).map(|n| u8::try_from(n / 3 % 251).expect("the value is small")).collect()
}

fn write_request(block: u64) -> WriteBytes {
    WriteBytes { block, ..WriteBytes::default() }
}

async fn send(connection: &mut BlockConnection, data: &[u8]) -> Result<(), Status> {
    let crcs: Vec<u32> = data.chunks(PIECE_BYTES).map(crc32c::crc32c).collect();
    connection.send(data, &crcs).await
}

/// Writes all of `data` in maximum-size parts, and commits it.
async fn write(connection: &mut BlockConnection, block: u64, data: &[u8]) -> Result<u64, Status> {
    connection.write(&write_request(block));
    for part in data.chunks(SEND_BYTES) {
        send(connection, part).await?;
    }
    connection.commit().await
}

#[tokio::test]
async fn written_data_arrives_intact_and_the_connection_is_reusable() {
    let (server, log) = server();
    let mut connection = open(&server.address()).await;
    assert!(connection.supports_writes());
    for length in [0, 1, PIECE_BYTES, 3 * SEND_BYTES + 5] {
        let data = content(length);
        assert_eq!(
            write(&mut connection, 7, &data).await.expect("written"),
            u64::try_from(length).expect("the value is small")
        );
        assert!(connection.is_idle() && connection.is_quiet());
        assert!(log.lock().committed.pop() == Some((7, data)), "{length} bytes");
        connection.send_read(&ReadBlock::default()).await.expect("the request is sent");
        assert_eq!(connection.next().await.expect("read").as_deref(), Some(&b"read"[..]));
        assert_eq!(connection.next().await.expect("read"), None);
    }
    let log = log.lock();
    assert_eq!((log.parts_with_checksums, log.parts, log.open, log.aborted), (6, 6, 0, 0));
}

#[tokio::test]
async fn flush_reports_durable_bytes_and_only_commit_makes_them_visible() {
    let (server, log) = server();
    let mut connection = open(&server.address()).await;
    connection.write(&write_request(1));
    assert_eq!(connection.flush().await.expect("an empty flush succeeds"), 0);
    send(&mut connection, &content(100)).await.expect("sent");
    connection.send(&content(11), &[]).await.expect("sent without checksums of pieces");
    assert_eq!(connection.flush().await.expect("the flush succeeds"), 111);
    assert!(log.lock().committed.is_empty());
    assert_eq!(connection.commit().await.expect("the request succeeds"), 111);
    let log = log.lock();
    assert_eq!((log.committed.len(), log.parts_with_checksums, log.parts), (1, 1, 2));
}

#[tokio::test]
async fn rejection_is_reported_at_commit_or_during_the_write() {
    let (server, log) = server();
    let mut connection = open(&server.address()).await;
    let refused = write(&mut connection, REFUSED, &[]).await.expect_err("refused");
    assert_eq!((refused.code(), refused.message()), (Code::PermissionDenied, "not for you"));
    assert!(connection.is_idle(), "the whole write was sent");
    write(&mut connection, 1, b"another").await.expect("written");
    // Send more than the socket buffers hold, so that the error arrives during the write.
    connection.write(&write_request(FAILING));
    let part = content(SEND_BYTES);
    let full = loop {
        if let Err(full) = send(&mut connection, &part).await {
            break full;
        }
    };
    assert_eq!((full.code(), full.message()), (Code::ResourceExhausted, "no room for more"));
    assert!(!connection.is_idle(), "the server still waits for the rest");
    let log = log.lock();
    assert_eq!((log.committed.len(), log.open, log.aborted), (1, 0, 1));
}

#[tokio::test]
async fn client_disconnect_aborts_the_write() {
    let (server, log) = server();
    let mut connection = open(&server.address()).await;
    connection.write(&write_request(1));
    send(&mut connection, &content(SEND_BYTES)).await.expect("sent");
    assert_eq!(
        connection.flush().await.expect("the request succeeds"),
        u64::try_from(SEND_BYTES).expect("the value is small")
    );
    drop(connection);
    testkit::eventually_async(TIMEOUT, || async { log.lock().aborted == 1 }).await;
    assert!(log.lock().committed.is_empty());
}

#[tokio::test]
async fn corruption_at_any_position_is_rejected() {
    let (server, log) = server();
    let upstream = server.running.local_addr();
    let data = content(2 * SEND_BYTES);
    let proxy = FaultProxy::start(upstream, Protocol::Tcp).expect("bind a free port");
    let mut connection = open(&proxy.addr().to_string()).await;
    let before = proxy.reset_stats().up_bytes;
    write(&mut connection, 1, &data).await.expect("an uncorrupted write succeeds");
    let total_bytes = proxy.stats().up_bytes;
    assert_eq!(log.lock().committed.len(), 1);
    // Corrupt headers, checksums, data at the start, middle and end, and the commit frame. Length fields are skipped,
    // because the server would wait for more bytes.
    for offset in [4, 8, 12, 40, 90, 100, 1000, total_bytes / 2, total_bytes - 17, total_bytes - 12, total_bytes - 1] {
        let proxy = FaultProxy::start(upstream, Protocol::Tcp).expect("bind a free port");
        let rule = proxy.inject(Rule::always(Fault::Flip { side: Side::Request, at: before + offset }));
        let mut connection = open(&proxy.addr().to_string()).await;
        let refused = write(&mut connection, 1, &data).await.expect_err("a byte was corrupted");
        assert!(matches!(refused.code(), Code::DataLoss | Code::Unavailable), "{offset}: {refused}");
        assert_eq!(proxy.hits(rule), 1);
        assert_eq!(log.lock().committed.len(), 1, "at {offset}");
    }
    testkit::eventually_async(TIMEOUT, || async { log.lock().open == 0 }).await;
}

#[tokio::test]
async fn drain_completes_a_write() {
    let (server, log) = server();
    let (mut writing, mut idle) = (open(&server.address()).await, open(&server.address()).await);
    writing.write(&write_request(1));
    send(&mut writing, &content(10)).await.expect("sent");
    assert_eq!(writing.flush().await.expect("the request succeeds"), 10);
    let stop = tokio::spawn(server.running.stop(TIMEOUT));
    testkit::eventually_async(TIMEOUT, || async { !idle.is_quiet() }).await;
    let error = write(&mut idle, 2, b"late").await.expect_err("the server closed the idle connection");
    assert_eq!(error.code(), Code::Unavailable, "{error}");
    send(&mut writing, &content(10)).await.expect("sent");
    assert_eq!(writing.commit().await.expect("the commit succeeds"), 20);
    drop((writing, idle));
    assert_eq!(stop.await.expect("no panic"), 0, "no connection was aborted");
    assert_eq!(log.lock().committed.len(), 1);
}

#[tokio::test]
async fn server_without_writes_reports_no_support() {
    let reads_only = start_native(Setup::default(), |service| service.with_reads(|_, _, _| stream::empty().boxed()));
    assert!(!open(&reads_only.address()).await.supports_writes());
}

/// Encodes frames as a client sends them after its hello.
fn encode_frames(frames: &[(Kind, &[u8])]) -> Vec<u8> {
    let mut out = BytesMut::new();
    for (kind, body) in frames {
        wire::put(&mut out, *kind, 0, 1, body);
    }
    out.to_vec()
}

#[test]
fn fuzz_writes() {
    let (server, log) = server();
    let address = server.running.local_addr();
    let hello = FramesHello {
        oldest: 1,
        newest: 1,
        release: "fuzz".into(),
        plain: Some(Bytes::from_static(b"\0ann\0x")),
        reads: true,
    };
    let mut opening = BytesMut::from(&b"GOOSEFS FRAMES\r\n"[..]);
    wire::put(&mut opening, Kind::Hello, 0, 0, &hello.encode_to_vec());
    let write = write_request(1).encode_to_vec();
    let samples = [
        encode_frames(&[
            (Kind::Write, &write),
            (Kind::Data, b"some"),
            (Kind::Flush, b""),
            (Kind::Keep, b""),
            (Kind::Data, b"more"),
            (Kind::Commit, b""),
        ]),
        encode_frames(&[
            (Kind::Write, &write),
            (Kind::Commit, b""),
            (Kind::Write, &write),
            (Kind::Data, b"some"),
            (Kind::Commit, b""),
        ]),
        encode_frames(&[
            (Kind::Write, &write_request(REFUSED).encode_to_vec()),
            (Kind::Data, b"some"),
            (Kind::Commit, b""),
        ]),
        encode_frames(&[(Kind::Write, &write), (Kind::Data, b"some")]),
    ];
    let valid_contents: Vec<Vec<u8>> = vec![b"somemore".to_vec(), b"some".to_vec(), b"more".to_vec(), Vec::new()];
    testkit::fuzz::fuzz("write_frames", &samples, |bytes| {
        let mut stream = TcpStream::connect(address).expect("the server is listening");
        // The server may close the connection before it has read everything.
        let _ = stream.write_all(&opening).and_then(|()| stream.write_all(bytes));
        let _ = stream.shutdown(Shutdown::Write);
        let mut received = Vec::new();
        let _ = stream.read_to_end(&mut received);
        let mut received = BytesMut::from(&received[..]);
        while let Ok(Some(frame)) = wire::take(&mut received, 1 << 20) {
            match frame.kind {
                Kind::Answer => assert!(Written::decode(frame.body).is_ok()),
                Kind::Welcome | Kind::Fault | Kind::Leave | Kind::Data => {}
                other => panic!("the server sent an unexpected {other:?}"),
            }
        }
        let mut log = log.lock();
        // Any frame with a valid checksum is one of the sample frames, although the fuzzer may have removed others
        // around it.
        for (_, data) in log.committed.drain(..) {
            assert!(
                valid_contents.contains(&data) || data.chunks(4).all(|part| part == b"some" || part == b"more"),
                "{data:?}"
            );
        }
    });
    testkit::eventually(TIMEOUT, || log.lock().open == 0);
}
