//! Operations on object versions in a local directory. None of them follows a link at or below the given key.

use super::{BaseDir, fingerprint_of, mtime_ns, mutate, write};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::store::{Condition, Removal};
use crate::version::{LINK_VERSION_PREFIX, ObjectVersion, VERSION_BATCH_MAX, VersionPage};
use std::collections::{BTreeSet, BinaryHeap};
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

pub(super) fn list(dir: &BaseDir, key: &Key, after: Option<&str>, limit: usize) -> Result<VersionPage, UfsError> {
    let limit = limit.clamp(1, VERSION_BATCH_MAX);
    let mut walk = Walk { after, max_objects: limit + 1, objects: Vec::new() };
    if let Some((path, metadata)) = lstat(dir, Verb::List, key)?
        && (metadata.is_dir() || metadata.is_symlink())
    {
        let top = if metadata.is_dir() { key.to_dir() } else { key.to_file() };
        walk.visit(top.as_str(), &path).map_err(|error| dir.io_error(Verb::List, key, &error))?;
    }
    let more = walk.objects.len() > limit;
    walk.objects.truncate(limit);
    Ok(VersionPage { objects: walk.objects, more })
}

/// A depth-first walk in key order. The system's limit on path length bounds its depth.
struct Walk<'a> {
    after: Option<&'a str>,
    max_objects: usize,
    objects: Vec<ObjectVersion>,
}

impl Walk<'_> {
    fn visit(&mut self, key: &str, path: &Path) -> io::Result<()> {
        let Some(metadata) = if_present(fs::symlink_metadata(path))? else { return Ok(()) };
        if metadata.is_dir() != (key.is_empty() || key.ends_with('/')) {
            return Ok(()); // replaced since its parent was read
        }
        if self.after.is_none_or(|after| key > after) {
            self.objects.push(version(key, &metadata));
        }
        if !metadata.is_dir() {
            return Ok(());
        }
        let mut last = String::new();
        loop {
            let children = self.next_children(key, path, &last)?;
            let is_last_batch = children.len() < self.max_objects;
            for (child, name) in children {
                if self.objects.len() == self.max_objects {
                    return Ok(());
                }
                self.visit(&child, &path.join(name))?;
                last = child;
            }
            if is_last_batch || self.objects.len() == self.max_objects {
                return Ok(());
            }
        }
    }

    /// Returns the keys and file names of the first `max_objects` children after `last` that can contribute to the
    /// page.
    fn next_children(&self, key: &str, path: &Path, last: &str) -> io::Result<Vec<(String, OsString)>> {
        let after = self.after.unwrap_or("");
        let mut smallest = BinaryHeap::new();
        for entry in if_present(fs::read_dir(path))?.into_iter().flatten() {
            let entry = entry?;
            let Some(kind) = if_present(entry.file_type())? else { continue };
            let name = entry.file_name();
            let child = format!("{key}{}{}", name.to_string_lossy(), if kind.is_dir() { "/" } else { "" });
            if child.as_str() > last && (child.as_str() > after || (kind.is_dir() && after.starts_with(&child))) {
                smallest.push((child, name));
                if smallest.len() > self.max_objects {
                    smallest.pop();
                }
            }
        }
        Ok(smallest.into_sorted_vec())
    }
}

pub(super) fn stat(dir: &BaseDir, verb: Verb, key: &Key) -> Result<Option<(PathBuf, ObjectVersion)>, UfsError> {
    let found = lstat(dir, verb, key)?.filter(|(_, metadata)| metadata.is_dir() == key.is_dir());
    Ok(found.map(|(path, metadata)| (path, version(key.as_str(), &metadata))))
}

pub(super) fn copy(dir: &BaseDir, source: &ObjectVersion, to: &Key) -> Result<ObjectVersion, UfsError> {
    let verb = Verb::Copy;
    let from = Key::unchecked(&source.key);
    let (path, found) = stat(dir, verb, &from)?.ok_or_else(|| dir.error(verb, &from, Failure::NotFound))?;
    source.check(&found).map_err(|failure| dir.error(verb, &from, failure))?;
    if lstat(dir, verb, to)?.is_some() {
        return Err(dir.error(verb, to, Failure::AlreadyExists));
    }
    if from.is_dir() {
        mutate::make_dir(dir, verb, to, None)?;
    } else if found.is_link() {
        let link = mutate::make_dir(dir, verb, &to.parent().unwrap_or_else(Key::root), None)?.join(to.name());
        let created = fs::read_link(path).and_then(|target| symlink(target, &link));
        created.and_then(|()| mutate::sync_parent(&link)).map_err(|error| dir.io_error(verb, to, &error))?;
    } else {
        write::copy(dir, &from, to, source.fingerprint.as_ref(), &Condition::Absent).map_err(|error| {
            let target_exists = error.is_changed() && error.key() == Some(to);
            if target_exists { dir.error(verb, to, Failure::AlreadyExists) } else { error }
        })?;
    }
    stat(dir, verb, to)?.map(|(_, copy)| copy).ok_or_else(|| dir.error(verb, to, Failure::NotFound))
}

