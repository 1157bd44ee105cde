//! Eviction policies and planning.

mod adaptive;
mod candidates;
mod clock;
mod epoch;
mod ghosts;
mod groups;
mod lrfu;
mod lru;
mod order;
mod plan;
mod policy;
mod reuse;
mod s3fifo;
#[cfg(test)]
mod tests;

pub use adaptive::Mode;
pub(crate) use adaptive::{Adaptive, Ageing, Pace, Pool, Rank, Rules, Status, StatusBytes, Urgency};
pub(crate) use candidates::{Candidate, Candidates};
pub(crate) use clock::{AccessClock, merge_distance};
pub(crate) use ghosts::Ghosts;
pub(crate) use groups::{Groups, NamespacePolicies, ShareStatus};
pub(crate) use order::Order;
pub(crate) use plan::fits_after_eviction;
pub use plan::{BackgroundPlan, BatchPlanner, Move, plan, plan_background};
pub use policy::Eviction;
pub(crate) use policy::RemovalCause;
