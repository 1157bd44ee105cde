//! Makes the kernel's permission checks agree with the cluster's.
//!
//! The kernel knows only the groups of a process, while the cluster adds its own. If that changes a caller's
//! permissions, the caller's ACL gets an entry with the right ones, and the kernel may not cache the node's ACL. Owners
//! and root never see such an entry, and a marker beside it keeps `sed -i` and `cp -a` from storing it in a copy.

use super::Vfs;
use super::attributes::OPEN_FILE_WAIT;
use crate::error::{Result, errno};
use crate::process::Caller;
use crate::users::NOBODY;
use client::files::Entry;
use fuser::INodeNo;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use types::{AclEntry, AclScope, AclTag, ErrorKind, Mode, RecentMap, Right};

const SETGID: u16 = 0o2000;
const CACHED_MAX: usize = 4096;
/// A caller's groups are cached for the attribute timeout, within these bounds.
const CACHED_FOR_MIN: Duration = Duration::from_secs(1);
const CACHED_FOR_MAX: Duration = Duration::from_secs(5);

/// The groups that the cluster gives recent callers.
pub(super) struct Memberships {
    by_caller: Mutex<RecentMap<ProcessIds, Arc<Membership>>>,
    /// The groups that some caller has in the cluster, but not in the kernel.
    cluster_only: Mutex<RecentMap<String, ()>>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct ProcessIds {
    uid: u32,
    gids: Vec<u32>,
}

struct Membership {
    /// `None` for a superuser, or if the master is too old to report them.
    groups: Option<Vec<String>>,
    fetched: Instant,
}

impl Default for Memberships {
    fn default() -> Memberships {
        Memberships {
            by_caller: Mutex::new(RecentMap::new(CACHED_MAX)),
            cluster_only: Mutex::new(RecentMap::new(CACHED_MAX)),
        }
    }
}

impl Vfs {
    /// Returns whether the kernel's permission check is enough. It may take `nobody` for an owner that this host lacks,
    /// and grants root everything, which a credential need not.
    pub(super) fn kernel_checks_access(&self, caller: Caller, entry: &Entry) -> bool {
        let status = &entry.status;
        let passes_for_owner = || caller.uid == NOBODY && self.users.uid(&status.owner) == NOBODY;
        let passes_for_member = || self.users.gid(&status.group) == NOBODY && self.gids(caller).contains(&NOBODY);
        self.config.options.default_permissions
            && !self.kernel_may_overgrant(entry)
            && (caller.uid != 0 || self.users.own.read().role.is_none())
            && (self.is_own_user(caller.uid) || !(passes_for_owner() || passes_for_member()))
    }

    /// Stands in for a check that the kernel has skipped, where the master sees only the mount's own user.
    pub(super) fn kernel_may_deny(&self, caller: Caller, entry: &Entry, right: Right) -> bool {
        let options = &self.config.options;
        if !options.default_permissions || !self.is_own_user(caller.uid) || caller.uid == 0 {
            return false;
        }
        let mode = options.shown_mode(&entry.status);
        let gid = options.gid.unwrap_or_else(|| self.shown_gid(entry));
        let bits = if caller.uid == options.uid.unwrap_or_else(|| self.users.shown_uid(&entry.status.owner)) {
            mode.owner()
        } else if entry.acl.has(AclScope::Access) {
            0
        } else if caller.gid == gid || self.processes.status(caller).groups.contains(&gid) {
            mode.group()
        } else {
            mode.other()
        };
        !Right::truncate(bits).contains(right)
    }

    /// Returns whether the kernel checks only the mode, although an ACL or a group may deny more. It reads no ACL if
    /// the mode's group bits are empty, or if an earlier release has mounted.
    pub(super) fn kernel_may_overgrant(&self, entry: &Entry) -> bool {
        let status = &entry.status;
        let ignores_acl = !self.kernel.has_acls() || status.mode.group() == 0;
        let mask_may_overgrant = entry.acl.has(AclScope::Access) && status.mode.group() != 0;
        ignores_acl && (mask_may_overgrant || restricts_a_group(entry))
    }

