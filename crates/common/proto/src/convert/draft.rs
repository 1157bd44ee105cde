//! The under-store path by which a client names the upload of a draft.
//!
//! Several drafts can share one key, so the path holds the container instead. A worker of an earlier release refuses
//! such a path.

use types::ContainerId;

const PREFIX: &str = "goosefs-draft:";
const APPEND_PREFIX: &str = "goosefs-append:";

pub fn to_wire(container: ContainerId) -> String {
    format!("{PREFIX}{}", container.0)
}

/// Returns `None` for an ordinary under-store path.
pub fn from_wire(path: &str) -> Option<ContainerId> {
    path.strip_prefix(PREFIX)?.parse().ok().map(ContainerId)
}

/// Names the upload of an append that carries only the new bytes. A worker that cannot add the rest refuses the path.
pub fn append_to_wire(container: ContainerId) -> String {
    format!("{APPEND_PREFIX}{}", container.0)
}

/// Returns `None` for any path that [`append_to_wire`] did not produce.
pub fn append_from_wire(path: &str) -> Option<ContainerId> {
    path.strip_prefix(APPEND_PREFIX)?.parse().ok().map(ContainerId)
}
