//! The protobuf messages that the client exports, and those that they contain.
//!
//! The generated types are exhaustive, so a new field or enum value in a `.proto` file breaks callers. Put new data in
//! a message that is not listed here.

use bytes::Bytes;
use client::jobs::{
    JobFailure, JobKind, JobList, JobState, JobStatus, JobTally, JobWorker, NewJob, ReplicationBounds, SetReplication,
};
use client::{
    AccessKey, AuditFinding, AuditReport, Backup, CacheReport, DamagedFile, FailedPersist, FailedPersists,
    Inconsistency, LeftBlocks, Leftover, MasterInfo, MetadataReport, Namespace, NamespaceUse, QuarantinedFile,
    ReloadedSettings, Savings, SavingsRow, SettingWarning, SkippedKeys, StorageDirectory, StoreFailure, SyncPoint,
    TreeOperation, TtlAction, TtlRule,
};
use prost::Message;
use proto::admin::{
    AgeClass, CacheEstimate, CacheShare, DirectoryUse, ExpectedHitRatios, LargeDirectory, LostWorker, Member,
    MetadataCensus, OperationId, RecordCache, RecordFamily, SavingsPrices, ShortOfRoom, SkippedDirectory, SkippedKey,
    TierUse, UsageCounts,
};
use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::Hash;

trait Protobuf: Message + Clone + Default + PartialEq + Debug {}
impl<T: Message + Clone + Default + PartialEq + Debug> Protobuf for T {}

trait Enumeration: Copy + Default + Ord + Hash + Debug + Into<i32> + TryFrom<i32> {}
impl<T: Copy + Default + Ord + Hash + Debug + Into<i32> + TryFrom<i32>> Enumeration for T {}

