//! Tests how each fault of the proxy appears to a client of a minimal HTTP server.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};
use testkit::data::Data;
use testkit::eventually;
use testkit::proxy::{Fault, FaultProxy, Network, Protocol, Rule, Side};

const TIMEOUT: Duration = Duration::from_secs(20);
const DATA: Data = Data::new(9);
const LEN: usize = 1 << 20;

/// Starts a server. `GET /n` returns n bytes of data, `GET /chunked/n` returns them in chunks, and `PUT` returns the
/// number of bytes received and whether they were correct.
fn server() -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let addr = listener.local_addr().unwrap();
    thread::spawn(move || {
        for stream in listener.incoming() {
            thread::spawn(move || serve(stream.unwrap()));
        }
    });
    addr
}

fn serve(mut stream: TcpStream) -> io::Result<()> {
    loop {
        let head = read_head(&mut stream)?;
        let target = head.split(' ').nth(1).unwrap().to_owned();
        if head.starts_with("PUT") {
            if head.contains("100-continue") {
                stream.write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
            }
            let mut body = vec![0; length(&head).unwrap()];
            stream.read_exact(&mut body)?;
            let text = format!("{} {}", body.len(), DATA.verify(0, &body).is_ok());
            write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{text}", text.len())?;
        } else if let Some(len) = target.strip_prefix("/chunked/") {
            stream.write_all(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")?;
            let body = DATA.bytes(0, len.parse().unwrap());
            for chunk in body.chunks(1000) {
                write!(stream, "{:x}\r\n", chunk.len())?;
                stream.write_all(chunk)?;
                stream.write_all(b"\r\n")?;
            }
            stream.write_all(b"0\r\n\r\n")?;
        } else {
            let len: usize = target[1..].parse().unwrap();
            write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {len}\r\n\r\n")?;
            if !head.starts_with("HEAD") {
                stream.write_all(&DATA.bytes(0, len))?;
            }
        }
    }
}

fn read_head(stream: &mut TcpStream) -> io::Result<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        head.push(byte[0]);
    }
    Ok(String::from_utf8(head).unwrap())
}

fn length(head: &str) -> Option<usize> {
    let value = head.to_ascii_lowercase();
    value.split_once("content-length: ")?.1.split("\r\n").next()?.parse().ok()
}

/// An HTTP client that reuses its connection.
struct Client(TcpStream);

impl Client {
    fn new(proxy: &FaultProxy) -> Client {
        let stream = TcpStream::connect(proxy.addr()).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        Client(stream)
    }

    fn head(&mut self, method: &str, target: &str) -> io::Result<String> {
        write!(self.0, "{method} {target} HTTP/1.1\r\nHost: x\r\n\r\n")?;
        read_head(&mut self.0)
    }

    /// Sends a GET. Returns the response head, the received part of the body, and any error that ended the body early.
    fn get(&mut self, target: &str) -> io::Result<(String, Vec<u8>, io::Result<()>)> {
        let head = self.head("GET", target)?;
        let mut body = vec![0; length(&head).unwrap()];
        let mut received = 0;
        let end = loop {
            if received == body.len() {
                break Ok(());
            }
            match self.0.read(&mut body[received..]) {
                Ok(0) => break Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => received += count,
                Err(error) => break Err(error),
            }
        };
        body.truncate(received);
        Ok((head, body, end))
    }

    fn put(&mut self, len: usize, headers: &str) -> io::Result<String> {
        write!(self.0, "PUT /k HTTP/1.1\r\nHost: x\r\nContent-Length: {len}\r\n{headers}\r\n")?;
        if headers.contains("100-continue") {
            assert!(read_head(&mut self.0)?.starts_with("HTTP/1.1 100"));
        }
        self.0.write_all(&DATA.bytes(0, len))?;
        let head = read_head(&mut self.0)?;
        let mut body = vec![0; length(&head).unwrap()];
        self.0.read_exact(&mut body)?;
        Ok(String::from_utf8(body).unwrap())
    }
}

fn proxy() -> FaultProxy {
    FaultProxy::start(server(), Protocol::Http1).unwrap()
}

fn error_kind(end: io::Result<()>) -> io::ErrorKind {
    end.unwrap_err().kind()
}

