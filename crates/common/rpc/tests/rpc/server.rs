//! Unsupported protocols, server limits and shutdown.

use crate::common::{Setup, TIMEOUT, start, start_with};
use http::{Request, Response};
use rpc::{AuthType, Body, Connection, Error, GrpcResponse, Identity, Routes, Server, ServerConfig};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use types::ErrorKind;

/// Sends `bytes` and reads until the server closes.
fn exchange(address: SocketAddr, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).expect("connects");
    stream.set_read_timeout(Some(TIMEOUT)).expect("set the read timeout");
    stream.write_all(bytes).expect("sends");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("the server responds and closes");
    response
}

fn identity() -> Identity {
    Identity { user: "ann".to_owned(), auth: AuthType::Simple, acting_as: None }
}

#[tokio::test]
async fn foreign_protocols_get_a_description_of_the_port() {
    let server = start(Setup::default());
    let address = server.running.local_addr();
    for request in [
        "GET / HTTP/1.1\r\nHost: x\r\n\r\n",
        "POST /metrics HTTP/1.0\r\n\r\nbody",
        "PUT /big HTTP/1.1\r\nUpgrade: h2c\r\n\r\n",
        "PRI * HTTP/1.1\r\n\r\n",
    ] {
        let response = String::from_utf8(exchange(address, request.as_bytes())).expect("text");
        assert!(response.starts_with("HTTP/1.1 400 Bad Request\r\n"), "{response}");
        assert!(response.contains("port of GooseFS master RPC: it speaks gRPC over HTTP/2"), "{response}");
        assert!(response.ends_with("The web pages are on port 9201.\n"), "{response}");
    }
    let alert = exchange(address, &[0x16, 0x03, 0x01, 0x02, 0x00, 0x01, 0x00]);
    assert_eq!(alert, [0x15, 0x03, 0x01, 0x00, 0x02, 0x02, 0x46], "a TLS alert");
    let text = String::from_utf8(exchange(address, b"SSH-2.0-OpenSSH_9.2\r\n")).expect("text");
    assert!(text.contains("it speaks gRPC"), "{text}");
    exchange(address, &[0xff; 5000]);
    exchange(address, &b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".map(|byte| byte ^ 1));
    // A valid preface, followed by invalid HTTP/2.
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    bytes.extend_from_slice(&[0xff; 300]);
    exchange(address, &bytes);
    // An oversized frame: SETTINGS, then DATA of 16 MiB − 1 on stream 1.
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    bytes.extend_from_slice(&[0, 0, 0, 4, 0, 0, 0, 0, 0]);
    bytes.extend_from_slice(&[0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 1]);
    let response = exchange(address, &bytes);
    assert!(response.windows(5).any(|window| window == [7, 0, 0, 0, 0]), "a GOAWAY: {response:?}");
    // The server must still work.
    Connection::open(&server.address(), &identity(), Instant::now() + TIMEOUT).await.expect("connects");
    server.running.stop(Duration::ZERO).await;
}

#[tokio::test]
async fn silent_client_is_disconnected() {
    let mut setup = Setup::default();
    setup.config.opening_timeout = Duration::from_millis(50);
    let server = start(setup);
    assert!(exchange(server.running.local_addr(), b"").is_empty());
    assert!(exchange(server.running.local_addr(), b"PRI * HTTP/2").is_empty());
    testkit::eventually_async(TIMEOUT, || async { server.running.open_connections() == 0 }).await;
    server.running.stop(Duration::ZERO).await;
}

#[tokio::test]
async fn connection_over_the_limit_gets_an_error() {
    let mut setup = Setup::default();
    setup.config.max_connections = 2;
    let server = start(setup);
    let address = server.address();
    let client_identity = identity();
    let open = || Connection::open(&address, &client_identity, Instant::now() + TIMEOUT);
    let (first, _second) =
        (open().await.expect("the first connection opens"), open().await.expect("the second connection opens"));
    let response = exchange(server.running.local_addr(), b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    let text = String::from_utf8_lossy(&response);
    assert!(text.ends_with("this server has 2 connections already; close some, or raise the limit"), "{text}");
    assert!(open().await.is_err());
    drop(first);
    let third = testkit::eventually_async(TIMEOUT, open).await;
    drop(third);
    server.running.stop(Duration::ZERO).await;
}

#[test]
fn bind_errors_name_their_cause() {
    let taken = Server::bind("127.0.0.1:0", ServerConfig::default()).expect("bind a free port");
    for (address, kind, expected_text) in [
        (taken.local_addr().to_string(), ErrorKind::AlreadyExists, "the port is in use"),
        ("192.0.2.1:9200".to_owned(), ErrorKind::Invalid, "no interface of this host has the address"),
        ("9200".to_owned(), ErrorKind::Invalid, "write host:port"),
        ("host:port:9200".to_owned(), ErrorKind::Invalid, "write host:port"),
        ("127.0.0.1:99999".to_owned(), ErrorKind::Invalid, "write host:port"),
    ] {
        let error = Server::bind(&address, ServerConfig::default()).expect_err(expected_text);
        assert!(error.to_string().contains(expected_text), "{error}");
        assert_eq!(error.kind(), kind, "{error}");
    }
}

const SLOW: &str = "/test.Slow/Call";

/// Adds a method that notifies `started`, and responds once `release` is notified.
fn slow_method(started: Arc<Notify>, release: Arc<Notify>) -> impl Fn(Routes) -> Routes + Send + Sync + 'static {
    move |routes| {
        let (started, release) = (started.clone(), release.clone());
        routes.method(SLOW, move |_request: Request<rpc::Incoming>| {
            let (started, release) = (started.clone(), release.clone());
            async move {
                started.notify_one();
                release.notified().await;
                let mut response: GrpcResponse = Response::new(Body::empty());
                response.headers_mut().insert("grpc-status", 0.into());
                response.headers_mut().insert("content-type", http::HeaderValue::from_static("application/grpc"));
                response
            }
        })
    }
}

async fn call_slow<S>(service: S) -> Result<(), tonic::Status>
where
    S: tonic::client::GrpcService<tonic::body::Body>,
    S::Error: std::fmt::Display,
    S::ResponseBody: http_body::Body + Send + 'static,
    <S::ResponseBody as http_body::Body>::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let mut client = tonic::client::Grpc::new(service);
    client.ready().await.map_err(|error| tonic::Status::unavailable(error.to_string()))?;
    let codec: tonic_prost::ProstCodec<(), ()> = tonic_prost::ProstCodec::default();
    let response = client.server_streaming(tonic::Request::new(()), http::uri::PathAndQuery::from_static(SLOW), codec);
    response.await.map(|_| ())
}

