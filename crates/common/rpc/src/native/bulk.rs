//! Socket IO for large frames: reads reuse one buffer, and writes avoid copying the payload.

use super::checksums::Checksums;
use super::wire::{FrameError, HEADER_BYTES, Header};
use crate::stream::Stream;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use rustix::net::{RecvFlags, SendFlags};
use std::fs::File;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::yield_now;

/// Maximum body of a data frame: 1 MiB of data and its checksums.
pub(super) const MAX_PART_BYTES: usize = (1 << 20) + (1 << 10);
/// Maximum buffer capacity that an idle connection keeps.
const MAX_IDLE_BUFFER_BYTES: usize = 64 << 10;

/// File data is encrypted in steps of this size. A step fits the TLS send buffer, so it takes one write to the socket.
const COPY_BYTES: usize = 256 << 10;
const PAGE_BYTES: usize = 4 << 10;
/// Page offsets at which a buffer may start. File data begins up to [`MAX_PREFIX_BYTES`] later, and is then neither at
/// a page boundary nor just after one.
const FAST_PAGE_OFFSETS: Range<usize> = 64..PAGE_BYTES - MAX_PREFIX_BYTES;
/// Maximum bytes that precede the file data in a buffer.
const MAX_PREFIX_BYTES: usize = 128;
/// A skip that moves any other page offset into [`FAST_PAGE_OFFSETS`].
const SKIP_BYTES: usize = 192;

/// Reserves space for `bytes` more bytes in `buffer`. An empty buffer is positioned so that the kernel copies file
/// pages into it at full speed. On x86 the copy is five times slower if the destination's page offset is slightly above
/// the source's, which is where many allocators place large buffers (`design/protocols.md`).
pub fn reserve_for_read(buffer: &mut BytesMut, bytes: usize) {
    if !buffer.is_empty() || bytes < PAGE_BYTES {
        return buffer.reserve(bytes);
    }
    buffer.reserve(SKIP_BYTES + bytes);
    if !FAST_PAGE_OFFSETS.contains(&(buffer.as_ptr().addr() % PAGE_BYTES)) {
        buffer.put_bytes(0, SKIP_BYTES);
        buffer.advance(SKIP_BYTES);
    }
}

/// Wraps a UNIX socket as a TCP stream. Reading, writing and polling use the same system calls, but TCP addresses and
/// options return errors.
pub(crate) fn as_tcp(stream: UnixStream) -> io::Result<TcpStream> {
    TcpStream::from_std(OwnedFd::from(stream.into_std()?).into())
}

/// The reason why a connection can no longer be read.
#[derive(Debug)]
pub(super) enum ReadError {
    /// The connection failed. The kind is `UnexpectedEof` if the peer closed it.
    Io(io::Error),
    Frame(FrameError),
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> ReadError {
        ReadError::Io(error)
    }
}

impl From<FrameError> for ReadError {
    fn from(error: FrameError) -> ReadError {
        ReadError::Frame(error)
    }
}

/// Maximum time spent busy-polling before the thread sleeps.
const MAX_BUSY_POLL: Duration = Duration::from_micros(100);
/// How long to spin between yields while the thread's other tasks are idle.
const SPIN_TIME: Duration = Duration::from_micros(30);
/// The other tasks count as idle if a yield returns within this time.
const IDLE_YIELD_TIME: Duration = Duration::from_micros(5);
/// Number of consecutive waits below [`MAX_BUSY_POLL`] after which busy-polling starts.
const MIN_SHORT_WAITS: u32 = 4;

/// Busy-polls a socket when data is expected soon. For small reads, sleeping and waking cost both ends more than all
/// the other work. Do not use it on a server that sheds load by queueing delay (`server/overload.rs`), because a
/// polling thread is never idle.
#[derive(Debug)]
pub(super) struct BusyPoll {
    /// Whether the runtime has a single thread. With several, incoming data wakes another thread, and the two compete
    /// for the CPU.
    is_single_threaded: bool,
    /// The number of short waits since the last long one.
    short_waits: u32,
    /// How long to spin before yielding to other tasks.
    spin_time: Duration,
}

