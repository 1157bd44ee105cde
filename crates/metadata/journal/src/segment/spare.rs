//! A pool of up to [`MAX_SPARES`] zero-filled or recycled files for future segments.
//!
//! Manages `spare-*.log` and `filling.tmp`. Batches left in a recycled file have an older generation and are ignored.

use super::format::u64_of;
use crate::Error;
use crate::disk::{Disk, DiskFile};
use std::path::{Path, PathBuf};

/// Maximum number of spare files; further ones are removed. With two, one stays in reserve when the other becomes a
/// segment.
const MAX_SPARES: usize = 2;
/// Bytes of zeros written per fill step. Writing them to the page cache takes well under a millisecond.
const FILL_STEP_BYTES: usize = 1 << 20;
const FILLING: &str = "filling.tmp";
const PREFIX: &str = "spare-";

pub(super) struct SparePool<D: Disk> {
    dir: PathBuf,
    segment_bytes: u64,
    ready: Vec<PathBuf>,
    /// The file that is being zero-filled, and the bytes written so far.
    filling: Option<(D::File, u64)>,
    /// The counter from which the next spare's name is derived.
    next: u64,
}

impl<D: Disk> SparePool<D> {
    /// Builds the pool from the files in `dir`. Keeps spares of the right length, and removes others and any partly
    /// filled file.
    pub(super) fn open(disk: &D, dir: &Path, segment_bytes: u64) -> Result<SparePool<D>, Error> {
        let mut spares = SparePool { dir: dir.to_path_buf(), segment_bytes, ready: Vec::new(), filling: None, next: 0 };
        for name in disk.list(dir).map_err(Error::io("list", dir))? {
            let path = dir.join(&name);
            if let Some(number) = spare_number(&name) {
                spares.next = spares.next.max(number + 1);
                let len = disk.open(&path).and_then(|file| file.len_bytes()).map_err(Error::io("open", &path))?;
                spares.keep_or_remove(disk, path, len)?;
            } else if name == FILLING {
                disk.remove(&path).map_err(Error::io("remove", &path))?;
            }
        }
        Ok(spares)
    }

    fn keep_or_remove(&mut self, disk: &D, path: PathBuf, bytes: u64) -> Result<(), Error> {
        if bytes == self.segment_bytes && self.ready.len() < MAX_SPARES {
            self.ready.push(path);
            return Ok(());
        }
        disk.remove(&path).map_err(Error::io("remove", &path))
    }

    /// Returns whether no spare is ready.
    pub(super) fn is_empty(&self) -> bool {
        self.ready.is_empty()
    }

    fn next_path(&mut self) -> PathBuf {
        self.next += 1;
        self.dir.join(format!("{PREFIX}{:016x}.log", self.next))
    }

    /// Removes a full-length file from the pool, creating one synchronously if none is ready.
    pub(super) fn take(&mut self, disk: &D) -> Result<(PathBuf, D::File), Error> {
        if let Some(path) = self.ready.pop() {
            let file = disk.open(&path).map_err(Error::io("open", &path))?;
            return Ok((path, file));
        }
        while self.fill_step(disk)? {}
        let path = self.ready.pop().expect("filling ends with a ready file");
        let file = disk.open(&path).map_err(Error::io("open", &path))?;
        Ok((path, file))
    }

    /// Writes the next chunk of zeros. Returns true while the pool is still empty. A failure abandons the partly filled
    /// file.
    pub(super) fn fill_step(&mut self, disk: &D) -> Result<bool, Error> {
        if !self.is_empty() {
            return Ok(false);
        }
        let path = self.dir.join(FILLING);
        let (file, filled) = match self.filling.take() {
            Some(filling) => filling,
            None => (self.create_filling_file(disk, &path)?, 0),
        };
        let step = FILL_STEP_BYTES.min(usize::try_from(self.segment_bytes - filled).unwrap_or(FILL_STEP_BYTES));
        file.write_at(&vec![0; step], filled).map_err(Error::io("fill", &path))?;
        let filled = filled + u64_of(step);
        if filled < self.segment_bytes {
            self.filling = Some((file, filled));
            return Ok(true);
        }
        file.sync().map_err(Error::io("sync", &path))?;
        let ready = self.next_path();
        disk.rename(&path, &ready).map_err(Error::io("rename", &path))?;
        self.ready.push(ready);
        Ok(false)
    }

    fn create_filling_file(&self, disk: &D, path: &Path) -> Result<D::File, Error> {
        match disk.remove(path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(Error::io("remove", path)(error));
            }
            Ok(()) | Err(_) => {}
        }
        let file = disk.create(path).map_err(Error::io("create", path))?;
        file.allocate(self.segment_bytes).map_err(Error::io("reserve space for", path))?;
        Ok(file)
    }

    /// Renames a purged segment to a spare. The rename is durable when this returns.
    pub(super) fn recycle(&mut self, disk: &D, segment: &Path, bytes: u64) -> Result<(), Error> {
        let spare = self.next_path();
        disk.rename(segment, &spare).map_err(Error::io("retire", segment))?;
        disk.sync_dir(&self.dir).map_err(Error::io("sync", &self.dir))?;
        self.keep_or_remove(disk, spare, bytes)
    }
}

fn spare_number(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_prefix(PREFIX)?.strip_suffix(".log")?, 16).ok()
}

/// Returns whether `name` is that of a spare or a partly filled file.
pub(super) fn is_spare_file(name: &str) -> bool {
    name == FILLING || spare_number(name).is_some()
}
