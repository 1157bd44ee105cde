//! Writes that a mount has accepted and then lost. Only its daemon knows of them.

use super::Finding;
use crate::cmd::fuse::describe_losses;
use ::fuse::Mounted;
use serde_json::json;
use std::path::PathBuf;

const ADVICE: &str = "Remove the cause, and write those files again. The count lasts until the unmount.\n";

/// Returns `None` if the daemon does not tell.
pub fn check(mount_point: PathBuf) -> Option<Finding> {
    let mounted = Mounted::at_resolved(mount_point).ok()?;
    let lost = mounted.lost_writes()?;
    let document = json!({ "lostWrites": lost.count, "lastLostWrite": lost.last });
    let advice = if lost.count == 0 { "" } else { ADVICE };
    Some(Finding::new("the mount has lost no write", describe_losses(&mounted, lost) + advice, document))
}
