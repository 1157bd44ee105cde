//! Makes the kernel discard the unsent bytes of a connection when it is closed, also by the death of the process.
//!
//! After an ordinary close, the kernel keeps retransmitting. A write could then outlast a partition, and replace a
//! later one. reqwest has no option for `SO_LINGER` and hides its sockets, so each is found by its addresses.

use hyper_util::client::legacy::connect::{Connection, HttpInfo};
use rustix::io::Errno;
use rustix::net::{getpeername, getsockname, sockopt};
use std::os::fd::{BorrowedFd, RawFd};
use std::time::Duration;

/// Linux's default for `fs.nr_open`. A new socket has the lowest free descriptor, so the search ends much earlier.
const DESCRIPTORS_MAX: RawFd = 1 << 20;

/// Sets a linger time of zero on a new connection. Cost: one system call for each lower descriptor.
pub(super) fn abort_on_close<C: Connection>(connection: C) -> C {
    let mut extras = http::Extensions::new();
    connection.connected().get_extras(&mut extras);
    // A connection that the peer has already reset has no addresses.
    if let Some(addresses) = extras.get::<HttpInfo>()
        && let Err(error) = set_linger(addresses)
    {
        tracing::warn!(%error, "cannot set SO_LINGER on a connection to an under store");
    }
    connection
}

fn set_linger(addresses: &HttpInfo) -> Result<(), Errno> {
    for number in 0..DESCRIPTORS_MAX {
        // SAFETY: the number is not -1. A descriptor that is closed or belongs to other code is only asked for its
        // addresses, which changes nothing. The one that matches is kept open by the caller's connection.
        let socket = unsafe { BorrowedFd::borrow_raw(number) };
        if getsockname(socket).is_ok_and(|local| local.try_into() == Ok(addresses.local_addr()))
            && let Ok(Some(peer)) = getpeername(socket)
            && peer.try_into() == Ok(addresses.remote_addr())
        {
            return sockopt::set_socket_linger(socket, Some(Duration::ZERO));
        }
    }
    Err(Errno::NOTCONN)
}
