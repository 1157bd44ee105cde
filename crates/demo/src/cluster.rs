//! The `goosefs local` process of the demo.

use anyhow::{Context, Result, bail};
use client::{ClientConfig, FileSystem};
use rustix::process::{Pid, Signal, kill_process};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// How long the servers may take from start to ready.
const READY_WITHIN: Duration = Duration::from_secs(30);
/// How long they may take to stop.
const STOP_WITHIN: Duration = Duration::from_secs(15);

/// A running `goosefs local`. Dropping it stops the process.
pub struct Cluster {
    child: Child,
    pub rpc: u16,
    pub web: u16,
    log: PathBuf,
}

impl Cluster {
    pub fn start(binary: &Path, dir: &Path, port: Option<u16>) -> Result<Cluster> {
        std::fs::create_dir_all(dir)?;
        let log = dir.join("output.log");
        let output = std::fs::File::create(&log)?;
        let mut command = Command::new(binary);
        command.arg("local").arg("--dir").arg(dir).stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        let (mut rpc, mut web) = (9200, 9201);
        if let Some(port) = port {
            let others = testkit::ports::free_ports(4)?;
            command.args(testkit::ports::options(&[&[port], others.as_slice()].concat()));
            (rpc, web) = (port, others[0]);
        }
        let child = command.spawn().with_context(|| format!("start {}", binary.display()))?;
        let mut cluster = Cluster { child, rpc, web, log };
        let began = Instant::now();
        let ready = testkit::try_eventually(READY_WITHIN, || {
            let ended = cluster.child.try_wait().ok().flatten().is_some();
            ended
                || testkit::process::http_get(([127, 0, 0, 1], web).into(), "/readyz")
                    .is_ok_and(|(status, _)| status == 200)
        });
        if ready.is_err() || cluster.child.try_wait()?.is_some() {
            let output = std::fs::read_to_string(&cluster.log).unwrap_or_default();
            cluster.stop();
            bail!("goosefs local did not become ready; its output:\n{output}");
        }
        println!("GooseFS: ready after {:.1} s.", began.elapsed().as_secs_f64());
        Ok(cluster)
    }

    pub async fn client(&self) -> Result<FileSystem> {
        // The master's superuser is the account that runs it, whatever $USER says.
        let user = Command::new("id").arg("-un").output().context("run id")?.stdout;
        let user = String::from_utf8(user)?.trim().to_owned();
        let config =
            ClientConfig { masters: vec![("127.0.0.1".to_owned(), self.rpc)], user, ..ClientConfig::default() };
        FileSystem::connect(config).await.context("connect to the master")
    }

    /// Sends SIGTERM, then SIGKILL after a timeout.
    fn stop(&mut self) {
        // The id of a child that was already reaped may belong to another process.
        if let Ok(None) = self.child.try_wait() {
            let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
        }
        let ended = testkit::try_eventually(STOP_WITHIN, || self.child.try_wait().ok().flatten().is_some());
        if ended.is_err() {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.stop();
    }
}
