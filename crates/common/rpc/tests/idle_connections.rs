//! Memory use of idle connections. This is a separate binary because it counts every allocation in the process.

#[allow(dead_code)] // The other test binary uses the rest of the module.
#[path = "rpc/common/mod.rs"]
mod common;

use common::{Setup, TIMEOUT, TestServer, start_native};
use goosefs_sdk::auth::AuthType as SdkAuth;
use goosefs_sdk::client::MasterClient;
use goosefs_sdk::config::GoosefsConfig;
use proto::grpc::file::GetStatusPRequest;
use rpc::{AuthType, Identity, NativeConnection};
use std::io::{Read, Write};
use std::net::TcpStream;
use testkit::fuzz::{CountingAllocator, live_bytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::Instant;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

const CONNECTIONS: usize = 300;
/// Connections opened before measuring, to exclude the server's one-time allocations.
const WARM_UP: usize = 50;
const MAX_BYTES: usize = 48 << 10;
/// The path that the clients request. A response that contains it is almost complete.
const PATH: &str = "/the-path-that-was-asked-about";

/// The memory of real clients would be counted too. The test therefore records a client's bytes up to its first
/// response, and replays them over plain sockets.
#[tokio::test(flavor = "multi_thread")]
async fn an_idle_connection_holds_at_most_48_kib() {
    let server = start_native(Setup::default(), |native| native);
    let official = record_client(&server, async |address| {
        let config = GoosefsConfig::new(address).with_auth_type(SdkAuth::Simple).with_auth_username("testuser");
        let master = MasterClient::connect(&config).await.expect("connects");
        master.get_status(PATH).await.expect("the call succeeds");
        master
    });
    let native_client = record_client(&server, async |address| {
        let ann = Identity { user: "ann".to_owned(), auth: AuthType::Simple, acting_as: None };
        let native = NativeConnection::open(address, &ann, Instant::now() + TIMEOUT)
            .await
            .expect("connects")
            .expect("the server supports the native protocol");
        let request = GetStatusPRequest { path: Some(PATH.to_owned()), ..GetStatusPRequest::default() };
        native.call(&request, Instant::now() + TIMEOUT).await.expect("the call succeeds");
        native
    });
    for (client_kind, recorded) in [("an official client", official.await), ("a client of ours", native_client.await)] {
        let _warm_up: Vec<TcpStream> = (0..WARM_UP).map(|_| replay(&server, &recorded)).collect();
        let before = live_bytes();
        let _idle: Vec<TcpStream> = (0..CONNECTIONS).map(|_| replay(&server, &recorded)).collect();
        // The last connections may not be idle yet.
        let bytes_each = testkit::eventually(TIMEOUT, || {
            let bytes_each = live_bytes().saturating_sub(before) / CONNECTIONS;
            if bytes_each <= MAX_BYTES {
                Ok(bytes_each)
            } else {
                Err(format!("a connection of {client_kind} holds {bytes_each} bytes"))
            }
        });
        println!("a connection of {client_kind} that asks nothing holds {bytes_each} bytes");
    }
    server.running.stop(TIMEOUT).await;
}

/// Returns the bytes that a client sends to the server until `run_client` completes.
async fn record_client<C>(server: &TestServer, run_client: impl AsyncFnOnce(&str) -> C) -> Vec<u8> {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind a free port");
    let address = listener.local_addr().expect("the listener has an address").to_string();
    let mut recorded = Vec::new();
    let proxy = async {
        let (mut client, _) = listener.accept().await?;
        let (mut client_read, mut client_write) = client.split();
        let mut server = tokio::net::TcpStream::connect(server.address()).await?;
        let (mut server_read, mut server_write) = server.split();
        let upstream = async {
            loop {
                let start = recorded.len();
                if client_read.read_buf(&mut recorded).await? == 0 {
                    return std::io::Result::Ok(());
                }
                server_write.write_all(&recorded[start..]).await?;
            }
        };
        tokio::try_join!(upstream, tokio::io::copy(&mut server_read, &mut client_write))
    };
    tokio::select! {
        ended = proxy => panic!("the client disconnected: {ended:?}"),
        _client = run_client(&address) => {}
    }
    recorded
}

/// Replays the recorded bytes on a new connection, and waits for the response to the last request.
fn replay(server: &TestServer, recorded: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(server.address()).expect("connects");
    stream.set_read_timeout(Some(TIMEOUT)).expect("set the read timeout");
    stream.write_all(recorded).expect("sent");
    let mut received = Vec::new();
    while !received.windows(PATH.len()).any(|part| part == PATH.as_bytes()) {
        let mut chunk = [0; 4096];
        let count = stream.read(&mut chunk).expect("a response arrives");
        assert!(count > 0, "the server closed the connection");
        received.extend_from_slice(&chunk[..count]);
    }
    stream
}
