//! The client side of a native protocol connection.
//!
//! Callers append frames to a shared buffer, and one task sends and receives for all of them. An uncontended caller
//! writes directly, which saves a task switch.

use super::server::release;
use super::wire::{Frame, FrameError, Kind, NO_CALL, PREFACE, put, put_with, take};
use super::{MAX_CALLS, NEWEST_VERSION, OLDEST_VERSION};
use crate::auth::identify::AuthType;
use crate::auth::login::Login;
use crate::error::Error;
use crate::security::Dialer;
use crate::server::MAX_MESSAGE_BYTES;
use crate::status::{decode_response, status};
use crate::stream::{ReadHalf, Stream, WriteHalf};
use bytes::{Buf, Bytes, BytesMut};
use futures::future::BoxFuture;
use hashbrown::HashMap;
use parking_lot::Mutex;
use prost::Message;
use proto::Unary;
use proto::internal::{FramesHello, FramesWelcome};
use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, Semaphore};
use tokio::task::AbortHandle;
use tokio::time::{Instant, Sleep, sleep, timeout_at};
use tonic::{Code, Status};
use types::ErrorKind;

/// The keepalive settings for connections that check the server only while calls are pending.
const DEFAULT_KEEPALIVE: Keepalive =
    Keepalive { ask_after: Duration::from_millis(250), silence: Duration::from_secs(1), always: false };
/// The buffer capacity reserved for one read.
const READ_BYTES: usize = 64 << 10;
/// Maximum size of a one-way message that the caller writes directly. The connection task writes larger ones.
const MAX_DIRECT_WRITE_BYTES: usize = 64 << 10;

/// Settings with which a connection detects a dead server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Keepalive {
    /// The idle time after which the client sends a ping.
    pub ask_after: Duration,
    /// How long the server may take to respond to a ping.
    pub silence: Duration,
    /// Whether to ping even while no call is pending.
    pub always: bool,
}

/// A native protocol connection that has completed its handshake. It is bound to the runtime on which it was opened. It
/// never reconnects: after a failure, pending and later calls return UNAVAILABLE, and the caller must open a new
/// connection.
pub struct NativeConnection {
    address: String,
    /// The number of each method that the server implements, by path.
    methods: HashMap<String, u16>,
    shared: Arc<Shared>,
    task: AbortHandle,
}

struct Shared {
    state: Mutex<State>,
    /// Locked only while `state` is.
    write: Mutex<WriteHalf>,
    /// One permit for each concurrent call that the server accepts.
    call_permits: Semaphore,
    keepalive: Keepalive,
    /// Notified when the connection task ends.
    ended: Notify,
}

#[derive(Default)]
struct State {
    last_call_id: u32,
    /// The calls whose callers are still waiting, by call id.
    calls: HashMap<u32, CallState>,
    /// Encoded frames that have not been sent yet.
    out: BytesMut,
    /// The reason why the connection accepts no more calls.
    close_reason: Option<Status>,
    /// Whether the connection task has ended or is about to.
    ended: bool,
    /// The waker of the connection task.
    task: Option<Waker>,
    /// Whether the connection task runs the keepalive timer. Unless [`Keepalive::always`] is set, the timer stops while
    /// no call is pending.
    is_timer_active: bool,
}

enum CallState {
    /// The caller's waker and deadline.
    Pending(Option<Waker>, Instant),
    Done(Result<Bytes, Status>),
}

impl NativeConnection {
    /// Connects to `address`, a `host:port`, and authenticates, all before `deadline`. Returns `None` if the server
    /// does not support the native protocol, or supports none of this release's versions. Cancel-safe.
    ///
    /// Errors: the address is invalid or unreachable, the server rejects the handshake (its status is the source), or
    /// the deadline passes.
    pub async fn open(
        address: &str,
        login: impl Into<Login>,
        deadline: Instant,
    ) -> Result<Option<NativeConnection>, Error> {
        let login = login.into();
        let timed_out = |_| Error::Timeout { what: format!("connect to {address} as {:?}", login.identity.user) };
        let handshaken = login.connect(|login| connect_and_handshake(address, login, false));
        let handshaken = timeout_at(deadline, handshaken).await.map_err(timed_out)??;
        Ok(handshaken.map(|handshaken| start(address, handshaken, DEFAULT_KEEPALIVE)))
    }

