//! The counters that the core and the request handlers update. [`master_service::monitoring`] exports them.

use journal::WriterStats;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use types::{Sample, SampleKind, Timings};

/// The maximum number of counter names that clients, or workers, may report. Further names are ignored.
const REPORTED_NAMES_MAX: usize = 1_000;

/// Declares [`Metrics`] with one atomic field for each row, and exports it with the row's type, name and description.
macro_rules! metrics {
    ($($field:ident: $kind:ident($name:literal, $help:literal),)*) => {
        #[derive(Default)]
        pub struct Metrics {
            $(#[doc = $help] pub $field: AtomicU64,)*
            /// Calls that load shedding rejected. The RPC server counts them too.
            pub refused: Arc<AtomicU64>,
            pub refused_connections: Arc<rpc::RefusedConnections>,
            /// The time from proposing an entry on this master to its commit.
            pub commits: Timings,
            /// The latencies of calls on the client port.
            pub calls: Arc<rpc::CallLatencies>,
            pub journal: OnceLock<Arc<WriterStats>>,
            pub clients: ReportedCounters,
            pub workers: ReportedCounters,
        }

        impl Metrics {
            pub fn samples(&self) -> Vec<Sample> {
                vec![$(Sample::new(SampleKind::$kind, $name, $help, self.$field.load(Ordering::Relaxed))),*]
            }
        }
    };
}

metrics! {
    location_drift: Counter("Master.BlockLocationDrift", "Files found in the location table but not in the namespace, which is a bug"),
    location_audits: Counter("Master.BlockLocationAudits", "Comparisons of the location table with the namespace"),
    detached: Gauge("Master.DetachedDirectories", "Removed directories whose inodes are still being freed"),
    collected: Counter("Master.CollectedInodes", "Inodes freed below removed directories"),
    stale_fences: Counter("Master.StaleFences", "Worker messages rejected for an old session, attempt or generation"),
    metadata_expired: Counter("Master.MetadataExpired", "Inodes dropped because they were not used"),
    listed_pages: Counter("Master.FreshnessListedPages", "Pages of store listings that were loaded or rechecked"),
    rechecked_names: Counter("Master.FreshnessRecheckedNames", "Known names that were rechecked with a lookup of their own"),
    stale_answers: Counter("Master.FreshnessStaleAnswers", "Rechecks that a slow or failing store left to the last known state"),
    sessions: Gauge("Master.ClientSessions", "Open client sessions, usually one for each mount"),
    locks: Gauge("Master.FileLocks", "File locks that client sessions hold"),
    ttl_checks: Counter("Master.TtlChecks", "Finished checks of all TTL rules"),
    ttl_expired: Counter("Master.TtlExpiredFiles", "TTL actions that were applied"),
    ttl_kept: Counter("Master.TtlKeptFiles", "TTL actions that failed or were refused"),
    skipped_keys: Counter("Master.SkippedStoreKeys", "Under-store keys left out of listings because they are not valid paths"),
}

/// The sums of the counters that other processes report, by name.
#[derive(Default)]
pub struct ReportedCounters(Mutex<BTreeMap<String, f64>>);

impl ReportedCounters {
    pub fn add(&self, name: &str, amount: f64) {
        let mut sums = self.0.lock();
        if let Some(sum) = sums.get_mut(name) {
            *sum += amount;
        } else if sums.len() < REPORTED_NAMES_MAX {
            sums.insert(name.to_owned(), amount);
        }
    }

    pub fn sums(&self) -> BTreeMap<String, f64> {
        self.0.lock().clone()
    }

    pub fn clear(&self) {
        self.0.lock().clear();
    }
}
