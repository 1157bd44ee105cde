//! Lists, drains, activates and removes workers. An `address` is a host, which selects all its workers, `host:port`,
//! the `goosefs.node.name` of workers, or `id=ID`.

use crate::{FileSystem, Result};
use proto::admin::{
    ActivateWorkerRequest, DrainWorkerRequest, ForgetWorkerRequest, ForgetWorkerResponse, ListWorkersRequest,
    WorkerDetails,
};

impl FileSystem {
    /// Returns the workers at `address`, or all that the leader knows if it is empty, in any phase.
    pub async fn list_workers(&self, address: &str) -> Result<Vec<WorkerDetails>> {
        let subject = if address.is_empty() { "workers" } else { address };
        Ok(self.shared.master.call("list", subject, ListWorkersRequest { worker: address.to_owned() }).await?.workers)
    }

    /// Starts to drain workers, and returns at once. With `hand_over`, their cached blocks of persisted files are
    /// copied to other workers too. Only a superuser may call this.
    pub async fn drain_worker(&self, address: &str, hand_over: bool) -> Result<Vec<WorkerDetails>> {
        let request = DrainWorkerRequest { worker: address.to_owned(), hand_over };
        Ok(self.shared.master.call("drain", address, request).await?.workers)
    }

    /// Ends the drain of workers. Only a superuser may call this.
    pub async fn activate_worker(&self, address: &str) -> Result<Vec<WorkerDetails>> {
        let request = ActivateWorkerRequest { worker: address.to_owned() };
        Ok(self.shared.master.call("activate", address, request).await?.workers)
    }

    /// Removes lost or stopped workers, and lists the files that only they held. If there are such files, it removes no
    /// worker unless `force` is set. Only a superuser may call this.
    ///
    /// Cost: the master reads every inode.
    pub async fn forget_worker(&self, address: &str, force: bool) -> Result<ForgetWorkerResponse> {
        self.shared.master.call("forget", address, ForgetWorkerRequest { worker: address.to_owned(), force }).await
    }
}
