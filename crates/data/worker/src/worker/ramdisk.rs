//! Logs a tuning hint when a storage directory is on a tmpfs without huge pages.

use crate::config::DirectoryConfig;
use std::path::Path;
use tier::Medium;
use tracing::info;
use types::HostMount;

/// Logs a hint for each MEM directory whose page size doubles the CPU cost of writes. Blocking.
pub fn advise(directories: &[DirectoryConfig]) {
    let Ok(table) = std::fs::read(HostMount::TABLE) else { return };
    let mounts = HostMount::parse_table(&table);
    for directory in directories.iter().filter(|directory| directory.medium == Medium::Mem) {
        let path = directory.path.canonicalize();
        if let Some(mount) = path.ok().and_then(|path| small_page_tmpfs(&mounts, &path)) {
            info!(
                dir = %directory.path.display(),
                "this tmpfs uses small pages, which doubles the CPU cost of writes; on Linux 6.14 or later, run as root: \
                 mount -o remount,huge=within_size {}",
                mount.display()
            );
        }
    }
}

/// Returns the mount point of the tmpfs that contains `path`, unless it has a `huge=` option.
fn small_page_tmpfs<'a>(mounts: &'a [HostMount], path: &Path) -> Option<&'a Path> {
    let mount = HostMount::containing(mounts, path)?;
    (mount.fs_type == "tmpfs" && !mount.options.contains("huge=")).then_some(mount.mount_point.as_path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tmpfs_is_reported_unless_it_has_a_huge_option() {
        let mounts = "\
            22 1 254:0 / / rw,relatime - ext4 /dev/root rw\n\
            26 22 0:23 / /dev/shm rw,relatime - tmpfs tmpfs rw,size=24683716k\n\
            31 22 0:30 / /mnt/ram rw - ext4 /dev/vdb rw\n\
            32 22 0:31 / /mnt/ram rw - tmpfs ram rw,huge=within_size\n";
        let mounts = HostMount::parse_table(mounts.as_bytes());
        let lookup = |path: &str| small_page_tmpfs(&mounts, path.as_ref());
        assert_eq!(lookup("/dev/shm/cache"), Some(Path::new("/dev/shm")));
        assert_eq!(lookup("/dev/shmem"), None);
        assert_eq!(lookup("/mnt/ram/cache"), None);
    }
}