#[tokio::test]
async fn drain_completes_calls_and_accepts_no_new_ones() {
    let (started, release) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let server =
        start_with(Setup { auth: AuthType::NoSasl, ..Setup::default() }, slow_method(started.clone(), release.clone()));
    let address = server.address();
    let connection = Connection::open(&address, &identity(), Instant::now() + TIMEOUT).await.expect("connects");
    let call = tokio::spawn(async move { call_slow(connection.service()).await });
    started.notified().await;
    let stop = tokio::spawn(server.running.stop(TIMEOUT));
    testkit::eventually_async(TIMEOUT, || async {
        match Connection::open(&address, &identity(), Instant::now() + TIMEOUT).await {
            Err(Error::Connect { .. } | Error::Handshake { .. } | Error::HandshakeEnded { .. }) => Ok(()),
            Err(error) => Err(error.to_string()),
            Ok(_) => Err("still connects".to_owned()),
        }
    })
    .await;
    assert!(!stop.is_finished(), "a call is in progress");
    release.notify_one();
    call.await.expect("no panic").expect("the call completes during the drain");
    assert_eq!(stop.await.expect("no panic"), 0);
}

#[tokio::test]
async fn drain_ends_at_its_deadline() {
    let (started, release) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let server =
        start_with(Setup { auth: AuthType::NoSasl, ..Setup::default() }, slow_method(started.clone(), release));
    let connection =
        Connection::open(&server.address(), &identity(), Instant::now() + TIMEOUT).await.expect("connects");
    let call = tokio::spawn(async move { call_slow(connection.service()).await });
    started.notified().await;
    assert_eq!(server.running.stop(Duration::from_millis(50)).await, 1, "one connection is aborted");
    assert!(call.await.expect("no panic").is_err());
}

#[tokio::test]
async fn dropped_server_frees_its_port() {
    let server = start(Setup::default());
    let address = server.address();
    drop(server);
    testkit::eventually_async(TIMEOUT, || async { Server::bind(&address, ServerConfig::default()).map(|_| ()) }).await;
}