#[test]
fn traffic_is_forwarded_unchanged_and_counted() {
    let proxy = proxy();
    let mut client = Client::new(&proxy);
    for len in [0, 1, 1000, LEN] {
        let (_, body, end) = client.get(&format!("/{len}")).unwrap();
        end.unwrap();
        assert_eq!(body, DATA.bytes(0, len));
        assert_eq!(client.put(len, "").unwrap(), format!("{len} true"));
    }
    assert_eq!(client.put(10, "Expect: 100-continue\r\n").unwrap(), "10 true");
    client.head("HEAD", "/500").unwrap();
    let stats = proxy.reset_stats();
    assert_eq!((stats.connections, stats.total_requests(), stats.faults), (1, 10, 0));
    assert_eq!((stats.of("GET"), stats.of("PUT"), stats.of("HEAD")), (4, 5, 1));
    assert_eq!(stats.up_bytes, (1 + 1000 + LEN + 10) as u64);
    assert_eq!(stats.down_bytes, (1 + 1000 + LEN) as u64 + "0 true1 true1000 true1048576 true10 true".len() as u64);
    assert_eq!(proxy.stats().total_requests(), 0);
}

#[test]
fn bit_flips_in_chunked_responses_skip_the_framing() {
    let proxy = proxy();
    let mut client = Client::new(&proxy);
    let mut chunked = |len: usize| {
        client.head("GET", &format!("/chunked/{len}")).unwrap();
        let mut wire = Vec::new();
        while !wire.ends_with(b"\r\n0\r\n\r\n") {
            let mut buffer = [0; 4096];
            let count = client.0.read(&mut buffer).unwrap();
            wire.extend_from_slice(&buffer[..count]);
        }
        wire
    };
    let plain = chunked(2500);
    eventually(TIMEOUT, || proxy.stats().down_bytes == 2500);
    proxy.inject(Rule::once(Fault::Flip { side: Side::Response, at: 2000 }));
    let flipped = chunked(2500);
    let differences: Vec<usize> = (0..plain.len()).filter(|offset| plain[*offset] != flipped[*offset]).collect();
    // Byte 2000 is preceded by three size lines ("3e8", "3e8", "1f4") and by two line endings after data.
    assert_eq!(differences, [2000 + 3 * 5 + 2 * 2]);
}

#[test]
fn cut_resets_the_connection_at_the_exact_offset() {
    let proxy = proxy();
    for after_bytes in [0u64, 1, 700_000] {
        proxy.inject(Rule::once(Fault::Cut { side: Side::Response, after_bytes }));
        let (_, body, end) = Client::new(&proxy).get(&format!("/{LEN}")).unwrap();
        assert_eq!(error_kind(end), io::ErrorKind::ConnectionReset);
        // A reset discards the data that the kernel has not yet delivered to the client.
        assert!(body.len() as u64 <= after_bytes, "{} of {after_bytes}", body.len());
        assert_eq!(proxy.reset_stats().down_bytes, after_bytes);
    }
    proxy.inject(Rule::once(Fault::Cut { side: Side::Request, after_bytes: 1000 }));
    let error = Client::new(&proxy).put(LEN, "").unwrap_err();
    assert!(matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe), "{error}");
    assert_eq!(proxy.stats().up_bytes, 1000);
}

#[test]
fn truncated_response_keeps_its_length_and_closes_normally() {
    let proxy = proxy();
    proxy.inject(Rule::once(Fault::Truncate { after_bytes: 700_000 }));
    let (head, body, end) = Client::new(&proxy).get(&format!("/{LEN}")).unwrap();
    assert_eq!(length(&head), Some(LEN));
    assert_eq!((body.len(), error_kind(end)), (700_000, io::ErrorKind::UnexpectedEof));
    DATA.verify(0, &body).unwrap();
}

#[test]
fn flips_bytes_and_falsifies_lengths() {
    let proxy = proxy();
    let rule = proxy.inject(Rule::always(Fault::Flip { side: Side::Response, at: 600_000 }));
    let (_, body, end) = Client::new(&proxy).get(&format!("/{LEN}")).unwrap();
    end.unwrap();
    assert_eq!(DATA.verify(0, &body).unwrap_err().offset, 600_000);
    assert!(DATA.verify(600_001, &body[600_001..]).is_ok());
    proxy.remove(rule);

    proxy.inject(Rule::once(Fault::Flip { side: Side::Request, at: 0 }));
    assert_eq!(Client::new(&proxy).put(LEN, "").unwrap(), format!("{LEN} false"));

    proxy.inject(Rule::once(Fault::Length(-100)));
    let (_, body, end) = Client::new(&proxy).get(&format!("/{LEN}")).unwrap();
    end.unwrap();
    assert_eq!(body.len(), LEN - 100);
    proxy.inject(Rule::once(Fault::Length(100)));
    let (head, body, end) = Client::new(&proxy).get(&format!("/{LEN}")).unwrap();
    assert_eq!((length(&head), body.len()), (Some(LEN + 100), LEN));
    assert_eq!(error_kind(end), io::ErrorKind::UnexpectedEof);
}

