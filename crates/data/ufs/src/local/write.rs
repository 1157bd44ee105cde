//! Writes a local file by creating a temporary file in the base, syncing it and renaming it into place.

use super::read::open_file;
use super::{BaseDir, fingerprint_of, mtime_ns, mutate, run_blocking};
use crate::error::{Failure, UfsError, Verb};
use crate::key::{Key, RESERVED_PREFIX};
use crate::store::{Condition, ObjectInfo, WriteOptions, Writer};
use async_trait::async_trait;
use bytes::Bytes;
use rustix::fs::{CWD, RenameFlags, Timespec, Timestamps};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use types::{Fingerprint, UnixMs};

/// Bytes buffered before they are written to the disk.
const BUFFER_BYTES: usize = 1024 * 1024;
/// A copied prefix of this size is synced at once, because other writers wait for the key during `finish`.
const EARLY_SYNC_BYTES: u64 = 16 << 20;
/// Number of random names tried for a temporary file.
const NAME_ATTEMPTS: usize = 16;

/// A temporary file, which is removed on drop unless it was renamed into place.
struct Staged {
    // Declared first, so that it is closed first: libfuse and NFS only rename a file that is removed while it is open.
    file: File,
    name: StagedName,
}

struct StagedName {
    path: PathBuf,
    is_published: bool,
}

impl Drop for StagedName {
    fn drop(&mut self) {
        if !self.is_published {
            let _ = fs::remove_file(&self.path); // the sweep removes any leftover
        }
    }
}

impl Staged {
    fn create(dir: &BaseDir, verb: Verb, key: &Key) -> Result<Staged, UfsError> {
        let base = dir.base(verb)?;
        for _ in 0..NAME_ATTEMPTS {
            let path = base.join(format!("{RESERVED_PREFIX}{:032x}", rand::random::<u128>()));
            match OpenOptions::new().write(true).create_new(true).open(&path) {
                Ok(file) => return Ok(Staged { file, name: StagedName { path, is_published: false } }),
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => continue,
                Err(error) => return Err(dir.io_error(verb, key, &error)),
            }
        }
        Err(dir.error(verb, key, Failure::Internal { words: "cannot find an unused temporary file name".into() }))
    }

    /// Durably renames the file to its final name. Fails with `OutcomeUnknown` if only the last sync of the directory
    /// fails.
    fn publish(
        mut self,
        dir: &BaseDir,
        verb: Verb,
        key: &Key,
        condition: &Condition,
        cancel_token: &CancelToken,
    ) -> Result<ObjectInfo, UfsError> {
        let fail = |error: io::Error| dir.io_error(verb, key, &error);
        // Do the slow sync before anything becomes visible.
        self.file.sync_all().map_err(fail)?;
        if !cancel_token.is_active() {
            let message = "it was cancelled before completion".to_owned();
            return Err(dir.error(verb, key, Failure::BadRequest { words: message }));
        }
        if let Some(parent) = key.parent().filter(|parent| !parent.is_root()) {
            mutate::make_dir(dir, verb, &parent, None)?;
        }
        let target = dir.locate(verb, key)?;
        let metadata = self.file.metadata().map_err(fail)?;
        let existing = fs::symlink_metadata(&target).ok();
        if existing.as_ref().is_some_and(fs::Metadata::is_dir) {
            return Err(dir.error(verb, key, Failure::IsDirectory));
        }
        check_condition(dir, verb, key, condition)?;
        if existing.is_some_and(|old| fingerprint_of(&old) == fingerprint_of(&metadata)) {
            // The old version has the same modification time and length. Give the new one a different fingerprint.
            bump_mtime(&self.file, mtime_ns(&metadata)).map_err(fail)?;
            self.file.sync_all().map_err(fail)?;
        }
        let metadata = self.file.metadata().map_err(fail)?;
        rename_over(&self.name.path, &target, *condition == Condition::Absent).map_err(|error| {
            let target_exists = *condition == Condition::Absent && error.kind() == io::ErrorKind::AlreadyExists;
            let changed = Failure::Changed { expected: "nothing".into(), found: "something".into() };
            if target_exists { dir.error(verb, key, changed) } else { fail(error) }
        })?;
        self.name.is_published = true;
        mutate::sync_parent(&target).map_err(|error| {
            let message = format!("the directory could not be made durable: {}", super::message_of(&error));
            dir.error(verb, key, Failure::OutcomeUnknown { words: message })
        })?;
        drop(self);
        // A network file system can set the modification time when the file is closed.
        let is_same_file = |current: &fs::Metadata| (current.ino(), current.len()) == (metadata.ino(), metadata.len());
        let closed = dir.fuse.as_ref().and_then(|_| fs::metadata(&target).ok()).filter(is_same_file);
        Ok(dir.info(key, &closed.unwrap_or(metadata)))
    }
}

