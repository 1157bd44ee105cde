//! Changes owners, modes and write types. Callers hold the guard from [`FileSystem::prepare`].

use super::walk::Walk;
use super::{FileSystem, Freshness};
use master_shared::error::Error;
use meta::{Op, Reject};
use types::{GfsPath, Principal, WriteType};

impl FileSystem {
    /// Records a write type in the extended attribute that official clients read.
    pub async fn set_write_type(
        &self,
        principal: &Principal,
        path: GfsPath,
        write_type: WriteType,
    ) -> Result<(), Error> {
        let value = Some(write_type.name().as_bytes().to_vec());
        let op = meta::SetXattr { path, name: "innerWriteType".to_owned(), value };
        self.submit(principal, None, Op::SetXattr(op)).await.map(drop)
    }

    /// Loads the tree below `root`, so that a recursive attribute change also reaches entries that are only in the
    /// store. Stops at a directory where the state machine will reject the change. Returns whether the tree is too
    /// large for one log entry.
    pub async fn load_tree(&self, principal: &Principal, root: &GfsPath) -> Result<bool, Error> {
        let caller = self.caller(principal);
        let Ok(status) = self.handle.read(|read| meta::status(read, &caller, root)).await? else { return Ok(false) };
        let mut walk = Walk::new(&self.handle, status.spot);
        let mut spare_records = meta::MAX_RECURSIVE_INODES;
        for _ in 0..meta::MAX_RECURSIVE_INODES {
            let Some((path, inode)) = walk.next().await? else { return Ok(false) };
            let Some(directory) = inode.directory().filter(|it| it.mount.is_none() || path == *root) else { continue };
            if caller.check_owner("mode", &inode, &path).is_err() {
                return Ok(false);
            }
            if directory.persisted && !directory.loaded {
                // Ignore a denied listing: the change itself may make the directory readable again.
                match self.list(principal, &path, Freshness::Once).await {
                    Err(Error::Rejected(Reject::Denied { .. } | Reject::NotFound(_))) => {}
                    other => other?,
                }
            }
            let table = inode.rights_table();
            let records = self.handle.read(|read| meta::remembered_below(read, table, spare_records)).await?;
            if records > spare_records {
                return Ok(true);
            }
            spare_records -= records;
            walk.enter(&path, &inode);
        }
        Ok(true)
    }
}
