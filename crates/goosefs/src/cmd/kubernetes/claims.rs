//! Tells the masters' new claims from those that may have held metadata.
//!
//! A tool that applies the rendered chart creates the claims before the key, so their existence proves nothing.

use super::Cluster;
use super::api::{Api, Kind};
use jiff::Timestamp;
use serde_json::{Value, json};

const USED: &str = "goosefs.io/used";

/// Marks a claim. Its master must not run before this has succeeded.
pub async fn mark_used(cluster: &Cluster, api: &Api, ordinal: u8) -> anyhow::Result<()> {
    api.annotate(Kind::PersistentVolumeClaim, &name(cluster, ordinal), json!({ USED: "true" })).await
}

/// Returns whether a master may have run on any claim.
pub async fn are_used(cluster: &Cluster, api: &Api) -> anyhow::Result<bool> {
    // The chart of 0.3.0 does not permit this request. Without a response, every claim counts as used.
    let installed = api.get(Kind::ConfigMap, &format!("{}-installed", cluster.name)).await;
    let installed = installed.ok().flatten().unwrap_or_default();
    for ordinal in 0..cluster.masters {
        let claim = api.get(Kind::PersistentVolumeClaim, &name(cluster, ordinal)).await?;
        if claim.is_some_and(|claim| is_used(&claim, &installed)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Release 0.3.0 marked no claims, and its chart lacks the ConfigMap `installed`. Claims older than that count as used.
fn is_used(claim: &Value, installed: &Value) -> bool {
    let is_new = created(claim).zip(created(installed)).is_some_and(|(claim, installed)| claim >= installed);
    !is_new || !claim["metadata"]["annotations"][USED].is_null()
}

fn created(object: &Value) -> Option<Timestamp> {
    object["metadata"]["creationTimestamp"].as_str()?.parse().ok()
}

fn name(cluster: &Cluster, ordinal: u8) -> String {
    format!("metadata-{}-master-{ordinal}", cluster.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unmarked_claim_of_this_installation_is_new() {
        let at = |second: u8| json!({ "metadata": { "creationTimestamp": format!("2026-01-01T00:00:0{second}Z") } });
        assert_eq!([4, 5, 6].map(|second| is_used(&at(second), &at(5))), [true, false, false]);
        assert!(is_used(&at(6), &Value::Null));
        let mut marked = at(6);
        marked["metadata"]["annotations"][USED] = json!("true");
        assert!(is_used(&marked, &at(5)));
    }
}
