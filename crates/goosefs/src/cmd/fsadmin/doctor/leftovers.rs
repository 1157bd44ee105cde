//! Objects that a rename or delete left in an under store.

use super::Finding;
use client::Leftover;
use serde_json::json;

pub fn finding(leftovers: Vec<Leftover>) -> Finding {
    let (mut text, mut documents) = (String::new(), Vec::new());
    for Leftover { uri, reason } in leftovers {
        text.push_str(&format_line!("    {}: {reason}", uri.escape_debug()));
        documents.push(json!({ "uri": uri, "reason": reason }));
    }
    if !text.is_empty() {
        text.insert_str(0, "Objects that a rename or delete left in an under store:\n");
        text.push_str(
            "Check them, and delete the unwanted ones with goosefs fs rm. A report expires after seven days.\n",
        );
    }
    Finding::new("no rename or delete left objects behind", text, documents.into())
}
