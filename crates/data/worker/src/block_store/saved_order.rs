//! Saves the eviction order to one storage directory, and restores it at start-up.
//!
//! The file is only a hint: if it is missing, outdated or corrupt, the worker starts with a worse order and all blocks.
//! `design/formats/blocks.md` has the format.

use super::batches::BLOCKS_PER_HOLD;
use super::disk::DISK_TIMEOUT;
use super::io::{BlockFile, BlockIo};
use super::layout::{Dir, temporary_path};
use super::{BlockStore, Inner};
use crate::error::WorkerError;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tier::{Eviction, OrderCursor, OrderPart, Tiers};
use tokio::time::sleep;
use types::DirIndex;

const MAGIC: &[u8] = b"GFSORD01";
/// The order is saved at this interval, and less often in a large cache.
const INTERVAL_MIN: Duration = Duration::from_secs(10);
/// Each cached block adds this time to the interval, which keeps the writes below about 100 kB/s.
const INTERVAL_PER_BLOCK: Duration = Duration::from_millis(1);
/// Bytes written in one call to the disk.
const WRITE_BYTES: usize = 1 << 20;
/// A larger file is ignored. This covers 40 million blocks with their history.
const FILE_BYTES_MAX: u64 = 4 << 30;

#[derive(Serialize, Deserialize)]
struct Frame<'a> {
    crc32c: u32,
    part: &'a [u8],
}

/// A save in progress.
#[derive(Default)]
struct Save {
    file: Option<Arc<dyn BlockFile>>,
    offset: u64,
    cursor: OrderCursor,
}

impl BlockStore {
    /// Saves the order whenever it has changed, for as long as it is polled.
    pub async fn keep_order_saved(&self) {
        let mut saved_version = self.inner.state.lock().tiers.order_version();
        loop {
            sleep(INTERVAL_MIN + INTERVAL_PER_BLOCK * u32::try_from(self.block_count()).unwrap_or(u32::MAX)).await;
            let version = self.inner.state.lock().tiers.order_version();
            if std::mem::replace(&mut saved_version, version) != version {
                self.save_order().await;
            }
        }
    }

    /// Saves the order now. Cancel-safe: the previous file stays until the new one is complete.
    pub async fn save_order(&self) {
        let Some(dir) = directory_for_order(&self.inner.state.lock().tiers) else { return };
        let mut unfinished = Some(Save::default());
        while let Some(save) = unfinished {
            let inner = Arc::clone(&self.inner);
            let write = move || {
                let dir = inner.dir(dir);
                inner.continue_save(dir, save).map_err(|error| WorkerError::disk("write", &dir.order(), error))
            };
            unfinished = self.inner.on_disk(dir, DISK_TIMEOUT, write).await.flatten().unwrap_or_else(|error| {
                tracing::warn!(error = %error.sentence(), "cannot save the eviction order");
                None
            });
        }
    }
}

impl Inner {
    /// Writes the next parts of the order. Returns `None` when the file is complete. Blocking.
    fn continue_save(&self, dir: &Dir, mut save: Save) -> io::Result<Option<Save>> {
        let temporary = temporary_path(&dir.order());
        let mut bytes = Vec::new();
        let file = match save.file {
            Some(file) => file,
            None => {
                bytes.extend(MAGIC);
                self.io.remove(&temporary)?;
                self.io.create(&temporary)?
            }
        };
        while bytes.len() < WRITE_BYTES
            && let Some(part) = self.run_batch(|state| state.tiers.export_order(&mut save.cursor, BLOCKS_PER_HOLD))
        {
            let part = postcard::to_stdvec(&part).map_err(io::Error::other)?;
            let frame = Frame { crc32c: crc32c::crc32c(&part), part: &part };
            bytes.extend(postcard::to_stdvec(&frame).map_err(io::Error::other)?);
        }
        file.write_at(&bytes, save.offset)?;
        if bytes.len() < WRITE_BYTES {
            return self.io.rename(&temporary, &dir.order()).map(|()| None);
        }
        Ok(Some(Save { file: Some(file), offset: save.offset + bytes.len() as u64, cursor: save.cursor }))
    }
}

/// Applies the saved order to the adopted blocks. Blocking.
pub(super) fn restore(io: &dyn BlockIo, dirs: &[Dir], tiers: &mut Tiers) {
    if let Some(dir) = directory_for_order(tiers)
        && let Ok(bytes) = io.read(&dirs[usize::from(dir.0)].order(), FILE_BYTES_MAX)
    {
        tiers.restore_order(decode(&bytes));
    }
}

/// Returns the first writable directory, and prefers one that survives a reboot. Only the adaptive policy saves its order.
fn directory_for_order(tiers: &Tiers) -> Option<DirIndex> {
    let dir = tiers.directories().filter(|dir| dir.is_writable()).min_by_key(|dir| dir.spec.medium.is_volatile())?;
    (tiers.settings().eviction == Eviction::Adaptive).then_some(dir.spec.index)
}

/// Returns the parts of a file up to the first corrupt one.
fn decode(bytes: &[u8]) -> impl Iterator<Item = OrderPart> {
    let mut remaining = bytes.strip_prefix(MAGIC).unwrap_or_default();
    std::iter::from_fn(move || {
        let (frame, rest) = postcard::take_from_bytes::<Frame<'_>>(remaining).ok()?;
        remaining = rest;
        (crc32c::crc32c(frame.part) == frame.crc32c).then(|| postcard::from_bytes(frame.part).ok())?
    })
}
