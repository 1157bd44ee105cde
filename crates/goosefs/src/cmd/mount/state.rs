//! The state directory of a private cluster: its journal, metadata, keys, spool and log.
//!
//! `existing` finds the directories of a store, `choice` decides among them, and this module locks the result.
//! Concurrent mounts of one store get numbered directories.

mod choice;
mod existing;
mod holder;
mod record;

use super::private_files::{create_private, digest, open_lock, write_durably};
use super::store::Store;
use super::{StoreArgs, cache};
use crate::cmd::place;
use crate::settings::Settings;
use ::master::MasterConfig;
use anyhow::{Context as _, anyhow, bail};
use choice::{Choice, Holder, Obstacle, PassedOver, Request};
use existing::Existing;
use record::Record;
use rpc::{SystemClock, SystemEntropy};
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use types::{Clock, Entropy};

/// Holds [`State::id`]. A directory without it was never completely formatted.
const ID_FILE: &str = "id";
const LOCK_FILE: &str = "lock";
/// Holds the host and the mount point that used the directory last.
const MOUNT_POINT_FILE: &str = "mount-point";
/// Marks a directory that a host has used through a shared file system. To the server of that, it looks local.
const SHARED_FILE: &str = "shared";
const SITE_FILE: &str = "client-site.properties";
const DIRECTORIES_MAX: usize = 10_000;
/// How long to wait for the servers of the previous mount at the same point. They stop shortly after a plain
/// `fusermount3 -u`, but stay after a lazy one until the last file is closed.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A state directory that this process has locked.
pub struct State {
    pub directory: PathBuf,
    /// A random number that ties the cache to this metadata. It is also the identity of the worker.
    pub id: u128,
    is_formatted: bool,
    /// Takes effect with [`State::save_record`].
    record: Record,
    /// The tag of the cache that the previous mount has used.
    former_cache_tag: u32,
    request: Request,
    /// A line for the user about other state that this mount does not use.
    notice: String,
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
    /// Locks the directory in `parent` that [`choice::choose`] selects.
    pub async fn open(parent: &Path, args: &StoreArgs, store: &Store, mount_point: &Path) -> anyhow::Result<State> {
        let request = Request {
            host: rustix::system::uname().nodename().to_string_lossy().into_owned(),
            mount_point: mount_point.to_string_lossy().into_owned(),
            identity: store.identity.clone(),
            trusts_other_hosts: args.state_dir.is_some(),
            ignores_held_state: args.ignore_held_state,
        };
        let started = Instant::now();
        let mut found = existing::list(parent, store)?;
        loop {
            let candidates: Vec<_> = found.iter().map(|it| it.candidate.clone()).collect();
            match choice::choose(&request, &candidates) {
                // Only the chosen directory is tried, because a test of a lock would mislead a concurrent mount.
                Choice::Adopt { index, keeps_cache, passed_over } => match try_lock(&found[index].directory)? {
                    Some(lock) => {
                        let state = State::adopt(&found[index], keeps_cache, request, lock)?;
                        return Ok(state.beside(passed_over, &found, store));
                    }
                    None => found[index].candidate.holder = Some(Holder::Unexamined),
                },
                Choice::Create { passed_over } => {
                    return Ok(State::create(parent, store, request, &found)?.beside(passed_over, &found, store));
                }
                Choice::Wait(_) if started.elapsed() < PREDECESSOR_TIMEOUT => {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    found = existing::list(parent, store)?;
                }
                Choice::Wait(index) => {
                    let held = &mut found[index];
                    let holder = holder::examine(&held.directory, store).await;
                    let has_ended = try_lock(&held.directory)?.is_some();
                    held.candidate.holder = (!has_ended).then_some(holder);
                }
                Choice::RefuseHeld(index) => return Err(still_held(&found[index].directory, mount_point)),
                Choice::RefuseCopies(first, second) => bail!(
                    "{} and {} are copies of one state; move the one that you do not want out of {}",
                    found[first].directory.display(),
                    found[second].directory.display(),
                    parent.display()
                ),
            }
        }
    }

    fn adopt(existing: &Existing, keeps_cache: bool, request: Request, lock: File) -> anyhow::Result<State> {
        let mut record = existing.record.clone();
        if !keeps_cache {
            record.cache_tag = record::first_cache_tag(SystemEntropy.next_u128());
            // A command of an earlier release may have written to the cache since the last scan.
            record.is_all_uploaded = false;
        }
        Ok(State {
            directory: existing.directory.clone(),
            id: read_id(&existing.directory)?,
            is_formatted: true,
            record,
            former_cache_tag: existing.record.cache_tag,
            request,
            notice: String::new(),
            _lock: lock,
        })
    }

    /// Locks the first numbered directory that is not in use. Its name has the host if other hosts can see it.
    fn create(parent: &Path, store: &Store, request: Request, found: &[Existing]) -> anyhow::Result<State> {
        let mut prefix = existing::name_prefix(parent, store, &store.addresses()[0]);
        let is_shared = !existing::is_on_local_disk(parent) || found.iter().any(|it| it.candidate.is_shared);
        if is_shared && !request.trusts_other_hosts {
            prefix = format!("{prefix}{}-", digest(&[&request.host]));
        }
        for number in 1..=DIRECTORIES_MAX {
            let name = format!("{prefix}{number}");
            let directory = parent.join(&name);
            // A directory that was renamed still has the cache of this name.
            if existing::is_formatted(&directory) || found.iter().any(|it| it.record.name == name) {
                continue;
            }
            let Some(lock) = try_lock(&directory)? else { continue };
            let id = SystemEntropy.next_u128();
            let cache_tag = record::first_cache_tag(id);
            return Ok(State {
                directory,
                id,
                is_formatted: false,
                record: Record { name, cache_tag, is_all_uploaded: true, ..Record::default() },
                former_cache_tag: cache_tag,
                request,
                notice: String::new(),
                _lock: lock,
            });
        }
        bail!("{} has {DIRECTORIES_MAX} state directories in {} already", store.uri, parent.display())
    }

