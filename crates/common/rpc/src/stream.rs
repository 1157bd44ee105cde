//! A connection's byte stream, with or without TLS.
//!
//! TLS holds back data while the socket is full, so every writer must flush.

use bytes::{Buf, BytesMut};
use socket2::SockRef;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

/// The range of the ciphertext buffer's size. It grows while reads fill it.
const READ_BYTES: std::ops::RangeInclusive<usize> = 4 << 10..=256 << 10;

pub(crate) type ReadHalf = Box<dyn AsyncRead + Send + Unpin>;
pub(crate) type WriteHalf = Box<dyn AsyncWrite + Send + Unpin>;

#[derive(Debug)]
pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<Buffered>>),
}

impl Stream {
    pub(crate) fn socket(&self) -> &TcpStream {
        match self {
            Stream::Plain(socket) => socket,
            Stream::Tls(tls) => &tls.get_ref().0.socket,
        }
    }

    pub(crate) fn is_tls(&self) -> bool {
        matches!(self, Stream::Tls(_))
    }

    /// Returns the socket, and discards any TLS state.
    pub(crate) fn into_socket(self) -> TcpStream {
        match self {
            Stream::Plain(socket) => socket,
            Stream::Tls(tls) => match *tls {
                TlsStream::Client(tls) => tls.into_inner().0.socket,
                TlsStream::Server(tls) => tls.into_inner().0.socket,
            },
        }
    }

    pub(crate) fn into_split(self) -> (ReadHalf, WriteHalf) {
        match self {
            Stream::Plain(socket) => {
                let (read, write) = socket.into_split();
                (Box::new(read), Box::new(write))
            }
            Stream::Tls(_) => {
                let (read, write) = tokio::io::split(self);
                (Box::new(read), Box::new(write))
            }
        }
    }

    /// Waits until a read can make progress. Cancel-safe.
    pub(crate) async fn readable(&mut self) -> io::Result<()> {
        match self {
            Stream::Plain(socket) => socket.readable().await,
            Stream::Tls(tls) => poll_fn(|cx| Pin::new(&mut **tls).poll_fill_buf(cx).map_ok(|_| ())).await,
        }
    }

    /// Returns whether the connection is open and has no unread data.
    pub(crate) fn is_quiet(&self) -> bool {
        if let Stream::Tls(tls) = self
            && let (buffered, session) = tls.get_ref()
            && !(buffered.input.is_empty() && session.wants_read())
        {
            return false;
        }
        let peeked = SockRef::from(self.socket()).peek(&mut [MaybeUninit::uninit()]);
        peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    fn writer(&mut self) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        match self {
            Stream::Plain(socket) => Pin::new(socket),
            Stream::Tls(tls) => Pin::new(&mut **tls),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(socket) => Pin::new(socket).poll_read(cx, buf),
            Stream::Tls(tls) => match ready!(Pin::new(&mut **tls).poll_read(cx, buf)) {
                // The peer sent no `close_notify`. Our protocols detect truncation by their own framing.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
                read => Poll::Ready(read),
            },
        }
    }
}

/// The socket under TLS. rustls reads 4 KiB at a time, so without this buffer a record would cost four system calls.
#[derive(Debug)]
pub(crate) struct Buffered {
    socket: TcpStream,
    input: BytesMut,
    read_bytes: usize,
}

impl Buffered {
    /// Wraps a socket from which `received` has already been read.
    pub(crate) fn new(socket: TcpStream, received: &[u8]) -> Buffered {
        Buffered { socket, input: received.into(), read_bytes: *READ_BYTES.start() }
    }

    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.socket.poll_read_ready(cx)?.is_ready() {
            self.input.reserve(self.read_bytes);
            if let Poll::Ready(read) = pin!(self.socket.read_buf(&mut self.input)).poll(cx)? {
                self.read_bytes = (read * 4).max(self.read_bytes / 2).clamp(*READ_BYTES.start(), *READ_BYTES.end());
                return Poll::Ready(Ok(()));
            }
        }
        // An idle connection keeps no buffer.
        self.input = BytesMut::new();
        Poll::Pending
    }

    fn writer(&mut self) -> Pin<&mut TcpStream> {
        Pin::new(&mut self.socket)
    }
}

impl AsyncRead for Buffered {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.input.is_empty() {
            ready!(self.poll_fill(cx))?;
        }
        let count = self.input.len().min(buf.remaining());
        buf.put_slice(&self.input[..count]);
        self.input.advance(count);
        Poll::Ready(Ok(()))
    }
}

/// Implements `AsyncWrite` by forwarding to the type's `writer` method.
macro_rules! forward_writes {
    ($type:ty) => {
        impl AsyncWrite for $type {
            fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
                self.writer().poll_write(cx, bytes)
            }

            fn poll_write_vectored(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                slices: &[IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                self.writer().poll_write_vectored(cx, slices)
            }

            fn is_write_vectored(&self) -> bool {
                true
            }

            fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                self.writer().poll_flush(cx)
            }

            fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                self.writer().poll_shutdown(cx)
            }
        }
    };
}

forward_writes!(Stream);
forward_writes!(Buffered);
