//! Reports blocks, directories and usage for heartbeats, metrics and the status page.

use super::batches::BLOCKS_PER_HOLD;
use super::{BlockStore, State};
use crate::error::WorkerError;
use proto::admin::NamespaceUse;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use tier::{BlockInfo, Class, DirectoryState, HitRatioEstimates, Medium, PIECE_BYTES, RecentUsage, Stage};
use types::{BlockId, DirIndex};

/// A block's state, as reported to the masters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Report {
    pub block: BlockId,
    pub resident_bytes: u64,
    /// Whether the block is not evictable, so that the cache may have its only copies.
    pub unpersisted: bool,
    pub is_extra: bool,
}

/// The latest state of a block that changed since the last report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    Present(Report),
    Removed(BlockId),
}

/// A directory's state, as reported to the masters.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirectoryReport {
    pub index: DirIndex,
    pub tier: u8,
    pub medium: Medium,
    pub path: PathBuf,
    pub capacity_bytes: u64,
    /// The part of `capacity_bytes` that other files on the disk leave to the cache.
    pub usable_bytes: u64,
    pub used_bytes: u64,
    /// The part of `used_bytes` that clients accessed recently.
    pub recent_usage: RecentUsage,
    /// The reason why the directory accepts no writes. Empty while it works.
    pub failure: String,
    /// Whether the directory was removed from the settings and is being drained. Its capacity is then reported as its
    /// usage.
    pub retiring: bool,
}

impl BlockStore {
    /// Makes [`BlockStore::take_changes`] report every block again.
    pub fn report_all(&self) {
        self.inner.for_each_block(|state, block, _| {
            state.changed.insert(block);
        });
    }

    /// Returns all committed blocks, for a registration. Concurrent changes follow in [`BlockStore::take_changes`].
    pub fn reports(&self) -> Vec<Report> {
        let mut reports = Vec::with_capacity(self.block_count());
        self.inner.for_each_block(|_, block, info| reports.extend(report(block, info)));
        reports
    }

    /// Takes up to `limit` changes since the last call. The rest remain for the next call.
    pub fn take_changes(&self, limit: usize) -> Vec<Change> {
        let mut changes = Vec::new();
        let mut take_batch = |state: &mut State| {
            for _ in 0..BLOCKS_PER_HOLD.min(limit - changes.len()) {
                let Some(block) = state.changed.pop_first() else { return false };
                let present = state.tiers.get(block).and_then(|info| report(block, info));
                changes.push(present.map_or(Change::Removed(block), Change::Present));
            }
            changes.len() < limit
        };
        while self.inner.run_batch(&mut take_batch) {}
        changes
    }

    /// Returns the newest 10,000 corrupt unpersisted blocks, each with the offset of its first corrupt piece.
    pub fn corrupt_blocks(&self) -> Vec<(BlockId, u64)> {
        let corrupt = self.inner.state.lock().corrupt.blocks();
        corrupt.into_iter().map(|(block, piece)| (block, u64::from(piece) * PIECE_BYTES)).collect()
    }

    pub fn has_changes(&self) -> bool {
        !self.inner.state.lock().changed.is_empty()
    }

    pub fn directories(&self) -> Vec<DirectoryReport> {
        let state = self.inner.state.lock();
        let current = state.tiers.directories().filter(|dir| !dir.is_removed());
        let report = |dir: &tier::Directory| {
            let retiring = dir.standing == DirectoryState::Retiring;
            DirectoryReport {
                index: dir.spec.index,
                tier: dir.spec.tier.0,
                medium: dir.spec.medium,
                path: self.inner.dir(dir.spec.index).root.clone(),
                capacity_bytes: if retiring { dir.used_bytes } else { dir.capacity_bytes() },
                usable_bytes: dir.usable_bytes().min(dir.capacity_bytes()),
                used_bytes: dir.used_bytes,
                recent_usage: state.tiers.recent_usage(dir.spec.index),
                failure: dir.unwritable_reason().unwrap_or_default().to_owned(),
                retiring,
            }
        };
        current.map(report).collect()
    }

    /// Returns the usable capacity of the directories that are neither lost nor retiring.
    pub fn capacity_bytes(&self) -> u64 {
        self.inner.state.lock().tiers.capacity_bytes()
    }

    /// Returns [`BlockStore::capacity_bytes`] as of the last maintenance run, without the state lock.
    pub fn measured_capacity_bytes(&self) -> u64 {
        self.inner.measured_capacity_bytes.load(Ordering::Relaxed)
    }

    /// Returns how many bytes evictable blocks can occupy before eviction starts.
    pub fn evictable_capacity_bytes(&self) -> u64 {
        self.inner.state.lock().tiers.evictable_capacity_bytes()
    }

    /// Returns the cached bytes and statistics of each namespace.
    pub fn namespaces(&self) -> Vec<NamespaceUse> {
        let state = self.inner.state.lock();
        self.inner.metrics.spaces.report(|namespace| state.tiers.namespace_bytes(namespace))
    }

    /// Adds `seconds` of the cache's current space to each namespace's usage.
    pub fn charge(&self, seconds: u64) {
        let state = self.inner.state.lock();
        self.inner
            .metrics
            .spaces
            .charge(seconds, state.tiers.capacity_bytes(), |namespace| state.tiers.namespace_bytes(namespace));
    }

    /// Returns the advisor's latest estimates without waiting, or `None` if it is busy.
    pub fn try_hit_ratio_estimates(&self) -> Option<HitRatioEstimates> {
        self.inner.access_log.try_estimates()
    }

    /// Returns the used and reserved bytes of non-evictable blocks.
    pub fn non_evictable_bytes(&self) -> u64 {
        self.inner.state.lock().tiers.non_evictable_bytes()
    }

    pub fn block_count(&self) -> usize {
        self.inner.state.lock().tiers.block_count()
    }

    /// Brings the advisor up to date and returns its estimates.
    pub async fn hit_ratio_estimates(&self) -> Result<HitRatioEstimates, WorkerError> {
        let store = self.clone();
        let estimate = move || {
            store.flush_access_log();
            store.inner.access_log.estimates()
        };
        self.inner.blocking(estimate).await
    }
}

fn report(block: BlockId, info: BlockInfo) -> Option<Report> {
    let unpersisted = info.class != Class::Evictable;
    (info.stage == Stage::Committed && info.resident_bytes > 0).then_some(Report {
        block,
        resident_bytes: info.resident_bytes,
        unpersisted,
        is_extra: info.is_extra,
    })
}
