//! Looks up paths in the under store, and journals the observations that differ from the namespace.

use super::cover::ListPlan;
use super::due::Evidence;
use super::ranges::just_before;
use crate::{FileSystem, Freshness};
use futures::future::try_join_all;
use master_core::TaskError;
use master_shared::error::Error;
use master_shared::timers::yield_now;
use master_shared::yielding::ENTRIES_PER_STEP;
use master_ufs::lag::CONCURRENT_LOOKUPS;
use master_ufs::stores::store_error;
use master_ufs::tasks::lookup::to_found;
use meta::{ActiveSyncOp, Caller, Difference, Mount, Observation, Op, Reject, ReservedKeys, Status, UfsEntry};
use std::collections::BTreeSet;
use std::sync::Arc;
use types::{GfsPath, LogIndex, Principal, Reason};
use ufs::{Key, ObjectInfo, UnderStore};

/// Observations in one log entry. With the longest paths, the entry has about 2 MiB.
pub(super) const OBSERVATIONS_PER_ENTRY: usize = 500;
/// Maximum lookups of a path that clients keep changing while it is looked up.
const LOOKUP_ROUNDS: usize = 3;

/// Reconciles one mount with its store. Never removes the directory of a sync point.
#[derive(Clone)]
pub struct Reconciler {
    pub fs: FileSystem,
    pub concurrency: usize,
    pub mount: Arc<Mount>,
    pub(super) evidence: Evidence,
}

/// The knowledge with which a lookup begins.
#[derive(Clone, Copy)]
pub(super) enum Prior<'a> {
    None,
    /// The name is probably missing. See [`UnderStore::stat_unlisted`].
    Unlisted,
    /// The store has described this file or directory, in response to a request that was sent after `seen` was applied.
    Found {
        info: &'a ObjectInfo,
        seen: LogIndex,
    },
}

#[derive(Default)]
pub struct ReconcileOutcome {
    pub applied: Vec<Observation>,
    /// Paths that still differ, because the namespace changed after the store was queried.
    pub superseded: Vec<GfsPath>,
}

impl Reconciler {
    pub fn new(fs: FileSystem, mount: Arc<Mount>) -> Reconciler {
        Reconciler { fs, concurrency: CONCURRENT_LOOKUPS, mount, evidence: Evidence::Background }
    }

    pub(super) fn with_evidence(self, evidence: Evidence) -> Reconciler {
        Reconciler { evidence, ..self }
    }

    pub fn store(&self) -> Result<Arc<dyn UnderStore>, TaskError> {
        self.fs.stores.get(self.mount.id)
    }

    /// Returns the store key of a path, or `None` if the store cannot hold the path.
    pub fn key(&self, path: &GfsPath) -> Option<Key> {
        Key::parse(path.below(&self.mount.path)?).ok()
    }

    pub async fn status(&self, path: &GfsPath) -> Result<Option<Status>, Error> {
        Ok(self.fs.handle.read(|read| meta::status(read, &Caller::system(), path)).await?.ok())
    }

    /// Returns the directory at `path`, if there is one in this mount.
    pub async fn directory(&self, path: &GfsPath) -> Result<Option<Status>, Error> {
        let is_in_mount = |Status { spot: resolved, .. }: &Status| {
            resolved.mount == self.mount.id
                && resolved.inode.is_directory()
                && !meta::SystemDirectory::contains(&resolved.path)
        };
        Ok(self.status(path).await?.filter(is_in_mount))
    }

    /// Returns whether `path` or a directory above it in this mount was created or moved after `index`.
    pub async fn has_changed_since(&self, path: &GfsPath, index: LogIndex) -> Result<bool, Error> {
        let resolved = self.fs.handle.read(|read| meta::resolve(read, &Caller::system(), path)).await?;
        let is_newer = |ancestor: &meta::ResolvedInode| {
            ancestor.path.depth() > self.mount.path.depth() && ancestor.inode.changed > index
        };
        Ok(resolved.is_ok_and(|resolved| resolved.spots.iter().any(is_newer)))
    }

