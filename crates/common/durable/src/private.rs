//! Closes a server's directories and logs to the other accounts of its host.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

const OTHERS: u32 = 0o007;
const GROUP: u32 = 0o070;
const STICKY: u32 = 0o1000;
/// Setgid and group-writable: the mode of a directory that a group shares on purpose, such as a Kubernetes volume.
const SHARED_BY_GROUP: u32 = 0o2020;

/// Restricts a directory or file that is open to every account to its owner. Its parents, a missing path and a mode
/// such as 0750 stay as they are. A failure is only logged, because some volumes have a fixed owner and mode.
pub fn make_private(path: &Path) {
    if let Err(error) = restrict(path) {
        tracing::warn!(path = %path.display(), %error, "cannot close this path to other accounts; use one that the server's account owns");
    }
}

fn restrict(path: &Path) -> io::Result<()> {
    // The code that opens the path reports why it is unusable.
    let Ok(metadata) = fs::metadata(path) else { return Ok(()) };
    let mode = metadata.permissions().mode();
    if mode & OTHERS == 0 || !(metadata.is_dir() || metadata.is_file()) {
        return Ok(());
    }
    if mode & STICKY != 0 {
        return Err(io::Error::other("it is a shared directory with the sticky bit"));
    }
    let removed = if mode & SHARED_BY_GROUP == SHARED_BY_GROUP { OTHERS } else { GROUP | OTHERS };
    fs::set_permissions(path, Permissions::from_mode(mode & !removed))
}

/// Opens a log for appending, and makes it and its rotated copies private. An existing `directory` keeps its mode,
/// because it may be one like `/var/log`.
pub fn open_private_log(directory: &Path, name: &str) -> io::Result<File> {
    if !directory.exists() {
        fs::create_dir_all(directory)?;
        make_private(directory);
    }
    let path = directory.join(name);
    let log = File::options().create(true).append(true).mode(0o600).open(&path)?;
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(name) && entry.file_type().is_ok_and(|it| it.is_file()) {
            make_private(&entry.path());
        }
    }
    Ok(log)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_deliberate_sharing_survives() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        for (before, after) in [(0o755, 0o700), (0o777, 0o700), (0o750, 0o750), (0o2775, 0o2770), (0o1777, 0o1777)] {
            fs::set_permissions(&dir, Permissions::from_mode(before))?;
            make_private(dir.path());
            assert_eq!(fs::metadata(&dir)?.permissions().mode() & 0o7777, after, "{before:o}");
        }
        Ok(())
    }
}
