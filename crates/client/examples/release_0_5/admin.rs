//! Zones, suspended logins, and the reports of masters and workers.

use client::{CacheReport, ClientOptions, FileSystem, NewNamespace, Result, SuspendedRules, WorkerStatus};
use proto::admin::{
    CreateNamespaceResponse, EvictionReportResponse, GetActivityResponse, GetZonesResponse, ProveStoreResponse,
};
use std::time::Duration;

extensible_structs! {
    ClientOptions: Clone { zone: Option<String> }
    SuspendedRules: Clone { logins: bool }
}

functions! {
    impl FileSystem {
        async fn activity(self: &Self, period: Option<Duration>) -> Result<GetActivityResponse>;
        async fn zones(self: &Self, period: Duration) -> Result<GetZonesResponse>;
        async fn cache_report(self: &Self, worker: &WorkerStatus) -> Result<CacheReport>;
        async fn eviction_report(self: &Self, worker: &WorkerStatus) -> Result<EvictionReportResponse>;
        async fn prove_store(self: &Self, worker: &WorkerStatus, mount: u64) -> Result<ProveStoreResponse>;
        async fn create_namespace_with_report(self: &Self, new: NewNamespace) -> Result<CreateNamespaceResponse>;
    }
}
