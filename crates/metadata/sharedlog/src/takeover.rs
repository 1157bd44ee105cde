//! The takeover sequence, which turns a standby's [`Reader`] into the only [`Writer`].

use crate::{Batch, Error, Fence, Reader, TAKEOVER_DELAY, Writer};
use types::Monotonic;

/// A master that takes over. It supplies the clock, the state machine, and the timeouts and retries of store calls.
pub trait Successor {
    fn now(&self) -> Monotonic;

    fn sleep_until(&mut self, deadline: Monotonic) -> impl Future<Output = ()> + Send;

    /// Calls [`crate::Log::fence`] with a name that is unique to this process.
    fn fence(&mut self) -> impl Future<Output = Result<Fence, Error>> + Send;

    /// Calls [`Reader::read_to`].
    fn read_to(&mut self, reader: &mut Reader, fence: Fence) -> impl Future<Output = Result<Vec<Batch>, Error>> + Send;

    /// Returns when the state machine has applied the batches.
    fn apply(&mut self, run: &[Batch]) -> impl Future<Output = ()> + Send;
}

/// Fences the previous writer, applies the rest of its batches, and waits until its lease has expired.
///
/// After an error or a cancellation, the caller must start again with a new reader.
pub async fn take_over(successor: &mut impl Successor, mut reader: Reader) -> Result<Writer, Error> {
    let fence = successor.fence().await?;
    // The previous writer can renew its lease until the fence is stored, so the delay must not start earlier.
    let old_lease_ends = successor.now() + TAKEOVER_DELAY;
    loop {
        let run = successor.read_to(&mut reader, fence).await?;
        if run.is_empty() {
            break;
        }
        successor.apply(&run).await;
    }
    successor.sleep_until(old_lease_ends).await;
    Ok(Writer::new(reader, fence))
}