#[test]
fn injected_status_bypasses_the_server_and_keeps_the_connection() {
    let proxy = proxy();
    let rule = proxy.inject(Rule::times(2, Fault::Status(503)).method("PUT"));
    let mut client = Client::new(&proxy);
    assert!(client.get("/10").unwrap().2.is_ok());
    for _ in 0..2 {
        assert!(client.put(LEN, "").unwrap().contains("<Code>SlowDown</Code>"));
    }
    assert_eq!(client.put(LEN, "").unwrap(), format!("{LEN} true"));
    assert_eq!(proxy.hits(rule), 2);
    assert_eq!(proxy.stats().connections, 1);
}

#[test]
fn response_hangs_until_the_rules_are_cleared() {
    let proxy = proxy();
    proxy.inject(Rule::once(Fault::Hang { side: Side::Response, after_bytes: 1000 }));
    let mut client = Client::new(&proxy);
    let head = client.head("GET", &format!("/{LEN}")).unwrap();
    assert_eq!(length(&head), Some(LEN));
    client.0.read_exact(&mut [0; 1000]).unwrap();
    client.0.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    let error = client.0.read(&mut [0]).unwrap_err();
    assert!(matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut), "{error}");
    proxy.clear();
    client.0.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert_eq!(client.0.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::ConnectionReset);
}

#[test]
fn clearing_the_rules_before_the_hang_starts_ends_it() {
    let proxy = proxy();
    let rule = proxy.inject(Rule::once(Fault::Hang { side: Side::Response, after_bytes: 1000 }));
    // The latency lets the test clear the rules after the hit is counted but before the body hangs.
    proxy.set_latency(Duration::from_millis(200));
    let mut client = Client::new(&proxy);
    write!(client.0, "GET /{LEN} HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
    eventually(TIMEOUT, || proxy.hits(rule) == 1);
    proxy.clear();
    client.0.set_read_timeout(Some(TIMEOUT)).unwrap();
    let error = client.0.read_to_end(&mut Vec::new()).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
}

#[test]
fn late_request_is_forwarded_after_its_client_disconnects() {
    let proxy = proxy();
    proxy.inject(Rule::once(Fault::Late));
    let mut client = Client::new(&proxy);
    write!(client.0, "PUT /k HTTP/1.1\r\nHost: x\r\nContent-Length: {LEN}\r\n\r\n").unwrap();
    client.0.write_all(&DATA.bytes(0, LEN)).unwrap();
    eventually(TIMEOUT, || proxy.stats().kept == 1);
    drop(client);
    assert_eq!(proxy.stats().late, 0);
    proxy.clear();
    eventually(TIMEOUT, || proxy.stats().late == 1);
}

#[test]
fn connections_can_be_cut_refused_and_accepted_again() {
    let proxy = proxy();
    let mut client = Client::new(&proxy);
    client.get("/10").unwrap().2.unwrap();
    proxy.refuse();
    assert_eq!(TcpStream::connect(proxy.addr()).unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    client.get("/10").unwrap().2.unwrap(); // Open connections are unaffected.
    proxy.cut_all();
    assert_eq!(client.0.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    proxy.accept().unwrap();
    Client::new(&proxy).get("/10").unwrap().2.unwrap();
}

#[test]
fn server_close_propagates_to_the_idle_client_connection() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let proxy = FaultProxy::start(listener.local_addr().unwrap(), Protocol::Http1).unwrap();
    let mut client = Client::new(&proxy);
    let server = thread::spawn(move || {
        let mut stream = listener.accept().unwrap().0;
        read_head(&mut stream).unwrap();
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").unwrap();
    });
    client.get("/x").unwrap().2.unwrap();
    server.join().unwrap();
    assert_eq!(client.0.read(&mut [0]).unwrap(), 0, "the connection closes before another request can be lost on it");
    let error = Client::new(&proxy).get("/x").map(drop).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionReset, "the server is no longer listening");
}

#[test]
fn early_response_reaches_the_client() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let proxy = FaultProxy::start(listener.local_addr().unwrap(), Protocol::Http1).unwrap();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            read_head(&mut stream).unwrap();
            stream.write_all(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 2\r\n\r\nno").unwrap();
            stream.shutdown(std::net::Shutdown::Write).unwrap();
            drop(io::copy(&mut stream, &mut io::sink()));
        }
    });
    let mut client = Client::new(&proxy);
    write!(client.0, "PUT /k HTTP/1.1\r\nHost: x\r\nContent-Length: {LEN}\r\n\r\nonly a part").unwrap();
    assert!(read_head(&mut client.0).unwrap().starts_with("HTTP/1.1 403"));
}

