//! Builds the report on metadata counts and storage use.

use master_shared::Shared;
use master_shared::statistics::{AGE_DAYS, NamespaceStatistics, ScanStatus};
use proto::admin::{AgeClass, LargeDirectory, MetadataCensus, MetadataReportResponse, RecordCache, RecordFamily};
use store::KindStatistics;

fn count(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

/// Builds the report. `largest` holds the largest directories of the last scan, with their current paths.
pub fn report(shared: &Shared, scan: &ScanStatus, largest: Vec<LargeDirectory>) -> MetadataReportResponse {
    let cache = shared.state.statistics().cache;
    let usage = shared.state.store().usage();
    let (walk_began, walk_inodes) = scan.in_progress.unwrap_or_default();
    MetadataReportResponse {
        inodes: count(shared.state.live_count()),
        store: shared.config.metastore.name().to_owned(),
        caches: vec![
            stats("inodes", cache.inodes),
            stats("edges", cache.edges),
            stats("listings", cache.listings),
            stats("others", cache.others),
        ],
        cache_bytes: count(cache.bytes),
        cache_capacity_bytes: count(cache.capacity_bytes),
        cache_capacity_entries: count(cache.capacity_entries),
        families: usage.families.iter().map(family).collect(),
        block_cache_bytes: usage.block_cache_bytes,
        block_cache_capacity_bytes: usage.block_cache_capacity_bytes,
        delayed_to_bytes_per_s: usage.delayed_to_bytes_per_s,
        stopped: usage.is_stopped,
        background_errors: usage.background_errors,
        live_bytes: count(shared.state.live_bytes()),
        locations: count(shared.locations.count()),
        location_bytes: count(shared.locations.memory_bytes()),
        census: scan.last.as_ref().map(|last| stats_to_wire(last, largest)),
        walk_began_unix_ms: walk_began.0,
        walk_inodes,
    }
}

fn stats(name: &str, stats: KindStatistics) -> RecordCache {
    let KindStatistics { hits, misses, evictions, entries, .. } = stats;
    RecordCache { kind: name.to_owned(), entries, hits, misses, evictions }
}

fn family(usage: &meta::FamilyUsage) -> RecordFamily {
    RecordFamily {
        name: usage.family.name().to_owned(),
        keys: usage.keys,
        disk_bytes: usage.disk_bytes,
        memtable_bytes: usage.memtable_bytes,
        pending_compaction_bytes: usage.pending_compaction_bytes,
        level0_files: usage.level0_files,
    }
}

fn stats_to_wire(stats: &NamespaceStatistics, largest: Vec<LargeDirectory>) -> MetadataCensus {
    let limits = AGE_DAYS.iter().map(|days| u32::try_from(*days).expect("an age bound fits in u32")).chain([0]);
    MetadataCensus {
        began_unix_ms: stats.began.0,
        ended_unix_ms: stats.ended.0,
        files: stats.files,
        directories: stats.directories,
        bytes: stats.bytes,
        incomplete: stats.incomplete,
        not_persisted: stats.not_persisted,
        to_be_persisted: stats.to_be_persisted,
        persisted: stats.persisted,
        lost: stats.lost,
        ages: limits
            .zip(&stats.ages)
            .map(|(below_days, class)| AgeClass { below_days, files: class.files, bytes: class.bytes })
            .collect(),
        largest,
        unreadable: stats.unreadable,
    }
}
