//! Counts clients' reads by user and directory until the next heartbeat takes them to the leader.
//!
//! Each thread adds to a table of its own, so that the readers of one busy directory do not share a lock.

mod saturation;

use crate::master_client::resolve::ResolvedFile;
use crate::metrics::Metrics;
use crate::sharded::Sharded;
use crate::under_store::mounts::Mounts;
use proto::admin::{UserDirectoryActivity, WorkerActivity};
use proto::convert;
use saturation::SaturationMonitor;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use types::{Activity, ActivityTable, GfsPath, Principal};

static THREAD_COUNT: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static THREAD_INDEX: u64 = THREAD_COUNT.fetch_add(1, Relaxed);
}

pub struct ActivityRecorder {
    is_enabled: bool,
    tables: Sharded<ActivityTable>,
    saturation: SaturationMonitor,
}

/// A client whose read has started a fetch. All bytes of the fetch count for it, although it may need only a few.
pub struct Requester {
    pub recorder: Arc<ActivityRecorder>,
    pub caller: Arc<Principal>,
    pub file: Arc<ResolvedFile>,
}

impl Requester {
    pub fn record_fetched(&self, store_bytes: u64) {
        self.recorder.record(&self.caller.user, &self.file.directory, Activity { store_bytes, ..Activity::default() });
    }
}

impl ActivityRecorder {
    pub fn new(is_enabled: bool) -> ActivityRecorder {
        ActivityRecorder { is_enabled, tables: Sharded::default(), saturation: SaturationMonitor::default() }
    }

    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    pub fn record(&self, user: &str, directory: &GfsPath, activity: Activity) {
        if self.is_enabled {
            self.tables.lock(THREAD_INDEX.with(|index| *index)).add(user, directory, activity);
            self.saturation.record_cache_wait(activity.cache_wait_us);
        }
    }

    /// Watches for saturation for as long as it is polled. Clients connect to `rpc_port`.
    pub async fn run(self: Arc<Self>, metrics: Arc<Metrics>, rpc_port: u16) {
        self.saturation.run(&metrics, rpc_port).await;
    }

    /// Removes and returns the activity since the last call.
    pub fn take_report(&self, mounts: &Mounts) -> WorkerActivity {
        let mut merged = ActivityTable::default();
        for shard in self.tables.shards() {
            let table = std::mem::take(&mut *shard.lock());
            merged.merge(&table, |_| true);
        }
        merged.summarize(ActivityTable::RESOLUTION);
        let rows = merged.rows().into_iter().map(|row| UserDirectoryActivity {
            user: row.user,
            directory: row.directory.as_str().to_owned(),
            counts: Some(convert::activity::to_wire(row.activity)),
            waited_reads: Some(row.activity.waited_reads),
        });
        WorkerActivity { rows: rows.collect(), stores: mounts.take_loads(), saturation: self.saturation.take() }
    }
}
