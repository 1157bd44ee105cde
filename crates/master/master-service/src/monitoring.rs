//! Collects the master's metrics, named as in Tencent's GooseFS where an equivalent exists.
//!
//! A metric's name, type and description are declared where its value is read, so none can be exported without them.

mod exposition;
pub mod problems;
pub mod security;

pub use exposition::{CONTENT_TYPE, doctor_statuses, prometheus};

use crate::background::Services;
use master_shared::Shared;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use store::CacheStatistics;
use types::{Sample, Timings};

/// Returns the current value of every metric, by name.
pub fn values(services: &Services) -> BTreeMap<String, f64> {
    samples(services).into_iter().map(|(name, sample)| (name, sample.value)).collect()
}

/// Returns every metric by name. The master's own metrics take precedence over reported counters of the same name.
fn samples(services: &Services) -> BTreeMap<String, Sample> {
    let shared = services.shared();
    let metastore = shared.state.store().samples().into_iter();
    let groups = [
        reported(shared),
        workers(shared),
        state(shared),
        shared.metrics.samples(),
        background(services),
        metadata_cache(&shared.state.statistics().cache),
        metastore.map(|sample| Sample { name: format!("Master.{}", sample.name), ..sample }).collect(),
        journal(shared),
    ];
    groups.into_iter().flatten().map(|sample| (sample.name.clone(), sample)).collect()
}

fn reported(shared: &Shared) -> Vec<Sample> {
    let sources = [
        ("Client", &shared.metrics.clients, "Sum of a counter that clients reported to this master"),
        ("Cluster", &shared.metrics.workers, "Sum of the workers' counter with the same name, from their heartbeats"),
    ];
    let mut samples = Vec::new();
    for (prefix, counters, help) in sources {
        for (name, value) in counters.sums() {
            samples.push(Sample { value, ..Sample::counter(format!("{prefix}.{name}"), help, 0) });
        }
    }
    samples
}

fn workers(shared: &Shared) -> Vec<Sample> {
    let registry = shared.registry.lock();
    let (mut samples, mut total_capacity, mut total_used) = (Vec::new(), 0, 0);
    for (tier, (capacity, used)) in registry.tiers() {
        total_capacity += capacity;
        total_used += used;
        samples.extend([
            Sample::gauge(
                format!("Cluster.CapacityTotalTier{tier}"),
                "Capacity of one storage medium on the live workers, in bytes",
                capacity,
            ),
            Sample::gauge(
                format!("Cluster.CapacityUsedTier{tier}"),
                "Used space of one storage medium on the live workers, in bytes",
                used,
            ),
        ]);
    }
    let free = total_capacity.saturating_sub(total_used);
    let cut_off = registry.list().filter(|worker| worker.is_cut_off()).count() as u64;
    let slow = registry.list().filter(|worker| worker.has_slow_disk()).count() as u64;
    let blocked_drains = registry.list().filter_map(problems::drain_obstacle).count() as u64;
    samples.extend([
        Sample::gauge("Cluster.BlockedDrains", "Draining workers that an obstacle holds up", blocked_drains),
        Sample::gauge("Cluster.CapacityTotal", "Capacity of the live workers, in bytes", total_capacity),
        Sample::gauge("Cluster.CapacityUsed", "Used space on the live workers, in bytes", total_used),
        Sample::gauge("Cluster.CapacityFree", "Free space on the live workers, in bytes", free),
        Sample::gauge("Cluster.CutOffWorkers", "Workers that cannot reach a store that others reach", cut_off),
        Sample::gauge("Cluster.SlowWorkers", "Workers with a cache disk that is far slower than others", slow),
        Sample::gauge("Cluster.Workers", "Live workers", registry.live_count() as u64),
        Sample::gauge("Cluster.LostWorkers", "Workers whose heartbeats have timed out", registry.lost_count() as u64),
    ]);
    samples
}

fn state(shared: &Shared) -> Vec<Sample> {
    let applied = shared.applied().0;
    let unevictable_bytes = shared.unevictable.lock().total_bytes();
    let unflushed = applied.saturating_sub(shared.state.store().flushed().0);
    let (locations, location_bytes) = (shared.locations.count() as u64, shared.locations.memory_bytes() as u64);
    let (live_bytes, refused) = (shared.state.live_bytes() as u64, shared.metrics.refused.load(Relaxed));
    vec![
        Sample::gauge("Master.IsLeader", "1 while this master leads", shared.leads().into()),
        Sample::gauge(
            "Master.LastAppliedCommitJournalIndex",
            "Index of the last journal entry that this master applied",
            applied,
        ),
        Sample::gauge("Master.JournalEntriesSinceCheckPoint", "Journal entries that a restart would replay", unflushed),
        Sample::gauge(
            "Master.UnevictableBytes",
            "Bytes that workers cannot evict, without replicas",
            unevictable_bytes,
        ),
        Sample::gauge("Master.BlockLocations", "Block copies in the location table", locations),
        Sample::gauge("Master.BlockLocationBytes", "Memory of the location table, in bytes", location_bytes),
        Sample::gauge("Master.LiveContainerBytes", "Memory of the bitmap of live files, in bytes", live_bytes),
        Sample::counter("Master.RefusedCalls", "Calls rejected by load shedding", refused),
    ]
}

