//! Assembles the master's long-lived services, such as the job scheduler, and runs them on the leader.
//!
//! Each service is a future. A server spawns them separately, and the simulator polls them together. They therefore
//! spawn no tasks, take time only from [`Shared::sleep`] and the master's clock, and use `biased` selects. They are
//! dropped when the term ends, so each must be able to start again from the replicated state.

use crate::audit_log::AuditLog;
use crate::grants::Grants;
use futures::future::{BoxFuture, join_all};
use master_background::active_sync::ActiveSync;
use master_background::jobs::Jobs;
use master_background::savings::Savings;
use master_background::warehouse::Tables;
use master_driver::Handle;
use master_fs::FileSystem;
use master_ha::shared_journal;
use master_shared::Shared;
use master_shared::disk_space::DiskSpace;
use master_ufs::ledger::Ledger;
use master_ufs::stores::Stores;
use rpc::ClusterKey;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use types::Term;

const LEADERSHIP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

type LeaderService = fn(&Services) -> BoxFuture<'_, ()>;

const LEADER_SERVICES: &[LeaderService] = &[
    |services| Box::pin(crate::rates::run(services.fs.shared())),
    |services| Box::pin(services.jobs.run()),
    |services| Box::pin(services.jobs.copy_hot_blocks()),
    |services| Box::pin(services.active_sync.run()),
    |services| Box::pin(master_fs::freshness::run(&services.fs)),
    |services| Box::pin(master_background::ttl::run(&services.fs)),
    |services| Box::pin(master_background::rights::run(&services.fs)),
    |services| Box::pin(master_fs::broken_writes::run(&services.fs)),
    |services| Box::pin(master_fs::capabilities::run(&services.fs)),
    |services| Box::pin(master_fs::store_uploads::run(&services.fs)),
    |services| Box::pin(services.savings.run()),
    |services| services.tables.run(),
];

/// The file system and the background services of one master, each with its own state. Cheap to clone.
///
/// Only the top layer holds this: the RPC handlers, the web UI and the metrics. A service receives just the parts that
/// it needs, so the core and the file system can reach none of them.
#[derive(Clone)]
pub struct Services {
    pub fs: FileSystem,
    pub jobs: Arc<Jobs>,
    pub(crate) grants: Arc<Grants>,
    pub active_sync: Arc<ActiveSync>,
    pub savings: Arc<Savings>,
    pub tables: Arc<Tables>,
    pub audit_log: Arc<AuditLog>,
    pub disk_space: Arc<DiskSpace>,
    /// Empty outside ZooKeeper mode.
    pub shared_journal: Arc<shared_journal::Status>,
}

impl Services {
    pub fn new(handle: Handle, key: Arc<ClusterKey>) -> Services {
        let shared = handle.shared.clone();
        let ledger = Arc::new(Ledger::default());
        let stores = Arc::new(Stores::new(shared.clone(), key.clone(), ledger.clone()));
        let fs = FileSystem { handle: handle.clone(), checks: Arc::default(), key, stores };
        let jobs = Arc::new(Jobs::new(fs.clone()));
        Services {
            active_sync: Arc::new(ActiveSync::new(fs.clone(), jobs.clone())),
            savings: Arc::new(Savings::new(handle, ledger)),
            tables: Arc::new(Tables::new(fs.clone(), jobs.clone())),
            audit_log: Arc::new(AuditLog::new(shared.config.audit_log.is_some(), shared.clock.clone())),
            disk_space: Arc::default(),
            grants: Arc::new(Grants::new(fs.clone())),
            shared_journal: Arc::default(),
            jobs,
            fs,
        }
    }

    /// Returns whether this standby has yet to apply entries that were committed before it started.
    pub fn is_catching_up(&self) -> bool {
        let shared = self.fs.shared();
        shared.group().is_catching_up || (shared.config.zookeeper.is_some() && !self.shared_journal.has_caught_up())
    }

    /// Runs all background services in one task. Never returns.
    pub async fn run(self) {
        join_all(self.tasks()).await;
    }

    /// Returns a future for each background service. None of them ends.
    pub fn tasks(&self) -> Vec<BoxFuture<'static, ()>> {
        let mut tasks: Vec<BoxFuture<'static, ()>> = Vec::new();
        for service in LEADER_SERVICES {
            tasks.push(Box::pin(self.clone().follow_leadership(*service)));
        }
        let fs = self.fs.clone();
        tasks.push(Box::pin(async move { fs.shared().count_unevictable_forever().await }));
        let stores = self.fs.stores.clone();
        tasks.push(Box::pin(async move { stores.probe_forever().await }));
        let stores = self.fs.stores.clone();
        tasks.push(Box::pin(async move { stores.abort_interrupted_copies_forever().await }));
        let issuers = self.fs.shared().config.oidc.clone();
        tasks.push(Box::pin(async move { issuers.refresh_forever().await }));
        tasks
    }

    /// Runs a service whenever this master leads.
    async fn follow_leadership(self, service: LeaderService) {
        let shared = self.fs.shared();
        loop {
            let term = active_term(shared);
            let changed = async {
                while active_term(shared) == term {
                    shared.sleep(LEADERSHIP_CHECK_INTERVAL).await;
                }
            };
            let lead = async {
                service(&self).await;
                // A service that is turned off returns at once.
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                () = changed => {}
                () = lead, if term.is_some() => {}
            }
        }
    }
}

/// Most handlers need only the file system.
impl Deref for Services {
    type Target = FileSystem;

    fn deref(&self) -> &FileSystem {
        &self.fs
    }
}

/// Returns the term that this master leads, once the cluster's feature level allows the services' log entries.
fn active_term(shared: &Shared) -> Option<Term> {
    let is_supported = shared.counters().is_some_and(|counters| counters.rules >= meta::LEVEL_JOBS);
    (is_supported && shared.leads()).then(|| shared.term())
}
