//! Calls that a server, or a proxy in front of it, ends with an HTTP/2 frame instead of a gRPC status.

use crate::common::TIMEOUT;
use proto::internal::HelloRequest;
use proto::internal::worker_master_client::WorkerMasterClient;
use std::io::{self, Read, Write};
use std::net::TcpListener;
use std::ops::RangeInclusive;
use tonic::transport::Endpoint;
use tonic::{Code, Status};
use types::ErrorKind;

// The numbers are those of RFC 9113.
const PREFACE_BYTES: usize = 24;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const NO_ERROR: u8 = 0;
const ERROR_CODES: RangeInclusive<u8> = NO_ERROR..=13;
/// `:status: 200` in HPACK.
const STATUS_200: u8 = 0x88;

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let length = u8::try_from(payload.len()).expect("a short frame");
    [&[0, 0, length, kind, flags, 0, 0, 0, stream], payload].concat()
}

fn go_away(code: u8) -> Vec<u8> {
    frame(GOAWAY, 0, 0, &[0, 0, 0, 0, 0, 0, 0, code])
}

fn reset(code: u8) -> Vec<u8> {
    frame(RST_STREAM, 0, 1, &[0, 0, 0, code])
}

/// Reads one request, sends `response`, and waits for the client to disconnect.
fn serve(listener: &TcpListener, response: &[u8]) -> io::Result<u64> {
    let (mut socket, _) = listener.accept()?;
    socket.write_all(&frame(SETTINGS, 0, 0, &[]))?;
    socket.read_exact(&mut [0; PREFACE_BYTES])?;
    loop {
        let mut header = [0; 9];
        socket.read_exact(&mut header)?;
        let [_, high, low, kind, flags, ..] = header;
        socket.read_exact(&mut vec![0; usize::from(u16::from_be_bytes([high, low]))])?;
        if kind == DATA && flags & END_STREAM != 0 {
            socket.write_all(response)?;
            return io::copy(&mut socket, &mut io::sink());
        }
    }
}

async fn call_answered_with(response: Vec<u8>) -> Status {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    std::thread::spawn(move || serve(&listener, &response));
    let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("a valid address");
    let mut client = WorkerMasterClient::new(endpoint.connect().await.expect("connects"));
    let outcome = tokio::time::timeout(TIMEOUT, client.hello(HelloRequest::default())).await;
    outcome.expect("the call ends").expect_err("the response has no message")
}

#[tokio::test]
async fn a_call_that_races_with_a_graceful_shutdown_can_be_retried() {
    let status = call_answered_with(go_away(NO_ERROR)).await;
    assert_eq!(status.code(), Code::Internal, "{status:?}");
    assert!(status.message().starts_with("h2 protocol error"), "{status:?}");
    assert_eq!(rpc::kind_of(&status), ErrorKind::Unavailable);
}

#[tokio::test]
async fn no_http2_error_is_taken_for_a_rejection_of_the_request() {
    for code in ERROR_CODES {
        let headers = frame(HEADERS, END_HEADERS, 1, &[STATUS_200]);
        let after_headers = [headers.clone(), reset(code)].concat();
        let within_message = [headers, frame(DATA, 0, 1, b"\0\0\0\0\x08half"), reset(code)].concat();
        for response in [go_away(code), reset(code), after_headers, within_message] {
            let status = call_answered_with(response).await;
            assert_eq!(rpc::kind_of(&status), ErrorKind::Unavailable, "error code {code}: {status:?}");
            assert!(!rpc::is_server_response(&status), "error code {code}: {status:?}");
        }
    }
}

#[tokio::test]
async fn an_internal_error_that_the_server_reports_stays_final() {
    let headers = [&[STATUS_200][..], b"\x00\x0bgrpc-status\x0213"].concat();
    let status = call_answered_with(frame(HEADERS, END_HEADERS | END_STREAM, 1, &headers)).await;
    assert_eq!(rpc::kind_of(&status), ErrorKind::Internal, "{status:?}");
}
