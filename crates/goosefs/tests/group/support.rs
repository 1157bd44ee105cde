//! A Raft group of three masters with workers, and the faults that tests inject into it.
//!
//! A forwarder is a [`DelayProxy`] in front of a server, through which a test delays or holds back its traffic.

use client::ClientConfig;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use testkit::cluster::{Cluster, Node, lan_node};
use testkit::line::DelayProxy;
use testkit::netns::Lan;
use testkit::process::Process;
pub use testkit::process::compile_preload_library;

/// How long a start, an election or a catch-up may take on a loaded machine.
pub const TIMEOUT: Duration = Duration::from_secs(90);
pub const MASTERS: usize = 3;
const WORKERS: usize = 2;
/// The loopback address of the forwarder to the first master or worker. The other forwarders have consecutive
/// addresses.
const FIRST_LINK_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 10);

pub struct Group {
    cluster: Cluster,
    /// The forwarders from each master to each other master, if the masters are on a [`Lan`].
    peer_links: Vec<PeerLink>,
    /// The forwarders from clients to each master, if the masters are on a [`Lan`].
    client_links: Vec<DelayProxy>,
    /// The number of workers that [`Group::start_all`] starts.
    pub worker_count: usize,
    /// Whether new workers are reachable only through a forwarder, without short-circuit reads.
    pub remote_workers: bool,
    /// The forwarders to the workers that were started with `remote_workers`.
    pub worker_links: Vec<DelayProxy>,
}

/// The forwarder that carries the messages from `masters[0]` to `masters[1]`.
struct PeerLink {
    masters: [usize; 2],
    proxy: DelayProxy,
}

impl Group {
    /// Formats and starts a cluster with additional settings, given as `key=value`.
    pub fn start(dir: &Path, settings: &[&str]) -> Group {
        let mut group = Group::format(dir, settings);
        group.start_all();
        group
    }

    pub fn start_all(&mut self) {
        (0..MASTERS).for_each(|n| self.start_master(n));
        // A majority elects a leader, but the feature level rises only when every master has responded.
        (0..MASTERS).for_each(|n| self.wait_for_catch_up(n));
        (0..self.worker_count).for_each(|n| self.start_worker(n));
    }

    pub fn format(dir: &Path, settings: &[&str]) -> Group {
        Group::format_on(None, dir, settings)
    }

    /// Formats a cluster that runs `program` instead of the binary under test.
    pub fn format_with_program(program: PathBuf, dir: &Path) -> Group {
        Group::format_with(program, None, dir, &[])
    }

    /// Formats a cluster whose masters are the nodes of `lan`, with forwarders between them.
    pub fn format_on(lan: Option<Lan>, dir: &Path, settings: &[&str]) -> Group {
        Group::format_with(program_under_test(), lan, dir, settings)
    }

