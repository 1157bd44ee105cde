//! `goosefs kubernetes prepare-master`: formats a master's volume if it is empty and the record allows it.

use super::api::{Api, Kind};
use super::record::Record;
use super::{Cluster, claims};
use crate::cmd::Context;
use crate::cmd::format::{self, InitialState};
use crate::settings::roles;
use anyhow::{Context as _, ensure};
use std::time::Duration;

/// This file exists during a format. The master has never run on a volume that has it, so that volume can be erased.
const UNFINISHED_MARKER: &str = "format-in-progress";
const JOIN_RETRY_INTERVAL: Duration = Duration::from_secs(2);

#[derive(clap::Args, Debug)]
pub struct Args {
    /// The pod's index in the StatefulSet
    #[arg(long)]
    ordinal: u8,
    /// Mark the volume's claim as used; the chart of 0.3.0 does not permit that
    #[arg(long)]
    mark_claim: bool,
}

pub async fn prepare(args: &Args, cluster: &Cluster, api: &Api, context: &Context) -> anyhow::Result<()> {
    ensure!(args.ordinal < cluster.masters, "masters cannot be added by scaling; scale back to {}", cluster.masters);
    let name = cluster.key_secret();
    let secret = api.get(Kind::Secret, &name).await?;
    let record = Record::new(cluster, &secret.with_context(|| format!("the Secret {name} is missing; restore it"))?);
    let config = roles::master(&context.settings)?;
    let work_dir = context.settings.path("goosefs.work.dir");
    let marker = work_dir.join(UNFINISHED_MARKER);
    if marker.exists() || (format::is_empty(&config.journal_dir)? && format::is_empty(&config.metastore_dir)?) {
        let state = record.initial_state(args.ordinal)?;
        if let (InitialState::Joining, Some(group)) = (state, &config.group) {
            println!("The volume is empty, but the cluster exists; waiting for its leader to admit {}", group.own);
            while let Err(error) = request_admission(context, &group.own).await {
                eprintln!("goosefs: cannot rejoin yet: {error:#}");
                tokio::time::sleep(JOIN_RETRY_INTERVAL).await;
            }
        }
        durable::write(&marker, &[]).with_context(|| format!("cannot write {}", marker.display()))?;
        tokio::task::block_in_place(|| format::overwrite_master(state, &context.settings))?;
        std::fs::remove_file(&marker).with_context(|| format!("cannot remove {}", marker.display()))?;
    } else {
        ensure!(record.pending_restore().is_none(), "cannot restore a backup onto a volume that holds metadata");
        record.check_master_count()?;
    }
    // A power failure must not bring the marker back once the master has run.
    std::fs::File::open(&work_dir).and_then(|dir| dir.sync_all()).context("cannot sync the volume")?;
    if args.mark_claim {
        claims::mark_used(cluster, api, args.ordinal).await?;
    }
    api.annotate(Kind::Secret, &name, record.additions(args.ordinal)).await
}

/// Asks the leader to admit a new member at `address`, in place of any earlier one.
async fn request_admission(context: &Context, address: &str) -> anyhow::Result<()> {
    let fs = context.connect().await?;
    let mut earlier = fs.master_info().await?.members;
    earlier.retain(|member| member.address == address);
    // An unfinished replacement may be bound to a volume that is lost too.
    if earlier.iter().any(|member| member.learner) {
        fs.remove_master(address).await?;
    }
    match earlier.iter().any(|member| !member.learner) {
        true => Ok(fs.replace_master(address).await?),
        false => Ok(fs.add_master(address).await?),
    }
}
