//! The state directory of a private cluster: its journal, metadata, keys, spool and log.
//!
//! The directory is named after the store, so the next mount of that store finds its cache, at any mount point.
//! Concurrent mounts of one store get numbered directories.

use super::store::Store;
use crate::cmd::{format, place};
use crate::settings::Settings;
use ::master::MasterConfig;
use anyhow::{Context as _, anyhow, bail, ensure};
use md5::{Digest, Md5};
use rpc::SystemEntropy;
use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use types::Entropy;

/// Holds [`State::id`]. It is written last, so a directory without it was never completely formatted.
const ID_FILE: &str = "id";
/// Holds the host and the mount point that used the directory last.
const MOUNT_POINT_FILE: &str = "mount-point";
const CONCURRENT_MOUNTS_MAX: usize = 10_000;
/// How long to wait for the servers of the previous mount at the same point. They stop shortly after a plain
/// `fusermount3 -u`, but stay after a lazy one until the last file is closed.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const PRIVATE_MODE: u32 = 0o700;

/// A state directory that this process has locked.
pub struct State {
    pub directory: PathBuf,
    /// A random number that ties the cache to this metadata. It is also the identity of the worker.
    pub id: u128,
    is_formatted: bool,
    _lock: File,
}

/// Returns the directory that holds the state of all of the user's mounts.
pub fn parent_directory(settings: &Settings) -> anyhow::Result<PathBuf> {
    let directory = settings.path("goosefs.home").join("mounts");
    match directory.strip_prefix("~") {
        // System services have no $HOME.
        Ok(rest) => place::resolve(&std::env::home_dir().context("set HOME or GOOSEFS_HOME")?.join(rest)),
        Err(_) => place::resolve(&directory),
    }
}

impl State {
    /// Locks the store's directory that last served `mount_point`, or else its first unused one.
    pub fn open(parent: &Path, store: &Store, mount_point: &Path) -> anyhow::Result<State> {
        // Hosts may share a home directory.
        let holder = format!("{}:{}\n", rustix::system::uname().nodename().to_string_lossy(), mount_point.display());
        let key = digest(&[&parent.to_string_lossy(), &store.identity()]);
        let directories =
            (1..=CONCURRENT_MOUNTS_MAX).map(|number| parent.join(format!("{}-{key}-{number}", store.name)));
        let has_served = |it: &PathBuf| fs::read_to_string(it.join(MOUNT_POINT_FILE)).is_ok_and(|last| last == holder);
        let previous = directories.clone().take_while(|directory| directory.exists()).find(has_served);
        let mut timeout = if previous.is_some() { PREDECESSOR_TIMEOUT } else { Duration::ZERO };
        for directory in previous.into_iter().chain(directories) {
            create_private(&directory)?;
            if let Some(lock) = lock_within(&directory.join("lock"), std::mem::take(&mut timeout))? {
                write_private(&directory.join(MOUNT_POINT_FILE), holder.as_bytes())?;
                let stored_id = read_id(&directory.join(ID_FILE))?;
                let id = stored_id.unwrap_or_else(|| SystemEntropy.next_u128());
                return Ok(State { directory, id, is_formatted: stored_id.is_some(), _lock: lock });
            }
        }
        bail!("{} is mounted {CONCURRENT_MOUNTS_MAX} times already", store.uri)
    }

    /// Formats the master at the first mount, or again if that was interrupted.
    pub fn format_once(&self, master: &MasterConfig) -> anyhow::Result<()> {
        if self.is_formatted {
            return Ok(());
        }
        ::master::format(master, &SystemEntropy, true)?;
        let path = self.directory.join(ID_FILE);
        durable::write(&path, &[format!("{:032x}\n", self.id).as_bytes()])
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// Returns the site file of the cluster's clients.
    pub fn site_file(&self) -> PathBuf {
        self.directory.join("client-site.properties")
    }
}

fn read_id(path: &Path) -> anyhow::Result<Option<u128>> {
    let id = match fs::read_to_string(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        text => text.with_context(|| format!("cannot read {}", path.display()))?,
    };
    let damaged = |_| anyhow!("{} is damaged; delete its directory to start with an empty cache", path.display());
    u128::from_str_radix(id.trim(), 16).map(Some).map_err(damaged)
}

/// Returns `None` if another process keeps the lock for all of `timeout`.
fn lock_within(path: &Path, timeout: Duration) -> anyhow::Result<Option<File>> {
    let file = open_lock(path)?;
    let started = Instant::now();
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(Some(file)),
            Err(TryLockError::WouldBlock) if started.elapsed() >= timeout => return Ok(None),
            Err(TryLockError::WouldBlock) => std::thread::sleep(POLL_INTERVAL),
            Err(TryLockError::Error(error)) => {
                bail!("cannot lock {}: {error}; set GOOSEFS_HOME to a directory on a local disk", path.display())
            }
        }
    }
}

pub fn open_lock(path: &Path) -> anyhow::Result<File> {
    File::options().create(true).append(true).open(path).with_context(|| format!("cannot open {}", path.display()))
}

/// Creates a directory that only this account can enter. Fails if another account has created it first.
pub fn create_private(directory: &Path) -> anyhow::Result<()> {
    let failed = |error| anyhow!("cannot create {}: {error}; {}", directory.display(), types::remedy(&error));
    directory.parent().map(format::create_directory).transpose()?;
    DirBuilder::new().recursive(true).mode(PRIVATE_MODE).create(directory).map_err(failed)?;
    ensure!(is_own_directory(directory), "cannot use {}: it is not a directory of this account", directory.display());
    fs::set_permissions(directory, Permissions::from_mode(PRIVATE_MODE)).map_err(failed)
}

pub fn is_own_directory(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|it| it.is_dir() && it.uid() == rustix::process::geteuid().as_raw())
}

/// Writes a file that every start replaces, and that therefore needs no sync.
pub fn write_private(path: &Path, contents: &[u8]) -> anyhow::Result<()> {
    fs::write(path, contents)
        .and_then(|()| fs::set_permissions(path, Permissions::from_mode(crate::cmd::cert::files::PRIVATE)))
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Returns a short name for `parts` that is the same in every release.
pub fn digest(parts: &[&str]) -> String {
    Md5::digest(parts.join("\0")).iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}
