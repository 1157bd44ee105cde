//! The `goosefs local` process of the demo.

use anyhow::{Context, Result};
use client::{ClientConfig, FileSystem};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use testkit::cluster::{self, Ports};

const START_TIMEOUT: Duration = Duration::from_secs(30);
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// A running `goosefs local`. Dropping it stops the process.
pub struct Cluster {
    local: cluster::Cluster,
    pub rpc: u16,
    pub web: u16,
}

impl Cluster {
    /// Starts the process on the standard ports, or on `port` and free ports for the other listeners.
    pub fn start(binary: &Path, dir: &Path, port: Option<u16>) -> Result<Cluster> {
        let mut local = cluster::Cluster::new(binary, dir, 1, 1)?;
        local.timeout = START_TIMEOUT;
        let (master, worker) = (&mut local.masters[0].ports, &mut local.workers[0].ports);
        if let Some(port) = port {
            master.rpc = port;
        } else {
            *master = Ports { rpc: 9200, web: 9201, journal: 9202, internal: 9212 };
            (worker.rpc, worker.web) = (9203, 9204);
        }
        let Ports { rpc, web, .. } = *master;
        let began = Instant::now();
        local.start_local(dir, &[]).context("goosefs local did not become ready")?;
        println!("GooseFS: ready after {:.1} s.", began.elapsed().as_secs_f64());
        Ok(Cluster { local, rpc, web })
    }

    pub async fn client(&self) -> Result<FileSystem> {
        // The master's superuser is the account that runs it, which may differ from $USER.
        let user = Command::new("id").arg("-un").output().context("run id")?.stdout;
        let user = String::from_utf8(user)?.trim().to_owned();
        let config =
            ClientConfig { masters: vec![("127.0.0.1".to_owned(), self.rpc)], user, ..ClientConfig::default() };
        FileSystem::connect(config).await.context("connect to the master")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // If the process ignores SIGTERM, dropping its handle kills it.
        let _ = self.local.masters[0].process().terminate(STOP_TIMEOUT);
    }
}
