//! RocksDB options and memory budget. Rationale and measurements: `design/metastore.md`.
//!
//! Source: <https://github.com/facebook/rocksdb/wiki/Setup-Options-and-Basic-Tuning>

use crate::key;
use meta::Family;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType, DataBlockIndexType,
    InfoLogger, LogLevel, Options, SliceTransform,
};

const BLOOM_BITS_PER_KEY: f64 = 10.0;
const TABLE_FORMAT: i32 = 6;
/// RocksDB's default compression window and level.
const WINDOW_BITS: i32 = -14;
const COMPRESSION_LEVEL: i32 = 32_767;
const COMPRESSION_STRATEGY: i32 = 0;
/// Size of the training sample as a multiple of the dictionary size, as zstd's authors recommend.
const TRAINING_SIZE_FACTOR: i32 = 100;
/// Load factor of a data block's hash index.
const HASH_RATIO: f64 = 0.75;
/// Level-0 file counts at which RocksDB slows down and stops writes.
const LEVEL0_SLOWDOWN: i32 = 20;
const LEVEL0_STOP: i32 = 36;
/// Level-0 file count at which new mutations should be refused. It leaves headroom for eight flushes of mutations that
/// were already accepted.
pub(super) const LEVEL0_BEHIND: i32 = LEVEL0_STOP - 8;
/// Fraction of a memtable that its Bloom filter of prefixes and keys may use.
const MEMTABLE_BLOOM_RATIO: f64 = 0.05;
/// Maximum number of concurrent flushes and compactions.
const BACKGROUND_JOBS: i32 = 4;
/// Memtables per family: one active and two being flushed. Beyond that, commits block.
const MEMTABLES: i32 = 3;
/// Number of a family's memtables awaiting a flush at which new mutations should be refused. The active memtable can
/// still accept writes.
pub(super) const WAITING_MEMTABLES: i32 = MEMTABLES - 1;
/// A flush starts at half of the memtable budget, because the memtables being flushed need the other half.
const MEMTABLE_SHARE: usize = 2;
/// Memtables allocate memory in arena blocks of the budget divided by this. Blocks must be small, because each family
/// holds one.
const ARENA_SHARE: usize = 128;
const ARENA_BYTES_MIN: usize = 8 * 1024;
const ARENA_BYTES_MAX: usize = 1024 * 1024;

/// The resource limits and table options of a database.
#[derive(Clone, Debug)]
pub struct RocksConfig {
    /// Capacity of the cache for data blocks, indexes and filters, in bytes.
    pub block_cache_bytes: usize,
    /// Memory budget for unflushed commits across all families, in bytes. A flush starts automatically at half of it.
    pub memtable_bytes: usize,
    /// Maximum number of open table files.
    pub max_open_files: i32,
    /// Options for writing table files.
    pub tables: Tables,
}

impl Default for RocksConfig {
    fn default() -> RocksConfig {
        RocksConfig {
            block_cache_bytes: 256 << 20,
            memtable_bytes: 128 << 20,
            max_open_files: 1024,
            tables: Tables::SHIPPED,
        }
    }
}

/// Options for writing table files. Tables are readable under any options. Benchmarks compare the alternatives, and a
/// master uses [`Tables::SHIPPED`].
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Tables {
    /// Uncompressed size of a data block.
    pub block_bytes: usize,
    pub filter: Filter,
    /// Omits filters on the last level, which holds nine tenths of the records, except in families that are queried for
    /// missing keys.
    pub lean_filters: bool,
    /// Partitions indexes and filters into block-sized pieces, so that only the pieces in use occupy memory.
    pub partitions: bool,
    /// Adds a hash index to each data block, alongside binary search.
    pub hashed_blocks: bool,
    pub last_level: Compression,
}

/// The type of filter that rules out a key without reading a table's data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Filter {
    Bloom,
    /// A third smaller than a Bloom filter, but three times as expensive to build.
    Ribbon,
}

/// Compression of the last level. The other levels always use LZ4.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Compression {
    Lz4,
    Zstd,
    /// Zstd with a per-table dictionary of this many bytes.
    ZstdDictionary(i32),
}

impl Tables {
    pub const SHIPPED: Tables = Tables {
        block_bytes: 16 * 1024,
        filter: Filter::Bloom,
        lean_filters: false,
        partitions: true,
        hashed_blocks: false,
        last_level: Compression::Zstd,
    };
}

/// A [`RocksConfig`] with the resources that all families share.
pub(super) struct Tuning {
    config: RocksConfig,
    create: bool,
    /// Disables automatic compaction.
    disable_compaction: bool,
    pub(super) block_cache: Cache,
}

impl Tuning {
    pub(super) fn new(config: &RocksConfig, create: bool) -> Tuning {
        let block_cache = Cache::new_lru_cache(config.block_cache_bytes);
        Tuning { config: config.clone(), create, disable_compaction: false, block_cache }
    }

    /// Disables automatic compaction, so that the table files stay unchanged.
    pub(super) fn without_compaction(self) -> Tuning {
        Tuning { disable_compaction: true, ..self }
    }

