//! Forwards the slog output of raft-rs to tracing.

use crate::MemberId;
use slog::{Drain, Level, Never, OwnedKVList, Record};

struct TracingDrain(MemberId);

impl Drain for TracingDrain {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
        let (member, message) = (self.0, record.msg());
        match record.level() {
            Level::Critical | Level::Error => tracing::error!(target: "raft", %member, "{message}"),
            Level::Warning => tracing::warn!(target: "raft", %member, "{message}"),
            // The info messages of raft-rs are too detailed for operators.
            Level::Info => tracing::debug!(target: "raft", %member, "{message}"),
            Level::Debug | Level::Trace => {}
        }
        Ok(())
    }

    fn is_enabled(&self, level: Level) -> bool {
        level.is_at_least(Level::Info)
    }
}

pub(super) fn logger(member: MemberId) -> slog::Logger {
    slog::Logger::root(TracingDrain(member), slog::o!())
}
