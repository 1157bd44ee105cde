//! Detects a peer whose host has vanished without closing the connection.
//!
//! Only the peer's kernel has to respond, so a busy or paused process is never taken for dead.

use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::os::fd::{AsFd, RawFd};
use std::time::Duration;

/// TCP keepalive settings, with which an idle connection to a vanished host ends after [`SILENCE_TIMEOUT`].
pub const KEEPALIVE_IDLE: Duration = Duration::from_secs(10);
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
pub const KEEPALIVE_PROBES: u32 = 4;
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// Enables TCP keepalive. Accepted sockets inherit it from their listener.
pub fn enable_keepalive(socket: &impl AsFd) -> io::Result<()> {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE).with_interval(KEEPALIVE_INTERVAL);
    SockRef::from(socket).set_tcp_keepalive(&keepalive)?;
    Ok(rustix::net::sockopt::set_tcp_keepcnt(socket, KEEPALIVE_PROBES)?)
}

/// Returns once the peer has left data unacknowledged for [`SILENCE_TIMEOUT`].
///
/// Keepalive does not run while data is outstanding, and the kernel retransmits for a quarter of an hour.
/// `TCP_USER_TIMEOUT` would shorten that, but it also disconnects a live peer that has stopped reading.
pub(crate) async fn peer_vanished(socket: RawFd) {
    loop {
        tokio::time::sleep(KEEPALIVE_INTERVAL).await;
        if is_unanswered(socket) {
            return;
        }
    }
}

fn tcp_info(socket: RawFd) -> Option<libc::tcp_info> {
    // SAFETY: `tcp_info` consists of integers, for which zero is valid.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut length = libc::socklen_t::try_from(size_of_val(&info)).expect("the structure is small");
    // SAFETY: the kernel writes at most `length` bytes to `info`.
    let result =
        unsafe { libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, (&raw mut info).cast(), &raw mut length) };
    (result == 0).then_some(info)
}

/// Returns how long a TCP connection has carried no data, or zero for another kind of socket.
pub(crate) fn idle_time(socket: RawFd) -> Duration {
    let idle_ms = tcp_info(socket).map_or(0, |info| info.tcpi_last_data_recv.min(info.tcpi_last_data_sent));
    Duration::from_millis(idle_ms.into())
}

fn is_unanswered(socket: RawFd) -> bool {
    let Some(info) = tcp_info(socket) else { return false };
    // A peer with a full receive window is probed ever more rarely, so its silence alone means nothing.
    let is_retransmitting = info.tcpi_retransmits > 1 && info.tcpi_last_data_sent < info.tcpi_last_ack_recv;
    let silence = Duration::from_millis(info.tcpi_last_ack_recv.into());
    silence >= SILENCE_TIMEOUT && (is_retransmitting || info.tcpi_probes > 1)
}
