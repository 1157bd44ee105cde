//! Options, loads, freshness and administration.

use client::{
    AccessKey, CachedBlock, ClientConfig, FileStatus, FileSystem, ForgottenWorkers, Freshness, Loaded, MasterTransport,
    PathResult, Result, SuspendedRules, TokenInfo, TtlRule, WorkerDetails,
};
use placement::Budget;
use proto::admin::{BlockDescription, ExportBlockResponse, ListServersResponse, QuarantineHolder, Server};
use rpc::WorkerToken;
use std::collections::{BTreeMap, HashMap};
use std::fmt::{Debug, Display};
use std::sync::Arc;
use std::time::Duration;
use types::{BlockId, FileId, FreshnessPolicy, GfsPath, WorkerId};

structs! {
    CachedBlock: Clone, Ord, Debug { worker: WorkerId, bytes: u64, tier: String }
}

extensible_structs! {
    SuspendedRules: Clone, Default, Debug {
        ttls: Vec<TtlRule>, access_keys: Vec<AccessKey>, tokens: Vec<TokenInfo>, token_count: u64,
    }
}

traits! { FreshnessPolicy: Copy, Eq, Default, Debug, Display; }

aliases! { PathResult<u8> = (GfsPath, Result<u8>); }

functions! {
    impl FileSystem {
        fn with_transport(config: ClientConfig, transport: Arc<dyn MasterTransport>) -> FileSystem;
        fn trust_addresses(self: &Self);
        fn set_short_circuit(self: &Self, is_allowed: bool);
        fn set_passive_cache(self: &Self, is_enabled: bool);
        async fn discard_incomplete(self: &Self, status: &FileStatus) -> Result<()>;

        async fn cached_blocks(self: &Self, blocks: &[BlockId]) -> Result<HashMap<BlockId, Vec<CachedBlock>>>;
        async fn block_placement(self: &Self, file: &FileStatus) -> Result<Vec<(WorkerId, u64)>>;
        async fn place_load(self: &Self, file: &FileStatus, budget: &mut Budget) -> Result<Vec<WorkerId>>;
        async fn load_onto(
            self: &Self, file: &FileStatus, workers: &[WorkerId], progress: impl FnMut(Loaded) + Send,
        ) -> Result<()>;

        async fn set_freshness(self: &Self, name: &str, policy: FreshnessPolicy) -> Result<()>;
        async fn freshness_policies(self: &Self) -> Result<BTreeMap<String, FreshnessPolicy>>;
        async fn suspended_rules(self: &Self) -> Result<SuspendedRules>;
        async fn resume_rules(self: &Self) -> Result<()>;

        async fn list_servers(self: &Self, with_settings: bool) -> Result<ListServersResponse>;
        async fn gateway_heartbeat(self: &Self, server: &Server, is_stopping: bool, token: &WorkerToken) -> Result<()>;
        async fn list_workers(self: &Self, address: &str) -> Result<Vec<WorkerDetails>>;
        async fn drain_worker(self: &Self, address: &str, hand_over: bool) -> Result<Vec<WorkerDetails>>;
        async fn activate_worker(self: &Self, address: &str) -> Result<Vec<WorkerDetails>>;
        async fn forget_worker(self: &Self, address: &str, force: bool) -> Result<ForgottenWorkers>;

        async fn locate_quarantined(self: &Self, file: Option<FileId>) -> Result<Vec<QuarantineHolder>>;
        async fn drop_quarantined(self: &Self, files: Option<&[FileId]>) -> Result<Vec<QuarantineHolder>>;
        async fn describe_quarantined(
            self: &Self, holder: &QuarantineHolder, files: &[FileId],
        ) -> Result<Vec<BlockDescription>>;
        async fn read_quarantined(
            self: &Self, holder: &QuarantineHolder, block: BlockId, offset: u64,
        ) -> Result<ExportBlockResponse>;
    }
    impl FreshnessPolicy {
        fn within(age: Duration) -> FreshnessPolicy;
        fn max_age(self: Self) -> Option<Duration>;
    }
}

fn call_leader(fs: &FileSystem) -> impl Future<Output = Result<u8>> + Send {
    fs.call_leader("Method", |_: rpc::Service| std::future::ready(Ok::<u8, tonic::Status>(0)))
}

const _: [Freshness; 2] = [Freshness::CURRENT, Freshness::KNOWN];
const _: Duration = FreshnessPolicy::DEFAULT_AGE;
const _: &[FreshnessPolicy] =
    &[FreshnessPolicy::Unset, FreshnessPolicy::Strict, FreshnessPolicy::WithinMs(u64::MAX), FreshnessPolicy::Never];