    /// Returns the mode to request for a `chmod`. The kernel removes the setgid bit if the process lacks the group.
    /// A directory gets it back, and the master clears it unless the caller is a member in the cluster.
    pub(super) fn keep_setgid(&self, caller: Caller, entry: &Entry, mode: Mode) -> Mode {
        let options = &self.config.options;
        let is_setgid_directory = entry.status.folder && entry.status.mode.bits() & SETGID != 0;
        if !is_setgid_directory || !options.default_permissions || options.has_one_user() || caller.uid == 0 {
            return mode;
        }
        let gid = self.shown_gid(entry);
        let is_member = caller.gid == gid || self.processes.status(caller).groups.contains(&gid);
        if is_member { mode } else { Mode::new(mode.bits() | SETGID) }
    }

    /// Returns whether the mount's own user may read an entry, whichever groups that user is in.
    pub(super) fn is_certainly_readable(&self, entry: &Entry) -> bool {
        let is_readable = |bits: u8| Right::truncate(bits).contains(Right::READ);
        match user_bits(entry, &self.users.own.read().user) {
            Some(bits) => is_readable(bits),
            None => is_readable(entry.status.mode.other()) && group_grants(entry).all(|grant| is_readable(grant.bits)),
        }
    }

    /// Returns an access ACL for this caller alone, if the kernel would derive wrong permissions from the stored one.
    pub(super) async fn acl_for_caller(
        &self,
        caller: Caller,
        id: INodeNo,
        entry: &Entry,
    ) -> Result<Option<Vec<AclEntry>>> {
        if !self.depends_on_groups(entry) {
            return Ok(None);
        }
        let correction = match Box::pin(self.correction(caller, id, entry)).await {
            // Further groups could only add permissions.
            Err(_) if !restricts_a_group(entry) => None,
            found => found?,
        };
        let is_cluster_only = |grant: GroupGrant<'_>| self.memberships.cluster_only.lock().get(grant.name).is_some();
        if correction.is_some() || restricts_a_group(entry) || group_grants(entry).any(is_cluster_only) {
            // The kernel uses an ACL that was invalidated during its request, but does not cache it.
            self.kernel.invalidate_attributes(id);
        }
        let Some(correction) = correction else { return Ok(None) };
        let status = &entry.status;
        let mut entries = entry.acl.entries(AclScope::Access, status.mode);
        if !entry.acl.has(AclScope::Access) {
            entries.push(AclEntry::new(AclScope::Access, AclTag::Mask, Right::truncate(status.mode.group())));
        }
        entries.push(correction);
        entries.extend(self.users.marker(caller.uid));
        Ok(Some(entries))
    }

    /// Prepares the kernel's second check of a caller whom a cached ACL has denied, which follows a `getattr`. Another
    /// caller could otherwise put that ACL back in between.
    pub(super) async fn learn_groups(&self, caller: Caller, id: INodeNo, entry: &Entry) {
        if self.depends_on_groups(entry) && self.is_master_responding() {
            drop(tokio::time::timeout(OPEN_FILE_WAIT, Box::pin(self.correction(caller, id, entry))).await);
        }
    }

    /// Returns whether the kernel's decision for an entry may depend on groups that only the cluster knows.
    fn depends_on_groups(&self, entry: &Entry) -> bool {
        let options = &self.config.options;
        let mode = entry.status.mode;
        let checks_acl = options.default_permissions && self.kernel.has_acls() && mode.group() != 0;
        checks_acl && !options.has_one_user() && group_grants(entry).any(|grant| grant.bits != mode.other())
    }