    /// Completes the record, and describes the state that this mount does not use.
    fn beside(mut self, passed_over: Option<PassedOver>, found: &[Existing], store: &Store) -> State {
        self.record.store = digest(&[&store.addresses()[0]]);
        self.record.identity = Some(self.request.identity.clone());
        self.record.add_mount_point(&self.request.mount_point);
        // With a time of 0, this state yields to the held one when that is free again.
        let is_stand_in = found.iter().any(|it| it.candidate.holder == Some(Holder::WithChanges));
        self.record.mounted_at = if is_stand_in { 0 } else { SystemClock.unix().0 };
        if let Some(PassedOver { index, obstacle }) = passed_over {
            let other = found[index].directory.display();
            let cause = match obstacle {
                Obstacle::OtherHost => {
                    format!("The host {} has its own state of this store", found[index].candidate.host)
                }
                Obstacle::OtherIdentity => format!("The state in {other} is for another uid or other credentials"),
                Obstacle::Held => format!("Another mount holds the state in {other}"),
            };
            self.notice = format!("{cause}. This mount starts without its links, modes and cache.\n");
        }
        self
    }

    /// Returns lines for the user about links, modes and cached files that this mount lacks.
    pub fn notices(&self) -> String {
        let mut notices = self.notice.clone();
        if self.drops_cache() {
            notices
                .push_str("The cache may have been filled for another user, so this mount starts with an empty one.\n");
        }
        notices
    }

    /// Formats the master at the first mount, or again if that was interrupted.
    pub fn format_once(&self, master: &MasterConfig) -> anyhow::Result<()> {
        if self.is_formatted {
            return Ok(());
        }
        ::master::format(master, &SystemEntropy, true)?;
        // No other mount must find the directory without its host and identity.
        self.write_record(&self.record)?;
        write_durably(&self.directory.join(ID_FILE), format!("{:032x}\n", self.id).as_bytes())
    }

    /// Gives the directory to this mount point and identity. The former cache is lost from here on, if it is dropped.
    pub fn save_record(&self, is_all_uploaded: bool) -> anyhow::Result<()> {
        if !self.is_formatted {
            return Ok(());
        }
        self.write_record(&Record { is_all_uploaded, ..self.record.clone() })
    }

    fn write_record(&self, record: &Record) -> anyhow::Result<()> {
        record.write(&self.directory)?;
        if !self.request.trusts_other_hosts && !existing::is_on_local_disk(&self.directory) {
            write_durably(&self.directory.join(SHARED_FILE), &[])?;
        }
        let last_use = format!("{}:{}\n", self.request.host, self.request.mount_point);
        write_durably(&self.directory.join(MOUNT_POINT_FILE), last_use.as_bytes())
    }

    /// Returns false if some files may exist only in the cache.
    pub fn is_all_uploaded(&self) -> bool {
        self.record.is_all_uploaded
    }

    pub fn drops_cache(&self) -> bool {
        self.record.cache_tag != self.former_cache_tag
    }

    /// Returns the cache of this mount below `parent`.
    pub fn cache(&self, parent: &Path) -> PathBuf {
        cache::directory_for(parent, &self.record.name, self.record.cache_tag)
    }

    /// Returns the cache of the previous mount below `parent`.
    pub fn former_cache(&self, parent: &Path) -> PathBuf {
        cache::directory_for(parent, &self.record.name, self.former_cache_tag)
    }

    /// Returns a cache below `parent` that no other mount continues with.
    pub fn temporary_cache(&self, parent: &Path) -> PathBuf {
        cache::directory_for(parent, &format!("{}-read-only", self.record.name), record::first_cache_tag(self.id))
    }

    /// Returns the site file of the cluster's clients.
    pub fn site_file(&self) -> PathBuf {
        self.directory.join(SITE_FILE)
    }
}

/// Returns the error for a damaged state directory. No backup of it exists, and the store needs none.
pub fn damaged(directory: &Path, cause: &str) -> anyhow::Error {
    anyhow!(
        "the state of this mount is damaged: {cause}. The store is not affected. To start again without this host's \
         links, modes, owners and cache, run: rm -r {}",
        types::shell_word(directory)
    )
}

fn still_held(directory: &Path, mount_point: &Path) -> anyhow::Error {
    let process = holder::process_id(directory).map(|id| format!(" as process {id}")).unwrap_or_default();
    anyhow!(
        "the previous mount at {} still runs{process}, and holds the links and modes in {}; stop the containers and \
         programs that still use it, or pass --ignore-held-state to mount without them, which may open private \
         directories",
        mount_point.display(),
        directory.display()
    )
}

fn read_id(directory: &Path) -> anyhow::Result<u128> {
    let path = directory.join(ID_FILE);
    let id = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
    u128::from_str_radix(String::from_utf8_lossy(&id).trim(), 16)
        .map_err(|_| damaged(directory, "its id is not a number"))
}

/// Creates the directory if it is missing. Returns `None` if another process has locked it.
fn try_lock(directory: &Path) -> anyhow::Result<Option<File>> {
    create_private(directory)?;
    let path = directory.join(LOCK_FILE);
    let file = open_lock(&path)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => {
            bail!("cannot lock {}: {error}; pass --state-dir with a directory on a local disk", path.display())
        }
    }
}
