//! A mounted file system, through blocking system calls.

use super::{CALL_BYTES, Content, Target};
use anyhow::Result;
use rustix::fs::{Mode, OFlags};
use std::cell::RefCell;
use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;

thread_local! {
    /// The read buffer. Each call in flight has its own thread, so concurrent calls never share a buffer.
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; CALL_BYTES]);
}

/// A directory of a mounted file system.
pub struct Directory {
    /// The absolute path, which is prepended to each workload path.
    pub root: String,
    /// Whether reads bypass the page cache.
    pub is_direct: bool,
}

impl Directory {
    fn resolve(&self, path: &str) -> String {
        format!("{}{path}", self.root)
    }
}

impl Target for Directory {
    const IS_BLOCKING: bool = true;
    type File = File;

    async fn make_directory(&self, path: &str) -> Result<()> {
        Ok(std::fs::create_dir_all(self.resolve(path))?)
    }

    async fn write(&self, path: &str, content: &Content) -> Result<()> {
        let mut file = File::create(self.resolve(path))?;
        Ok(content.chunks().try_for_each(|chunk| file.write_all(&chunk))?)
    }

    async fn length(&self, path: &str) -> Result<u64> {
        Ok(std::fs::metadata(self.resolve(path))?.len())
    }

    async fn list(&self, path: &str) -> Result<u64> {
        Ok(std::fs::read_dir(self.resolve(path))?.try_fold(0, |count, entry| entry?.metadata().map(|_| count + 1))?)
    }

    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        Ok(std::fs::rename(self.resolve(from), self.resolve(to))?)
    }

    async fn delete(&self, path: &str) -> Result<()> {
        Ok(std::fs::remove_file(self.resolve(path))?)
    }

    async fn read(&self, path: &str, content: &Content) -> Result<u64> {
        let (mut file, mut offset) = (self.open(path).await?, 0);
        BUFFER.with_borrow_mut(|buffer| {
            loop {
                match file.read(buffer)? {
                    0 => return Ok(offset),
                    count => offset = content.verify(offset, &buffer[..count])?,
                }
            }
        })
    }

    async fn open(&self, path: &str) -> Result<File> {
        let mut flags = OFlags::RDONLY | OFlags::CLOEXEC;
        flags.set(OFlags::DIRECT, self.is_direct);
        Ok(rustix::fs::open(self.resolve(path), flags, Mode::empty())?.into())
    }

    async fn read_at(&self, file: &mut File, offset: u64, length: u64, content: &Content) -> Result<u64> {
        BUFFER.with_borrow_mut(|buffer| {
            let buffer = &mut buffer[..CALL_BYTES.min(length as usize)];
            file.read_exact_at(buffer, offset)?;
            Ok(content.verify(offset, buffer)? - offset)
        })
    }
}
