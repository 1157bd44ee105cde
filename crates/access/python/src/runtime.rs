//! Runs futures for Python threads. The runtime's own threads never enter the interpreter.

use crate::error::exception;
use client::files::Result;
use pyo3::exceptions::PyOSError;
use pyo3::prelude::*;
use settings::{Limits, Machine};
use std::ops::Deref;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

/// Blocking threads resolve host names and wait for the disk.
const BLOCKING_THREADS_MAX: usize = 32;
/// How often a waiting call checks for signals and cancellation.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_multi_thread()
        .worker_threads(Limits::derive(&Machine::of_process()).python_threads)
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .thread_name("goosefs-io")
        .enable_all()
        .build()
});

/// Runs `work` on this thread without the GIL. Drops it if a signal handler raises or its asyncio task is cancelled.
pub fn wait<T: Send>(py: Python<'_>, work: impl Future<Output = Result<T>> + Send) -> PyResult<T> {
    let runtime = RUNTIME
        .as_ref()
        .map_err(|error| PyOSError::new_err(format!("cannot start the GooseFS client's threads: {error}")))?;
    // Timers and the destructors in `work` need the context.
    let _context = runtime.enter();
    let mut work = Box::pin(work);
    loop {
        let resumed = work.as_mut();
        if let Ok(result) = py.detach(move || runtime.block_on(timeout(CHECK_INTERVAL, resumed))) {
            return result.map_err(|error| exception(py, &error));
        }
        py.check_signals()?;
        py.import("goosefs_io._cancellation")?.call_method0("check")?;
    }
}

/// A value that only its own process drops. In a forked child, its destructor would use the parent's sockets.
pub struct ProcessLocal<T> {
    value: Option<Box<T>>,
    process_id: u32,
}

impl<T> ProcessLocal<T> {
    pub fn new(value: T) -> ProcessLocal<T> {
        ProcessLocal { value: Some(Box::new(value)), process_id: std::process::id() }
    }
}

impl<T> Deref for ProcessLocal<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.as_deref().expect("only the destructor takes the value")
    }
}

impl<T> Drop for ProcessLocal<T> {
    fn drop(&mut self) {
        let value = self.value.take();
        if self.process_id == std::process::id() {
            let _context = RUNTIME.as_ref().map(Runtime::enter);
            drop(value);
        } else {
            std::mem::forget(value);
        }
    }
}
