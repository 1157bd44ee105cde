//! Space accounting, block allocation and eviction for a worker's cache.
//!
//! Tracks directories, blocks and the cached pieces of each block, and returns eviction plans for the worker to
//! execute. Uses no IO, clock or randomness: recency is the order of calls.

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod access;
mod admission;
mod advisor;
mod allocate;
mod compat;
mod dense_map;
mod directory;
mod error;
mod evict;
mod presence;
mod tiers;

pub use access::{AccessEvent, AccessKind};
pub use admission::{Admission, AdmissionRules};
pub use advisor::{Advisor, CacheCapacity, Estimate, HitRatioEstimates, ModeChoice};
pub use allocate::Allocator;
pub use dense_map::DenseMap;
pub use directory::{Directory, DirectorySpec, DirectoryState, Medium, Permille, ReadOnlyReason, Volatile, Watermarks};
pub use error::AllocationError;
pub use evict::{BackgroundPlan, BatchPlanner, Eviction, Mode, Move, plan, plan_background};
pub use presence::{MAX_PIECES, PIECE_BYTES, Presence, piece_count, piece_of};
pub use tiers::{
    AccessHistory, AllocationSize, BlockInfo, Class, DrainStatus, Migration, NamespaceIndex, OrderCursor, OrderPart,
    Placement, RecentUsage, Settings, Share, Stage, Tiers,
};

#[doc(hidden)]
pub use compat::*;
