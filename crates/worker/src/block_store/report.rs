//! Reports blocks, directories and usage for heartbeats, metrics and the status page.

use super::BlockStore;
use crate::error::WorkerError;
use proto::admin::NamespaceUse;
use std::path::PathBuf;
use tier::{Class, Medium, Outlook, PIECE_BYTES, Stage, Standing, Tiers, Warm};
use types::{BlockId, DirIndex};

/// A block as masters are told of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Report {
    pub block: BlockId,
    pub resident_bytes: u64,
    /// Its only copies are in the cache.
    pub unpersisted: bool,
}

/// What happened to a block since the last look. Only its latest state counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    Here(Report),
    Gone(BlockId),
}

/// A directory as masters are told of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirectoryReport {
    pub index: DirIndex,
    pub tier: u8,
    pub medium: Medium,
    pub path: PathBuf,
    pub capacity_bytes: u64,
    pub used_bytes: u64,
    /// Of these, what clients used lately.
    pub warm: Warm,
    /// Why it takes no new bytes; empty while it works.
    pub lost: String,
    /// The settings have it no more: it is emptied, and has the room that it still uses.
    pub retiring: bool,
}

impl BlockStore {
    /// Has [`BlockStore::take_changes`] tell every block once more.
    pub fn report_all(&self) {
        let mut state = self.inner.state.lock();
        let all: Vec<BlockId> = state.stored.keys().copied().collect();
        state.changed.extend(all);
    }

    /// All committed blocks, for a registration.
    pub fn reports(&self) -> Vec<Report> {
        let state = self.inner.state.lock();
        state.tiers.blocks().filter_map(|(block, _)| report(&state.tiers, block)).collect()
    }

    /// What changed since the last call, at most `limit` blocks; the rest stays for the next.
    pub fn take_changes(&self, limit: usize) -> Vec<Change> {
        let mut state = self.inner.state.lock();
        let mut changes = Vec::new();
        while changes.len() < limit {
            let Some(block) = state.changed.pop_first() else { break };
            changes.push(report(&state.tiers, block).map_or(Change::Gone(block), Change::Here));
        }
        changes
    }

    /// Blocks in no store whose copy here is damaged, each with the offset of its first damaged piece: the latest ten thousand.
    pub fn lost(&self) -> Vec<(BlockId, u64)> {
        let lost = self.inner.state.lock().lost.blocks();
        lost.into_iter().map(|(block, piece)| (block, u64::from(piece) * PIECE_BYTES)).collect()
    }

    pub fn has_changes(&self) -> bool {
        !self.inner.state.lock().changed.is_empty()
    }

    pub fn directories(&self) -> Vec<DirectoryReport> {
        let state = self.inner.state.lock();
        let there = state.tiers.directories().filter(|dir| !dir.is_gone());
        let report = |dir: &tier::Directory| {
            let retiring = dir.standing == Standing::Retiring;
            DirectoryReport {
                index: dir.spec.index,
                tier: dir.spec.tier.0,
                medium: dir.spec.medium,
                path: self.inner.dir(dir.spec.index).root.clone(),
                capacity_bytes: if retiring { dir.used_bytes } else { dir.capacity_bytes() },
                used_bytes: dir.used_bytes,
                warm: state.tiers.warmth(dir.spec.index),
                lost: dir.why_closed().unwrap_or_default().to_owned(),
                retiring,
            }
        };
        there.map(report).collect()
    }

    /// What the directories that work and stay have room for.
    pub fn capacity_bytes(&self) -> u64 {
        self.inner.state.lock().tiers.capacity_bytes()
    }

    /// What blocks that may leave can take before some of them do.
    pub fn cached_room_bytes(&self) -> u64 {
        self.inner.state.lock().tiers.cached_room_bytes()
    }

    /// What is here of each namespace, and what came of it.
    pub fn namespaces(&self) -> Vec<NamespaceUse> {
        let state = self.inner.state.lock();
        self.inner.metrics.spaces.report(|space| state.tiers.space_bytes(space))
    }

    /// Adds `seconds` of the cache's current space to each namespace's usage.
    pub fn charge(&self, seconds: u64) {
        let state = self.inner.state.lock();
        self.inner.metrics.spaces.charge(seconds, state.tiers.capacity_bytes(), |space| state.tiers.space_bytes(space));
    }

    /// Returns the advisor's latest estimates without waiting, or `None` if it is busy.
    pub fn latest_outlook(&self) -> Option<Outlook> {
        self.inner.uses.try_outlook()
    }

    /// Used and promised bytes of blocks that must stay.
    pub fn kept_bytes(&self) -> u64 {
        self.inner.state.lock().tiers.kept_bytes()
    }

    pub fn block_count(&self) -> usize {
        self.inner.state.lock().stored.len()
    }

    /// What the last reads found here, and would have found in other caches.
    pub async fn outlook(&self) -> Result<Outlook, WorkerError> {
        let store = self.clone();
        let look = move || {
            store.pass_on_uses();
            store.inner.uses.outlook()
        };
        self.inner.blocking(look).await
    }
}

fn report(tiers: &Tiers, block: BlockId) -> Option<Report> {
    let held = tiers.get(block).filter(|held| held.stage == Stage::Committed)?;
    let unpersisted = held.class != Class::Evictable;
    (held.resident_bytes > 0).then_some(Report { block, resident_bytes: held.resident_bytes, unpersisted })
}
