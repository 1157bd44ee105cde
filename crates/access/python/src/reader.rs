//! Reads one version of a file into memory that Python owns.

use crate::runtime::{ProcessLocal, wait};
use client::FileSystem;
use client::files::{Entry, Result};
use client::read_ahead::{RangePolicy, RangeReader, StreamPolicy, StreamReadAhead};
use pyo3::buffer::PyBuffer;
use pyo3::exceptions::PyTypeError;
use pyo3::ffi;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use std::sync::{Arc, LazyLock};
use tokio::sync::{Mutex, Semaphore};

const READ_AHEAD: StreamPolicy =
    StreamPolicy { chunk_bytes: 1 << 20, queued_chunks: 2, run_bytes: 4 << 20, first_run_bytes: 256 << 10 };
/// A longer read has its own stream, whose chunks are copied as they arrive.
const SHORT_READ_BYTES: usize = 8 << 20;
const ALWAYS_STREAM: RangePolicy = RangePolicy { tail_bytes_max: 0, inner_bytes_max: 0 };

/// The bytes that all files of the process may read ahead.
static READ_AHEAD_BUDGET: LazyLock<Arc<Semaphore>> = LazyLock::new(|| Arc::new(Semaphore::new(128 << 20)));

#[pyclass(frozen, module = "goosefs_io._native")]
pub struct Reader {
    file: ProcessLocal<File>,
    recorded_entry: Vec<u8>,
}

struct File {
    fs: FileSystem,
    reader: client::Reader,
    read_ahead: Mutex<StreamReadAhead>,
}

impl Reader {
    pub fn new(fs: &FileSystem, entry: &Entry) -> Result<Reader> {
        let reader = fs.open_pinned(entry.status.clone())?;
        let read_ahead = Mutex::new(StreamReadAhead::new(READ_AHEAD, &reader, READ_AHEAD_BUDGET.clone()));
        let file = ProcessLocal::new(File { fs: fs.clone(), reader, read_ahead });
        Ok(Reader { file, recorded_entry: entry.to_bytes() })
    }

    fn bytes_after(&self, offset: u64) -> usize {
        usize::try_from(self.size().saturating_sub(offset)).unwrap_or(usize::MAX)
    }
}

#[pymethods]
impl Reader {
    fn size(&self) -> u64 {
        self.file.reader.status().length
    }

    fn record<'py>(&self, py: Python<'py>) -> Bound<'py, PyBytes> {
        PyBytes::new(py, &self.recorded_entry)
    }

    fn read<'py>(&self, py: Python<'py>, offset: u64, length: usize) -> PyResult<Bound<'py, PyAny>> {
        let length = length.min(self.bytes_after(offset));
        let size = isize::try_from(length)?;
        // `PyBytes::new_with` would first clear the memory, while it holds the GIL.
        // SAFETY: the call returns a new reference to an uninitialised `bytes` object, or null with an exception set.
        let data = unsafe { Bound::from_owned_ptr_or_err(py, ffi::PyBytes_FromStringAndSize(std::ptr::null(), size)) }?;
        // SAFETY: `data` has `length` bytes and outlives the read. Python sees it only after it has been filled.
        let target = unsafe { Target::new(ffi::PyBytes_AsString(data.as_ptr()).cast(), length) };
        wait(py, self.file.fill(offset, target))?;
        Ok(data)
    }

    fn read_into(&self, py: Python<'_>, offset: u64, buffer: PyBuffer<u8>) -> PyResult<usize> {
        if buffer.readonly() || !buffer.is_c_contiguous() {
            return Err(PyTypeError::new_err("the buffer is not writable and contiguous"));
        }
        let length = buffer.len_bytes().min(self.bytes_after(offset));
        // SAFETY: the memory is writable and contiguous, and `buffer` keeps it in place until the read has ended.
        let target = unsafe { Target::new(buffer.buf_ptr().cast(), length) };
        wait(py, self.file.fill(offset, target))?;
        Ok(length)
    }
}

impl File {
    /// Fills all of `target`, which does not reach past the end of the file.
    async fn fill(&self, offset: u64, target: Target) -> Result<()> {
        // A stream cannot continue after it has found its earlier chunks corrupt, but `target` can be filled again.
        Ok(self.fs.read_retry().run(move || self.fill_once(offset, target)).await?)
    }

    async fn fill_once(&self, offset: u64, mut target: Target) -> client::Result<()> {
        let length = u64::try_from(target.remaining_bytes).expect("a length fits in 64 bits");
        let range = offset..offset + length;
        let open = || self.fs.open_pinned(self.reader.status().clone());
        if target.remaining_bytes > SHORT_READ_BYTES {
            let mut stream = RangeReader::new(open()?, range, &ALWAYS_STREAM);
            while let Some(chunk) = stream.next_chunk().await? {
                target.push(&chunk);
            }
        } else if length > 0 {
            let streamed = self.read_ahead.lock().await.read(&range, open).await?;
            match streamed {
                Some(parts) => parts.iter().for_each(|part| target.push(part)),
                None => target.push(&self.reader.read_at(offset, length).await?),
            }
        }
        assert_eq!(target.remaining_bytes, 0, "a read within the file is never short");
        Ok(())
    }
}

/// The unfilled part of a buffer. It cannot be a slice, because it may be uninitialised or shared with Python threads.
#[derive(Clone, Copy)]
struct Target {
    next: *mut u8,
    remaining_bytes: usize,
}

// SAFETY: the memory is not tied to a thread, and writing to it does not need the GIL.
unsafe impl Send for Target {}

impl Target {
    /// # Safety
    ///
    /// `start` must stay valid for writes of `length` bytes while the result exists.
    unsafe fn new(start: *mut u8, length: usize) -> Target {
        Target { next: start, remaining_bytes: length }
    }

    fn push(&mut self, data: &[u8]) {
        self.remaining_bytes = self.remaining_bytes.checked_sub(data.len()).expect("a read stays within its range");
        // SAFETY: the subtraction shows that `data` fits, and the client's buffers never overlap Python's.
        unsafe {
            self.next.copy_from_nonoverlapping(data.as_ptr(), data.len());
            self.next = self.next.add(data.len());
        }
    }
}
