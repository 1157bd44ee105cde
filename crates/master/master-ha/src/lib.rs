//! High availability: communication between masters, snapshot installation and ZooKeeper mode.

pub mod install;
pub mod peers;
pub mod record_file;
pub mod sessions;
pub mod shared_journal;

use std::time::Duration;

/// How long a master redirects callers after it has transferred leadership, before it closes their connections. An
/// official client fails a call whose connection closes, but follows a redirect.
pub const REDIRECT_PERIOD: Duration = Duration::from_millis(300);

/// Why a master cannot keep running, although it was not asked to stop.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Ended {
    /// An operator must intervene.
    Failed(String),
    /// The process must start again: to install a snapshot, or to rejoin as a standby in ZooKeeper mode.
    Reopen,
}
