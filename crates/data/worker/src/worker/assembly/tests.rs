//! In-process tests of the assembled worker against a scripted master and under store.

#[path = "../../../tests/worker/master.rs"]
#[allow(dead_code, reason = "each program uses a part of it")]
pub mod master;

use super::{Assembly, Transports, open_store};
use crate::block_store::BlockStore;
use crate::block_store::io::memory::MemoryIo;
use crate::config::{DirectoryConfig, WorkerConfig};
use crate::error::WorkerError;
use crate::master_client::dial::{Dial, MasterChannel};
use crate::metrics::Metrics;
use crate::mount_info::MountInfo;
use crate::peers::TcpPeers;
use master::{File, Master};
use proto::internal::worker_master_server::WorkerMasterServer;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tier::{Medium, Watermarks};
use tower::Service as _;
use tower::util::BoxCloneSyncService;
use types::{Ordinal, WriteType};
use ufs::{Key, UfsError, UnderStore, WriteOptions};

static STORES: AtomicU64 = AtomicU64::new(0);

/// An assembled worker with its scripted master and under store.
pub struct Parts {
    pub assembly: Assembly,
    pub store: BlockStore,
    pub metrics: Arc<Metrics>,
    pub master: Arc<Master>,
    /// The under store itself, without the wrapper given to `new`.
    pub under: Arc<dyn UnderStore>,
}

/// Connects to a master in this process.
struct InProcessDial(Arc<Master>);

#[tonic::async_trait]
impl Dial for InProcessDial {
    async fn dial(&self, _address: &str) -> Result<MasterChannel, WorkerError> {
        let server = WorkerMasterServer::from_arc(Arc::clone(&self.0));
        let call = move |request: http::Request<tonic::body::Body>| {
            let mut server = server.clone();
            async move {
                match server.call(request).await {
                    Ok(response) => Ok(response),
                    Err(never) => match never {},
                }
            }
        };
        Ok(BoxCloneSyncService::new(tower::service_fn(call)))
    }
}

impl Parts {
    /// Builds the worker on the current runtime. `wrap` can put a wrapper around the under store.
    pub fn new(wrap: impl Fn(Arc<dyn UnderStore>) -> Arc<dyn UnderStore> + Send + Sync + 'static) -> Parts {
        Parts::with(|_| {}, wrap)
    }

    /// As [`Parts::new`], with an edited configuration.
    pub fn with(
        edit: impl FnOnce(&mut WorkerConfig),
        wrap: impl Fn(Arc<dyn UnderStore>) -> Arc<dyn UnderStore> + Send + Sync + 'static,
    ) -> Parts {
        let uri = format!("mem://parts-{}", STORES.fetch_add(1, Ordering::Relaxed));
        let under = ufs::open(&uri, &BTreeMap::new(), &BTreeMap::new()).expect("a store in memory");
        let home = tempfile::tempdir().expect("a directory");
        let key_file = home.path().join("key");
        let master = Master::new(&key_file, &uri);
        let token = rpc::ClusterKey::load(&key_file).expect("just made").token();
        let directory = DirectoryConfig {
            path: "/blocks".into(),
            tier: Ordinal(0),
            medium: Medium::Ssd,
            quota_bytes: 256 << 20,
            watermarks: Watermarks::default(),
        };
        let mut config = WorkerConfig::local(vec![directory], home.path().join("work"), key_file);
        config.masters = vec!["here:0".to_owned()];
        edit(&mut config);
        let metrics = Arc::new(Metrics::default());
        let (store, identity) =
            open_store(&config, Arc::new(MemoryIo::default()), Arc::clone(&metrics), 7).expect("a disk in memory");
        let wrap = Arc::new(wrap(Arc::clone(&under)));
        let opens = move |_: &MountInfo| -> Result<Arc<dyn UnderStore>, UfsError> { Ok(Arc::clone(&wrap)) };
        let transports = Transports {
            token: Arc::new(token),
            dial: Arc::new(InProcessDial(Arc::clone(&master))),
            opens: Arc::new(opens),
            peers: Arc::new(TcpPeers::new(false)),
            clock: Arc::new(rpc::SystemClock),
            entropy: Arc::new(rpc::SystemEntropy),
        };
        let assembly = Assembly::new(config, transports, store.clone(), identity, Arc::clone(&metrics));
        Parts { assembly, store, metrics, master, under }
    }

    /// Writes an object to the under store, and registers a complete file for it with the master.
    pub async fn object(&self, container: u64, content: &[u8], block_bytes: u64) {
        let key = format!("data/{container}");
        let parsed_key = Key::parse(&key).expect("a key");
        let mut writer = self.under.write(&parsed_key, WriteOptions::default()).await.expect("memory");
        writer.write(content.to_vec().into()).await.expect("memory");
        let fingerprint = writer.finish().await.expect("memory").fingerprint.expect("memory has tags").to_string();
        let length = u64::try_from(content.len()).expect("small");
        let file = File { key, fingerprint, length, complete: true, ..incomplete_file("", block_bytes) };
        self.master.add(container, file);
    }
}

/// Returns an incomplete file with an under-store key, or a cache-only one if `key` is empty.
pub fn incomplete_file(key: &str, block_bytes: u64) -> File {
    File {
        key: key.to_owned(),
        fingerprint: String::new(),
        length: 0,
        block_bytes,
        complete: false,
        write_type: if key.is_empty() { WriteType::MustCache } else { WriteType::Through },
        cacheable: true,
        allowed_user: None,
    }
}
