//! The file systems that are mounted on this host, as proc_pid_mountinfo(5) lists them.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

/// The directory that ext4 creates in the root of a file system. It is not content, and only root may read it.
pub const LOST_FOUND: &str = "lost+found";

/// One line of the kernel's mount table.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct HostMount {
    pub id: u64,
    /// The id of the mount that has the mount point.
    pub parent_id: u64,
    /// `major:minor`.
    pub device: String,
    /// The file or directory that is mounted, as a path in its file system.
    pub root: PathBuf,
    pub mount_point: PathBuf,
    pub fs_type: String,
    /// The options of the file system, separated by commas.
    pub options: String,
}

impl HostMount {
    /// The file that lists the mounts of this process's mount namespace.
    pub const TABLE: &str = "/proc/self/mountinfo";

    /// Parses the contents of [`HostMount::TABLE`], and skips malformed lines.
    pub fn parse_table(table: &[u8]) -> Vec<HostMount> {
        table.split(|byte| *byte == b'\n').filter_map(parse_line).collect()
    }

    /// Returns the nearest mount at or above `path`. Of several mounts at one point, the last one is visible.
    pub fn containing<'a>(mounts: &'a [HostMount], path: &Path) -> Option<&'a HostMount> {
        path.ancestors().find_map(|ancestor| mounts.iter().rfind(|mount| mount.mount_point == ancestor))
    }
}

fn parse_line(line: &[u8]) -> Option<HostMount> {
    let text = |field| String::from_utf8_lossy(field).into_owned();
    let mut fields = line.split(|byte| *byte == b' ');
    let id = text(fields.next()?).parse().ok()?;
    let parent_id = text(fields.next()?).parse().ok()?;
    let device = text(fields.next()?);
    let root = unescape(fields.next()?);
    let mount_point = unescape(fields.next()?);
    fields.find(|field| *field == b"-")?;
    let fs_type = text(fields.next()?);
    let options = text(fields.nth(1)?);
    Some(HostMount { id, parent_id, device, root, mount_point, fs_type, options })
}

/// Decodes octal escapes such as `\040`.
fn unescape(mut field: &[u8]) -> PathBuf {
    let mut path = Vec::new();
    while let Some((&first, rest)) = field.split_first() {
        let digits = rest.get(..3).filter(|_| first == b'\\');
        let escaped = digits.and_then(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok());
        path.push(escaped.unwrap_or(first));
        field = if escaped.is_some() { &rest[3..] } else { rest };
    }
    OsString::from_vec(path).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_mount_point_is_found() {
        let mounts = HostMount::parse_table(b"1 0 8:1 / / rw - ext4 a rw\n2 1 8:2 / /ssd\\0401 rw - ext4 b rw\n");
        for (path, mount_point) in [("/ssd 1/cache", "/ssd 1"), ("/ssd 1/", "/ssd 1"), ("/ssd 10/cache", "/")] {
            let found = HostMount::containing(&mounts, Path::new(path)).expect("the root is mounted");
            assert_eq!(found.mount_point, Path::new(mount_point), "{path}");
        }
    }
}
