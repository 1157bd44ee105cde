//! Chooses workers for a block by consistent hashing, with the official clients' hash.
//!
//! Placement is a pure function from a block and a ring to an ordered list of workers. It ignores liveness. A
//! [`Budget`] keeps the blocks of a load within the capacity of each worker.
//!
//! Source: Karger et al., 1997, <https://doi.org/10.1145/258533.258660>

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod budget;
mod hash;
mod ring;

pub use budget::{Budget, Room, Shortfall};
pub use ring::{MAX_ATTEMPTS, Member, Ring, VIRTUAL_NODES};
