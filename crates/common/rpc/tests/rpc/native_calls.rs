//! Native protocol calls over real sockets.

use crate::common::{Setup, TIMEOUT, start, start_native};
use bytes::{BufMut, BytesMut};
use prost::Message;
use proto::grpc::file::{
    DeletePRequest, GetFilePathPRequest, GetFilePathPResponse, GetStatusPRequest, RenamePRequest, RenamePResponse,
};
use proto::grpc::version::GetServiceVersionPRequest;
use proto::internal::FramesWelcome;
use proto::{Calls, Unary};
use rpc::{AuthType, Identity, Impersonation, Keepalive, MAX_CALLS, NativeConnection, NativeService};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::{Code, Response, Status};
use types::Reason;

fn ann() -> Identity {
    Identity { user: "ann".to_owned(), auth: AuthType::Simple, acting_as: None }
}

fn anonymous() -> Identity {
    Identity { auth: AuthType::NoSasl, ..ann() }
}

async fn open(address: &str, identity: &Identity) -> NativeConnection {
    NativeConnection::open(address, identity, Instant::now() + TIMEOUT)
        .await
        .expect("connects")
        .expect("the server supports the native protocol")
}

fn deadline() -> Instant {
    Instant::now() + TIMEOUT
}

fn status_of(path: &str) -> GetStatusPRequest {
    GetStatusPRequest { path: Some(path.to_owned()), ..GetStatusPRequest::default() }
}

async fn owner(native: &NativeConnection, path: &str) -> Result<String, tonic::Status> {
    let info = native.call(&status_of(path), deadline()).await?.file_info.expect("the response has file info");
    assert_eq!(info.path.as_deref(), Some(path));
    Ok(info.owner.unwrap_or_default())
}

/// A rename handler that blocks until it gets a permit. Counts the calls that are waiting and those that have started.
#[derive(Clone)]
struct BlockedRenames {
    permits: Arc<Semaphore>,
    waiting: Arc<AtomicUsize>,
    started: Arc<AtomicUsize>,
}

impl BlockedRenames {
    fn new() -> BlockedRenames {
        BlockedRenames { permits: Arc::new(Semaphore::new(0)), waiting: Arc::default(), started: Arc::default() }
    }

    fn add(&self, service: NativeService) -> NativeService {
        struct WaitingGuard(Arc<AtomicUsize>);
        impl Drop for WaitingGuard {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::SeqCst);
            }
        }
        let renames = self.clone();
        service.with::<RenamePRequest, _>(move |_| {
            let renames = renames.clone();
            async move {
                renames.started.fetch_add(1, Ordering::SeqCst);
                renames.waiting.fetch_add(1, Ordering::SeqCst);
                let _guard = WaitingGuard(renames.waiting.clone());
                renames.permits.acquire().await.expect("the semaphore is open").forget();
                Ok(Response::new(RenamePResponse {}))
            }
        })
    }

    async fn wait_for_waiting(&self, count: usize) {
        testkit::eventually_async(TIMEOUT, || async {
            let actual = self.waiting.load(Ordering::SeqCst);
            if actual == count { Ok(()) } else { Err(format!("{actual} wait, not {count}")) }
        })
        .await;
    }
}

#[tokio::test]
async fn calls_succeed_with_the_claimed_identity() {
    let server = start_native(Setup::default(), |native| native);
    let native = open(&server.address(), &ann()).await;
    assert_eq!(owner(&native, "/a").await.expect("the call succeeds"), "ann");
    let version = native.call(&GetServiceVersionPRequest::default(), deadline()).await.expect("the call succeeds");
    assert_eq!(version.version, Some(2));
    let unknown = native.call(&DeletePRequest::default(), deadline()).await.expect_err("the method is not implemented");
    assert_eq!(unknown.code(), Code::Unimplemented);
    assert!(!native.has::<DeletePRequest>() && native.has::<GetStatusPRequest>());
}

