//! Tells a program on the master's host, without a call, that an earlier lookup may no longer hold.
//!
//! The count is a native-endian `u64` at the start of a memory file, which child processes inherit. It advances after a
//! change has become visible, and before the change is acknowledged. A reader that notes the count before a lookup may
//! therefore reuse the response for its `stable_for_ms`, as long as the count stays the same.

use crate::Shared;
use parking_lot::Mutex;
use rustix::fs::{MemfdFlags, memfd_create};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileExt;

#[derive(Debug)]
pub struct ChangeCounter {
    file: File,
    count: Mutex<u64>,
}

impl ChangeCounter {
    pub fn new() -> io::Result<ChangeCounter> {
        let file = File::from(memfd_create("goosefs-changes", MemfdFlags::empty())?);
        file.write_all_at(&0_u64.to_ne_bytes(), 0)?;
        Ok(ChangeCounter { file, count: Mutex::new(0) })
    }

    fn advance(&self) {
        let mut count = self.count.lock();
        *count += 1;
        self.file.write_all_at(&count.to_ne_bytes(), 0).expect("the file's only page was allocated at its creation");
    }
}

impl AsFd for ChangeCounter {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

impl Shared {
    /// Ends the reuse of all earlier lookups. Call it once metadata has changed or become due, or a cache has lost data.
    pub fn note_change(&self) {
        if let Some(counter) = &self.config.change_counter {
            counter.advance();
        }
    }
}
