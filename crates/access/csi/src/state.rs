//! The state directory, with one subdirectory for each published volume.
//!
//! The plugin writes it, and the mounts process reads it as a member of the plugin's group. It belongs on a tmpfs,
//! because it holds credentials and must end with the node's mounts. A name is never reused, so a supervisor cannot
//! mistake a new mount at the same target for its own.

use crate::{Error, Volume};
use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

const VOLUME_FILE: &str = "volume.json";
const PREFIX: &str = "volume-";

pub(crate) struct VolumeDir(PathBuf);

impl VolumeDir {
    pub fn create(state_dir: &Path) -> Result<VolumeDir, Error> {
        let path = state_dir.join(format!("{PREFIX}{}", uuid::Uuid::new_v4().simple()));
        DirBuilder::new().mode(0o750).create(&path).map_err(Error::system("create", &path))?;
        Ok(VolumeDir(path))
    }

    pub fn list(state_dir: &Path) -> Result<Vec<VolumeDir>, Error> {
        let entries = fs::read_dir(state_dir).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.map_err(Error::system("list", state_dir))?.into_iter();
        let volumes = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX));
        Ok(volumes.map(|entry| VolumeDir(entry.path())).collect())
    }

    pub fn socket(&self) -> PathBuf {
        self.0.join("socket")
    }

    pub fn credential_file(&self) -> PathBuf {
        self.0.join("credential")
    }

    /// Returns `None` if the directory is being created or removed.
    pub fn volume(&self) -> Result<Option<Volume>, Error> {
        let path = self.0.join(VOLUME_FILE);
        let volume = fs::read(&path).and_then(|json| Ok(serde_json::from_slice(&json)?));
        if_exists(volume).map_err(Error::system("read", &path))
    }

    pub fn write_volume(&self, volume: &Volume) -> Result<(), Error> {
        let path = self.0.join(VOLUME_FILE);
        let json = serde_json::to_vec(volume).map_err(io::Error::from);
        json.and_then(|json| self.replace(&path, &json)).map_err(Error::system("write", &path))
    }

    pub fn write_credential(&self, credential: &str) -> Result<(), Error> {
        let path = self.credential_file();
        self.replace(&path, credential.as_bytes()).map_err(Error::system("write", &path))
    }

    /// Claims the volume for one supervisor until the result is dropped. Returns `None` if it is claimed or gone.
    pub fn try_claim(&self) -> Result<Option<File>, Error> {
        let directory = if_exists(File::open(&self.0)).map_err(Error::system("open", &self.0))?;
        Ok(directory.filter(|directory| directory.try_lock().is_ok()))
    }

    pub fn remove(&self) -> Result<(), Error> {
        if_exists(fs::remove_dir_all(&self.0)).map(drop).map_err(Error::system("remove", &self.0))
    }

    fn replace(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let mut file = tempfile::Builder::new().permissions(Permissions::from_mode(0o440)).tempfile_in(&self.0)?;
        file.write_all(content)?;
        file.persist(path)?;
        Ok(())
    }
}

/// Makes [`has_mounts_process`] true until the result is dropped. The lock is shared, because an upgrade runs two.
pub(crate) fn announce_mounts_process(state_dir: &Path) -> Result<File, Error> {
    let directory = File::open(state_dir).map_err(Error::system("open", state_dir))?;
    directory.lock_shared().map_err(Error::system("lock", state_dir))?;
    Ok(directory)
}

/// Returns whether a mounts process accepts new volumes.
pub fn has_mounts_process(state_dir: &Path) -> bool {
    File::open(state_dir).is_ok_and(|directory| matches!(directory.try_lock(), Err(TryLockError::WouldBlock)))
}

pub(crate) fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