#[test]
fn latency_and_delay_are_per_request() {
    let proxy = proxy();
    proxy.set_latency(Duration::from_millis(30));
    proxy.inject(Rule::once(Fault::Delay(Duration::from_millis(100))));
    let mut client = Client::new(&proxy);
    let mut timed = || {
        let start = Instant::now();
        client.get("/10").unwrap().2.unwrap();
        start.elapsed()
    };
    let (first, second) = (timed(), timed());
    assert!(first >= Duration::from_millis(130), "{first:?}");
    assert!(second >= Duration::from_millis(30) && second < Duration::from_millis(120), "{second:?}");
}

#[test]
fn bandwidth_limit_applies_to_all_connections_together() {
    const RATE: u64 = 40_000_000;
    let proxy = proxy();
    proxy.set_bandwidth(Some(RATE));
    let start = Instant::now();
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| Client::new(&proxy).get("/10000000").unwrap().2.unwrap());
        }
    });
    let took = start.elapsed().as_secs_f64();
    assert!(took >= 0.99, "40 MB at 40 MB/s took {took} s");
}

#[test]
fn the_standard_remote_store_delays_requests_and_throttles_a_connection() {
    let proxy = FaultProxy::standard_remote_store(server()).unwrap();
    let mut client = Client::new(&proxy);
    // Lower bounds only, which a busy machine cannot break. An idle connection may burst for 5 ms.
    for (bytes, min_ms) in [(1, 20), (4_000_000, 115)] {
        let start = Instant::now();
        let (_, body, _) = client.get(&format!("/{bytes}")).unwrap();
        assert!(start.elapsed() >= Duration::from_millis(min_ms), "{bytes} bytes took {:?}", start.elapsed());
        assert!(body == DATA.bytes(0, bytes));
    }
    assert_eq!((proxy.stats().of("GET"), proxy.stats().max_in_flight), (2, 1));
}

#[test]
fn a_slow_link_acknowledges_little_more_than_it_has_carried() {
    let proxy = FaultProxy::remote_store(server(), Network::OFFICE).unwrap();
    let mut client = Client::new(&proxy);
    // All but this much of what the socket takes has been acknowledged.
    rustix::net::sockopt::set_socket_send_buffer_size(&client.0, 16 << 10).unwrap();
    write!(client.0, "PUT /k HTTP/1.1\r\nContent-Length: {}\r\n\r\n", 2 * LEN).unwrap();
    client.0.write_all(&DATA.bytes(0, LEN)).unwrap();
    let carried = proxy.stats().up_bytes;
    assert!(
        carried + (128 << 10) >= LEN as u64,
        "the sockets took {LEN} bytes, of which the link has carried {carried}"
    );
}

#[test]
fn a_link_is_shared_and_a_cancelled_request_leaves_it() {
    let proxy = FaultProxy::remote_store(server(), Network::OFFICE).unwrap();
    let mut large = Client::new(&proxy);
    // This response needs the link for longer than the timeout.
    large.head("GET", "/30000000").unwrap();
    Client::new(&proxy).get("/100000").unwrap().2.unwrap();
    drop(large);
    eventually(TIMEOUT, || proxy.in_flight() == 0);
    let stats = proxy.stats();
    assert_eq!(stats.max_connections, 2);
    assert!(stats.down_bytes < 10_000_000, "{stats:?}");
}

#[test]
fn requests_above_the_rate_are_refused_and_counted() {
    let proxy = FaultProxy::remote_store(server(), Network { requests_per_s: Some(1), ..Network::LOOPBACK }).unwrap();
    let mut client = Client::new(&proxy);
    assert!(client.get("/1").unwrap().0.starts_with("HTTP/1.1 200"));
    eventually(TIMEOUT, || String::from_utf8_lossy(&client.get("/1").unwrap().1).contains("SlowDown"));
    assert_eq!(proxy.stats().refused, 1);
}

