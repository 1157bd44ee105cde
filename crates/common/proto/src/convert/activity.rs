//! The counts behind `goosefs top`.

use crate::admin::ActivityCounts;
use types::Activity;

pub fn to_wire(activity: Activity) -> ActivityCounts {
    ActivityCounts {
        reads: activity.reads,
        cache_bytes: activity.cache_bytes,
        prefetched_bytes: activity.prefetched_bytes,
        store_bytes: activity.store_bytes,
        uncached_bytes: activity.uncached_bytes,
        direct_bytes: activity.direct_bytes,
        rechecks: activity.rechecks,
        store_wait_us: activity.store_wait_us,
        recheck_wait_us: activity.recheck_wait_us,
        limit_wait_us: activity.limit_wait_us,
        cache_wait_us: activity.cache_wait_us,
    }
}

/// `waited_reads` travels beside `counts`, which the client library exposes and which therefore cannot grow.
pub fn from_wire(counts: Option<ActivityCounts>, waited_reads: Option<u64>) -> Activity {
    let counts = counts.unwrap_or_default();
    Activity {
        reads: counts.reads,
        waited_reads: waited_reads.unwrap_or(0),
        lacks_waited_reads: waited_reads.is_none() && counts.reads > 0,
        cache_bytes: counts.cache_bytes,
        prefetched_bytes: counts.prefetched_bytes,
        store_bytes: counts.store_bytes,
        uncached_bytes: counts.uncached_bytes,
        direct_bytes: counts.direct_bytes,
        rechecks: counts.rechecks,
        store_wait_us: counts.store_wait_us,
        recheck_wait_us: counts.recheck_wait_us,
        limit_wait_us: counts.limit_wait_us,
        cache_wait_us: counts.cache_wait_us,
    }
}
