//! Cluster-wide rate limits, as one server enforces them.
//!
//! The leading master has the one bucket of each limit. Every server reserves small amounts from that bucket, and hands
//! them to its own callers in their order of arrival. The limit therefore holds wherever the load is.

mod limiter;
#[cfg(test)]
mod tests;

use async_trait::async_trait;
use futures::future::BoxFuture;
pub use limiter::{RateLimiter, RateUsage};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use types::{MountId, RateKind};

/// Identifies a limit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RateKey {
    /// `None` stands for the sum of all namespaces.
    pub mount: Option<MountId>,
    pub kind: RateKind,
}

/// A worker's access to the leader's buckets.
#[async_trait]
pub trait RateCoordinator: Send + Sync {
    /// Reserves `amount`, and returns the delay before it may be used, or `None` if no leader responds.
    async fn reserve(&self, key: RateKey, amount: u64) -> Option<Duration>;
}

/// The limits in force. The default has no coordinator and owns its buckets, as the leader does.
#[derive(Default)]
pub struct RateLimits {
    /// Without limits, this flag is all that a request reads.
    has_limits: AtomicBool,
    limiters: RwLock<BTreeMap<RateKey, Arc<RateLimiter>>>,
    coordinator: Option<Arc<dyn RateCoordinator>>,
}

impl RateLimits {
    pub fn with_coordinator(coordinator: Arc<dyn RateCoordinator>) -> RateLimits {
        RateLimits { coordinator: Some(coordinator), ..RateLimits::default() }
    }

    /// Replaces the limits, which are amounts per second. Waiting callers continue under the new ones.
    ///
    /// `server_count` servers share each limit equally while their coordinator does not respond.
    pub fn set(&self, limits: &BTreeMap<RateKey, u64>, server_count: u64) {
        let mut limiters = self.limiters.write();
        limiters.retain(|key, limiter| {
            let is_unchanged = limits.get(key) == Some(&limiter.per_second());
            if !is_unchanged {
                limiter.retire();
            }
            is_unchanged
        });
        for (key, per_second) in limits {
            let create = || Arc::new(RateLimiter::new(*key, *per_second, self.coordinator.clone()));
            limiters.entry(*key).or_insert_with(create).set_server_count(server_count);
        }
        self.has_limits.store(!limiters.is_empty(), Ordering::Relaxed);
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        !self.has_limits.load(Ordering::Relaxed)
    }

    pub fn get(&self, key: RateKey) -> Option<Arc<RateLimiter>> {
        self.limiters.read().get(&key).cloned()
    }

    pub fn all(&self) -> Vec<Arc<RateLimiter>> {
        self.limiters.read().values().cloned().collect()
    }

    /// Returns whether the cluster or any namespace has a limit of this kind.
    pub fn has_kind(&self, kind: RateKind) -> bool {
        !self.is_empty() && self.limiters.read().keys().any(|key| key.kind == kind)
    }

    /// Returns the lower of the namespace's limit and the cluster's.
    pub fn per_second(&self, mount: MountId, kind: RateKind) -> Option<u64> {
        if self.is_empty() {
            return None;
        }
        let limiters = self.limiters.read();
        keys_of(mount, kind).iter().filter_map(|key| limiters.get(key)).map(|limiter| limiter.per_second()).min()
    }

    /// Returns whether the namespace or the cluster has a limit of one of `kinds`.
    pub fn applies(&self, mount: MountId, kinds: &[RateKind]) -> bool {
        !self.is_empty() && kinds.iter().any(|kind| self.per_second(mount, *kind).is_some())
    }

    /// Returns whether the namespace itself has a limit of one of `kinds`, and so may be slower than the others.
    pub fn has_own(&self, mount: MountId, kinds: &[RateKind]) -> bool {
        !self.is_empty() && kinds.iter().any(|kind| self.get(RateKey { mount: Some(mount), kind: *kind }).is_some())
    }

    /// Returns the limits of `kinds` on the namespace that have delayed a caller in the `period` that ends now.
    pub fn delaying(&self, mount: MountId, kinds: &[RateKind], period: Duration) -> Vec<Arc<RateLimiter>> {
        if self.is_empty() {
            return Vec::new();
        }
        let limiters = kinds.iter().flat_map(|kind| keys_of(mount, *kind)).filter_map(|key| self.get(key));
        limiters.filter(|limiter| limiter.has_delayed_within(period)).collect()
    }

    /// Waits until the limits of the namespace and of the cluster allow `amount`. Cancel-safe.
    pub async fn acquire(&self, mount: MountId, kind: RateKind, amount: u64) {
        if amount > 0 && self.per_second(mount, kind).is_some() {
            self.wait(mount, kind, amount).await;
        }
    }

    fn wait(&self, mount: MountId, kind: RateKind, amount: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            for key in keys_of(mount, kind) {
                while let Some(limiter) = self.get(key) {
                    if limiter.acquire(amount).await {
                        break;
                    }
                }
            }
        })
    }
}

/// The namespace comes first, so that its waiting callers take nothing from the cluster's bucket.
fn keys_of(mount: MountId, kind: RateKind) -> [RateKey; 2] {
    [RateKey { mount: Some(mount), kind }, RateKey { mount: None, kind }]
}