    pub async fn differences(&self, observations: &[Observation]) -> Result<Vec<(Observation, Difference)>, Error> {
        let mut differences = Vec::new();
        for chunk in observations.chunks(ENTRIES_PER_STEP) {
            let compare = |read: &dyn meta::Read| {
                let reserved = ReservedKeys::among(&self.fs.shared().intents(read)?, self.mount.id);
                meta::differences_outside(read, self.mount.id, chunk, &reserved)
            };
            differences.extend(self.fs.handle.read(compare).await?);
            yield_now().await;
        }
        Ok(differences)
    }

    /// Journals the observations that differ. Directories must precede their entries.
    pub async fn apply(&self, observations: &[Observation]) -> Result<ReconcileOutcome, Error> {
        let differences = self.differences(observations).await?;
        if differences.is_empty() {
            return Ok(ReconcileOutcome::default());
        }
        self.make_due(&differences).await?;
        let mut applied: Vec<Observation> = differences.into_iter().map(|(it, _)| it).collect();
        // Apply removals last. A removal would invalidate the insertions into its directory that follow it.
        applied.sort_by_key(|observation| observation.found.is_none());
        for batch in applied.chunks(OBSERVATIONS_PER_ENTRY) {
            let op = ActiveSyncOp::Apply { mount: self.mount.id, observations: batch.to_vec() };
            self.fs.submit(&Principal::system(), None, Op::ActiveSync(op)).await?;
        }
        let superseded: BTreeSet<GfsPath> =
            self.differences(observations).await?.into_iter().map(|(it, _)| it.path).collect();
        applied.retain(|observation| !superseded.contains(&observation.path));
        Ok(ReconcileOutcome { applied, superseded: superseded.into_iter().collect() })
    }

    /// Brings paths up to date with one lookup each, and repeats the lookups that concurrent changes invalidate.
    pub async fn refresh(&self, paths: Vec<GfsPath>) -> Result<ReconcileOutcome, Error> {
        self.refresh_with(paths, Prior::None).await
    }

    /// Like [`Reconciler::refresh`], for one path.
    pub(super) async fn refresh_one(&self, path: &GfsPath, prior: Prior<'_>) -> Result<ReconcileOutcome, Error> {
        self.refresh_with(vec![path.clone()], prior).await
    }

    async fn refresh_with(&self, mut paths: Vec<GfsPath>, prior: Prior<'_>) -> Result<ReconcileOutcome, Error> {
        let mut applied = Vec::new();
        for round in 1..=LOOKUP_ROUNDS {
            if paths.is_empty() {
                break;
            }
            let observations = self.observe_with(&paths, if round == 1 { prior } else { Prior::None }).await?;
            let outcome = self.apply(&observations).await?;
            applied.extend(outcome.applied);
            paths = outcome.superseded;
            if round == LOOKUP_ROUNDS - 1 {
                Box::pin(self.list_missing(&observations)).await?;
            }
        }
        Ok(ReconcileOutcome { applied, superseded: paths })
    }

    /// Lists the pages of names that could not be added. Any delete in a directory invalidates all lookups of new
    /// names in it, so constant deletes would starve them. A listing is not affected, because it omits only the deleted
    /// names.
    async fn list_missing(&self, observations: &[Observation]) -> Result<(), Error> {
        let mut added = self.differences(observations).await?;
        added.retain(|(_, difference)| matches!(difference, Difference::Added | Difference::NotLoaded));
        let plan = ListPlan::plain(self.fs.bound(&self.mount, self.fs.demand(Freshness::Always)));
        for (Observation { path, .. }, _) in added {
            if let Some(parent) = path.parent()
                && let Some(parent) = self.directory(&parent).await?
            {
                // If the listing fails, the path remains for the last round and the next poll.
                self.fs.cover(&parent, &just_before(path.file_name()), plan).await.ok();
            }
        }
        Ok(())
    }

    /// Looks up each path in the store. The result is sorted, and includes the missing ancestors of new objects.
    pub async fn observe(&self, paths: &[GfsPath]) -> Result<Vec<Observation>, Error> {
        self.observe_with(paths, Prior::None).await
    }

    async fn observe_with(&self, paths: &[GfsPath], prior: Prior<'_>) -> Result<Vec<Observation>, Error> {
        let mut observations = Vec::new();
        for group in paths.chunks(self.concurrency) {
            let lookups: Vec<_> = group.iter().map(|path| self.observe_one(path, prior)).collect();
            observations.extend(try_join_all(lookups).await?.into_iter().flatten());
        }
        observations.sort_by(|a, b| a.path.cmp(&b.path));
        observations.dedup_by(|a, b| a.path == b.path);
        Ok(observations)
    }

