//! Configuration, connecting and custom transports.

use bytes::Bytes;
use client::{Auth, ClientConfig, FileSystem, MasterTransport, Result, StoreAccess, Way, ZooKeeper};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;
use types::{ChecksumKind, Entropy, LoadMetadata, Secret, WriteType};

structs! {
    ZooKeeper: Clone, Eq, Debug { address: String, path: String, session_timeout: Duration, digest: Option<Secret> }
    ClientConfig: Clone, Debug, Default {
        masters: Vec<(String, u16)>, user: String, auth: Auth, connect_timeout: Duration, rpc_timeout: Duration,
        polling_timeout: Duration, data_timeout: Duration, write_chunk_bytes: usize, read_chunk_bytes: usize,
        prefetch_window: u32, block_bytes: u64, write_type: Option<WriteType>, checksum: ChecksumKind,
        read_caches: bool, load: LoadMetadata, sync_interval: Option<Duration>, replicas: usize, replicas_min: usize,
        persist_wait: Option<Duration>, persist_on_rename: bool, read_workers: usize, check_replicas: usize,
        worker_remain_bytes: u64, worker_remain_ratio: f64, stores: Vec<StoreAccess>, store_patience: Duration,
    }
    StoreAccess: Clone, Debug {
        scheme: String, bucket: Option<String>, properties: BTreeMap<String, String>, secrets: BTreeMap<String, Secret>,
    }
}

enums! {
    Auth: Copy, Eq, Debug { Simple, Nosasl }
}

traits! {
    FileSystem: Clone;
}

functions! {
    impl FileSystem {
        async fn connect(config: ClientConfig) -> Result<FileSystem>;
        async fn connect_with(config: ClientConfig, zookeeper: Option<ZooKeeper>) -> Result<FileSystem>;
        fn lazy(config: ClientConfig) -> FileSystem;
        fn lazy_with(config: ClientConfig, zookeeper: Option<ZooKeeper>) -> FileSystem;
        fn over(config: ClientConfig, way: Arc<dyn MasterTransport>) -> FileSystem;
        async fn masters(self: &Self) -> Result<Vec<(String, u16)>>;
        fn zookeeper(self: &Self) -> Option<&ZooKeeper>;
        fn config(self: &Self) -> &ClientConfig;
        fn as_user(self: &Self, user: &str) -> FileSystem;
    }
}

aliases! {
    ZooKeeper = election::ZooKeeper;
    dyn Way = dyn MasterTransport;
}

/// Implements only the required methods, so a new one needs a default.
struct Transport;

impl Entropy for Transport {
    fn next_u64(&self) -> u64 {
        0
    }
}

impl MasterTransport for Transport {
    fn ask(
        &self,
        _address: &str,
        _method: &'static str,
        request: Bytes,
    ) -> BoxFuture<'static, std::result::Result<Bytes, tonic::Status>> {
        Box::pin(std::future::ready(Ok(request)))
    }
}

traits! { Arc<dyn MasterTransport>; }

functions! {
    impl dyn MasterTransport {
        fn ask(
            self: &Self, address: &str, method: &'static str, request: Bytes,
        ) -> BoxFuture<'static, std::result::Result<Bytes, tonic::Status>>;
        fn next_u64(self: &Self) -> u64;
        fn next_u128(self: &Self) -> u128;
    }
}
