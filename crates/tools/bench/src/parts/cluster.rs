//! Starts the clusters that the rows measure. Each role is a separate process, so that it has its own CPU time.

use anyhow::Result;
use client::ClientConfig;
use goosefs_sdk::config::GoosefsConfig;
use std::time::Duration;
use testkit::cluster::{Cluster, Node};

/// The size of a replicated group.
pub const MASTERS: usize = 3;
/// The limit for a start or an election. It is far above the times that are measured.
pub const TIMEOUT: Duration = Duration::from_secs(300);

/// Formats and starts the masters, and waits for a leader. The worker is not started.
pub fn start_masters(mut cluster: Cluster) -> Result<Cluster> {
    cluster.timeout = TIMEOUT;
    cluster.format()?;
    (0..cluster.masters.len()).try_for_each(|n| cluster.spawn_master(n, &[]))?;
    cluster.wait_ready(&cluster.masters[cluster.leader()?])?;
    Ok(cluster)
}

/// Waits until every master has applied the entries that the leader has applied now.
pub fn settle(cluster: &Cluster) -> Result<()> {
    Ok(cluster.wait_caught_up(0..cluster.masters.len())?)
}

/// Returns the configuration of a native client for a cluster with one worker.
pub fn client_config(cluster: &Cluster) -> ClientConfig {
    let masters = cluster.masters.iter().map(|master| (master.host.to_string(), master.ports.rpc)).collect();
    ClientConfig { masters, user: "root".to_owned(), replicas: 1, replicas_min: 1, ..ClientConfig::default() }
}

/// Returns the default configuration of an official client of one master.
pub fn official_config(master: &Node) -> GoosefsConfig {
    GoosefsConfig::new(master.rpc_addr().to_string()).with_auth_username("root").with_metrics_enabled(false)
}
