//! The state directory of a private cluster: its journal, metadata, keys, spool and log.
//!
//! The directory is named after the store, so the next mount of that store finds its cache, at any mount point.
//! Concurrent mounts of one store get numbered directories.
//!
//! State belongs to one host. Hosts may share a home directory whose locks are local to each of them, so there a mount
//! adopts only the directories that name its host, and puts the host in the names of new ones.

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
use types::{Entropy, HostMount};

/// Holds [`State::id`]. It is written last, so a directory without it was never completely formatted.
const ID_FILE: &str = "id";
/// Holds the host and the mount point that used the directory last.
const MOUNT_POINT_FILE: &str = "mount-point";
/// Marks a directory that a host has used through a shared file system. To the server of that, it looks local.
const SHARED_FILE: &str = "shared";
const CONCURRENT_MOUNTS_MAX: usize = 10_000;
/// How long to wait for the servers of the previous mount at the same point. They stop shortly after a plain
/// `fusermount3 -u`, but stay after a lazy one until the last file is closed.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const PRIVATE_MODE: u32 = 0o700;
/// File systems that only one host can mount. The host's name may change there, as a container's does.
const LOCAL_FILE_SYSTEMS: [&str; 12] = [
    "bcachefs",
    "btrfs",
    "ecryptfs",
    "ext2",
    "ext3",
    "ext4",
    "f2fs",
    "fuse.fuse-overlayfs",
    "overlay",
    "tmpfs",
    "xfs",
    "zfs",
];

/// A state directory that this process has locked.
pub struct State {
    pub directory: PathBuf,
    /// A random number that ties the cache to this metadata. It is also the identity of the worker.
    pub id: u128,
    is_formatted: bool,
    /// Another host that has state of this store, if this host starts without any.
    other_host: Option<String>,
    _lock: File,
}

/// Returns the directory that holds the state of all of the user's mounts.
pub fn parent_directory(requested: Option<&Path>, settings: &Settings) -> anyhow::Result<PathBuf> {
    if let Some(directory) = requested {
        return place::resolve(directory);
    }
    let directory = settings.path("goosefs.home").join("mounts");
    match directory.strip_prefix("~") {
        // System services have no $HOME.
        Ok(rest) => place::resolve(&std::env::home_dir().context("set HOME or GOOSEFS_HOME")?.join(rest)),
        Err(_) => place::resolve(&directory),
    }
}

impl State {
    /// Locks the store's directory that last served `mount_point`, or else its first unused one.
    ///
    /// `is_requested` is whether the user has chosen `parent`, and so vouches that no other host is using it.
    pub fn open(parent: &Path, is_requested: bool, store: &Store, mount_point: &Path) -> anyhow::Result<State> {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let holder = format!("{host}:{}\n", mount_point.display());
        let is_shared = !is_requested && !is_on_local_disk(parent);
        let to_prefix =
            |identity: &String| format!("{}-{}-", store.name, digest(&[&parent.to_string_lossy(), identity]));
        let prefixes: Vec<String> = store.identities().iter().map(to_prefix).collect();

        let mut existing = Existing::list(parent, &prefixes)?;
        existing.sort_by_key(|it| (it.holder != holder, it.host() != host));
        let is_foreign = |it: &mut Existing| {
            it.host() != host && (is_shared || (!is_requested && it.directory.join(SHARED_FILE).exists()))
        };
        let others = existing.extract_if(.., is_foreign).collect::<Vec<_>>();
        let other_host = others.iter().map(Existing::host).find(|name| !name.is_empty());
        let has_served = existing.first().is_some_and(|it| it.holder == holder);
        let mut timeout = if has_served { PREDECESSOR_TIMEOUT } else { Duration::ZERO };

        let has_other_hosts = is_shared || !others.is_empty();
        let new_prefix =
            if has_other_hosts { format!("{}{}-", prefixes[0], digest(&[&host])) } else { prefixes[0].clone() };
        let numbered = (1..=CONCURRENT_MOUNTS_MAX).map(|number| parent.join(format!("{new_prefix}{number}")));
        for directory in existing.into_iter().map(|it| it.directory).chain(numbered) {
            create_private(&directory)?;
            if let Some(lock) = lock_within(&directory.join("lock"), std::mem::take(&mut timeout))? {
                write_private(&directory.join(MOUNT_POINT_FILE), holder.as_bytes())?;
                if is_shared {
                    write_private(&directory.join(SHARED_FILE), &[])?;
                }
                let stored_id = read_id(&directory)?;
                let id = stored_id.unwrap_or_else(|| SystemEntropy.next_u128());
                let is_formatted = stored_id.is_some();
                let other_host = other_host.filter(|_| !is_formatted).map(str::to_owned);
                return Ok(State { directory, id, is_formatted, other_host, _lock: lock });
            }
        }
        bail!("{} is mounted {CONCURRENT_MOUNTS_MAX} times already", store.uri)
    }

    /// Returns a line for the user if this host starts afresh beside the state of another.
    pub fn notice(&self) -> String {
        let Some(host) = &self.other_host else { return String::new() };
        format!(
            "The host {host} has its own state of this store. This host starts without its links, modes and cache.\n"
        )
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

/// A state directory that an earlier mount has created.
struct Existing {
    directory: PathBuf,
    /// The content of its [`MOUNT_POINT_FILE`].
    holder: String,
}

impl Existing {
    /// Returns the directories whose name has one of `prefixes`, in the order of those and then of their numbers.
    fn list(parent: &Path, prefixes: &[String]) -> anyhow::Result<Vec<Existing>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(parent).with_context(|| format!("cannot list {}", parent.display()))? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            let number = name.rsplit('-').next().and_then(|number| number.parse::<usize>().ok());
            if let Some(rank) = prefixes.iter().position(|prefix| name.starts_with(prefix)).zip(number) {
                found.push((rank, parent.join(name)));
            }
        }
        found.sort();
        let describe = |(_, directory): (_, PathBuf)| {
            let holder = fs::read_to_string(directory.join(MOUNT_POINT_FILE)).unwrap_or_default();
            Existing { directory, holder }
        };
        Ok(found.into_iter().map(describe).collect())
    }

    fn host(&self) -> &str {
        self.holder.split(':').next().unwrap_or_default()
    }
}

fn is_on_local_disk(directory: &Path) -> bool {
    let mounts = HostMount::parse_table(&fs::read(HostMount::TABLE).unwrap_or_default());
    HostMount::containing(&mounts, directory).is_some_and(|mount| LOCAL_FILE_SYSTEMS.contains(&mount.fs_type.as_str()))
}

/// Returns the error for a damaged state directory. No backup of it exists, and the store needs none.
pub fn damaged(directory: &Path, cause: &str) -> anyhow::Error {
    anyhow!(
        "the state of this mount is damaged: {cause}. The store is not affected. To start again without this host's \
         links, modes, owners and cache, run: rm -r {}",
        types::shell_word(directory)
    )
}

fn read_id(directory: &Path) -> anyhow::Result<Option<u128>> {
    let path = directory.join(ID_FILE);
    let id = match fs::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        content => content.with_context(|| format!("cannot read {}", path.display()))?,
    };
    let id = u128::from_str_radix(String::from_utf8_lossy(&id).trim(), 16);
    id.map(Some).map_err(|_| damaged(directory, "its id is not a number"))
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
                bail!("cannot lock {}: {error}; pass --state-dir with a directory on a local disk", path.display())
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