    /// Like [`NativeConnection::open`], but sends no identity. Use it for a port whose methods authenticate callers
    /// themselves.
    pub async fn open_anonymous(
        address: &str,
        keepalive: Keepalive,
        deadline: Instant,
    ) -> Result<Option<NativeConnection>, Error> {
        NativeConnection::open_as_server(address, &Dialer::default(), keepalive, deadline).await
    }

    /// Like [`NativeConnection::open_anonymous`], but presents this server's certificate if `dialer` uses TLS.
    pub async fn open_as_server(
        address: &str,
        dialer: &Dialer,
        keepalive: Keepalive,
        deadline: Instant,
    ) -> Result<Option<NativeConnection>, Error> {
        let timed_out = |_| Error::Timeout { what: format!("connect to {address}") };
        let handshaken = timeout_at(deadline, dial(address, dialer, None, false)).await.map_err(timed_out)??;
        Ok(handshaken.map(|handshaken| start(address, handshaken, keepalive)))
    }

    /// Returns the `host:port` for which the connection was opened.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns whether the server implements the method `M`.
    pub fn has<M: Unary>(&self) -> bool {
        self.has_method(M::PATH)
    }

    /// Returns whether the server implements the method with this path.
    pub fn has_method(&self, method: &str) -> bool {
        self.methods.contains_key(method)
    }

    /// Returns whether the connection accepts no more calls.
    pub fn is_closed(&self) -> bool {
        self.shared.state.lock().close_reason.is_some()
    }

    /// Sends a request and waits for the response. Calls have no timers of their own, so the wait may exceed `deadline`
    /// by up to a second. Dropping the future cancels the call at the server, but the request may already have taken
    /// effect.
    ///
    /// Errors: the server's status; UNIMPLEMENTED if the server lacks the method; UNAVAILABLE if the connection failed
    /// or the server is unresponsive; DEADLINE_EXCEEDED on timeout. After the last two, the request may have taken
    /// effect.
    ///
    /// Cost: no thread is woken if this is the only call and it runs on the connection's thread.
    pub async fn call<M: Unary>(&self, request: &M, deadline: Instant) -> Result<M::Answer, Status> {
        decode_response::<M>(self.call_encoded(M::PATH, &request.encode_to_vec(), deadline).await?)
    }

    /// Like [`NativeConnection::call`], with the method's path and encoded messages.
    pub async fn call_encoded(&self, method: &str, request: &[u8], deadline: Instant) -> Result<Bytes, Status> {
        let method = self.method_number(method, request.len())?;
        let _permit = self.shared.call_permits.acquire().await.expect("the semaphore is never closed");
        self.shared.send(method, request, deadline)?.await
    }

    /// Sends a one-way message. Returns false, without sending, if more than `max_unsent_bytes` would then be queued.
    /// Messages arrive in order, but those sent before a connection failure may be lost.
    ///
    /// Errors: as for [`NativeConnection::call`]. If the server fails a one-way message, the connection closes.
    ///
    /// Cost: if the message is short and nothing is queued, it is written on the calling thread, which needs no
    /// runtime. No thread is woken.
    pub fn send_one_way<M: Unary>(&self, request: &M, max_unsent_bytes: usize) -> Result<bool, Status> {
        let bytes = request.encoded_len();
        self.shared.send_one_way(self.method_number(M::PATH, bytes)?, request, bytes, max_unsent_bytes)
    }

    /// Waits until the connection has closed, and returns the reason. Cancel-safe.
    pub async fn closed(&self) -> Status {
        loop {
            // Create the future before checking the state, so that a later notification is not missed.
            let ended = self.shared.ended.notified();
            {
                let state = self.shared.state.lock();
                if let (true, Some(reason)) = (state.ended, &state.close_reason) {
                    return reason.clone();
                }
            }
            ended.await;
        }
    }

    /// Returns the server's number for `method`, after checking that a request of `bytes` is within the limit.
    fn method_number(&self, method: &str, bytes: usize) -> Result<u16, Status> {
        let Some(number) = self.methods.get(method) else {
            let why = format!("{} does not implement the method {method}", self.address);
            return Err(status(ErrorKind::Unimplemented, why));
        };
        if bytes > MAX_MESSAGE_BYTES {
            let why = format!("the request has {bytes} bytes, but the limit is {MAX_MESSAGE_BYTES}");
            return Err(status(ErrorKind::Invalid, why));
        }
        Ok(*number)
    }
}

