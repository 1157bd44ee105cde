//! The keeper: a privileged process that mounts for an unprivileged supervisor in another container.
//!
//! Both hold all descriptors of the mount, so either can be replaced while the other runs. A supervisor that connects
//! deposits its descriptors, or receives them if it has none. `design/kubernetes.md` has the protocol.

use crate::channel::{AsyncChannel, DEVICE, Descriptors, Message, Protocol, RECORDS};
use crate::supervisor::device::{is_connected, mount_directly};
use crate::{Daemon, Error, Mounted, Options, Usage};
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixListener;
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_blocking;
use tokio_util::task::AbortOnDropHandle;

const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
const COUNT_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Holds one mount for [`crate::Mount::supervise_kept`]. Dropping it does not unmount.
pub struct Keeper {
    mount_point: PathBuf,
    state: watch::Sender<State>,
    /// Held by the thread that queries the mount, so that a stalled daemon blocks only one.
    querying: Arc<Mutex<()>>,
    _server: AbortOnDropHandle<()>,
}

#[derive(Default)]
struct State {
    descriptors: Descriptors,
    protocol: Option<Protocol>,
    /// A supervisor holds the descriptors too, and has not asked to leave.
    is_supervised: bool,
    /// The reason why the supervisor has given up.
    failure: Option<String>,
    is_root_missing: bool,
}

impl Keeper {
    /// Listens on `socket` for the supervisor of `mount_point`, which must be absolute and free of symbolic links.
    pub fn listen(socket: &Path, mount_point: PathBuf) -> Result<Keeper, Error> {
        let listener = AsyncChannel::listen(socket).map_err(|source| Error::System {
            verb: "listen on",
            path: socket.into(),
            source,
        })?;
        let state = watch::Sender::new(State::default());
        Ok(Keeper {
            mount_point,
            _server: AbortOnDropHandle::new(tokio::spawn(serve(listener, state.clone()))),
            state,
            querying: Arc::default(),
        })
    }

    /// Mounts for all users. Requests wait until a supervisor has started a daemon.
    pub fn mount(&self, options: &Options) -> Result<(), Error> {
        let (device, protocol) = mount_directly(&self.mount_point, options)?;
        let descriptors = Descriptors::from([(DEVICE.to_owned(), device)]);
        self.state.send_replace(State { descriptors, protocol: Some(protocol), ..State::default() });
        Ok(())
    }

    /// Waits until a first daemon has accepted the mount. Cancel-safe. Errors: the daemon's own message.
    pub async fn established(&self) -> Result<(), Error> {
        let mut changes = self.state.subscribe();
        let state = changes.wait_for(|state| state.is_established() || state.failure.is_some()).await;
        let state = state.expect("`self` is a sender");
        match state.failure.clone() {
            Some(cause) if state.is_root_missing => Err(Error::RootMissing(cause)),
            Some(cause) => Err(Error::Abandoned(cause)),
            None => Ok(()),
        }
    }

    /// Returns the usage that `df` shows. Cancel-safe; the caller must limit the wait.
    pub async fn cache_usage(&self) -> Result<Usage, Error> {
        self.query(Usage::of_cache).await
    }

    /// Returns the daemon's latest count of the mounted tree. Cancel-safe; the caller must limit the wait.
    pub async fn tree_usage(&self) -> Result<Usage, Error> {
        loop {
            if let Some(usage) = self.query(Usage::of_tree).await? {
                return Ok(usage);
            }
            tokio::time::sleep(COUNT_CHECK_INTERVAL).await;
        }
    }

    async fn query<T: Send + 'static>(&self, read: fn(&Path) -> io::Result<T>) -> Result<T, Error> {
        let system = |source| Error::System { verb: "read the usage of", path: self.mount_point.clone(), source };
        if !self.state.borrow().is_supervised {
            return Err(system(io::Error::other("no daemon serves it")));
        }
        let guard = self.querying.clone().lock_owned().await;
        let path = Mounted::at_resolved(self.mount_point.clone())?.mount_point;
        let thread = spawn_blocking(move || {
            let _guard = guard;
            read(&path)
        });
        thread.await.map_err(io::Error::other).flatten().map_err(system)
    }

    /// Returns whether the mount is gone, or has lost its connection for good.
    pub async fn is_lost(&self) -> bool {
        let mounted = match Mounted::at_resolved(self.mount_point.clone()) {
            Ok(mounted) => mounted,
            Err(error) => return matches!(error, Error::NotMounted(_)),
        };
        let is_alive = self.state.borrow().is_alive();
        // A supervisor that has not connected yet may hold the mount, so only the kernel knows.
        !is_alive && spawn_blocking(move || mounted.daemon() == Daemon::Exited).await.unwrap_or(false)
    }

    /// Returns whether the mount would end with this process.
    pub fn is_last_holder(&self) -> bool {
        let state = self.state.borrow();
        state.is_established() && !state.is_supervised
    }
}

impl State {
    fn is_alive(&self) -> bool {
        self.descriptors.get(DEVICE).is_some_and(|device| is_connected(device.as_fd()))
    }

    fn is_established(&self) -> bool {
        self.is_alive() && self.descriptors.contains_key(RECORDS)
    }
}

/// Serves one supervisor at a time, so that a new one gets everything that the previous one has sent.
async fn serve(listener: UnixListener, state: watch::Sender<State>) {
    loop {
        match AsyncChannel::accept(&listener).await {
            Ok(channel) => drop(follow(&channel, &state).await),
            Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
        }
        state.send_modify(|state| state.is_supervised = false);
    }
}

/// Mirrors the descriptors of a supervisor until its connection fails.
async fn follow(channel: &AsyncChannel, state: &watch::Sender<State>) -> io::Result<()> {
    if let Some((descriptors, protocol)) = channel.receive_mount().await? {
        state.send_replace(State { descriptors, protocol: Some(protocol), ..State::default() });
    } else {
        let state = state.borrow();
        let protocol = state.protocol.filter(|_| state.is_alive()).ok_or(io::ErrorKind::NotFound)?;
        channel.blocking().send_mount(&state.descriptors, &[], protocol)?;
    }
    state.send_modify(|state| state.is_supervised = true);
    loop {
        match channel.receive().await? {
            Message::Keep(name, descriptor) => state.send_modify(|it| drop(it.descriptors.insert(name, descriptor))),
            Message::Close(name) => state.send_modify(|it| drop(it.descriptors.remove(&name))),
            Message::Leave => {
                state.send_modify(|state| state.is_supervised = false);
                channel.blocking().send(Message::Leave)?;
            }
            Message::NotFound => state.send_modify(|state| state.is_root_missing = true),
            Message::Failed(cause) => state.send_modify(|state| {
                *state = State { failure: Some(cause), is_root_missing: state.is_root_missing, ..State::default() };
            }),
            Message::Ready | Message::Start(_) | Message::Serving | Message::Ended(_) => {}
        }
    }
}
