//! The client handle and the state that its clones share.

use crate::cluster::master::Master;
use crate::cluster::tickets::worker_login;
use crate::cluster::workers::Workers;
use crate::proxy::ProxiedUsers;
use crate::read::Hedges;
use crate::read::dense::DenseFiles;
use crate::read::fallback::Fallbacks;
use crate::read::fallback_usage::FallbackUsage;
use crate::read::grants::Grants;
use crate::read::hints::Hints;
use crate::read_ahead::ColumnarFiles;
use crate::{ClientConfig, MasterTransport, Result, Security};
use election::ZooKeeper;
use std::sync::Arc;
use std::time::Duration;

/// A connection to a cluster. Cheap to clone; clones share connections and the worker list.
///
/// Read files with [`FileSystem::open`] and write them with [`FileSystem::create`].
#[derive(Clone)]
pub struct FileSystem {
    pub(crate) shared: Arc<Shared>,
    /// See [`FileSystem::with_read_retries`].
    pub(crate) read_retry_time: Duration,
}

pub(crate) struct Shared {
    pub config: Arc<ClientConfig>,
    pub master: Arc<Master>,
    pub workers: Workers,
    pub fallbacks: Fallbacks,
    pub grants: Grants,
    pub hedges: Hedges,
    pub hints: Hints,
    pub dense_files: DenseFiles,
    pub columnar_files: ColumnarFiles,
    pub proxied: ProxiedUsers,
}

impl Shared {
    pub fn new(config: Arc<ClientConfig>, master: Master) -> Arc<Shared> {
        let master = Arc::new(master);
        let workers = Workers::new(config.clone(), &worker_login(&master));
        Arc::new_cyclic(|client| {
            let usage = FallbackUsage::new(client.clone());
            let fallbacks = Fallbacks::new(config.stores.clone(), config.store_patience, usage);
            Shared {
                workers,
                config,
                master,
                fallbacks,
                grants: Grants::default(),
                hedges: Hedges::default(),
                hints: Hints::default(),
                dense_files: DenseFiles::default(),
                columnar_files: ColumnarFiles::default(),
                proxied: ProxiedUsers::default(),
            }
        })
    }
}

impl FileSystem {
    pub(crate) fn of(shared: Arc<Shared>) -> FileSystem {
        FileSystem { shared, read_retry_time: Duration::ZERO }
    }

    /// Connects to the leader. Workers are discovered at the first read or write.
    ///
    /// Errors: [`crate::Error::NoMaster`] if no master responds within about 3 s.
    pub async fn connect(config: ClientConfig) -> Result<FileSystem> {
        FileSystem::connect_with(config, None).await
    }

    /// Like [`FileSystem::connect`], but `zookeeper` replaces [`ClientConfig::masters`] as the list of masters.
    pub async fn connect_with(config: ClientConfig, zookeeper: Option<ZooKeeper>) -> Result<FileSystem> {
        FileSystem::connect_secured(config, zookeeper, &Security::default()).await
    }

    /// Like [`FileSystem::connect_with`], with TLS and a credential. The credential replaces [`ClientConfig::user`].
    ///
    /// Errors: also Unauthenticated, if the masters refuse the credential.
    pub async fn connect_secured(
        config: ClientConfig,
        zookeeper: Option<ZooKeeper>,
        security: &Security,
    ) -> Result<FileSystem> {
        let fs = FileSystem::lazy_secured(config, zookeeper, security);
        fs.shared.master.connect().await?;
        Ok(fs)
    }

    /// Creates a client that connects at its first call.
    pub fn lazy(config: ClientConfig) -> FileSystem {
        FileSystem::lazy_with(config, None)
    }

    /// Like [`FileSystem::lazy`], but `zookeeper` replaces [`ClientConfig::masters`] as the list of masters.
    pub fn lazy_with(config: ClientConfig, zookeeper: Option<ZooKeeper>) -> FileSystem {
        FileSystem::lazy_secured(config, zookeeper, &Security::default())
    }

    /// Like [`FileSystem::connect_secured`], but connects at the first call.
    pub fn lazy_secured(config: ClientConfig, zookeeper: Option<ZooKeeper>, security: &Security) -> FileSystem {
        let config = Arc::new(config);
        let master = Master::secured(config.clone(), security).with_zookeeper(zookeeper);
        FileSystem::of(Shared::new(config, master))
    }

    /// Creates a client that reaches masters over a custom transport. The leader is discovered at the first call. Only
    /// unary calls are supported.
    pub fn with_transport(config: ClientConfig, transport: Arc<dyn MasterTransport>) -> FileSystem {
        let config = Arc::new(config);
        let master = Master::with_transport(config.clone(), transport);
        FileSystem::of(Shared::new(config, master))
    }

    /// Makes a client that has not connected yet wait for a leader as long as one that has. Otherwise it gives up after
    /// about 3 s, because its addresses are probably wrong.
    pub fn trust_addresses(&self) {
        self.shared.master.trust_addresses();
    }

    /// Makes calls to the masters, and reads [with retries](FileSystem::with_read_retries), repeat transient failures
    /// without a time limit. It also applies to clones, and to the clients of [`FileSystem::as_user`].
    #[doc(hidden)]
    pub fn wait_out_outages(&self) {
        self.shared.master.wait_out_outages();
    }

    /// Allows or forbids short-circuit reads, which are allowed by default. Without them, a worker on this host is
    /// reached over TCP like any other.
    ///
    /// Call it before the first read or write. It also applies to clones, and to clients that
    /// [`FileSystem::as_user`] creates afterwards.
    pub fn set_short_circuit(&self, is_allowed: bool) {
        self.shared.workers.native_pool.set_short_circuit(is_allowed);
    }

    /// Returns the host and port of each master: those registered in ZooKeeper, or else the configured ones,
    /// followed by those that this client has learned from them.
    ///
    /// Errors: [`crate::Error::NoMaster`] if ZooKeeper has never responded.
    pub async fn masters(&self) -> Result<Vec<(String, u16)>> {
        self.shared.master.list().await
    }

    /// Returns the ZooKeeper ensemble in which this client looks up masters, if any.
    pub fn zookeeper(&self) -> Option<&ZooKeeper> {
        self.shared.master.zookeeper()
    }

    /// Returns the client's TLS settings.
    pub fn security(&self) -> &Security {
        self.shared.master.login().security()
    }

    /// Returns logins for masters and for workers, for a program that opens its own connections.
    #[doc(hidden)]
    pub fn logins(&self) -> (rpc::Login, rpc::Login) {
        (self.shared.master.login().clone(), worker_login(&self.shared.master))
    }

    /// Returns the client's configuration.
    pub fn config(&self) -> &ClientConfig {
        &self.shared.config
    }
}