/// Tells a blocking task whether its caller is still waiting. Dropping a call does not stop its blocking task, which
/// must not publish an abandoned file: another file may have the name by then.
#[derive(Clone)]
pub(super) struct CancelToken(Arc<AtomicBool>);

/// Cancels a [`CancelToken`] when dropped.
pub(super) struct CancelOnDrop(pub CancelToken);

impl CancelToken {
    pub(super) fn new() -> CancelToken {
        CancelToken(Arc::new(AtomicBool::new(true)))
    }
    pub(super) fn is_active(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.0.store(false, Ordering::Release);
    }
}

fn check_condition(dir: &BaseDir, verb: Verb, key: &Key, condition: &Condition) -> Result<(), UfsError> {
    let expected = match condition {
        Condition::Any | Condition::Absent => return Ok(()), // the rename itself enforces `Absent`
        Condition::Is(expected) => expected,
    };
    match dir.lookup(verb, key)? {
        Some((_, metadata)) => dir.check_fingerprint(verb, key, Some(expected), &metadata),
        None => Err(dir.error(verb, key, Failure::Changed { expected: expected.to_string(), found: "nothing".into() })),
    }
}

/// Sets the modification time to one nanosecond after `mtime_ns`.
fn bump_mtime(file: &File, mtime_ns: i128) -> io::Result<()> {
    let later = mtime_ns + 1;
    let time = Timespec {
        tv_sec: i64::try_from(later.div_euclid(1_000_000_000)).map_err(io::Error::other)?,
        tv_nsec: i64::try_from(later.rem_euclid(1_000_000_000)).map_err(io::Error::other)?,
    };
    Ok(rustix::fs::futimens(file, &Timestamps { last_access: time, last_modification: time })?)
}

/// Renames `from` to `to`. With `no_replace`, fails if `to` exists. On file systems without `RENAME_NOREPLACE`, this
/// falls back to a hard link or to a check just before the rename.
pub(super) fn rename_over(from: &Path, to: &Path, no_replace: bool) -> io::Result<()> {
    if !no_replace {
        return fs::rename(from, to);
    }
    match rustix::fs::renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        // A hard link fails atomically if the name is taken, also on NFS.
        Err(rustix::io::Errno::INVAL | rustix::io::Errno::NOSYS)
            if is_staged(from) && fs::hard_link(from, to).is_ok() =>
        {
            let _ = fs::remove_file(from); // the sweep removes any leftover
            Ok(())
        }
        Err(rustix::io::Errno::INVAL | rustix::io::Errno::NOSYS) => match fs::symlink_metadata(to) {
            Ok(_) => Err(io::ErrorKind::AlreadyExists.into()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => fs::rename(from, to),
            Err(error) => Err(error),
        },
        outcome => Ok(outcome?),
    }
}

fn is_staged(path: &Path) -> bool {
    path.file_name().and_then(|name| name.to_str()).is_some_and(|name| name.starts_with(RESERVED_PREFIX))
}

pub(super) async fn begin(dir: &Arc<BaseDir>, key: &Key, options: WriteOptions) -> Result<LocalWriter, UfsError> {
    if key.is_dir() {
        return Err(dir.error(Verb::Write, key, Failure::IsDirectory));
    }
    let owned_key = key.clone();
    let staged = run_blocking(dir, Verb::Write, move |dir| {
        check_target(dir, &owned_key)?;
        Staged::create(dir, Verb::Write, &owned_key)
    })
    .await?;
    Ok(LocalWriter {
        dir: dir.clone(),
        key: key.clone(),
        options,
        staged: Some(staged),
        buffered: Vec::new(),
        buffered_bytes: 0,
        length: 0,
    })
}

