//! The server side of a native protocol connection: handshake and call dispatch.

use super::lease_server::{FdLease, LeaseHandler, LeaseRequest, LeaseService, LeaseSocket};
use super::read_server::{self, Parts, ReadHandler, ReadPriority};
use super::wire::{Frame, FrameError, Kind, NO_CALL, put, take};
use super::write_server::{WriteHandler, WriteSinkFuture};
use super::{MAX_CALLS, NEWEST_VERSION, OLDEST_VERSION, VERSION_REASONS};
use crate::auth::assertion::Subject;
use crate::auth::groups::GroupList;
use crate::auth::identify::{Access, Identify};
use crate::auth::sasl::{Impersonation, MAX_HANDSHAKE_BYTES, authorize, parse_plain};
use crate::reason::attached_reason;
use crate::security::{Authenticated, Role};
use crate::server::calls::ActiveCall;
use crate::server::latencies::CallLatencies;
use crate::server::{Core, MAX_RESPONSE_BYTES, Opened, OverloadMonitor, is_never_shed, send_and_close};
use crate::status::status;
use crate::stream::Stream;
use bytes::{Bytes, BytesMut};
use futures::future::{AbortHandle, Abortable, BoxFuture, FutureExt, ready};
use futures::stream::{FuturesUnordered, StreamExt};
use hashbrown::HashMap;
use prost::Message;
use proto::internal::{FramesHello, FramesWelcome, ReadBlock, WriteBytes};
use proto::{Calls, Unary};
use std::fmt;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tonic::transport::server::TcpConnectInfo;
use tonic::{Request, Response, Status};
use types::{ErrorKind, Monotonic, Principal, Proof, Reason};

/// Maximum size of the hello frame.
pub(super) const MAX_HELLO_BYTES: usize = MAX_HANDSHAKE_BYTES;
/// Limit on unsent responses. At this limit, the server neither starts nor polls calls until the client reads.
const MAX_UNSENT_BYTES: usize = 1 << 20;
/// The range of the read buffer's size. It shrinks under light traffic, so that a quiet connection uses little memory.
const READ_BYTES: std::ops::RangeInclusive<usize> = 4 << 10..=256 << 10;
/// Maximum frames processed before yielding to the thread's other tasks.
const MAX_FRAMES_PER_POLL: usize = 128;

type HandlerFuture = BoxFuture<'static, Result<Vec<u8>, Status>>;
type Handler = Box<dyn Fn(Bytes, Option<Arc<Principal>>, Origin) -> HandlerFuture + Send + Sync>;

/// The connection on which a request arrived.
#[derive(Default)]
struct Origin {
    address: Option<SocketAddr>,
    identity: Option<Arc<Authenticated>>,
}

/// The methods and block handlers that a port serves over the native protocol. A server has one, shared by its threads.
/// Methods are added through [`Calls`].
pub struct NativeService {
    /// `None` if the methods authenticate callers themselves.
    pub(super) auth: Option<Authenticator>,
    paths: Vec<String>,
    methods: Vec<(Access, Handler)>,
    /// `None` if the port does not serve block reads.
    pub(super) reads: Option<ReadHandler>,
    /// `None` if the port does not accept writes.
    pub(super) writes: Option<WriteHandler>,
    /// `None` if the port does not lease blocks.
    pub(super) leases: Option<LeaseService>,
    latencies: Option<Arc<CallLatencies>>,
}

/// Determines the identity of callers.
pub(super) struct Authenticator {
    pub(super) identify: Identify,
    impersonation: Impersonation,
}

impl NativeService {
    /// Creates a service that identifies its callers. `identify` must be the layer of the same port.
    pub fn new(identify: Identify, impersonation: Impersonation) -> NativeService {
        NativeService { auth: Some(Authenticator { identify, impersonation }), ..NativeService::without_identity() }
    }

