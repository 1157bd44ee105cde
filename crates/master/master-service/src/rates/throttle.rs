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
use types::{ErrorKind, GfsPath, MountId, Principal, RateKind, Right};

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
    fn limited_mount(&self, principal: &Principal, path: &str) -> Option<MountId> {
        let rates = &self.shared.rates;
        let mount = rates.mount_of(&GfsPath::parse(path).ok()?)?;
        rates.limits.per_second(mount.id, RateKind::Requests)?;
        let caller = self.shared.authority.caller(principal);
        let top = self.shared.state.read(|read| meta::status(read, &caller, &mount.path)).ok()?.ok()?;
        caller.check(Right::EXECUTE, &top.spot.inode, &mount.path).is_ok().then_some(mount.id)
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
    fn wait(&self, connection: Option<SocketAddr>, mounts: Vec<MountId>) -> BoxFuture<'_, Result<(), Status>> {
        Box::pin(async move {
            for mount in mounts {
                let _delayed = self.enqueue(QueueKey { connection, mount })?;
                self.shared.rates.limits.acquire(mount, RateKind::Requests, 1).await;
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
        let principal = rpc::caller(request.extensions()).ok();
        let mounts: Vec<MountId> = paths.iter().filter_map(|path| self.limited_mount(principal?, path)).collect();
        if mounts.is_empty() {
            return serve(request);
        }
        let allowed = self.wait(request.remote_addr(), mounts);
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