impl Drop for NativeConnection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Starts the task of a connection.
fn start(address: &str, handshaken: Handshaken, keepalive: Keepalive) -> NativeConnection {
    let Handshaken { stream, input, welcome } = handshaken;
    let peer = stream.socket().peer_addr().map_or_else(|_| address.to_owned(), |peer| peer.to_string());
    let methods = welcome.methods.into_iter().zip(0..).collect();
    let (read, write) = stream.into_split();
    let state = Mutex::new(State { is_timer_active: keepalive.always, ..State::default() });
    let (call_permits, ended) = (Semaphore::new(MAX_CALLS), Notify::new());
    let shared = Arc::new(Shared { state, write: Mutex::new(write), call_permits, keepalive, ended });
    let mut connection_task =
        ConnectionTask { shared: shared.clone(), peer, read, input, is_quiet: true, ping_sent: false, timer: None };
    let task = tokio::spawn(async move { poll_fn(|cx| connection_task.poll(cx)).await }).abort_handle();
    NativeConnection { address: address.to_owned(), methods, shared, task }
}

/// A socket that has completed the handshake.
pub(super) struct Handshaken {
    pub stream: Stream,
    /// Bytes received after the welcome frame.
    pub input: BytesMut,
    pub welcome: FramesWelcome,
}

/// Connects and performs the handshake. Returns `None` if the server does not support the native protocol, or supports
/// none of this release's versions.
///
/// - `reads`: whether to request a block connection. A server that does not serve reads returns a connection for calls.
pub(super) fn connect_and_handshake(
    address: &str,
    login: Login,
    reads: bool,
) -> BoxFuture<'_, Result<Option<Handshaken>, Error>> {
    Box::pin(async move { dial(address, &login.dialer(address)?, Some(&login), reads).await })
}

async fn dial(address: &str, dialer: &Dialer, login: Option<&Login>, reads: bool) -> Result<Option<Handshaken>, Error> {
    let mut stream = dialer.connect(address).await?;
    let handshaken = handshake(&mut stream, address, login, reads).await?;
    Ok(handshaken.map(|(input, welcome)| Handshaken { stream, input, welcome }))
}

/// Performs the handshake on an open stream. Returns the bytes received after the welcome frame, and the welcome.
pub(super) async fn handshake(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    address: &str,
    login: Option<&Login>,
    reads: bool,
) -> Result<Option<(BytesMut, FramesWelcome)>, Error> {
    let plain_message = login.map(|login| login.encode_plain(address)).transpose()?;
    let identity = login.map(|login| &login.identity);
    let sends_identity = identity.is_some_and(|identity| identity.auth == AuthType::Simple);
    let handshake_ended = |_| Error::HandshakeEnded { address: address.to_owned() };
    let hello = FramesHello {
        oldest: OLDEST_VERSION,
        newest: NEWEST_VERSION,
        release: release(),
        plain: plain_message.filter(|_| sends_identity).map(Bytes::from),
        reads,
    };
    let mut first = BytesMut::from(PREFACE);
    put(&mut first, Kind::Hello, 0, 0, &hello.encode_to_vec());
    stream.write_all(&first).await.map_err(handshake_ended)?;
    stream.flush().await.map_err(handshake_ended)?;
    let mut input = BytesMut::with_capacity(READ_BYTES);
    let frame = loop {
        match take(&mut input, MAX_MESSAGE_BYTES) {
            Ok(Some(frame)) => break frame,
            Ok(None) => {}
            // The server speaks another protocol.
            Err(_) => return Ok(None),
        }
        if stream.read_buf(&mut input).await.map_err(handshake_ended)? == 0 {
            return if input.is_empty() {
                Err(Error::HandshakeEnded { address: address.to_owned() })
            } else {
                Ok(None)
            };
        }
    };
    let welcome = match frame.kind {
        Kind::Welcome => FramesWelcome::decode(frame.body).ok(),
        Kind::Fault => match decode_fault(&frame) {
            version_mismatch if version_mismatch.code() == Code::Unimplemented => None,
            rejection => {
                let user = identity.map_or_else(String::new, |identity| identity.user.clone());
                return Err(Error::Handshake { address: address.to_owned(), user, source: Box::new(rejection) });
            }
        },
        _ => None,
    };
    let supported = welcome.filter(|welcome| (OLDEST_VERSION..=NEWEST_VERSION).contains(&welcome.version));
    Ok(supported.map(|welcome| (input, welcome)))
}