fn background(services: &Services) -> Vec<Sample> {
    let (points, totals) = (services.active_sync.statuses(), &services.active_sync.totals);
    let failing = points.iter().filter(|point| point.last_error.is_some()).count() as u64;
    let lag = points.iter().map(|point| point.lag).max().unwrap_or_default();
    let (low, free) = (services.disk_space.local(), &services.disk_space.free_bytes);
    let (journal_free, metastore_free) = (free.journal.load(Relaxed), free.metastore.load(Relaxed));
    let impairments = problems::impairments(services).len() as u64;
    let lost_records = services.audit_log.lost();
    let stale_stores = services.stale_stores().len() as u64;
    vec![
        Sample::gauge("Master.FreshnessStaleStores", "Stores whose metadata is being served stale", stale_stores),
        Sample::gauge("Master.ActiveSyncPoints", "Sync points that this master watches", points.len() as u64),
        Sample::gauge("Master.ActiveSyncFailingPoints", "Sync points whose last poll failed", failing),
        Sample::gauge("Master.ActiveSyncLagMs", "Largest lag of a sync point, in milliseconds", nanos(lag) / 1_000_000),
        Sample::counter("Master.ActiveSyncChanges", "Changes that active sync applied", totals.changes.load(Relaxed)),
        Sample::counter("Master.ActiveSyncErrors", "Errors of active sync", totals.errors.load(Relaxed)),
        Sample::counter("Master.ActiveSyncEvents", "Event notifications received", totals.events.load(Relaxed)),
        Sample::counter("Master.ActiveSyncDropped", "Event notifications dropped", totals.dropped.load(Relaxed)),
        Sample::counter(
            "Master.AuditLogLostRecords",
            "Records that could not be written to the audit log",
            lost_records,
        ),
        Sample::gauge("Master.Impairments", "Stalled disks, wrong clocks and lost routes to stores", impairments),
        Sample::gauge("Master.JournalDiskShort", "1 while the journal's disk is nearly full", low.journal.into()),
        Sample::gauge("Master.JournalDiskFreeBytes", "Free space on the journal's disk, in bytes", journal_free),
        Sample::gauge("Master.MetastoreDiskShort", "1 while the metastore's disk is nearly full", low.metastore.into()),
        Sample::gauge("Master.MetastoreDiskFreeBytes", "Free space on the metastore's disk, in bytes", metastore_free),
    ]
}

fn metadata_cache(cache: &CacheStatistics) -> Vec<Sample> {
    let mut samples =
        vec![Sample::gauge("Master.MetadataCacheBytes", "Memory of the metadata cache, in bytes", cache.bytes as u64)];
    let kinds =
        [("Inode", cache.inodes), ("Edge", cache.edges), ("Listing", cache.listings), ("OtherRecord", cache.others)];
    for (kind, counts) in kinds {
        let name = |suffix| format!("Master.{kind}Cache{suffix}");
        let (loading, evicting) = (nanos(counts.loading), nanos(counts.evicting));
        samples.extend([
            Sample::counter(name("Hits"), "Hits in the metadata cache, for one kind of record", counts.hits),
            Sample::counter(name("Misses"), "Misses in the metadata cache, for one kind of record", counts.misses),
            Sample::counter(
                name("LoadTimes"),
                "Nanoseconds spent loading one kind of record into the metadata cache",
                loading,
            ),
            Sample::counter(
                name("Evictions"),
                "Evictions from the metadata cache, for one kind of record",
                counts.evictions,
            ),
            Sample::counter(
                name("EvictingTimes"),
                "Nanoseconds spent evicting one kind of record from the metadata cache",
                evicting,
            ),
            Sample::gauge(name("Size"), "Entries in the metadata cache, for one kind of record", counts.entries),
        ]);
    }
    samples
}

fn journal(shared: &Shared) -> Vec<Sample> {
    let mut samples = timer(
        "Master.JournalFlushTimer",
        "Entries that this master proposed and committed",
        "Mean or percentile of the commit latency since start-up, in microseconds",
        &shared.metrics.commits,
    );
    if let Some(journal) = shared.metrics.journal.get() {
        samples.extend(timer(
            "Master.JournalSyncTimer",
            "Journal syncs that were timed",
            "Mean or percentile of the journal sync latency since start-up, in microseconds",
            &journal.flushes,
        ));
        let (entries, bytes) = (journal.entries.load(Relaxed), journal.payload_bytes.load(Relaxed));
        samples.extend([
            Sample::counter("Master.JournalEntries", "Entries written to the journal", entries),
            Sample::counter("Master.JournalEntryBytes", "Bytes of the entries written to the journal", bytes),
            Sample::counter("Master.JournalSyncs", "Syncs of the journal to disk", journal.syncs.load(Relaxed)),
        ]);
    }
    samples
}

/// Returns a timer's count, and its mean and percentiles in microseconds.
fn timer(name: &str, count_help: &'static str, latency_help: &'static str, timings: &Timings) -> Vec<Sample> {
    let micros = |time| nanos(time) / 1_000;
    let count = timings.count();
    let mut samples = vec![
        Sample::counter(format!("{name}.Count"), count_help, count),
        Sample::gauge(format!("{name}.MeanUs"), latency_help, micros(timings.sum()) / count.max(1)),
    ];
    for (suffix, per_mille) in [("P50", 500), ("P95", 950), ("P99", 990), ("P999", 999)] {
        samples.push(Sample::gauge(format!("{name}.{suffix}Us"), latency_help, micros(timings.quantile(per_mille))));
    }
    samples
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
