//! Files whose upload is parked or fails repeatedly.

use super::Finding;
use client::FailedPersists;
use serde_json::json;

pub fn finding(FailedPersists { mut files, not_listed }: FailedPersists) -> Finding {
    files.sort_by(|a, b| a.path.cmp(&b.path));
    let (mut text, mut documents) = (String::new(), Vec::new());
    if !files.is_empty() {
        text.push_str("Files that exist only in the cache because their upload fails:\n");
    }
    for file in files {
        let state =
            if file.parked { "parked".to_owned() } else { format!("retrying after {} failures", file.failures) };
        text.push_str(&format_line!("    {} ({state}): {}", file.path, file.error));
        documents
            .push(json!({ "path": file.path, "parked": file.parked, "failures": file.failures, "error": file.error }));
    }
    if not_listed > 0 {
        text.push_str(&format_line!("    and {not_listed} more"));
    }
    Finding::new("no upload is parked or failing", text, json!({ "files": documents, "notListed": not_listed }))
}
