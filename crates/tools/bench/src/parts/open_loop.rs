//! A single-threaded, open-loop load generator for the native protocol. A request costs a tenth of the CPU that the
//! real client uses, so the generator is not the bottleneck.

use anyhow::{Context, Result, bail, ensure};
use bytes::{Buf, BufMut, BytesMut};
use prost::Message;
use proto::Unary;
use proto::internal::{FramesHello, FramesWelcome};
use rpc::wire::{Frame, Kind, PREFACE, put, put_with, take};
use std::collections::HashMap;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use tonic::Code;

/// The number of connections. A master stops reading a connection that has 1,024 calls in flight, so overloading it
/// takes many connections.
const CONNECTIONS: usize = 400;
/// The concurrency of the first search for the peak rate. Later searches keep a quarter of a second's calls in flight.
/// Batched calls are cheaper, so a low concurrency would underestimate the peak.
const INITIAL_IN_FLIGHT: usize = 512;
/// The time after which a call counts as timed out.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// The sleep when no response has arrived and no request is due.
const IDLE_SLEEP: Duration = Duration::from_micros(200);
const READ_BYTES: usize = 256 << 10;

/// The outcomes of the calls in one interval.
#[derive(Default)]
pub struct Outcomes {
    pub sent: u64,
    pub done: u64,
    /// The calls that the master shed as `Unavailable`.
    pub rejected: u64,
    /// The calls without a response within [`TIMEOUT`].
    pub timed_out: u64,
    /// The latencies of the completed calls.
    pub latencies: Vec<Duration>,
    pub rejection_latencies: Vec<Duration>,
}

/// A set of non-blocking connections to one master.
pub struct LoadGenerator {
    connections: Vec<Connection>,
    /// The master's method paths, indexed by method number.
    methods: Vec<String>,
    outcomes: Outcomes,
    buffer: Vec<u8>,
}

struct Connection {
    stream: TcpStream,
    out: BytesMut,
    input: BytesMut,
    last_call: u32,
    in_flight: HashMap<u32, Instant>,
}

impl LoadGenerator {
    /// Connects as root, without a password.
    pub fn connect(address: &str) -> Result<LoadGenerator> {
        let mut methods = Vec::new();
        let connections =
            (0..CONNECTIONS).map(|_| Connection::connect(address, &mut methods)).collect::<Result<_>>()?;
        Ok(LoadGenerator { connections, methods, outcomes: Outcomes::default(), buffer: vec![0; READ_BYTES] })
    }

    /// Returns and resets the outcomes.
    pub fn take_outcomes(&mut self) -> Outcomes {
        std::mem::take(&mut self.outcomes)
    }

    pub fn in_flight(&self) -> usize {
        self.connections.iter().map(|connection| connection.in_flight.len()).sum()
    }

    /// Returns the highest calls per second of three closed-loop runs, each of length `duration`.
    pub fn peak_rate<M: Unary>(&mut self, request: impl Fn(u64) -> M, duration: Duration) -> Result<f64> {
        let method = self.method::<M>()?;
        let (mut next, mut concurrency, mut peak) = (0, INITIAL_IN_FLIGHT, 0.0_f64);
        for _ in 0..3 {
            let (began, mut in_flight) = (Instant::now(), 0);
            while began.elapsed() < duration {
                for _ in in_flight..concurrency {
                    self.enqueue(method, next, &request(next), Instant::now())?;
                    next += 1;
                }
                self.poll()?;
                in_flight = self.in_flight();
            }
            let (outcomes, took) = (self.take_outcomes(), began.elapsed());
            self.drain()?;
            ensure!(
                outcomes.rejected + outcomes.timed_out == 0,
                "{} refused, {} late at the peak",
                outcomes.rejected,
                outcomes.timed_out
            );
            self.take_outcomes();
            let per_second = super::float(outcomes.done) / took.as_secs_f64();
            peak = peak.max(per_second);
            concurrency = usize::try_from(outcomes.done)? / usize::try_from(4 * took.as_secs())?.max(1);
        }
        Ok(peak)
    }

