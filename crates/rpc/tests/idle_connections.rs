//! Memory use of idle connections. This is a separate binary because it counts every allocation in the process.

#[allow(dead_code)] // the other program uses the rest of it
#[path = "rpc/common/mod.rs"]
mod common;

use common::{LONG, Setup, TestServer, start_frames};
use goosefs_sdk::auth::AuthType as SdkAuth;
use goosefs_sdk::client::MasterClient;
use goosefs_sdk::config::GoosefsConfig;
use proto::grpc::file::GetStatusPRequest;
use rpc::{AuthType, Frames, Identity};
use std::io::{Read, Write};
use std::net::TcpStream;
use testkit::fuzz::{Metered, held_bytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::Instant;

#[global_allocator]
static ALLOCATOR: Metered = Metered;

const CONNECTIONS: usize = 300;
/// Before anything is counted: what a server makes once.
const WARM_UP: usize = 50;
const MAX_BYTES: usize = 48 << 10;
/// What the clients ask about; an answer that names it is whole but for its end.
const PATH: &str = "/the-path-that-was-asked-about";

/// Clients of ours would be counted, too. So what one says, from its first byte to its first answer, is said again over bare sockets.
#[tokio::test(flavor = "multi_thread")]
async fn an_idle_connection_holds_at_most_48_kib() {
    let server = start_frames(Setup::default(), |frames| frames);
    let official = said(&server, async |address| {
        let config = GoosefsConfig::new(address).with_auth_type(SdkAuth::Simple).with_auth_username("testuser");
        let master = MasterClient::connect(&config).await.expect("connects");
        master.get_status(PATH).await.expect("answered");
        master
    });
    let ours = said(&server, async |address| {
        let ann = Identity { user: "ann".to_owned(), auth: AuthType::Simple, acting_as: None };
        let frames =
            Frames::open(address, &ann, Instant::now() + LONG).await.expect("connects").expect("it knows frames");
        let request = GetStatusPRequest { path: Some(PATH.to_owned()), ..GetStatusPRequest::default() };
        frames.call(&request, Instant::now() + LONG).await.expect("answered");
        frames
    });
    for (whose, said) in [("an official client", official.await), ("a client of ours", ours.await)] {
        let _warm_up: Vec<TcpStream> = (0..WARM_UP).map(|_| say(&server, &said)).collect();
        let before = held_bytes();
        let _idle: Vec<TcpStream> = (0..CONNECTIONS).map(|_| say(&server, &said)).collect();
        // The last of them may not have come to rest yet.
        let each = testkit::eventually(LONG, || {
            let each = held_bytes().saturating_sub(before) / CONNECTIONS;
            if each <= MAX_BYTES { Ok(each) } else { Err(format!("a connection of {whose} holds {each} bytes")) }
        });
        println!("a connection of {whose} that asks nothing holds {each} bytes");
    }
    server.running.stop(LONG).await;
}

/// What a client says to the server until `ask` is through.
async fn said<C>(server: &TestServer, ask: impl AsyncFnOnce(&str) -> C) -> Vec<u8> {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let mut said = Vec::new();
    let pass_on = async {
        let (mut client, _) = listener.accept().await?;
        let (mut asks, mut hears) = client.split();
        let mut server = tokio::net::TcpStream::connect(server.address()).await?;
        let (mut answers, mut hears_us) = server.split();
        let up = async {
            loop {
                let at = said.len();
                if asks.read_buf(&mut said).await? == 0 {
                    return std::io::Result::Ok(());
                }
                hears_us.write_all(&said[at..]).await?;
            }
        };
        tokio::try_join!(up, tokio::io::copy(&mut answers, &mut hears))
    };
    tokio::select! {
        ended = pass_on => panic!("the client left: {ended:?}"),
        _client = ask(&address) => {}
    }
    said
}

/// Says it again, and waits for the answer to the last of it.
fn say(server: &TestServer, said: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(server.address()).expect("connects");
    stream.set_read_timeout(Some(LONG)).expect("a time");
    stream.write_all(said).expect("sent");
    let mut heard = Vec::new();
    while !heard.windows(PATH.len()).any(|part| part == PATH.as_bytes()) {
        let mut more = [0; 4096];
        let count = stream.read(&mut more).expect("an answer");
        assert!(count > 0, "the server left");
        heard.extend_from_slice(&more[..count]);
    }
    stream
}
