//! Local mutations other than file writes. Each syncs its change before it returns, except for the mode of a new
//! directory.
//!
//! In every function, `dir` is the store's base directory, and keys are relative to it.

use super::write::rename_over;
use super::{BaseDir, message_of};
use crate::error::{Failure, UfsError, Verb};
use crate::hierarchy::check_rename;
use crate::key::Key;
use crate::store::{Attributes, Condition, Removal};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use types::{Fingerprint, Mode};

/// Deletes a file or a link itself, but never a directory.
pub(super) fn delete(dir: &BaseDir, key: &Key, expected: Option<&Fingerprint>) -> Result<Removal, UfsError> {
    if key.is_dir() {
        return Err(dir.error(Verb::Delete, key, Failure::IsDirectory));
    }
    let Some(path) = locate_if_parent_exists(dir, Verb::Delete, key)? else {
        return Ok(Removal::Missing);
    };
    if fs::symlink_metadata(&path).is_ok_and(|metadata| metadata.is_dir()) {
        return Err(dir.error(Verb::Delete, key, Failure::IsDirectory));
    }
    if expected.is_some() {
        match dir.lookup(Verb::Delete, key)? {
            Some((_, metadata)) => dir.check_fingerprint(Verb::Delete, key, expected, &metadata)?,
            None => return Ok(Removal::Missing),
        }
    }
    finish_delete(dir, key, &path, fs::remove_file(&path))
}

pub(super) fn delete_dir(dir: &BaseDir, key: &Key) -> Result<Removal, UfsError> {
    if key.is_root() {
        let message = "the root of a store cannot be removed".to_owned();
        return Err(dir.error(Verb::Delete, key, Failure::BadRequest { words: message }));
    }
    match locate_if_parent_exists(dir, Verb::Delete, key)? {
        // Listings show a link to a directory as a directory.
        Some(path) if path.is_symlink() && path.is_dir() => finish_delete(dir, key, &path, fs::remove_file(&path)),
        Some(path) => finish_delete(dir, key, &path, fs::remove_dir(&path)),
        None => Ok(Removal::Missing),
    }
}

/// Returns the path of `key`, or `None` if its parent directory does not exist.
pub(super) fn locate_if_parent_exists(dir: &BaseDir, verb: Verb, key: &Key) -> Result<Option<PathBuf>, UfsError> {
    match dir.locate(verb, key) {
        Ok(path) => Ok(Some(path)),
        Err(error) if matches!(error.failure(), Failure::NotFound | Failure::NotDirectory) => {
            dir.check_base_exists(verb).map(|()| None)
        }
        Err(error) => Err(error),
    }
}

fn finish_delete(dir: &BaseDir, key: &Key, path: &Path, outcome: io::Result<()>) -> Result<Removal, UfsError> {
    match outcome {
        Ok(()) => {
            sync_parent(path).map(|()| Removal::Deleted).map_err(|error| sync_failed(dir, Verb::Delete, key, &error))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            dir.check_base_exists(Verb::Delete).map(|()| Removal::Missing)
        }
        Err(error) => Err(dir.io_error(Verb::Delete, key, &error)),
    }
}

/// Creates a directory and its parents, and returns its path. `mode` applies only to the last component.
pub(super) fn make_dir(dir: &BaseDir, verb: Verb, key: &Key, mode: Option<Mode>) -> Result<PathBuf, UfsError> {
    let mut path = dir.base(verb)?.to_owned();
    let fail = |error: io::Error| dir.io_error(verb, key, &error);
    let mut created = false;
    for part in key.as_str().split('/').filter(|part| !part.is_empty()) {
        path.push(part);
        created = match fs::create_dir(&path) {
            Ok(()) => {
                sync_parent(&path).map_err(fail)?;
                true
            }
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                path = dir.resolve_within_base(verb, key, &path)?;
                if !fs::metadata(&path).map_err(fail)?.is_dir() {
                    return Err(dir.error(verb, key, Failure::NotDirectory));
                }
                false
            }
            Err(error) => return Err(fail(error)),
        };
    }
    if let Some(mode) = mode.filter(|_| created) {
        fs::set_permissions(&path, Permissions::from_mode(u32::from(mode.bits()))).map_err(fail)?;
    }
    Ok(path)
}

/// Replaces an existing target only under [`Condition::Any`].
pub(super) fn rename(dir: &BaseDir, from: &Key, to: &Key, condition: &Condition) -> Result<(), UfsError> {
    let fail = |error: io::Error| dir.io_error(Verb::Rename, from, &error);
    check_rename(from, to).map_err(|failure| dir.error(Verb::Rename, from, failure))?;
    let source = dir.locate(Verb::Rename, from)?;
    fs::symlink_metadata(&source).map_err(fail)?; // fail before creating any parents
    if let Some(parent) = to.parent() {
        make_dir(dir, Verb::Rename, &parent, None)?;
    }
    let target = dir.locate(Verb::Rename, to)?;
    rename_over(&source, &target, *condition != Condition::Any).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => dir.error(Verb::Rename, to, Failure::AlreadyExists),
        _ => fail(error),
    })?;
    let synced = sync_parent(&target).and_then(|()| sync_parent(&source));
    synced.map_err(|error| sync_failed(dir, Verb::Rename, from, &error))
}

pub(super) fn set_attributes(dir: &BaseDir, key: &Key, attributes: &Attributes) -> Result<(), UfsError> {
    let verb = Verb::SetAttributes;
    if dir.locate(verb, key)?.is_symlink() {
        return Ok(()); // a link has no mode of its own, and its target must not change
    }
    let (path, _) = dir.resolve(verb, key)?;
    let unknown = |account_kind: &str, name: &str| {
        dir.error(
            verb,
            key,
            Failure::BadRequest { words: format!("there is no {account_kind} {name:?} on this machine") },
        )
    };
    let resolve_id = |name: &Option<String>, account_kind: &str, find: &dyn Fn(&str) -> Option<u32>| match name {
        None => Ok(None),
        Some(name) => find(name).map(Some).ok_or_else(|| unknown(account_kind, name)),
    };
    let uid = resolve_id(&attributes.owner, "user", &|name| dir.accounts.uid(name))?;
    let gid = resolve_id(&attributes.group, "group", &|name| dir.accounts.gid(name))?;
    let fail = |error: io::Error| dir.io_error(verb, key, &error);
    if uid.is_some() || gid.is_some() {
        chown(&path, uid, gid).map_err(fail)?;
    }
    if let Some(mode) = attributes.mode {
        let permissions =
            if path.is_dir() { Permissions::from_mode(mode.bits().into()) } else { file_permissions(mode) };
        fs::set_permissions(&path, permissions).map_err(fail)?;
    }
    File::open(&path).and_then(|file| file.sync_all()).or_else(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => Ok(()), // the change was made, but the new mode denies us access
        _ => Err(sync_failed(dir, verb, key, &error)),
    })
}

/// Drops the set-id bits. A file may belong to the server's account on disk, and must not run with its privileges.
pub(super) fn file_permissions(mode: Mode) -> Permissions {
    Permissions::from_mode(u32::from(mode.bits()) & 0o1777)
}

/// Returns the error for a change that was made but may not survive a power failure.
pub(super) fn sync_failed(dir: &BaseDir, verb: Verb, key: &Key, error: &io::Error) -> UfsError {
    let message = format!("the directory could not be made durable: {}", message_of(error));
    dir.error(verb, key, Failure::OutcomeUnknown { words: message })
}

/// Syncs the parent directory, which makes the entry for `path` durable.
pub(super) fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}
