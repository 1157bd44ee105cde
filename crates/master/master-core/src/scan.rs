//! The leader's background scan of all inodes, which feeds namespace statistics and metadata expiry.
//!
//! Each tick reads a few records, so results are approximate. The scan repeats periodically, and early
//! when it may find other files without a copy. It restarts on a new leader.

use super::{Core, Now};
use bytes::Bytes;
use master_shared::damage::missing_block;
use master_shared::statistics::{NamespaceStatistics, ScanStatus};
use meta::{Family, Inode, Record as _};
use std::sync::Arc;
use types::Monotonic;

/// Maximum number of records that one tick reads. They take about 0.1 ms on the state thread.
const MAX_RECORDS_PER_TICK: u64 = 256;

#[derive(Default)]
pub struct Scan {
    /// The next key and the statistics so far, while a scan is running.
    progress: Option<(Bytes, NamespaceStatistics)>,
    /// When the last scan ended.
    ended_at: Option<Monotonic>,
    last_tick: Monotonic,
    /// The numbers of live and of lost workers when the last scan began.
    workers: (usize, usize),
    /// The registry's count of the same name when the last scan began.
    shrunken_returns: u64,
}

impl Core {
    pub(super) fn tick_scan(&mut self, now: Now) {
        let Some(config) = self.config.walk else { return };
        let elapsed = now.mono - std::mem::replace(&mut self.scan.last_tick, now.mono);
        if self.scan.progress.is_none() {
            let (workers, shrunken_returns) = {
                let registry = self.shared.registry.lock();
                ((registry.live_count(), registry.lost_count()), registry.shrunken_returns)
            };
            let (lost_now, lost_before) = (workers.1, self.scan.workers.1);
            let is_outdated = (workers != self.scan.workers && lost_now + lost_before > 0)
                || shrunken_returns != self.scan.shrunken_returns;
            if is_outdated || self.scan.ended_at.is_none_or(|ended_at| now.mono - ended_at >= config.every) {
                (self.scan.workers, self.scan.shrunken_returns) = (workers, shrunken_returns);
                self.scan.progress = Some((Bytes::new(), NamespaceStatistics::begin(now.unix)));
            }
        }
        if self.is_expiry_queue_full() {
            return;
        }
        let Some((from, mut stats)) = self.scan.progress.take() else { return };
        let budget = u128::from(config.per_second) * elapsed.as_millis() / 1000;
        let limit = u64::try_from(budget).unwrap_or(MAX_RECORDS_PER_TICK).clamp(1, MAX_RECORDS_PER_TICK);
        let store = self.shared.state.store();
        let page =
            store.scan(Family::Edges, &from, meta::KEYS_END, usize::try_from(limit).expect("the limit fits in usize"));
        let Ok(page) = page else {
            // The scan retries at the next tick. Requests that need the metastore report the error.
            self.scan.progress = Some((from, stats));
            return;
        };
        let mut accesses = self.recent_accesses(now);
        // A worker that has not reported its blocks yet may hold the missing ones.
        let have_all_reported = self.shared.registry.lock().expected_count() == 0;
        for (_, value) in &page {
            match Inode::decode(value) {
                Ok(inode) => {
                    let has_copies = !have_all_reported || missing_block(&self.shared, &inode).is_none();
                    stats.add(&inode, has_copies, now.unix);
                    if let Some(accesses) = &mut accesses {
                        self.queue_if_unused(&inode, accesses);
                    }
                }
                Err(_) => stats.unreadable += 1,
            }
        }
        let is_end = u64::try_from(page.len()).unwrap_or(u64::MAX) < limit;
        let mut published = self.shared.statistics.lock();
        match page.last().filter(|_| !is_end) {
            Some((last, _)) => {
                published.in_progress = Some((stats.began, stats.inodes()));
                self.scan.progress = Some((meta::key_after(last), stats));
            }
            None => {
                stats.ended = now.unix;
                *published = ScanStatus { last: Some(Arc::new(stats)), in_progress: None };
                self.scan.ended_at = Some(now.mono);
            }
        }
    }

    /// Discards the scan and its statistics when this master stops leading. The next leader collects its own.
    pub(super) fn end_scan(&mut self) {
        self.scan = Scan::default();
        *self.shared.statistics.lock() = ScanStatus::default();
    }
}
