//! Loads a path from the under store before a mutation, and keeps it from expiring until the mutation is applied.

use super::{FileSystem, Freshness, MAX_LOOKUP_ATTEMPTS, check_changeable, store_keys};
use crate::freshness::{Absence, Demand, Search};
use master_shared::error::Error;
use master_shared::expiry_guards::ExpiryGuard;
use meta::{BeginGeneration, Caller, Condition, CreateDirectory, CreateFile, Reject, Resolved, RightsOp};
use std::borrow::Cow;
use types::{GfsPath, MAX_DEPTH, OperationId, Principal, WriteType};

/// The checks that a mutation needs for its path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct MutationKind {
    /// The mutation creates, renames or removes the name. The store is not queried for a caller that may not change the
    /// parent.
    changes_entry: bool,
    /// The outcome depends on whether the name exists, so a known name is checked in the store too.
    needs_existence: bool,
    absence: Absence,
    /// The mutation uploads unconditionally. The store is queried even if it lacked the parent directory.
    overwrites: bool,
    /// The mutation may take the name of a failed write.
    reclaims: bool,
    /// The name gets its remembered rights back, as missing parents do.
    restores_name: bool,
}

impl MutationKind {
    /// Changing the attributes of an inode.
    pub const FIND: MutationKind = MutationKind {
        changes_entry: false,
        needs_existence: false,
        absence: Absence::Verified,
        overwrites: false,
        reclaims: false,
        restores_name: false,
    };
    /// Removing or replacing a name. The operation itself finds the current versions in the store.
    pub const REMOVE: MutationKind = MutationKind { changes_entry: true, ..MutationKind::FIND };
    /// Creating a name that must not exist.
    pub const CREATE: MutationKind = MutationKind { needs_existence: true, reclaims: true, ..MutationKind::REMOVE };

    pub fn of_directory(op: &CreateDirectory) -> MutationKind {
        MutationKind { changes_entry: !op.allow_exists, absence: Absence::Presumed, ..MutationKind::CREATE }
    }

    pub(super) fn of_marker(op: &CreateDirectory) -> MutationKind {
        MutationKind { restores_name: true, ..MutationKind::of_directory(op) }
    }

    pub fn of_file(op: &CreateFile) -> MutationKind {
        MutationKind { overwrites: op.write_type.is_some_and(WriteType::is_through), ..MutationKind::CREATE }
    }

    /// Returns the checks for a draft, whose upload either replaces any object or is conditional in the store.
    pub fn of_draft(op: &BeginGeneration) -> MutationKind {
        // A cache-only generation must know the object that it replaces, because it then has to write through.
        let may_stay_cached = op.condition == Condition::Any && op.file.write_type.is_some_and(|it| !it.is_through());
        let absence = if may_stay_cached { Absence::Verified } else { Absence::Presumed };
        MutationKind {
            needs_existence: op.condition == Condition::Absent,
            absence,
            reclaims: true,
            ..MutationKind::FIND
        }
    }
}

impl FileSystem {
    /// Loads a path and its ancestors, so that a mutation sees the state of the store. The loaded metadata does not
    /// expire until the returned guard is dropped, which must be after the mutation. The store is not queried for an
    /// operation that has already taken effect.
    pub async fn prepare(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        path: &GfsPath,
    ) -> Result<ExpiryGuard, Error> {
        self.prepare_for(MutationKind::FIND, principal, operation, path).await
    }