    /// Returns an entry with the caller's permissions in the cluster, unless the groups of its process give the same.
    async fn correction(&self, caller: Caller, id: INodeNo, entry: &Entry) -> Result<Option<AclEntry>> {
        let user = self.users.user_name(caller.uid);
        if caller.uid == 0 || user_bits(entry, &user).is_some() {
            return Ok(None);
        }
        let gids = [&[caller.gid][..], &self.processes.status(caller).groups[..]].concat();
        let membership = self.membership(caller, ProcessIds { uid: caller.uid, gids: gids.clone() }, entry).await?;
        let Some(groups) = &membership.groups else { return Ok(None) };
        let is_in_cluster = |name: &str| groups.iter().any(|group| group == name);
        let is_in_kernel = |name: &str| gids.contains(&self.users.acl_gid(name));
        let bits = member_bits(entry, is_in_cluster);
        // An open for reading and writing needs both permissions from one group.
        let full_grants = || group_grants(entry).filter(|grant| grant.bits == bits);
        let lacks_full_grant =
            full_grants().any(|it| is_in_cluster(it.name)) && !full_grants().any(|it| is_in_kernel(it.name));
        if bits == member_bits(entry, is_in_kernel) && !lacks_full_grant {
            return Ok(None);
        }
        for grant in group_grants(entry).filter(|grant| is_in_cluster(grant.name) && !is_in_kernel(grant.name)) {
            let mut cluster_only = self.memberships.cluster_only.lock();
            if cluster_only.get(grant.name).is_none() {
                cluster_only.insert(grant.name.to_owned(), ());
                self.kernel.invalidate_attributes(id);
            }
        }
        Ok(Some(AclEntry::new(AclScope::Access, AclTag::User(user), Right::truncate(bits))))
    }

    /// Returns the caller's groups in the cluster. While no master responds, these are the last known ones.
    async fn membership(&self, caller: Caller, ids: ProcessIds, entry: &Entry) -> Result<Arc<Membership>> {
        let known = self.memberships.by_caller.lock().get(&ids);
        let cached_for = self.config.options.attr_timeout(entry).clamp(CACHED_FOR_MIN, CACHED_FOR_MAX);
        if let Some(known) = known.filter(|known| known.fetched.elapsed() < cached_for || !self.is_master_responding())
        {
            return Ok(known);
        }
        let groups = match self.client(caller).identity().await {
            Ok(identity) => (!identity.is_superuser).then_some(identity.groups),
            Err(error) if error.kind() == ErrorKind::Unimplemented => None,
            Err(error) => return Err(errno(error)),
        };
        let membership = Arc::new(Membership { groups, fetched: Instant::now() });
        self.memberships.by_caller.lock().insert(ids, membership.clone());
        Ok(membership)
    }
}

/// The permission bits of a group, after the mask.
struct GroupGrant<'a> {
    name: &'a str,
    bits: u8,
}

fn group_grants(entry: &Entry) -> impl Iterator<Item = GroupGrant<'_>> {
    let status = &entry.status;
    let owning = GroupGrant { name: &status.group, bits: entry.acl.plain_mode(status.mode).group() };
    let named = entry.acl.extended_in(AclScope::Access).iter().filter_map(move |listed| {
        let AclTag::Group(name) = &listed.tag else { return None };
        Some(GroupGrant { name, bits: listed.right.bits() & status.mode.group() })
    });
    std::iter::once(owning).chain(named)
}

/// Returns whether some group lacks a permission that other users have.
fn restricts_a_group(entry: &Entry) -> bool {
    group_grants(entry).any(|grant| entry.status.mode.other() & !grant.bits != 0)
}

/// Returns the permission bits of the owner or of a user whom the ACL names. Their groups do not count.
fn user_bits(entry: &Entry, user: &str) -> Option<u8> {
    let status = &entry.status;
    if status.owner == user {
        return Some(status.mode.owner());
    }
    let mut entries = entry.acl.extended_in(AclScope::Access).iter();
    let named = entries.find(|listed| matches!(&listed.tag, AclTag::User(name) if name == user))?;
    Some(named.right.bits() & status.mode.group())
}

/// Returns the permission bits of any other user.
fn member_bits(entry: &Entry, is_member: impl Fn(&str) -> bool) -> u8 {
    let granted = group_grants(entry).filter(|grant| is_member(grant.name)).map(|grant| grant.bits);
    granted.reduce(|all, bits| all | bits).unwrap_or(entry.status.mode.other())
}
