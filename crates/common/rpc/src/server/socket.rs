//! The socket under an HTTP/2 connection. It replays the preface bytes, and sends data together with what follows it.
//!
//! Clients default to 16 KiB frames, which are expensive to send one by one. Official clients also cancel a read as soon
//! as they have its data, and close their connection once 1,024 trailers have arrived too late. Pending bytes are
//! flushed whenever the connection yields.

use crate::stream::Stream;
use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use rustix::net::sockopt::set_tcp_cork;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// A shared handle to the socket. Clones refer to the same socket.
#[derive(Clone)]
pub struct Socket(Arc<Mutex<Inner>>);

struct Inner {
    /// Bytes that were read during protocol detection and have not been replayed yet.
    buffered: Bytes,
    stream: Stream,
    /// Whether the kernel may be holding back data because of TCP_CORK.
    is_corked: bool,
}

impl Socket {
    /// Wraps a plaintext socket from which nothing has been read.
    pub fn plain(socket: TcpStream) -> Socket {
        Socket::new(Bytes::new(), Stream::Plain(socket))
    }

    pub(super) fn new(buffered: Bytes, stream: Stream) -> Socket {
        Socket(Arc::new(Mutex::new(Inner { buffered, stream, is_corked: false })))
    }

    /// Drives `connection`, and flushes held-back data after each poll. The connection must write to the socket only
    /// while it is polled here.
    pub async fn serve<T>(&self, connection: impl Future<Output = T>) -> T {
        let mut connection = pin!(connection);
        poll_fn(|cx| {
            let served = connection.as_mut().poll(cx);
            self.0.lock().uncork();
            served
        })
        .await
    }
}

impl Inner {
    fn write(&mut self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        // h2 ends a write after each payload, which it passes as a slice of its own.
        if slices.len() > 1 && !self.is_corked {
            self.is_corked = set_tcp_cork(self.stream.socket(), true).is_ok();
        }
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn uncork(&mut self) {
        if std::mem::take(&mut self.is_corked) {
            // A failure means that the connection is broken, which the next IO detects.
            let _ = set_tcp_cork(self.stream.socket(), false);
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        if inner.buffered.is_empty() {
            return Pin::new(&mut inner.stream).poll_read(cx, buf);
        }
        let count = inner.buffered.len().min(buf.remaining());
        buf.put_slice(&inner.buffered[..count]);
        inner.buffered.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.lock().write(cx, &[IoSlice::new(bytes)])
    }
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().write(cx, slices)
    }
    /// Lets h2 send a payload without copying it.
    fn is_write_vectored(&self) -> bool {
        true
    }
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_flush(cx)
    }
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsRawFd;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// Returns the bytes that the kernel has accepted but not sent.
    fn unsent_bytes(socket: &Socket) -> i32 {
        /// From Linux's `sockios.h`.
        const SIOCOUTQNSD: libc::Ioctl = 0x894B;
        let mut bytes = 0;
        // SAFETY: this ioctl writes one int, and `bytes` is a valid int.
        let result = unsafe { libc::ioctl(socket.0.lock().stream.socket().as_raw_fd(), SIOCOUTQNSD, &raw mut bytes) };
        assert_eq!(result, 0, "{}", io::Error::last_os_error());
        bytes
    }

    #[tokio::test]
    async fn data_and_its_trailers_are_sent_together_after_each_poll() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bind a free port");
        let mut client = TcpStream::connect(listener.local_addr().expect("the listener has an address"))
            .await
            .expect("the server is listening");
        let (stream, _) = listener.accept().await.expect("accept the client");
        stream.set_nodelay(true).expect("the socket is open");
        let socket = Socket::new(Bytes::from_static(b"said"), Stream::Plain(stream));
        let mut writer = socket.clone();
        let header = [7; 9];
        let trailers = [7; 20];
        for payload in [vec![7; 1000], vec![7; 16 << 10]] {
            let total = header.len() + payload.len() + trailers.len();
            let respond = async {
                let mut frame = Buf::chain(&header[..], &payload[..]);
                writer.write_all_buf(&mut frame).await.expect("the socket buffer has space");
                writer.write_all(&trailers).await.expect("the socket buffer has space");
                assert_eq!(usize::try_from(unsent_bytes(&socket)), Ok(total));
            };
            socket.serve(respond).await;
            assert_eq!(unsent_bytes(&socket), 0);
            let mut received = vec![0; total];
            client.read_exact(&mut received).await.expect("both frames arrive");
            assert!(received.iter().all(|byte| *byte == 7));
        }

        client.write_all(b" more").await.expect("the connection is open");
        let mut text = [0; 9];
        writer.read_exact(&mut text).await.expect("the replayed and new bytes arrive");
        assert_eq!(&text, b"said more");
    }
}
