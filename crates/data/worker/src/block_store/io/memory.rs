//! An in-memory disk for tests. It injects faults, and loses unsynced data in a simulated crash.

use super::{BlockFile, BlockIo, DirectoryLock, FileSystemSpace, ListedEntry};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The kind of operation that a fault affects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FaultTarget {
    Read,
    Write,
    Sync,
    Create,
    Rename,
    List,
}

/// An injected fault. Among the operations of kind `on` whose path contains `path`, it lets `skip` succeed and then
/// fails `times` of them.
#[derive(Clone, Debug)]
pub struct Fault {
    pub on: FaultTarget,
    pub path: String,
    pub skip: u64,
    pub times: u64,
    /// The OS error number, for example 5 (EIO), 28 (ENOSPC) or 30 (EROFS).
    pub errno: i32,
}

#[derive(Clone, Default)]
struct Content {
    current: Vec<u8>,
    synced: Vec<u8>,
}

#[derive(Default)]
struct Disk {
    files: BTreeMap<PathBuf, Arc<Mutex<Content>>>,
    dirs: BTreeSet<PathBuf>,
    /// The files that survive a crash: the names as of the last sync of their directory.
    durable: BTreeMap<PathBuf, Arc<Mutex<Content>>>,
    locked: BTreeSet<PathBuf>,
    faults: Vec<Fault>,
    space_bytes: Option<u64>,
}

/// An in-memory disk. Clones share the same contents.
#[derive(Clone, Default)]
pub struct MemoryIo {
    disk: Arc<Mutex<Disk>>,
}

struct MemoryFile {
    io: MemoryIo,
    path: PathBuf,
    content: Arc<Mutex<Content>>,
}

struct MemoryLock {
    io: MemoryIo,
    path: PathBuf,
}

impl Drop for MemoryLock {
    fn drop(&mut self) {
        self.io.disk.lock().locked.remove(&self.path);
    }
}

fn to_usize(offset: u64) -> usize {
    usize::try_from(offset).expect("a file in memory is small")
}

impl MemoryIo {
    /// Injects a fault.
    pub fn fail(&self, fault: Fault) {
        self.disk.lock().faults.push(fault);
    }

    /// Removes all faults.
    pub fn heal(&self) {
        self.disk.lock().faults.clear();
    }

    /// Limits the total size of all files. Writes beyond it fail with ENOSPC.
    pub fn limit(&self, space_bytes: u64) {
        self.disk.lock().space_bytes = Some(space_bytes);
    }

    /// Returns the disk after a power failure, with only the synced names and bytes.
    pub fn crash(&self) -> MemoryIo {
        let disk = self.disk.lock();
        let mut after = Disk { dirs: disk.dirs.clone(), space_bytes: disk.space_bytes, ..Disk::default() };
        for (path, content) in &disk.durable {
            let synced = content.lock().synced.clone();
            let content = Arc::new(Mutex::new(Content { current: synced.clone(), synced }));
            after.files.insert(path.clone(), Arc::clone(&content));
            after.durable.insert(path.clone(), content);
        }
        MemoryIo { disk: Arc::new(Mutex::new(after)) }
    }

    /// Returns the disk after a power failure in which a random part of the unsynced changes survives. A file has its
    /// old content, its new content or a prefix of that. Each name is in its old or its new state.
    ///
    /// `below` returns a random number below its argument.
    pub fn crash_in_part(&self, mut below: impl FnMut(u64) -> u64) -> MemoryIo {
        let disk = self.disk.lock();
        let mut after = Disk { dirs: disk.dirs.clone(), space_bytes: disk.space_bytes, ..Disk::default() };
        let paths: BTreeSet<&PathBuf> = disk.durable.keys().chain(disk.files.keys()).collect();
        for path in paths {
            let (old, new) = (disk.durable.get(path), disk.files.get(path));
            let Some(content) = (if below(2) == 0 { old } else { new }) else { continue };
            let content = content.lock();
            let mut surviving = content.synced.clone();
            if content.current != content.synced && below(2) == 1 {
                surviving.clone_from(&content.current);
                if below(2) == 1 {
                    let safe = if surviving.starts_with(&content.synced) { content.synced.len() } else { 0 };
                    let rest = u64::try_from(surviving.len() - safe).expect("a file in memory is small");
                    surviving.truncate(safe + to_usize(below(rest + 1)));
                }
            }
            let content = Arc::new(Mutex::new(Content { current: surviving.clone(), synced: surviving }));
            after.files.insert(path.clone(), Arc::clone(&content));
            after.durable.insert(path.clone(), content);
        }
        MemoryIo { disk: Arc::new(Mutex::new(after)) }
    }