    /// Sends `per_second` requests per second for `duration`, without waiting for responses. Calls `sample` twice per
    /// second.
    pub fn send_at_rate<M: Unary>(
        &mut self,
        per_second: f64,
        duration: Duration,
        request: impl Fn(u64) -> M,
        mut sample: impl FnMut() -> Result<()>,
    ) -> Result<()> {
        let method = self.method::<M>()?;
        let (began, mut next, mut next_sample) = (Instant::now(), 0, Duration::ZERO);
        loop {
            let elapsed = began.elapsed();
            if elapsed >= duration {
                return Ok(());
            }
            if elapsed >= next_sample {
                sample()?;
                next_sample = elapsed + Duration::from_millis(500);
            }
            #[expect(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                reason = "the count is positive and small"
            )]
            let due = (elapsed.as_secs_f64() * per_second) as u64;
            while next < due {
                // Latency counts from the scheduled time, which avoids coordinated omission.
                let due_at = began + Duration::from_secs_f64(super::float(next) / per_second);
                self.enqueue(method, next, &request(next), due_at)?;
                next += 1;
            }
            if !self.poll()? {
                std::thread::sleep(IDLE_SLEEP);
            }
        }
    }

    /// Waits up to [`TIMEOUT`] for the calls in flight, and counts the rest as timed out.
    pub fn drain(&mut self) -> Result<()> {
        let until = Instant::now() + TIMEOUT;
        while self.in_flight() > 0 && Instant::now() < until {
            if !self.poll()? {
                std::thread::sleep(IDLE_SLEEP);
            }
        }
        for connection in &mut self.connections {
            self.outcomes.timed_out += u64::try_from(connection.in_flight.len())?;
            connection.in_flight.clear();
        }
        Ok(())
    }

    fn method<M: Unary>(&self) -> Result<u16> {
        let number = self.methods.iter().position(|method| method == M::PATH);
        Ok(u16::try_from(number.with_context(|| format!("the master does not have {}", M::PATH))?)?)
    }

    fn enqueue(&mut self, method: u16, n: u64, request: &impl Message, due_at: Instant) -> Result<()> {
        let count = self.connections.len();
        let connection = &mut self.connections[usize::try_from(n)? % count];
        connection.last_call = connection.last_call.wrapping_add(1).max(1);
        connection.in_flight.insert(connection.last_call, due_at);
        let mut written = Ok(());
        put_with(&mut connection.out, Kind::Call, method, connection.last_call, request.encoded_len(), |out| {
            written = request.encode(out);
        });
        written?;
        self.outcomes.sent += 1;
        Ok(())
    }

    /// Sends and receives without blocking. Returns whether any data arrived.
    fn poll(&mut self) -> Result<bool> {
        let mut received = false;
        for connection in &mut self.connections {
            connection.send()?;
            loop {
                match connection.stream.read(&mut self.buffer) {
                    Ok(0) => bail!("the master closed a connection"),
                    Ok(count) => {
                        received = true;
                        connection.input.put_slice(&self.buffer[..count]);
                        if count < self.buffer.len() {
                            break;
                        }
                    }
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error) => return Err(error).context("read from the master"),
                }
            }
            connection.receive(&mut self.outcomes)?;
        }
        Ok(received)
    }
}

impl Connection {
    /// Performs the handshake, and stores the master's method table in `methods`.
    fn connect(address: &str, methods: &mut Vec<String>) -> Result<Connection> {
        let mut stream = TcpStream::connect(address).with_context(|| format!("connect to {address}"))?;
        stream.set_nodelay(true)?;
        let plain = Some(b"\0root\0noPassword".to_vec().into());
        let hello = FramesHello { oldest: 1, newest: 1, release: "bench".to_owned(), plain, reads: false };
        let (mut out, mut input) = (BytesMut::from(PREFACE), BytesMut::new());
        put(&mut out, Kind::Hello, 0, 0, &hello.encode_to_vec());
        stream.write_all(&out)?;
        out.clear();
        let welcome = loop {
            if let Some(frame) = take(&mut input, rpc::MAX_MESSAGE_BYTES)? {
                break frame;
            }
            let mut chunk = [0; 4096];
            let count = stream.read(&mut chunk)?;
            ensure!(count > 0, "the master aborted the handshake");
            input.put_slice(&chunk[..count]);
        };
        ensure!(welcome.kind == Kind::Welcome, "unexpected handshake response from the master: {:?}", welcome.kind);
        *methods = FramesWelcome::decode(welcome.body)?.methods;
        stream.set_nonblocking(true)?;
        Ok(Connection { stream, out, input, last_call: 0, in_flight: HashMap::new() })
    }

    fn send(&mut self) -> Result<()> {
        while !self.out.is_empty() {
            match self.stream.write(&self.out) {
                Ok(count) => self.out.advance(count),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error).context("write to the master"),
            }
        }
        Ok(())
    }

    fn receive(&mut self, outcomes: &mut Outcomes) -> Result<()> {
        while let Some(Frame { kind, number, call, body }) = take(&mut self.input, rpc::MAX_MESSAGE_BYTES)? {
            let Some(began) = self.in_flight.remove(&call) else { continue };
            let took = began.elapsed();
            match kind {
                _ if took > TIMEOUT => outcomes.timed_out += 1,
                Kind::Answer => {
                    outcomes.done += 1;
                    outcomes.latencies.push(took);
                }
                Kind::Fault if Code::from_i32(i32::from(number)) == Code::Unavailable => {
                    outcomes.rejected += 1;
                    outcomes.rejection_latencies.push(took);
                }
                _ => bail!("the master returned {number}: {}", String::from_utf8_lossy(&body)),
            }
        }
        Ok(())
    }
}
