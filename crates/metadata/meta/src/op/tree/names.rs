//! Compares a manifest with the namespace, and applies a tree operation's results to the inodes.

use super::{TreeRun, plain_refusal};
use crate::entry::UfsEntry;
use crate::index::trim_slash;
use crate::op::sync::begin_generation;
use crate::record::Node;
use crate::reject::Reject;
use crate::step::Removal;
use crate::store_time::{StoreTime, from_nanoseconds};
use crate::tree::{DeleteScope, FailureCause, ObjectRole, RecordedObject, RecordedVersion, TreeFailure, TreeKind};
use crate::walk::{OpError, Resolved, ResolvedInode, child};
use types::{Name, PersistenceState};

/// The result of resolving a manifest key in the namespace.
enum Lookup {
    Found {
        parent: ResolvedInode,
        entry: ResolvedInode,
    },
    /// The key has no inode. Holds its deepest existing ancestor.
    MissingIn(ResolvedInode),
    /// The key cannot have an inode.
    Unnamed,
}

impl TreeRun<'_, '_, '_> {
    /// Fails a delete that has found an object outside its scope. The next listing shows the object.
    pub(super) fn check_scope(&mut self, objects: &[RecordedObject]) -> Result<Option<TreeFailure>, OpError> {
        let (&TreeKind::Delete(scope), Some(top)) = (&self.tree.kind, self.top()?) else { return Ok(None) };
        let source = &self.tree.source;
        let expected = top.last().inode.file().and_then(|file| file.fingerprint.as_ref());
        if scope == DeleteScope::Unchanged
            && objects.iter().any(|object| object.version.fingerprint.as_ref() != expected)
        {
            let message = format!("another program has overwritten {} in the under store; it was kept", source.path);
            return Ok(Some(TreeFailure { cause: plain_refusal(self.step), message }));
        }
        if let DeleteScope::NotModifiedAfter(cutoff) = scope {
            let is_newer =
                |object: &RecordedObject| object.version.mtime_ns.is_none_or(|ns| ns / 1_000_000 > cutoff.0.into());
            let reason = format!("{} has not expired: its object was written within the TTL", source.path);
            return Ok(objects
                .iter()
                .any(is_newer)
                .then(|| TreeFailure { cause: plain_refusal(self.step), message: reason }));
        }
        let is_below = |object: &&RecordedObject| object.key != source.key && object.key.starts_with(&source.key);
        // An object with a directory's key is only a marker if it has no content.
        let keeps_content = scope == DeleteScope::Empty && self.step.has_native_service();
        let has_content = |object: &RecordedObject| object.key.ends_with('/') && object.version.length > 0;
        let mut stale = Vec::new();
        for object in objects.iter().filter(|object| is_below(object) || (keeps_content && has_content(object))) {
            match (scope, object.role) {
                (DeleteScope::All | DeleteScope::NotModifiedAfter(_), _)
                | (_, ObjectRole::Temporary)
                | (DeleteScope::Listed, ObjectRole::Unlisted) => {}
                (DeleteScope::Empty | DeleteScope::Unchanged, _) => stale.push((top.last().clone(), &object.key)),
                (DeleteScope::Listed, ObjectRole::Data | ObjectRole::CommitMarker) => {
                    if let Lookup::MissingIn(directory) = self.look_up(&top, &object.key)?
                        && directory.inode.directory().is_some_and(|directory| directory.loaded)
                    {
                        stale.push((directory, &object.key));
                    }
                }
            }
        }
        let Some((directory, key)) = stale.first() else { return Ok(None) };
        let message = match scope {
            DeleteScope::Empty => Reject::NotEmpty(source.path.clone()).to_string(),
            DeleteScope::Listed | DeleteScope::All | DeleteScope::Unchanged | DeleteScope::NotModifiedAfter(_) => {
                format!(
                    "{} has gained objects in the under store since it was listed, such as {key:?}; nothing was deleted: \
                 list it and remove it again, or pass the unchecked option (-U)",
                    directory.path
                )
            }
        };
        for (directory, _) in &stale {
            self.step.mark_not_loaded(directory)?;
        }
        let is_not_empty = scope == DeleteScope::Empty && self.step.has_native_service();
        let cause = if is_not_empty { FailureCause::NotEmpty } else { plain_refusal(self.step) };
        Ok(Some(TreeFailure { cause, message }))
    }

    /// Returns whether this is the clean-up of a cancelled write, and another program has overwritten the uploaded
    /// object.
    pub(super) fn was_upload_overwritten(&self, object: &RecordedObject) -> Result<bool, OpError> {
        let uploaded = self.top()?.and_then(|top| top.last().inode.file()?.closed.clone()?.0);
        Ok(uploaded.is_some() && uploaded != object.version.fingerprint)
    }

    pub(super) fn is_persisted_file(&self) -> Result<bool, OpError> {
        Ok(self.top()?.is_some_and(|top| is_persisted_file(top.last())))
    }

    /// Moves the edge of a rename.
    pub(super) fn commit(&mut self) -> Result<(), OpError> {
        let Some(source) = self.top()? else { return Ok(()) };
        let Some(target) = self.tree.target() else { return Ok(()) };
        let Some(parent) = self.step.locate(target.parent)? else { return Ok(()) };
        if let Some(replaced) = child(self.step.read(), parent.last(), &target.name)? {
            self.step.unlink(parent.last(), &replaced, Removal::Everywhere)?;
        }
        let log_index = self.step.log_index;
        self.step.move_edge(source.last(), source.parent(), parent.last(), &target.name, |inode| {
            if let Node::Directory(directory) = &mut inode.node {
                // This rejects the loads of earlier lookups, which did not see the directory's new key.
                directory.removed_at = log_index;
            }
        })?;
        if self.step.has_presumed_directories() && self.tree.objects > 0 {
            self.step.mark_persisted(&parent.spots)?;
        }
        Ok(())
    }

    /// Gives renamed files the fingerprints and store times of their copies, so that their cached blocks and
    /// modification times stay.
    pub(super) fn adopt_fingerprints(&mut self, objects: &[RecordedObject]) -> Result<(), OpError> {
        let Some(top) = self.top()? else { return Ok(()) };
        for object in objects {
            let Some(copy) = &object.copy else { continue };
            let source_version = &object.version.fingerprint;
            let copy_version = &copy.version.fingerprint;
            if is_persisted_file(top.last())
                && top.last().inode.file().is_some_and(|file| file.fingerprint != *source_version)
            {
                return self.refresh_overwritten(&top, &copy.version);
            }
            if let (Some(source_version), Some(copy_version)) = (source_version, copy_version)
                && (source_version != copy_version || self.step.has_store_times())
                && let Lookup::Found { entry, .. } = self.look_up(&top, &object.key)?
            {
                self.step.edit_file(&entry, |file| file.replace_fingerprint(source_version, copy_version))?;
                self.adopt_store_time(&entry, &object.version, &copy.version)?;
            }
        }
        Ok(())
    }

    fn adopt_store_time(
        &mut self,
        entry: &ResolvedInode,
        source: &RecordedVersion,
        copy: &RecordedVersion,
    ) -> Result<(), OpError> {
        if !self.step.has_store_times() || entry.inode.file().is_none_or(|file| file.fingerprint != source.fingerprint)
        {
            return Ok(());
        }
        // The response to a copy need not have exactly the time that lookups will report.
        let copied = StoreTime::estimated(copy.mtime_ns.and_then(from_nanoseconds).unwrap_or(self.step.wall));
        Ok(self.step.edit(entry, |inode| {
            // Another program may have written the source again since its last recheck.
            if let Some(time) = source.mtime_ns.and_then(from_nanoseconds) {
                inode.follow_time(time);
            }
            inode.set_store_time(copied);
        })?)
    }

    /// Starts a new generation for a renamed file that had been overwritten in the store, because its cached blocks are
    /// obsolete.
    fn refresh_overwritten(&mut self, file: &Resolved, version: &RecordedVersion) -> Result<(), OpError> {
        let found = UfsEntry {
            name: self.tree.source.name.clone(),
            directory: false,
            length: version.length,
            modified: None,
            fingerprint: version.fingerprint.clone(),
            owner: None,
            group: None,
            mode: None,
        };
        begin_generation(self.step, file, &found)
    }

    /// Removes the names of deleted objects, children first. Files that exist only in the cache stay.
    pub(super) fn unlink_deleted(&mut self, objects: &[RecordedObject]) -> Result<(), OpError> {
        let Some(top) = self.top()? else { return Ok(()) };
        for object in objects.iter().rev() {
            let Lookup::Found { parent, entry } = self.look_up(&top, &object.key)? else { continue };
            let is_gone = match entry.inode.directory() {
                Some(directory) => directory.loaded && directory.children == 0,
                None => is_persisted_file(&entry),
            };
            if is_gone && entry.inode.id != self.tree.inode {
                self.step.unlink(&parent, &entry, Removal::Everywhere)?;
            }
        }
        Ok(())
    }

    /// Finds the operation's inode. Only an incomplete file can vanish meanwhile.
    pub(super) fn top(&self) -> Result<Option<Resolved>, OpError> {
        Ok(self.step.locate(self.tree.inode)?)
    }

    fn look_up(&self, top: &Resolved, key: &str) -> Result<Lookup, OpError> {
        let Some(below) = key.strip_prefix(&self.tree.source.key) else { return Ok(Lookup::Unnamed) };
        let mut parent = top.parent().clone();
        let mut entry = top.last().clone();
        for name in trim_slash(below).split('/').filter(|_| !below.is_empty()) {
            let (Ok(name), true) = (Name::new(name), entry.inode.is_directory()) else { return Ok(Lookup::Unnamed) };
            match child(self.step.read(), &entry, &name)? {
                Some(next) => parent = std::mem::replace(&mut entry, next),
                None => return Ok(Lookup::MissingIn(entry)),
            }
        }
        Ok(Lookup::Found { parent, entry })
    }
}

fn is_persisted_file(resolved: &ResolvedInode) -> bool {
    resolved.inode.file().is_some_and(|file| file.persistence == PersistenceState::Persisted)
}