    fn format_with(program: PathBuf, lan: Option<Lan>, dir: &Path, settings: &[&str]) -> Group {
        let cluster = Cluster::new(program, dir, MASTERS, WORKERS).expect("a directory and free ports");
        let mut cluster = cluster.with_settings(&[crate::support::SMALL_JOURNAL]).with_settings(settings);
        // The hash ring identifies workers by host, so each needs its own.
        for (n, worker) in cluster.workers.iter_mut().enumerate() {
            worker.host = Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + u32::from(lan_node(n))).into();
        }
        if let Some(lan) = lan {
            cluster = cluster.on_lan(lan);
            for (n, master) in cluster.masters.iter_mut().enumerate() {
                master.advertised_host = Some(link_address(n).into());
            }
        }
        let peer_links = cluster.lan().map_or_else(Vec::new, |lan| start_peer_links(lan, &cluster.masters));
        let client_links = cluster.lan().map_or_else(Vec::new, |_| start_client_links(&cluster.masters));
        cluster.format().expect("the masters are formatted");
        Group { cluster, peer_links, client_links, worker_count: 1, remote_workers: false, worker_links: Vec::new() }
    }

    /// Sets the binary for the processes that start from now on.
    pub fn set_program(&mut self, program: PathBuf) {
        self.cluster.program = program;
    }

    /// Sets the site file of the servers that start from now on.
    pub fn set_site_file(&mut self, file: &Path) {
        let Cluster { masters, workers, .. } = &mut self.cluster;
        masters.iter_mut().chain(workers).for_each(|node| node.set_env("GOOSEFS_CONFIG_FILE", file));
    }

    /// Preloads `clock.c`, `disk.c` or `stalled_sync.c` into the masters that start from now on.
    pub fn preload(&mut self, library: PathBuf) {
        let dir = &self.cluster.dir;
        for master in &mut self.cluster.masters {
            master.set_env("LD_PRELOAD", &library);
            master.set_env("CLOCK_OFFSET", dir.join(format!("{}.offset", master.name)));
            master.set_env("STALL_FILE", dir.join(format!("{}.stall", master.name)));
            master.set_env("DISK", dir.join(&master.name));
            master.set_env("DISK_ERRORS", disk_fault_file(dir, &master.name));
        }
    }

    pub fn format_master(&self, n: usize, flags: &[&str]) {
        self.cluster.format_master(n, flags).expect("the master is formatted");
    }

    /// Starts a master without waiting, because the others may be down.
    pub fn start_master(&mut self, n: usize) {
        self.start_master_with(n, &[]);
    }

    pub fn start_master_with(&mut self, n: usize, flags: &[&str]) {
        self.cluster.spawn_master(n, flags).expect("the master starts");
    }

    /// Deletes a master's work directory.
    pub fn lose_disk(&self, n: usize) {
        std::fs::remove_dir_all(self.cluster.work_dir(&self.cluster.masters[n])).expect("the directory exists");
    }

    pub fn kill9(&mut self, n: usize) {
        self.cluster.masters[n].kill9().expect("the master can be killed");
    }

    /// Stops a master, and returns its output since it started.
    pub fn stop_master(&mut self, n: usize) -> String {
        self.cluster.masters[n].stop().expect("the master stops cleanly")
    }

    /// Kills a master unless it has already exited.
    pub fn kill_if_running(&mut self, n: usize) {
        self.cluster.masters[n].process = None;
    }

    /// Disconnects a master from the [`Lan`].
    pub fn disconnect(&self, n: usize) {
        self.cluster.lan().expect("the masters are on a LAN").cut(lan_node(n)).expect("the link goes down");
    }

    pub fn reconnect(&self, n: usize) {
        self.cluster.lan().expect("the masters are on a LAN").repair(lan_node(n)).expect("the link comes up");
    }

    /// Delays the traffic between a master and the other masters, in both directions.
    pub fn set_delay(&self, n: usize, delay: Duration) {
        self.peer_links.iter().filter(|peer| peer.masters.contains(&n)).for_each(|peer| peer.proxy.set_delay(delay));
    }

    /// Delays the traffic between a master and clients, in both directions.
    pub fn set_client_delay(&self, n: usize, delay: Duration) {
        self.client_links[n].set_delay(delay);
    }

    /// Holds back the traffic between a master and clients, without closing their connections.
    pub fn hold_client_traffic(&self, n: usize) {
        self.client_links[n].hold();
    }

    /// Delivers the traffic that [`Group::hold_client_traffic`] held back.
    pub fn release_client_traffic(&self, n: usize) {
        self.client_links[n].release();
    }

    /// Returns the directory of a master's journal.
    pub fn journal_disk(dir: &Path, n: usize) -> PathBuf {
        dir.join(format!("master{n}")).join("journal")
    }

    /// Offsets a master's wall clock by `seconds`. The master must have preloaded `clock.c`.
    pub fn set_clock(&self, n: usize, seconds: i64) {
        let mut file = std::fs::OpenOptions::new().write(true).open(self.cluster.dir.join(format!("master{n}.offset")));
        file.as_mut().expect("the library created the file").write_all(&seconds.to_ne_bytes()).expect("written");
    }

    /// Returns the address at which a master serves workers.
    pub fn internal_addr(&self, n: usize) -> SocketAddr {
        self.cluster.masters[n].internal_addr()
    }

    pub fn master(&self, n: usize) -> &Process {
        self.cluster.masters[n].process()
    }

    /// Waits until a master leads, and returns its index.
    pub fn leader(&self) -> usize {
        self.cluster.leader().expect("a leader is elected")
    }

    /// Waits until a master has applied every entry that the leader has applied now.
    pub fn wait_for_catch_up(&self, n: usize) {
        self.cluster.wait_caught_up([n]).expect("the master catches up");
    }

    pub fn has_caught_up(&self, n: usize) -> bool {
        let index = |n: usize| self.cluster.masters[n].applied_index();
        index(self.leader()).is_some_and(|target| index(n).is_some_and(|applied| applied >= target))
    }

    pub fn metric(&self, n: usize, name: &str) -> Option<u64> {
        self.cluster.masters[n].metric(&name.replace('.', "_"))
    }

    pub fn is_ready(&self, n: usize) -> bool {
        testkit::process::http_get(self.cluster.masters[n].web_addr(), "/readyz").is_ok_and(|(status, _)| status == 200)
    }

    pub fn worker_addr(&self, n: usize) -> SocketAddr {
        self.cluster.workers[n].rpc_addr()
    }

    fn start_worker(&mut self, n: usize) {
        let socket = self.cluster.dir.join(format!("worker{n}.socket"));
        if self.remote_workers {
            let worker = &mut self.cluster.workers[n];
            let link =
                DelayProxy::start_at((link_address(n), worker.ports.rpc).into(), worker.rpc_addr()).expect("a line");
            worker.advertised_host = Some(link.addr().ip());
            worker.settings = vec![format!("goosefs.worker.data.server.domain.socket.address={}", socket.display())];
            self.worker_links.push(link);
        }
        self.cluster.start_worker(n).expect("the worker registers");
        if self.remote_workers {
            std::fs::remove_file(socket).expect("the worker created its socket");
        }
    }

    /// Suspends a worker until [`Group::resume_worker`].
    pub fn pause_worker(&self, n: usize) {
        self.cluster.workers[n].process().pause().expect("the worker can be suspended");
    }

    pub fn resume_worker(&self, n: usize) {
        self.cluster.workers[n].process().resume().expect("the worker can be resumed");
    }

    /// Returns the index of the worker with this RPC port.
    pub fn worker_at(&self, port: u16) -> usize {
        self.cluster.workers.iter().position(|worker| worker.ports.rpc == port).expect("a worker has the port")
    }

    pub fn stop_worker(&self, n: usize) {
        let worker = self.cluster.workers[n].process();
        worker.terminate(TIMEOUT).and_then(|_| worker.wait_success(TIMEOUT)).expect("the worker stops cleanly");
    }

    /// Starts a worker that was stopped.
    pub fn start_worker_again(&mut self, n: usize) {
        self.start_worker(n);
    }

    /// Stops and starts each worker in turn.
    pub fn restart_workers(&mut self) {
        for n in 0..self.worker_count {
            self.stop_worker(n);
            self.start_worker(n);
        }
    }

    /// Returns the current value of the counter `goosefs_worker_NAME_total`.
    pub fn worker_metric(&self, n: usize, name: &str) -> Option<u64> {
        self.cluster.workers[n].metric(&format!("goosefs_worker_{name}_total"))
    }

    /// Returns the addresses at which clients reach the masters.
    pub fn rpc_addrs(&self) -> Vec<SocketAddr> {
        let address =
            |n: usize| self.client_links.get(n).map_or_else(|| self.cluster.masters[n].rpc_addr(), DelayProxy::addr);
        (0..MASTERS).map(address).collect()
    }

    /// Returns a master's entry in `goosefs.master.embedded.journal.addresses`.
    pub fn journal_address(&self, n: usize) -> String {
        self.cluster.masters[n].journal_addr().to_string()
    }

    pub fn client_config(&self) -> ClientConfig {
        ClientConfig {
            masters: self.rpc_addrs().iter().map(|address| (address.ip().to_string(), address.port())).collect(),
            user: "root".to_owned(),
            replicas: 1,
            replicas_min: 1,
            rpc_timeout: Duration::from_secs(60),
            polling_timeout: Duration::from_secs(30),
            ..ClientConfig::default()
        }
    }

    /// Runs a command that must succeed, and returns its output.
    pub fn run(&self, args: &[&str]) -> String {
        self.try_run(args).unwrap_or_else(|output| panic!("{args:?} failed: {output}"))
    }

    /// Runs a command, and returns its output as `Err` if it fails.
    pub fn try_run(&self, args: &[&str]) -> Result<String, String> {
        let process = self.cluster.spawn_command(args).expect("the command starts");
        let status = process.wait_exit(TIMEOUT).expect("the command exits");
        if status.success() { Ok(process.output()) } else { Err(process.output()) }
    }
}

