//! Refuses values with another root store, with which no master would start.

use super::Cluster;
use super::api::Api;
use super::state::{ROOT_STORE, State};
use anyhow::ensure;
use serde_json::json;
use ufs::StoreUri;

/// Compares `configured` with the root store that the masters have reported.
///
/// Masters that have never served have reported none, so a mistake in the first installation can be corrected.
pub async fn check(cluster: &Cluster, api: &Api, configured: &str) -> anyhow::Result<()> {
    let state = State::read(cluster, api).await?;
    let Some(recorded) = state.get(ROOT_STORE) else { return Ok(()) };
    ensure!(
        StoreUri::parse(recorded)? == StoreUri::parse(configured)?,
        "the cluster was formatted with the root store {recorded}, which cannot change to {configured}; restore \
         rootStore, and add the store to namespaces instead"
    );
    Ok(())
}

/// Forgets the root store of a cluster whose volumes are gone.
pub async fn forget(cluster: &Cluster, api: &Api) -> anyhow::Result<()> {
    State::read(cluster, api).await?.write(json!({ ROOT_STORE: null })).await
}