impl BusyPoll {
    /// Creates a poller for the current runtime.
    fn new() -> BusyPoll {
        let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
        BusyPoll {
            is_single_threaded: flavor.is_ok_and(|flavor| flavor == RuntimeFlavor::CurrentThread),
            short_waits: 0,
            spin_time: SPIN_TIME,
        }
    }

    /// Waits for data and reads it into `buffer`. Returns 0 if the peer closed the connection. Cancel-safe.
    pub(super) async fn read(&mut self, stream: &mut Stream, buffer: &mut impl BufMut) -> io::Result<usize> {
        let start = Instant::now();
        if self.is_single_threaded
            && self.short_waits >= MIN_SHORT_WAITS
            && let Stream::Plain(socket) = stream
            && let Some(read) = spin_read(socket, buffer, start, &mut self.spin_time).await
        {
            return read;
        }
        let read = stream.read_buf(buffer).await;
        self.short_waits = if start.elapsed() < MAX_BUSY_POLL { self.short_waits.saturating_add(1) } else { 0 };
        read
    }
}

/// Polls for data until [`MAX_BUSY_POLL`] after `start`, yielding to the thread's other tasks in between. While they
/// are idle it spins on `recv` alone, because the runtime's own poll for events costs more than all the other work.
async fn spin_read(
    stream: &TcpStream,
    buffer: &mut impl BufMut,
    start: Instant,
    spin_time: &mut Duration,
) -> Option<io::Result<usize>> {
    let mut resumed_at = start;
    loop {
        let yielded_at = loop {
            match try_receive(stream, buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return Some(read),
            }
            let now = Instant::now();
            if now - resumed_at >= *spin_time {
                break now;
            }
        };
        if yielded_at - start >= MAX_BUSY_POLL {
            return None;
        }
        yield_now().await;
        resumed_at = Instant::now();
        *spin_time = if resumed_at - yielded_at < IDLE_YIELD_TIME { SPIN_TIME } else { Duration::ZERO };
    }
}

/// Reads the available bytes without blocking. This bypasses the runtime, so its readiness state is not cleared.
fn try_receive(stream: &TcpStream, buffer: &mut impl BufMut) -> io::Result<usize> {
    // SAFETY: only the kernel writes to the slice, and it writes initialised bytes.
    let free = unsafe { buffer.chunk_mut().as_uninit_slice_mut() };
    let ((received, _), _) = rustix::net::recv(stream, free, RecvFlags::DONTWAIT)?;
    let received = received.len();
    // SAFETY: the kernel has initialised this many bytes.
    unsafe { buffer.advance_mut(received) };
    Ok(received)
}

/// Buffers received bytes and splits them into frames.
#[derive(Debug)]
pub(super) struct FrameReader {
    pub bytes: BytesMut,
    /// The capacity to reserve for a frame before its length is known.
    pub reserve_bytes: usize,
    /// Maximum bytes read before a frame's length is known. Any that belong to the following frame may have to be
    /// moved.
    pub first_read_bytes: usize,
    /// The checksums of the data verified so far in the current frame.
    verified: Checksums,
    pub poll: BusyPoll,
}

impl FrameReader {
    /// Creates a reader. `bytes` holds any data that was already received.
    pub(super) fn new(bytes: BytesMut, first_read_bytes: usize) -> FrameReader {
        FrameReader {
            bytes,
            reserve_bytes: first_read_bytes,
            first_read_bytes,
            verified: Checksums::default(),
            poll: BusyPoll::new(),
        }
    }

