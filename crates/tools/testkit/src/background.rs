//! A dedicated runtime that keeps a test server responsive while the test's threads block.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

/// Number of threads of a background runtime. More would only take cores from the code under test.
const THREADS: usize = 2;

/// A runtime whose tasks live as long as this handle. Dropping it aborts them at their next await and does not block,
/// so it is safe in an async function.
pub(crate) struct Background(Option<Runtime>);

impl Background {
    pub(crate) fn start(name: &str) -> io::Result<Background> {
        let runtime = Builder::new_multi_thread().worker_threads(THREADS).thread_name(name).enable_all().build()?;
        Ok(Background(Some(runtime)))
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        self.runtime().spawn(task)
    }

    /// Binds a listener to `addr`, even if connections of an earlier listener are still open there. The socket belongs
    /// to this runtime. The caller may be inside another runtime.
    pub(crate) fn listen(&self, addr: SocketAddr) -> io::Result<TcpListener> {
        // Two sockets that bind port 0 concurrently may get the same port, and the second then fails to listen.
        let is_taken = |error: &io::Error| addr.port() == 0 && error.kind() == io::ErrorKind::AddrInUse;
        let bind = || std::net::TcpListener::bind(addr);
        let listener = bind().or_else(|error| if is_taken(&error) { bind() } else { Err(error) })?;
        listener.set_nonblocking(true)?;
        let _guard = self.runtime().enter();
        TcpListener::from_std(listener)
    }

    fn runtime(&self) -> &Runtime {
        self.0.as_ref().expect("the runtime is present until drop")
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
