//! Tells whether an `open` belongs to the same system call as a lookup, and so may rely on that lookup's metadata.
//!
//! The kernel may not cache the name, so any later call by path starts with another lookup. A bind mount or
//! `/proc/self/fd` needs no lookup. For a node that they could hold, the kernel may not cache the attributes either, so
//! that a call such as `stat` reveals itself by a request that an `open` would not send.
//!
//! That saves a call to the master, but costs every `open` those requests. A file that is opened again and again
//! therefore keeps its name and attributes in the kernel's cache, and each of its opens asks the master itself.

use crate::node::State;
use std::time::{Duration, Instant};

/// How old a lookup may be for an `open` to count as the same system call. Some calls send nothing but a lookup.
pub(crate) const SAME_CALL_WITHIN: Duration = Duration::from_millis(500);

/// The thread whose lookup of a node the kernel has not cached.
#[derive(Clone, Copy)]
pub(crate) struct Opener {
    pub thread: u32,
    pub stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The kernel's permission check sends one `getattr` before the `open`.
    AwaitsCheck,
    AwaitsOpen,
    /// The lookup was part of another system call.
    Ended,
}

impl Opener {
    pub fn after_getattr(self) -> Opener {
        let stage = if self.stage == Stage::AwaitsCheck { Stage::AwaitsOpen } else { Stage::Ended };
        Opener { stage, ..self }
    }

    pub fn awaits_open(self) -> bool {
        self.stage == Stage::AwaitsOpen
    }
}

impl State {
    /// Lets an `open` rely on the lookup that is being answered, unless the file was opened within `cached_for`, the
    /// time for which the kernel could cache the reply. Returns true if the kernel must not cache the name.
    pub fn expect_open(&mut self, opener: Opener, now: Instant, cached_for: Duration) -> bool {
        let is_opened_again = self.opened.is_some_and(|opened| now.saturating_duration_since(opened) < cached_for);
        self.opener = (!is_opened_again).then_some(opener);
        self.opener.is_some()
    }

    /// Returns whether an `open` by `thread` follows that thread's lookup in one system call. Only one `open` does.
    pub fn take_opener(&mut self, thread: u32) -> bool {
        self.opener.take_if(|opener| opener.thread == thread).is_some_and(Opener::awaits_open)
    }
}