    /// Creates a service for a port whose methods authenticate callers themselves. Its requests have no principal.
    pub fn without_identity() -> NativeService {
        let (paths, methods) = (Vec::new(), Vec::new());
        NativeService { auth: None, paths, methods, reads: None, writes: None, leases: None, latencies: None }
    }

    /// Records the latency of the methods that are added after this call.
    pub fn timed(self, latencies: Arc<CallLatencies>) -> NativeService {
        NativeService { latencies: Some(latencies), ..self }
    }

    /// Adds block reads. `reads` returns the parts of a read in order, or an error. Its stream is dropped when the
    /// client disconnects.
    pub fn with_reads(
        self,
        reads: impl Fn(ReadBlock, Arc<Principal>, ReadPriority) -> Parts + Send + Sync + 'static,
    ) -> NativeService {
        NativeService { reads: Some(Box::new(reads)), ..self }
    }

    /// Adds writes, which use block connections. `writes` returns the sink for one write, or an error.
    pub fn with_writes(
        self,
        writes: impl Fn(WriteBytes, Arc<Principal>) -> WriteSinkFuture + Send + Sync + 'static,
    ) -> NativeService {
        NativeService { writes: Some(Box::new(writes)), ..self }
    }

    /// Adds block leases on `socket`, whose address is advertised to clients. `handler` returns a lease for each block,
    /// or `None` if the client must use an ordinary read.
    pub fn with_leases<F>(
        self,
        socket: LeaseSocket,
        handler: impl Fn(LeaseRequest, Arc<Principal>) -> F + Send + Sync + 'static,
    ) -> NativeService
    where
        F: Future<Output = Vec<Option<FdLease>>> + Send + 'static,
    {
        let handler: LeaseHandler = Box::new(move |request, caller| handler(request, caller).boxed());
        NativeService { leases: Some(LeaseService { socket, handler }), ..self }
    }

    /// Calls `method` directly, as if from a connection authenticated as `caller`. This supports clusters that run
    /// without a network.
    ///
    /// Errors: the method's status; UNIMPLEMENTED, INVALID_ARGUMENT and RESOURCE_EXHAUSTED as for a remote client.
    /// Cost: a linear search of the method paths.
    pub fn call_in_process(
        &self,
        method: &str,
        request: Bytes,
        caller: Option<Arc<Principal>>,
    ) -> BoxFuture<'static, Result<Vec<u8>, Status>> {
        match self.paths.iter().position(|path| path == method) {
            Some(number) => (self.methods[number].1)(request, caller, Origin::default()),
            None => ready(Err(status(ErrorKind::Unimplemented, format!("there is no method {method}")))).boxed(),
        }
    }
}

impl fmt::Debug for NativeService {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("NativeService").field("methods", &self.paths).finish_non_exhaustive()
    }
}

