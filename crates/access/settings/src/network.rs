//! The addresses that a process connects to, listens on and advertises.

use super::{Error, Settings, Source, zookeeper};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};

/// The setting that lists the Raft addresses of all masters.
pub const GROUP: &str = "goosefs.master.embedded.journal.addresses";

/// Returns the hosts and ports of the masters. The list is never empty.
///
/// Uses `goosefs.master.rpc.addresses` as written if it is set. Otherwise it combines the port in the setting
/// `port_key` with the host of each Raft member or, without a group, with `goosefs.master.hostname`.
pub fn masters(settings: &Settings, port_key: &str) -> Vec<(String, u16)> {
    let listed = settings.addresses("goosefs.master.rpc.addresses");
    if !listed.is_empty() {
        return listed;
    }
    let (group, port) = (settings.addresses(GROUP), settings.port(port_key));
    if group.is_empty() {
        return vec![(without_brackets(&settings.word("goosefs.master.hostname")).to_owned(), port)];
    }
    group.into_iter().map(|(host, _)| (host, port)).collect()
}

/// Returns the host that a master advertises.
pub fn master_hostname(settings: &Settings) -> String {
    with_brackets(&settings.word("goosefs.master.hostname"))
}

/// Returns the host of the master that runs on this machine. Without `goosefs.master.hostname`, a member of a group
/// looks for itself in the list, so that all masters can share one site file.
///
/// Returns `None` unless exactly one entry has this master's port, and this machine's name or one of its addresses.
pub fn own_master_hostname(settings: &Settings) -> Option<String> {
    let group = settings.addresses(GROUP);
    let configured = master_hostname(settings);
    if group.len() < 2 || settings.source("goosefs.master.hostname") != Source::Default {
        return Some(configured);
    }
    let own_port = settings.port("goosefs.master.embedded.journal.port");
    let only_host = |is_own: &dyn Fn(&str) -> bool| {
        let mut own = group.iter().filter(|(host, port)| *port == own_port && is_own(host));
        own.next().filter(|_| own.next().is_none()).map(|(host, _)| with_brackets(host))
    };
    let machine = machine_name();
    // Names come first, because they need no name server. Only a local address can be bound.
    only_host(&|host| host == configured)
        .or_else(|| only_host(&|host| host.eq_ignore_ascii_case(&machine)))
        .or_else(|| only_host(&|host| UdpSocket::bind((host, 0)).is_ok()))
}

/// Returns the host that a worker advertises: the configured name, else this machine's address on the route to the
/// cluster if `goosefs.network.ip.address.used` is set, else the machine's name.
///
/// An IPv6 address is in brackets, because official clients only append `:port`.
pub fn worker_hostname(settings: &Settings) -> Result<String, Error> {
    const BY_ADDRESS: &str = "goosefs.network.ip.address.used";
    if let Some(host) = settings.word_if_set("goosefs.worker.hostname") {
        return Ok(with_brackets(&host));
    }
    if settings.switch(BY_ADDRESS) {
        let ensemble = settings.addresses(zookeeper::ADDRESS).into_iter().find(|_| settings.switch(zookeeper::ENABLED));
        let (host, port) = ensemble.unwrap_or_else(|| masters(settings, "goosefs.master.rpc.port").swap_remove(0));
        return source_address(&host, port).map(|ip| with_brackets(&ip.to_string())).map_err(|error| {
            settings.unusable(BY_ADDRESS, format!("no route to master {host} ({error}); set goosefs.worker.hostname"))
        });
    }
    Ok(machine_name())
}

fn machine_name() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if name.is_empty() { "localhost".into() } else { name }
}

/// Finds this machine's address on the route to `host`, preferring IPv4.
fn source_address(host: &str, port: u16) -> io::Result<IpAddr> {
    let route = |any: IpAddr| {
        let socket = UdpSocket::bind((any, 0))?;
        // Connecting a datagram socket selects a route without sending anything.
        socket.connect((host, port))?;
        io::Result::Ok(socket.local_addr()?.ip())
    };
    route(Ipv4Addr::UNSPECIFIED.into()).or_else(|_| route(Ipv6Addr::UNSPECIFIED.into()))
}

/// Resolves the address to listen on from the settings `host_key` and `port_key`. If `host_key` has its default and the
/// `advertised` host is an IPv6 address, the IPv6 form of that default is used.
pub fn listen(settings: &Settings, advertised: &str, host_key: &str, port_key: &str) -> Result<SocketAddr, Error> {
    let host = settings.word(host_key);
    let use_ipv6 = advertised.contains(':') && settings.source(host_key) == Source::Default;
    let host = match host.as_str() {
        "0.0.0.0" if use_ipv6 => "::",
        "127.0.0.1" if use_ipv6 => "::1",
        host => without_brackets(host),
    };
    let resolved = (host, settings.port(port_key)).to_socket_addrs().ok().and_then(|mut addresses| addresses.next());
    resolved.ok_or_else(|| settings.unusable(host_key, "it must be an IP address or a resolvable host name"))
}

/// Fails if two listeners of one process have the same address. Each address is paired with the key of its port.
pub fn distinct(settings: &Settings, ports: &[(&str, SocketAddr)]) -> Result<(), Error> {
    for (n, (key, address)) in ports.iter().enumerate() {
        let duplicate = ports[..n].iter().find(|(_, earlier)| earlier == address && address.port() != 0);
        if let Some((earlier, _)) = duplicate {
            return Err(settings.unusable(key, format!("{earlier} is the same; use different ports")));
        }
    }
    Ok(())
}

/// Formats `host:port`.
pub fn join(host: &str, port: u16) -> String {
    format!("{}:{port}", with_brackets(host))
}

fn with_brackets(host: &str) -> String {
    if host.contains(':') { format!("[{}]", without_brackets(host)) } else { host.to_owned() }
}

pub fn without_brackets(host: &str) -> &str {
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}
