//! Prepares the directory at which `goosefs mount` mounts.

use super::private_files::{create_private, digest, open_lock};
use crate::cmd::fuse::describe_losses;
use crate::cmd::{format, place};
use ::fuse::{Config, Daemon, Mounted};
use anyhow::{Context as _, anyhow, bail, ensure};
use std::fs::File;
use std::path::{Path, PathBuf};

/// A directory without a live GooseFS mount. The user's other commands for it wait until this is dropped.
pub struct MountPoint {
    /// Absolute, and free of symbolic links.
    pub path: PathBuf,
    _lock: File,
}

impl MountPoint {
    /// Waits for a concurrent command, and fails if a mount is alive.
    ///
    /// A dead mount stays for now. If this command fails too, programs must not find the bare directory.
    pub fn claim(directory: &Path, state_parent: &Path) -> anyhow::Result<MountPoint> {
        let path = place::resolve(directory)?;
        let shown = path.display();
        let locks = state_parent.join(".locks");
        create_private(&locks).map_err(|error| anyhow!("{error:#}, with --state-dir or GOOSEFS_HOME"))?;
        let lock = open_lock(&locks.join(digest(&[&path.to_string_lossy()])))?;
        lock.lock().with_context(|| format!("cannot lock a file in {}", locks.display()))?;
        if Mounted::at_resolved(path.clone()).is_ok_and(|mounted| mounted.daemon() != Daemon::Exited) {
            let word = types::shell_word(&path);
            bail!("{shown} is already mounted; run `goosefs umount {word}`, or choose another directory");
        }
        ensure!(path.is_dir() || !path.exists(), "cannot mount at {shown}: it is not a directory");
        Ok(MountPoint { path, _lock: lock })
    }

    /// Fails if the mount would hide a directory that its servers use, or be inside it. They would wait for themselves.
    pub fn check_apart(&self, description: &str, directory: &Path) -> anyhow::Result<()> {
        let directory = place::resolve(directory)?;
        ensure!(
            !directory.starts_with(&self.path) && !self.path.starts_with(&directory),
            "cannot mount at {}: it overlaps {description}, {}; choose separate directories",
            self.path.display(),
            directory.display()
        );
        Ok(())
    }

    /// Creates the directory, or lets `config` replace the dead mount that covers it and reports that one's losses.
    pub fn prepare(&self, config: &mut Config) -> anyhow::Result<()> {
        if let Ok(dead) = Mounted::at_resolved(self.path.clone()) {
            if let Some(lost) = dead.lost_writes() {
                eprint!("{}", describe_losses(&dead, lost));
            }
            config.replaces_stale_mount = true;
            return Ok(());
        }
        format::create_directory(&self.path)
    }
}
