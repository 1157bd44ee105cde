//! A full check of the invariants of a committed state.
//!
//! Runs an [`Audit`], and also checks that no two inodes share an under-store key, that each mount has one directory at
//! its path, that remembered rights are counted, and that the in-memory index matches the records.

use crate::audit::Audit;
use crate::key::ROOT;
use crate::namespace::Namespace;
use crate::read::children;
use crate::record::Node;
use crate::store::{Read, StoreError};
use crate::walk::{ResolvedInode, locate};
use std::collections::BTreeSet;
use types::MountId;

/// The number of records read per scan.
const PAGE_RECORDS: usize = 1_000;

impl Namespace {
    /// Returns a message for each violated invariant. Meant for tests and for audits of small trees. Cost: reads the
    /// whole state, and holds all store keys in memory.
    pub fn check_invariants(&self, read: &dyn Read) -> Result<Vec<String>, StoreError> {
        let mut violations = Vec::new();
        let mut audit = Audit::default();
        while !audit.is_done() {
            violations.extend(audit.step(read, PAGE_RECORDS)?.iter().map(|fault| format!("{}: {fault}", fault.kind())));
        }
        // The traversal from `/` could fail on a missing record, so it runs only after a clean audit.
        if violations.is_empty() && self.cluster().is_some() {
            self.check_keys(read, &mut violations)?;
            crate::rights::check::check_tables(read, &mut violations)?;
        }
        if violations.is_empty() && Namespace::open(read)? != *self {
            violations.push("the in-memory index differs from the records".to_owned());
        }
        Ok(violations)
    }

    /// Traverses the tree from `/`, and checks store keys, mount roots and flat directories.
    fn check_keys(&self, read: &dyn Read, violations: &mut Vec<String>) -> Result<(), StoreError> {
        let mut keys: BTreeSet<(MountId, String)> = BTreeSet::new();
        let mut mounts: BTreeSet<MountId> = BTreeSet::new();
        let mut pending: Vec<ResolvedInode> = locate(read, ROOT)?.map(|root| root.spots).unwrap_or_default();
        while let Some(current) = pending.pop() {
            if !keys.insert((current.mount, crate::index::trim_slash(&current.key).to_owned())) {
                violations.push(format!("{} shares its store key {}", current.path, current.key));
            }
            let Node::Directory(directory) = &current.inode.node else { continue };
            if let Some(mount) = directory.mount {
                let is_known = self.mounts().get(&mount).is_some_and(|mount| mount.path == current.path);
                if !is_known || !mounts.insert(mount) {
                    violations.push(format!("{} is the root of an unknown mount, or a duplicate root", current.path));
                }
            }
            let entries = all_entries(read, &current)?;
            if directory.flat && entries.iter().any(|entry| entry.inode.is_directory()) {
                violations.push(format!("{} has a subdirectory but is marked as never having had one", current.path));
            }
            pending.extend(entries);
        }
        if mounts.len() != self.mounts().len() {
            violations.push("a mount has no directory".to_owned());
        }
        Ok(())
    }
}

/// Returns all entries of a directory.
fn all_entries(read: &dyn Read, directory: &ResolvedInode) -> Result<Vec<ResolvedInode>, StoreError> {
    let mut entries: Vec<ResolvedInode> = Vec::new();
    loop {
        let after = entries.last().and_then(|entry| entry.name.as_ref());
        let page = children(read, directory.inode.id, after, PAGE_RECORDS)?;
        let more = page.len() == PAGE_RECORDS;
        entries.extend(page.into_iter().map(|(name, inode)| directory.child(name, inode)));
        if !more {
            return Ok(entries);
        }
    }
}
