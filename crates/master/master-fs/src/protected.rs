//! Keeps ordinary users away from the cluster's own metadata in under stores: backups and the shared journal.
//!
//! Both are recognised by their location at each request, so no owner, mode or reload can open them.

use super::FileSystem;
use super::lookup::key_in;
use master_shared::error::Error;
use meta::{Caller, Mount, Op, Reject, Resolved, SetAttribute, Status};
use types::{GfsPath, Principal, Right};
use ufs::StoreUri;

impl FileSystem {
    /// Fails unless the caller has the `needed` permissions on an entry, and the entry is not protected from it.
    pub fn check_entry(&self, caller: &Caller, needed: Right, status: &Status) -> Result<(), Reject> {
        if needed.bits() != 0 {
            self.check_unprotected(caller, &status.mount, &status.spot.path)?;
        }
        caller.check(needed, &status.spot.inode, &status.spot.path)
    }

    /// Fails if `path` in `mount` is a backup or a part of the shared journal, unless the caller is a superuser.
    pub fn check_unprotected(&self, caller: &Caller, mount: &Mount, path: &GfsPath) -> Result<(), Reject> {
        if meta::is_backup_name(path.file_name()) {
            caller.check_superuser("read or change a metadata backup")?;
        }
        if self.journal_path(mount).is_some_and(|journal| path.is_within(&journal)) {
            caller.check_superuser("read or change the shared journal")?;
        }
        Ok(())
    }

    /// Fails if the shared journal is below `path`, unless the caller is a superuser.
    pub(super) fn check_holds_no_journal(&self, caller: &Caller, mount: &Mount, path: &GfsPath) -> Result<(), Reject> {
        if self.journal_path(mount).is_some_and(|journal| journal.is_within(path)) {
            caller.check_superuser("rename or delete a directory that holds the shared journal")?;
        }
        Ok(())
    }

    /// Gives a backup private rights of its own, before a superuser's rename takes away the name that protects it.
    pub(super) async fn make_backup_private(&self, principal: &Principal, backup: &Resolved) -> Result<(), Error> {
        if backup.last().inode.is_directory() {
            return Ok(());
        }
        let op = SetAttribute {
            path: backup.last().path.clone(),
            mode: Some(meta::BACKUP_MODE),
            // In a bucket, the backup has inherited the owner of its directory.
            owner: (!backup.mount.has_modes()).then(|| principal.user.clone()),
            group: None,
            recursive: false,
        };
        self.submit(principal, None, Op::SetAttribute(op)).await.map(drop)
    }

    /// Returns the directory of `mount` that shows the shared journal or a part of it.
    fn journal_path(&self, mount: &Mount) -> Option<GfsPath> {
        let journal = location(&self.shared().config.zookeeper.as_ref()?.journal.uri)?;
        let store = location(&mount.uri)?;
        if key_in(&journal, &store).is_some() {
            return Some(mount.path.clone());
        }
        GfsPath::parse(&format!("{}/{}", mount.path, key_in(&store, &journal)?)).ok()
    }
}

/// Parses a store's address without the host of an Azure account, which is optional and has several spellings.
fn location(address: &str) -> Option<StoreUri> {
    let mut uri = StoreUri::parse(address).ok()?;
    uri.bucket = uri.bucket_name().to_owned();
    Some(uri)
}

#[cfg(test)]
mod tests {
    use super::{key_in, location};

    #[test]
    fn a_journal_in_azure_is_found_under_each_address_of_its_container() {
        let journal = location("abfss://box@lake.dfs.test/system/journal").expect("a valid address");
        let key = |address: &str| key_in(&location(address).expect("a valid address"), &journal);
        assert_eq!(key("az://box"), Some("system/journal"));
        assert_eq!(key("abfs://box@lake.blob.test/system"), Some("journal"));
        assert_eq!(key("az://other"), None);
    }
}
