//! Cooperative yielding for long requests, such as listings and tree walks.
//!
//! Only one step per thread runs between socket polls, so a short request waits for a step or two however many long
//! ones are active. A single long request is not delayed.

use tokio::sync::Semaphore;

/// Approximate number of entries that one step visits. A step occupies a thread that also serves other calls for about
/// half a millisecond.
pub const ENTRIES_PER_STEP: usize = 250;

#[derive(Debug)]
pub struct YieldQueue(Semaphore);

impl YieldQueue {
    pub fn new(threads: usize) -> YieldQueue {
        YieldQueue(Semaphore::new(threads.max(1)))
    }

    /// Waits until the caller may run its next step. Cancel-safe: the permit passes to the next waiter.
    pub async fn yield_step(&self) {
        let _permit = self.0.acquire().await.expect("the semaphore is never closed");
        // A thread resumes a yielded task only after polling its sockets. The yield runs in its own task, because the
        // caller's task is also woken by other events, such as free capacity on its connection, and a yield completes
        // as soon as it is polled again.
        tokio::spawn(tokio::task::yield_now()).await.ok();
    }

    /// Like [`YieldQueue::yield_step`], for a caller that visits a few entries at a time. Yields only once they add up
    /// to a step.
    ///
    /// `since_yield` counts the entries visited since the last yield. This method adds `visited` to it.
    pub async fn yield_after(&self, visited: usize, since_yield: &mut usize) {
        *since_yield += visited;
        if *since_yield >= ENTRIES_PER_STEP {
            *since_yield = 0;
            self.yield_step().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test]
    async fn spurious_wake_up_does_not_end_a_yield_early() {
        let queue = YieldQueue::new(1);
        let mut next = pin!(queue.yield_step());
        for _ in 0..3 {
            assert!(futures::poll!(next.as_mut()).is_pending());
        }
        next.await;
    }

    #[tokio::test]
    async fn long_calls_run_one_step_at_a_time_and_progress_fairly() {
        const CALLS: usize = 20;
        const ROUNDS: usize = 200;
        let (queue, steps) = (Arc::new(YieldQueue::new(1)), Arc::new([const { AtomicUsize::new(0) }; CALLS]));
        for call in 0..CALLS {
            let (queue, steps) = (queue.clone(), steps.clone());
            tokio::spawn(async move {
                loop {
                    queue.yield_step().await;
                    steps[call].fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        // A short call that arrives is served in the next scheduler round, so it waits for the steps of one round.
        let step_counts = || steps.iter().map(|steps| steps.load(Ordering::Relaxed)).collect::<Vec<_>>();
        for _ in 0..ROUNDS {
            let before: usize = step_counts().iter().sum();
            tokio::task::yield_now().await;
            let round_steps = step_counts().iter().sum::<usize>() - before;
            assert!(round_steps <= 1, "{round_steps} steps in one round");
        }
        let step_counts = step_counts();
        assert!(
            step_counts.iter().all(|steps| (ROUNDS / CALLS - 2..=ROUNDS / CALLS + 1).contains(steps)),
            "{step_counts:?}"
        );
    }
}
