//! Log entries that keep the namespace up to date with its under stores. See `design/freshness.md`.

use crate::entry::UfsEntry;
use serde::{Deserialize, Serialize};
use types::{FreshnessPolicy, GfsPath, LogIndex, MountId, Name};

/// Proposed only from [`crate::LEVEL_FRESHNESS`] on. Add new variants at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FreshnessOp {
    SetPolicy {
        name: Name,
        policy: FreshnessPolicy,
    },
    LoadRange(LoadRange),
    /// Suspends the TTL rules that delete objects, and all access keys. This is the last step of a restore.
    SuspendRules,
    /// Reactivates the suspended TTL rules and access keys.
    ResumeRules,
    /// Maintains the rights that loads give to entries.
    Rights(Box<crate::RightsOp>),
}

/// Inserts the unknown names of a listed key range. Ids: one for each name.
///
/// The state machine cannot detect that a name was removed after the store listed it, so the leader omits such names
/// when it proposes the entry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LoadRange {
    pub mount: MountId,
    /// The applied index before the request was sent to the store.
    pub seen: LogIndex,
    /// Parents precede their subdirectories.
    pub directories: Vec<NewNames>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NewNames {
    pub directory: GfsPath,
    pub items: Vec<UfsEntry>,
    /// The directory now has every name of the store, unless it has dropped one since [`LoadRange::seen`].
    pub completes: bool,
}