#[tokio::test]
async fn long_error_message_and_long_headers_do_not_break_the_connection() {
    let server = start_with(Setup { auth: AuthType::NoSasl, ..Setup::default() }, |routes| {
        routes.method(SLOW, |_| async { rpc::status(ErrorKind::Invalid, "ü".repeat(100_000)).into_http() })
    });
    let connection =
        Connection::open(&server.address(), &identity(), Instant::now() + TIMEOUT).await.expect("connects");
    let error = call_slow(connection.service()).await.expect_err("refused");
    assert_eq!(error.code(), tonic::Code::InvalidArgument);
    assert!(error.message().contains("ü…ü"), "{}", error.message().len());
    let mut client = tonic::client::Grpc::new(connection.service());
    client.ready().await.expect("connected");
    let mut request = tonic::Request::new(());
    request.metadata_mut().insert("x-long", "x".repeat(40 << 10).parse().expect("a valid header value"));
    let codec: tonic_prost::ProstCodec<(), ()> = tonic_prost::ProstCodec::default();
    let path = http::uri::PathAndQuery::from_static(SLOW);
    // The HTTP/2 layer responds with 431, which a gRPC client sees at the end of the stream.
    let response = client.server_streaming(request, path, codec).await.expect("a response arrives");
    assert!(response.into_inner().message().await.is_err());
    assert_eq!(
        call_slow(connection.service()).await.expect_err("the connection still works").code(),
        tonic::Code::InvalidArgument
    );
    server.running.stop(Duration::ZERO).await;
}

#[tokio::test]
async fn connections_are_spread_over_the_threads() {
    let threads = Arc::new(parking_lot::Mutex::new(std::collections::BTreeMap::<String, usize>::new()));
    let seen = threads.clone();
    let server = start_with(Setup { auth: AuthType::NoSasl, ..Setup::default() }, move |routes| {
        let seen = seen.clone();
        routes.method(SLOW, move |_| {
            let name = std::thread::current().name().unwrap_or("").to_owned();
            *seen.lock().entry(name).or_default() += 1;
            async { tonic::Status::ok("").into_http() }
        })
    });
    let mut connections = Vec::new();
    for _ in 0..6 {
        let connection = Connection::open(&server.address(), &identity(), Instant::now() + TIMEOUT).await;
        connections.push(connection.expect("connects"));
    }
    for connection in &connections {
        call_slow(connection.service()).await.expect("the call succeeds");
    }
    let counts: Vec<(String, usize)> = threads.lock().clone().into_iter().collect();
    assert_eq!(counts, [("rpc-0".to_owned(), 3), ("rpc-1".to_owned(), 3)]);
    drop(connections);
    server.running.stop(TIMEOUT).await;
}

/// Returns the number of this process's threads with this name.
fn count_threads(name: &str) -> usize {
    let all =
        std::fs::read_dir("/proc/self/task").expect("Linux").map(|task| task.expect("readable").path().join("comm"));
    all.filter(|comm| std::fs::read_to_string(comm).is_ok_and(|comm| comm.trim() == name)).count()
}

#[tokio::test]
async fn dedicated_threads_are_granted_up_to_the_limit() {
    let (started, release) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let mut setup = Setup { auth: AuthType::NoSasl, ..Setup::default() };
    setup.config.apart = 1;
    let server = start_with(setup, slow_method(started.clone(), release.clone()));
    let endpoint =
        tonic::transport::Endpoint::from_shared(format!("http://{}", server.address())).expect("the address is valid");
    let call = async || tokio::spawn(call_slow(rpc::connect_dedicated(&endpoint).await.expect("connects")));
    let first = call().await;
    started.notified().await;
    assert_eq!(count_threads("rpc-apart"), 1);
    release.notify_one();
    first.await.expect("no panic").expect("the call succeeds");
    testkit::eventually_async(TIMEOUT, || async { count_threads("rpc-apart") == 0 }).await;

    let first = call().await;
    started.notified().await;
    let second = call().await;
    started.notified().await;
    assert_eq!(count_threads("rpc-apart"), 1, "the second connection shares an ordinary thread");
    // The count also includes clients that reconnected before the port was closed.
    assert!(server.running.stop(Duration::ZERO).await >= 2, "both connections are aborted");
    // The work has ended, but the kernel may need a moment to remove the thread.
    testkit::eventually_async(TIMEOUT, || async { count_threads("rpc-apart") == 0 }).await;
    assert!(first.await.expect("no panic").is_err() && second.await.expect("no panic").is_err());
}

#[tokio::test]
async fn port_without_dedicated_threads_treats_the_request_as_foreign() {
    let server = start(Setup::default());
    let text = exchange(server.running.local_addr(), b"GOOSEFS APART\r\n");
    assert!(String::from_utf8_lossy(&text).contains("it speaks gRPC"), "{text:?}");
    server.running.stop(Duration::ZERO).await;
}
