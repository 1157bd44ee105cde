//! Measures for how long the network, the disks or the processors hold up reads of cached data.

use crate::hot::backlog::{self, Backlog};
use crate::metrics::Metrics;
use parking_lot::Mutex;
use proto::admin::Saturation;
use rustix::time::{ClockId, clock_gettime};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const WINDOW: Duration = Duration::from_secs(2);
/// A window in which the cache served fewer bytes is not evaluated.
const CACHED_BYTES_MIN: u64 = 1 << 20;
/// The network or a disk is saturated if this many readers each queue for [`QUEUE_DELAY_MIN`].
const QUEUED_READERS_MIN: u32 = 4;
const QUEUE_DELAY_MIN: Duration = Duration::from_millis(10);
/// The processors are saturated if the process uses this share of those available to it.
const CPU_SHARE_MIN: f64 = 0.9;

#[derive(Default)]
pub(super) struct SaturationMonitor {
    /// The sum of the slow reads from the cache.
    slow_read_us: AtomicU64,
    unreported: Mutex<Option<Saturation>>,
}

/// The counters at the boundary of two windows.
struct Sample {
    at: Instant,
    cached_bytes: u64,
    sent_bytes: u64,
    slow_reads: Duration,
    cpu: Duration,
}

struct Window {
    length: Duration,
    sent_bytes: u64,
    slow_reads: Duration,
    cpu_per_core: Duration,
    backlog: Backlog,
}

impl SaturationMonitor {
    pub fn record_cache_wait(&self, wait_us: u64) {
        if u128::from(wait_us) >= QUEUE_DELAY_MIN.as_micros() {
            self.slow_read_us.fetch_add(wait_us, Relaxed);
        }
    }

    pub fn take(&self) -> Option<Saturation> {
        self.unreported.lock().take()
    }

    pub async fn run(&self, metrics: &Metrics, rpc_port: u16) {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let mut start = self.sample(metrics);
        loop {
            sleep(WINDOW).await;
            let end = self.sample(metrics);
            if end.cached_bytes - start.cached_bytes >= CACHED_BYTES_MIN {
                let window = Window {
                    length: end.at - start.at,
                    sent_bytes: end.sent_bytes - start.sent_bytes,
                    slow_reads: end.slow_reads - start.slow_reads,
                    cpu_per_core: end.cpu.saturating_sub(start.cpu).div_f64(cores as f64),
                    backlog: backlog::measure(rpc_port).await,
                };
                window.add_to(self.unreported.lock().get_or_insert_default());
            }
            start = end;
        }
    }

    fn sample(&self, metrics: &Metrics) -> Sample {
        Sample {
            at: Instant::now(),
            cached_bytes: metrics.read_cached_bytes.get(),
            sent_bytes: metrics.read_bytes.get(),
            slow_reads: Duration::from_micros(self.slow_read_us.load(Relaxed)),
            cpu: Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default(),
        }
    }
}

impl Window {
    fn add_to(&self, saturation: &mut Saturation) {
        // A window that a pause of the process has stretched is still only one observation.
        let window_ms = WINDOW.as_secs() * 1_000;
        // By Little's law, the delay in a queue is its length divided by its throughput.
        let network_delay = self.length.mul_f64(self.backlog.in_transit_bytes as f64 / self.sent_bytes.max(1) as f64);
        // Busy processors also delay the other two, so they come first.
        if self.cpu_per_core >= self.length.mul_f64(CPU_SHARE_MIN) {
            saturation.cpu_ms += window_ms;
        } else if self.backlog.in_transit_connections >= QUEUED_READERS_MIN && network_delay >= QUEUE_DELAY_MIN {
            saturation.network_ms += window_ms;
        } else if self.slow_reads >= self.length * QUEUED_READERS_MIN {
            saturation.disk_ms += window_ms;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_resource_with_a_standing_queue_is_saturated() {
        let backlog = Backlog { connections: 8, in_transit_connections: 8, in_transit_bytes: 1 << 20 };
        let busy =
            Window { length: WINDOW, sent_bytes: 1 << 30, slow_reads: WINDOW, cpu_per_core: WINDOW / 2, backlog };
        let evaluate = |window: Window| {
            let mut saturation = Saturation::default();
            window.add_to(&mut saturation);
            [saturation.network_ms, saturation.disk_ms, saturation.cpu_ms]
        };
        assert_eq!(evaluate(Window { sent_bytes: 1 << 24, ..busy }), [2_000, 0, 0]);
        assert_eq!(evaluate(Window { slow_reads: WINDOW * 8, ..busy }), [0, 2_000, 0]);
        assert_eq!(evaluate(Window { slow_reads: WINDOW * 8, cpu_per_core: WINDOW, ..busy }), [0, 0, 2_000]);
        assert_eq!(evaluate(busy), [0, 0, 0]);
    }
}
