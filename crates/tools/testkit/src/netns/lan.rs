//! Bridged network namespaces that simulate machines whose links can be cut.

use super::{current, enter, enter_new};
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::process::Command;
use std::time::Duration;

/// The address of the test's own network namespace. The nodes have consecutive addresses after it.
const HOST: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
/// How long a new link may take to carry its first connection.
const LINK_UP_TIMEOUT: Duration = Duration::from_secs(20);

/// A set of nodes with one interface each. They can reach each other and the namespace that created them.
pub struct Lan {
    host: File,
    nodes: Vec<File>,
}

impl Lan {
    /// Returns whether the `ip` command of iproute2 is installed.
    pub fn available() -> bool {
        Command::new("ip").arg("-V").output().is_ok_and(|output| output.status.success())
    }

    /// Creates `nodes` nodes, and a bridge in the current namespace, which must be private (see [`super::isolated`]).
    /// Fails if the `ip` command is missing or fails.
    pub fn new(nodes: u8) -> io::Result<Lan> {
        let mut lan = Lan { host: current()?, nodes: Vec::new() };
        ip(&["link", "add", "bridge0", "type", "bridge"])?;
        ip(&["addr", "add", &format!("{HOST}/24"), "dev", "bridge0"])?;
        ip(&["link", "set", "bridge0", "up"])?;
        for n in 0..nodes {
            let node = on_new_thread(|| {
                enter_new()?;
                current()
            })?;
            let (link, namespace_path) =
                (link_name(n), format!("/proc/{}/fd/{}", std::process::id(), node.as_raw_fd()));
            ip(&["link", "add", &link, "type", "veth", "peer", "name", "card0", "netns", &namespace_path])?;
            ip(&["link", "set", &link, "master", "bridge0", "up"])?;
            lan.nodes.push(node);
            lan.within(n, || {
                ip(&["addr", "add", &format!("{}/24", Lan::address(n)), "dev", "card0"])?;
                ip(&["link", "set", "card0", "up"])
            })?;
        }
        lan.wait_for_links(nodes)?;
        Ok(lan)
    }

    /// Waits until every node can connect to the host. The kernel activates a link up to a second after `ip` returns,
    /// and drops its packets until then.
    fn wait_for_links(&self, nodes: u8) -> io::Result<()> {
        let listener = TcpListener::bind((HOST, 0))?;
        let address = listener.local_addr()?;
        (0..nodes).try_for_each(|n| self.within(n, || TcpStream::connect_timeout(&address, LINK_UP_TIMEOUT)).map(drop))
    }

    /// Returns the address of a node.
    pub fn address(node: u8) -> Ipv4Addr {
        Ipv4Addr::from_bits(HOST.to_bits() + 1 + u32::from(node))
    }

    /// Runs `body` on a new thread in a node's namespace. Processes that it starts belong to that node.
    pub fn within<T: Send>(&self, node: u8, body: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        let namespace = &self.nodes[usize::from(node)];
        on_new_thread(|| {
            enter(namespace)?;
            body()
        })
    }

    /// Disconnects a node. Packets in flight are lost, and open connections are not notified.
    pub fn cut(&self, node: u8) -> io::Result<()> {
        self.set_link_state(node, "down")
    }

    /// Reconnects a node after [`Lan::cut`].
    pub fn repair(&self, node: u8) -> io::Result<()> {
        self.set_link_state(node, "up")
    }

    fn set_link_state(&self, node: u8, state: &str) -> io::Result<()> {
        on_new_thread(|| {
            enter(&self.host)?;
            ip(&["link", "set", &link_name(node), state])
        })
    }
}

fn link_name(node: u8) -> String {
    format!("cable{node}")
}

fn on_new_thread<T: Send>(body: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = scope.spawn(body);
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Runs `ip` in the namespace of the calling thread.
fn ip(args: &[&str]) -> io::Result<()> {
    let output = Command::new("ip").args(args).output()?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("ip {}: {}", args.join(" "), stderr.trim())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::netns::{available, isolated};
    use std::net::SocketAddr;

    #[test]
    fn nodes_reach_each_other_until_a_link_is_cut() {
        if !available() || !Lan::available() {
            return crate::skip("needs CAP_SYS_ADMIN and the ip command (iproute2)");
        }
        isolated(|| {
            let lan = Lan::new(2).expect("a bridge and two nodes");
            let address = |node| SocketAddr::from((Lan::address(node), 700));
            let server = lan.within(0, || TcpListener::bind(address(0))).expect("a node can bind its address");
            let reach = || TcpStream::connect_timeout(&address(0), LINK_UP_TIMEOUT);
            let probe = || TcpStream::connect_timeout(&address(0), Duration::from_millis(200));
            reach().expect("the host reaches the node");
            lan.within(1, reach).expect("the other node reaches the node");
            lan.cut(1).expect("the link is cut");
            lan.within(1, probe).expect_err("a disconnected node cannot connect");
            reach().expect("the other links still work");
            lan.repair(1).expect("the link is restored");
            crate::eventually(Duration::from_secs(20), || lan.within(1, probe));
            drop(server);
        })
        .expect("a namespace");
    }
}