    /// Looks up those observations of a listing that would change the namespace.
    pub async fn confirm(&self, listed: &[Observation]) -> Result<Vec<Observation>, Error> {
        let (differing, mut observations) = (self.differences(listed).await?, Vec::new());
        for group in differing.chunks(self.concurrency) {
            let lookups: Vec<_> = group.iter().map(|(listed, _)| self.confirm_one(listed)).collect();
            observations.extend(try_join_all(lookups).await?.into_iter().flatten());
        }
        Ok(observations)
    }

    /// Looks up those directories that would be removed if the store lacked them, or had the given file in their place.
    pub async fn observe_if_empty(
        &self,
        directories: Vec<(GfsPath, Option<UfsEntry>)>,
    ) -> Result<Vec<Observation>, Error> {
        let seen = self.fs.shared().applied();
        let absent: Vec<_> = directories.into_iter().map(|(path, found)| Observation { path, found, seen }).collect();
        let empty: Vec<GfsPath> = self.differences(&absent).await?.into_iter().map(|(it, _)| it.path).collect();
        self.observe(&empty).await
    }

    /// An object that the credential may not look up must not fail the listing of its neighbours. It is taken as
    /// listed, but its absence stays unproven.
    async fn confirm_one(&self, listed: &Observation) -> Result<Vec<Observation>, Error> {
        match self.look_up_listed(listed).await {
            Err(error) if error.reason() == Reason::StoreDenied => {
                Ok(listed.found.is_some().then(|| listed.clone()).into_iter().collect())
            }
            observed => observed,
        }
    }

    async fn look_up_listed(&self, listed: &Observation) -> Result<Vec<Observation>, Error> {
        let (path, seen) = (&listed.path, self.fs.shared().applied());
        // One request confirms that a file is absent.
        if let (None, Some(key)) = (&listed.found, self.key(path))
            && self.store()?.stat_version(key.as_str()).await.map_err(store_error)?.is_none()
        {
            return Ok(vec![Observation { path: path.clone(), found: None, seen }]);
        }
        self.observe_one(path, Prior::None).await
    }

    async fn is_sync_point(&self, path: &GfsPath) -> Result<bool, Error> {
        Ok(self.fs.handle.read(meta::sync_points).await?.iter().any(|point| point.path == *path))
    }

    async fn observe_one(&self, path: &GfsPath, prior: Prior<'_>) -> Result<Vec<Observation>, Error> {
        let seen = if let Prior::Found { seen, .. } = prior { seen } else { self.fs.shared().applied() };
        let (path, levels, may_be_removed) =
            match self.fs.handle.read(|read| meta::resolve(read, &Caller::system(), path)).await? {
                Ok(resolved) => {
                    let inode = &resolved.last().inode;
                    let is_kept = inode.is_directory() && self.is_sync_point(path).await?;
                    (path.clone(), resolved.missing.len().max(1), inode.is_in_store() && !is_kept)
                }
                // The store decides whether the file still hides the keys below its name.
                Err(Reject::ParentIsFile(file)) => (file, 1, true),
                Err(reject) => return Err(reject.into()),
            };
        let Some(key) = self.key(&path).filter(|key| !key.is_root()) else { return Ok(Vec::new()) };
        let found = match prior {
            Prior::Found { info, .. } if info.key.to_file() == key => Some(info.clone()),
            Prior::Unlisted => self.fs.stores.stat_unlisted(self.mount.id, &key).await?,
            Prior::Found { .. } | Prior::None => self.fs.stores.stat(self.mount.id, &key).await?,
        };
        let chain = match found {
            Some(found) if levels > 1 => self.fs.stores.chain_to(self.mount.id, &found).await?,
            found => found.iter().filter_map(to_found).collect(),
        };
        if chain.is_empty() && may_be_removed {
            return Ok(vec![Observation { path, found: None, seen }]);
        }
        let upwards = std::iter::successors(Some(path), GfsPath::parent).zip(chain.into_iter().rev());
        Ok(upwards.take(levels).map(|(path, chain)| Observation { path, found: Some(chain), seen }).collect())
    }
}
