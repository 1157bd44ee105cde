//! The lock around the accounting. Each holder first applies the uses that the block table has buffered.
//!
//! The accounting therefore misses only reads that begin during the hold. If the holder evicts or migrates their block,
//! they are treated like the readers of a freed block.

use super::State;
use super::table::{BufferedEvent, Uses};
use parking_lot::{Mutex, MutexGuard};
#[cfg(test)]
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

pub(super) struct StateLock {
    state: Mutex<State>,
    #[cfg(test)]
    pub holds: AtomicU64,
}

impl StateLock {
    pub fn new(state: State) -> StateLock {
        StateLock {
            state: Mutex::new(state),
            #[cfg(test)]
            holds: AtomicU64::new(0),
        }
    }

    pub fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        self.begin_hold(&mut state);
        state
    }

    /// Lets the next waiter take its turn in the middle of long work.
    pub fn bump(&self, state: &mut MutexGuard<'_, State>) {
        MutexGuard::bump(state);
        self.begin_hold(state);
    }

    /// Applies the buffered uses if the lock is free.
    pub fn try_apply_uses(&self) {
        if let Some(mut state) = self.state.try_lock() {
            self.begin_hold(&mut state);
        }
    }

    fn begin_hold(&self, state: &mut State) {
        #[cfg(test)]
        self.holds.fetch_add(1, SeqCst);
        let buffered = state.blocks.take_uses();
        // Reads that have begun and ended count as one access.
        let merged = |uses: &Uses| uses.opens.min(uses.closes).saturating_sub(1);
        for (block, uses) in &buffered.by_block {
            for _ in merged(uses)..uses.opens {
                state.tiers.open(*block);
            }
            if uses.is_client_access {
                state.tiers.record_client_access(*block);
            }
            if uses.promotes {
                state.tiers.promote(*block);
            }
        }
        // An open block is outside the eviction order, which makes its events cheap.
        for BufferedEvent { event, .. } in &buffered.events {
            state.tiers.record(event);
        }
        for (block, uses) in &buffered.by_block {
            for _ in merged(uses)..uses.closes {
                state.tiers.close(*block);
            }
        }
    }
}