    /// Returns the disk after the process was killed: all writes survive, and all locks are released.
    pub fn kill(&self) -> MemoryIo {
        let disk = self.disk.lock();
        let mut after = Disk { dirs: disk.dirs.clone(), space_bytes: disk.space_bytes, ..Disk::default() };
        for (path, content) in &disk.files {
            let copy = Arc::new(Mutex::new(content.lock().clone()));
            after.files.insert(path.clone(), Arc::clone(&copy));
            if disk.durable.contains_key(path) {
                after.durable.insert(path.clone(), copy);
            }
        }
        MemoryIo { disk: Arc::new(Mutex::new(after)) }
    }

    /// Returns the paths of all files, sorted.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.disk.lock().files.keys().cloned().collect()
    }

    /// Flips one bit of a file, to simulate media corruption.
    pub fn flip(&self, path: &Path, offset: u64) {
        let file = Arc::clone(&self.disk.lock().files[path]);
        file.lock().current[to_usize(offset)] ^= 1;
    }

    fn check_fault(&self, on: FaultTarget, path: &Path) -> io::Result<()> {
        let text = path.to_string_lossy().into_owned();
        let mut disk = self.disk.lock();
        for fault in disk.faults.iter_mut().filter(|fault| fault.on == on && text.contains(&fault.path)) {
            if fault.skip > 0 {
                fault.skip -= 1;
            } else if fault.times > 0 {
                fault.times -= 1;
                return Err(io::Error::from_raw_os_error(fault.errno));
            }
        }
        Ok(())
    }

    fn used_bytes(&self) -> u64 {
        let files: Vec<_> = self.disk.lock().files.values().cloned().collect();
        files.iter().map(|file| u64::try_from(file.lock().current.len()).unwrap_or(u64::MAX)).sum()
    }
}

