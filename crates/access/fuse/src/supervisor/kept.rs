//! Supervises a mount that a [`crate::Keeper`] has made, and keeps the keeper's copy of its descriptors current.

use super::control::Listener;
use super::device::Device;
use super::{Launch, Mount};
use crate::Error;
use crate::channel::{AsyncChannel, DEVICE, Descriptors, Message, Protocol, RECORDS};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Interval, MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

/// The name of the supervisor's end of the daemon's channel. The keeper holds it so that unread messages survive.
pub(super) const DAEMON_CHANNEL: &str = "daemon-channel";
const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);
/// How long the previous daemon may keep its channel open. A killed one does so while a thread is stuck in the kernel.
const EXIT_WAIT: Duration = Duration::from_secs(1);

/// The connection to the keeper, which is opened again whenever the keeper restarts.
pub(super) struct Link {
    socket: PathBuf,
    channel: Option<AsyncChannel>,
    reconnects: Interval,
    stop: CancellationToken,
    leave: Leave,
}

/// The state of the request to leave, on the current connection.
#[derive(PartialEq, Eq)]
enum Leave {
    NotRequested,
    Requested,
    Granted,
}

pub(super) enum LinkEvent {
    /// The keeper may be a new one, without descriptors.
    Connected,
    MayLeave,
}

impl Mount {
    /// Runs daemons for the mount of the keeper at `socket`, until it is unmounted. Once `stop` is cancelled, it also
    /// returns when the keeper holds everything that the next supervisor needs. It returns at once if the keeper is
    /// absent or has no mount.
    ///
    /// The caller must exclude other supervisors of this mount. Daemons are killed when the calling thread ends.
    pub async fn supervise_kept(
        socket: &Path,
        mount_point: &Path,
        mut launch: Launch,
        stop: CancellationToken,
    ) -> Result<(), Error> {
        let system = |source| Error::System { verb: "start the daemon of", path: mount_point.into(), source };
        let Ok((channel, mut kept, protocol)) = fetch(socket).await else { return Ok(()) };
        let device = kept.remove(DEVICE).ok_or_else(|| system(io::Error::other("the keeper has sent no device")))?;
        let (unread, is_first) = (kept.remove(DAEMON_CHANNEL), !kept.contains_key(RECORDS));
        let control = Listener::bind().map_err(system)?;
        launch.prepare(mount_point, control.name());
        launch.ends_with_supervisor = true;
        let daemon = if is_first { launch.spawn_first() } else { launch.spawn(&launch.program) };
        let mut mount = Mount::new(Device::received(device, protocol), launch, daemon.map_err(system)?, control);
        (mount.kept, mount.keeper) = (kept, Some(Link::new(socket, channel, stop)));
        if let Some(unread) = unread {
            mount.apply_unread(unread).await.map_err(system)?;
        }
        let started = if is_first { mount.wait_until_serving().await } else { Ok(()) };
        let outcome = match started {
            Ok(()) => Box::pin(mount.ended()).await,
            failed => failed,
        };
        outcome.map_err(|error| {
            let cause = mount.daemon.cause.take().unwrap_or_else(|| error.to_string());
            if mount.daemon.is_root_missing {
                tell(&mut mount.keeper, Message::NotFound);
            }
            tell(&mut mount.keeper, Message::Failed(cause.clone()));
            Error::Abandoned(cause)
        })
    }

    /// Applies the messages of the previous daemon that its supervisor did not forward.
    async fn apply_unread(&mut self, socket: OwnedFd) -> io::Result<()> {
        let channel = AsyncChannel::new(socket.into())?;
        while let Ok(Ok(message)) = timeout(EXIT_WAIT, channel.peek()).await {
            if matches!(message, Message::Keep(..) | Message::Close(_)) {
                self.handle(message);
            }
            channel.blocking().discard();
        }
        Ok(())
    }

    pub(super) fn follow_keeper(&mut self, event: &LinkEvent) {
        match (event, &mut self.keeper) {
            (LinkEvent::Connected, Some(link)) => {
                let own = [(DEVICE, self.device.as_fd()), (DAEMON_CHANNEL, self.daemon.channel().as_fd())];
                link.channel.take_if(|it| it.blocking().send_mount(&self.kept, &own, self.device.protocol).is_err());
            }
            (LinkEvent::MayLeave, _) | (_, None) => self.stop_daemon_if_leaving(),
        }
    }

    pub(super) fn stop_daemon_if_leaving(&self) {
        if self.may_leave() && self.daemon.is_serving {
            self.daemon.terminate();
        }
    }

    /// The daemon must first answer the request for which a predecessor waits, however long that takes.
    pub(super) fn may_leave(&self) -> bool {
        self.predecessors.is_empty()
            && self.keeper.as_ref().is_some_and(|link| link.channel.is_some() && link.leave == Leave::Granted)
    }
}

async fn fetch(socket: &Path) -> io::Result<(AsyncChannel, Descriptors, Protocol)> {
    let channel = AsyncChannel::connect(socket)?;
    channel.blocking().send(Message::Ready)?;
    let (descriptors, protocol) = channel.receive_mount().await?.ok_or(io::ErrorKind::InvalidData)?;
    Ok((channel, descriptors, protocol))
}

/// Sends a message to the keeper, if there is one.
pub(super) fn tell(keeper: &mut Option<Link>, message: Message<BorrowedFd<'_>>) {
    if let Some(link) = keeper {
        link.send(message);
    }
}

/// Waits for the next event of the keeper, if there is one. Cancel-safe.
pub(super) async fn next_link_event(keeper: Option<&mut Link>) -> LinkEvent {
    match keeper {
        Some(link) => link.next().await,
        None => std::future::pending().await,
    }
}

impl Link {
    fn new(socket: &Path, channel: AsyncChannel, stop: CancellationToken) -> Link {
        let mut reconnects = interval(RECONNECT_INTERVAL);
        reconnects.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Link { socket: socket.into(), channel: Some(channel), reconnects, stop, leave: Leave::NotRequested }
    }

    /// A failure closes the connection, and the next one deposits all descriptors again.
    fn send(&mut self, message: Message<BorrowedFd<'_>>) {
        self.channel.take_if(|channel| channel.blocking().send(message).is_err());
    }

    async fn next(&mut self) -> LinkEvent {
        loop {
            let Some(channel) = &self.channel else {
                self.reconnects.tick().await;
                (self.channel, self.leave) = (AsyncChannel::connect(&self.socket).ok(), Leave::NotRequested);
                match self.channel {
                    Some(_) => return LinkEvent::Connected,
                    None => continue,
                }
            };
            tokio::select! {
                message = channel.receive() => match message {
                    Ok(Message::Leave) => {
                        self.leave = Leave::Granted;
                        return LinkEvent::MayLeave;
                    }
                    Ok(_) => {}
                    Err(_) => self.channel = None,
                },
                () = self.stop.cancelled(), if self.leave == Leave::NotRequested => {
                    self.leave = Leave::Requested;
                    self.send(Message::Leave);
                }
            }
        }
    }
}
