//! Lets a response limit the bytes that wait in its connection's socket.

use http::HeaderMap;
use socket2::SockRef;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::Arc;

/// A second descriptor of a request's connection. Dropping it ends the limit.
pub(crate) struct ClientSocket(OwnedFd);

impl ClientSocket {
    /// Returns the socket of a request for an open-ended range. Other requests do not pay for a descriptor.
    pub fn for_request(headers: &HeaderMap, socket: BorrowedFd<'_>) -> Option<Arc<ClientSocket>> {
        headers.get("range").filter(|range| range.as_bytes().ends_with(b"-"))?;
        Some(Arc::new(ClientSocket(socket.try_clone_to_owned().ok()?)))
    }

    /// Makes writes wait while the socket holds `bytes` for which the client has no space yet. 0 restores the host's
    /// default.
    pub fn limit_unsent(&self, bytes: u32) {
        if let Err(error) = SockRef::from(&self.0).set_tcp_notsent_lowat(bytes) {
            tracing::debug!(%error, "cannot limit the unsent bytes of an S3 connection");
        }
    }
}

impl Drop for ClientSocket {
    fn drop(&mut self) {
        self.limit_unsent(0);
    }
}
