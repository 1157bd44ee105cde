//! Under stores that are unreachable, reject their credential, or cause stale answers.

use super::Finding;
use client::StoreFailure;
use serde_json::json;

pub fn finding(failures: Vec<StoreFailure>) -> Finding {
    let (mut text, mut documents) = (String::new(), Vec::new());
    for StoreFailure { path, ufs_uri, error } in failures {
        text.push_str(&format_line!("    {path} ({ufs_uri}): {error}"));
        documents.push(json!({ "mount": path, "ufsUri": ufs_uri, "error": error }));
    }
    if !text.is_empty() {
        text.insert_str(0, "Under stores that the master cannot list or recheck:\n");
        text.push_str("Restore access to the store, or set a new credential or endpoint with goosefs ns update.\n");
    }
    Finding::new("every under store is accessible", text, documents.into())
}
