//! An exported file, which appears under its name only when it is complete and never replaces another file.

use anyhow::{Context as _, ensure};
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Dropping it without [`LocalFile::publish`] removes the data.
pub struct LocalFile {
    path: PathBuf,
    temporary: PathBuf,
    /// `None` after [`LocalFile::close`].
    file: Option<File>,
    length: u64,
}

impl LocalFile {
    /// Fails if `name` exists in `directory`.
    pub fn create(directory: &Path, name: &str) -> anyhow::Result<LocalFile> {
        let path = directory.join(name);
        ensure!(path.symlink_metadata().is_err(), "{} exists; remove it or choose another directory", path.display());
        let temporary = directory.join(format!(".{name}.partial-{}", std::process::id()));
        Ok(LocalFile { file: Some(create_private(&temporary)?), path, temporary, length: 0 })
    }

    pub fn length(&self) -> u64 {
        self.length
    }

    pub fn append(&mut self, data: &[u8]) -> anyhow::Result<()> {
        let file = self.file.as_mut().expect("a closed file is not written");
        file.write_all(data).with_context(|| format!("cannot write {}", self.path.display()))?;
        self.length += u64::try_from(data.len())?;
        Ok(())
    }

    /// Syncs the data and releases the descriptor.
    pub fn close(&mut self) -> anyhow::Result<()> {
        let synced = self.file.take().map_or(Ok(()), |file| file.sync_all());
        synced.with_context(|| format!("cannot write {}", self.path.display()))
    }

    /// Gives the file its name durably, because the operator may drop the only other copy next.
    pub fn publish(mut self) -> anyhow::Result<PathBuf> {
        self.close()?;
        // This claims the name. Not every file system has hard links or a rename that refuses to replace.
        create_private(&self.path)?;
        let directory = self.path.parent().expect("the path has a directory");
        let renamed = fs::rename(&self.temporary, &self.path).and_then(|()| File::open(directory)?.sync_all());
        renamed.with_context(|| format!("cannot write {}", self.path.display()))?;
        Ok(self.path.clone())
    }
}

impl Drop for LocalFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.temporary);
    }
}

/// Creates a new file that only its owner can read, because the original permissions are lost.
fn create_private(path: &Path) -> anyhow::Result<File> {
    let created = File::options().write(true).create_new(true).mode(0o600).open(path);
    created.with_context(|| format!("cannot create {}", path.display()))
}
