//! The socket under an HTTP/2 connection. It replays the preface bytes and coalesces full data frames.
//!
//! Clients default to 16 KiB frames, which are expensive to send one by one. Pending bytes are flushed whenever the
//! connection yields.

use crate::stream::Stream;
use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use rustix::net::{SendAncillaryBuffer, SendFlags, sendmsg};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};

/// The size of a full frame, including its header, at the default HTTP/2 frame size. More data probably follows such a
/// frame.
const FULL_FRAME_BYTES: usize = 9 + (16 << 10);
/// Writes of at least this size fill packets without coalescing.
const PACKET_BYTES: usize = 64 << 10;

/// A shared handle to the socket. Clones refer to the same socket.
#[derive(Clone)]
pub(super) struct Socket(Arc<Mutex<Inner>>);

struct Inner {
    /// Bytes that were read during protocol detection and have not been replayed yet.
    buffered: Bytes,
    stream: Stream,
    /// Whether the kernel may be holding back data because of MSG_MORE.
    is_corked: bool,
}

impl Socket {
    pub fn new(buffered: Bytes, stream: Stream) -> Socket {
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
        let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
        if self.stream.is_tls() || !(FULL_FRAME_BYTES..PACKET_BYTES).contains(&bytes) {
            let sent = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, slices));
            // A write without MSG_MORE also sends the held-back data.
            self.is_corked = false;
            return Poll::Ready(sent);
        }
        let (socket, flags) = (self.stream.socket(), SendFlags::MORE | SendFlags::NOSIGNAL);
        let send = || Ok(sendmsg(socket, slices, &mut SendAncillaryBuffer::default(), flags)?);
        loop {
            ready!(socket.poll_write_ready(cx))?;
            match socket.try_io(Interest::WRITABLE, send) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                sent => {
                    self.is_corked = true;
                    return Poll::Ready(sent);
                }
            }
        }
    }

    fn uncork(&mut self) {
        if std::mem::take(&mut self.is_corked) {
            // Linux sends pending data whenever TCP_NODELAY is set, even if it was already set. A failure means that
            // the connection is broken, which the next IO detects.
            let _ = self.stream.socket().set_nodelay(true);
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
    use tokio::net::TcpStream;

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
    async fn full_frames_are_coalesced_and_flushed_after_each_poll() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bind a free port");
        let mut client = TcpStream::connect(listener.local_addr().expect("the listener has an address"))
            .await
            .expect("the server is listening");
        let (stream, _) = listener.accept().await.expect("accept the client");
        let socket = Socket::new(Bytes::from_static(b"said"), Stream::Plain(stream));
        let (mut writer, frame) = (socket.clone(), [7; FULL_FRAME_BYTES]);
        socket
            .serve(async {
                writer.write_all(&frame).await.expect("the socket buffer has space");
                // The kernel holds the first frame back. Check now, because a new connection sends its data once it has
                // two frames.
                assert_eq!(usize::try_from(unsent_bytes(&socket)), Ok(FULL_FRAME_BYTES));
                writer.write_all(&frame).await.expect("the socket buffer has space");
            })
            .await;
        assert_eq!(unsent_bytes(&socket), 0);
        let mut received = vec![0; 2 * FULL_FRAME_BYTES];
        client.read_exact(&mut received).await.expect("both frames arrive");
        assert!(received.iter().all(|byte| *byte == 7));

        client.write_all(b" more").await.expect("the connection is open");
        let mut text = [0; 9];
        writer.read_exact(&mut text).await.expect("the replayed and new bytes arrive");
        assert_eq!(&text, b"said more");
    }
}
