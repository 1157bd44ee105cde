//! Starts `goosefs` masters and workers as child processes, for tests, benchmarks and the demo.
//!
//! [`Cluster::new`] only reserves ports. A caller adjusts the public fields, and then formats and starts the nodes.
//! Later changes apply to the processes that start afterwards. Dropping the cluster kills its processes.

use crate::netns::Lan;
use crate::process::{Builder, Process, ProcessError, http_get};
use crate::{TimedOut, ports, try_eventually};
use std::ffi::{OsStr, OsString};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

/// The default limit for a start, a stop or an election. It allows for a heavily loaded machine.
const TIMEOUT: Duration = Duration::from_secs(90);

/// A set of masters and workers that share a key file and a root store. Several masters form a Raft group.
pub struct Cluster {
    pub program: PathBuf,
    /// Holds `secret.key`, the root store `ufs`, and a work directory for each node.
    pub dir: PathBuf,
    /// Receives a log for each node, named after it.
    pub log_dir: PathBuf,
    /// Settings for every process, as `key=value`. They override the generated ones.
    pub settings: Vec<String>,
    pub timeout: Duration,
    pub masters: Vec<Node>,
    pub workers: Vec<Node>,
    lan: Option<Lan>,
}

/// One master or worker, which keeps its addresses across restarts.
pub struct Node {
    /// `master` or `worker`, followed by the index if the cluster has several nodes of that role.
    pub name: String,
    /// The address that the node listens on.
    pub host: IpAddr,
    /// The address that the node advertises, if it is reached through a forwarder.
    pub advertised_host: Option<IpAddr>,
    pub ports: Ports,
    /// Settings for this node only, as `key=value`.
    pub settings: Vec<String>,
    pub env: Vec<(&'static str, OsString)>,
    pub process: Option<Process>,
}

/// The ports of a node. A worker uses only `rpc` and `web`.
#[derive(Clone, Copy)]
pub struct Ports {
    pub rpc: u16,
    pub web: u16,
    pub internal: u16,
    pub journal: u16,
}

impl Cluster {
    /// Describes a cluster on free loopback ports, and creates `dir`.
    pub fn new(program: impl AsRef<Path>, dir: &Path, masters: usize, workers: usize) -> io::Result<Cluster> {
        std::fs::create_dir_all(dir)?;
        let nodes = |role: &str, count: usize| {
            let name = |n: usize| if count == 1 { role.to_owned() } else { format!("{role}{n}") };
            (0..count).map(|n| Node::new(name(n))).collect::<io::Result<Vec<_>>>()
        };
        Ok(Cluster {
            program: program.as_ref().to_owned(),
            dir: dir.to_owned(),
            log_dir: dir.to_owned(),
            settings: Vec::new(),
            timeout: TIMEOUT,
            masters: nodes("master", masters)?,
            workers: nodes("worker", workers)?,
            lan: None,
        })
    }

    pub fn with_settings(mut self, settings: &[&str]) -> Cluster {
        self.settings.extend(settings.iter().map(|&setting| setting.to_owned()));
        self
    }

    /// Places master `n` on node `n` of `lan`, so that it can be partitioned.
    pub fn on_lan(mut self, lan: Lan) -> Cluster {
        for (n, master) in self.masters.iter_mut().enumerate() {
            master.host = Lan::address(lan_node(n)).into();
        }
        self.lan = Some(lan);
        self
    }

    pub fn lan(&self) -> Option<&Lan> {
        self.lan.as_ref()
    }

    pub fn root_store(&self) -> PathBuf {
        self.dir.join("ufs")
    }

    pub fn work_dir(&self, node: &Node) -> PathBuf {
        self.dir.join(&node.name)
    }

    pub fn log(&self, node: &Node) -> PathBuf {
        self.log_dir.join(format!("{}.log", node.name))
    }

    /// Runs the first master and the first worker as one `goosefs local` process, and waits until it is ready.
    ///
    /// The process keeps its state in `state` and belongs to the master's node.
    pub fn start_local(&mut self, state: &Path, flags: &[&str]) -> Result<(), ProcessError> {
        let (master, worker) = (&self.masters[0], self.workers[0].ports);
        let ports = [master.ports.rpc, master.ports.web, master.ports.internal, worker.rpc, worker.web];
        let local = Builder::new(&self.program, &self.log_dir).args(["local", "--dir"]).arg(state).args(flags);
        self.masters[0].process = Some(self.configure(local.args(ports::options(&ports)), master).spawn()?);
        self.wait_ready(&self.masters[0])
    }

