//! Read-ahead for the gateways. This module is not part of the stable API.
//!
//! `policy` decides when and how far to read ahead, from sizes that each gateway supplies. The data is fetched in the
//! way that suits the caller's requests:
//!
//! - [`RangeReader`] reads a range that is known in advance, as for an S3 request.
//! - [`StreamReadAhead`] detects a scan among small requests, as in FUSE, and runs a [`RangeReader`] ahead of it. It also
//!   has the workers prefetch a file that is read densely in another order.
//! - [`ChunkReadAhead`] keeps several positioned reads in flight, as a Hadoop connector does.

mod chunks;
mod policy;
mod stream;

pub use chunks::ChunkReadAhead;
pub use policy::{ChunkPolicy, RangePolicy, StreamPolicy};
pub(crate) use stream::ColumnarFiles;
pub use stream::{RangeReader, StreamReadAhead};

use crate::units::to_usize;
use bytes::Bytes;
use std::ops::Range;

/// Returns the part of `range` that lies in `chunk`, which starts at the file offset `chunk_start`.
fn slice(chunk: &Bytes, chunk_start: u64, range: &Range<u64>) -> Bytes {
    let index = |offset: u64| to_usize(offset.saturating_sub(chunk_start)).min(chunk.len());
    chunk.slice(index(range.start)..index(range.end))
}