/// Returns the binary under test.
pub fn program_under_test() -> PathBuf {
    env!("CARGO_BIN_EXE_goosefs").into()
}

/// Returns the control file that selects the disk calls that a master's preloaded library fails.
fn disk_fault_file(dir: &Path, master_name: &str) -> PathBuf {
    dir.join(format!("{master_name}.errors"))
}

/// A kind of disk system call.
#[derive(Clone, Copy)]
pub enum DiskCall {
    Write,
    Sync,
    Read,
}

/// Fails master `n`'s next call of this kind on a file whose path contains `part`. The master must have been started
/// with `disk.c` preloaded.
pub fn fail_next(dir: &Path, n: usize, call: DiskCall, part: &str) {
    let file = std::fs::OpenOptions::new().write(true).open(disk_fault_file(dir, &format!("master{n}")));
    let file = file.expect("made by the library");
    // These numbers must match `disk.c`.
    let kind: i64 = match call {
        DiskCall::Write => 1,
        DiskCall::Sync => 2,
        DiskCall::Read => 3,
    };
    file.write_all_at(&kind.to_ne_bytes(), 0).expect("written");
    file.write_all_at(&[part.as_bytes(), &[0]].concat(), 16).expect("written");
    // Write the count last, because it arms the fault.
    file.write_all_at(&1_i64.to_ne_bytes(), 8).expect("written");
}