    /// Formats every master.
    pub fn format(&self) -> Result<(), ProcessError> {
        std::fs::create_dir_all(self.root_store()).map_err(|source| self.start_error(source))?;
        (0..self.masters.len()).try_for_each(|n| self.format_master(n, &[]))
    }

    pub fn format_master(&self, n: usize, flags: &[&str]) -> Result<(), ProcessError> {
        self.spawn_on_master("formatMaster", n, flags)?.wait_success(self.timeout)
    }

    /// Starts every master and then every worker, and waits until all are ready.
    pub fn start(&mut self) -> Result<(), ProcessError> {
        (0..self.masters.len()).try_for_each(|n| self.spawn_master(n, &[]))?;
        self.masters.iter().try_for_each(|master| self.wait_ready(master))?;
        (0..self.workers.len()).try_for_each(|n| self.start_worker(n))
    }

    /// Starts a master without waiting, because it is not ready until a majority runs.
    pub fn spawn_master(&mut self, n: usize, flags: &[&str]) -> Result<(), ProcessError> {
        self.masters[n].process = Some(self.spawn_on_master("master", n, flags)?);
        Ok(())
    }

    /// Starts a worker, and waits until it has registered.
    pub fn start_worker(&mut self, n: usize) -> Result<(), ProcessError> {
        self.spawn_worker(n)?;
        self.wait_ready(&self.workers[n])
    }

    /// Starts a worker without waiting.
    pub fn spawn_worker(&mut self, n: usize) -> Result<(), ProcessError> {
        self.workers[n].process = Some(self.server("worker", &self.workers[n], &["worker"]).spawn()?);
        Ok(())
    }

    /// Waits until a master leads or follows a leader, or until a worker has registered.
    pub fn wait_ready(&self, node: &Node) -> Result<(), ProcessError> {
        node.process().wait_for_http(node.web_addr(), "/readyz", self.timeout).map(drop)
    }

    /// Starts a CLI command that is configured to reach this cluster.
    pub fn spawn_command(&self, args: &[&str]) -> Result<Process, ProcessError> {
        self.command(args, &self.dir.join("command")).args(definitions(&self.settings)).spawn()
    }

    /// Waits until a running master reports that it leads, and returns its index.
    pub fn leader(&self) -> Result<usize, TimedOut> {
        let leads = |master: &Node| master.process.is_some() && master.metric("Master_IsLeader") == Some(1_u64);
        try_eventually(self.timeout, || self.masters.iter().position(leads).ok_or("no master leads"))
    }

    /// Waits until the given masters have applied every entry that the leader has applied now.
    pub fn wait_caught_up(&self, masters: impl IntoIterator<Item = usize>) -> Result<(), TimedOut> {
        let leader = &self.masters[self.leader()?];
        let target = try_eventually(self.timeout, || leader.applied_index().ok_or("the leader does not respond"))?;
        masters.into_iter().try_for_each(|n| {
            try_eventually(self.timeout, || match self.masters[n].applied_index() {
                Some(applied) if applied >= target => Ok(()),
                applied => Err(format!("master {n} has applied {applied:?} of {target} entries")),
            })
        })
    }

    fn spawn_on_master(&self, command: &str, n: usize, flags: &[&str]) -> Result<Process, ProcessError> {
        let server = self.server("master", &self.masters[n], &[&[command], flags].concat());
        match &self.lan {
            None => server.spawn(),
            Some(lan) => lan.within(lan_node(n), || Ok(server.spawn())).map_err(|source| self.start_error(source))?,
        }
    }

    fn server(&self, role: &str, node: &Node, args: &[&str]) -> Builder {
        let Ports { rpc, web, internal, journal } = node.ports;
        let mut own = vec![
            format!("hostname={}", node.hostname()),
            format!("bind.host={}", node.host),
            format!("web.bind.host={}", node.host),
            format!("rpc.port={rpc}"),
            format!("web.port={web}"),
        ];
        if role == "master" {
            own.extend([format!("internal.rpc.port={internal}"), format!("embedded.journal.port={journal}")]);
        }
        let own = own.iter().map(|setting| format!("-Dgoosefs.{role}.{setting}"));
        self.configure(self.command(args, &self.work_dir(node)).args(own), node)
    }

