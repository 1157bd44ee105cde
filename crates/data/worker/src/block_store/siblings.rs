//! Records the worker's directory list in each directory, so that a directory removed from the settings is drained even
//! across a restart.
//!
//! The list is `<dir>/directories.json`; see `design/formats/blocks.md`. An unreadable list is rewritten, which at worst
//! forgets a directory that was being drained.

use super::Inner;
use super::io::{BlockIo, DirectoryLock};
use super::layout::{Dir, FORMAT, Identity, write_atomically};
use crate::config::DirectoryConfig;
use crate::error::WorkerError;
use durable::Durability;
use serde::{Deserialize, Serialize};
use std::io::ErrorKind as IoKind;
use std::path::{Path, PathBuf};
use tier::{Medium, Watermarks};
use tracing::{info, warn};
use types::Ordinal;

pub(super) const NAME: &str = "directories.json";
const BYTES_MAX: u64 = 8 << 20;

/// A directory of this worker.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Sibling {
    path: PathBuf,
    tier: u8,
    medium: String,
}

impl Sibling {
    pub(super) fn new(path: &Path, tier: Ordinal, medium: Medium) -> Sibling {
        Sibling { path: path.to_owned(), tier: tier.0, medium: medium.name().to_owned() }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Siblings {
    format: u32,
    /// The directory in which this file was written. The file is ignored if it was copied or moved elsewhere.
    own: PathBuf,
    directories: Vec<Sibling>,
    /// Checksum of the other fields.
    crc32c: String,
}

impl Siblings {
    fn new(own: &Path, directories: &[Sibling]) -> Siblings {
        let (own, directories) = (own.to_owned(), directories.to_vec());
        let mut list = Siblings { format: FORMAT, own, directories, crc32c: String::new() };
        list.crc32c = list.checksum();
        list
    }

    fn checksum(&self) -> String {
        let mut text = format!("{} {}\n", self.format, self.own.display());
        for Sibling { path, tier, medium } in &self.directories {
            text += &format!("{medium} {tier} {}\n", path.display());
        }
        format!("{:08x}", crc32c::crc32c(text.as_bytes()))
    }
}

/// Reads the directory list stored in `root`. Returns an empty list if it is missing, invalid or was written elsewhere.
pub(super) fn read(io: &dyn BlockIo, root: &Path) -> Vec<Sibling> {
    let path = root.join(NAME);
    let bytes = match io.read(&path, BYTES_MAX) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == IoKind::NotFound => return Vec::new(),
        Err(error) => {
            warn!(file = %path.display(), %error, "cannot read the worker's previous directory list");
            return Vec::new();
        }
    };
    match serde_json::from_slice::<Siblings>(&bytes) {
        Ok(list) if list.format == FORMAT && list.crc32c == list.checksum() => {
            if list.own == root {
                list.directories
            } else {
                Vec::new()
            }
        }
        Ok(_) | Err(_) => {
            warn!(file = %path.display(), "the directory list is corrupt or from another release; rewriting it");
            Vec::new()
        }
    }
}

/// Finds and locks the directories that this worker still owns but that are no longer `configured`. The lists are read
/// from `working`, the usable configured directories.
pub(super) fn lock_former(
    io: &dyn BlockIo,
    working: Vec<&Dir>,
    configured: &[DirectoryConfig],
    identity: &Identity,
) -> Vec<(DirectoryConfig, DirectoryLock)> {
    let mut unconfigured: Vec<Sibling> = Vec::new();
    for sibling in working.into_iter().flat_map(|dir| read(io, &dir.root)) {
        let is_listed = unconfigured.iter().any(|other| other.path == sibling.path);
        if !is_listed && configured.iter().all(|config| config.path != sibling.path) {
            unconfigured.push(sibling);
        }
    }
    let mut directories = Vec::new();
    for Sibling { path, tier, medium } in unconfigured {
        let dir = Dir::new(types::DirIndex(0), path);
        let path = dir.root.display();
        let lock = match dir.identity(io) {
            Ok(Some(owner)) if owner.is_same_worker(identity) => {
                match io.lock(&dir.lock()) {
                    Err(error) if error.kind() == IoKind::WouldBlock => continue, // already in use under another path
                    locked => locked.map_err(|error| error.to_string()),
                }
            }
            Ok(Some(_)) => continue, // another worker owns it now
            Ok(None) => Err("it is missing".to_owned()),
            Err(error) => Err(error.sentence()),
        };
        match lock {
            Ok(lock) => {
                info!(dir = %path, "storage directory was removed from the settings; draining it");
                let (tier, medium) = (Ordinal(tier), Medium::from_name(&medium).unwrap_or(Medium::Hdd));
                let (path, watermarks) = (dir.root, Watermarks::default());
                directories.push((DirectoryConfig { path, tier, medium, quota_bytes: 0, watermarks }, lock));
            }
            Err(why) => warn!(
                dir = %path, why,
                "storage directory was removed from the settings and cannot be drained; blocks stored only there are lost \
                 unless it is configured again"
            ),
        }
    }
    directories
}

impl Inner {
    /// Writes the directory list to every working directory, including the `pending` ones that are about to be used. A
    /// failure at worst forgets a directory that is being drained.
    pub(super) fn write_siblings(&self, pending: &[&DirectoryConfig]) {
        let (mut list, mut roots) = (Vec::new(), Vec::new());
        for directory in self.existing_directories() {
            let root = &self.dir(directory.spec.index).root;
            list.push(Sibling::new(root, directory.spec.tier, directory.spec.medium));
            roots.extend((directory.shut.is_none() && !directory.is_lost()).then_some(root.as_path()));
        }
        for config in pending {
            list.retain(|other| other.path != config.path);
            list.push(Sibling::new(&config.path, config.tier, config.medium));
            roots.push(&config.path);
        }
        for root in roots.into_iter().filter(|root| read(self.io.as_ref(), root) != list) {
            let written = serde_json::to_vec_pretty(&Siblings::new(root, &list))
                .map_err(|error| WorkerError::Bug(error.to_string()))
                .and_then(|bytes| write_atomically(self.io.as_ref(), &root.join(NAME), &bytes, Durability::Full));
            if let Err(error) = written {
                warn!(dir = %root.display(), error = %error.sentence(), "cannot save the worker's directory list");
            }
        }
    }
}