impl Calls for NativeService {
    /// Panics if the method is already registered.
    fn with<M, F>(mut self, method: impl Fn(Request<M>) -> F + Send + Sync + 'static) -> NativeService
    where
        M: Unary,
        F: Future<Output = Result<Response<M::Answer>, Status>> + Send + 'static,
    {
        assert!(!self.paths.iter().any(|path| path == M::PATH), "method {} is served twice", M::PATH);
        let timings = self.latencies.as_ref().map(|latencies| latencies.for_method(M::PATH));
        let handler = move |body: Bytes, caller: Option<Arc<Principal>>, origin: Origin| -> HandlerFuture {
            let message = match M::decode(body) {
                Ok(message) => message,
                Err(error) => return ready(Err(decode_error(M::PATH, &error))).boxed(),
            };
            let mut request = Request::new(message);
            if let Some(caller) = caller {
                request.extensions_mut().insert(caller);
                request.extensions_mut().insert(TcpConnectInfo { local_addr: None, remote_addr: origin.address });
                if let Some(identity) = origin.identity {
                    request.extensions_mut().insert(identity);
                }
            }
            let timing = timings.clone().map(|timings| (timings, std::time::Instant::now()));
            let response = method(request);
            Box::pin(async move {
                let response = response.await;
                if let Some((timings, started)) = timing {
                    timings.record(started.elapsed());
                }
                encode(&response?.into_inner())
            })
        };
        self.paths.push(M::PATH.to_owned());
        self.methods.push((Access::of(M::PATH), Box::new(handler)));
        self
    }
}

fn decode_error(path: &str, error: &prost::DecodeError) -> Status {
    status(ErrorKind::Invalid, format!("cannot decode the request for {path}: {error}"))
}

fn encode(response: &impl Message) -> Result<Vec<u8>, Status> {
    let bytes = response.encoded_len();
    if bytes > MAX_RESPONSE_BYTES {
        let why = format!("the response has {bytes} bytes, but the limit is {MAX_RESPONSE_BYTES}; request less data");
        return Err(status(ErrorKind::Full, why));
    }
    Ok(response.encode_to_vec())
}

/// Serves a connection until the client disconnects or the server has drained it.
pub(crate) async fn serve(opened: Opened, core: Core) {
    let service = core.native.clone().expect("the native preface is recognised only with a native service");
    let Opened { mut stream, buffered, identity } = opened;
    let mut input = BytesMut::from(buffered);
    let handshake = tokio::select! {
        handshake = tokio::time::timeout(core.config.opening_timeout, accept_handshake(&mut stream, &mut input, &service, identity)) => handshake,
        _ = core.stopping.begun() => return,
    };
    let Ok(Ok(Some(caller))) = handshake else { return };
    if caller.reads {
        return read_server::serve(stream, input, service, caller, &core).await;
    }
    let peer = stream.socket().peer_addr().ok();
    let mut session = CallSession {
        stream,
        peer,
        service,
        caller,
        input,
        out: BytesMut::new(),
        read_bytes: *READ_BYTES.start(),
        limit: core.config.max_message_bytes,
        in_flight: FuturesUnordered::new(),
        handles: HashMap::new(),
        is_draining: false,
        overload_monitor: core.overload_monitor.clone(),
        arrived_after: None,
    };
    let mut stopping = pin!(core.stopping.begun());
    match poll_fn(|cx| session.poll(cx, stopping.as_mut())).await {
        Ok(()) => send_and_close(session.stream, &session.out).await,
        Err(error) => tracing::debug!(?peer, %error, "connection ended"),
    }
}

/// The identity of a client, and the purpose of its connection.
pub(super) struct Caller {
    /// `None` if the client did not identify itself.
    subject: Option<Subject>,
    /// The user that impersonates the subject on a plaintext connection.
    proxy: Option<String>,
    /// `None` on a plaintext connection.
    identity: Option<Arc<Authenticated>>,
    /// The principal of the last request, and the mapped groups from which it was built.
    cached: Option<(GroupList, Arc<Principal>)>,
    /// Whether this is a block connection, which carries reads and writes instead of calls.
    reads: bool,
    /// The newest protocol version that both sides support.
    pub(super) version: u32,
}

impl Caller {
    /// Returns false if the connection's credential shows that the caller is not a worker.
    pub(super) fn may_be_worker(&self) -> bool {
        self.identity.as_ref().is_none_or(|identity| identity.credential.role == Role::Worker)
    }

    /// Returns the effective user for a method with this `access`, and how the identity was established. Errors: the
    /// caller must authenticate.
    fn user<'a>(&'a self, identify: &'a Identify, access: Access) -> Result<(&'a str, Proof), Status> {
        if let Some(proxy) = &self.proxy {
            identify.groups().check_enabled(proxy)?;
        }
        match (&self.subject, identify.assumed_user(access)) {
            (Some(subject), _) => Ok((&subject.user, Proof::Claimed)),
            (None, Some(user)) => Ok((user, Proof::Assumed)),
            (None, None) => {
                let why = "this call needs a user; set goosefs.security.authentication.type=SIMPLE on the client";
                Err(status(ErrorKind::Unauthenticated, why))
            }
        }
    }

