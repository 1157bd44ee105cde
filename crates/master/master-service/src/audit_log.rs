//! The audit log: one JSON line for each metadata operation that a client or the web UI requests.
//!
//! [`Auditor`] decorates a service, so both protocols are covered and no handler can forget to log. Finished calls are
//! appended to a bounded queue, which one thread writes to disk. A slow disk therefore never delays a request: if the
//! queue overflows, records are dropped and the log states how many.

mod call;
mod requests;
mod writer;

pub use call::{Call, Failure};
pub use requests::{Audited, ItemFailures};
pub use writer::Writer;

use parking_lot::{Condvar, Mutex};
use proto::{Observed, Observer, Reply};
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tonic::{Code, Request};
use types::{Clock, UnixMs};

/// Maximum bytes of queued records: about one second at the highest request rate.
const QUEUE_BYTES_MAX: usize = 32 << 20;
/// The writer is woken early when this many bytes are queued.
const BATCH_BYTES: usize = 256 << 10;

/// The outcome of a call whose client disconnected. The operation may still take effect.
const ABANDONED: Failure<'static> =
    Failure { code: Code::Cancelled, message: "the call was abandoned; its outcome is unknown" };

/// The queue of records for the [`Writer`].
pub struct AuditLog {
    is_enabled: bool,
    clock: Arc<dyn Clock>,
    queue: Mutex<Queue>,
    wake_writer: Condvar,
    lost: AtomicU64,
    is_failing: AtomicBool,
}

#[derive(Default)]
struct Queue {
    lines: Vec<u8>,
    /// Records dropped after the last of `lines`.
    dropped: u64,
    is_closed: bool,
    /// The beginning of a line, including its timestamp. It is formatted once per millisecond.
    stamp: Vec<u8>,
    stamped: Option<UnixMs>,
}

impl Queue {
    fn begin_line(&mut self, now: UnixMs) {
        if self.stamped.replace(now) != Some(now) {
            let time = jiff::Timestamp::from_millisecond(now.0).unwrap_or_default();
            self.stamp.clear();
            write!(self.stamp, "{{\"time\":\"{time:.3}\"").expect("writing to a vector cannot fail");
        }
        self.lines.extend_from_slice(&self.stamp);
    }
}

impl AuditLog {
    pub fn new(is_enabled: bool, clock: Arc<dyn Clock>) -> AuditLog {
        let (lost, is_failing) = (AtomicU64::new(0), AtomicBool::new(false));
        AuditLog { is_enabled, clock, queue: Mutex::default(), wake_writer: Condvar::new(), lost, is_failing }
    }

    /// Returns whether the last attempt to write records failed.
    pub fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    /// Returns the number of records dropped since the master started.
    pub fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }

    /// Queues one line for each operation of `call`. `failure` gives the outcome of the operation with that index.
    pub fn record<'a>(&self, call: &Call, failure: impl Fn(usize) -> Option<Failure<'a>>) {
        if !self.is_enabled {
            return;
        }
        let mut queue = self.queue.lock();
        let (now, before) = (self.clock.unix(), queue.lines.len());
        for (index, operation) in call.operations().enumerate() {
            if queue.lines.len() >= QUEUE_BYTES_MAX {
                queue.dropped += 1;
                self.lost.fetch_add(1, Ordering::Relaxed);
                continue;
            }
            queue.begin_line(now);
            call.finish_line(&mut queue.lines, operation, failure(index));
        }
        if before < BATCH_BYTES && queue.lines.len() >= BATCH_BYTES {
            self.wake_writer.notify_one();
        }
    }

    /// Waits up to `interval`, and then moves the queued lines to `batch` if that is empty. Returns false once the log
    /// is closed.
    fn next_batch(&self, batch: &mut Vec<u8>, interval: Duration) -> bool {
        let mut queue = self.queue.lock();
        if !queue.is_closed && (queue.lines.len() < BATCH_BYTES || !batch.is_empty()) {
            self.wake_writer.wait_for(&mut queue, interval);
        }
        if batch.is_empty() || queue.is_closed {
            let dropped = std::mem::take(&mut queue.dropped);
            if dropped > 0 {
                queue.begin_line(self.clock.unix());
                let gap = format!(",\"operation\":\"RecordsLost\",\"count\":{dropped}}}\n");
                queue.lines.extend_from_slice(gap.as_bytes());
            }
            if batch.is_empty() { std::mem::swap(batch, &mut queue.lines) } else { batch.append(&mut queue.lines) }
        }
        !queue.is_closed
    }

    fn close(&self) {
        self.queue.lock().is_closed = true;
        self.wake_writer.notify_one();
    }
}

/// How a request reached the master.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Interface {
    Rpc,
    Web,
}

/// Records the calls of the services that it wraps.
#[derive(Clone)]
pub struct Auditor {
    pub log: Arc<AuditLog>,
    pub interface: Interface,
}

impl Auditor {
    pub fn wrap<T>(&self, service: Arc<T>) -> Arc<Observed<T, Auditor>> {
        Arc::new(Observed { service, observer: self.clone() })
    }
}

impl<Q: Audited<R>, R: Send + 'static> Observer<Q, R> for Auditor {
    fn observe<'a>(
        &'a self,
        method: &'static str,
        request: Request<Q>,
        serve: impl FnOnce(Request<Q>) -> Reply<'a, R>,
    ) -> Reply<'a, R> {
        if !self.log.is_enabled {
            return serve(request);
        }
        let user = rpc::caller(request.extensions()).map_or("", |principal| principal.user.as_str());
        let mut call = Call::new(user, request.remote_addr(), self.interface, method);
        request.get_ref().describe(&mut call);
        let (pending, reply) = (Pending { log: &self.log, call: Some(call) }, serve(request));
        let failure_of = Q::failure;
        Box::pin(pending.finish(reply, failure_of))
    }
}

/// A call in progress. It is recorded even if its future is dropped.
struct Pending<'a> {
    log: &'a AuditLog,
    call: Option<Call>,
}

impl Pending<'_> {
    async fn finish<R>(
        mut self,
        reply: Reply<'_, R>,
        failure_of: fn(&tonic::Response<R>, usize) -> Option<Failure<'_>>,
    ) -> Result<tonic::Response<R>, tonic::Status> {
        let result = reply.await;
        if let Some(call) = self.call.take() {
            self.log.record(&call, |index| match &result {
                Ok(response) => failure_of(response, index),
                Err(status) => Some(Failure::from(status)),
            });
        }
        result
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if let Some(call) = &self.call {
            self.log.record(call, |_| Some(ABANDONED));
        }
    }
}

#[cfg(test)]
mod tests;
