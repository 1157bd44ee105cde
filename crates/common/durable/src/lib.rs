//! Atomic file replacement: write a temporary file, sync it, rename it, sync the directory.
//!
//! [`write()`] and [`replace`] do all four steps. Callers that open the temporary file themselves, or that inject disk
//! faults, use [`commit`]. All functions block. This is separate from `types` so that the pure crates have no file IO.

mod private;
mod small;

pub use private::{make_private, open_private_log};
pub use small::{SMALL_FILE_BYTES_MAX, read_small, read_small_text};

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

const PARTIAL_SUFFIX: &str = ".partial";

/// The guarantee that a replacement gives after a power failure. Running processes never see a partial file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Durability {
    /// No sync: the file may be old, new or truncated.
    None,
    /// One sync: the file is complete, but may be the old one.
    Contents,
    /// Two syncs: the file is the new one.
    Full,
}

/// The file system calls that [`commit`] makes. The `path` of an open file is passed for error messages.
pub trait FileOps {
    type File: ?Sized;
    type Error;

    fn sync_file(&self, file: &Self::File, path: &Path) -> Result<(), Self::Error>;
    /// Like `sync_file`, but may skip metadata that is not needed to read the file.
    fn sync_data(&self, file: &Self::File, path: &Path) -> Result<(), Self::Error> {
        self.sync_file(file, path)
    }
    fn rename(&self, from: &Path, to: &Path) -> Result<(), Self::Error>;
    fn sync_dir(&self, dir: &Path) -> Result<(), Self::Error>;
}

/// The operating system's file system.
pub struct Os;

impl FileOps for Os {
    type File = File;
    type Error = io::Error;

    fn sync_file(&self, file: &File, _path: &Path) -> io::Result<()> {
        file.sync_all()
    }
    fn sync_data(&self, file: &File, _path: &Path) -> io::Result<()> {
        file.sync_data()
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }
}

/// Replaces `path` with `file`, which the caller has written at `temporary` in the same directory.
pub fn commit<O: FileOps>(
    ops: &O,
    file: &O::File,
    temporary: &Path,
    path: &Path,
    durability: Durability,
) -> Result<(), O::Error> {
    // Without this sync the rename may reach the disk before the contents.
    match durability {
        Durability::None => {}
        Durability::Contents => ops.sync_data(file, temporary)?,
        Durability::Full => ops.sync_file(file, temporary)?,
    }
    ops.rename(temporary, path)?;
    if durability == Durability::Full {
        ops.sync_dir(parent(path))?;
    }
    Ok(())
}

/// Creates or replaces `path` with the concatenated `parts`, with [`Durability::Full`]. Overwrites `temporary`.
pub fn replace(temporary: &Path, path: &Path, parts: &[&[u8]]) -> io::Result<()> {
    let mut file = File::create(temporary)?;
    parts.iter().try_for_each(|part| file.write_all(part))?;
    commit(&Os, &file, temporary, path, Durability::Full)
}

/// Calls [`replace`] with the temporary name from [`partial`].
pub fn write(path: &Path, parts: &[&[u8]]) -> io::Result<()> {
    replace(&partial(path), path, parts)
}

/// Appends `.partial` to `path`.
pub fn partial(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(PARTIAL_SUFFIX);
    name.into()
}

/// Returns whether `name` is a temporary name from [`partial`].
pub fn is_partial(name: &str) -> bool {
    name.ends_with(PARTIAL_SUFFIX)
}

/// Renames a file or directory and makes the new name durable.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)
}

/// Syncs the directory that contains `path`.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    Os.sync_dir(parent(path))
}

/// Removes a directory tree if it exists, such as one left by an interrupted replacement. Does not sync.
pub fn remove_dir(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    struct Recorder {
        calls: RefCell<Vec<String>>,
        failing: Option<&'static str>,
    }

    impl Recorder {
        fn call(&self, name: &str, path: &Path) -> Result<(), ()> {
            self.calls.borrow_mut().push(format!("{name} {}", path.display()));
            if self.failing == Some(name) { Err(()) } else { Ok(()) }
        }
    }

    impl FileOps for Recorder {
        type File = ();
        type Error = ();

        fn sync_file(&self, _file: &(), path: &Path) -> Result<(), ()> {
            self.call("sync_file", path)
        }
        fn sync_data(&self, _file: &(), path: &Path) -> Result<(), ()> {
            self.call("sync_data", path)
        }
        fn rename(&self, _from: &Path, to: &Path) -> Result<(), ()> {
            self.call("rename", to)
        }
        fn sync_dir(&self, dir: &Path) -> Result<(), ()> {
            self.call("sync_dir", dir)
        }
    }

    fn calls(durability: Durability, failing: Option<&'static str>) -> Vec<String> {
        let ops = Recorder { calls: RefCell::default(), failing };
        let result = commit(&ops, &(), Path::new("f.new"), Path::new("f"), durability);
        assert_eq!(result.is_err(), failing.is_some());
        ops.calls.into_inner()
    }

    #[test]
    fn durability_selects_the_syncs_around_the_rename() {
        assert_eq!(calls(Durability::None, None), ["rename f"]);
        assert_eq!(calls(Durability::Contents, None), ["sync_data f.new", "rename f"]);
        assert_eq!(calls(Durability::Full, None), ["sync_file f.new", "rename f", "sync_dir ."]);
    }

    #[test]
    fn commit_stops_at_the_first_error() {
        assert_eq!(calls(Durability::Full, Some("sync_file")), ["sync_file f.new"]);
        assert_eq!(calls(Durability::Full, Some("rename")), ["sync_file f.new", "rename f"]);
        assert_eq!(calls(Durability::Full, Some("sync_dir")).len(), 3);
    }

    #[test]
    fn write_replaces_the_file_and_a_stale_temporary_file() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("f");
        write(&path, &[b"old"])?;
        fs::write(partial(&path), "left by an interrupted write")?;
        write(&path, &[b"ne", b"w"])?;
        assert_eq!(fs::read(&path)?, b"new");
        assert!(!partial(&path).exists());
        Ok(())
    }
}