    /// Returns the principal for a block request. Errors: the caller must authenticate.
    pub(super) async fn block_principal(&mut self, identify: &Identify) -> Result<Arc<Principal>, Status> {
        let mapped = identify.groups().lookup(self.user(identify, Access::Tolerant)?.0).await;
        self.principal(identify, Access::Tolerant, mapped)
    }

    /// Returns the principal of a caller whose user has the `mapped` groups. It is reused while they are cached.
    fn principal(&mut self, identify: &Identify, access: Access, mapped: GroupList) -> Result<Arc<Principal>, Status> {
        let principal = match self.cached.as_ref().filter(|(groups, _)| Arc::ptr_eq(groups, &mapped)) {
            Some((_, principal)) => principal.clone(),
            None => {
                let (user, proof) = self.user(identify, access)?;
                let principal = identify.principal(self.subject_named(user), &mapped, proof);
                self.cached.insert((mapped, principal)).1.clone()
            }
        };
        identify.check(&principal, self.identity.as_deref())?;
        Ok(principal)
    }

    /// Returns the subject of the handshake, or else the assumed `user`.
    fn subject_named(&self, user: &str) -> Subject {
        self.subject.clone().unwrap_or_else(|| Subject { user: user.to_owned(), groups: None })
    }
}

/// Reads the client's hello frame and responds to it. Returns `None` if the client disconnected or was rejected.
pub(super) async fn accept_handshake(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    input: &mut BytesMut,
    service: &NativeService,
    identity: Option<Arc<Authenticated>>,
) -> io::Result<Option<Caller>> {
    let first = loop {
        match take(input, MAX_HELLO_BYTES) {
            Ok(Some(frame)) => break Ok(frame),
            Ok(None) => {}
            Err(error) => break Err(error),
        }
        if stream.read_buf(input).await? == 0 {
            return Ok(None);
        }
    };
    let mut out = BytesMut::new();
    let admitted = match first {
        Ok(frame) => admit(frame, service, identity).await,
        Err(error) => Err(status(ErrorKind::Invalid, error.to_string())),
    };
    match &admitted {
        Ok(caller) => {
            let (methods, reads, writes) = (service.paths.clone(), service.reads.is_some(), service.writes.is_some());
            let lease_address =
                service.leases.as_ref().map(|leases| leases.socket.address().to_owned()).unwrap_or_default();
            let local_socket_id = service.leases.as_ref().filter(|_| reads).map_or(0, |leases| leases.socket.id);
            let welcome = FramesWelcome {
                version: caller.version,
                release: release(),
                methods,
                reads,
                lends_at: lease_address,
                writes,
                near: local_socket_id,
            };
            put(&mut out, Kind::Welcome, 0, 0, &welcome.encode_to_vec());
        }
        Err(error) => put_fault(&mut out, OLDEST_VERSION, NO_CALL, error),
    }
    stream.write_all(&out).await?;
    stream.flush().await?;
    Ok(admitted.ok())
}

pub(super) fn release() -> String {
    env!("CARGO_PKG_VERSION").to_owned()
}

