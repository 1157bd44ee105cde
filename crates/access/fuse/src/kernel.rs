//! Decodes FUSE requests and runs them on [`Vfs`].
//!
//! A request starts on the thread that received it, and becomes a task only if it has to wait. Cached reads thus need
//! no thread switch, and slow requests occupy no thread.

mod connection;
mod deferred;
mod operations;
mod reply;
mod requests;

pub(crate) use connection::{Connection, resume};
pub(crate) use requests::{Interrupts, Requests};

use crate::Options;
use crate::budget::REQUEST_BYTES;
use crate::error::Result;
use crate::process::Caller;
use crate::vfs::{ReadRequest, Vfs};
use client::files::Lock;
use fuser::{
    Errno, FileHandle, INodeNo, InitFlags, KernelConfig, LockType, OpenFlags, ReplyData, ReplyEmpty, ReplyOpen, Request,
};
use reply::Reply;
use requests::Effect;
use std::io;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

/// Readahead and asynchronous requests that the kernel may have in flight.
const BACKGROUND_REQUESTS: u16 = 256;
/// A read of this size takes longer to copy than a thread takes to wake up.
const LARGE_READ_BYTES: u64 = 128 << 10;
/// How long the receiving thread waits for a large read. It is enough for a cached chunk.
const LARGE_READ_WAIT: Duration = Duration::from_millis(2);
/// The bit that marks the id of a resent request.
const RESENT: u64 = 1 << 63;

pub(crate) struct Kernel {
    vfs: Arc<Vfs>,
    runtime: Handle,
    requests: Arc<Requests>,
    /// One permit for each receiving thread that may wait for a large read. The other half stays available.
    waiting_threads: Semaphore,
}

impl Kernel {
    pub fn new(vfs: Arc<Vfs>) -> Kernel {
        let waiting_threads = Semaphore::new(connection::thread_count(&vfs.config) / 2);
        Kernel { vfs, runtime: Handle::current(), requests: Arc::default(), waiting_threads }
    }

    pub fn requests(&self) -> Arc<Requests> {
        self.requests.clone()
    }

    fn serve<T: Send + 'static, F>(
        &self,
        request: &Request,
        name: &'static str,
        reply: impl Reply<T>,
        operation: impl FnOnce(Arc<Vfs>, Caller) -> F,
    ) where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        deferred::run(&self.runtime, self.task(request, name, Effect::of(name), reply, operation));
        self.requests.wait_while_paused();
    }

    fn serve_open(&self, request: &Request, id: INodeNo, flags: OpenFlags, reply: ReplyOpen) {
        // Ctrl-C must reach a program that handles it, although the `open` has no time limit.
        let is_query = self.vfs.config.options.hard && flags.0 & (libc::O_ACCMODE | libc::O_TRUNC) == libc::O_RDONLY;
        let effect = if is_query { Effect::Query } else { Effect::Change };
        let open = |vfs: Arc<Vfs>, caller| async move { vfs.open(caller, id, flags).await };
        deferred::run(&self.runtime, self.task(request, "open", effect, reply, open));
        self.requests.wait_while_paused();
    }

    fn serve_read(&self, request: &Request, read: ReadRequest, reply: ReplyData) {
        let operation = |vfs: Arc<Vfs>, caller| async move { vfs.read(caller, read).await };
        let task = self.task(request, "read", Effect::Read, reply, operation);
        match (read.size >= LARGE_READ_BYTES).then(|| self.waiting_threads.try_acquire()) {
            Some(Ok(_permit)) => deferred::run_here_for(LARGE_READ_WAIT, &self.runtime, task),
            Some(Err(_)) | None => deferred::run(&self.runtime, task),
        }
        self.requests.wait_while_paused();
    }

    /// Returns a future that runs the operation, replies and records the metrics.
    fn task<T: Send + 'static, F>(
        &self,
        request: &Request,
        name: &'static str,
        effect: Effect,
        reply: impl Reply<T>,
        operation: impl FnOnce(Arc<Vfs>, Caller) -> F,
    ) -> deferred::Task
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let (vfs, caller, started) = (self.vfs.clone(), caller(request), Instant::now());
        vfs.records.note_request(caller.request);
        let operation = Box::pin(operation(vfs.clone(), caller));
        let change = (effect == Effect::Change).then(|| self.requests.changes.token());
        let task = self.requests.unfinished.track_future(async move {
            let _change = change;
            let (error, duration) = (answer(&vfs, caller, effect, reply, operation).await, started.elapsed());
            // Permission checks and `ls -l` ask for ACLs that most files lack.
            vfs.metrics.record(name, duration, error.filter(|errno| name != "getxattr" || *errno != Errno::NO_XATTR));
            if name != "wait_for_lock" && vfs.config.slow_request.is_some_and(|threshold| duration > threshold) {
                tracing::warn!(operation = name, ?duration, "slow request");
            }
        });
        Box::pin(task)
    }

    fn serve_lock(
        &self,
        request: &Request,
        handle: FileHandle,
        lock: Lock,
        mode: LockType,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        if mode == LockType::Unlock {
            return self.serve(request, "unlock", reply, |vfs, _| async move {
                vfs.unlock(&vfs.handles.get(handle)?.node, lock.owner, lock.range).await
            });
        }
        let name = if waits { "wait_for_lock" } else { "lock" };
        self.serve(request, name, reply, |vfs, caller| vfs.lock(caller, handle, lock, waits));
    }
}