/// Returns whether the fault armed by [`fail_next`] has occurred.
pub fn has_failed(dir: &Path, n: usize) -> bool {
    let control =
        std::fs::read(disk_fault_file(dir, &format!("master{n}"))).expect("the preloaded library created the file");
    i64::from_ne_bytes(control[8..16].try_into().expect("eight bytes")) <= 0
}

/// Returns the loopback address of the forwarder to master or worker `n`.
fn link_address(n: usize) -> Ipv4Addr {
    Ipv4Addr::from_bits(FIRST_LINK_ADDRESS.to_bits() + u32::from(lan_node(n)))
}

fn start_peer_links(lan: &Lan, nodes: &[Node]) -> Vec<PeerLink> {
    let pairs = (0..MASTERS).flat_map(|from| (0..MASTERS).map(move |to| [from, to])).filter(|[from, to]| from != to);
    let start = |masters: [usize; 2]| {
        let [from, to] = masters;
        let (listen, upstream) = (nodes[to].journal_addr(), (nodes[to].host, nodes[to].ports.journal).into());
        PeerLink {
            masters,
            proxy: lan.within(lan_node(from), || DelayProxy::start_at(listen, upstream)).expect("a line"),
        }
    };
    pairs.map(start).collect()
}

fn start_client_links(masters: &[Node]) -> Vec<DelayProxy> {
    let start = |(n, master): (usize, &Node)| {
        DelayProxy::start_at((link_address(n), master.ports.rpc).into(), master.rpc_addr()).expect("a line")
    };
    masters.iter().enumerate().map(start).collect()
}
