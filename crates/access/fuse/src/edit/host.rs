//! The I/O that an editor needs: the file's node, the recovery log, the spool and the cluster.

use super::state::{Basis, Generation};
use crate::error::Result;
use crate::node::Link;
use crate::recovery::record::EditRecord;
use bytes::Bytes;
use client::resumable::policy::Cause;
use fuser::Errno;
use futures::future::BoxFuture;
use std::ops::Range;
use std::time::{Duration, Instant};
use types::FileId;

/// One file of one mount, as one user reaches it.
pub(crate) trait Host {
    /// The metadata of a generation.
    type Entry: Clone;
    type Copy: LocalCopy;
    type Reader: Source;
    /// A draft that takes data. Dropping it aborts the draft.
    type Stream;
    /// A draft that has all of its data.
    type Draft;
    /// The session on whose locks a commit relies.
    type Fence;

    fn generation(entry: &Self::Entry) -> Generation;
    fn draft_id(draft: &Self::Draft) -> FileId;
    /// Returns whether the stream was begun at the entry's path. A draft does not follow a rename.
    fn has_same_path(stream: &Self::Stream, entry: &Self::Entry) -> bool;

    /// Returns the node's generation, which is the base of its edit.
    fn entry(&self) -> Self::Entry;
    fn link(&self) -> Link;
    /// Returns the file's length, if it has uncommitted changes.
    fn dirty_length(&self) -> Option<u64>;
    fn mark_dirty(&self, length: u64);
    fn advance(&self, transition: Transition<Self::Entry>);
    fn has_range_locks(&self) -> bool;
    /// Records the node and its edit for the next daemon, atomically.
    fn save(&self, record: EditRecord);
    /// Makes the kernel forget the content that it has cached.
    fn discard_pages(&self);
    /// Tells the file's writers and the operator that accepted changes are lost.
    fn report_loss(&self, errno: Errno);
    fn warn(&self, message: &str);

    /// Creates a spool file for the data from `start` on.
    fn create_copy(&self, start: u64) -> Result<Self::Copy>;
    fn has_spool_space(&self, bytes: u64) -> bool;
    /// Returns whether the spool can afford an optional copy of this length.
    fn has_spare_space(&self, bytes: u64) -> bool;
    /// Returns whether this much sequential data is better streamed than only spooled.
    fn prefers_stream(&self, bytes: u64) -> bool;
    /// Returns whether a stream should give up its copy of this length. A needed one stays for as long as it fits.
    fn gives_up_copy(&self, bytes: u64, is_needed: bool) -> bool;
    /// Delays a planned restart of the daemon, which would lose data that is not in the spool.
    fn mark_unspooled(&self) -> Guard;
    fn try_reserve_stream(&self) -> Option<Guard>;
    fn reserve_memory(&self, bytes: u64) -> BoxFuture<'_, Guard>;

    /// Errors: `EIO` if the writer has lost its locks.
    fn check_locks(&self) -> BoxFuture<'_, Result<Self::Fence>>;
    /// Returns the file's current generation. Errors: `ESTALE` if it was removed.
    fn locate(&self) -> BoxFuture<'_, Result<Self::Entry>>;
    /// Makes the master notice a change in the store.
    fn check_store(&self, entry: Self::Entry) -> BoxFuture<'_, ()>;
    fn open(&self, entry: Self::Entry, offset: u64) -> BoxFuture<'_, Result<Self::Reader>>;
    fn begin(&self, current: Self::Entry, basis: Basis) -> BoxFuture<'_, Uploaded<Self::Stream>>;
    /// Queues data. A later call may report its failure.
    fn send<'a>(&'a self, stream: &'a mut Self::Stream, data: &'a [u8]) -> BoxFuture<'a, Uploaded<()>>;
    /// Waits until the queued data is sent, so that the stream may become its only copy.
    fn make_irreplaceable<'a>(&'a self, stream: &'a mut Self::Stream) -> BoxFuture<'a, Uploaded<()>>;
    fn finish(&self, stream: Self::Stream, fence: Self::Fence) -> BoxFuture<'_, Uploaded<Self::Draft>>;
    /// Publishes a draft, which `is_joint` if it has the work of other clients that the edit has not seen. After any
    /// failure but a conflict, the outcome is unknown.
    fn commit(&self, draft: Self::Draft, is_joint: bool) -> BoxFuture<'_, Uploaded<Self::Entry>>;
    /// Aborts a draft of the file if it is still open, and returns whether it was committed.
    fn was_committed(&self, entry: Self::Entry, draft: FileId) -> BoxFuture<'_, Uploaded<bool>>;
    fn remove_placeholder(&self) -> BoxFuture<'_, ()>;
    /// Continues as a substitute user, if the writer's access is denied. Returns whether to try again.
    fn overcomes(&mut self, errno: Errno) -> bool;

    fn now(&self) -> Instant;
    fn back_off(&self, delay: Duration) -> BoxFuture<'_, ()>;
    fn random(&self) -> u64;
    /// Returns how long transient failures are retried.
    fn timeout(&self) -> Duration;
}

/// A spool file. It survives the daemon unless it is dropped.
pub(crate) trait LocalCopy {
    fn name(&self) -> String;
    fn end(&self) -> u64;
    fn read(&self, range: Range<u64>) -> Result<Bytes>;
    /// A failure leaves the length unchanged.
    fn write(&mut self, offset: u64, data: &[u8]) -> Result<()>;
    fn resize(&mut self, range: Range<u64>) -> Result<()>;
}

/// Reads one generation. Errors: `ESTALE` if it is gone.
pub(crate) trait Source {
    /// Returns the next bytes. The caller must not read past the end.
    fn read_next(&mut self) -> BoxFuture<'_, Uploaded<Bytes>>;
    /// Returns the part of `range` that the generation has.
    fn read_range(&self, range: Range<u64>) -> BoxFuture<'_, Uploaded<Bytes>>;
}

/// Holds a resource until it is dropped.
pub(crate) struct Guard {
    _resource: Box<dyn Send + Sync>,
}

/// A change of the generation that a node shows. All but `Rebased` end its uncommitted changes.
pub(crate) enum Transition<E> {
    /// The generation has the content that the kernel has seen.
    Committed(E),
    /// The generation has other content.
    Moved(E),
    Rebased {
        entry: E,
        length: u64,
    },
    /// The changes are committed, but no generation has the content that the node goes on showing.
    Diverged,
    Reverted,
}

/// Why an upload failed.
#[derive(Clone, Copy)]
pub(crate) struct Failure {
    pub cause: Cause,
    pub errno: Errno,
}

pub(crate) type Uploaded<T> = std::result::Result<T, Failure>;

impl Guard {
    pub fn new(resource: impl Send + Sync + 'static) -> Guard {
        Guard { _resource: Box::new(resource) }
    }
}

impl Failure {
    pub const CONFLICT: Failure = Failure { cause: Cause::Conflict, errno: Errno::ESTALE };
}

/// The mount's own failures are final, as are those of calls that have had their retries.
impl From<Errno> for Failure {
    fn from(errno: Errno) -> Failure {
        Failure { cause: Cause::Refusal, errno }
    }
}
