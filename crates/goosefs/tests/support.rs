//! Clusters for the integration tests, as one `goosefs local` process or as a separate master and worker, and an S3
//! server behind a fault proxy.

use client::{ClientConfig, FileSystem, NewNamespace};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use testkit::cluster::{Cluster, Node};
use testkit::proxy::{FaultProxy, Protocol};
use testkit::s3::{Options, S3Server};
use types::{GfsPath, Secret, WriteType};

/// A `goosefs local` process, with all its state under one directory.
pub struct Local(Cluster);

impl Local {
    pub fn start(dir: &Path) -> Local {
        Local::start_with(dir, &[])
    }

    /// Starts the process with additional settings, given as `key=value`.
    pub fn start_with(dir: &Path, settings: &[&str]) -> Local {
        let mut local = Local(cluster(dir, settings, 1));
        local.restart();
        local
    }

    /// Starts the process again, on the same directory and ports.
    pub fn restart(&mut self) {
        self.0.start_local(&self.0.dir.join("state"), &[]).expect("goosefs local becomes ready");
    }

    pub fn kill9(&mut self) {
        self.0.masters[0].kill9().expect("the process can be killed");
    }

    pub fn stop(&mut self) {
        self.0.masters[0].stop().expect("the process stops cleanly");
    }

    /// Returns the output of the process since its last start.
    pub fn output(&self) -> String {
        self.0.masters[0].process().output()
    }

    /// Waits for the process to exit with status 1, and returns its output.
    pub fn wait_for_failure(&mut self, deadline: Duration) -> String {
        let process = self.0.masters[0].process.take().expect("the process was started");
        let status = process.wait_exit(deadline).expect("the process exits");
        assert_eq!(status.code(), Some(1), "the process reports a failure");
        process.output()
    }

    /// Returns the master's RPC, web and internal addresses, followed by the worker's RPC and web addresses.
    pub fn addrs(&self) -> Vec<SocketAddr> {
        let (master, worker) = (&self.0.masters[0], &self.0.workers[0]);
        vec![master.rpc_addr(), master.web_addr(), master.internal_addr(), worker.rpc_addr(), worker.web_addr()]
    }

    pub fn master_addr(&self) -> SocketAddr {
        self.0.masters[0].rpc_addr()
    }

    pub fn worker_addr(&self) -> SocketAddr {
        self.0.workers[0].rpc_addr()
    }

    /// Returns the current value of `goosefs_worker_NAME`.
    pub fn worker_metric(&self, name: &str) -> Option<i64> {
        self.0.workers[0].metric(&format!("goosefs_worker_{name}"))
    }

    /// Returns the directory of the root store.
    pub fn store(&self) -> PathBuf {
        self.0.dir.join("state/ufs")
    }

    pub async fn client(&self) -> FileSystem {
        FileSystem::connect(self.client_config()).await.expect("the master responds")
    }

    pub fn client_config(&self) -> ClientConfig {
        client_config(self.master_addr().port())
    }
}

/// A new master writes and syncs a whole journal segment, which is 64 MB by default.
pub const SMALL_JOURNAL: &str = "goosefs.master.journal.log.size.bytes.max=8MB";

fn cluster(dir: &Path, settings: &[&str], workers: usize) -> Cluster {
    Cluster::new(env!("CARGO_BIN_EXE_goosefs"), dir, 1, workers)
        .expect("a directory and free ports")
        .with_settings(&[SMALL_JOURNAL])
        .with_settings(settings)
}

fn client_config(master_port: u16) -> ClientConfig {
    ClientConfig {
        masters: vec![("127.0.0.1".to_owned(), master_port)],
        user: "root".to_owned(),
        replicas: 1,
        replicas_min: 1,
        rpc_timeout: Duration::from_secs(30),
        polling_timeout: Duration::from_secs(10),
        connect_timeout: Duration::from_secs(5),
        ..ClientConfig::default()
    }
}

/// A master and a worker as two processes. Both read the site file in the cluster's directory, if a test writes one.
pub struct Pair(Cluster);

impl Pair {
    pub fn start(dir: &Path) -> Pair {
        Pair::start_with(dir, &[])
    }

    /// Formats and starts the cluster with additional settings, given as `key=value`.
    pub fn start_with(dir: &Path, settings: &[&str]) -> Pair {
        Pair::start_with_workers(dir, settings, 1)
    }

    /// Like [`Pair::start_with`], with several workers. The methods that name "the worker" act on the first.
    pub fn start_with_workers(dir: &Path, settings: &[&str], workers: usize) -> Pair {
        let mut cluster = cluster(dir, settings, workers);
        for node in cluster.masters.iter_mut().chain(&mut cluster.workers) {
            node.set_env("GOOSEFS_CONF_DIR", dir);
        }
        cluster.format().expect("the master is formatted");
        cluster.start().expect("the cluster starts");
        Pair(cluster)
    }

    pub fn root_store(&self) -> PathBuf {
        self.0.root_store()
    }

    /// Returns the log files of the master and the worker.
    pub fn logs(&self) -> [PathBuf; 2] {
        [&self.0.masters[0], self.worker()].map(|node| self.0.log(node))
    }

    /// Starts the master, and waits until it leads.
    pub fn start_master(&mut self) {
        self.0.spawn_master(0, &[]).expect("the master starts");
        self.0.wait_ready(&self.0.masters[0]).expect("the master becomes ready");
    }