#[tokio::test]
async fn a_fault_carries_its_reason_only_to_clients_that_support_it() {
    let server = start_native(Setup { auth: AuthType::NoSasl, ..Setup::default() }, |native| {
        native.with::<RenamePRequest, _>(|_| {
            std::future::ready(Err(rpc::with_reason(Status::failed_precondition("no"), Reason::StoreDenied)))
        })
    });
    let native = open(&server.address(), &anonymous()).await;
    let error = native.call(&RenamePRequest::default(), deadline()).await.expect_err("the handler refuses");
    assert_eq!(error.code(), Code::FailedPrecondition);
    assert_eq!(rpc::reason_of(&error), Reason::StoreDenied);

    let mut released = TcpStream::connect(server.address()).expect("connects");
    released.write_all(rpc::wire::PREFACE).expect("sent");
    released.write_all(&frame(1, 0, 0, &[8, 1, 16, 1])).expect("sent");
    let welcome = FramesWelcome::decode(&read_frame(&mut released).1[..]).expect("a welcome frame");
    assert_eq!(welcome.version, 1);
    let method = welcome.methods.iter().position(|method| method == RenamePRequest::PATH).expect("it is offered");
    released.write_all(&frame(3, method.try_into().expect("the count is small"), 1, &[])).expect("sent");
    let expected = frame(5, 9, 1, b"no");
    let mut received = vec![0; expected.len()];
    released.read_exact(&mut received).expect("a fault");
    assert_eq!(received, expected);
}

#[tokio::test]
async fn anonymous_caller_may_only_get_the_version() {
    let server = start_native(Setup::default(), |native| native);
    let native = open(&server.address(), &anonymous()).await;
    native.call(&GetServiceVersionPRequest::default(), deadline()).await.expect("the method needs no authentication");
    let error = owner(&native, "/").await.expect_err("the caller is not authenticated");
    assert_eq!(error.code(), Code::Unauthenticated);
    assert!(error.message().contains("authentication.type=SIMPLE"), "{}", error.message());
    let tolerant = start_native(Setup { auth: AuthType::NoSasl, ..Setup::default() }, |native| native);
    let native = open(&tolerant.address(), &anonymous()).await;
    assert_eq!(owner(&native, "/").await.expect("a NOSASL server needs no identity"), "nobody");
}

#[tokio::test]
async fn invalid_identity_is_rejected_with_the_servers_message() {
    let impersonation = Impersonation::none().for_users("ann", "bob");
    let server = start_native(Setup { impersonation, ..Setup::default() }, |native| native);
    // In PLAIN, the impersonated user precedes the first NUL. Send raw handshakes, as another client implementation
    // might.
    for (plain, expected) in
        [("bob\0ann\0x", None), ("eve\0ann\0x", Some("may not impersonate")), ("\0ann", Some("parts"))]
    {
        let mut stream = TcpStream::connect(server.address()).expect("connects");
        let mut hello = vec![8, 1, 16, 1, 34, u8::try_from(plain.len()).expect("the length is small")];
        hello.extend_from_slice(plain.as_bytes());
        stream.write_all(b"GOOSEFS FRAMES\r\n").expect("sent");
        stream.write_all(&frame(1, 0, 0, &hello)).expect("sent");
        let (kind, body) = read_frame(&mut stream);
        match expected {
            None => assert_eq!(kind, 2, "the server sends a welcome frame"),
            Some(expected_text) => {
                let message = String::from_utf8_lossy(&body);
                assert!(kind == 5 && message.contains(expected_text), "{kind}: {message}");
            }
        }
    }
}

#[tokio::test]
async fn unsupported_protocol_is_distinguished_from_an_unreachable_server() {
    let server = start(Setup::default());
    let none = NativeConnection::open(&server.address(), &ann(), Instant::now() + TIMEOUT)
        .await
        .expect("the server is reachable");
    assert!(none.is_none());
    let unused_address = TcpListener::bind("127.0.0.1:0")
        .expect("bind a free port")
        .local_addr()
        .expect("the listener has an address")
        .to_string();
    let unreachable = NativeConnection::open(&unused_address, &ann(), Instant::now() + TIMEOUT).await;
    assert!(unreachable.is_err_and(|error| error.kind() == types::ErrorKind::Unavailable));
    let bad = NativeConnection::open("no address", &ann(), Instant::now() + TIMEOUT).await;
    assert!(bad.is_err());
}

#[tokio::test]
async fn concurrent_calls_get_their_own_responses() {
    let server = start_native(Setup::default(), |native| native);
    let native = Arc::new(open(&server.address(), &ann()).await);
    let calls = (0..3 * MAX_CALLS).map(|n| {
        let native = native.clone();
        tokio::spawn(async move { owner(&native, &format!("/{n}")).await })
    });
    for call in calls.collect::<Vec<_>>() {
        assert_eq!(call.await.expect("no panic").expect("the call succeeds"), "ann");
    }
}

