//! `goosefs kubernetes create-key`: creates the cluster key's Secret once, and checks later releases against it.

use super::Cluster;
use super::api::{Api, Kind};
use super::record::Record;
use anyhow::ensure;
use rpc::ClusterKey;
use serde_json::json;

pub async fn create(cluster: &Cluster, api: &Api) -> anyhow::Result<()> {
    let name = cluster.key_secret();
    let mut has_volumes = false;
    for ordinal in 0..cluster.masters {
        let claim = format!("metadata-{}-master-{ordinal}", cluster.name);
        has_volumes |= api.get(Kind::PersistentVolumeClaim, &claim).await?.is_some();
    }
    if let Some(secret) = api.get(Kind::Secret, &name).await? {
        let record = Record::new(cluster, &secret);
        if record.pending_restore().is_none() {
            return record.check_master_count();
        }
        ensure!(!has_volumes, "a restore needs new volumes; uninstall the release and delete the masters' claims");
        return Ok(());
    }
    ensure!(
        !has_volumes && cluster.restore_from.is_none(),
        "the Secret {name} is missing, and a new key could not open the existing metadata; restore the Secret, or \
         delete the masters' claims to start an empty cluster"
    );
    let file = std::env::temp_dir().join("secret.key");
    ClusterKey::create(&file)?;
    let key = std::fs::read_to_string(&file)?;
    std::fs::remove_file(&file)?;
    // Because the Secret is immutable, a concurrent run cannot replace the key.
    let secret = json!({ "metadata": cluster.metadata(), "immutable": true, "stringData": { "secret.key": key } });
    api.apply(Kind::Secret, &name, secret).await?;
    println!("Created the Secret {name}");
    Ok(())
}
