//! Sets the options of a connection for which reqwest has no setting.
//!
//! A linger time of zero makes the kernel discard unsent bytes when the connection is closed, also by the death of the
//! process. Otherwise a write could outlast a partition, and replace a later one. A limit on unsent bytes lets `sending`
//! follow an upload. reqwest's own delivery timeout would also limit the handshake. reqwest hides its sockets, so each is
//! found by its addresses.
//!
//! A new socket gets the lowest free descriptor. The search starts at the descriptors that were next in turn while the
//! connection was made, so its cost does not grow with the number of the server's clients.

use super::sending::UNSENT_BYTES_MAX;
use hyper_util::client::legacy::connect::{Connection, HttpInfo};
use rustix::net::{getpeername, getsockname, sockopt};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::os::unix::net::UnixDatagram;
use std::pin::pin;
use std::time::Duration;

/// Linux's default for `fs.nr_open`.
const DESCRIPTORS_MAX: RawFd = 1 << 20;
/// How far to look around an expected descriptor, because other threads open and close files meanwhile.
const NEIGHBOURS: RawFd = 32;

/// Makes a connection, and sets its options.
pub(super) async fn configure<C: Connection, E>(
    connecting: impl Future<Output = Result<C, E>>,
    delivery_timeout: Option<Duration>,
) -> Result<C, E> {
    let mut expected = Vec::new();
    let connection = noting_free_descriptors(connecting, &mut expected).await?;
    if let Some(addresses) = addresses_of(&connection)
        && let Err(error) = set_options(&addresses, &expected, delivery_timeout)
    {
        tracing::warn!(%error, "cannot set the options of a connection to an under store");
    }
    Ok(connection)
}

pub(super) fn peer_of(connection: &impl Connection) -> Option<SocketAddr> {
    addresses_of(connection).map(|addresses| addresses.remote_addr())
}

/// Returns `None` for a connection that the peer has already reset.
fn addresses_of(connection: &impl Connection) -> Option<HttpInfo> {
    let mut extras = http::Extensions::new();
    connection.connected().get_extras(&mut extras);
    extras.remove()
}

/// Runs `work`, and adds the lowest free descriptor to `free` before each of its steps.
async fn noting_free_descriptors<T>(work: impl Future<Output = T>, free: &mut Vec<RawFd>) -> T {
    let mut work = pin!(work);
    poll_fn(|context| {
        let lowest = UnixDatagram::unbound().ok().map(|socket| socket.as_raw_fd());
        if let Some(number) = lowest.filter(|number| !free.contains(number)) {
            free.push(number);
        }
        work.as_mut().poll(context)
    })
    .await
}

/// Returns the expected descriptors, then their neighbours, and then all.
fn search_order(expected: &[RawFd]) -> impl Iterator<Item = RawFd> {
    let neighbours = expected.iter().flat_map(|number| (number - NEIGHBOURS).max(0)..number + NEIGHBOURS);
    expected.iter().copied().chain(neighbours).chain(0..DESCRIPTORS_MAX)
}

#[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
fn set_options(addresses: &HttpInfo, expected: &[RawFd], delivery_timeout: Option<Duration>) -> io::Result<()> {
    for number in search_order(expected) {
        // SAFETY: the number is not -1. A descriptor that is closed or belongs to other code is only asked for its
        // addresses, which changes nothing. The one that matches is kept open by the caller's connection.
        let socket = unsafe { BorrowedFd::borrow_raw(number) };
        if getsockname(socket).is_ok_and(|local| local.try_into() == Ok(addresses.local_addr()))
            && let Ok(Some(peer)) = getpeername(socket)
            && peer.try_into() == Ok(addresses.remote_addr())
        {
            sockopt::set_socket_linger(socket, Some(Duration::ZERO))?;
            #[cfg(target_os = "linux")]
            if delivery_timeout.is_some() {
                socket2::SockRef::from(&socket).set_tcp_user_timeout(delivery_timeout)?;
            }
            #[cfg(target_os = "linux")]
            socket2::SockRef::from(&socket).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
            return Ok(());
        }
    }
    Err(io::ErrorKind::NotConnected.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpStream};

    /// Returns the delivery timeout of the connection on which a request with `method` has arrived.
    #[cfg(target_os = "linux")]
    async fn delivery_timeout_of(method: http::Method) -> Option<Duration> {
        let store = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}/", store.local_addr().expect("an address"));
        let network = crate::object::network::client(&url, None).expect("a client");
        let request = http::Request::builder().method(method).uri(&url).body(Vec::new()).expect("a request");
        let inspect = async {
            let (connection, client) = store.accept().await.expect("a connection");
            connection.peek(&mut [0]).await.expect("the request");
            // SAFETY: as in `set_options`. The request keeps its socket open.
            let mut sockets = search_order(&[]).map(|number| unsafe { BorrowedFd::borrow_raw(number) });
            let socket = sockets.find(|socket| getsockname(socket).is_ok_and(|local| local.try_into() == Ok(client)));
            socket2::SockRef::from(&socket.expect("the client's socket")).tcp_user_timeout().expect("an option")
        };
        tokio::select! {
            timeout = inspect => timeout,
            response = network.fetch(request) => panic!("the request has ended: {:?}", response.err()),
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn only_a_change_has_the_delivery_timeout_when_it_is_sent() {
        let limit = Some(crate::object::network::DELIVERY_TIMEOUT);
        assert_eq!(delivery_timeout_of(http::Method::DELETE).await, limit);
        assert!(delivery_timeout_of(http::Method::GET).await > limit);
    }

    #[tokio::test]
    async fn a_new_socket_is_found_without_examining_those_of_clients() {
        let clients: Vec<_> = (0..500).map(|_| UnixDatagram::unbound().expect("a socket")).collect();
        let store = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let connecting = TcpStream::connect(store.local_addr().expect("an address"));
        let mut expected = Vec::new();
        let socket = noting_free_descriptors(connecting, &mut expected).await.expect("a connection");
        assert!(search_order(&expected).take(clients.len() / 2).any(|number| number == socket.as_raw_fd()));
    }
}
