//! The abstract socket through which commands reach a supervisor.
//!
//! `goosefs fuse restart` sends the path of its program and closes its side. The answer is `ok` or an error message.
//!
//! `goosefs umount` sends nothing. The answer is one line with the state of the mount. If the mount ends in order, the
//! daemon's last report follows, which no attribute of the mount could deliver by then.

use crate::LostWrites;
use crate::recovery::random_id;
use nix::unistd::geteuid;
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::task::JoinSet;

const OK: &str = "ok";
const CONNECTED: &str = "connected\n";
/// The kernel has let go of the mount, and only the daemon's last uploads remain.
const FINISHING: &str = "finishing\n";
const ENDED: &str = "ended ";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
const PATH_BYTES_MAX: u64 = 4096;

pub(super) struct Listener {
    name: String,
    socket: tokio::net::UnixListener,
    requests: JoinSet<Option<Request>>,
    watchers: Vec<tokio::net::UnixStream>,
}

pub(super) enum Request {
    Restart(Restart),
    /// A command waits for the end of the mount.
    Watch(tokio::net::UnixStream),
}

/// A request to run the daemon from another program.
pub(super) struct Restart {
    pub program: PathBuf,
    stream: tokio::net::UnixStream,
}

impl Listener {
    pub fn bind() -> io::Result<Listener> {
        let name = format!("goosefs-fuse-{:032x}", random_id());
        let socket = UnixListener::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
        socket.set_nonblocking(true)?;
        Ok(Listener { name, socket: socket.try_into()?, requests: JoinSet::new(), watchers: Vec::new() })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Waits for a request from root or from the user who mounted. Cancel-safe.
    pub async fn accept(&mut self) -> Request {
        loop {
            tokio::select! {
                accepted = self.socket.accept() => match accepted {
                    Ok((stream, _)) if is_authorized(&stream) => drop(self.requests.spawn(Request::read(stream))),
                    Ok((stream, _)) => answer(&stream, "only root and the user who mounted may restart a mount"),
                    Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
                },
                Some(request) = self.requests.join_next() => {
                    if let Ok(Some(request)) = request {
                        return request;
                    }
                }
            }
        }
    }

    pub fn add_watcher(&mut self, watcher: tokio::net::UnixStream, is_connected: bool) {
        // A command that has given up must not cost a descriptor. Writing nothing fails if the other side is closed.
        self.watchers.retain(|earlier| rustix::io::write(earlier, &[]).is_ok());
        answer(&watcher, if is_connected { CONNECTED } else { FINISHING });
        self.watchers.push(watcher);
    }

    pub fn report_end(&mut self, report: &str) {
        self.watchers.drain(..).for_each(|watcher| answer(&watcher, &format!("{ENDED}{report}")));
    }
}

impl Request {
    async fn read(mut stream: tokio::net::UnixStream) -> Option<Request> {
        let (mut path, mut limited) = (Vec::new(), (&mut stream).take(PATH_BYTES_MAX));
        tokio::time::timeout(REQUEST_TIMEOUT, limited.read_to_end(&mut path)).await.ok()?.ok()?;
        if path.is_empty() {
            return Some(Request::Watch(stream));
        }
        Some(Request::Restart(Restart { program: OsString::from_vec(path).into(), stream }))
    }
}

impl Restart {
    pub fn answer(&self, outcome: Result<(), &str>) {
        answer(&self.stream, outcome.err().unwrap_or(OK));
    }
}

fn is_authorized(stream: &tokio::net::UnixStream) -> bool {
    stream.peer_cred().is_ok_and(|peer| [0, geteuid().as_raw()].contains(&peer.uid()))
}

fn answer(stream: &tokio::net::UnixStream, message: &str) {
    // The command may have stopped waiting.
    rustix::io::write(stream, message.as_bytes()).ok();
}

/// Asks the supervisor that listens on `name` for a restart, and waits up to `timeout` until the new daemon serves.
pub(crate) fn request_restart(name: &str, program: &Path, timeout: Duration) -> io::Result<()> {
    let mut stream = UnixStream::connect_addr(&SocketAddr::from_abstract_name(name)?)?;
    stream.set_read_timeout(Some(timeout.max(Duration::from_millis(1))))?;
    // A refusal can arrive before the request is sent.
    stream.write_all(program.as_os_str().as_bytes()).and_then(|()| stream.shutdown(Shutdown::Write)).ok();
    let mut answer = [0; 2 * PATH_BYTES_MAX as usize];
    let length = stream.read(&mut answer)?;
    match &*String::from_utf8_lossy(&answer[..length]) {
        OK => Ok(()),
        "" => Err(io::Error::other("the supervisor has exited")),
        message => Err(io::Error::other(message)),
    }
}

/// A connection on which a supervisor reports the end of its mount.
pub struct Watch {
    name: String,
    stream: UnixStream,
    was_finishing: bool,
}

impl Watch {
    /// Returns `None` if the supervisor does not respond, or is of a release before 0.6.0.
    pub(crate) fn open(name: &str) -> Option<Watch> {
        let mut stream = UnixStream::connect_addr(&SocketAddr::from_abstract_name(name).ok()?).ok()?;
        stream.set_read_timeout(Some(REQUEST_TIMEOUT)).ok()?;
        stream.shutdown(Shutdown::Write).ok()?;
        // Both states have this length.
        let mut state = [0; CONNECTED.len()];
        stream.read_exact(&mut state).ok()?;
        let was_finishing = state == FINISHING.as_bytes();
        (was_finishing || state == CONNECTED.as_bytes()).then(|| Watch { name: name.to_owned(), stream, was_finishing })
    }

    /// Returns whether an open file or a bind mount still keeps the mount alive.
    pub fn is_in_use(&self) -> bool {
        Watch::open(&self.name).is_some_and(|current| !current.was_finishing)
    }

    /// Returns the final losses, once the supervisor has exited. They are unknown for a daemon before 0.6.0.
    ///
    /// Errors: the mount has not ended in order.
    pub fn lost_writes(mut self) -> io::Result<Option<LostWrites>> {
        let mut report = String::new();
        self.stream.read_to_string(&mut report)?;
        report.strip_prefix(ENDED).map(LostWrites::parse).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}