    /// Returns the next frame, whose body may have up to `limit` bytes. Only the data covered by [`Header::verified`]
    /// has been verified. Cancel-safe.
    pub(super) async fn next(&mut self, stream: &mut Stream, limit: usize) -> Result<(Header, Bytes), ReadError> {
        loop {
            let max_read = match self.bytes.split_first_chunk::<HEADER_BYTES>() {
                None => {
                    reserve_for_read(&mut self.bytes, self.reserve_bytes);
                    self.first_read_bytes
                }
                Some((header, received)) => {
                    let mut header = Header::read(header, limit)?;
                    header.verified = std::mem::take(&mut self.verified);
                    let missing = header.bytes.saturating_sub(received.len());
                    if missing == 0 {
                        self.bytes.advance(HEADER_BYTES);
                        let body = self.bytes.split_to(header.bytes).freeze();
                        return Ok((header, body));
                    }
                    self.bytes.reserve(missing);
                    header.verify_received(&self.bytes[HEADER_BYTES..]);
                    self.verified = header.verified;
                    missing
                }
            };
            if self.poll.read(stream, &mut (&mut self.bytes).limit(max_read)).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    }

    /// Releases the buffer memory that is needed only during a transfer.
    pub(super) fn shrink(&mut self) {
        if self.bytes.capacity() > MAX_IDLE_BUFFER_BYTES {
            self.bytes = BytesMut::from(&self.bytes[..]);
        }
    }
}

/// Writes `header` and `data` without copying them.
pub(crate) async fn write(stream: &mut Stream, mut header: &[u8], mut data: &[u8]) -> io::Result<()> {
    while !(header.is_empty() && data.is_empty()) {
        let sent = stream.write_vectored(&[IoSlice::new(header), IoSlice::new(data)]).await?;
        if sent == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        let header_sent = sent.min(header.len());
        header = &header[header_sent..];
        data = &data[sent - header_sent..];
    }
    stream.flush().await
}

/// Writes `header`, and then `bytes` bytes of `file` from `offset` with `sendfile`. Any part that cannot be read is
/// sent as zeros. The checksum then fails, and the client asks the server to verify the block.
pub(super) async fn write_from_file(
    stream: &mut Stream,
    mut header: &[u8],
    file: &File,
    mut offset: u64,
    bytes: usize,
) -> io::Result<()> {
    let Stream::Plain(stream) = stream else { return copy_from_file(stream, header, file, offset, bytes).await };
    while !header.is_empty() {
        let send = || rustix::net::send(&*stream, header, SendFlags::MORE).map_err(io::Error::from);
        let sent = stream.async_io(Interest::WRITABLE, send).await?;
        header = &header[sent..];
    }
    let mut remaining = bytes;
    while remaining > 0 {
        let send = || rustix::fs::sendfile(&*stream, file, Some(&mut offset), remaining).map_err(io::Error::from);
        match stream.async_io(Interest::WRITABLE, send).await {
            Ok(sent @ 1..) => remaining -= sent,
            Ok(0) | Err(_) => break,
        }
    }
    stream.write_all(&vec![0; remaining]).await
}

/// Like [`write_from_file`], for a stream that encrypts its data.
async fn copy_from_file(
    stream: &mut Stream,
    mut header: &[u8],
    file: &File,
    offset: u64,
    bytes: usize,
) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    reserve_for_read(&mut buffer, bytes.min(COPY_BYTES));
    for (start, offset) in (0..bytes).step_by(COPY_BYTES).zip((offset..).step_by(COPY_BYTES)) {
        read_padded(file, offset, (bytes - start).min(COPY_BYTES), &mut buffer);
        write(stream, std::mem::take(&mut header), &buffer).await?;
    }
    Ok(())
}