    /// Starts the worker, and waits until it has registered. The master must be running.
    pub fn start_worker(&mut self) {
        self.0.start_worker(0).expect("the worker registers");
    }

    /// Starts the worker with additional environment variables, which also apply to later starts.
    pub fn start_worker_with(&mut self, env: &[(&'static str, &Path)]) {
        env.iter().for_each(|(name, value)| self.0.workers[0].set_env(name, value));
        self.start_worker();
    }

    /// Starts the worker without waiting, so the master may be down.
    pub fn spawn_worker(&mut self) {
        self.0.spawn_worker(0).expect("the worker starts");
    }

    pub fn await_worker(&self) {
        self.0.wait_ready(self.worker()).expect("the worker registers");
    }

    pub fn kill9_master(&mut self) {
        self.0.masters[0].kill9().expect("the master can be killed");
    }

    pub fn kill9_worker(&mut self) {
        self.0.workers[0].kill9().expect("the worker can be killed");
    }

    /// Suspends the master until [`Pair::resume_master`].
    pub fn pause_master(&self) {
        self.0.masters[0].process().pause().expect("the master can be suspended");
    }

    pub fn resume_master(&self) {
        self.0.masters[0].process().resume().expect("the master can be resumed");
    }

    /// Suspends the worker until [`Pair::resume_worker`].
    pub fn pause_worker(&self) {
        self.worker().process().pause().expect("the worker can be suspended");
    }

    pub fn resume_worker(&self) {
        self.worker().process().resume().expect("the worker can be resumed");
    }

    pub fn stop_master(&mut self) {
        self.0.masters[0].stop().expect("the master stops cleanly");
    }

    pub fn stop_worker(&mut self) {
        self.0.workers[0].stop().expect("the worker stops cleanly");
    }

    pub async fn client(&self) -> FileSystem {
        FileSystem::connect(self.client_config()).await.expect("the master responds")
    }

    pub fn client_config(&self) -> ClientConfig {
        client_config(self.0.masters[0].ports.rpc)
    }

    pub fn worker_addr(&self) -> SocketAddr {
        self.worker().rpc_addr()
    }

    /// Returns the current value of `goosefs_worker_NAME`.
    pub fn worker_metric(&self, name: &str) -> Option<i64> {
        self.worker().metric(&format!("goosefs_worker_{name}"))
    }

    fn worker(&self) -> &Node {
        &self.0.workers[0]
    }
}

/// Returns the block data files below `dir`.
pub fn block_files(dir: &Path) -> Vec<PathBuf> {
    files(dir, "data")
}

/// Returns the files below `dir` that have this extension.
pub fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).expect("readable").map(|entry| entry.expect("readable").path());
    let expand = |path: PathBuf| if path.is_dir() { files(&path, extension) } else { vec![path] };
    entries.flat_map(expand).filter(|path| path.extension().is_some_and(|actual| actual == extension)).collect()
}

/// The name of the bucket that [`Bucket::start`] creates.
pub const BUCKET: &str = "bucket";

/// A real S3 server with one bucket, behind a fault proxy. Only the test itself accesses the server directly.
pub struct Bucket {
    pub store: S3Server,
    pub proxy: FaultProxy,
}

impl Bucket {
    pub fn start(dir: &Path) -> Bucket {
        let store = S3Server::start(dir, Options::default()).expect("the store starts");
        store.create_bucket(BUCKET).expect("a bucket");
        let proxy = FaultProxy::start(store.addr(), Protocol::Http1).expect("the proxy starts");
        Bucket { store, proxy }
    }

    /// Returns a request to create the namespace `/name` over the bucket.
    pub fn namespace(&self, name: &str) -> NewNamespace {
        namespace(name, BUCKET, &self.store, &self.proxy, self.store.secret_key())
    }

    pub fn object(&self, key: &str) -> Option<Vec<u8>> {
        self.store.get(BUCKET, key).expect("the store's files are readable")
    }

    pub fn keys(&self) -> Vec<String> {
        self.store.keys(BUCKET, "")
    }
}

/// Returns a request to create a namespace over a bucket of `store`, reached through `proxy`.
pub fn namespace(name: &str, bucket: &str, store: &S3Server, proxy: &FaultProxy, secret: &str) -> NewNamespace {
    let properties = S3Server::properties(proxy.endpoint());
    let secrets = [("s3a.accessKeyId", store.access_key()), ("s3a.secretKey", secret)];
    NewNamespace {
        name: name.to_owned(),
        ufs_uri: format!("s3://{bucket}"),
        read_only: false,
        shared: false,
        write_policy: Some(WriteType::CacheThrough),
        read_policy: None,
        properties: properties.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
        secrets: secrets.into_iter().map(|(key, value)| (key.to_owned(), Secret::new(value))).collect(),
    }
}

pub fn path(text: &str) -> GfsPath {
    GfsPath::parse(text).expect("a path")
}

/// Reads a whole file.
pub async fn read_all(fs: &FileSystem, file: &GfsPath) -> client::Result<Vec<u8>> {
    let mut reader = fs.open(file).await?;
    let mut all = Vec::new();
    while let Some(chunk) = reader.next_chunk().await? {
        all.extend_from_slice(&chunk);
    }
    Ok(all)
}
