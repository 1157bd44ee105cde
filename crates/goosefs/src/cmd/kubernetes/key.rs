//! `goosefs kubernetes create-key`: creates the cluster key's Secret once, and checks later releases against it.

use super::api::{Api, Kind};
use super::record::Record;
use super::{Cluster, claims, root_store};
use anyhow::ensure;
use rpc::ClusterKey;
use serde_json::json;

#[derive(clap::Args, Debug)]
pub struct Args {
    /// Fail if an existing cluster has another root store
    #[arg(long, value_name = "URI")]
    root_store: Option<String>,
}

pub async fn create(args: &Args, cluster: &Cluster, api: &Api) -> anyhow::Result<()> {
    let name = cluster.key_secret();
    let has_volumes = claims::are_used(cluster, api).await?;
    match &args.root_store {
        Some(uri) if has_volumes => root_store::check(cluster, api, uri).await?,
        Some(_) => root_store::forget(cluster, api).await?,
        None => {}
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
