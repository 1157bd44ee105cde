//! Passes the zone of a pod's node to its main container, which has no access to the API.

use super::api::Api;
use anyhow::{Context as _, ensure};
use std::path::PathBuf;

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// A node has this taint until its cloud provider has labelled it.
const UNINITIALIZED_TAINT: &str = "node.cloudprovider.kubernetes.io/uninitialized";

#[derive(clap::Args, Debug)]
pub struct Args {
    /// Name of the node
    #[arg(long)]
    node: String,
    /// File for the zone; it stays empty if the node has none
    #[arg(long, value_name = "FILE")]
    output: PathBuf,
}

/// Fails unless the answer is final, so that the kubelet tries again.
pub async fn read(Args { node: name, output }: &Args, api: &Api) -> anyhow::Result<()> {
    let node = api.node(name).await.with_context(|| format!("cannot read the node {name}"))?;
    let zone = node["metadata"]["labels"][ZONE_LABEL].as_str().unwrap_or_default();
    if zone.is_empty() {
        let mut taints = node["spec"]["taints"].as_array().into_iter().flatten();
        let is_initialized = taints.all(|taint| taint["key"] != UNINITIALIZED_TAINT);
        ensure!(is_initialized, "the cloud provider has not labelled the node {name} yet");
        eprintln!("The node {name} has no label {ZONE_LABEL}, so this pod has no zone.");
    }
    std::fs::write(output, zone).with_context(|| format!("cannot write {}", output.display()))
}