pub(crate) fn decode_fault(frame: &Frame) -> Status {
    let [code, reason] = frame.number.to_le_bytes();
    crate::received_status(Code::from_i32(code.into()), reason.into(), String::from_utf8_lossy(&frame.body))
}

impl Shared {
    fn send(&self, method: u16, request: &[u8], deadline: Instant) -> Result<ResponseFuture<'_>, Status> {
        let mut state = self.state.lock();
        if let Some(close_reason) = &state.close_reason {
            return Err(close_reason.clone());
        }
        let is_uncontended = state.calls.is_empty() && state.out.is_empty();
        let call = state.next_call_id();
        state.calls.insert(call, CallState::Pending(None, deadline));
        put(&mut state.out, Kind::Call, method, call, request);
        self.flush_or_wake(&mut state, is_uncontended);
        if !std::mem::replace(&mut state.is_timer_active, true) {
            state.wake_task();
        }
        Ok(ResponseFuture { shared: self, call, is_complete: false })
    }

    fn send_one_way<M: Unary>(
        &self,
        method: u16,
        request: &M,
        bytes: usize,
        max_unsent_bytes: usize,
    ) -> Result<bool, Status> {
        let mut state = self.state.lock();
        if let Some(close_reason) = &state.close_reason {
            return Err(close_reason.clone());
        }
        let is_first = state.out.is_empty();
        if state.out.len() + bytes > max_unsent_bytes {
            return Ok(false);
        }
        put_with(&mut state.out, Kind::Note, method, NO_CALL, bytes, |out| {
            request.encode(out).expect("the buffer grows");
        });
        self.flush_or_wake(&mut state, is_first && bytes <= MAX_DIRECT_WRITE_BYTES);
        Ok(true)
    }

    /// Sends the queued frames on the calling thread if `write_directly` is set, and wakes the connection task for any
    /// remainder.
    fn flush_or_wake(&self, state: &mut State, write_directly: bool) {
        // The connection task waits for a full socket, and reports an error to all callers.
        let cx = &mut Context::from_waker(Waker::noop());
        if !(write_directly && matches!(self.poll_send(cx, &mut state.out), Poll::Ready(Ok(())))) {
            state.wake_task();
        }
    }

    /// Writes as much of `out` as the socket accepts. Returns `Ready` once all of it has been sent.
    fn poll_send(&self, cx: &mut Context<'_>, out: &mut BytesMut) -> Poll<io::Result<()>> {
        let mut write = self.write.lock();
        while !out.is_empty() {
            match ready!(Pin::new(&mut *write).poll_write(cx, out))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => out.advance(count),
            }
        }
        out.clear();
        Pin::new(&mut *write).poll_flush(cx)
    }
}

impl State {
    fn next_call_id(&mut self) -> u32 {
        loop {
            self.last_call_id = self.last_call_id.wrapping_add(1);
            if self.last_call_id != NO_CALL && !self.calls.contains_key(&self.last_call_id) {
                return self.last_call_id;
            }
        }
    }

    fn wake_task(&self) {
        if let Some(task) = &self.task {
            task.wake_by_ref();
        }
    }

    /// Stores the result of a call and returns the waker of its caller. The result is dropped if the caller is gone.
    fn complete(&mut self, call: u32, result: Result<Bytes, Status>) -> Option<Waker> {
        let call_state = self.calls.get_mut(&call)?;
        match std::mem::replace(call_state, CallState::Done(result)) {
            CallState::Pending(waker, _) => waker,
            // A duplicate response: keep the first one.
            first @ CallState::Done(_) => {
                *call_state = first;
                None
            }
        }
    }

