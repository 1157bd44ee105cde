//! Writes that outlive their workers. Mounts, the Hadoop client and the Python package share this module. It is not
//! part of the stable API.
//!
//! Uncommitted data goes both to a local [`SpoolFile`] and, through a [`Pipeline`], to a draft. If the draft fails, or
//! its worker is drained, the data is sent again from the spool to a new draft. `policy` says when. All of this needs a
//! multi-threaded runtime.
//!
//! [`Writer`] drives these parts for a file that is written in order. A mount drives them from its edits, which also
//! change files in place and outlive its daemon.

mod pipeline;
pub mod policy;
mod spool;
mod writer;

pub use pipeline::Pipeline;
pub use spool::{Spool, SpoolFile};
pub use writer::{Flush, Writer, WriterConfig};

use crate::Error;
use crate::files::{FileError, Reason};
use types::{ErrorKind, GfsPath};

fn cannot_continue(path: &GfsPath, reason: Reason, kind: ErrorKind, why: impl ToString) -> FileError {
    let subject = path.to_string();
    FileError::new(reason, Error::Refused { verb: "continue writing", subject, kind, message: why.to_string() })
}
