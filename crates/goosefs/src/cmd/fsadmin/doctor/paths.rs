//! Proves the data path: from this host to every worker, and from each worker to each store.

use super::Finding;
use crate::cmd::which_worker::address;
use client::{FileSystem, Namespace, WorkerStatus};
use futures::stream::{self, StreamExt, TryStreamExt};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;
use types::{ErrorKind, GfsPath};

const CONCURRENT_WORKERS: usize = 32;
const CONCURRENT_STORES: usize = 8;
const WORKER_TIMEOUT: Duration = Duration::from_secs(5);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The text names this many of the workers that share a fault.
const NAMED_WORKERS_MAX: usize = 5;

#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Fault {
    Problem(String),
    /// A step that could not be carried out. It does not affect the exit code.
    Warning(String),
}

/// Checks all stores. With `path`, it checks only that path's store, and also reads the path.
pub async fn check(fs: &FileSystem, path: Option<&GfsPath>) -> anyhow::Result<Finding> {
    let mut namespaces = fs.namespaces().await?;
    // Each fault, with the workers that have it.
    let mut faults: BTreeMap<Fault, BTreeSet<String>> = BTreeMap::new();
    if let Some(path) = path {
        let own = path.names().next().filter(|top| namespaces.iter().any(|namespace| namespace.name == *top));
        namespaces.retain(|namespace| namespace.name == own.unwrap_or_default());
        if let Err(cause) = within(READ_TIMEOUT, Box::pin(read(fs, path))).await {
            faults.entry(Fault::Problem(format!("{path} is not readable: {cause}"))).or_default();
        }
    }
    let mut workers = fs.worker_report().await?;
    if workers.is_empty() {
        faults.entry(Fault::Problem("no worker has registered; start one, or check its log".into())).or_default();
    } else if !workers.iter().any(|worker| worker.alive) {
        // The category `servers` tells lost workers from those that are registering with a new leader.
        faults.entry(Fault::Warning("no worker is live, so none was checked".into())).or_default();
    }
    workers.retain(|worker| worker.alive);
    let namespaces = &namespaces;
    let checks = stream::iter(workers)
        .map(|worker: WorkerStatus| async move { (address(&worker), check_worker(fs, &worker, namespaces).await) });
    for (worker, found) in checks.buffer_unordered(CONCURRENT_WORKERS).collect::<Vec<_>>().await {
        for fault in found {
            faults.entry(fault).or_default().insert(worker.clone());
        }
    }
    Ok(finding(&faults))
}

/// Reads the first byte of a file, or the first entry of a directory.
async fn read(fs: &FileSystem, path: &GfsPath) -> client::Result<()> {
    if fs.status(path).await?.folder {
        return pin!(fs.list(path).await?).try_next().await.map(drop);
    }
    fs.open(path).await?.with_end(1).next_chunk().await.map(drop)
}

async fn check_worker(fs: &FileSystem, worker: &WorkerStatus, namespaces: &[Namespace]) -> Vec<Fault> {
    // Every user may ask for this report, and every release serves it.
    if let Err(cause) = within(WORKER_TIMEOUT, fs.cache_report(worker)).await {
        return vec![Fault::Problem(format!(
            "this host cannot reach it ({cause}); if it runs, check the firewall, and set goosefs.worker.hostname to a \
             name that clients can reach"
        ))];
    }
    let checks: Vec<_> = namespaces.iter().map(|namespace| check_store(fs, worker, namespace)).collect();
    stream::iter(checks).buffer_unordered(CONCURRENT_STORES).concat().await
}

async fn check_store(fs: &FileSystem, worker: &WorkerStatus, namespace: &Namespace) -> Vec<Fault> {
    let describe = |text: String| format!("{} ({}): {text}", namespace.path, namespace.ufs_uri);
    match fs.prove_store(worker, namespace.mount_id).await {
        Ok(proof) => {
            let problems = proof.problems.into_iter().map(describe).map(Fault::Problem);
            problems.chain(proof.warnings.into_iter().map(describe).map(Fault::Warning)).collect()
        }
        Err(error) => vec![match error.kind() {
            ErrorKind::Denied => Fault::Warning("reachable, but only a superuser may check its stores".into()),
            ErrorKind::Unimplemented => Fault::Warning("reachable, but its release cannot check its stores".into()),
            _ => Fault::Problem(describe(types::sentence(&error))),
        }],
    }
}

async fn within<T>(limit: Duration, call: impl Future<Output = client::Result<T>>) -> Result<T, String> {
    let outcome = timeout(limit, call).await.map_err(|_| format!("no response within {} s", limit.as_secs()))?;
    outcome.map_err(|error| types::sentence(&error))
}

fn finding(faults: &BTreeMap<Fault, BTreeSet<String>>) -> Finding {
    let mut text = String::from(if faults.is_empty() { "" } else { "Paths through the workers to the stores:\n" });
    let mut documents = Vec::new();
    let mut is_healthy = true;
    for (fault, workers) in faults {
        let (Fault::Problem(message) | Fault::Warning(message)) = fault;
        let is_problem = matches!(fault, Fault::Problem(_));
        is_healthy &= !is_problem;
        let label = if is_problem { "" } else { "Warning: " };
        text.push_str(&format_line!("    {label}{}{message}", subject(workers)));
        documents.push(json!({ "workers": workers, "problem": is_problem, "text": message }));
    }
    let healthy_summary = "this host reaches every worker, and every worker reaches the same stores as the masters";
    Finding { healthy_summary, is_healthy, text, document: documents.into() }
}

fn subject(workers: &BTreeSet<String>) -> String {
    let named = workers.iter().take(NAMED_WORKERS_MAX).map(String::as_str).collect::<Vec<_>>().join(", ");
    match workers.len() {
        0 => String::new(),
        1 => format!("worker {named}: "),
        2..=NAMED_WORKERS_MAX => format!("workers {named}: "),
        count => format!("workers {named} and {} more: ", count - NAMED_WORKERS_MAX),
    }
}
