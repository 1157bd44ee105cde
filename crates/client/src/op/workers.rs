//! Removes lost workers from the cluster.

use crate::{FileSystem, Result};
use proto::admin::{ForgetWorkerRequest, ForgetWorkerResponse};

impl FileSystem {
    /// Removes the lost workers at `address`, which is a host or `host:port`, and lists the files that only they held.
    /// If there are such files, it removes no worker unless `force` is set. Only a superuser may call this.
    ///
    /// Cost: the master reads every inode.
    pub async fn forget_worker(&self, address: &str, force: bool) -> Result<ForgetWorkerResponse> {
        self.shared.master.call("forget", address, ForgetWorkerRequest { worker: address.to_owned(), force }).await
    }
}