#[tokio::test]
async fn blocked_call_delays_no_other_and_concurrency_is_bounded() {
    let renames = BlockedRenames::new();
    let server = start_native(Setup::default(), |native| renames.add(native));
    let native = Arc::new(open(&server.address(), &ann()).await);
    let rename =
        |native: Arc<NativeConnection>| async move { native.call(&RenamePRequest::default(), deadline()).await };
    let first = tokio::spawn(rename(native.clone()));
    renames.wait_for_waiting(1).await;
    owner(&native, "/beside").await.expect("another call completes in the meantime");
    let more: Vec<_> = (0..MAX_CALLS + 50).map(|_| tokio::spawn(rename(native.clone()))).collect();
    renames.wait_for_waiting(MAX_CALLS).await;
    renames.permits.add_permits(MAX_CALLS + 51);
    first.await.expect("no panic").expect("the call succeeds");
    for call in more {
        call.await.expect("no panic").expect("the call succeeds");
    }
    assert_eq!(renames.started.load(Ordering::SeqCst), MAX_CALLS + 51);
}

#[tokio::test]
async fn dropped_call_is_cancelled_at_the_server() {
    let renames = BlockedRenames::new();
    let server = start_native(Setup::default(), |native| renames.add(native));
    let native = open(&server.address(), &ann()).await;
    let request = RenamePRequest::default();
    {
        let mut call = std::pin::pin!(native.call(&request, deadline()));
        assert!(futures::poll!(call.as_mut()).is_pending());
        renames.wait_for_waiting(1).await;
    }
    renames.wait_for_waiting(0).await;
    owner(&native, "/after").await.expect("the connection is still usable");
    drop(native);
    let native = open(&server.address(), &ann()).await;
    let call = tokio::spawn(async move { native.call(&RenamePRequest::default(), deadline()).await });
    renames.wait_for_waiting(1).await;
    call.abort();
    renames.wait_for_waiting(0).await;
}

#[tokio::test]
async fn timed_out_call_is_cancelled_at_both_ends() {
    let renames = BlockedRenames::new();
    let server = start_native(Setup::default(), |native| renames.add(native));
    let native = open(&server.address(), &ann()).await;
    let error = native.call(&RenamePRequest::default(), Instant::now()).await.expect_err("the call times out");
    assert_eq!(error.code(), Code::DeadlineExceeded, "{error}");
    renames.wait_for_waiting(0).await;
    owner(&native, "/after").await.expect("the connection is still usable");
}

#[tokio::test]
async fn drain_completes_calls_and_rejects_new_ones() {
    let renames = BlockedRenames::new();
    let server = start_native(Setup::default(), |native| renames.add(native));
    let native = Arc::new(open(&server.address(), &ann()).await);
    let call = tokio::spawn({
        let native = native.clone();
        async move { native.call(&RenamePRequest::default(), deadline()).await }
    });
    renames.wait_for_waiting(1).await;
    let stop = tokio::spawn(server.running.stop(TIMEOUT));
    testkit::eventually_async(TIMEOUT, || async {
        if native.is_closed() { Ok(()) } else { Err("the connection is still open") }
    })
    .await;
    let error = owner(&native, "/").await.expect_err("the server is stopping");
    assert_eq!(error.code(), Code::Unavailable);
    assert!(!stop.is_finished(), "a call is in progress");
    renames.permits.add_permits(1);
    call.await.expect("no panic").expect("the call completes during the drain");
    assert_eq!(stop.await.expect("no panic"), 0);
}

#[tokio::test]
async fn server_stop_fails_all_pending_calls() {
    let renames = BlockedRenames::new();
    let server = start_native(Setup::default(), |native| renames.add(native));
    let native = Arc::new(open(&server.address(), &ann()).await);
    let calls: Vec<_> = (0..3)
        .map(|_| {
            let native = native.clone();
            tokio::spawn(async move { native.call(&RenamePRequest::default(), deadline()).await })
        })
        .collect();
    renames.wait_for_waiting(3).await;
    server.running.stop(Duration::ZERO).await;
    for call in calls {
        let error = call.await.expect("no panic").expect_err("the call is aborted");
        assert_eq!(error.code(), Code::Unavailable, "{error}");
    }
    assert!(native.is_closed());
}