structs! {
    AccessKey: Protobuf, Eq, Hash { id: String, user: String, created_unix_ms: i64 }
    AuditFinding: Protobuf, Eq, Hash {
        kind: String, what: String, advice: String, repairable: bool, repaired: bool, refusal: String,
    }
    AuditReport: Protobuf {
        pass: u32, records: u64, findings: Vec<AuditFinding>, done: bool, uncounted: u64, location_drift: u64,
    }
    Backup: Protobuf, Eq, Hash { bytes: u64, records: u64, index: u64, host: String, place: String }
    CacheReport: Protobuf {
        capacity_bytes: u64, reads: u64, hits: u64, sampled_reads: u64, estimates: Vec<CacheEstimate>,
        namespaces: Vec<NamespaceUse>, directories: Vec<DirectoryUse>, cached_room_bytes: Option<u64>, fills_up: bool,
    }
    CacheEstimate: Protobuf, Eq, Hash { policy: String, capacity_percent: u32, hits: u64 }
    NamespaceUse: Protobuf {
        path: String, ufs_uri: String, held_bytes: u64, reads: u64, found_reads: u64, read_bytes: u64, found_bytes: u64,
        store_requests: u64, store_bytes: u64, spared_requests: i64, spared_bytes: i64, left: Vec<LeftBlocks>,
    }
    LeftBlocks: Protobuf, Eq, Hash { reason: String, blocks: u64, bytes: u64 }
    DirectoryUse: Protobuf, Eq, Hash {
        tier: u32, tier_alias: String, path: String, capacity_bytes: u64, used_bytes: u64, hour_bytes: u64,
        day_bytes: u64,
    }
    DamagedFile: Protobuf, Eq, Hash { path: String, offset: u64, block: u64, host: String, rpc_port: u32 }
    MasterInfo: Protobuf {
        rpc_address: String, rpc_port: u32, web_port: u32, started_unix_ms: i64, uptime_ms: i64, version: String,
        safe_mode: bool, zookeeper_enabled: bool, live_workers: u32, lost_workers: u32, tiers: Vec<TierUse>,
        cluster: Bytes, applied_index: u64, lost: Vec<LostWorker>, members: Vec<Member>, term: u64,
        committed_index: u64, short_of_room: Vec<ShortOfRoom>,
    }
    TierUse: Protobuf, Eq, Hash { alias: String, capacity_bytes: u64, used_bytes: u64 }
    LostWorker: Protobuf, Eq, Hash { id: u64, host: String, rpc_port: u32, last_contact_ms: i64 }
    Member: Protobuf, Eq, Hash {
        id: u64, address: String, leads: bool, active: bool, acknowledged_index: u64, learner: bool,
        needs_snapshot: bool, priority: u32,
    }
    ShortOfRoom: Protobuf, Eq, Hash { master: String, journal: bool, metastore: bool }
    MetadataReport: Protobuf {
        inodes: u64, store: String, caches: Vec<RecordCache>, cache_bytes: u64, cache_capacity_bytes: u64,
        cache_capacity_entries: u64, families: Vec<RecordFamily>, block_cache_bytes: u64,
        block_cache_capacity_bytes: u64, delayed_to_bytes_per_s: u64, stopped: bool, background_errors: u64,
        live_bytes: u64, locations: u64, location_bytes: u64, census: Option<MetadataCensus>, walk_began_unix_ms: i64,
        walk_inodes: u64,
    }
    RecordCache: Protobuf, Eq, Hash { kind: String, entries: u64, hits: u64, misses: u64, evictions: u64 }
    RecordFamily: Protobuf, Eq, Hash {
        name: String, keys: u64, disk_bytes: u64, memtable_bytes: u64, pending_compaction_bytes: u64, level0_files: u64,
    }
    MetadataCensus: Protobuf {
        began_unix_ms: i64, ended_unix_ms: i64, files: u64, directories: u64, bytes: u64, incomplete: u64,
        not_persisted: u64, to_be_persisted: u64, persisted: u64, lost: u64, ages: Vec<AgeClass>,
        largest: Vec<LargeDirectory>, unreadable: u64,
    }
    AgeClass: Protobuf, Copy, Eq, Hash { below_days: u32, files: u64, bytes: u64 }
    LargeDirectory: Protobuf, Eq, Hash { path: String, entries: u64 }
    Namespace: Protobuf {
        name: String, path: String, ufs_uri: String, mount_id: u64, read_only: bool, shared: bool, write_policy: i32,
        read_policy: i32, created_unix_ms: i64, properties: HashMap<String, String>, secret_names: Vec<String>,
        cached_paths: Vec<String>, cache_share: Option<CacheShare>,
    }
    CacheShare: Protobuf, Eq, Hash { guaranteed_percent: u32, most_percent: u32, policy: String }
    QuarantinedFile: Protobuf, Eq, Hash {
        worker: u64, host: String, rpc_port: u32, container: u64, blocks: u32, bytes: u64,
    }
    ReloadedSettings: Protobuf { changes: Vec<String>, at_next_start: Vec<String>, directories: Vec<StorageDirectory> }
    StorageDirectory: Protobuf, Eq, Hash {
        path: String, tier: u32, medium: String, capacity_bytes: u64, used_bytes: u64, lost: String, retiring: bool,
        blocks: u64, stuck: String,
    }
    SkippedKeys: Protobuf { directories: Vec<SkippedDirectory>, forgotten: u64 }
    SkippedDirectory: Protobuf { path: String, mount: String, ufs_uri: String, count: u64, samples: Vec<SkippedKey> }
    SkippedKey: Protobuf, Eq, Hash { key: String, why: String }
    FailedPersist: Protobuf, Eq, Hash { path: String, error: String, failures: u32, parked: bool }
    FailedPersists: Protobuf { files: Vec<FailedPersist>, not_listed: u64 }
    SettingWarning: Protobuf, Eq, Hash { server: String, text: String }
    StoreFailure: Protobuf, Eq, Hash { path: String, ufs_uri: String, error: String }
    Inconsistency: Protobuf, Eq, Hash { path: String, change: String, repaired: bool }
    SyncPoint: Protobuf, Eq, Hash {
        path: String, prefetch: bool, synced_unix_ms: Option<i64>, lag_ms: u64, overdue: bool, last_error: String,
        polls: u64, changes: u64,
    }
    TtlRule: Protobuf, Eq, Hash { path: String, ttl_ms: u64, action: i32, user: String }
    Leftover: Protobuf, Eq, Hash { uri: String, reason: String }
    TreeOperation: Protobuf, Eq, Hash {
        operation: Option<OperationId>, path: String, target: String, phase: String, objects: u64, objects_done: u64,
    }
    OperationId: Protobuf, Copy, Eq, Hash { high: u64, low: u64 }
    Savings: Protobuf {
        from_unix_ms: i64, to_unix_ms: i64, total: Option<SavingsRow>, namespaces: Vec<SavingsRow>,
        prices: Option<SavingsPrices>, formula: Vec<String>, expected: Option<ExpectedHitRatios>,
    }
    SavingsRow: Protobuf {
        path: String, usage: Option<UsageCounts>, cost_without_cache: f64, cost_with_cache: f64, cache_cost: f64,
        saved: f64,
    }
    UsageCounts: Protobuf, Copy, Eq, Hash {
        read_bytes: u64, cached_bytes: u64, short_circuit_bytes: u64, fallback_bytes: u64, direct_requests: u64,
        direct_bytes: u64, store_get_requests: u64, store_head_requests: u64, store_list_requests: u64,
        store_write_requests: u64, store_delete_requests: u64, store_read_bytes: u64, store_write_bytes: u64,
        cache_mebibyte_seconds: u64,
    }
    SavingsPrices: Protobuf {
        currency: String, get_per_1000: f64, list_per_1000: f64, traffic_per_gib: f64, cache_per_gib_month: f64,
    }
    ExpectedHitRatios: Protobuf, Copy { half: f64, current: f64, twice: f64 }
    JobFailure: Protobuf, Eq, Hash { path: String, reason: String }
    JobStatus: Protobuf {
        id: u64, kind: i32, state: i32, user: String, path: String, path_count: u64, target: String, priority: i32,
        bytes_per_second: Option<u64>, dry_run: bool, queued_unix_ms: i64, updated_unix_ms: i64, scanning: bool,
        total: Option<JobTally>, done: Option<JobTally>, skipped: Option<JobTally>, failed: Option<JobTally>,
        processed_bytes: u64, required_bytes: u64, missing_bytes: u64, capacity_bytes: Option<u64>,
        failures: Vec<JobFailure>, error: String, waits_for_worker: bool,
    }
    JobTally: Protobuf, Copy, Eq, Hash { files: u64, bytes: u64 }
    JobWorker: Protobuf, Eq, Hash { address: String, running_tasks: u64, queued_tasks: u64 }
    JobList: Protobuf { jobs: Vec<JobStatus>, workers: Vec<JobWorker> }
    ReplicationBounds: Protobuf, Copy, Eq, Hash { min: u32, max: Option<u32> }
    SetReplication: Protobuf, Eq, Hash {
        operation: Option<OperationId>, path: String, min: Option<u32>, max: Option<i32>, recursive: bool,
    }
    NewJob: Protobuf, Eq, Hash {
        operation: Option<OperationId>, kind: i32, paths: Vec<String>, target: String, force: bool,
        replicas: Option<u32>, priority: i32, bytes_per_second: Option<u64>, tasks_max: Option<u32>,
        files_max: Option<u32>, lifetime_ms: Option<u64>, dry_run: bool,
    }
}

