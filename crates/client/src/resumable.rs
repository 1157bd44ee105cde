//! Writes that outlive their workers. Mounts and the Hadoop client share this module. It is not part of the stable API.
//!
//! Uncommitted data goes both to a local [`SpoolFile`] and, through a [`Pipeline`], to a draft. If the draft fails, or
//! its worker is drained, the data is sent again from the spool to a new draft. `policy` says when. All of this needs a
//! multi-threaded runtime.

mod pipeline;
pub mod policy;
mod spool;

pub use pipeline::Pipeline;
pub use spool::{Spool, SpoolFile};