pub(super) fn replace(
    dir: &BaseDir,
    source: &ObjectVersion,
    to: &Key,
    replaced: &ObjectVersion,
) -> Result<ObjectVersion, UfsError> {
    let verb = Verb::Copy;
    let from = Key::unchecked(&source.key);
    let current = |key: &Key| stat(dir, verb, key).map(|found| found.map(|(_, version)| version));
    let checked = current(&from)?.ok_or(Failure::NotFound).and_then(|found| source.check(&found));
    checked.map_err(|failure| dir.error(verb, &from, failure))?;
    if source.fingerprint.is_none() {
        let message = "only a regular file can be copied over another".to_owned();
        return Err(dir.error(verb, &from, Failure::BadRequest { words: message }));
    }
    let condition =
        replaced.overwrite_condition(current(to)?.as_ref()).map_err(|failure| dir.error(verb, to, failure))?;
    write::copy(dir, &from, to, source.fingerprint.as_ref(), &condition)?;
    current(to)?.ok_or_else(|| dir.error(verb, to, Failure::NotFound))
}

/// Deletes in the given order, then syncs each affected directory once. Stops early if the call is cancelled.
pub(super) fn delete(
    dir: &BaseDir,
    objects: &[ObjectVersion],
    cancel_token: &write::CancelToken,
) -> Result<Vec<Result<Removal, UfsError>>, UfsError> {
    let mut parents = BTreeSet::new();
    let results = objects
        .iter()
        .take_while(|_| cancel_token.is_active())
        .map(|object| delete_one(dir, object, &mut parents))
        .collect();
    for parent in parents {
        if_present(File::open(parent).and_then(|parent| parent.sync_all()))
            .map_err(|error| mutate::sync_failed(dir, Verb::Delete, &Key::root(), &error))?;
    }
    Ok(results)
}

fn delete_one(dir: &BaseDir, object: &ObjectVersion, parents: &mut BTreeSet<PathBuf>) -> Result<Removal, UfsError> {
    let verb = Verb::Delete;
    let key = Key::unchecked(&object.key);
    if key.is_root() {
        return Err(dir.error(verb, &key, Failure::BadRequest { words: "the store's root cannot be deleted".into() }));
    }
    let Some((path, found)) = stat(dir, verb, &key)? else {
        // A listing replaces invalid UTF-8 with this character, so the key cannot identify the file.
        if object.key.contains(char::REPLACEMENT_CHARACTER) {
            let message = "its name is not valid UTF-8; delete it directly in the store".to_owned();
            return Err(dir.error(verb, &key, Failure::BadRequest { words: message }));
        }
        return Ok(Removal::Missing);
    };
    object.check(&found).map_err(|failure| dir.error(verb, &key, failure))?;
    let removed = if key.is_dir() { fs::remove_dir(&path) } else { fs::remove_file(&path) };
    let removed = if_present(removed).map_err(|error| dir.io_error(verb, &key, &error))?;
    parents.extend(path.parent().map(Path::to_owned));
    Ok(removed.map_or(Removal::Missing, |()| Removal::Deleted))
}

fn lstat(dir: &BaseDir, verb: Verb, key: &Key) -> Result<Option<(PathBuf, Metadata)>, UfsError> {
    if !key.is_root() && key.to_file().as_str().split('/').any(|name| matches!(name, "" | "." | "..")) {
        let message = "a local path cannot contain an empty name, \".\" or \"..\"".to_owned();
        return Err(dir.error(verb, key, Failure::BadRequest { words: message }));
    }
    let Some(path) = mutate::locate_if_parent_exists(dir, verb, key)? else { return Ok(None) };
    match if_present(fs::symlink_metadata(&path)).map_err(|error| dir.io_error(verb, key, &error))? {
        Some(metadata) => Ok(Some((path, metadata))),
        None => dir.check_base_exists(verb).map(|()| None),
    }
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    use io::ErrorKind::{NotADirectory, NotFound};
    match result {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(None),
        other => other.map(Some),
    }
}

fn version(key: &str, metadata: &Metadata) -> ObjectVersion {
    let file = Some(metadata).filter(|metadata| !metadata.is_dir());
    ObjectVersion {
        key: key.to_owned(),
        length: file.map_or(0, Metadata::len),
        mtime_ns: file.map(mtime_ns),
        fingerprint: metadata.is_file().then(|| fingerprint_of(metadata)),
        version_id: metadata.is_symlink().then(|| format!("{LINK_VERSION_PREFIX}{}", metadata.ino())),
    }
}