    pub async fn prepare_for(
        &self,
        kind: MutationKind,
        principal: &Principal,
        operation: Option<OperationId>,
        path: &GfsPath,
    ) -> Result<ExpiryGuard, Error> {
        self.handle.admit_change()?;
        let caller = self.caller(principal);
        let demand = self.demand(Freshness::Once);
        for _ in 0..MAX_LOOKUP_ATTEMPTS {
            let expiry_count = self.shared().expiry_guards.expiry_count();
            let mut resolved = self.handle.read(|read| meta::resolve(read, &caller, path)).await?;
            let blocker = match &resolved {
                Ok(current) if kind.needs_existence && current.missing.is_empty() => Some(path),
                Err(Reject::ParentIsFile(file)) => Some(file),
                Ok(_) | Err(_) => None,
            };
            if let Some(blocker) = blocker
                && Box::pin(self.recheck_blocker(operation, blocker, demand)).await?
            {
                resolved = self.handle.read(|read| meta::resolve(read, &caller, path)).await?;
            }
            let Ok(resolved) = resolved else { return Ok(ExpiryGuard::none()) };
            self.check_unprotected(&caller, &resolved.mount, path)?;
            if kind == MutationKind::REMOVE {
                self.check_holds_no_journal(&caller, &resolved.mount, path)?;
            }
            let is_known = resolved.missing.is_empty();
            if kind.reclaims
                && is_known
                && resolved.last().inode.file().is_some_and(|file| !file.complete)
                && Box::pin(self.reclaim_name(principal, operation, &resolved.last().inode)).await?
            {
                continue;
            }
            // If the parent is fully loaded, the state machine can distinguish a missing name from a missing
            // permission.
            let parent = resolved.last();
            if kind.changes_entry
                && resolved.missing.len() == 1
                && let Err(denied) = check_changeable(&caller, parent)
            {
                let is_listed = parent.inode.directory().is_some_and(|parent| parent.loaded || !parent.persisted);
                return if is_listed { Ok(ExpiryGuard::none()) } else { Err(denied) };
            }
            if !is_known {
                self.load_missing(kind, &caller, operation, path, &resolved, demand).await?;
            }
            let guard = match self.shared().expiry_guards.is_enabled() {
                true => self.guard_path(&caller, path, is_known).await?,
                false => Some(ExpiryGuard::none()),
            };
            let has_expired = !is_known && self.shared().expiry_guards.expiry_count() != expiry_count;
            if let Some(guard) = guard.filter(|_| !has_expired) {
                return Ok(guard);
            }
        }
        Err(Error::Moved)
    }

    /// Guards the known part of a path against expiry. Returns `None` if part of it has expired, after waiting for an
    /// expiry that is in flight.
    ///
    /// `is_known` is whether the whole path was known before.
    async fn guard_path(&self, caller: &Caller, path: &GfsPath, is_known: bool) -> Result<Option<ExpiryGuard>, Error> {
        let shared = self.shared();
        let expiry_finished = shared.expiry_guards.expiry_finished();
        let resolve = || self.handle.read(|read| meta::resolve(read, caller, path));
        let Ok(resolved) = resolve().await? else { return Ok(Some(ExpiryGuard::none())) };
        let last = &resolved.last().inode;
        let Some(guard) = ExpiryGuard::try_acquire(shared, last.container) else {
            expiry_finished.await;
            return Ok(None);
        };
        // The inode cannot expire from here on, but it may have expired just before the guard was acquired.
        let Ok(again) = resolve().await? else { return Ok(Some(guard)) };
        let is_same = again.last().inode.id == last.id && (again.missing.is_empty() || !is_known);
        Ok(is_same.then_some(guard))
    }

    /// Checks that the store still has a known name that would make the mutation fail. Returns whether the name may be
    /// gone.
    async fn recheck_blocker(
        &self,
        operation: Option<OperationId>,
        path: &GfsPath,
        demand: Demand,
    ) -> Result<bool, Error> {
        let status = self.handle.read(|read| meta::status(read, &Caller::system(), path)).await?;
        let is_stored =
            status.is_ok_and(|status| status.spot.inode.is_in_store() && status.spot.path != status.mount.path);
        if !is_stored || !self.loads_ranges() || self.has_run(operation).await? {
            return Ok(false);
        }
        match self.recheck_path(path, Demand { fresh: Freshness::Always, ..demand }).await {
            // Acting on the known name changes nothing in the store.
            Err(Error::UnderStore { .. }) => Ok(false),
            rechecked => rechecked,
        }
    }

