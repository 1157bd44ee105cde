//! The file by which a state directory is recognised, wherever it is and whatever its name.

use crate::cmd::mount::identity::Identity;
use crate::cmd::mount::private_files::write_durably;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;

/// Releases before 0.7.0 neither write nor read it.
const FILE: &str = "record.json";
const MOUNT_POINTS_MAX: usize = 16;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// The name with which the directory was created. It also begins the name of the cache.
    pub name: String,
    /// A digest of the store's URI and endpoint.
    pub store: String,
    /// The latest comes first.
    pub mount_points: Vec<String>,
    /// The identity for which the cache was filled.
    pub identity: Option<Identity>,
    /// Ends the name of the cache. A new one drops the caches in every `--cache-dir`, also those that are absent now.
    pub cache_tag: u32,
    /// The time of the last mount, in milliseconds since the epoch.
    pub mounted_at: i64,
    /// A scan has found no file that exists only in the cache.
    pub is_all_uploaded: bool,
}

impl Record {
    /// Returns `None` if the directory has no record.
    pub fn read(directory: &Path) -> io::Result<Option<Record>> {
        match durable::read_small_text(&directory.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            text => Ok(Some(serde_json::from_str(&text?)?)),
        }
    }

    pub fn write(&self, directory: &Path) -> anyhow::Result<()> {
        write_durably(&directory.join(FILE), &serde_json::to_vec_pretty(self)?)
    }

    pub fn add_mount_point(&mut self, mount_point: &str) {
        self.mount_points.retain(|earlier| earlier != mount_point);
        self.mount_points.insert(0, mount_point.to_owned());
        self.mount_points.truncate(MOUNT_POINTS_MAX);
    }
}

/// Returns the tag of the first cache of the state with this id. Releases before 0.7.0 use no other.
pub fn first_cache_tag(id: u128) -> u32 {
    (id >> 96) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_sixteen_mount_points_are_kept() {
        let mut record = Record::default();
        for number in (0..20).chain([10]) {
            record.add_mount_point(&number.to_string());
        }
        assert_eq!(record.mount_points.join(" "), "10 19 18 17 16 15 14 13 12 11 9 8 7 6 5 4");
    }
}