    /// Returns a command with the settings that locate the masters, the key file and the root store.
    fn command(&self, args: &[&str], work_dir: &Path) -> Builder {
        let list = |addr: fn(&Node) -> SocketAddr| {
            self.masters.iter().map(|master| addr(master).to_string()).collect::<Vec<_>>().join(",")
        };
        let mut settings = vec![
            format!("goosefs.work.dir={}", work_dir.display()),
            format!("goosefs.security.secret.key.file={}", self.dir.join("secret.key").display()),
            format!("goosefs.master.mount.table.root.ufs={}", self.root_store().display()),
            format!("goosefs.master.rpc.addresses={}", list(Node::rpc_addr)),
            format!("goosefs.master.internal.rpc.addresses={}", list(Node::internal_addr)),
        ];
        if self.masters.len() > 1 {
            settings.push(format!("goosefs.master.embedded.journal.addresses={}", list(Node::journal_addr)));
        }
        Builder::new(&self.program, &self.log_dir).args(args).args(definitions(&settings))
    }

    /// Adds the node's log and environment, and the caller's settings. These come last, so that they take precedence.
    fn configure(&self, builder: Builder, node: &Node) -> Builder {
        let builder = node.env.iter().fold(builder, |builder, (name, value)| builder.env(name, value));
        builder.args(definitions(&node.settings)).args(definitions(&self.settings)).log(&self.log(node))
    }

    fn start_error(&self, source: io::Error) -> ProcessError {
        ProcessError::Start { program: self.program.display().to_string(), source }
    }
}

impl Node {
    fn new(name: String) -> io::Result<Node> {
        let free = ports::free_ports(4)?;
        Ok(Node {
            name,
            host: Ipv4Addr::LOCALHOST.into(),
            advertised_host: None,
            ports: Ports { rpc: free[0], web: free[1], internal: free[2], journal: free[3] },
            settings: Vec::new(),
            env: Vec::new(),
            process: None,
        })
    }

    /// Sets an environment variable, replacing its previous value.
    pub fn set_env(&mut self, name: &'static str, value: impl AsRef<OsStr>) {
        self.env.retain(|(other, _)| *other != name);
        self.env.push((name, value.as_ref().to_owned()));
    }

    pub fn rpc_addr(&self) -> SocketAddr {
        (self.host, self.ports.rpc).into()
    }

    pub fn web_addr(&self) -> SocketAddr {
        (self.host, self.ports.web).into()
    }

    /// Returns the address at which a master serves workers.
    pub fn internal_addr(&self) -> SocketAddr {
        (self.host, self.ports.internal).into()
    }

    /// Returns the address that identifies a master in its Raft group.
    pub fn journal_addr(&self) -> SocketAddr {
        (self.hostname(), self.ports.journal).into()
    }

    /// Returns the node's process. Panics if the node was not started.
    #[track_caller]
    pub fn process(&self) -> &Process {
        self.process.as_ref().expect("the node is running")
    }

    /// Kills the process with SIGKILL. Panics if the node was not started.
    pub fn kill9(&mut self) -> Result<(), ProcessError> {
        self.process.take().expect("the node is running").kill9().map(drop)
    }

    /// Stops the process with SIGTERM, and returns its output. Fails unless it exits with status 0.
    pub fn stop(&mut self) -> Result<String, ProcessError> {
        let process = self.process.take().expect("the node is running");
        process.terminate(TIMEOUT)?;
        process.wait_success(TIMEOUT)?;
        Ok(process.output())
    }

    /// Returns a Prometheus metric, or `None` if the node does not respond or lacks it. `name` includes any labels.
    pub fn metric<T: FromStr>(&self, name: &str) -> Option<T> {
        let (_, text) = http_get(self.web_addr(), "/metrics/prometheus").ok()?;
        text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    /// Returns the index of the last journal entry that a master has applied.
    pub fn applied_index(&self) -> Option<u64> {
        self.metric("Master_LastAppliedCommitJournalIndex")
    }

    fn hostname(&self) -> IpAddr {
        self.advertised_host.unwrap_or(self.host)
    }
}

/// Returns the [`Lan`] node of master `n`.
pub fn lan_node(n: usize) -> u8 {
    u8::try_from(n).expect("a test network has fewer than 256 nodes")
}

fn definitions(settings: &[String]) -> impl Iterator<Item = String> {
    settings.iter().map(|setting| format!("-D{setting}"))
}
