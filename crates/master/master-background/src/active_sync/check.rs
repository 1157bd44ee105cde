//! Finds, and optionally repairs, the paths at which clients see something other than the under store.

use super::scan::Scan;
use master_fs::freshness::{Comparison, Reconciler};
use master_fs::{FileSystem, Freshness};
use master_shared::error::Error;
use meta::{Caller, Difference, Observation, Read, StoreError};
use types::{GfsPath, Principal, Right};

const CONCURRENCY_MAX: usize = 256;

pub struct Inconsistency {
    pub path: GfsPath,
    pub difference: Difference,
    pub repaired: bool,
}

pub struct ConsistencyCheck {
    reconciler: Reconciler,
    root: GfsPath,
    caller: Caller,
    repair: bool,
    /// The observations of a single file.
    file: Option<Vec<Observation>>,
    scan: Option<Scan>,
    page: Option<Comparison>,
}

impl ConsistencyCheck {
    /// Starts a check of the tree at `path`. The caller needs only read permission, even with `repair`, because a
    /// repair changes no more than a forced listing does.
    pub async fn new(
        fs: &FileSystem,
        principal: &Principal,
        path: GfsPath,
        repair: bool,
    ) -> Result<ConsistencyCheck, Error> {
        // A recheck would hide the very difference that the caller is looking for.
        let status = match fs.status(principal, &path, Freshness::Never).await {
            Err(_) => fs.status(principal, &path, Freshness::Once).await?,
            known => known?,
        };
        let caller = fs.caller(principal);
        caller.check(Right::READ, &status.spot.inode, &path)?;
        let reconciler = Reconciler::new(fs.clone(), status.mount);
        let (file, scan) = match status.spot.inode.is_directory() {
            true => (None, Some(Scan::new(reconciler.clone(), &path).await?)),
            false => (Some(reconciler.observe(std::slice::from_ref(&path)).await?), None),
        };
        Ok(ConsistencyCheck { reconciler, root: path, caller, repair, file, scan, page: None })
    }

    /// Sets the number of concurrent lookups. 0 keeps the default.
    pub fn set_concurrency(&mut self, lookups: usize) {
        if lookups > 0 {
            self.reconciler.concurrency = lookups.min(CONCURRENCY_MAX);
        }
    }

    /// Runs the next step and returns its findings, which may be empty. Returns `None` when the check is complete.
    pub async fn next(&mut self) -> Result<Option<Vec<Inconsistency>>, Error> {
        let Some(listed) = self.next_observations().await? else { return Ok(None) };
        // Looking the paths up again rules out files that clients changed during the listing.
        let suspects: Vec<GfsPath> = self.inconsistencies(&listed).await?.into_iter().map(|it| it.path).collect();
        let confirmed = self.reconciler.observe(&suspects).await?;
        let mut inconsistencies = self.inconsistencies(&confirmed).await?;
        if self.repair {
            let superseded = self.reconciler.apply(&confirmed).await?.superseded;
            let unrepaired = self.reconciler.refresh(superseded).await?.superseded;
            inconsistencies.iter_mut().for_each(|it| it.repaired = !unrepaired.contains(&it.path));
        }
        Ok(Some(inconsistencies))
    }

    async fn next_observations(&mut self) -> Result<Option<Vec<Observation>>, Error> {
        let Some(scan) = &mut self.scan else { return Ok(self.file.take()) };
        if self.page.is_none() {
            self.page = scan.next().await?;
        }
        let Some(page) = &mut self.page else { return Ok(None) };
        if let Some(observations) = page.contradictions().await? {
            return Ok(Some(observations));
        }
        let added = page.added().await?;
        self.page = None;
        Ok(Some(added))
    }

    async fn inconsistencies(&self, observations: &[Observation]) -> Result<Vec<Inconsistency>, Error> {
        let mut inconsistencies = Vec::new();
        for (Observation { path, .. }, difference) in self.reconciler.differences(observations).await? {
            if difference != Difference::NotLoaded
                && self.reconciler.fs.handle.read(|read| self.is_visible(read, &path)).await?
            {
                inconsistencies.push(Inconsistency { path, difference, repaired: false });
            }
        }
        Ok(inconsistencies)
    }

    /// Returns whether the caller could find the path by listing directories, starting at the checked root.
    fn is_visible(&self, read: &dyn Read, path: &GfsPath) -> Result<bool, StoreError> {
        let Ok(resolved) = meta::resolve(read, &self.caller, path)? else { return Ok(false) };
        let mut ancestors =
            resolved.spots.iter().filter(|ancestor| ancestor.path.is_within(&self.root) && ancestor.path != *path);
        Ok(resolved.missing.len() <= 1
            && ancestors.all(|ancestor| self.caller.check(Right::READ, &ancestor.inode, &ancestor.path).is_ok()))
    }
}
