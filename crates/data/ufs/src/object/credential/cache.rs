//! Caches a store's key and renews it before it expires.
//!
//! The first request after half of the key's lifetime starts a renewal in the background. Requests wait for a provider
//! only when there is no valid key, or when the store has refused the key.

use super::chain::{Chain, NoKey, SigningKey};
use super::{PROCESS, describe};
use crate::object::clock::StoreClock;
use parking_lot::Mutex;
use reqsign_core::Context;
use reqsign_core::time::Timestamp;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A key counts as expired this early, because a signed request takes time to arrive.
const EXPIRY_MARGIN: Duration = Duration::from_secs(10);
/// Minimum time between renewals of a valid key.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
/// How often a key without an expiry time is read again, because its file may have been rewritten.
const REREAD_INTERVAL: Duration = Duration::from_secs(60);
/// How long requests without a valid key share a failure instead of calling the provider again.
const FAILURE_LIFETIME: Duration = Duration::from_secs(1);

/// Describes the provider of a store's keys, once it has given the first one.
pub type KeySource = Arc<OnceLock<String>>;

pub struct KeyCache<K> {
    source: KeySource,
    context: Context,
    /// Locked during a load, so that only one runs at a time.
    chain: Arc<tokio::sync::Mutex<Chain<K>>>,
    state: Mutex<State<K>>,
    clock: Arc<StoreClock>,
    host_time: Box<dyn Fn() -> Timestamp + Send + Sync>,
}

struct State<K> {
    key: Option<Arc<K>>,
    /// Counts how often a different key has replaced the previous one.
    generation: u64,
    /// When a refusal last led to a call of the provider.
    refused_at: Option<Timestamp>,
    /// Whether the key comes from a service or a program, which denied requests must not flood.
    is_costly: bool,
    /// `None` if the key does not expire.
    valid_until: Option<Timestamp>,
    renew_at: Option<Timestamp>,
    last_failure: Option<(Timestamp, NoKey)>,
}

impl<K> State<K> {
    fn valid_key(&self, now: Timestamp) -> Option<Arc<K>> {
        self.key.clone().filter(|_| self.valid_until.is_none_or(|until| now < until))
    }

    fn recent_failure(&self, now: Timestamp) -> Option<NoKey> {
        let (failed_at, failure) = self.last_failure.as_ref()?;
        (*failed_at..*failed_at + FAILURE_LIFETIME).contains(&now).then(|| failure.clone())
    }
}

impl<K: SigningKey> KeyCache<K> {
    pub fn new(
        context: Context,
        chain: Chain<K>,
        now: impl Fn() -> Timestamp + Send + Sync + 'static,
    ) -> Arc<KeyCache<K>> {
        let state = Mutex::new(State {
            key: None,
            generation: 0,
            refused_at: None,
            is_costly: false,
            valid_until: None,
            renew_at: None,
            last_failure: None,
        });
        Arc::new(KeyCache {
            source: KeySource::default(),
            context,
            chain: Arc::new(chain.into()),
            state,
            clock: Arc::default(),
            host_time: Box::new(now),
        })
    }

    pub fn context(&self) -> &Context {
        &self.context
    }

    pub fn clock(&self) -> &Arc<StoreClock> {
        &self.clock
    }

    pub fn source(&self) -> KeySource {
        self.source.clone()
    }

    pub fn generation(&self) -> u64 {
        self.state.lock().generation
    }

    /// Loads the key again after the store has refused `generation`. Returns whether there is a different key now.
    pub async fn replace(&self, generation: u64) -> bool {
        let mut chain = self.chain.lock().await;
        if self.record_refusal(generation)
            && let Err(error) = Box::pin(self.load(&mut chain)).await
        {
            tracing::warn!(%error, "cannot replace an under-store credential that was refused");
        }
        self.generation() != generation
    }

    /// Returns whether to call the provider.
    fn record_refusal(&self, generation: u64) -> bool {
        let now = self.now();
        let mut state = self.state.lock();
        let is_recent = |time: Timestamp| (time..time + RENEWAL_INTERVAL).contains(&now);
        let was_called = state.refused_at.is_some_and(is_recent)
            || state.last_failure.as_ref().is_some_and(|(time, _)| is_recent(*time));
        if state.generation != generation || (was_called && state.is_costly) {
            return false;
        }
        state.refused_at = Some(now);
        true
    }

    /// Returns the time by which the store judges expiry.
    fn now(&self) -> Timestamp {
        self.clock.corrected_time().unwrap_or_else(&self.host_time)
    }

    /// Returns a valid key. Cancel-safe.
    pub async fn get(self: &Arc<Self>) -> Result<Arc<K>, NoKey> {
        if let Some(key) = self.cached() {
            return Ok(key);
        }
        let mut chain = self.chain.lock().await;
        let concurrent_outcome = {
            let (state, now) = (self.state.lock(), self.now());
            state.valid_key(now).map(Ok).or_else(|| state.recent_failure(now).map(Err))
        };
        match concurrent_outcome {
            Some(outcome) => outcome,
            None => Box::pin(self.load(&mut chain)).await,
        }
    }

    /// Returns the key if it is valid, and starts its renewal if that is due.
    fn cached(self: &Arc<Self>) -> Option<Arc<K>> {
        let (now, state) = (self.now(), self.state.lock());
        let key = state.valid_key(now)?;
        if state.renew_at.is_some_and(|renew_at| now >= renew_at)
            && let Ok(mut chain) = self.chain.clone().try_lock_owned()
        {
            let cache = self.clone();
            tokio::spawn(async move {
                if let Err(error) = cache.load(&mut chain).await {
                    tracing::warn!(%error, "cannot renew an under-store credential; using the old one until it expires");
                }
            });
        }
        Some(key)
    }

    async fn load(&self, chain: &mut Chain<K>) -> Result<Arc<K>, NoKey> {
        let loaded = chain.load(&self.context).await;
        let (now, mut state) = (self.now(), self.state.lock());
        let failure = match loaded {
            Ok((mut key, provider)) => match key.take_expiry() {
                Some(expiry) if expiry <= now + EXPIRY_MARGIN => {
                    let message = format!("{provider}: its key expires at {expiry}, and this host's time is {now}");
                    NoKey { message, is_transient: true }
                }
                expiry => {
                    let key = Arc::new(key);
                    let previous = state.key.replace(key.clone());
                    let delay = expiry.map_or(REREAD_INTERVAL, |expiry| half_of(now, expiry).max(RENEWAL_INTERVAL));
                    state.generation += u64::from(previous.is_some_and(|previous| !previous.is_same(&key)));
                    state.valid_until = expiry.map(|expiry| expiry - EXPIRY_MARGIN);
                    state.renew_at = Some(now + delay);
                    state.last_failure = None;
                    state.is_costly = expiry.is_some() || provider == PROCESS;
                    self.source.get_or_init(|| describe(provider, &self.context));
                    return Ok(key);
                }
            },
            Err(failure) => failure,
        };
        state.renew_at = Some(now + RENEWAL_INTERVAL);
        state.last_failure = Some((now, failure.clone()));
        Err(failure)
    }
}

fn half_of(start: Timestamp, end: Timestamp) -> Duration {
    Duration::from_secs(end.as_second().abs_diff(start.as_second()) / 2)
}
