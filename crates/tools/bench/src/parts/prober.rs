//! Measures the pauses that a serial client sees.

use super::cluster::TIMEOUT;
use anyhow::Result;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// The completion times of a client's operations, in ascending order.
#[derive(Default)]
pub struct Completions(Mutex<Vec<Instant>>);

impl Completions {
    fn all(&self) -> MutexGuard<'_, Vec<Instant>> {
        self.0.lock().expect("the lock is not poisoned")
    }

    fn count(&self) -> usize {
        self.all().len()
    }

    /// Returns the longest gap between completions, starting at the last completion before `since`.
    pub fn longest_gap(&self, since: Instant) -> Duration {
        let all = self.all();
        let from = all.partition_point(|at| *at < since).saturating_sub(1);
        all[from..].windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }
}

/// A client that repeats one operation serially, and records each completion.
pub struct Prober {
    pub done: Arc<Completions>,
    stop: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<Result<()>>,
}

impl Prober {
    pub fn start(mut operation: impl AsyncFnMut() -> Result<()> + Send + 'static) -> Prober {
        let (done, stop): (Arc<Completions>, Arc<AtomicBool>) = Default::default();
        let (completions, stopped, runtime) = (done.clone(), stop.clone(), Handle::current());
        let repeat = async move || {
            while !stopped.load(Ordering::Relaxed) {
                operation().await?;
                completions.all().push(Instant::now());
            }
            Ok(())
        };
        // A dedicated thread keeps other tasks of this process from adding to the gaps.
        let task = tokio::task::spawn_blocking(move || runtime.block_on({ repeat }()));
        Prober { done, stop, task }
    }

    /// Waits for `count` further completions.
    pub async fn wait_for_more(&self, count: usize) -> Result<()> {
        let (target, began) = (self.done.count() + count, Instant::now());
        while self.done.count() < target {
            anyhow::ensure!(!self.task.is_finished() && began.elapsed() < TIMEOUT, "the client made no progress");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }

    pub async fn finish(self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await?
    }
}
