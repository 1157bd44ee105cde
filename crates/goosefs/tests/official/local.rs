//! The cluster under test: `goosefs local`, which clients reach directly or, if it is secured, through a relay.

use client::{CertificateFiles, ClientConfig, FileSystem, Security, SecurityConfig};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use testkit::cluster::Cluster;
use testkit::process::{Builder, Process};

/// If this variable is set, every test uses a secured cluster and a relay.
pub const RELAYED: &str = "OFFICIAL_TEST_RELAYED";
/// The host that a relay gives to its first worker.
const RELAYED_WORKER_HOST: Ipv4Addr = Ipv4Addr::new(127, 92, 0, 1);

pub fn is_relayed() -> bool {
    std::env::var_os(RELAYED).is_some()
}

pub struct Local {
    pub cluster: Cluster,
    relay: Option<(Process, u16)>,
}

impl Local {
    pub fn start(dir: &Path) -> Local {
        let cluster = Cluster::new(env!("CARGO_BIN_EXE_goosefs"), dir, 1, 1).expect("a directory and free ports");
        let mut local = Local { cluster, relay: None };
        local.restart();
        local.relay = is_relayed().then(|| local.start_relay());
        local
    }

    /// Starts the cluster again, on the same directory and ports.
    pub fn restart(&mut self) {
        let flags = is_relayed().then_some("--secure");
        self.cluster.start_local(&self.state(), flags.as_slice()).expect("goosefs local becomes ready");
    }

    pub fn kill9(&mut self) {
        self.cluster.masters[0].kill9().expect("the process can be killed");
    }

    pub fn stop(&mut self) {
        self.cluster.masters[0].stop().expect("the process stops cleanly");
    }

    pub fn master_addr(&self) -> SocketAddr {
        self.relay_addr(Ipv4Addr::LOCALHOST).unwrap_or(self.cluster.masters[0].rpc_addr())
    }

    /// Returns the worker's address. A relay listens there once a client has listed the workers.
    pub fn worker_addr(&self) -> SocketAddr {
        self.relay_addr(RELAYED_WORKER_HOST).unwrap_or(self.cluster.workers[0].rpc_addr())
    }

    /// Returns the directory of the root store.
    pub fn store(&self) -> PathBuf {
        self.state().join("ufs")
    }

    /// Returns a native client of the superuser.
    pub async fn client(&self) -> FileSystem {
        let masters = vec![("127.0.0.1".to_owned(), self.cluster.masters[0].ports.rpc)];
        let config = ClientConfig { masters, user: "root".to_owned(), ..ClientConfig::default() };
        let mut tls = SecurityConfig::default();
        if is_relayed() {
            let admin = self.state().join("tls/admin.pem");
            tls = SecurityConfig::trusting(self.state().join("tls/ca.pem"));
            tls.certificate = Some(CertificateFiles { certificate: admin.clone(), key: admin });
        }
        let security = Security::new(tls).expect("the credentials load");
        FileSystem::connect_secured(config, None, &security).await.expect("the master responds")
    }

    fn state(&self) -> PathBuf {
        self.cluster.dir.join("state")
    }

    fn relay_addr(&self, host: Ipv4Addr) -> Option<SocketAddr> {
        self.relay.as_ref().map(|(_, port)| (host, *port).into())
    }

    fn start_relay(&self) -> (Process, u16) {
        let port = testkit::ports::free_ports(1).expect("a free port")[0];
        let relay = Builder::new(&self.cluster.program, &self.cluster.log_dir)
            .args(["relay", "--port", &port.to_string()])
            .env("GOOSEFS_HOME", &self.cluster.dir)
            .env("GOOSEFS_MASTER_ADDR", self.cluster.masters[0].rpc_addr().to_string())
            .env("GOOSEFS_CONFIG_FILE", self.state().join("admin-site.properties"))
            .spawn()
            .expect("the relay starts");
        relay.wait_for_line("relay listening", self.cluster.timeout).expect("the relay listens");
        (relay, port)
    }
}