#[tokio::test]
async fn hung_server_is_detected() {
    let (address, fake_server) = start_fake_server(|stream| {
        let mut kinds = Vec::new();
        while kinds.last() != Some(&7) {
            kinds.push(read_frame(stream).0);
        }
        kinds
    });
    let native = open(&address, &ann()).await;
    let error = owner(&native, "/").await.expect_err("the server does not respond");
    assert!(error.code() == Code::Unavailable && error.message().contains("is not responding"), "{error}");
    drop(native);
    assert_eq!(fake_server.join().expect("no panic"), [3, 7], "the call, then a ping");
}

#[tokio::test]
async fn dead_server_is_detected_on_an_idle_connection() {
    let (address, fake_server) = start_fake_server(|stream| read_frame(stream).0);
    let keepalive =
        Keepalive { ask_after: Duration::from_millis(20), silence: Duration::from_millis(100), always: true };
    let native =
        NativeConnection::open_anonymous(&address, keepalive, Instant::now() + TIMEOUT).await.expect("connects");
    let native = native.expect("the server supports the native protocol");
    let reason = native.closed().await;
    assert!(reason.code() == Code::Unavailable && reason.message().contains("is not responding"), "{reason}");
    drop(native);
    assert_eq!(fake_server.join().expect("no panic"), 7, "the client sends a ping");
}

#[tokio::test]
async fn delayed_client_reads_pending_data_before_timing_out() {
    let (ping_sender, ping_received) = tokio::sync::oneshot::channel();
    let (second_ping_sender, second_ping_received) = tokio::sync::oneshot::channel();
    let (pong_sender, pong_sent) = std::sync::mpsc::channel();
    let (address, fake_server) = start_fake_server(move |stream| {
        assert_eq!(read_frame(stream).0, 7, "the client sends a ping");
        ping_sender.send(()).expect("the receiver is alive");
        stream.write_all(&frame(8, 0, 0, &[])).expect("sent");
        pong_sender.send(()).expect("the receiver is alive");
        assert_eq!(read_frame(stream).0, 7, "the client sends another ping");
        second_ping_sender.send(()).expect("the receiver is alive");
    });
    let keepalive = Keepalive { ask_after: Duration::from_millis(20), silence: TIMEOUT, always: true };
    let native =
        NativeConnection::open_anonymous(&address, keepalive, Instant::now() + TIMEOUT).await.expect("connects");
    let native = native.expect("the server supports the native protocol");
    ping_received.await.expect("no panic");
    // Block this thread, so that the connection task cannot run until the ping timeout has passed.
    pong_sent.recv().expect("no panic");
    tokio::time::pause();
    tokio::time::advance(2 * TIMEOUT).await;
    tokio::time::resume();
    second_ping_received.await.expect("no panic");
    assert!(!native.is_closed());
    drop(native);
    tokio::task::spawn_blocking(|| fake_server.join().expect("no panic")).await.expect("no panic");
}

#[tokio::test]
async fn one_way_messages_to_a_stalled_server_are_bounded() {
    let (release_sender, release_receiver) = std::sync::mpsc::channel::<()>();
    let (address, fake_server) = start_fake_server(move |_| release_receiver.recv().is_err());
    let native = open(&address, &ann()).await;
    let message = status_of(&"a".repeat(1 << 20));
    let sent =
        (0..1000).take_while(|_| native.send_one_way(&message, 16 << 20).expect("the connection is open")).count();
    assert!((15..100).contains(&sent), "{sent} messages were sent: expected 16 MiB plus the socket buffers");
    assert!(
        !native.send_one_way(&status_of("/"), 16 << 10).expect("the connection is open"),
        "a lower limit rejects the message"
    );
    drop((native, release_sender));
    let was_released = tokio::task::spawn_blocking(|| fake_server.join().expect("no panic"));
    assert!(was_released.await.expect("no panic"), "the server ran until it was released");
}

