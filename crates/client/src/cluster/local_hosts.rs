//! Tells which workers run on this client's host.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::{Instant, timeout};

/// A host whose name takes longer to resolve counts as remote.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(250);
const RESULT_LIFETIME: Duration = Duration::from_secs(600);

/// For each host name, whether it is local and when that was checked.
#[derive(Default)]
pub(crate) struct LocalHosts(Mutex<HashMap<String, (bool, Instant)>>);

impl LocalHosts {
    /// Returns whether `host` resolves to an address of this network namespace. Cancel-safe.
    pub(crate) async fn contains(&self, host: &str, port: u16) -> bool {
        let is_current = |(_, checked_at): &(bool, Instant)| checked_at.elapsed() < RESULT_LIFETIME;
        let known = self.0.lock().get(host).copied().filter(is_current);
        if let Some((is_local, _)) = known {
            return is_local;
        }
        let resolved = timeout(LOOKUP_TIMEOUT, lookup_host((host.to_owned(), port))).await;
        let is_local = resolved.is_ok_and(|addresses| addresses.is_ok_and(|mut all| all.any(is_own_address)));
        let mut hosts = self.0.lock();
        hosts.retain(|_, result| is_current(result));
        hosts.insert(host.to_owned(), (is_local, Instant::now()));
        is_local
    }
}

/// Asks the kernel which source address it would use to reach `address`. No packet is sent.
fn is_own_address(address: SocketAddr) -> bool {
    let source = || {
        let socket = UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        socket.connect(address)?;
        socket.local_addr()
    };
    address.ip().is_loopback() || source().is_ok_and(|source| source.ip() == address.ip())
}
