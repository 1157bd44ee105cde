//! File contents that cost only a comparison to verify.

use super::CALL_BYTES;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use std::path::Path;

/// The distance in the pattern between the starts of consecutive files.
const FILE_STRIDE: u64 = 4099;

/// Byte `o` of file `n` is byte `n * FILE_STRIDE + o` of the endlessly repeated pattern.
#[derive(Clone)]
pub struct Pattern {
    period: u64,
    /// One period and `CALL_BYTES` more, so that each chunk is contiguous.
    bytes: Bytes,
}

impl Pattern {
    pub fn read(file: &Path) -> Result<Pattern> {
        Pattern::new(&std::fs::read(file).with_context(|| format!("read {}", file.display()))?)
    }

    pub fn new(period: &[u8]) -> Result<Pattern> {
        ensure!(!period.is_empty(), "the pattern is empty");
        let bytes = period.iter().copied().cycle().take(period.len() + CALL_BYTES).collect();
        Ok(Pattern { period: period.len() as u64, bytes })
    }

    pub fn content(&self, file: u64, length: u64) -> Content {
        Content { pattern: self.clone(), start: file * FILE_STRIDE, length }
    }
}

/// The bytes of one file.
pub struct Content {
    pattern: Pattern,
    start: u64,
    pub length: u64,
}

impl Content {
    pub fn chunks(&self) -> impl Iterator<Item = Bytes> + Send {
        (0..self.length).step_by(CALL_BYTES).map(|offset| {
            let at = self.position(offset);
            self.pattern.bytes.slice(at..at + CALL_BYTES.min((self.length - offset) as usize))
        })
    }

    /// Checks that `data` is the content at `offset`, and returns the offset of its end.
    pub fn verify(&self, mut offset: u64, data: &[u8]) -> Result<u64> {
        for chunk in data.chunks(CALL_BYTES) {
            let expected = &self.pattern.bytes[self.position(offset)..][..chunk.len()];
            ensure!(chunk == expected, "wrong data in the {} bytes at offset {offset}", chunk.len());
            offset += chunk.len() as u64;
        }
        Ok(offset)
    }

    fn position(&self, offset: u64) -> usize {
        ((self.start + offset) % self.pattern.period) as usize
    }
}
