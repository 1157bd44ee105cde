//! Directories that could not remember the rights of a private entry.

use super::Finding;
use client::RememberedRights;
use serde_json::json;

pub fn finding(rights: RememberedRights) -> Finding {
    let RememberedRights { entries, limit, owner_only, .. } = rights;
    let mut text = String::new();
    if !owner_only.is_empty() {
        text.push_str("Directories that lost private rights, and load unknown entries for their owner only:\n");
        for path in &owner_only {
            text.push_str(&format!("    {}\n", path.escape_debug()));
        }
        text.push_str(&format!(
            "The rights of {entries} entries are remembered, and goosefs.master.remembered.rights.max is {limit}. \
             Raise it if necessary. Then set the rights again with goosefs fs grant or goosefs fs chmod -R.\n"
        ));
    }
    let document = json!({ "remembered": entries, "limit": limit, "ownerOnly": owner_only });
    Finding::new("no private entry has lost its rights", text, document)
}
