//! Adds, removes and resizes directories while the cache is in use.

use super::heat::AccessHistogram;
use super::{BlockInfo, Class, Settings, Tiers};
use crate::directory::{Directory, DirectorySpec, DirectoryState};
use crate::error::AllocationError;
use crate::evict::{Groups, fits_after_eviction};
use std::collections::BTreeSet;
use types::{BlockId, DirIndex};

/// Number of blocks among which a status looks for one that has no destination.
const STATUS_BLOCKS_MAX: usize = 1024;

/// The blocks that remain in a retiring directory.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DrainStatus {
    pub blocks: u64,
    pub bytes: u64,
    /// The reason why a non-evictable block has no destination. The block stays until that changes.
    pub stuck: Option<AllocationError>,
}

impl Tiers {
    /// Applies new settings, except for the eviction policies, which are fixed at creation. Returns whether anything
    /// changed.
    pub fn update_settings(&mut self, settings: Settings) -> bool {
        let (eviction, others) = (self.settings.eviction, self.settings.others.clone());
        let old = std::mem::replace(&mut self.settings, Settings { eviction, others, ..settings });
        old != self.settings
    }

    /// Adds an empty directory, which must have the next unused index.
    pub fn add_directory(&mut self, spec: DirectorySpec) {
        assert_eq!(usize::from(spec.index.0), self.directories.len(), "directories are numbered in order");
        self.orders.push(Groups::new(self.settings.eviction, &self.namespace_policies()));
        self.histograms
            .push(self.histograms.first().map_or_else(AccessHistogram::default, AccessHistogram::empty_copy));
        self.held.push(BTreeSet::new());
        self.directories.push(Directory::new(spec));
    }

    /// Replaces a directory's configuration, and returns it to use if it was retiring. [`crate::plan_background`]
    /// evicts or migrates the blocks above a lowered quota, as far as possible.
    pub fn reconfigure_directory(&mut self, spec: DirectorySpec) {
        let directory = &mut self.directories[usize::from(spec.index.0)];
        assert!(directory.standing != DirectoryState::Retired, "{} is already retired", spec.index);
        directory.standing = DirectoryState::InUse;
        directory.spec = spec;
    }

    /// Starts retiring a directory. It accepts no new blocks, and [`crate::plan_background`] drains it.
    pub fn retire(&mut self, dir: DirIndex) {
        let directory = &mut self.directories[usize::from(dir.0)];
        if directory.standing == DirectoryState::InUse {
            directory.standing = DirectoryState::Retiring;
        }
    }

    /// Returns the retiring directories that have no blocks and no incoming migrations.
    pub fn drained_directories(&self) -> Vec<DirIndex> {
        let retiring = self.directories.iter().filter(|dir| dir.standing == DirectoryState::Retiring);
        let is_empty =
            |dir: &&Directory| dir.blocks == 0 && self.migrating.values().all(|(to, _)| *to != dir.spec.index);
        retiring.filter(is_empty).map(|dir| dir.spec.index).collect()
    }

    /// Completes the retirement of a directory returned by [`Tiers::drained_directories`].
    pub fn finish_retirement(&mut self, dir: DirIndex) {
        assert!(self.drained_directories().contains(&dir), "{dir} must be drained");
        self.directories[usize::from(dir.0)].standing = DirectoryState::Retired;
    }

    /// Returns the blocks of `dir`: the non-evictable ones, then those in use, then the others from hot to cold.
    pub fn drain_order(&self, dir: DirIndex) -> impl Iterator<Item = (BlockId, BlockInfo)> {
        let held = self.held[usize::from(dir.0)].iter().map(|(_, block)| *block);
        held.chain(self.orders[usize::from(dir.0)].hottest()).map(|block| (block, self.blocks[&block].info))
    }

    /// Returns the progress of draining `dir`.
    pub fn drain_status(&self, dir: DirIndex) -> DrainStatus {
        let Some(directory) = self.directory(dir) else { return DrainStatus::default() };
        let mut status = DrainStatus { blocks: directory.blocks, bytes: directory.used_bytes, stuck: None };
        for (block, info) in self.drain_order(dir).take(STATUS_BLOCKS_MAX) {
            if info.class != Class::Evictable && status.stuck.is_none() {
                status.stuck = match self.migration_targets(block, &info) {
                    Ok(targets) if targets.iter().any(|dir| fits_after_eviction(dir, info.resident_bytes)) => None,
                    Ok(targets) => Some(super::no_space_error(&targets, block, info.resident_bytes)),
                    Err(error) => Some(error),
                };
            }
        }
        status
    }
}
