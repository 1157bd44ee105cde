//! The opening of a connection: protocol detection, TLS and the login. A refused client gets the reason in its own
//! protocol, and never reaches a service.

use super::Core;
use super::dedicated::{DedicatedThreads, ThreadSlot};
use super::preface::{self, ForeignProtocol, Preface, send_and_close};
use super::socket::Socket;
use crate::grpc::routes::Body;
use crate::native::refusal_frame;
use crate::security::Authenticated;
use crate::stream::Stream;
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::net::TcpStream;
use tonic::Status;

/// HTTP/1.1 is offered only so that a browser gets an explanation.
const ALPN_PROTOCOLS: &[&str] = &["h2", "http/1.1"];
const REFUSED_STREAMS_MAX: u32 = 16;

/// A connection on its way to a thread.
pub(crate) struct Accepted {
    pub socket: std::net::TcpStream,
    /// The bytes that were already read.
    pub buffered: Vec<u8>,
    /// Set if the client has already logged in, on the UNIX socket.
    pub identity: Option<Arc<Authenticated>>,
}

/// An admitted connection.
pub(crate) struct Opened {
    pub stream: Stream,
    /// The bytes that were already read. They include the HTTP/2 preface, but not the native one.
    pub buffered: Bytes,
    /// `None` for a plaintext connection.
    pub identity: Option<Arc<Authenticated>>,
}

pub(super) enum Outcome {
    Http2(Opened),
    Native(Opened),
    /// The opening continues on this thread.
    Dedicated(ThreadSlot, Accepted),
}

/// Opens a connection within the port's limits. Returns `None` if the client was refused or has gone.
pub(super) fn open<'a>(
    accepted: Accepted,
    core: &'a Core,
    threads: Option<&'a DedicatedThreads>,
) -> BoxFuture<'a, Option<Outcome>> {
    Box::pin(async move {
        let opening = core.gate.limit(accepted.socket.peer_addr().ok(), Box::pin(negotiate(accepted, core, threads)));
        tokio::select! {
            outcome = tokio::time::timeout(core.config.opening_timeout, opening) => outcome.ok()??,
            _ = core.stopping.begun() => None,
        }
    })
}

/// Like [`open`], for a UNIX socket, which speaks only the native protocol.
pub(crate) async fn open_local(socket: std::net::TcpStream, core: &Core) -> Option<Opened> {
    match open(Accepted { socket, buffered: Vec::new(), identity: None }, core, None).await? {
        Outcome::Native(opened) if !opened.stream.is_tls() => Some(opened),
        Outcome::Native(_) | Outcome::Http2(_) | Outcome::Dedicated(..) => None,
    }
}

async fn negotiate(accepted: Accepted, core: &Core, mut threads: Option<&DedicatedThreads>) -> Option<Outcome> {
    let Accepted { socket, mut buffered, mut identity } = accepted;
    let is_local = rustix::net::sockopt::socket_domain(&socket) == Ok(rustix::net::AddressFamily::UNIX);
    let mut stream = Stream::Plain(TcpStream::from_std(socket).ok()?);
    loop {
        // A thread can be requested only by the very first bytes.
        let threads = threads.take();
        buffered = match preface::read(&mut stream, buffered, threads.is_some(), core.native.is_some()).await.ok()? {
            Preface::Dedicated(rest) => match threads.and_then(DedicatedThreads::try_reserve) {
                Some(thread) => {
                    let socket = stream.into_socket().into_std().ok()?;
                    return Some(Outcome::Dedicated(thread, Accepted { socket, buffered: rest, identity }));
                }
                None => rest,
            },
            Preface::Tls(received) if core.gate.accepts_tls() && identity.is_none() => {
                stream = core.gate.handshake(stream.into_socket(), &received, ALPN_PROTOCOLS).await?;
                Vec::new()
            }
            Preface::Login(rest) if identity.is_none() => {
                let mut input = BytesMut::from(&rest[..]);
                match core.gate.log_in(&mut stream, &mut input, is_local).await.ok()? {
                    Ok(admitted) => identity = Some(admitted),
                    Err(why) => return refuse_native(stream, &why).await,
                }
                if is_local {
                    stream = Stream::Plain(stream.into_socket());
                }
                input.to_vec()
            }
            Preface::Native(rest) => {
                return match admit(&stream, identity, core).await {
                    Ok(identity) => Some(Outcome::Native(Opened { stream, buffered: rest.into(), identity })),
                    Err(why) => refuse_native(stream, &why).await,
                };
            }
            Preface::Http2(buffered) => {
                return match admit(&stream, identity, core).await {
                    Ok(identity) => Some(Outcome::Http2(Opened { stream, buffered, identity })),
                    Err(why) => refuse_grpc(Socket::new(buffered, stream), why).await,
                };
            }
            Preface::Tls(_) => return refuse_foreign(stream, ForeignProtocol::Tls, core).await,
            Preface::Foreign(protocol) => return refuse_foreign(stream, protocol, core).await,
            Preface::Login(_) | Preface::Closed => return None,
        };
    }
}

async fn admit(
    stream: &Stream,
    logged_in: Option<Arc<Authenticated>>,
    core: &Core,
) -> Result<Option<Arc<Authenticated>>, Status> {
    if logged_in.is_some() { Ok(logged_in) } else { core.gate.admit(stream).await }
}

async fn refuse_native(stream: Stream, why: &Status) -> Option<Outcome> {
    send_and_close(stream, &refusal_frame(why)).await;
    None
}

/// Fails every call with `why`, until the time for the opening is over.
async fn refuse_grpc(socket: Socket, why: Status) -> Option<Outcome> {
    let refuse = service_fn(move |_| std::future::ready(Ok::<_, Infallible>(why.clone().into_http::<Body>())));
    let mut builder = http2::Builder::new(TokioExecutor::new());
    let connection = builder.max_concurrent_streams(REFUSED_STREAMS_MAX).serve_connection(TokioIo::new(socket), refuse);
    // The client is refused however the connection ends.
    let _ = connection.await;
    None
}

async fn refuse_foreign(stream: Stream, protocol: ForeignProtocol, core: &Core) -> Option<Outcome> {
    tracing::debug!(peer = ?stream.socket().peer_addr().ok(), ?protocol, "rejected a client with an unsupported protocol");
    preface::reject_foreign(stream, protocol, core).await;
    None
}
