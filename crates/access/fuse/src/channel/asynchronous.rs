//! A channel in an event loop, and the named socket that connects a supervisor to a keeper.

use super::{Channel, Descriptors, Message, Protocol};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, socket_with};
use std::fs::{self, Permissions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::net::UnixListener;

/// How long a peer that has stopped reading may block the sender's thread.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);
const BACKLOG: i32 = 8;

/// A channel that receives without blocking the thread.
pub(crate) struct AsyncChannel(AsyncFd<Channel>);

impl AsyncChannel {
    pub fn new(channel: Channel) -> io::Result<AsyncChannel> {
        // SAFETY: the channel owns its descriptor, and never replaces it.
        Ok(AsyncChannel(unsafe { AsyncFd::register_with_interest(channel, Interest::READABLE) }?))
    }

    /// Replaces the socket at `path` by one to which this process's user and group may connect.
    pub fn listen(path: &Path) -> io::Result<UnixListener> {
        let socket = new_socket()?;
        fs::remove_file(path).ok();
        rustix::net::bind(&socket, &SocketAddrUnix::new(path)?)?;
        fs::set_permissions(path, Permissions::from_mode(0o660))?;
        rustix::net::listen(&socket, BACKLOG)?;
        UnixListener::from_std(socket.into())
    }

    pub async fn accept(listener: &UnixListener) -> io::Result<AsyncChannel> {
        AsyncChannel::connected(listener.accept().await?.0.into_std()?)
    }

    pub fn connect(path: &Path) -> io::Result<AsyncChannel> {
        let socket = new_socket()?;
        rustix::net::connect(&socket, &SocketAddrUnix::new(path)?)?;
        AsyncChannel::connected(socket.into())
    }

    fn connected(socket: UnixStream) -> io::Result<AsyncChannel> {
        socket.set_nonblocking(false)?;
        socket.set_write_timeout(Some(SEND_TIMEOUT))?;
        AsyncChannel::new(OwnedFd::from(socket).into())
    }

    pub fn blocking(&self) -> &Channel {
        self.0.get_ref()
    }

    /// Waits for a message. Cancel-safe.
    pub async fn receive(&self) -> io::Result<Message> {
        self.0.async_io(Interest::READABLE, Channel::try_receive).await
    }

    /// Waits for a message, and leaves it queued until [`Channel::discard`]. Cancel-safe.
    pub async fn peek(&self) -> io::Result<Message> {
        self.0.async_io(Interest::READABLE, Channel::try_peek).await
    }

    /// Receives the result of [`Channel::send_mount`], or `None` if the other side requests the mount instead.
    pub async fn receive_mount(&self) -> io::Result<Option<(Descriptors, Protocol)>> {
        let mut descriptors = Descriptors::new();
        loop {
            match self.receive().await? {
                Message::Keep(name, descriptor) => drop(descriptors.insert(name, descriptor)),
                Message::Start(protocol) => return Ok(Some((descriptors, protocol))),
                Message::Ready => return Ok(None),
                Message::Close(_)
                | Message::Serving
                | Message::Ended(_)
                | Message::Leave
                | Message::Failed(_)
                | Message::NotFound => {}
            }
        }
    }
}

fn new_socket() -> io::Result<OwnedFd> {
    Ok(socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?)
}
