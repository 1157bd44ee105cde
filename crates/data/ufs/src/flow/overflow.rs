//! Lets uploads go beyond their memory budget, as far as the controller has widened the flow.
//!
//! A part that gets no memory can *overflow* to the disk. That costs a write and a read, so no part does at the initial
//! width. A writer that waits for memory counts as held back by the width, which makes the controller try a wider one.

use super::Flow;
use std::sync::Arc;

/// The permission for one part to overflow. Dropping it makes way for another part.
pub(crate) struct Overflow(Arc<Flow>);

impl Flow {
    /// Returns `None` if the link is not known to carry another part, and no trial is finding that out.
    pub(crate) fn try_overflow(self: &Arc<Flow>) -> Option<Overflow> {
        let mut state = self.state.lock();
        let width = state.controller.overflow_width();
        // Parts from a time of greater width cannot be recalled, and a trial beside them would only add more.
        state.sample.was_limited |= state.overflowing == width;
        if state.overflowing >= width || state.queue.has_waiters() {
            return None;
        }
        state.overflowing += 1;
        Some(Overflow(Arc::clone(self)))
    }
}

impl Drop for Overflow {
    fn drop(&mut self) {
        self.0.state.lock().overflowing -= 1;
    }
}