impl BlockIo for MemoryIo {
    fn make_dir(&self, path: &Path) -> io::Result<()> {
        self.check_fault(FaultTarget::Create, path)?;
        let mut disk = self.disk.lock();
        disk.dirs.extend(path.ancestors().map(Path::to_owned));
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<ListedEntry>> {
        self.check_fault(FaultTarget::List, dir)?;
        let disk = self.disk.lock();
        if !disk.dirs.contains(dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let name = |path: &Path| path.file_name().map(|name| name.to_string_lossy().into_owned());
        let is_child = |path: &&PathBuf| path.parent() == Some(dir);
        let dirs = disk.dirs.iter().filter(is_child).filter_map(|path| name(path));
        let mut entries: Vec<ListedEntry> = dirs.map(|name| ListedEntry { name, length: 0, is_dir: true }).collect();
        for (path, file) in disk.files.iter().filter(|(path, _)| path.parent() == Some(dir)) {
            let length = u64::try_from(file.lock().current.len()).unwrap_or(u64::MAX);
            entries.extend(name(path).map(|name| ListedEntry { name, length, is_dir: false }));
        }
        Ok(entries)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn BlockFile>> {
        self.check_fault(FaultTarget::Create, path)?;
        let mut disk = self.disk.lock();
        if !path.parent().is_some_and(|parent| disk.dirs.contains(parent)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        if disk.files.contains_key(path) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let content = Arc::new(Mutex::new(Content::default()));
        disk.files.insert(path.to_owned(), Arc::clone(&content));
        Ok(Arc::new(MemoryFile { io: self.clone(), path: path.to_owned(), content }))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn BlockFile>> {
        self.check_fault(FaultTarget::Read, path)?;
        let content = self.disk.lock().files.get(path).cloned().ok_or(io::ErrorKind::NotFound)?;
        Ok(Arc::new(MemoryFile { io: self.clone(), path: path.to_owned(), content }))
    }

    fn read(&self, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
        self.check_fault(FaultTarget::Read, path)?;
        let content = self.disk.lock().files.get(path).cloned().ok_or(io::ErrorKind::NotFound)?;
        let bytes = content.lock().current.clone();
        if u64::try_from(bytes.len()).is_ok_and(|length| length <= limit) {
            Ok(bytes)
        } else {
            Err(io::ErrorKind::InvalidData.into())
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.check_fault(FaultTarget::Rename, to)?;
        let mut disk = self.disk.lock();
        let content = disk.files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        disk.files.insert(to.to_owned(), content);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.lock().files.remove(path);
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.check_fault(FaultTarget::Sync, dir)?;
        let mut disk = self.disk.lock();
        let children: Vec<_> = disk
            .files
            .iter()
            .filter(|(path, _)| path.parent() == Some(dir))
            .map(|(p, c)| (p.clone(), Arc::clone(c)))
            .collect();
        disk.durable.retain(|path, _| path.parent() != Some(dir));
        disk.durable.extend(children);
        Ok(())
    }

    fn space(&self, _dir: &Path) -> io::Result<FileSystemSpace> {
        let total_bytes = self.disk.lock().space_bytes.unwrap_or(1 << 40);
        let free_bytes = total_bytes.saturating_sub(self.used_bytes());
        Ok(FileSystemSpace { total_bytes, free_bytes, total_files: 0, free_files: 0 })
    }

    fn lock(&self, path: &Path) -> io::Result<DirectoryLock> {
        if !self.disk.lock().locked.insert(path.to_owned()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Box::new(MemoryLock { io: self.clone(), path: path.to_owned() }))
    }
}

impl BlockFile for MemoryFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.io.check_fault(FaultTarget::Read, &self.path)?;
        let content = self.content.lock();
        let source = content
            .current
            .get(to_usize(offset)..to_usize(offset) + buffer.len())
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        buffer.copy_from_slice(source);
        Ok(())
    }

    fn read_now(&self, _buffer: &mut [u8], _offset: u64) -> io::Result<usize> {
        Err(io::ErrorKind::WouldBlock.into())
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.io.check_fault(FaultTarget::Write, &self.path)?;
        let end = to_usize(offset) + data.len();
        let grown = end.saturating_sub(self.content.lock().current.len());
        let limit = self.io.disk.lock().space_bytes;
        if limit.is_some_and(|limit| self.io.used_bytes() + u64::try_from(grown).unwrap_or(u64::MAX) > limit) {
            return Err(io::Error::from_raw_os_error(28));
        }
        let mut content = self.content.lock();
        if content.current.len() < end {
            content.current.resize(end, 0);
        }
        content.current[to_usize(offset)..end].copy_from_slice(data);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.io.check_fault(FaultTarget::Sync, &self.path)?;
        let mut content = self.content.lock();
        content.synced = content.current.clone();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_crash_keeps_synced_data_and_any_part_of_the_rest() {
        let (io, dir) = (MemoryIo::default(), Path::new("/d"));
        io.make_dir(dir).expect("in memory");
        let kept = io.create(&dir.join("kept")).expect("in memory");
        kept.write_at(b"ab", 0).expect("in memory");
        kept.sync().expect("in memory");
        io.sync_dir(dir).expect("in memory");
        kept.write_at(b"cd", 2).expect("in memory");
        io.create(&dir.join("new")).expect("in memory");
        let (mut lengths, mut names, mut seed) = (BTreeSet::new(), BTreeSet::new(), 1_u64);
        for _ in 0..200 {
            let after = io.crash_in_part(|bound| {
                seed = seed.wrapping_mul(0x5851_F42D_4C95_7F2D).wrapping_add(0x1405_7B7E_F767_814F);
                (seed >> 33) % bound
            });
            let content = after.read(&dir.join("kept"), 10).expect("its name was synced");
            assert!(content.starts_with(b"ab") && b"abcd".starts_with(&content[..]), "{content:?}");
            lengths.insert(content.len());
            names.insert(after.paths().len());
        }
        assert_eq!((lengths, names), (BTreeSet::from([2, 3, 4]), BTreeSet::from([1, 2])), "every outcome occurs");
    }
}