    pub(super) fn config(&self) -> &RocksConfig {
        &self.config
    }

    fn memtable_bytes(&self) -> usize {
        self.config.memtable_bytes / MEMTABLE_SHARE
    }

    /// Returns the database-wide options.
    pub(super) fn database(&self) -> Options {
        // This option has no setter. It makes dropping the database equivalent to a crash.
        let mut options = Options::default()
            .get_options_from_string("avoid_flush_during_shutdown=true")
            .expect("RocksDB supports this option");
        options.create_if_missing(self.create);
        options.create_missing_column_families(self.create);
        options.set_error_if_exists(self.create);
        options.set_atomic_flush(true);
        options.set_db_write_buffer_size(self.memtable_bytes());
        options.set_max_open_files(self.config.max_open_files);
        options.set_max_background_jobs(BACKGROUND_JOBS);
        options.set_stats_dump_period_sec(0);
        options.set_stats_persist_period_sec(0);
        options.set_info_logger(InfoLogger::new_callback_logger(LogLevel::Warn, |level, words| match level {
            LogLevel::Error | LogLevel::Fatal => tracing::error!(words = words.trim_end(), "metadata database"),
            LogLevel::Warn => tracing::warn!(words = words.trim_end(), "metadata database"),
            // RocksDB logs all of its options as headers at every start, regardless of the log level.
            LogLevel::Debug | LogLevel::Info | LogLevel::Header => {
                tracing::trace!(words = words.trim_end(), "metadata database");
            }
        }));
        options
    }

    /// Returns descriptors for every family and for RocksDB's `default` family, which stays empty.
    pub(super) fn families(&self) -> Vec<ColumnFamilyDescriptor> {
        let families = Family::ALL.map(|family| ColumnFamilyDescriptor::new(family.name(), self.family(Some(family))));
        let unused = ColumnFamilyDescriptor::new(rocksdb::DEFAULT_COLUMN_FAMILY_NAME, self.family(None));
        families.into_iter().chain([unused]).collect()
    }

    fn family(&self, family: Option<Family>) -> Options {
        let table_config = self.config.tables;
        let mut tables = BlockBasedOptions::default();
        tables.set_block_size(table_config.block_bytes);
        match table_config.filter {
            Filter::Bloom => tables.set_bloom_filter(BLOOM_BITS_PER_KEY, false),
            Filter::Ribbon => tables.set_ribbon_filter(BLOOM_BITS_PER_KEY),
        }
        if table_config.partitions {
            tables.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
            tables.set_partition_filters(true);
            tables.set_metadata_block_size(table_config.block_bytes);
            tables.set_pin_top_level_index_and_filter(true);
        }
        if table_config.hashed_blocks {
            tables.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);
            tables.set_data_block_hash_ratio(HASH_RATIO);
        }
        tables.set_format_version(TABLE_FORMAT);
        tables.set_block_cache(&self.block_cache);
        tables.set_cache_index_and_filter_blocks(true);
        tables.set_cache_index_and_filter_blocks_with_high_priority(true);
        tables.set_pin_l0_filter_and_index_blocks_in_cache(true);

        let mut options = Options::default();
        options.set_block_based_table_factory(&tables);
        options.set_compression_type(DBCompressionType::Lz4);
        match table_config.last_level {
            Compression::Lz4 => options.set_bottommost_compression_type(DBCompressionType::Lz4),
            Compression::Zstd => options.set_bottommost_compression_type(DBCompressionType::Zstd),
            Compression::ZstdDictionary(bytes) => {
                options.set_bottommost_compression_type(DBCompressionType::Zstd);
                options.set_bottommost_compression_options(
                    WINDOW_BITS,
                    COMPRESSION_LEVEL,
                    COMPRESSION_STRATEGY,
                    bytes,
                    true,
                );
                options.set_bottommost_zstd_max_train_bytes(bytes * TRAINING_SIZE_FACTOR, true);
            }
        }
        // Lookups are for existing keys, except when a new name is checked in a prefixed family.
        options.set_optimize_filters_for_hits(table_config.lean_filters && !family.is_some_and(key::is_prefixed));
        options.set_level_zero_slowdown_writes_trigger(LEVEL0_SLOWDOWN);
        options.set_level_zero_stop_writes_trigger(LEVEL0_STOP);
        options.set_disable_auto_compactions(self.disable_compaction);
        options.set_level_compaction_dynamic_level_bytes(true);
        options.set_write_buffer_size(self.memtable_bytes());
        options.set_max_write_buffer_number(MEMTABLES);
        options
            .set_arena_block_size((self.config.memtable_bytes / ARENA_SHARE).clamp(ARENA_BYTES_MIN, ARENA_BYTES_MAX));
        if family.is_some_and(key::is_prefixed) {
            options.set_prefix_extractor(SliceTransform::create_fixed_prefix(key::PREFIX_BYTES));
            // Creating a name first looks up a key that does not exist, which the filter makes cheap.
            options.set_memtable_prefix_bloom_ratio(MEMTABLE_BLOOM_RATIO);
            options.set_memtable_whole_key_filtering(true);
        }
        options
    }
}
