//! Delays clients' metadata operations to the request limit of their namespace.
//!
//! A call waits before its handler starts, so it holds no lock and no place in the core's queue.

use crate::audit_log::{Audited, Call};
use futures::future::BoxFuture;
use master_shared::Shared;
use parking_lot::Mutex;
use proto::{Observed, Observer, Reply};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tonic::{Request, Response, Status};
use types::{Activity, ErrorKind, GfsPath, MountId, Principal, RateKind, Right};

/// Maximum delayed calls of one namespace on one connection. The connection's other slots stay free for other calls.
const DELAYED_CALLS_MAX: usize = rpc::MAX_CALLS / 2;

/// Applies the request limits to the services that it wraps.
#[derive(Clone)]
pub struct Throttle {
    shared: Arc<Shared>,
    delayed_counts: Arc<Mutex<HashMap<QueueKey, usize>>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct QueueKey {
    connection: Option<SocketAddr>,
    mount: MountId,
}

/// An operation that counts towards the limit of a namespace.
struct Operation {
    mount: MountId,
    /// The directory under which its wait is counted.
    directory: GfsPath,
}

/// Counts a call as delayed until it is dropped.
struct DelayedCall<'a> {
    throttle: &'a Throttle,
    key: QueueKey,
}

impl Throttle {
    pub fn new(shared: Arc<Shared>) -> Throttle {
        Throttle { shared, delayed_counts: Arc::default() }
    }

    pub fn wrap<T>(&self, service: T) -> Arc<Observed<T, Throttle>> {
        Arc::new(Observed { service: Arc::new(service), observer: self.clone() })
    }

    /// Returns the namespace whose limit an operation on `path` counts towards. A user who may not enter the namespace
    /// is about to be refused, and must not use up its limit.
    fn limited_operation(&self, principal: &Principal, path: &str) -> Option<Operation> {
        let rates = &self.shared.rates;
        let path = GfsPath::parse(path).ok()?;
        let mount = rates.mount_of(&path)?;
        rates.limits.per_second(mount.id, RateKind::Requests)?;
        let caller = self.shared.authority.caller(principal);
        let top = self.shared.state.read(|read| meta::status(read, &caller, &mount.path)).ok()?.ok()?;
        caller.check(Right::EXECUTE, &top.spot.inode, &mount.path).ok()?;
        let directory = path.parent().filter(|_| path != mount.path).unwrap_or(path);
        Some(Operation { mount: mount.id, directory })
    }

    fn enqueue(&self, key: QueueKey) -> Result<DelayedCall<'_>, Status> {
        let mut counts = self.delayed_counts.lock();
        let count = counts.entry(key).or_default();
        if *count >= DELAYED_CALLS_MAX {
            let message = format!(
                "{DELAYED_CALLS_MAX} calls of this client already wait for the namespace's request limit; send fewer \
                 at once, or raise it with `goosefs limit set --requests`"
            );
            return Err(rpc::status(ErrorKind::Busy, message));
        }
        *count += 1;
        Ok(DelayedCall { throttle: self, key })
    }

    /// Acquires the operations one by one, so that a batch takes turns with other callers.
    fn wait(
        &self,
        connection: Option<SocketAddr>,
        user: String,
        operations: Vec<Operation>,
    ) -> BoxFuture<'_, Result<(), Status>> {
        Box::pin(async move {
            for Operation { mount, directory } in operations {
                let _delayed = self.enqueue(QueueKey { connection, mount })?;
                let started = self.shared.clock.monotonic();
                self.shared.rates.limits.acquire(mount, RateKind::Requests, 1).await;
                let limit_wait_us = Activity::micros(self.shared.clock.monotonic() - started);
                self.shared.record_activity(&user, &directory, Activity { limit_wait_us, ..Activity::default() });
            }
            Ok(())
        })
    }
}

impl<Q: Audited<R>, R: Send + 'static> Observer<Q, R> for Throttle {
    fn observe<'a>(
        &'a self,
        method: &'static str,
        request: Request<Q>,
        serve: impl FnOnce(Request<Q>) -> Reply<'a, R>,
    ) -> Reply<'a, R> {
        if !self.shared.rates.limits.has_kind(RateKind::Requests) {
            return serve(request);
        }
        let paths = Call::first_paths(method, |call| request.get_ref().describe(call));
        let Ok(principal) = rpc::caller(request.extensions()) else { return serve(request) };
        let operations: Vec<_> = paths.iter().filter_map(|path| self.limited_operation(principal, path)).collect();
        if operations.is_empty() {
            return serve(request);
        }
        let allowed = self.wait(request.remote_addr(), principal.user.clone(), operations);
        // The handler does nothing until it is polled.
        let reply = serve(request);
        Box::pin(serve_after(allowed, reply))
    }
}

async fn serve_after<R>(
    allowed: BoxFuture<'_, Result<(), Status>>,
    reply: Reply<'_, R>,
) -> Result<Response<R>, Status> {
    allowed.await?;
    reply.await
}

impl Drop for DelayedCall<'_> {
    fn drop(&mut self) {
        let mut counts = self.throttle.delayed_counts.lock();
        if let Some(count) = counts.remove(&self.key).filter(|count| *count > 1) {
            counts.insert(self.key, count - 1);
        }
    }
}
