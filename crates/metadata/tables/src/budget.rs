//! Bounds the memory that decoding takes. A small compressed file can stand for any amount of data.

use crate::{Error, Result};

const FILE_BYTES_MAX: usize = 512 << 20;
const TABLE_BYTES_MAX: usize = 1 << 30;
/// The approximate memory of a value without its contents.
pub(crate) const VALUE_BYTES: usize = 32;

/// The default is the budget for everything that is kept of one table.
#[derive(Clone)]
pub(crate) struct Budget {
    used_bytes: usize,
    limit_bytes: usize,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget::new(TABLE_BYTES_MAX)
    }
}

impl Budget {
    pub fn new(limit_bytes: usize) -> Budget {
        Budget { used_bytes: 0, limit_bytes }
    }

    pub fn for_file() -> Budget {
        Budget::new(FILE_BYTES_MAX)
    }

    pub fn used_bytes(&self) -> usize {
        self.used_bytes
    }

    pub fn charge(&mut self, bytes: usize) -> Result<()> {
        self.used_bytes = self.used_bytes.saturating_add(bytes);
        if self.used_bytes > self.limit_bytes { Err(too_large(self.limit_bytes as u64)) } else { Ok(()) }
    }

    pub fn charge_text(&mut self, text: &str) -> Result<()> {
        self.charge(VALUE_BYTES + text.len())
    }
}

pub(crate) fn too_large(limit_bytes: u64) -> Error {
    let limit = types::size(limit_bytes);
    Error::failed(format!("the table's metadata expands to more than {limit}; use `goosefs fs distributedLoad`"))
}
