//! Counts the active calls on each thread. A thread with a single call can block on disk IO without delaying others.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

thread_local! {
    static ACTIVE_CALLS: Arc<AtomicUsize> = Arc::default();
}

/// A guard that counts a call on the thread that received it, until the call completes or is cancelled.
pub(crate) struct ActiveCall(Arc<AtomicUsize>);

impl ActiveCall {
    /// Counts a new call on the current thread.
    pub(crate) fn begin() -> ActiveCall {
        ACTIVE_CALLS.with(|count| {
            count.fetch_add(1, Ordering::Relaxed);
            ActiveCall(count.clone())
        })
    }
}

impl Drop for ActiveCall {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Returns the number of unanswered calls that this thread has received on any connection. Requests that are still in
/// socket buffers are not counted.
pub fn active_calls_on_thread() -> usize {
    ACTIVE_CALLS.with(|count| count.load(Ordering::Relaxed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn call_counts_on_its_original_thread_until_dropped() {
        let calls = [ActiveCall::begin(), ActiveCall::begin()];
        assert_eq!(active_calls_on_thread(), 2);
        let other_thread = std::thread::spawn(move || {
            let local_call = ActiveCall::begin();
            drop(calls);
            let count = active_calls_on_thread();
            drop(local_call);
            count
        });
        assert_eq!((other_thread.join().expect("no panic"), active_calls_on_thread()), (1, 0));
    }
}