    /// Fails and cancels the calls that are past their deadline. Returns the wakers of their callers.
    fn expire(&mut self, now: Instant) -> Vec<Waker> {
        let is_expired =
            |call_state: &CallState| matches!(call_state, CallState::Pending(_, deadline) if *deadline <= now);
        let expired: Vec<u32> =
            self.calls.iter().filter(|(_, call_state)| is_expired(call_state)).map(|(call, _)| *call).collect();
        let cancel = |call| {
            put(&mut self.out, Kind::Cancel, 0, call, &[]);
            self.complete(call, Err(status(ErrorKind::Timeout, "timed out waiting for the response")))
        };
        expired.into_iter().filter_map(cancel).collect()
    }
}

/// The future of a call's response. Dropping it cancels the call.
struct ResponseFuture<'a> {
    shared: &'a Shared,
    call: u32,
    is_complete: bool,
}

impl Future for ResponseFuture<'_> {
    type Output = Result<Bytes, Status>;
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.shared.state.lock();
        match state.calls.get_mut(&self.call) {
            Some(CallState::Pending(Some(waker), _)) if waker.will_wake(cx.waker()) => Poll::Pending,
            Some(CallState::Pending(waker, _)) => {
                *waker = Some(cx.waker().clone());
                Poll::Pending
            }
            Some(CallState::Done(_)) | None => match state.calls.remove(&self.call) {
                Some(CallState::Done(result)) => {
                    drop(state);
                    self.is_complete = true;
                    Poll::Ready(result)
                }
                Some(CallState::Pending(..)) | None => panic!("the response future was polled after completion"),
            },
        }
    }
}

impl Drop for ResponseFuture<'_> {
    fn drop(&mut self) {
        if self.is_complete {
            return;
        }
        let mut state = self.shared.state.lock();
        if let Some(CallState::Pending(..)) = state.calls.remove(&self.call) {
            put(&mut state.out, Kind::Cancel, 0, self.call, &[]);
            state.wake_task();
        }
    }
}

/// The task that sends and receives frames for all callers.
struct ConnectionTask {
    shared: Arc<Shared>,
    peer: String,
    read: ReadHalf,
    input: BytesMut,
    /// Whether nothing was received since the timer last fired.
    is_quiet: bool,
    /// Whether a ping was sent when the timer last fired.
    ping_sent: bool,
    /// The keepalive timer, or `None` while it is stopped.
    timer: Option<Pin<Box<Sleep>>>,
}