    /// Looks up the missing part of a path, and its missing ancestors, in the store.
    async fn load_missing(
        &self,
        kind: MutationKind,
        caller: &Caller,
        operation: Option<OperationId>,
        path: &GfsPath,
        resolved: &Resolved,
        demand: Demand,
    ) -> Result<(), Error> {
        let last = resolved.last();
        let policy = resolved.mount.effective_write_policy();
        let writes_through = policy.is_some_and(WriteType::is_through);
        let is_only_cached = !last.inode.is_in_store() && last.path != resolved.mount.path;
        let needs_no_lookup = is_only_cached && !writes_through && !kind.overwrites;
        // Unless the policy keeps files in the cache, the name reaches the store sooner or later.
        if !needs_no_lookup || !store_keys::stays_in_cache(resolved) {
            store_keys::check(path, resolved)?;
        }
        let pending = self.handle.read(|read| meta::pending_lookup(read, resolved)).await?;
        if (needs_no_lookup && pending.is_none()) || resolved.is_hidden() || self.has_run(operation).await? {
            return Ok(());
        }
        // Under a policy that uploads later, wrongly presuming that the name is absent would park the upload.
        let mut absence = if writes_through || kind.needs_existence { kind.absence } else { Absence::Verified };
        // Creating a name ends its remembered rights, which would leave an existing object unprotected.
        if absence != Absence::Verified && self.handle.read(|read| meta::is_remembered(read, resolved)).await? {
            let parents = if kind.restores_name { &resolved.missing[..] } else { resolved.missing_parents() };
            let restores_rights = pending.is_none()
                && self.has_prefix_rights()
                && self.handle.read(|read| resolved.restores_rights(read, caller, parents)).await?;
            if !restores_rights {
                absence = Absence::Verified;
            }
        }
        let mut known = Cow::Borrowed(resolved);
        // Only a listing shows that an ancestor is missing. Where it may lag, the name itself may exist nevertheless.
        let needs_own_lookup = kind.needs_existence
            && self.stores.get(resolved.mount.id).is_ok_and(|store| store.capabilities().lagging_listings);
        if absence == Absence::Presumed && pending.is_none() && resolved.missing.len() > 1 && !needs_own_lookup {
            if self.lacks_ancestor(resolved, demand).await? {
                return Ok(());
            }
            // The ancestor is loaded now, and a load that starts above it would add nothing.
            let Ok(current) = self.handle.read(|read| meta::resolve(read, caller, path)).await? else { return Ok(()) };
            known = Cow::Owned(current);
        }
        let load_name = self.find_missing(path, &known, demand, absence);
        futures::try_join!(load_name, self.load_ancestors(path, demand, absence))?;
        // Loading the name would have removed its record.
        if let Some(lookup) = pending
            && self.handle.read(|read| meta::pending_lookup(read, resolved)).await?.is_some()
        {
            self.handle.submit(&Principal::system(), None, RightsOp::ConfirmAbsent(lookup).into()).await?;
        }
        Ok(())
    }

    /// Returns whether the store has neither a file named like the topmost unknown ancestor nor a key below it.
    async fn lacks_ancestor(&self, resolved: &Resolved, demand: Demand) -> Result<bool, Error> {
        let mut topmost = resolved.clone();
        topmost.missing.truncate(1);
        let path = topmost.last().path.child(&topmost.missing[0]);
        // A listing of the neighbours saves no request unless it also answers for the names that it lacks.
        let demand = Demand { may_list_neighbours: self.bound(&resolved.mount, demand).trusts_absence, ..demand };
        self.find_missing_by(Search::NewDirectory, &path, &topmost, demand, Absence::Presumed).await?;
        let found = self.handle.read(|read| meta::status(read, &Caller::system(), &path)).await?;
        Ok(matches!(found, Err(Reject::NotFound(_))))
    }

    /// Loads the missing ancestors of `path` from the top down, until one is missing in the store too. A name that the
    /// store lacks may belong in a directory that the store has.
    async fn load_ancestors(&self, path: &GfsPath, demand: Demand, absence: Absence) -> Result<(), Error> {
        let mut previous = None;
        for _ in 0..MAX_DEPTH {
            let resolved = self.handle.read(|read| meta::resolve(read, &Caller::system(), path)).await?;
            let Some(mut resolved) = resolved.ok().filter(|resolved| resolved.missing.len() > 1) else { break };
            resolved.missing.truncate(1);
            let ancestor = resolved.last().path.child(&resolved.missing[0]);
            if previous.as_ref() == Some(&ancestor) {
                break;
            }
            self.find_missing(&ancestor, &resolved, demand, absence).await?;
            previous = Some(ancestor);
        }
        Ok(())
    }
}
