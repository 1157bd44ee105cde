//! Remembers a checksum mismatch that puts earlier reads in doubt.
//!
//! The store's checksum covers a whole object, so a mismatch shows only at the end of a download. By then, a reader may
//! have received the corrupt bytes from a call that succeeded. A retry would hide that.

use crate::{Error, FileStatus, Result};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use types::ErrorKind;

/// Shared by the readers whose data goes to one consumer. After a mismatch, all of them keep failing.
#[derive(Clone, Default)]
pub struct Integrity(Arc<State>);

#[derive(Default)]
struct State {
    has_delivered: AtomicBool,
    mismatch: OnceLock<String>,
}

impl Integrity {
    /// Returns whether the readers may have returned corrupt bytes.
    pub fn is_violated(&self) -> bool {
        self.0.mismatch.get().is_some()
    }

    pub(crate) fn check(&self, file: &FileStatus) -> Result<()> {
        let Some(mismatch) = self.0.mismatch.get() else { return Ok(()) };
        let message = format!("earlier reads may have returned wrong bytes, so open the file again: {mismatch}");
        Err(Error::Refused { verb: "read", subject: file.path.to_string(), kind: ErrorKind::Corrupt, message })
    }

    pub(super) fn record_delivery(&self) {
        if !self.0.has_delivered.load(Ordering::Relaxed) {
            self.0.has_delivered.store(true, Ordering::Relaxed);
        }
    }

    /// Records a mismatch. One that precedes all data affects only its own call, which may be repeated.
    pub(super) fn record_mismatch(&self, message: &str) {
        if self.0.has_delivered.load(Ordering::Relaxed) {
            self.0.mismatch.get_or_init(|| message.to_owned());
        }
    }
}
