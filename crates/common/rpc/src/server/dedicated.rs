//! A bounded number of dedicated threads for bulk connections, so that they delay no other connection.
//!
//! Each thread lasts as long as its connection. Server shutdown waits for all of them.

use super::{RUNTIME_SHUTDOWN_TIMEOUT, ServerConfig};
use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

const THREAD_NAME: &str = "rpc-apart";

/// The server's budget of dedicated threads.
#[derive(Clone)]
pub(super) struct DedicatedThreads {
    permits: Arc<Semaphore>,
    blocking_threads: usize,
    /// Each thread holds a clone until it exits, so that shutdown can wait for it.
    alive: mpsc::Sender<Infallible>,
}

impl DedicatedThreads {
    /// Returns `None` if the server allows no dedicated threads.
    pub(super) fn new(config: &ServerConfig, alive: mpsc::Sender<Infallible>) -> Option<DedicatedThreads> {
        let permits = Arc::new(Semaphore::new(config.apart));
        (config.apart > 0).then(|| DedicatedThreads {
            permits,
            blocking_threads: config.blocking_threads.max(1),
            alive,
        })
    }

    /// Reserves a thread, or returns `None` if all are in use.
    pub(super) fn try_reserve(&self) -> Option<ThreadSlot> {
        let permit = self.permits.clone().try_acquire_owned().ok()?;
        Some(ThreadSlot { permit, blocking_threads: self.blocking_threads, alive: self.alive.clone() })
    }
}

/// A reserved thread that has not been started yet.
pub(super) struct ThreadSlot {
    permit: OwnedSemaphorePermit,
    blocking_threads: usize,
    alive: mpsc::Sender<Infallible>,
}

impl ThreadSlot {
    /// Runs `work` on a new thread and waits for it to finish. Dropping the future aborts the work. If the thread
    /// cannot be created, logs a warning and returns immediately.
    pub(super) async fn run(self, work: impl FnOnce() -> Pin<Box<dyn Future<Output = ()>>> + Send + 'static) {
        let (_abort_sender, aborted) = oneshot::channel::<()>();
        let (exit_sender, exited) = oneshot::channel::<()>();
        let ThreadSlot { permit, blocking_threads, alive } = self;
        let body = move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .max_blocking_threads(blocking_threads)
                .thread_name(format!("{THREAD_NAME}-io"))
                .build();
            match runtime {
                Ok(runtime) => {
                    runtime.block_on(async {
                        tokio::select! {
                            () = work() => {}
                            _ = aborted => {}
                        }
                    });
                    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
                }
                Err(error) => tracing::warn!(%error, "cannot serve a connection on a dedicated thread"),
            }
            drop((permit, exit_sender, alive));
        };
        if let Err(error) = std::thread::Builder::new().name(THREAD_NAME.to_owned()).spawn(body) {
            tracing::warn!(%error, "cannot start a thread for a connection");
        }
        // No value is sent: the thread drops the sender when it exits.
        let _ = exited.await;
    }
}
