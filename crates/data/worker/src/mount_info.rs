//! The description of a mount, shared by the master client, the under stores and the metrics.

use std::collections::BTreeMap;
use types::{CacheShare, Quirks, Secret};

/// A mounted under store as the master describes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MountInfo {
    /// The namespace's path. It is empty if the master runs a release that does not send it.
    pub path: String,
    pub share: Option<CacheShare>,
    pub uri: String,
    pub read_only: bool,
    pub properties: BTreeMap<String, String>,
    pub secrets: BTreeMap<String, Secret>,
    /// Counts the updates of the settings.
    pub revision: u32,
    /// The quirks that are recorded with the mount.
    pub quirks: Quirks,
}
