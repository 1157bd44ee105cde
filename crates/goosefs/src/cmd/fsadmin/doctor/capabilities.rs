//! Under stores that have refused a feature, so that a guarantee is weaker.

use super::Finding;
use client::StoreQuirks;
use serde_json::json;
use types::Quirk;

pub fn finding(stores: Vec<StoreQuirks>) -> Finding {
    let mut text = String::new();
    let mut documents = Vec::new();
    for StoreQuirks { path, ufs_uri, quirks, .. } in stores {
        let weaker: Vec<&str> = quirks.iter().filter_map(Quirk::weaker_guarantee).collect();
        for sentence in &weaker {
            text.push_str(&format_line!("    {path} ({ufs_uri}): {sentence}"));
        }
        let names: Vec<&str> = quirks.iter().map(Quirk::name).collect();
        documents.push(json!({ "mount": path, "ufsUri": ufs_uri, "quirks": names, "weakerGuarantees": weaker }));
    }
    if !text.is_empty() {
        text.insert_str(0, "Warning: under stores that lack a feature:\n");
        text.push_str("After you upgrade a store, set its credential again with goosefs ns update to retry them.\n");
    }
    Finding { is_healthy: true, ..Finding::new("no under store has refused a feature", text, documents.into()) }
}
