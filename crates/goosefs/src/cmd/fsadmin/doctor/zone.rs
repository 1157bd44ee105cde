//! A client whose zone has no worker, usually because its name is misspelt. All of its reads cross zones.

use super::Finding;
use crate::settings::Settings;
use crate::settings::client::ZONE;
use client::FileSystem;
use serde_json::json;
use std::time::Duration;

/// Returns a warning, or `None` if there is no reason for one.
pub async fn check(fs: &FileSystem, settings: &Settings) -> Option<Finding> {
    let own = settings.word_if_set(ZONE)?;
    let rows = fs.zones(Duration::ZERO).await.ok()?.zones;
    let zones: Vec<String> = rows.into_iter().map(|row| row.name).filter(|name| !name.is_empty()).collect();
    if zones.is_empty() || zones.contains(&own) {
        return None;
    }
    let text = format!(
        "Warning: no live worker is in this client's zone, {own}, so its reads cross zones. Check {ZONE}; the workers \
         are in {}.\n",
        zones.join(", ")
    );
    Some(Finding {
        healthy_summary: "",
        is_healthy: true,
        text,
        document: json!({ "zone": own, "workerZones": zones }),
    })
}
