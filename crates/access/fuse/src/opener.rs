//! Tells whether an `open` belongs to the same system call as a lookup, and so may rely on that lookup's metadata.
//!
//! The kernel may not cache the name, so any later call by path starts with another lookup. A bind mount or
//! `/proc/self/fd` needs no lookup. For a node that they could hold, the kernel may not cache the attributes either, so
//! that a call such as `stat` reveals itself by a request that an `open` would not send.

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