/// Fails early if publishing would fail: `key` is a directory, or one of its ancestors is a file.
fn check_target(dir: &BaseDir, key: &Key) -> Result<(), UfsError> {
    let mut next = Some(key.clone());
    while let Some(current) = next {
        match dir.resolve(Verb::Write, &current) {
            Ok((_, metadata)) if metadata.is_dir() && current == *key => {
                return Err(dir.error(Verb::Write, key, Failure::IsDirectory));
            }
            Ok((_, metadata)) if !metadata.is_dir() && current != *key => {
                return Err(dir.error(Verb::Write, key, Failure::NotDirectory));
            }
            Ok(_) => return Ok(()),
            Err(error) if matches!(error.failure(), Failure::NotFound | Failure::NotDirectory) => {
                next = current.parent()
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

pub(super) struct LocalWriter {
    dir: Arc<BaseDir>,
    key: Key,
    options: WriteOptions,
    /// `None` after `finish` or `abort`, and after a failed or cancelled call.
    staged: Option<Staged>,
    buffered: Vec<Bytes>,
    buffered_bytes: usize,
    length: u64,
}

impl LocalWriter {
    fn take_state(&mut self) -> Result<(Staged, Vec<Bytes>), UfsError> {
        self.buffered_bytes = 0;
        let buffered = std::mem::take(&mut self.buffered);
        match self.staged.take() {
            Some(staged) => Ok((staged, buffered)),
            None => {
                let message = "the writer is closed or has failed".to_owned();
                Err(self.dir.error(Verb::Write, &self.key, Failure::BadRequest { words: message }))
            }
        }
    }
}

#[async_trait]
impl Writer for LocalWriter {
    async fn copy_prefix(&mut self, length: u64) -> Result<bool, UfsError> {
        let (Condition::Is(expected), 0) = (self.options.condition.clone(), self.length) else { return Ok(false) };
        let (mut staged, _) = self.take_state()?;
        let key = self.key.clone();
        let copy = move |dir: &BaseDir| {
            let fail = |error: io::Error| dir.io_error(Verb::Copy, &key, &error);
            let (source, metadata) = open_file(dir, &key)?;
            dir.check_fingerprint(Verb::Copy, &key, Some(&expected), &metadata)?;
            // Between two files, this uses `copy_file_range`, which shares the extents where the file system can.
            let got_bytes = io::copy(&mut (&source).take(length), &mut staged.file).map_err(fail)?;
            dir.check_fingerprint(Verb::Copy, &key, Some(&expected), &source.metadata().map_err(fail)?)?;
            if got_bytes != length {
                return Err(dir.error(Verb::Copy, &key, Failure::Short { expected_bytes: length, got_bytes }));
            }
            if length >= EARLY_SYNC_BYTES {
                staged.file.sync_data().map_err(fail)?;
            }
            Ok(staged)
        };
        self.staged = Some(run_blocking(&self.dir, Verb::Copy, copy).await?);
        self.length = length;
        Ok(true)
    }

    async fn write(&mut self, bytes: Bytes) -> Result<(), UfsError> {
        self.length += u64::try_from(bytes.len()).expect("a usize fits in u64");
        self.buffered_bytes += bytes.len();
        self.buffered.push(bytes);
        // Under a memory budget nothing is held between calls: the staged file serves as the buffer.
        if self.buffered_bytes < BUFFER_BYTES && self.options.buffers.is_none() {
            return Ok(());
        }
        let (mut staged, buffered) = self.take_state()?;
        let key = self.key.clone();
        let staged = run_blocking(&self.dir, Verb::Write, move |dir| {
            write_buffers(&mut staged.file, &buffered).map_err(|error| dir.io_error(Verb::Write, &key, &error))?;
            Ok(staged)
        })
        .await?;
        self.staged = Some(staged);
        Ok(())
    }

    fn set_condition(&mut self, condition: Condition) {
        self.options.condition = condition;
    }

    async fn finish(&mut self) -> Result<ObjectInfo, UfsError> {
        let (mut staged, buffered) = self.take_state()?;
        let key = self.key.clone();
        let options = self.options.clone();
        let length = self.length;
        let cancel_token = CancelToken::new();
        let _cancel_on_drop = CancelOnDrop(cancel_token.clone());
        run_blocking(&self.dir, Verb::Write, move |dir| {
            let fail = |error: io::Error| dir.io_error(Verb::Write, &key, &error);
            write_buffers(&mut staged.file, &buffered).map_err(fail)?;
            apply_attributes(dir, &staged.file, &options).map_err(fail)?;
            let got_bytes = staged.file.metadata().map_err(fail)?.len();
            if got_bytes != length {
                let message = format!("{length} bytes were written, but the file has {got_bytes}");
                return Err(dir.error(Verb::Write, &key, Failure::Contradiction { words: message }));
            }
            staged.publish(dir, Verb::Write, &key, &options.condition, &cancel_token)
        })
        .await
    }

    async fn abort(&mut self) -> Result<(), UfsError> {
        let staged = self.staged.take();
        run_blocking(&self.dir, Verb::Write, move |_| {
            drop(staged);
            Ok(())
        })
        .await
    }
}

impl Drop for LocalWriter {
    fn drop(&mut self) {
        // Deleting a large file is slow, so keep it off the async threads. A runtime that is shutting down drops the
        // closure, which also deletes the file.
        if let (Some(staged), Ok(runtime)) = (self.staged.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn_blocking(move || drop(staged));
        }
    }
}

fn write_buffers(file: &mut File, buffered: &[Bytes]) -> io::Result<()> {
    buffered.iter().try_for_each(|bytes| file.write_all(bytes))
}

/// Sets the mode, and also the owner and group if the process runs as root. The namespace keeps its own record of owner
/// and group.
fn apply_attributes(dir: &BaseDir, file: &File, options: &WriteOptions) -> io::Result<()> {
    if rustix::process::geteuid().is_root() {
        let uid = options.owner.as_deref().and_then(|name| dir.accounts.uid(name));
        let gid = options.group.as_deref().and_then(|name| dir.accounts.gid(name));
        fchown(file, uid, gid)?;
    }
    match options.mode {
        Some(mode) => file.set_permissions(super::mutate::file_permissions(mode)),
        None => Ok(()),
    }
}

/// Copies a file through a temporary file. Checks the source's version before and after copying.
pub(super) fn copy(
    dir: &BaseDir,
    from: &Key,
    to: &Key,
    expected: Option<&Fingerprint>,
    condition: &Condition,
) -> Result<ObjectInfo, UfsError> {
    if to.is_dir() {
        return Err(dir.error(Verb::Copy, to, Failure::IsDirectory));
    }
    let as_copy_error = |error: UfsError| dir.error(Verb::Copy, from, error.failure().clone());
    let (mut source, metadata) = open_file(dir, from).map_err(as_copy_error)?;
    dir.check_fingerprint(Verb::Copy, from, expected, &metadata)?;
    let mut staged = Staged::create(dir, Verb::Copy, to)?;
    let fail = |error: io::Error| dir.io_error(Verb::Copy, to, &error);
    io::copy(&mut source, &mut staged.file).map_err(fail)?;
    staged.file.set_permissions(mutate::file_permissions(types::Mode::new(metadata.mode() as u16))).map_err(fail)?;
    dir.check_fingerprint(Verb::Copy, from, Some(&fingerprint_of(&metadata)), &source.metadata().map_err(fail)?)?;
    staged.publish(dir, Verb::Copy, to, condition, &CancelToken::new())
}

/// Removes temporary files last written before `before`. Newer ones may belong to an active writer.
pub(super) fn sweep(dir: &BaseDir, before: UnixMs) -> Result<u64, UfsError> {
    let root = Key::root();
    let fail = |error: io::Error| dir.io_error(Verb::Sweep, &root, &error);
    let mut removed = 0;
    for entry in fs::read_dir(dir.base(Verb::Sweep)?).map_err(fail)? {
        let entry = entry.map_err(fail)?;
        let is_old =
            |metadata: fs::Metadata| metadata.is_file() && mtime_ns(&metadata) < i128::from(before.0) * 1_000_000;
        if is_staged(&entry.path()) && entry.metadata().is_ok_and(is_old) {
            if is_clock_ahead(&entry.path()).map_err(fail)? {
                break;
            }
            match fs::remove_file(entry.path()) {
                Ok(()) => removed += 1,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(fail(error)),
            }
        }
    }
    Ok(removed)
}

/// Returns whether this host's clock is far ahead of the file system's. Files that are still being written would then
/// look old.
fn is_clock_ahead(sibling: &std::path::Path) -> io::Result<bool> {
    const TOLERANCE_SECONDS: u64 = 60 * 60;
    let probe = sibling.with_file_name(format!("{}clock-{}", crate::RESERVED_PREFIX, std::process::id()));
    let probe_mtime = fs::File::create_new(&probe)?.metadata().and_then(|metadata| metadata.modified());
    fs::remove_file(&probe)?;
    Ok(probe_mtime?.elapsed().is_ok_and(|ahead| ahead.as_secs() > TOLERANCE_SECONDS))
}