#[test]
fn a_copy_takes_time_in_proportion_to_its_size() {
    let network = Network { copy_bytes_per_s: Some(10_000_000), ..Network::LOOPBACK };
    let proxy = FaultProxy::remote_store(server(), network).unwrap();
    let mut client = Client::new(&proxy);
    client.head("HEAD", "/1000000").unwrap();
    for (range, min_ms) in [("", 100), ("x-amz-copy-source-range: bytes=0-499999\r\n", 50)] {
        let start = Instant::now();
        client.put(0, &format!("x-amz-copy-source: /1000000\r\n{range}")).unwrap();
        assert!(start.elapsed() >= Duration::from_millis(min_ms), "{range} took {:?}", start.elapsed());
    }
}

#[test]
fn an_unanswered_request_is_received_and_lasts_until_the_client_closes() {
    let proxy = proxy();
    proxy.inject(Rule::once(Fault::Unanswered));
    let mut client = Client::new(&proxy);
    client.0.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    assert_eq!(client.put(LEN, "").unwrap_err().kind(), io::ErrorKind::WouldBlock);
    eventually(TIMEOUT, || proxy.stats().up_bytes == LEN as u64);
    assert_eq!(proxy.in_flight(), 1);
    drop(client);
    eventually(TIMEOUT, || proxy.in_flight() == 0);
}

#[test]
fn a_throttled_connection_does_not_delay_another() {
    let proxy = proxy();
    proxy.set_connection_bandwidth(Some(1_000));
    let mut busy = Client::new(&proxy);
    // This request alone takes 100 s, far longer than the other client's timeout.
    write!(busy.0, "GET /1 HTTP/1.1\r\nPadding: {}\r\n\r\n", "x".repeat(100_000)).unwrap();
    eventually(TIMEOUT, || proxy.in_flight() == 1);
    Client::new(&proxy).get("/1").unwrap().2.unwrap();
    assert_eq!((proxy.stats().down_bytes, proxy.stats().max_in_flight), (1, 2));
}

#[test]
fn requests_are_in_flight_until_they_end_and_the_maximum_is_kept() {
    let proxy = proxy();
    proxy.inject(Rule::always(Fault::Hang { side: Side::Response, after_bytes: 1 }));
    let mut clients = [(); 4].map(|()| Client::new(&proxy));
    for client in &mut clients[..3] {
        client.head("GET", "/10").unwrap();
    }
    assert_eq!(proxy.in_flight(), 3, "an idle connection does not count");
    proxy.cut_all();
    eventually(TIMEOUT, || proxy.in_flight() == 0);
    assert_eq!(proxy.reset_stats().max_in_flight, 3);
    assert_eq!(proxy.stats().max_in_flight, 0);
}

#[test]
fn tcp_mode_treats_a_connection_as_a_request() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let proxy = FaultProxy::start(listener.local_addr().unwrap(), Protocol::Tcp).unwrap();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let mut echo = stream.try_clone().unwrap();
            thread::spawn(move || {
                io::copy(&mut stream, &mut echo).and_then(|_| echo.shutdown(std::net::Shutdown::Write))
            });
        }
    });
    let round_trip = || -> io::Result<Vec<u8>> {
        let mut stream = TcpStream::connect(proxy.addr())?;
        stream.write_all(b"hello, you")?;
        // After an early reset, the shutdown fails with NotConnected, and the read reports the reset.
        let shutdown = stream.shutdown(std::net::Shutdown::Write);
        let mut echoed = Vec::new();
        stream.read_to_end(&mut echoed)?;
        shutdown.map(|()| echoed)
    };
    assert_eq!(round_trip().unwrap(), b"hello, you");
    assert_eq!(proxy.stats().of("TCP"), 1);
    assert_eq!((proxy.stats().up_bytes, proxy.stats().down_bytes), (10, 10));
    proxy.inject(Rule::once(Fault::Flip { side: Side::Response, at: 0 }));
    assert_eq!(round_trip().unwrap()[0], b'h' ^ 1);
    proxy.inject(Rule::once(Fault::Cut { side: Side::Response, after_bytes: 5 }));
    assert_eq!(round_trip().unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    eventually(TIMEOUT, || proxy.stats().down_bytes == 25);
}