async fn admit(frame: Frame, service: &NativeService, identity: Option<Arc<Authenticated>>) -> Result<Caller, Status> {
    if frame.kind != Kind::Hello {
        return Err(status(ErrorKind::Invalid, FrameError::Place(frame.kind).to_string()));
    }
    let hello = FramesHello::decode(frame.body)
        .map_err(|error| status(ErrorKind::Invalid, format!("cannot decode the first frame: {error}")))?;
    if hello.oldest > NEWEST_VERSION || hello.newest < OLDEST_VERSION {
        let why = format!(
            "this server ({}) supports versions {OLDEST_VERSION} to {NEWEST_VERSION} of the native protocol, but the client ({}) \
             supports {} to {}; upgrade the older one",
            release(),
            hello.release,
            hello.oldest,
            hello.newest
        );
        return Err(status(ErrorKind::Unimplemented, why));
    }
    let version = hello.newest.min(NEWEST_VERSION);
    let reads = hello.reads && service.reads.is_some();
    let (None, Some(auth), Some(plain)) = (&identity, &service.auth, hello.plain) else {
        let subject = identity.as_ref().map(|identity| identity.effective_subject());
        return Ok(Caller { subject, proxy: None, identity, cached: None, reads, version });
    };
    let groups = auth.identify.groups();
    let plain = parse_plain(&plain)?;
    let proxy = plain.authzid.is_some().then(|| plain.user.clone());
    let subject = authorize(plain, &auth.impersonation, groups).await?;
    // Warm the group cache, so that the first call does not wait for the lookup.
    groups.lookup(&subject.user).await;
    Ok(Caller { subject: Some(subject), proxy, identity, cached: None, reads, version })
}

/// Returns the frame that refuses a hello or a login.
pub(crate) fn refusal_frame(why: &Status) -> BytesMut {
    let mut out = BytesMut::new();
    put_fault(&mut out, OLDEST_VERSION, NO_CALL, why);
    out
}

pub(super) fn put_fault(out: &mut BytesMut, version: u32, call: u32, error: &Status) {
    let code = u8::try_from(i32::from(error.code())).expect("status codes are small");
    let reason = attached_reason(error).filter(|_| version >= VERSION_REASONS).map_or(0, Reason::to_wire);
    put(out, Kind::Fault, u16::from_le_bytes([code, reason]), call, error.message().as_bytes());
}

/// A call that did not complete on its first poll.
struct InFlightCall {
    call: u32,
    future: HandlerFuture,
    _active: ActiveCall,
}

impl Future for InFlightCall {
    type Output = (u32, Result<Vec<u8>, Status>);
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let result = ready!(self.future.poll_unpin(cx));
        Poll::Ready((self.call, result))
    }
}

/// The state of a connection that carries calls.
///
/// Invariant: `handles` has exactly the calls in `in_flight` that are neither cancelled nor one-way messages.
struct CallSession {
    stream: Stream,
    peer: Option<SocketAddr>,
    service: Arc<NativeService>,
    caller: Caller,
    input: BytesMut,
    out: BytesMut,
    /// The capacity to reserve for the next read.
    read_bytes: usize,
    /// Maximum size of a frame body.
    limit: usize,
    in_flight: FuturesUnordered<Abortable<InFlightCall>>,
    handles: HashMap<u32, AbortHandle>,
    /// Whether the server is stopping and accepts no more calls.
    is_draining: bool,
    overload_monitor: OverloadMonitor,
    /// A lower bound on the arrival time of the data in `input`. `None` if it arrived since the previous poll, or if
    /// there is none.
    arrived_after: Option<Monotonic>,
}

