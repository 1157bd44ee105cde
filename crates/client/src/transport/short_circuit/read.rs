//! Reads a leased block file, and verifies the data against its stored checksums.

use super::FdLease;
use crate::units::{length_of, to_usize};
use bytes::{Bytes, BytesMut};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::task::{consume_budget, yield_now};

/// Long reads are split at piece boundaries, so that no piece is verified twice.
const PIECE_BYTES: u64 = rpc::wire::PIECE_BYTES as u64;
/// Maximum size of one read. Half as much stays in the CPU cache for the checksum, but the second system call costs
/// more than that saves.
const READ_BYTES_MAX: u64 = 1 << 20;

/// Reads one range of a leased block, in order. The lease must cover the range.
pub(in crate::transport) struct ShortCircuitRead {
    lease: Arc<FdLease>,
    /// The buffer of the last read. It is reused if the caller has dropped that data.
    spare_buffer: Bytes,
    is_positioned: bool,
    /// The bytes that have been returned so far.
    served: Option<Range<u64>>,
}

impl ShortCircuitRead {
    pub fn new(lease: Arc<FdLease>, is_positioned: bool) -> ShortCircuitRead {
        ShortCircuitRead { lease, spare_buffer: Bytes::new(), is_positioned, served: None }
    }

    pub fn lease(&self) -> &Arc<FdLease> {
        &self.lease
    }

    /// Returns whether the lease has expired, so that the caller must acquire a new one.
    pub fn is_expired(&self) -> bool {
        self.lease.leased.lock().is_none()
    }

    /// Reads up to `bytes_max` bytes at `offset`, and at most [`READ_BYTES_MAX`]. The range is widened to checksum
    /// boundaries for verification. A read that must wait for the disk runs on a blocking thread.
    ///
    /// Errors: I/O errors, `InvalidData` for a checksum mismatch, and `NotConnected` if the lease has expired.
    pub async fn read(&mut self, offset: u64, bytes_max: u64) -> io::Result<Bytes> {
        let result = self.read_uncounted(offset, bytes_max).await;
        // The caller requests the rest from the worker, which would take the two parts for a scan and prefetch.
        self.is_positioned &= result.is_ok();
        let data = result?;
        self.lease.record_use(length_of(&data), u64::from(self.served.is_none()));
        self.served.get_or_insert(offset..offset).end = offset + length_of(&data);
        Ok(data)
    }

    pub(super) async fn read_uncounted(&mut self, offset: u64, bytes_max: u64) -> io::Result<Bytes> {
        let leased = self.lease.leased().ok_or(io::ErrorKind::NotConnected)?;
        let read_limit = offset / PIECE_BYTES * PIECE_BYTES + READ_BYTES_MAX;
        let end = offset.saturating_add(bytes_max).min(leased.sums.bytes()).min(read_limit);
        if offset >= end {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let expected = leased.sums.covering(&(offset..end));
        let start = expected.range.start;
        let bytes = to_usize(expected.range.end - start);
        let mut buffer = std::mem::take(&mut self.spare_buffer).try_into_mut().unwrap_or_default();
        buffer.clear();
        let flags = if leased.is_in_memory { 0 } else { libc::RWF_NOWAIT };
        // An error recurs in the blocking read below, which reports it.
        let _ = read_into(&leased.file, &mut buffer, bytes, start, flags);
        if buffer.len() < bytes {
            self.lease.has_needed_disk.store(true, Relaxed);
            let leased = leased.clone();
            let read_rest = move || {
                if bytes >= to_usize(READ_BYTES_MAX / 2) {
                    advise_sequential(&leased.file);
                }
                while buffer.len() < bytes {
                    if read_into(&leased.file, &mut buffer, bytes, start, 0)? == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
                io::Result::Ok(buffer)
            };
            buffer = tokio::task::spawn_blocking(read_rest).await.map_err(io::Error::other)??;
        }
        expected.verify(&buffer).map_err(|_| io::ErrorKind::InvalidData)?;
        let whole = buffer.freeze();
        let data = whole.slice(to_usize(offset - start)..to_usize(end - start));
        // Only large buffers are reused, because a small result would pin all of a large one. Both branches can yield,
        // so that a reader that never waits does not monopolise its thread.
        if bytes > to_usize(READ_BYTES_MAX / 4) {
            self.spare_buffer = whole;
            yield_now().await;
        } else {
            consume_budget().await;
        }
        Ok(data)
    }
}

impl Drop for ShortCircuitRead {
    fn drop(&mut self) {
        if let Some(range) = self.served.take() {
            self.lease.record_range(range, self.is_positioned);
        }
    }
}

/// Doubles the kernel's read-ahead for a scan of a file that is not in the page cache.
fn advise_sequential(file: &File) {
    // SAFETY: the call takes no pointer, and the descriptor is open.
    unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_SEQUENTIAL) };
}

/// Continues to fill `buffer` with the `bytes` bytes of the file at `start`. Returns the number of bytes appended.
fn read_into(file: &File, buffer: &mut BytesMut, bytes: usize, start: u64, flags: i32) -> io::Result<usize> {
    let filled = buffer.len();
    rpc::reserve_for_read(buffer, bytes - filled);
    let spare = &mut buffer.spare_capacity_mut()[..bytes - filled];
    let vector = libc::iovec { iov_base: spare.as_mut_ptr().cast(), iov_len: spare.len() };
    let offset = libc::off_t::try_from(start).map_err(io::Error::other)?
        + libc::off_t::try_from(filled).map_err(io::Error::other)?;
    // SAFETY: `vector` points to spare capacity of `buffer`, which outlives the call and is not read before it.
    let read = unsafe { libc::preadv2(file.as_raw_fd(), &raw const vector, 1, offset, flags) };
    let Ok(read) = usize::try_from(read) else { return Err(io::Error::last_os_error()) };
    // SAFETY: the kernel has initialised `read` more bytes.
    unsafe { buffer.set_len(filled + read) };
    Ok(read)
}