#[tokio::test]
async fn one_way_messages_arrive_in_order_and_a_failure_closes_the_connection() {
    let received: Arc<Mutex<Vec<String>>> = Arc::default();
    let server = start_native(Setup::default(), |native| {
        let received = received.clone();
        native.with::<RenamePRequest, _>(move |request| {
            let path = request.into_inner().path.unwrap_or_default();
            std::future::ready(if path == "/unknown" {
                Err(Status::not_found("there is no /unknown"))
            } else {
                received.lock().expect("no panic").push(path);
                Ok(Response::new(RenamePResponse {}))
            })
        })
    });
    let rename_request = |path: &str| RenamePRequest { path: Some(path.to_owned()), ..RenamePRequest::default() };
    let native = open(&server.address(), &ann()).await;
    // Send short and long messages from a blocking thread.
    let paths: Vec<String> = (0..100_usize).map(|n| format!("/{n}{}", "x".repeat(n % 3 * 40_000))).collect();
    let to_send = paths.clone();
    let native = tokio::task::spawn_blocking(move || {
        for path in &to_send {
            assert!(native.send_one_way(&rename_request(path), 16 << 20).expect("the connection is open"));
        }
        native
    });
    let native = native.await.expect("no panic");
    testkit::eventually_async(TIMEOUT, || async { received.lock().expect("no panic").len() == paths.len() }).await;
    assert_eq!(*received.lock().expect("no panic"), paths);
    owner(&native, "/beside").await.expect("calls work alongside one-way messages");
    assert!(native.send_one_way(&rename_request("/unknown"), 1 << 20).expect("the connection is open"));
    let reason = native.closed().await;
    assert_eq!((reason.code(), reason.message()), (Code::NotFound, "there is no /unknown"));
    assert_eq!(
        native.send_one_way(&rename_request("/late"), 1 << 20).expect_err("the connection is closed").code(),
        Code::NotFound
    );
}

#[tokio::test]
async fn invalid_frame_closes_only_its_connection_with_a_reason() {
    let server = start_native(Setup::default(), |native| native);
    let native = open(&server.address(), &ann()).await;
    let connect = |address: &str| {
        let mut stream = TcpStream::connect(address).expect("connects");
        stream.write_all(b"GOOSEFS FRAMES\r\n").expect("sent");
        stream.write_all(&frame(1, 0, 0, &[8, 1, 16, 1])).expect("sent");
        assert_eq!(read_frame(&mut stream).0, 2);
        stream
    };
    let mut flipped = frame(3, 0, 1, b"x");
    *flipped.last_mut().expect("not empty") ^= 1;
    let mut long = frame(3, 0, 1, b"");
    long[..4].copy_from_slice(&u32::MAX.to_le_bytes());
    for (bytes, expected_text) in [
        (flipped, "checksum"),
        (long, "the limit is"),
        (frame(77, 0, 0, b""), "kind 77"),
        (frame(2, 0, 0, b""), "unexpected frame"),
        (frame(3, 0, 0, b""), "unexpected frame"),
    ] {
        let mut stream = connect(&server.address());
        stream.write_all(&bytes).expect("sent");
        let (kind, message) = read_frame(&mut stream);
        let message = String::from_utf8_lossy(&message).into_owned();
        assert!(kind == 9 && message.contains(expected_text), "{kind}: {message}");
        assert_eq!(stream.read(&mut [0; 1]).expect("the stream ends cleanly"), 0);
    }
    // An unknown method and an undecodable request get an error response.
    let mut stream = connect(&server.address());
    for (method, body, expected_text) in [(999, &b""[..], "was not offered"), (0, &b"\xff"[..], "cannot decode")] {
        stream.write_all(&frame(3, method, 5, body)).expect("sent");
        let (kind, message) = read_frame(&mut stream);
        let message = String::from_utf8_lossy(&message).into_owned();
        assert!(kind == 5 && message.contains(expected_text), "{kind}: {message}");
    }
    owner(&native, "/still").await.expect("other connections are unaffected");
}

