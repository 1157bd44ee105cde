//! Finds the account at the other end of a loopback connection in the kernel's socket tables. TCP has no `SO_PEERCRED`.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::SocketAddrV4;

/// A table that changes while it is read can omit a line.
const ATTEMPTS: usize = 3;

/// Returns the uid that owns the socket from `client` to `server`. Blocks while it scans the tables.
pub(super) fn find(client: SocketAddrV4, server: SocketAddrV4) -> Option<u32> {
    let ipv4 = [client, server].map(|end| endpoint(&end.ip().octets(), end.port()));
    // Java connects to IPv4 addresses from an IPv6 socket.
    let ipv6 = [client, server].map(|end| endpoint(&end.ip().to_ipv6_mapped().octets(), end.port()));
    (0..ATTEMPTS).find_map(|_| scan("/proc/net/tcp", &ipv4).or_else(|| scan("/proc/net/tcp6", &ipv6)))
}

fn scan(table: &str, ends: &[String; 2]) -> Option<u32> {
    BufReader::new(File::open(table).ok()?).lines().map_while(Result::ok).find_map(|line| {
        let fields: Vec<_> = line.split_ascii_whitespace().collect();
        let [_, local, remote, _, _, _, _, uid, _, inode, ..] = fields[..] else { return None };
        // A closed socket has no inode, and appears to belong to root.
        if local == ends[0] && remote == ends[1] && inode != "0" { uid.parse().ok() } else { None }
    })
}

/// Formats an address as the tables do, in 32-bit words of the host's byte order.
fn endpoint(octets: &[u8], port: u16) -> String {
    let words = octets.as_chunks().0.iter().map(|word| hex::encode_upper(u32::from_ne_bytes(*word).to_be_bytes()));
    format!("{}:{port:04X}", words.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    #[test]
    fn only_an_open_socket_has_an_owner() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let ends = [socket.local_addr(), socket.peer_addr()];
        let [client, server] = ends.map(|end| SocketAddrV4::new(Ipv4Addr::LOCALHOST, end.unwrap().port()));
        assert_eq!(find(client, server), Some(rustix::process::geteuid().as_raw()));
        drop(socket);
        assert_eq!(find(client, server), None);
    }
}
