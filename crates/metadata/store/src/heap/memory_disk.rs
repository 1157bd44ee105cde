//! An in-memory [`HeapDisk`] with simulated power failures.

use super::HeapDisk;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// In-memory directories with simulated power failures, for tests and the simulator. Clones share the same directories.
#[derive(Clone)]
pub struct MemoryDisk {
    dir: PathBuf,
    tree: Arc<Mutex<Tree>>,
}

#[derive(Default)]
struct Tree {
    dirs: BTreeMap<PathBuf, BTreeMap<String, Vec<u8>>>,
    /// Half steps remaining until the power fails. `None` means that it never fails.
    half_steps_left: Option<u64>,
}

impl MemoryDisk {
    /// Creates a disk with one empty directory, `dir`.
    pub fn new(dir: impl Into<PathBuf>) -> MemoryDisk {
        let dir = dir.into();
        let tree = Tree { dirs: [(dir.clone(), BTreeMap::new())].into(), half_steps_left: None };
        MemoryDisk { dir, tree: Arc::new(Mutex::new(tree)) }
    }

    /// Returns a handle to the directory `dir` on the same disk, if it exists.
    pub fn at(&self, dir: &Path) -> Option<MemoryDisk> {
        let exists = self.tree.lock().dirs.contains_key(dir);
        exists.then(|| MemoryDisk { dir: dir.to_owned(), tree: self.tree.clone() })
    }

    /// Cuts the power after `half_steps`. Each mutation takes two: one before it takes effect and one before it is
    /// acknowledged. Without power, every operation fails.
    pub fn cut_power_after(&self, half_steps: u64) {
        self.tree.lock().half_steps_left = Some(half_steps);
    }

    /// Returns whether the power has failed.
    pub fn is_powered_off(&self) -> bool {
        self.tree.lock().half_steps_left == Some(0)
    }

    /// Restores the power and cancels any scheduled failure.
    pub fn restore_power(&self) {
        self.tree.lock().half_steps_left = None;
    }

    fn mutate<R>(&self, mutation: impl FnOnce(&mut Tree) -> io::Result<R>) -> io::Result<R> {
        let mut tree = self.tree.lock();
        tree.half_step()?;
        let result = mutation(&mut tree)?;
        tree.half_step()?;
        Ok(result)
    }

    fn with_files<R>(&self, with_files: impl FnOnce(&BTreeMap<String, Vec<u8>>) -> io::Result<R>) -> io::Result<R> {
        let tree = self.tree.lock();
        match tree.half_steps_left {
            Some(0) => Err(power_off_error()),
            Some(_) | None => with_files(tree.dirs.get(&self.dir).ok_or(io::ErrorKind::NotFound)?),
        }
    }
}

impl Tree {
    fn half_step(&mut self) -> io::Result<()> {
        match &mut self.half_steps_left {
            Some(0) => Err(power_off_error()),
            Some(remaining) => {
                *remaining -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }
}

fn power_off_error() -> io::Error {
    io::Error::other("the power is off")
}

impl HeapDisk for MemoryDisk {
    fn place(&self) -> &Path {
        &self.dir
    }
    fn list(&self) -> io::Result<Vec<String>> {
        self.with_files(|files| Ok(files.keys().cloned().collect()))
    }
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        self.with_files(|files| files.get(name).cloned().ok_or_else(|| io::ErrorKind::NotFound.into()))
    }
    fn replace(&self, name: &str, parts: &[&[u8]]) -> io::Result<()> {
        self.mutate(|tree| {
            let files = tree.dirs.get_mut(&self.dir).ok_or(io::ErrorKind::NotFound)?;
            files.insert(name.to_owned(), parts.concat());
            Ok(())
        })
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.mutate(|tree| {
            let files = tree.dirs.get_mut(&self.dir).ok_or(io::ErrorKind::NotFound)?;
            files.remove(name).map(|_| ()).ok_or_else(|| io::ErrorKind::NotFound.into())
        })
    }
    fn create_dir(&self, dir: &Path, files: &[(&str, &[u8])]) -> io::Result<()> {
        self.mutate(|tree| {
            if tree.dirs.contains_key(dir) {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            let files = files.iter().map(|(name, bytes)| (String::from(*name), bytes.to_vec())).collect();
            tree.dirs.insert(dir.to_owned(), files);
            Ok(())
        })
    }
}