/// Replaces the content of `buffer`, which must have the capacity, with `bytes` bytes of `file` from `offset`. Only
/// the bytes that cannot be read are zeroed.
fn read_padded(file: &File, offset: u64, bytes: usize, buffer: &mut BytesMut) {
    buffer.clear();
    while buffer.len() < bytes {
        let filled = buffer.len();
        let position = offset + u64::try_from(filled).expect("a usize fits in u64");
        let free = &mut buffer.spare_capacity_mut()[..bytes - filled];
        let read = rustix::io::pread(file, free, position).map(|(read, _)| read.len());
        match read {
            Ok(count @ 1..) => {
                // SAFETY: the kernel has initialised this many bytes.
                unsafe { buffer.advance_mut(count) };
            }
            Err(rustix::io::Errno::INTR) => {}
            Ok(0) | Err(_) => buffer.resize(bytes, 0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    /// Echoes all input until the peer closes the connection. Returns the number of bytes.
    async fn echo(mut stream: Stream) -> usize {
        let (mut poll, mut received, mut total) = (BusyPoll::new(), BytesMut::new(), 0);
        while poll.read(&mut stream, &mut received).await.expect("the read succeeds") > 0 {
            total += received.len();
            stream.write_all(&received.split()).await.expect("the echo is sent");
        }
        total
    }

    #[tokio::test]
    async fn busy_poll_reads_all_bytes_and_yields_to_other_tasks() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind a free port");
        let client = TcpStream::connect(listener.local_addr().expect("the listener has an address")).await;
        let (client, (server, _)) = (client.expect("connected"), listener.accept().await.expect("accepted"));
        client.set_nodelay(true).and(server.set_nodelay(true)).expect("set the socket option");
        // The echo task shares this thread, so it can respond only if the poller yields.
        let (mut client, echoed) = (Stream::Plain(client), tokio::spawn(echo(Stream::Plain(server))));
        let mut poll = BusyPoll::new();
        for length in 1..=500 {
            let sent: Vec<u8> =
                (0..length).map(|offset| u8::try_from((offset + length) % 251).expect("the value is small")).collect();
            client.write_all(&sent).await.expect("sent");
            let mut received = BytesMut::new();
            while received.len() < length {
                assert!(
                    poll.read(&mut client, &mut received).await.expect("the read succeeds") > 0,
                    "the connection is still open"
                );
            }
            assert_eq!(received, &sent[..]);
        }
        drop(client);
        assert_eq!(echoed.await.expect("the echo task ends"), 500 * 501 / 2);
    }

    #[test]
    fn bytes_that_a_file_lacks_are_zeros_and_never_earlier_content() {
        let mut file = tempfile::tempfile().expect("create a file");
        io::Write::write_all(&mut file, b"abcdef").expect("write the file");
        let mut buffer = BytesMut::from(&b"earlier"[..]);
        for (offset, expected) in [(1, b"bcde"), (4, b"ef\0\0"), (9, b"\0\0\0\0")] {
            read_padded(&file, offset, expected.len(), &mut buffer);
            assert_eq!(buffer, &expected[..]);
        }
    }

    #[test]
    fn large_buffers_start_at_a_fast_offset_and_are_reused() {
        for bytes in [PAGE_BYTES, PAGE_BYTES + 96, 64 << 10, (256 << 10) + 48, MAX_PART_BYTES] {
            let mut buffer = BytesMut::new();
            reserve_for_read(&mut buffer, bytes);
            let addresses: Vec<usize> = (0..100)
                .map(|_| {
                    reserve_for_read(&mut buffer, bytes);
                    assert!(buffer.is_empty() && buffer.capacity() >= bytes);
                    buffer.put_bytes(7, bytes);
                    let frame = buffer.split();
                    let offset = frame.as_ptr().addr() % PAGE_BYTES;
                    assert!(FAST_PAGE_OFFSETS.contains(&offset), "{offset} for {bytes} bytes");
                    frame.as_ptr().addr()
                })
                .collect();
            assert!(
                addresses.windows(2).filter(|pair| pair[1] <= pair[0]).count() >= 90,
                "{bytes} bytes: {addresses:?}"
            );
        }
        let mut non_empty = BytesMut::from(&b"begun"[..]);
        reserve_for_read(&mut non_empty, 1 << 20);
        assert_eq!(non_empty, &b"begun"[..], "existing content is preserved");
    }
}
