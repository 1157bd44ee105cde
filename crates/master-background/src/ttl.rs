//! Enforces TTL rules: walks the loaded files below each rule and applies its action to the expired ones.

use futures::future::join_all;
use master_fs::FileSystem;
use master_fs::walk::{Page, TreeWalk};
use master_shared::error::Error;
use master_shared::timers::yield_now;
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::{Inode, Op, Read, ResolvedInode, StoreError, SyncPoint, TtlAction, TtlOp, TtlRule};
use std::sync::atomic::Ordering;
use std::time::Duration;
use types::{GfsPath, InodeId, MountId, Principal};

/// Maximum number of files that are expired concurrently.
const CONCURRENCY: usize = 32;
/// A new leader runs its first check within this time, so that frequent restarts do not postpone expiry forever.
const FIRST_CHECK: Duration = Duration::from_secs(300);

/// Checks all rules at the configured interval. Returns only if the check is turned off.
pub async fn run(fs: &FileSystem) {
    let Some(interval) = fs.shared().config.ttl_check_interval else { return };
    fs.shared().sleep(interval.min(FIRST_CHECK)).await;
    loop {
        match check_all(fs).await {
            Ok(()) => _ = fs.shared().metrics.ttl_checks.fetch_add(1, Ordering::Relaxed),
            Err(error) => tracing::warn!(%error, "the TTL check failed and will run again"),
        }
        fs.shared().sleep(interval).await;
    }
}

async fn check_all(fs: &FileSystem) -> Result<(), Error> {
    let mut last = InodeId(0);
    loop {
        let rules = fs.handle.read(|read| meta::ttl_rules(read, last, ENTRIES_PER_STEP)).await?;
        if rules.is_empty() {
            return Ok(());
        }
        let (mut removed, sync_points) = (Vec::new(), fs.handle.read(meta::sync_points).await?);
        for (inode, rule) in rules {
            last = inode;
            match fs.handle.read(|read| meta::by_inode(read, inode)).await? {
                Some(_) if fs.handle.read(|read| meta::is_ttl_suspended(read, inode)).await? => {}
                Some(root) => {
                    Check { fs, rule, mount: root.spot.mount, sync_points: &sync_points }.run(root.spot).await?
                }
                None => removed.push(inode),
            }
            yield_now().await;
        }
        if !removed.is_empty() {
            fs.submit(&Principal::system(), None, Op::Ttl(TtlOp::Forget { inodes: removed })).await?;
        }
    }
}

/// The check of one rule.
struct Check<'a> {
    fs: &'a FileSystem,
    rule: TtlRule,
    mount: MountId,
    sync_points: &'a [SyncPoint],
}

impl Check<'_> {
    async fn run(&self, root: ResolvedInode) -> Result<(), Error> {
        let handle = &self.fs.handle;
        let pins = handle.read(meta::pins).await?;
        if handle.read(|read| pins.covers(read, root.inode.id)).await? {
            return Ok(());
        }
        let mut failure = self.expire(root.path.clone(), (*root.inode).clone()).await.err();
        let mut walk = TreeWalk::background(handle, CONCURRENCY);
        if root.inode.is_directory() {
            walk.enter(root.path.clone(), root.inode.id);
        }
        while let Some(Page { path, entries, .. }) = walk.next_page().await? {
            let mut expiring = Vec::new();
            for (name, inode) in entries {
                let is_relevant = (inode.is_directory() || self.is_due(&inode)) && !pins.inodes.contains(&inode.id);
                if !is_relevant || !handle.read(|read| inherits_rule(read, &inode)).await? {
                    continue;
                }
                match inode.is_directory() {
                    true => walk.enter(path.child(&name), inode.id),
                    false => expiring.push(self.expire(path.child(&name), inode)),
                }
            }
            failure = join_all(expiring).await.into_iter().find_map(Result::err).or(failure);
        }
        if let Some(error) = failure {
            tracing::warn!(rule = ?root.path.as_str(), %error, "some expired files were kept; the next TTL check tries again");
        }
        Ok(())
    }

    fn is_due(&self, inode: &Inode) -> bool {
        self.rule.ttl.is_due(inode, self.fs.shared().clock.unix())
    }

    /// Applies the action if it is due.
    async fn expire(&self, path: GfsPath, inode: Inode) -> Result<(), Error> {
        let (shared, container) = (self.fs.shared(), inode.container);
        // Below a sync point, the next poll would load the metadata again.
        let would_reload = self.rule.ttl.action == TtlAction::DeleteOnlyGoosefs
            && self.sync_points.iter().any(|point| point.covers(self.mount, &path));
        let only_frees = would_reload || !self.rule.ttl.removes(&inode);
        if !self.is_due(&inode) || (only_frees && shared.locations.of(container).is_empty()) {
            return Ok(());
        }
        let owner = crate::jobs::principal(&self.rule.owner);
        let result = match only_frees {
            true => self.fs.free_below(&owner, &path, false, false).await.map(drop),
            false => self.fs.submit(&owner, None, Op::Ttl(TtlOp::Remove { container })).await.map(drop),
        };
        let counter = if result.is_ok() { &shared.metrics.ttl_expired } else { &shared.metrics.ttl_kept };
        counter.fetch_add(1, Ordering::Relaxed);
        result
    }
}

fn inherits_rule(read: &dyn Read, inode: &Inode) -> Result<bool, StoreError> {
    let is_mount_point = inode.directory().is_some_and(|directory| directory.mount.is_some());
    Ok(!is_mount_point && !inode.extension().hidden && meta::own_ttl(read, inode.id)?.is_none())
}
