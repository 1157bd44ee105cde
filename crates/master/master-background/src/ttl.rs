//! Enforces TTL rules: walks the loaded files below each rule and applies its action to the expired ones.

use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use master_fs::FileSystem;
use master_fs::walk::{Page, TreeWalk};
use master_shared::error::Error;
use master_shared::timers::yield_now;
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::{Inode, Op, Read, ResolvedInode, StoreError, SyncPoint, TtlAction, TtlOp, TtlRule};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;
use types::{GfsPath, InodeId, MountId, Principal, UnixMs};

/// Maximum number of files of one store that are expired concurrently.
const CONCURRENCY: usize = 32;
/// A new leader runs its first check within this time, so that frequent restarts do not postpone expiry forever.
const FIRST_CHECK: Duration = Duration::from_secs(300);
/// `doctor` warns when deletions are this much later than the clock suggests.
const DELAY_REPORTED_MS: u64 = 3_600_000;

type RootsByMount = BTreeMap<MountId, Vec<InodeId>>;

/// The work in progress, which a later round must not repeat.
#[derive(Default)]
struct Progress {
    rule_scan: tokio::sync::Mutex<()>,
    busy_mounts: Mutex<BTreeSet<MountId>>,
}

/// Checks all rules at the configured interval. Returns only if the check is turned off.
pub async fn run(fs: &FileSystem) {
    let Some(interval) = fs.shared().config.ttl_check_interval else { return };
    fs.shared().sleep(interval.min(FIRST_CHECK)).await;
    let progress = Progress::default();
    let mut rounds = FuturesUnordered::new();
    loop {
        rounds.push(check_all(fs, &progress));
        let finish = async {
            while let Some(result) = rounds.next().await {
                if let Err(error) = result {
                    tracing::warn!(%error, "the TTL check failed and will run again");
                }
            }
        };
        // If a store holds up its check, the next round starts without that store.
        if fs.shared().timeout(interval, finish).await.is_some() {
            fs.shared().sleep(interval).await;
        }
    }
}

/// Checks the mounts concurrently, except those that an earlier round is still checking.
async fn check_all(fs: &FileSystem, progress: &Progress) -> Result<(), Error> {
    let roots = {
        let Ok(_scan) = progress.rule_scan.try_lock() else { return Ok(()) };
        find_roots(fs).await?
    };
    let mut checks = Vec::new();
    let mut is_complete = true;
    for (mount, roots) in roots {
        if !progress.busy_mounts.lock().insert(mount) {
            is_complete = false;
            continue;
        }
        checks.push(async move {
            let result = check_rules(fs, roots).await;
            progress.busy_mounts.lock().remove(&mount);
            result
        });
    }
    for result in join_all(checks).await {
        result?;
    }
    if is_complete {
        fs.shared().metrics.ttl_checks.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

/// Returns the inodes that have a rule, and forgets the rules of removed inodes.
async fn find_roots(fs: &FileSystem) -> Result<RootsByMount, Error> {
    let mut roots = RootsByMount::new();
    let mut last = InodeId(0);
    let mut longest_deletion_ms: Option<u64> = None;
    loop {
        let rules = fs.handle.read(|read| meta::ttl_rules(read, last, ENTRIES_PER_STEP)).await?;
        if rules.is_empty() {
            check_clock(fs, longest_deletion_ms).await?;
            return Ok(roots);
        }
        let mut removed = Vec::new();
        for (inode, rule) in rules {
            last = inode;
            if rule.ttl.action == TtlAction::Delete {
                longest_deletion_ms = longest_deletion_ms.max(Some(rule.ttl.lifetime_ms));
            }
            match fs.handle.read(|read| meta::by_inode(read, inode)).await? {
                Some(root) => roots.entry(root.spot.mount).or_default().push(inode),
                None => removed.push(inode),
            }
            yield_now().await;
        }
        if !removed.is_empty() {
            fs.submit(&Principal::system(), None, Op::Ttl(TtlOp::Forget { inodes: removed })).await?;
        }
    }
}

/// Journals the time if any rule deletes, and publishes whether clock jumps delay the longest such rule.
async fn check_clock(fs: &FileSystem, longest_deletion_ms: Option<u64>) -> Result<(), Error> {
    let mut delay_ms = 0;
    if let Some(lifetime_ms) = longest_deletion_ms {
        fs.journal_time().await?;
        delay_ms = fs.deletion_time(lifetime_ms).await?.0.abs_diff(fs.shared().clock.unix().0);
    }
    fs.shared().fitness.lock().delays_ttls = delay_ms >= DELAY_REPORTED_MS;
    Ok(())
}

async fn check_rules(fs: &FileSystem, roots: Vec<InodeId>) -> Result<(), Error> {
    let sync_points = fs.handle.read(meta::sync_points).await?;
    for inode in roots {
        if let Some(rule) = fs.handle.read(|read| meta::own_ttl(read, inode)).await?
            && (rule.ttl.action == TtlAction::Free || !fs.shared().groups.table().is_disabled(&rule.owner.user))
            && let Some(root) = fs.handle.read(|read| meta::by_inode(read, inode)).await?
            && !fs.handle.read(|read| meta::is_ttl_suspended(read, inode)).await?
        {
            let now = match rule.ttl.action {
                // Loaded files have the store's times, which this clock would misjudge.
                TtlAction::Delete if ufs::clock_problem().is_some() => continue,
                TtlAction::Delete => fs.deletion_time(rule.ttl.lifetime_ms).await?,
                TtlAction::Free | TtlAction::DeleteOnlyGoosefs => fs.shared().clock.unix(),
            };
            Check { fs, rule, now, mount: root.spot.mount, sync_points: &sync_points }.run(root.spot).await?;
        }
        yield_now().await;
    }
    Ok(())
}

/// The check of one rule.
struct Check<'a> {
    fs: &'a FileSystem,
    rule: TtlRule,
    now: UnixMs,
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
        self.rule.ttl.is_due(inode, self.now)
    }

    /// Applies the action if it is due.
    async fn expire(&self, path: GfsPath, inode: Inode) -> Result<(), Error> {
        let (shared, container) = (self.fs.shared(), inode.container);
        // Below a sync point, the next poll would load the metadata again.
        let would_reload = self.rule.ttl.action == TtlAction::DeleteOnlyGoosefs
            && self.sync_points.iter().any(|point| point.covers(self.mount, &path));
        let only_frees = would_reload || !self.fs.handle.read(|read| self.rule.ttl.removes(read, &inode)).await?;
        if !self.is_due(&inode) || (only_frees && !shared.locations.has(container)) {
            return Ok(());
        }
        let owner = crate::jobs::current_principal(self.fs, &self.rule.owner).await;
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
