//! The Tokio runtime that all file systems of a class loader share.

use crate::error::{Exception, Result};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use settings::{Limits, Machine};
use std::sync::LazyLock;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;

/// Maximum number of blocking threads. They resolve host names and wait for the disk in short-circuit reads.
const BLOCKING_THREADS_MAX: usize = 32;

/// The result of a background task, which any number of callers can await.
pub type Pending<T> = Shared<BoxFuture<'static, Result<T>>>;

pub fn get() -> Result<&'static Runtime> {
    static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
        let runtime = Builder::new_multi_thread()
            .worker_threads(Limits::derive(&Machine::of_process()).hadoop_threads)
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("goosefs-native")
            .enable_all()
            .build()?;
        runtime.spawn(crate::reader::release_idle_buffers());
        Ok(runtime)
    });
    RUNTIME.as_ref().map_err(|error| Exception::io(format!("cannot start the GooseFS client's threads: {error}")))
}

/// Starts a task, which is cancelled when the result is dropped.
///
/// Takes a closure so that the future, which can be large, is never on a Java thread's stack.
pub fn spawn<T, F>(work: impl FnOnce() -> F + Send + 'static) -> BoxFuture<'static, Result<T>>
where
    T: Send + 'static,
    F: Future<Output = Result<T>> + Send + 'static,
{
    let failed =
        |error: JoinError| error.try_into_panic().map_or_else(Exception::io, |panic| Exception::panic(&*panic));
    let task = AbortOnDropHandle::new(tokio::spawn(async move { Box::pin(work()).await }));
    task.map(move |joined| joined.map_err(failed)?).boxed()
}
