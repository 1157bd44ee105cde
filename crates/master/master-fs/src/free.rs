//! Drops cached blocks at a user's request.

use super::FileSystem;
use super::walk::Walk;
use master_shared::error::Error;
use meta::Reject;
use std::collections::BTreeMap;
use std::time::Duration;
use types::{ContainerId, GfsPath, PersistenceState, Principal, Right, WorkerId};

const FREE_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl FileSystem {
    /// Drops the cached blocks of persisted files. Like loading them, this needs read permission.
    ///
    /// Returns the last file that each worker was told to free, for [`FileSystem::wait_until_freed`].
    pub async fn free_below(
        &self,
        principal: &Principal,
        path: &GfsPath,
        recursive: bool,
        forced: bool,
    ) -> Result<Vec<(WorkerId, ContainerId)>, Error> {
        let caller = self.caller(principal);
        let status = self.handle.read(|read| meta::status(read, &caller, path)).await??;
        if status.spot.inode.is_directory() && !recursive {
            return Err(Reject::IsDirectory(path.clone()).into());
        }
        let root = status.spot.inode.id;
        let find = |read: &dyn meta::Read| {
            let pins = meta::pins(read)?;
            Ok((pins.covers(read, root)?, pins))
        };
        let (is_pinned, pins) = self.handle.read(find).await?;
        if is_pinned && !forced {
            let message = format!("{path} is pinned; unpin it (goosefs fs unpin), or free it with --force");
            return Err(Error::Refused(message));
        }
        let mut last_freed = BTreeMap::new();
        let mut walk = Walk::new(&self.handle, status.spot);
        while let Some((path, inode)) = walk.next().await? {
            if !forced && pins.inodes.contains(&inode.id) {
                continue;
            }
            let needed = if inode.is_directory() { Right::READ.and(Right::EXECUTE) } else { Right::READ };
            caller.check(needed, &inode, &path)?;
            walk.enter(&path, &inode);
            if inode.file().is_some_and(|file| file.persistence == PersistenceState::Persisted) {
                if forced && !pins.inodes.is_empty() {
                    self.handle.read(|read| meta::check_forced_free(read, &caller, &inode, &path)).await??;
                }
                for worker in self.shared().locations.holders(inode.container) {
                    // Workers get the commands in the order of the containers.
                    let last = last_freed.entry(worker).or_insert(inode.container);
                    *last = inode.container.max(*last);
                }
                self.drop_blocks(inode.container);
            }
        }
        Ok(last_freed.into_iter().collect())
    }

    /// Waits briefly until the workers have dropped the blocks. A load that followed at once would find them cached,
    /// and then lose them.
    pub async fn wait_until_freed(&self, containers: &[(WorkerId, ContainerId)]) -> Result<(), Error> {
        let shared = self.shared();
        let deadline = shared.clock.monotonic() + FREE_TIMEOUT;
        while shared.registry.lock().is_freeing(containers) && shared.clock.monotonic() < deadline {
            self.handle.pause(POLL_INTERVAL).await?;
        }
        Ok(())
    }

    /// Drops the blocks of a cancelled write. Only the file's owner may do so, and complete files keep their blocks.
    pub async fn free_cancelled(&self, principal: &Principal, containers: Vec<ContainerId>) -> Result<(), Error> {
        let caller = self.caller(principal);
        let mut cancelled = Vec::new();
        for container in containers {
            // The blocks of a removed file were freed with it.
            let Some(status) = self.handle.read(|read| meta::by_container(read, container)).await? else { continue };
            if caller.check_owner("content", &status.spot.inode, &status.spot.path).is_err() {
                let action = "remove the blocks of another user's file";
                return Err(Reject::NotSuperuser { user: principal.user.clone(), what: action }.into());
            }
            if status.spot.inode.file().is_some_and(|file| !file.complete) {
                cancelled.push(container);
            }
        }
        cancelled.into_iter().for_each(|container| self.drop_blocks(container));
        Ok(())
    }

    pub fn drop_blocks(&self, container: ContainerId) {
        self.shared().unevictable.lock().forget(container);
        for (worker, blocks) in self.shared().locations.remove_container(container) {
            self.shared().registry.lock().queue_free(worker, container, blocks);
        }
    }
}
