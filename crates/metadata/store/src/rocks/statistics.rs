//! RocksDB resource usage and statistics.

use super::options::Tuning;
use meta::{Family, FamilyUsage, Usage};
use rocksdb::properties::{self, PropName};
use rocksdb::{ColumnFamily, DB};
use types::Sample;

pub(super) fn collect(db: &DB, tuning: &Tuning, families: &[(Family, &ColumnFamily)]) -> Usage {
    // These values are informational, so a property that RocksDB does not report counts as zero.
    let value =
        |family: &ColumnFamily, name: &PropName| db.property_int_value_cf(family, name).ok().flatten().unwrap_or(0);
    let sum = |name: &PropName| -> u64 { families.iter().map(|(_, family)| value(family, name)).sum() };
    // Database-wide properties have the same value in every family.
    let database_wide = |name: &PropName| families.first().map_or(0, |(_, family)| value(family, name));
    let bytes = |bytes: usize| u64::try_from(bytes).unwrap_or(u64::MAX);
    let family_usage = |(family, handle): &(Family, &ColumnFamily)| FamilyUsage {
        family: *family,
        keys: value(handle, properties::ESTIMATE_NUM_KEYS),
        disk_bytes: value(handle, properties::TOTAL_SST_FILES_SIZE),
        live_disk_bytes: value(handle, properties::LIVE_SST_FILES_SIZE),
        memtable_bytes: value(handle, properties::SIZE_ALL_MEM_TABLES),
        pending_compaction_bytes: value(handle, properties::ESTIMATE_PENDING_COMPACTION_BYTES),
        level0_files: level0_files(db, handle),
    };
    Usage {
        families: families.iter().map(family_usage).collect(),
        active_memtable_bytes: sum(properties::CUR_SIZE_ACTIVE_MEM_TABLE),
        waiting_memtables: sum(properties::NUM_IMMUTABLE_MEM_TABLE),
        block_cache_bytes: bytes(tuning.block_cache.get_usage()),
        block_cache_capacity_bytes: bytes(tuning.config().block_cache_bytes),
        block_cache_pinned_bytes: bytes(tuning.block_cache.get_pinned_usage()),
        table_reader_bytes: sum(properties::ESTIMATE_TABLE_READERS_MEM),
        pending_compactions: sum(properties::COMPACTION_PENDING),
        running_compactions: database_wide(properties::NUM_RUNNING_COMPACTIONS),
        pending_flushes: sum(properties::MEM_TABLE_FLUSH_PENDING),
        running_flushes: database_wide(properties::NUM_RUNNING_FLUSHES),
        delayed_to_bytes_per_s: database_wide(properties::ACTUAL_DELAYED_WRITE_RATE),
        is_stopped: database_wide(properties::IS_WRITE_STOPPED) > 0,
        live_versions: sum(properties::NUM_LIVE_VERSIONS),
        background_errors: database_wide(properties::BACKGROUND_ERRORS),
    }
}

/// Returns the number of level-0 files of one family.
pub(super) fn level0_files(db: &DB, family: &ColumnFamily) -> u64 {
    let files = db.property_value_cf(family, properties::num_files_at_level(0)).ok().flatten();
    files.and_then(|files| files.parse().ok()).unwrap_or(0)
}

/// Returns the metrics of `usage`. The `RocksInode` names are those of Alluxio's inode database; the others are ours.
pub(super) fn samples(usage: &Usage) -> Vec<Sample> {
    let pending_bytes = usage.families.iter().map(|family| family.pending_compaction_bytes).sum();
    // The column family with the most level-0 files is the one that slows down commits.
    let level0_files = usage.families.iter().map(|family| family.level0_files).max().unwrap_or(0);
    let mut samples = vec![
        Sample::gauge("RocksInodeTotalSstFilesSize", "Size of all RocksDB table files, in bytes", usage.disk_bytes()),
        Sample::gauge(
            "RocksInodeLiveSstFilesSize",
            "Size of the current RocksDB table files, in bytes",
            usage.live_disk_bytes(),
        ),
        Sample::gauge(
            "RocksInodeSizeAllMemTables",
            "Memory of all RocksDB memtables, in bytes",
            usage.memtable_bytes(),
        ),
        Sample::gauge(
            "RocksInodeCurSizeActiveMemTable",
            "Memory of the active RocksDB memtables, in bytes",
            usage.active_memtable_bytes,
        ),
        Sample::gauge(
            "RocksInodeNumImmutableMemTable",
            "RocksDB memtables that wait for a flush",
            usage.waiting_memtables,
        ),
        Sample::gauge("RocksInodeEstimateNumKeys", "Estimated keys in RocksDB", usage.keys()),
        Sample::gauge(
            "RocksInodeBlockCacheCapacity",
            "Capacity of the RocksDB block cache, in bytes",
            usage.block_cache_capacity_bytes,
        ),
        Sample::gauge(
            "RocksInodeBlockCacheUsage",
            "Memory of the RocksDB block cache, in bytes",
            usage.block_cache_bytes,
        ),
        Sample::gauge(
            "RocksInodeBlockCachePinnedUsage",
            "Pinned memory of the RocksDB block cache, in bytes",
            usage.block_cache_pinned_bytes,
        ),
        Sample::gauge(
            "RocksInodeEstimateTableReadersMem",
            "Estimated memory of RocksDB table readers, in bytes",
            usage.table_reader_bytes,
        ),
        Sample::gauge("RocksInodeEstimatedMemUsage", "Estimated memory of RocksDB, in bytes", usage.memory_bytes()),
        Sample::gauge(
            "RocksInodeEstimatePendingCompactionBytes",
            "Estimated bytes that RocksDB has yet to compact",
            pending_bytes,
        ),
        Sample::gauge(
            "RocksInodeCompactionPending",
            "RocksDB column families that wait for a compaction",
            usage.pending_compactions,
        ),
        Sample::gauge("RocksInodeNumRunningCompactions", "Running RocksDB compactions", usage.running_compactions),
        Sample::gauge(
            "RocksInodeMemTableFlushPending",
            "RocksDB column families that wait for a flush",
            usage.pending_flushes,
        ),
        Sample::gauge("RocksInodeNumRunningFlushes", "Running RocksDB flushes", usage.running_flushes),
        Sample::gauge("RocksInodeNumLiveVersions", "RocksDB versions in use", usage.live_versions),
        Sample::counter("RocksInodeBackgroundErrors", "Background errors of RocksDB", usage.background_errors),
        Sample::gauge("RocksLevel0Files", "Level-0 files of the RocksDB column family that has the most", level0_files),
        Sample::gauge(
            "RocksDelayedWriteBytesPerSecond",
            "Rate to which RocksDB throttles writes, or 0",
            usage.delayed_to_bytes_per_s,
        ),
        Sample::gauge("RocksWriteStopped", "1 while RocksDB has stopped writes", u64::from(usage.is_stopped)),
    ];
    for family in &usage.families {
        let name = family.family.name();
        samples.extend([
            Sample::gauge(
                format!("RocksRecords.{name}"),
                "Estimated records in one RocksDB column family",
                family.keys,
            ),
            Sample::gauge(
                format!("RocksDiskBytes.{name}"),
                "Size of one RocksDB column family on disk, in bytes",
                family.live_disk_bytes,
            ),
            Sample::gauge(
                format!("RocksMemTableBytes.{name}"),
                "Memory of one RocksDB column family's memtables, in bytes",
                family.memtable_bytes,
            ),
        ]);
    }
    samples
}
