//! Records that a worker is about to complete a stream to the under store.
//!
//! The object may appear even if the worker or its report is lost. The parent directories therefore count as persisted
//! from now on, so that renaming or deleting them reaches the under store.

use crate::effect::Done;
use crate::entry::AnnounceStream;
use crate::op::close_stream::find_streaming_file;
use crate::step::{Outcome, Step};

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &AnnounceStream) -> Outcome {
    let resolved = find_streaming_file(step, op.container)?;

    step.presume_persisted(&resolved, resolved.spots.len() - 1)?;
    Ok(Done::Inode(resolved.last().inode.id))
}
