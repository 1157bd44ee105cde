//! The conditions under which a running master is unfit to lead. The core and the store probe publish them here.

use journal::MemberId;
pub use journal::StoreProbe;
use std::time::Duration;
use types::{Monotonic, MountId};

/// A journal write that takes this long is reported, however fast the other masters are.
const JOURNAL_STALL_TIME: Duration = Duration::from_secs(5);
/// A leader rejects changes while its metastore is behind, so a working disk catches up well within this time.
const METASTORE_STALL_TIME: Duration = Duration::from_secs(10);

/// Holds start times instead of verdicts where it can, because a stalled disk may block the core itself.
#[derive(Clone, Debug, Default)]
pub struct Fitness {
    /// The start of the outstanding journal write.
    pub writing_since: Option<Monotonic>,
    /// Whether the journal's disk is far slower than those of the majority.
    pub is_outpaced: bool,
    pub metastore_behind_since: Option<Monotonic>,
    /// On a leader: the members, including itself, whose wall clocks disagree with the majority.
    pub wrong_clocks: Vec<MemberId>,
    /// On a leader: whether a jump of the wall time delays the TTL rules that delete.
    pub delays_ttls: bool,
    /// A store whose call has failed, and which has not been probed since.
    pub suspected_store: Option<MountId>,
    /// On a standby: the store that the leader cannot reach.
    pub requested_probe: Option<MountId>,
    pub probe: Option<StoreProbe>,
    /// A store that this master cannot reach, although another master could.
    pub cut_off_from: Option<MountId>,
}

impl Fitness {
    pub fn is_journal_stalled(&self, now: Monotonic) -> bool {
        self.is_outpaced || self.writing_since.is_some_and(|since| now - since >= JOURNAL_STALL_TIME)
    }

    pub fn is_metastore_stalled(&self, now: Monotonic) -> bool {
        self.metastore_behind_since.is_some_and(|since| now - since >= METASTORE_STALL_TIME)
    }
}
