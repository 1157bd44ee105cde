//! Reserves loopback ports for programs that need a port in advance or that reopen a listener. Otherwise use port 0.
//!
//! Ports are below the ephemeral range, so outgoing connections cannot take them, and none is returned twice. A process
//! claims a range with an abstract Unix socket, which the kernel releases when the process exits.

use crate::netns;
use std::collections::HashMap;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::{LazyLock, Mutex};

/// The ports to allocate from. Linux uses 32768 and above for outgoing connections (`net.ipv4.ip_local_port_range`).
const PORTS: Range<u16> = 10_240..32_768;
/// Number of ports claimed at a time. `tests/python/conftest.py` claims the same ranges in the same way.
const RANGE_LEN: u16 = 32;

/// This process's claims, by the inode of the network namespace.
static CLAIMED: LazyLock<Mutex<HashMap<u64, Claims>>> = LazyLock::new(Mutex::default);

#[derive(Default)]
struct Claims {
    /// The unused ports of the latest range.
    unused: Range<u16>,
    /// Index of the next range to try.
    next_range: u16,
    /// The sockets that hold the claimed ranges.
    sockets: Vec<UnixDatagram>,
}

/// Returns a port that is free and is never returned to another caller.
pub fn free_port() -> io::Result<u16> {
    Ok(free_ports(1)?[0])
}

/// Returns `count` distinct free ports. Fails if all ranges are claimed.
pub fn free_ports(count: usize) -> io::Result<Vec<u16>> {
    let namespace = netns::current()?.metadata()?.ino();
    let mut all = CLAIMED.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let claims = all.entry(namespace).or_default();
    let mut ports = Vec::with_capacity(count);
    while ports.len() < count {
        match claims.unused.next() {
            // A program that does not use this allocator may have bound the port.
            Some(port) if TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok() => ports.push(port),
            Some(_) => {}
            None => claims.claim()?,
        }
    }
    Ok(ports)
}

impl Claims {
    fn claim(&mut self) -> io::Result<()> {
        let ranges = (PORTS.end - PORTS.start) / RANGE_LEN;
        while self.next_range < ranges {
            let first = PORTS.start + self.next_range * RANGE_LEN;
            self.next_range += 1;
            let name = SocketAddr::from_abstract_name(format!("goosefs-testkit-ports-{first}"))?;
            match UnixDatagram::bind_addr(&name) {
                Ok(claim) => {
                    self.sockets.push(claim);
                    self.unused = first..first + RANGE_LEN;
                    return Ok(());
                }
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                Err(error) => return Err(error),
            }
        }
        Err(io::Error::other("all ports for tests are claimed by this process and others"))
    }
}

/// Returns the `goosefs` options that assign `ports` in this order: the master's RPC, web and internal RPC ports, then
/// the worker's RPC and web ports.
pub fn options(ports: &[u16]) -> impl Iterator<Item = String> {
    let keys = ["master.rpc.port", "master.web.port", "master.internal.rpc.port", "worker.rpc.port", "worker.web.port"];
    keys.into_iter().zip(ports).map(|(key, port)| format!("-Dgoosefs.{key}={port}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn ports_are_different_and_can_be_bound() {
        let ports = [free_ports(20).unwrap(), free_ports(40).unwrap()].concat();
        assert_eq!(ports.iter().collect::<HashSet<_>>().len(), 60);
        assert!(ports.iter().all(|port| PORTS.contains(port)));
        TcpListener::bind((Ipv4Addr::LOCALHOST, ports[0])).unwrap();
    }

    #[test]
    fn claimed_range_is_exclusive_until_released() {
        // Start near the end of the range, where no concurrent test takes the released ports.
        let claims = || Claims { next_range: (PORTS.end - PORTS.start) / RANGE_LEN - 8, ..Claims::default() };
        let (mut first, mut second) = (claims(), claims());
        first.claim().unwrap();
        second.claim().unwrap();
        assert_ne!(first.unused, second.unused);
        let mut third = claims();
        let released = second.unused.clone();
        drop(second);
        while third.unused != released {
            third.claim().unwrap();
        }
    }
}
