//! Reports that a port is at its connection limit: to the refused client, to the log and to `fsadmin doctor`.

use super::ServerConfig;
use parking_lot::Mutex;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::Instant;

/// The connections above its limit that a client port accepts from its own host, so that an operator can get in.
pub const OPERATOR_CONNECTIONS: usize = 64;
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How long a logged refusal counts as a problem.
const PROBLEM_LIFETIME: Duration = Duration::from_secs(600);

/// Remembers that a port has refused connections.
#[derive(Default, Debug)]
pub struct RefusedConnections(Mutex<Option<Logged>>);

#[derive(Debug)]
struct Logged {
    at: Instant,
    problem: String,
}

impl RefusedConnections {
    /// Describes the limit and its remedy, if a connection was refused in the last ten minutes.
    pub fn problem(&self) -> Option<String> {
        self.0.lock().as_ref().filter(|last| last.at.elapsed() < PROBLEM_LIFETIME).map(|last| last.problem.clone())
    }

    pub(super) fn record(&self, config: &ServerConfig) {
        let mut last = self.0.lock();
        if last.as_ref().is_none_or(|last| last.at.elapsed() >= LOG_INTERVAL) {
            let problem = format!(
                "connections were refused at the limit of {}; raise {}, and the limit on open files if necessary",
                config.max_connections, config.limit_setting
            );
            tracing::warn!(port = config.name, "{problem}");
            *last = Some(Logged { at: Instant::now(), problem });
        }
    }
}

/// Returns the message for a refused client.
pub(super) fn explanation(config: &ServerConfig) -> String {
    let ServerConfig { max_connections, limit_setting, .. } = config;
    format!("this server has {max_connections} connections already; close some, or raise {limit_setting}")
}

/// Returns whether a connection has the source address that the kernel gives to a client on this host.
pub(super) fn is_from_own_host(stream: &TcpStream) -> bool {
    let Ok(peer) = stream.peer_addr() else { return false };
    peer.ip().to_canonical() == IpAddr::V4(Ipv4Addr::LOCALHOST)
        || stream.local_addr().is_ok_and(|local| local.ip() == peer.ip())
}