impl ConnectionTask {
    /// Makes all possible progress. Returns `Ready` once the connection has closed and all callers have been notified.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Err(reason) = self.drive(cx) else { return Poll::Pending };
        let mut wakers = Vec::new();
        let mut state = self.shared.state.lock();
        state.close_reason.get_or_insert_with(|| reason.clone());
        state.ended = true;
        let calls: Vec<u32> = state.calls.keys().copied().collect();
        wakers.extend(calls.into_iter().filter_map(|call| state.complete(call, Err(reason.clone()))));
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        self.shared.ended.notify_waiters();
        Poll::Ready(())
    }

    /// Sends and receives until the socket would block. Errors: the reason why the connection closed.
    fn drive(&mut self, cx: &mut Context<'_>) -> Result<(), Status> {
        loop {
            self.send(cx).map_err(|error| self.connection_error(&error))?;
            self.input.reserve(READ_BYTES);
            match pin!(self.read.read_buf(&mut self.input)).poll(cx) {
                // Check the timer only after draining the socket, so that a response that was read late does not count
                // as silence.
                Poll::Pending => return self.poll_keepalive(cx),
                Poll::Ready(Ok(0)) => return Err(self.connection_error(&io::ErrorKind::UnexpectedEof.into())),
                Poll::Ready(Err(error)) => return Err(self.connection_error(&error)),
                Poll::Ready(Ok(_)) => self.process_input()?,
            }
            self.close_if_drained()?;
        }
    }

    /// Closes the connection if the server accepts no more calls and none is pending. Shutting down the write half
    /// tells the server that it can close. Errors: the reason for closing.
    fn close_if_drained(&self) -> Result<(), Status> {
        let state = self.shared.state.lock();
        match &state.close_reason {
            Some(close_reason) if state.calls.is_empty() => {
                // The connection is finished whether or not the shutdown succeeds.
                let _ = Pin::new(&mut *self.shared.write.lock()).poll_shutdown(&mut Context::from_waker(Waker::noop()));
                Err(close_reason.clone())
            }
            Some(_) | None => Ok(()),
        }
    }

    fn connection_error(&self, error: &io::Error) -> Status {
        status(ErrorKind::Unavailable, format!("the connection to {} failed: {error}", self.peer))
    }

    fn send(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let mut state = self.shared.state.lock();
        if !state.task.as_ref().is_some_and(|task| task.will_wake(cx.waker())) {
            state.task = Some(cx.waker().clone());
        }
        // If the socket is full, the task is woken when it becomes writable.
        let _ = self.shared.poll_send(cx, &mut state.out)?;
        Ok(())
    }

    /// Processes the received frames, and wakes the callers whose responses arrived.
    fn process_input(&mut self) -> Result<(), Status> {
        self.is_quiet = false;
        let mut wakers = Vec::new();
        let mut outcome = Ok(());
        {
            let mut state = self.shared.state.lock();
            loop {
                let result = match take(&mut self.input, MAX_MESSAGE_BYTES) {
                    Ok(None) => break,
                    Ok(Some(frame)) => handle_frame(&mut state, frame),
                    Err(error) => Err(error),
                };
                match result {
                    Ok(waker) => wakers.extend(waker),
                    Err(error) => {
                        outcome = Err(error);
                        break;
                    }
                }
            }
        }
        wakers.into_iter().for_each(Waker::wake);
        outcome.map_err(|error| status(ErrorKind::Unavailable, format!("invalid frame from {}: {error}", self.peer)))
    }

    /// Runs the keepalive timer, which sends pings and expires calls. Errors: the server is unresponsive.
    fn poll_keepalive(&mut self, cx: &mut Context<'_>) -> Result<(), Status> {
        let mut state = self.shared.state.lock();
        if !state.is_timer_active {
            return Ok(());
        }
        let keepalive = &self.shared.keepalive;
        let needs_keepalive = keepalive.always || !state.calls.is_empty();
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(keepalive.ask_after)));
        while timer.as_mut().poll(cx).is_ready() {
            if state.out.is_empty() {
                // Release the buffer that a burst may have grown.
                state.out = BytesMut::new();
            }
            let is_quiet = std::mem::replace(&mut self.is_quiet, true);
            if is_quiet && self.ping_sent && needs_keepalive {
                drop(state);
                return Err(status(ErrorKind::Unavailable, format!("{} is not responding", self.peer)));
            }
            self.ping_sent = is_quiet && needs_keepalive;
            if !needs_keepalive {
                state.is_timer_active = false;
                self.timer = None;
                return Ok(());
            }
            if self.ping_sent {
                put(&mut state.out, Kind::Ping, 0, 0, &[]);
            }
            let now = Instant::now();
            state.expire(now).into_iter().for_each(Waker::wake);
            if !state.out.is_empty() {
                cx.waker().wake_by_ref();
            }
            timer.as_mut().reset(now + if self.ping_sent { keepalive.silence } else { keepalive.ask_after });
        }
        Ok(())
    }
}

fn handle_frame(state: &mut State, frame: Frame) -> Result<Option<Waker>, FrameError> {
    Ok(match frame.kind {
        Kind::Answer => state.complete(frame.call, Ok(frame.body)),
        Kind::Fault if frame.call == NO_CALL => {
            state.close_reason.get_or_insert_with(|| decode_fault(&frame));
            None
        }
        Kind::Fault => state.complete(frame.call, Err(decode_fault(&frame))),
        Kind::Leave => {
            let reason = String::from_utf8_lossy(&frame.body);
            state.close_reason.get_or_insert_with(|| status(ErrorKind::Unavailable, reason));
            None
        }
        Kind::Pong => None,
        Kind::Ping => {
            put(&mut state.out, Kind::Pong, 0, 0, &[]);
            state.wake_task();
            None
        }
        Kind::Hello
        | Kind::Welcome
        | Kind::Call
        | Kind::Cancel
        | Kind::Note
        | Kind::Read
        | Kind::Data
        | Kind::Borrow
        | Kind::Lent
        | Kind::Write
        | Kind::Flush
        | Kind::Commit
        | Kind::Keep => {
            return Err(FrameError::Place(frame.kind));
        }
    })
}