/// Replies with the operation's result, or with `EINTR` if the caller stops waiting. The operation always finishes.
async fn answer<T, R: Reply<T>>(
    vfs: &Arc<Vfs>,
    caller: Caller,
    effect: Effect,
    reply: R,
    mut operation: impl Future<Output = Result<T>> + Unpin,
) -> Option<Errno> {
    if let Poll::Ready(result) = futures::poll!(&mut operation) {
        return reply.send(vfs, result);
    }
    let error = tokio::select! {
        biased;
        result = &mut operation => reply.send(vfs, result),
        () = vfs.interrupts.abandoned(caller, effect, &vfs.config) => {
            let error = reply.send(vfs, Err(Errno::EINTR));
            let (node, handle) = operation.await.map_or((None, None), |unsent| R::references(&unsent));
            if let Some(handle) = handle {
                Box::pin(vfs.clone().release(handle)).await.ok();
            }
            node.into_iter().for_each(|node| vfs.forget(node, 1));
            error
        }
    };
    vfs.interrupts.forget(caller);
    error
}

/// Chooses the kernel's features. Every daemon of a mount gets what the supervisor has chosen.
pub(crate) fn negotiate(options: &Options, config: &mut KernelConfig) -> io::Result<()> {
    let mut required = InitFlags::FUSE_DO_READDIRPLUS | InitFlags::FUSE_ATOMIC_O_TRUNC;
    required.set(InitFlags::FUSE_POSIX_LOCKS | InitFlags::FUSE_FLOCK_LOCKS, !options.local_lock);
    let mut optional = InitFlags::FUSE_PARALLEL_DIROPS
        | InitFlags::FUSE_ASYNC_DIO
        | InitFlags::FUSE_CACHE_SYMLINKS
        | InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP
        | InitFlags::FUSE_DONT_MASK;
    // This flag would turn the kernel's permission checks on. Without it, ACLs pass as plain extended attributes.
    optional.set(InitFlags::FUSE_POSIX_ACL, options.default_permissions);
    if options.passthrough && config.capabilities().contains(InitFlags::FUSE_PASSTHROUGH) {
        optional |= InitFlags::FUSE_PASSTHROUGH;
        config.set_max_stack_depth(1).expect("1 is a valid depth");
    }
    config.set_max_write(REQUEST_BYTES).expect("the size is within fuser's range");
    config.set_max_background(BACKGROUND_REQUESTS).expect("the count is positive");
    // This can only lower the kernel's default. The supervisor raises it afterwards.
    let _ = config.set_max_readahead(options.max_readahead.max(1));
    // This flag changes the layout of a request, which a daemon and a supervisor of different releases must agree on.
    config.remove_capabilities(InitFlags::FUSE_SETXATTR_EXT);
    let capabilities = required | (optional & config.capabilities());
    config.add_capabilities(capabilities).map_err(|lacks| io::Error::other(format!("the kernel lacks {lacks:?}")))
}

fn caller(request: &Request) -> Caller {
    // Only id-mapped mounts lack ids, and they are not enabled.
    let (uid, gid, id) = (request.uid().unwrap_or(u32::MAX), request.gid().unwrap_or(u32::MAX), request.request_id().0);
    Caller { uid, gid, pid: request.pid(), request: id & !RESENT, is_resent: id & RESENT != 0 }
}
