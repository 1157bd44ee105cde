//! Keeps a worker from filling the empty mount point of a cache disk that is not mounted.
//!
//! The worker's work directory records the mount point of each storage directory. An empty directory alone proves
//! nothing: it may be new, or on an instance disk that was wiped. The check reads the mount table instead of the disks,
//! which may hang, so it does not follow symbolic links.

use super::format::WORKER_MARKER;
use ::worker::WorkerConfig;
use anyhow::bail;
use nix::unistd::{AccessFlags, access};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use tier::Medium;
use types::HostMount;

const RECORD_FILE: &str = "mount-points.json";

/// The mount point of each storage directory that is on another file system than the work directory.
type Record = BTreeMap<PathBuf, PathBuf>;

/// Fails if the worker would create a new cache in place of a disk that is not mounted. Otherwise records the current
/// mount points.
pub fn check(config: &WorkerConfig) -> anyhow::Result<()> {
    update(config, |directory, mount_point| {
        // The worker itself skips a directory that it cannot write, and reports it as failed.
        let existing = directory.ancestors().find(|ancestor| ancestor.exists());
        if existing.is_some_and(|existing| access(existing, AccessFlags::W_OK).is_ok()) {
            bail!(
                "cannot use the storage directory {}: its disk is not mounted at {}; mount it, remove the directory \
                 from the settings, or run `goosefs formatWorker -s` to use the directory without that disk",
                directory.display(),
                mount_point.display()
            );
        }
        Ok(false)
    })
}

/// Records the current mount points, and forgets disks that are no longer mounted.
pub fn accept(config: &WorkerConfig) -> anyhow::Result<()> {
    update(config, |_, _| Ok(true))
}

/// Updates the record. `may_forget` decides about each directory without a cache whose mount point has disappeared.
fn update(config: &WorkerConfig, may_forget: impl Fn(&Path, &Path) -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let Ok(table) = fs::read(HostMount::TABLE) else { return Ok(()) };
    let mounts = HostMount::parse_table(&table);
    let file = config.work_dir.join(RECORD_FILE);
    let old: Record = fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
    let mut new = old.clone();
    for directory in config.directories.iter().filter(|directory| directory.medium != Medium::Mem) {
        let path = &directory.path;
        let current = HostMount::containing(&mounts, path).map(|mount| mount.mount_point.as_path());
        if let Some(mount_point) = old.get(path)
            && current.is_none_or(|current| !current.starts_with(mount_point))
            && !path.join(WORKER_MARKER).exists()
            && !may_forget(path, mount_point)?
        {
            continue;
        }
        match current.filter(|mount_point| !config.work_dir.starts_with(mount_point)) {
            Some(mount_point) => new.insert(path.clone(), mount_point.to_owned()),
            None => new.remove(path),
        };
    }
    if new != old {
        let bytes = serde_json::to_vec_pretty(&new)?;
        if let Err(error) = fs::create_dir_all(&config.work_dir).and_then(|()| durable::write(&file, &[&bytes])) {
            eprintln!("goosefs: cannot record the mount points of the cache disks in {}: {error}", file.display());
        }
    }
    Ok(())
}
