//! `goosefs kubernetes`: the steps of the Helm chart that use the Kubernetes API. See design/kubernetes.md.

mod api;
mod certificates;
mod claims;
mod key;
mod namespaces;
mod nodes;
mod record;
mod root_store;
mod state;
mod volume;
mod zone;

use super::{CommandResult, with_client};
use crate::settings::Settings;
use serde_json::{Value, json};
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(flatten)]
    cluster: Cluster,
    #[command(subcommand)]
    step: Step,
}

#[derive(clap::Args, Debug)]
struct Cluster {
    /// Prefix of the names of the release's objects
    #[arg(long)]
    name: String,
    /// Number of masters
    #[arg(long)]
    masters: u8,
    /// A backup to restore once, onto empty volumes
    #[arg(long, value_name = "FILE")]
    restore_from: Option<String>,
}

#[derive(clap::Subcommand, Debug)]
enum Step {
    /// Create the cluster key, unless it exists
    CreateKey(key::Args),
    /// Keep applying the namespaces of the chart's values, and the Secrets of all stores
    ManageNamespaces,
    /// Have the namespaces applied now, and wait for the result
    AwaitNamespaces(namespaces::AwaitArgs),
    /// Create the CA, and issue or renew the certificates
    IssueCertificates(certificates::Args),
    /// Format an empty volume to found, rejoin or restore the cluster
    PrepareMaster(volume::Args),
    /// Write the zone of the pod's node to a file
    ReadZone(zone::Args),
    /// Keep draining the workers of leaving nodes, and forgetting those of deleted nodes
    WatchNodes(nodes::Args),
}

pub fn run(Args { cluster, step }: Args, settings: Settings) -> CommandResult {
    with_client(settings, async |context| {
        let api = api::Api::in_pod()?;
        match &step {
            Step::CreateKey(args) => key::create(args, &cluster, &api).await?,
            Step::ManageNamespaces => namespaces::manage(&cluster, &api, &context).await?,
            Step::AwaitNamespaces(args) => namespaces::request(args, &cluster, &api).await?,
            Step::IssueCertificates(args) => certificates::issue(args, &cluster, &api, &context.settings).await?,
            Step::PrepareMaster(args) => volume::prepare(args, &cluster, &api, &context).await?,
            Step::ReadZone(args) => zone::read(args, &api).await?,
            Step::WatchNodes(args) => nodes::watch(args, &cluster, &context).await,
        }
        Ok(ExitCode::SUCCESS)
    })
}

impl Cluster {
    fn key_secret(&self) -> String {
        format!("{}-cluster-key", self.name)
    }

    /// Returns the metadata of generated objects. It lacks the release's labels, by which GitOps tools would prune them.
    fn metadata(&self) -> Value {
        json!({ "labels": { "goosefs.io/cluster": self.name } })
    }
}