enums! {
    TtlAction: Enumeration { Free = 0, DeleteOnlyGoosefs = 1, Delete = 2 }
    JobKind: Enumeration {
        Unspecified = 0, Load = 1, Free = 2, Persist = 3, Copy = 4, Move = 5, Replicate = 6, SetAttributes = 7,
    }
    JobState: Enumeration { Created = 0, Running = 1, Completed = 2, Failed = 3, Canceled = 4 }
}

functions! {
    impl CacheReport {
        fn cached_room_bytes(self: &Self) -> u64;
    }
    impl SyncPoint {
        fn synced_unix_ms(self: &Self) -> i64;
    }
    impl TtlAction {
        fn as_str_name(self: &Self) -> &'static str;
        fn from_str_name(name: &str) -> Option<TtlAction>;
        fn is_valid(number: i32) -> bool;
    }
    impl TtlRule {
        fn action(self: &Self) -> TtlAction;
        fn set_action(self: &mut Self, value: TtlAction);
    }
    impl JobKind {
        fn as_str_name(self: &Self) -> &'static str;
        fn from_str_name(name: &str) -> Option<JobKind>;
        fn is_valid(number: i32) -> bool;
    }
    impl JobState {
        fn as_str_name(self: &Self) -> &'static str;
        fn from_str_name(name: &str) -> Option<JobState>;
        fn is_valid(number: i32) -> bool;
    }
    impl JobStatus {
        fn kind(self: &Self) -> JobKind;
        fn set_kind(self: &mut Self, value: JobKind);
        fn state(self: &Self) -> JobState;
        fn set_state(self: &mut Self, value: JobState);
        fn bytes_per_second(self: &Self) -> u64;
        fn capacity_bytes(self: &Self) -> u64;
    }
    impl ReplicationBounds {
        fn max(self: &Self) -> u32;
    }
    impl SetReplication {
        fn min(self: &Self) -> u32;
        fn max(self: &Self) -> i32;
    }
    impl NewJob {
        fn kind(self: &Self) -> JobKind;
        fn set_kind(self: &mut Self, value: JobKind);
        fn replicas(self: &Self) -> u32;
        fn bytes_per_second(self: &Self) -> u64;
        fn tasks_max(self: &Self) -> u32;
        fn files_max(self: &Self) -> u32;
        fn lifetime_ms(self: &Self) -> u64;
    }
}

aliases! {
    AuditReport = proto::admin::AuditMetadataResponse;
    Backup = proto::admin::BackupResponse;
    CacheReport = proto::admin::CacheReportResponse;
    MasterInfo = proto::admin::MasterInfoResponse;
    MetadataReport = proto::admin::MetadataReportResponse;
    ReloadedSettings = proto::admin::ReloadSettingsResponse;
    SkippedKeys = proto::admin::SkippedKeysResponse;
    FailedPersists = proto::admin::FailedPersistsResponse;
    Savings = proto::admin::SavingsResponse;
    JobList = proto::admin::ListJobsResponse;
    SetReplication = proto::admin::SetReplicationRequest;
    NewJob = proto::admin::SubmitJobRequest;
}