impl CallSession {
    /// Makes all possible progress. Returns `Ready` when the connection is finished. `out` then holds the final bytes
    /// to send.
    fn poll(&mut self, cx: &mut Context<'_>, mut stopping: Pin<&mut impl Future>) -> Poll<io::Result<()>> {
        if !self.is_draining && stopping.as_mut().poll(cx).is_ready() {
            self.is_draining = true;
            put(
                &mut self.out,
                Kind::Leave,
                0,
                0,
                b"this server is stopping; connect to another server, or retry shortly",
            );
        }
        loop {
            let has_responses = self.collect_responses(cx);
            let Ok(has_frames) = self.process_frames(cx) else { return Poll::Ready(Ok(())) };
            let sent = self.send(cx)?;
            if self.is_draining && self.in_flight.is_empty() && sent {
                return Poll::Ready(Ok(()));
            }
            // The task is woken when the client reads and the socket becomes writable.
            if self.out.len() >= MAX_UNSENT_BYTES {
                return Poll::Pending;
            }
            // At the call limit, the task is woken when a call completes. Work that was deferred because of a limit has
            // no other wake-up, so schedule one now.
            let is_busy = self.in_flight.len() >= MAX_CALLS;
            if has_responses || (has_frames && !is_busy) {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            if is_busy {
                return Poll::Pending;
            }
            if ready!(self.receive(cx))? == 0 {
                return Poll::Ready(Ok(()));
            }
        }
    }

    /// Encodes the results of completed calls. Returns whether more results may be ready.
    fn collect_responses(&mut self, cx: &mut Context<'_>) -> bool {
        while self.out.len() < MAX_UNSENT_BYTES {
            match self.in_flight.poll_next_unpin(cx) {
                Poll::Ready(Some(Ok((call, result)))) => {
                    self.handles.remove(&call);
                    self.put_result(call, result);
                }
                // The call was cancelled, and its handle is already removed.
                Poll::Ready(Some(Err(_))) => {}
                Poll::Ready(None) | Poll::Pending => return false,
            }
        }
        true
    }

    /// Processes up to [`MAX_FRAMES_PER_POLL`] received frames. Returns whether more may be waiting. Errors: a frame is
    /// invalid. The reason is then queued for the client.
    fn process_frames(&mut self, cx: &mut Context<'_>) -> Result<bool, FrameError> {
        for _ in 0..MAX_FRAMES_PER_POLL {
            if self.out.len() >= MAX_UNSENT_BYTES || self.in_flight.len() >= MAX_CALLS {
                return Ok(true);
            }
            let result = match take(&mut self.input, self.limit) {
                Ok(None) => return Ok(false),
                Ok(Some(frame)) => self.handle_frame(frame, cx),
                Err(error) => Err(error),
            };
            if let Err(error) = result {
                tracing::debug!(peer = ?self.peer, broken = %error, "received an invalid frame");
                put(&mut self.out, Kind::Leave, 0, 0, error.to_string().as_bytes());
                return Err(error);
            }
        }
        Ok(true)
    }

    fn handle_frame(&mut self, frame: Frame, cx: &mut Context<'_>) -> Result<(), FrameError> {
        match frame.kind {
            Kind::Call if frame.call == NO_CALL || self.handles.contains_key(&frame.call) => {
                return Err(FrameError::Place(Kind::Call));
            }
            Kind::Call | Kind::Note => self.start_call(frame, cx),
            Kind::Cancel => {
                if let Some(handle) = self.handles.remove(&frame.call) {
                    handle.abort();
                }
            }
            Kind::Ping => put(&mut self.out, Kind::Pong, 0, 0, &[]),
            Kind::Pong => {}
            Kind::Hello
            | Kind::Welcome
            | Kind::Answer
            | Kind::Fault
            | Kind::Leave
            | Kind::Read
            | Kind::Data
            | Kind::Borrow
            | Kind::Lent
            | Kind::Write
            | Kind::Flush
            | Kind::Commit
            | Kind::Keep => return Err(FrameError::Place(frame.kind)),
        }
        Ok(())
    }

    /// Starts a call or a one-way message. If the handler completes on its first poll, the response is queued
    /// immediately.
    fn start_call(&mut self, frame: Frame, cx: &mut Context<'_>) {
        let call = if frame.kind == Kind::Note { NO_CALL } else { frame.call };
        // One-way messages are never shed: a rejection would close the connection, and the client would have to resend
        // everything.
        let arrived_after = *self.arrived_after.get_or_insert_with(|| self.overload_monitor.arrived_after());
        let is_exempt = || self.service.paths.get(usize::from(frame.number)).is_some_and(|path| is_never_shed(path));
        if frame.kind == Kind::Call && !self.overload_monitor.admits(arrived_after) && !is_exempt() {
            return put_fault(&mut self.out, self.caller.version, call, &self.overload_monitor.reject());
        }
        let mut future = match self.invoke_handler(frame.number, frame.body) {
            Ok(future) => future,
            Err(error) => return put_fault(&mut self.out, self.caller.version, call, &error),
        };
        // Buffered input is probably another call, so count it as active on this thread too.
        let (active, _next) = (ActiveCall::begin(), (!self.input.is_empty()).then(ActiveCall::begin));
        match future.poll_unpin(cx) {
            Poll::Ready(result) => self.put_result(call, result),
            Poll::Pending => {
                let (handle, registration) = AbortHandle::new_pair();
                if call != NO_CALL {
                    self.handles.insert(call, handle);
                }
                self.in_flight.push(Abortable::new(InFlightCall { call, future, _active: active }, registration));
            }
        }
    }

    fn invoke_handler(&mut self, method: u16, body: Bytes) -> Result<HandlerFuture, Status> {
        let (service, peer) = (&self.service, Origin { address: self.peer, identity: self.caller.identity.clone() });
        if self.is_draining {
            return Err(status(
                ErrorKind::Unavailable,
                "this server is stopping; try another server, or retry shortly",
            ));
        }
        let Some((access, handler)) = service.methods.get(usize::from(method)) else {
            return Err(status(ErrorKind::Unimplemented, format!("method {method} was not offered in the handshake")));
        };
        let identify = match &service.auth {
            Some(auth) if *access != Access::Unauthenticated => &auth.identify,
            Some(_) | None => return Ok(handler(body, None, peer)),
        };
        let (user, proof) = self.caller.user(identify, *access)?;
        let Some(groups) = identify.groups().cached(user) else {
            let (identify, service) = (identify.clone(), service.clone());
            let (subject, method) = (self.caller.subject_named(user), usize::from(method));
            return Ok(Box::pin(async move {
                let groups = identify.groups().lookup(&subject.user).await;
                let (_, handler) = &service.methods[method];
                let principal = identify.principal(subject, &groups, proof);
                identify.check(&principal, peer.identity.as_deref())?;
                handler(body, Some(principal), peer).await
            }));
        };
        let principal = self.caller.principal(identify, *access, groups)?;
        Ok(handler(body, Some(principal), peer))
    }

    /// Writes as much of `out` as the socket accepts. Returns whether all of it was written.
    fn send(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        while !self.out.is_empty() {
            match pin!(self.stream.write_buf(&mut self.out)).poll(cx) {
                Poll::Ready(sent) => sent?,
                Poll::Pending => return Ok(false),
            };
        }
        Ok(Pin::new(&mut self.stream).poll_flush(cx)?.is_ready())
    }

    /// Reads the available data and returns its length. An idle connection releases its buffers.
    fn receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        self.input.reserve(self.read_bytes);
        let spare_capacity = self.input.capacity() - self.input.len();
        match pin!(self.stream.read_buf(&mut self.input)).poll(cx) {
            Poll::Ready(read) => {
                let read = read?;
                self.arrived_after = None;
                if read == spare_capacity {
                    self.read_bytes = (self.read_bytes * 2).min(*READ_BYTES.end());
                } else if read < self.read_bytes / 4 {
                    self.read_bytes = (self.read_bytes / 2).max(*READ_BYTES.start());
                }
                Poll::Ready(Ok(read))
            }
            Poll::Pending => {
                if self.input.is_empty() {
                    self.input = BytesMut::new();
                }
                if self.out.is_empty() {
                    self.out = BytesMut::new();
                }
                Poll::Pending
            }
        }
    }

    fn put_result(&mut self, call: u32, result: Result<Vec<u8>, Status>) {
        match result {
            Ok(_) if call == NO_CALL => {}
            Ok(response) => put(&mut self.out, Kind::Answer, 0, call, &response),
            Err(error) => put_fault(&mut self.out, self.caller.version, call, &error),
        }
    }
}
