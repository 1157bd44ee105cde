//! The leader's rate limits, which follow the journaled record, and their buckets.

use crate::Shared;
use crate::error::Error;
use meta::LimitScope;
use parking_lot::RwLock;
use proto::admin::RateRow;
use proto::internal::{RateTable, RateTableEntry, ReserveRateRequest, ReserveRateResponse};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use types::{GfsPath, MountId, RateKind, Term};
use ufs::{RateKey, RateLimiter, RateLimits};

#[derive(Default)]
pub struct Rates {
    pub limits: Arc<RateLimits>,
    loaded: RwLock<Loaded>,
}

#[derive(Default)]
struct Loaded {
    /// The term in which this master read the limits.
    term: Option<Term>,
    /// All mounts, deepest first. Empty without limits.
    mounts: Vec<MountPath>,
}

#[derive(Clone)]
pub struct MountPath {
    pub id: MountId,
    pub path: GfsPath,
}

impl Rates {
    /// Returns the mount that contains `path`, or `None` if the cluster has no rate limits.
    pub fn mount_of(&self, path: &GfsPath) -> Option<MountPath> {
        self.loaded.read().mounts.iter().find(|mount| path.is_within(&mount.path)).cloned()
    }

    /// Returns whether any of `paths` is in a namespace with a limit towards its store.
    pub fn limits_store_of(&self, paths: &[GfsPath]) -> bool {
        let mut mounts = paths.iter().filter_map(|path| self.mount_of(path));
        !self.limits.is_empty() && mounts.any(|mount| self.limits.has_own(mount.id, &RateKind::STORE))
    }

    /// Serves a worker's reservation. A limit that has been lifted causes no delay.
    pub fn reserve(&self, request: &ReserveRateRequest) -> ReserveRateResponse {
        let key = RateKind::from_name(&request.kind).map(|kind| RateKey { mount: request.mount.map(MountId), kind });
        let limiter = key.and_then(|key| self.limits.get(key));
        let delay = limiter.map_or(Duration::ZERO, |limiter| limiter.reserve(request.amount));
        ReserveRateResponse { delay_us: u64::try_from(delay.as_micros()).unwrap_or(u64::MAX) }
    }

    pub fn report(&self) -> Vec<RateRow> {
        let loaded = self.loaded.read();
        let row = |limiter: Arc<RateLimiter>| {
            let mount = loaded.mounts.iter().find(|mount| Some(mount.id) == limiter.key().mount);
            let usage = limiter.usage();
            RateRow {
                path: mount.map(|mount| mount.path.to_string()),
                kind: limiter.key().kind.name().to_owned(),
                limit_per_second: limiter.per_second(),
                current_per_second: usage.current_per_second,
                total: usage.total,
                throttled_ms: u64::try_from(usage.throttled.as_millis()).unwrap_or(u64::MAX),
            }
        };
        self.limits.all().into_iter().map(row).collect()
    }

    /// Drops the limits at the end of a term, which releases the waiting calls.
    pub fn clear(&self) {
        let mut loaded = self.loaded.write();
        *loaded = Loaded::default();
        self.limits.set(&BTreeMap::new(), 1);
    }
}

impl Shared {
    /// Puts the journaled rate limits into force on this master.
    pub fn load_rates(&self) -> Result<(), Error> {
        let term = self.term();
        // The lock keeps a concurrent call from installing an older record afterwards.
        let mut loaded = self.rates.loaded.write();
        let mut limits = rates_of(&self.read_any(meta::limits)?);
        let mut mounts = if limits.is_empty() { Vec::new() } else { self.read_any(meta::mounts)? };
        mounts.sort_by_key(|mount| std::cmp::Reverse(mount.path.depth()));
        limits.retain(|key, _| key.mount.is_none_or(|id| mounts.iter().any(|mount| mount.id == id)));
        loaded.term = Some(term);
        loaded.mounts = mounts.into_iter().map(|mount| MountPath { id: mount.id, path: mount.path }).collect();
        self.rates.limits.set(&limits, 1);
        Ok(())
    }

    /// Returns the limits for a heartbeat response, if this master leads and has read them.
    pub fn rate_table(&self) -> Option<RateTable> {
        let term = self.leads().then(|| self.term())?;
        let limiters = {
            let loaded = self.rates.loaded.read();
            (loaded.term == Some(term)).then(|| self.rates.limits.all())?
        };
        let worker_count = if limiters.is_empty() { 0 } else { self.addresses.live_count() as u64 };
        let limits = limiters.iter().map(|limiter| RateTableEntry {
            mount: limiter.key().mount.map(|mount| mount.0),
            kind: limiter.key().kind.name().to_owned(),
            per_second: limiter.per_second(),
        });
        Some(RateTable { limits: limits.collect(), worker_count })
    }
}

fn rates_of(record: &meta::Limits) -> BTreeMap<RateKey, u64> {
    let mut rates = BTreeMap::new();
    for (scope, limits) in &record.scopes {
        let mount = match scope {
            LimitScope::Cluster => None,
            LimitScope::Namespace(mount) => Some(*mount),
            LimitScope::DefaultUser | LimitScope::User(_) => continue,
        };
        for (limit, per_second) in limits {
            if let Some(kind) = RateKind::from_name(limit.name()) {
                rates.insert(RateKey { mount, kind }, *per_second);
            }
        }
    }
    rates
}
