//! The abstract socket through which `goosefs fuse restart` reaches a supervisor.
//!
//! The command sends the path of its program and closes its side. The answer is `ok` or an error message.

use crate::recovery::random_id;
use nix::unistd::geteuid;
use std::ffi::OsString;
use std::io::{self, Write};
use std::net::Shutdown;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::task::JoinSet;

const OK: &str = "ok";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
const PATH_BYTES_MAX: u64 = 4096;

pub(super) struct Listener {
    name: String,
    socket: tokio::net::UnixListener,
    requests: JoinSet<Option<Restart>>,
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
        Ok(Listener { name, socket: socket.try_into()?, requests: JoinSet::new() })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Waits for a request from root or from the user who mounted. Cancel-safe.
    pub async fn accept(&mut self) -> Restart {
        loop {
            tokio::select! {
                accepted = self.socket.accept() => match accepted {
                    Ok((stream, _)) if is_authorized(&stream) => drop(self.requests.spawn(Restart::read(stream))),
                    Ok((stream, _)) => answer(&stream, "only root and the user who mounted may restart a mount"),
                    Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
                },
                Some(request) = self.requests.join_next() => {
                    if let Ok(Some(restart)) = request {
                        return restart;
                    }
                }
            }
        }
    }
}

impl Restart {
    async fn read(mut stream: tokio::net::UnixStream) -> Option<Restart> {
        let (mut path, mut limited) = (Vec::new(), (&mut stream).take(PATH_BYTES_MAX));
        tokio::time::timeout(REQUEST_TIMEOUT, limited.read_to_end(&mut path)).await.ok()?.ok()?;
        Some(Restart { program: OsString::from_vec(path).into(), stream })
    }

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
    let length = io::Read::read(&mut stream, &mut answer)?;
    match &*String::from_utf8_lossy(&answer[..length]) {
        OK => Ok(()),
        "" => Err(io::Error::other("the supervisor has exited")),
        message => Err(io::Error::other(message)),
    }
}