#[tokio::test]
async fn server_stops_reading_from_a_client_that_does_not_read() {
    let server = start_native(Setup::default(), |native| native);
    let address: SocketAddr = server.running.local_addr();
    let mut stream = TcpStream::connect(address).expect("connects");
    stream.write_all(b"GOOSEFS FRAMES\r\n").expect("sent");
    stream.write_all(&frame(1, 0, 0, &[8, 1, 16, 1, 34, 6, 0, b'a', b'n', b'n', 0, b'x'])).expect("sent");
    assert_eq!(read_frame(&mut stream).0, 2);
    // A write that blocks for this long shows that the server has stopped reading.
    stream.set_write_timeout(Some(Duration::from_secs(1))).expect("set the socket option");
    // Each response is as long as its request.
    let path = "a".repeat(1 << 20);
    let call = frame(3, 1, 7, &status_of(&path).encode_to_vec());
    let mut sent = 0;
    while stream.write_all(&call).is_ok() {
        sent += call.len();
        assert!(sent < 256 << 20, "the server applies no backpressure");
    }
    let native = open(&server.address(), &ann()).await;
    owner(&native, "/other").await.expect("other connections are unaffected");
}

#[tokio::test]
async fn pipelined_calls_all_complete_without_further_input() {
    const CALLS: u32 = 10;
    let long = "a".repeat(400 << 10);
    let server = start_native(Setup::default(), |native| {
        native.with::<GetFilePathPRequest, _>(move |_| {
            let path = Some(long.clone());
            async move { Ok(Response::new(GetFilePathPResponse { path })) }
        })
    });
    let mut stream = TcpStream::connect(server.running.local_addr()).expect("connects");
    stream.set_read_timeout(Some(TIMEOUT)).expect("set the socket option");
    stream.write_all(b"GOOSEFS FRAMES\r\n").expect("sent");
    stream.write_all(&frame(1, 0, 0, &[8, 1, 16, 1, 34, 6, 0, b'a', b'n', b'n', 0, b'x'])).expect("sent");
    let (_, welcome) = read_frame(&mut stream);
    let methods = FramesWelcome::decode(&welcome[..]).expect("the server sends a welcome frame").methods;
    let method =
        methods.iter().position(|method| method == GetFilePathPRequest::PATH).expect("the server offers the method");
    let method = u16::try_from(method).expect("the count is small");
    // The socket buffers grow with use, so repeat the test at several sizes.
    for round in 0..30 {
        let calls: Vec<u8> = (1..=CALLS).flat_map(|call| frame(3, method, round * CALLS + call, &[])).collect();
        stream.write_all(&calls).expect("sent");
        for _ in 0..CALLS {
            assert_eq!(read_frame(&mut stream).0, 4);
        }
    }
}

/// Starts a server that accepts one client, completes the handshake, runs `script`, and waits for the client to
/// disconnect. The thread returns the result of `script`.
fn start_fake_server<T: Send + 'static>(
    script: impl FnOnce(&mut TcpStream) -> T + Send + 'static,
) -> (String, std::thread::JoinHandle<T>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind a free port");
    let address = listener.local_addr().expect("the listener has an address").to_string();
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("accept the client");
        stream.read_exact(&mut [0; 16]).expect("the preface");
        read_frame(&mut stream);
        let method = b"/com.qcloud.cos.goosefs.grpc.file.FileSystemMasterClientService/GetStatus";
        let mut welcome = vec![8, 1, 26, u8::try_from(method.len()).expect("the length is small")];
        welcome.extend_from_slice(method);
        stream.write_all(&frame(2, 0, 0, &welcome)).expect("sent");
        let result = script(&mut stream);
        stream.read_to_end(&mut Vec::new()).ok();
        result
    });
    (address, server)
}

/// Encodes a frame as specified in `design/protocols.md`.
fn frame(kind: u8, number: u16, call: u32, body: &[u8]) -> Vec<u8> {
    let mut out = BytesMut::new();
    out.put_u32_le(u32::try_from(body.len()).expect("the length is small"));
    out.put_u8(kind);
    out.put_u8(0);
    out.put_u16_le(number);
    out.put_u32_le(call);
    let crc = crc32c::crc32c_append(crc32c::crc32c(&out), body);
    out.put_u32_le(crc);
    out.extend_from_slice(body);
    out.to_vec()
}

/// Returns the kind and body of the next frame.
fn read_frame(stream: &mut TcpStream) -> (u8, Vec<u8>) {
    let mut header = [0; 16];
    stream.read_exact(&mut header).expect("read the header");
    let length = u32::from_le_bytes(header[..4].try_into().expect("four bytes"));
    let mut body = vec![0; usize::try_from(length).expect("the value fits")];
    stream.read_exact(&mut body).expect("read the body");
    (header[4], body)
}
