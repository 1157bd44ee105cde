//! Verifies that a store's FUSE file system is still mounted.
//!
//! After an unmount, the same paths lead into the directory that the mount covered. That directory is normally empty,
//! and must be neither listed nor written.

use super::message_of;
use crate::error::Failure;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

const FUSE_SUPER_MAGIC: rustix::fs::FsWord = 0x6573_5546;

pub(super) struct FuseMount {
    dir: PathBuf,
    /// The device number of the mount at the last full check, or 0.
    device: AtomicU64,
}

impl FuseMount {
    pub fn new(dir: PathBuf) -> FuseMount {
        FuseMount { dir, device: AtomicU64::new(0) }
    }

    /// Costs one `stat` while the mount is unchanged.
    pub fn check(&self) -> Result<(), Failure> {
        let reason = match self.is_mounted() {
            Ok(true) => return Ok(()),
            Ok(false) => "it is not the mount point of a FUSE file system".to_owned(),
            Err(error) => message_of(&error),
        };
        let message = format!("chdfs-fuse is not mounted at {} on this host ({reason})", self.dir.display());
        Err(Failure::NoStore { words: message })
    }

    fn is_mounted(&self) -> io::Result<bool> {
        let device = fs::metadata(&self.dir)?.dev();
        if device == self.device.load(Ordering::Relaxed) {
            return Ok(true);
        }
        // In a container, the covered directory can be a mount point too, so the type must also be checked.
        let is_mounted = device != fs::metadata(self.dir.join(".."))?.dev()
            && rustix::fs::statfs(&self.dir)?.f_type == FUSE_SUPER_MAGIC;
        if is_mounted {
            self.device.store(device, Ordering::Relaxed);
        }
        Ok(is_mounted)
    }
}

/// Returns whether libfuse gave `name` to a file that was deleted or replaced while open.
pub(super) fn is_deleted_file(name: &str) -> bool {
    name.strip_prefix(".fuse_hidden").is_some_and(|id| id.len() == 16 && id.bytes().all(|b| b.is_ascii_hexdigit()))
}
