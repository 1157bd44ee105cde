//! Keeps an issuer's keys current. The last known keys stay in use while the issuer is unreachable.

use crate::source::Key;
use crate::{Error, KeySource};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

/// Bounds the time for which a withdrawn key is accepted.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Limits the requests that tokens with unknown keys can cause.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// How long a login waits for a fetch. It is shorter than the time limit of a handshake.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct KeyCache {
    source: KeySource,
    state: watch::Sender<State>,
    requested: Notify,
}

#[derive(Default, Debug)]
struct State {
    keys: Arc<Vec<Key>>,
    /// The start of the last fetch that has ended.
    attempted_at: Option<Instant>,
    /// The error of that fetch.
    error: Option<Error>,
}

impl KeyCache {
    pub(crate) fn new(source: KeySource) -> KeyCache {
        KeyCache { source, state: watch::Sender::default(), requested: Notify::new() }
    }

    pub(crate) fn known(&self) -> Arc<Vec<Key>> {
        self.state.borrow().keys.clone()
    }

    /// Returns the keys from a fetch that starts after this call. Cancel-safe.
    pub(crate) async fn refreshed(&self) -> Result<Arc<Vec<Key>>, Error> {
        let now = Some(Instant::now());
        let mut states = self.state.subscribe();
        self.requested.notify_one();
        match timeout(WAIT_TIMEOUT, states.wait_for(|state| state.attempted_at >= now)).await {
            Ok(Ok(state)) if state.error.is_none() => Ok(state.keys.clone()),
            _ => Err(Error::KeysUnavailable),
        }
    }

    pub(crate) async fn refresh_forever(&self, issuer: &str) {
        loop {
            let started = Instant::now();
            let fetched = self.source.fetch().await;
            self.state.send_modify(|state| state.record(issuer, started, fetched));
            sleep(REFRESH_INTERVAL_MIN).await;
            let _ = timeout(REFRESH_INTERVAL, self.requested.notified()).await;
        }
    }
}

impl State {
    fn record(&mut self, issuer: &str, started: Instant, fetched: Result<Vec<Key>, Error>) {
        match fetched {
            Ok(keys) => {
                if self.error.take().is_some() || self.attempted_at.is_none() {
                    tracing::info!(issuer, keys = keys.len(), "fetched the keys of an OIDC issuer");
                }
                self.keys = Arc::new(keys);
            }
            Err(error) => {
                if self.error.as_ref() != Some(&error) {
                    tracing::warn!(issuer, %error, "cannot fetch the keys of an OIDC issuer; keeping the known ones");
                }
                self.error = Some(error);
            }
        }
        self.attempted_at = Some(started);
    }
}
