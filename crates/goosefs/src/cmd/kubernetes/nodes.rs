//! Drains the workers of nodes that are about to leave, and forgets those of deleted nodes.
//!
//! A ConfigMap records each worker's node, because a master that restarts no longer knows that of a lost worker.

mod plan;

use super::Cluster;
use super::api::{Api, Kind};
use crate::cmd::Context;
use anyhow::Context as _;
use client::FileSystem;
use plan::{Action, Node, Nodes, Records};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// Well below the 35 s for which an evicted worker keeps serving, so that its drain starts before it stops.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const ROUND_TIMEOUT: Duration = Duration::from_secs(120);
const FORGET_RETRY_DELAY: Duration = Duration::from_secs(60);
/// Each attempt to forget a worker reads every inode, so a retry also waits for this multiple of its duration.
const FORGET_RETRY_FACTOR: u32 = 20;
const RECORDS_KEY: &str = "workers.json";

#[derive(clap::Args, Debug)]
pub struct Args {
    /// Key of a taint that announces a node's removal; repeatable
    #[arg(long, value_name = "KEY")]
    drain_taint: Vec<String>,
}

struct Watcher<'a> {
    args: &'a Args,
    cluster: &'a Cluster,
    /// Holds at most one attempt. It runs in the background, so that it delays no drain.
    forgetting: JoinSet<Attempt>,
    retry_at: BTreeMap<u64, Instant>,
}

struct Attempt {
    worker: u64,
    retry_at: Instant,
}

/// Runs until it is dropped, which is safe at any point.
pub async fn watch(args: &Args, cluster: &Cluster, context: &Context) {
    let mut watcher = Watcher { args, cluster, forgetting: JoinSet::new(), retry_at: BTreeMap::new() };
    loop {
        let round = timeout(ROUND_TIMEOUT, Box::pin(watcher.reconcile(context))).await;
        if let Err(error) = round.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            eprintln!("Cannot compare the workers with the nodes; retrying: {error:#}");
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl Watcher<'_> {
    async fn reconcile(&mut self, context: &Context) -> anyhow::Result<()> {
        // This reads the pod's token again, which the kubelet renews.
        let api = Api::in_pod()?;
        let fs = context.connect().await?;
        let workers = fs.list_workers("").await?;
        let servers = fs.list_servers(true).await?.servers;
        // The nodes come last, so that a new worker's node cannot seem deleted.
        let nodes = self.nodes(&api).await?;
        let stored = self.load(&api).await?;
        let mut records = plan::locate(&stored, &workers, &servers, &nodes);
        let actions = plan::decide(&mut records, &workers, &nodes);
        // A drain is recorded before it starts, so that it is never mistaken for an operator's.
        if records != stored {
            let data = BTreeMap::from([(RECORDS_KEY, serde_json::to_string(&records)?)]);
            let object = json!({ "metadata": self.cluster.metadata(), "data": data });
            api.apply(Kind::ConfigMap, &self.config_map(), object).await?;
        }

        if let Some(Ok(attempt)) = self.forgetting.try_join_next() {
            self.retry_at.insert(attempt.worker, attempt.retry_at);
        }
        self.retry_at.retain(|worker, _| records.contains_key(worker));
        for (worker, action) in &actions {
            let node = &records[worker].node;
            match action {
                Action::Drain => {
                    fs.drain_worker(&selector(*worker), false).await?;
                    println!("Draining the worker of {node}, which is leaving.");
                }
                Action::Activate => {
                    fs.activate_worker(&selector(*worker)).await?;
                    println!("Activated the worker of {node}, which stays.");
                }
                Action::Forget => {}
            }
        }
        let gone = actions.iter().filter(|(_, action)| **action == Action::Forget).map(|(worker, _)| *worker);
        if self.forgetting.is_empty()
            && let Some(worker) = gone.min_by_key(|worker| self.retry_at.get(worker).copied())
            && self.retry_at.get(&worker).is_none_or(|time| *time <= Instant::now())
        {
            self.forgetting.spawn(forget(fs, worker, records[&worker].node.clone()));
        }
        Ok(())
    }

    async fn nodes(&self, api: &Api) -> anyhow::Result<Nodes> {
        let mut nodes = Nodes::new();
        let add = |node: &Value| {
            let metadata = &node["metadata"];
            let text = |field: &str| metadata[field].as_str().unwrap_or_default().to_owned();
            let mut taints = node["spec"]["taints"].as_array().into_iter().flatten();
            let is_tainted = taints.any(|taint| self.args.drain_taint.iter().any(|key| taint["key"] == key.as_str()));
            let is_leaving = is_tainted || !metadata["deletionTimestamp"].is_null();
            nodes.insert(text("name"), Node { uid: text("uid"), is_leaving });
        };
        api.for_each_node(add).await.context("cannot list the nodes")?;
        Ok(nodes)
    }

    async fn load(&self, api: &Api) -> anyhow::Result<Records> {
        let name = self.config_map();
        let object = api.get(Kind::ConfigMap, &name).await?.unwrap_or_default();
        serde_json::from_str(object["data"][RECORDS_KEY].as_str().unwrap_or("{}"))
            .with_context(|| format!("the ConfigMap {name} is malformed; delete it"))
    }

    fn config_map(&self) -> String {
        format!("{}-nodes", self.cluster.name)
    }
}

async fn forget(fs: FileSystem, worker: u64, node: String) -> Attempt {
    let started = Instant::now();
    let name = selector(worker);
    match fs.forget_worker(&name, false).await.map(|result| result.lost_file_count) {
        Ok(0) => println!("Forgot the worker of the deleted node {node}."),
        Ok(count) => println!(
            "Keeping the worker of the deleted node {node}, because {count} files have no other copy. \
             `goosefs fsadmin worker forget {name}` lists them."
        ),
        Err(error) => eprintln!("Cannot forget the worker of the deleted node {node}: {}", types::sentence(&error)),
    }
    Attempt { worker, retry_at: Instant::now() + FORGET_RETRY_DELAY + started.elapsed() * FORGET_RETRY_FACTOR }
}

/// Selects a worker by its id, because another pod may have its address by now.
fn selector(worker: u64) -> String {
    format!("id={worker}")
}
