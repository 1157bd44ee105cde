//! Runs the current command again as a detached process, which becomes the supervisor of the mount.
//!
//! Until it is ready, its errors reach the user through a pipe. It then reports success on standard output and
//! redirects both streams to its log.

use crate::cmd::CommandResult;
use anyhow::{Context, anyhow, bail};
use nix::unistd::{dup2_stderr, dup2_stdin, dup2_stdout, setsid};
use std::env;
use std::fs::File;
use std::io::{self, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

/// The environment variable that identifies the detached process.
const MARKER: &str = "_GOOSEFS_FUSE_DAEMON";
const LOG_NAME: &str = "fuse.log";
const READY: &str = "ready\n";

pub fn is_this_process() -> bool {
    env::var_os(MARKER).is_some()
}

pub fn program() -> anyhow::Result<PathBuf> {
    env::current_exe().context("cannot find the goosefs binary")
}

/// Starts the detached process, and waits until it is ready or has failed.
pub fn spawn() -> CommandResult {
    let mut command = Command::new(program()?);
    command.args(env::args_os().skip(1)).env(MARKER, "1");
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut daemon = command.spawn().context("cannot start the daemon")?;
    let mut errors = daemon.stderr.take().expect("standard error is piped");
    // The exit status must tell whether the mount exists, even if its messages cannot be shown.
    io::copy(&mut errors, &mut io::stderr()).or_else(|_| io::copy(&mut errors, &mut io::sink()))?;
    let output = io::read_to_string(daemon.stdout.take().expect("standard output is piped"))?;
    if let Some(message) = output.strip_suffix(READY) {
        io::stdout().write_all(message.as_bytes()).ok();
        return Ok(ExitCode::SUCCESS);
    }
    match daemon.wait()? {
        status if status.code() == Some(1) => Ok(ExitCode::FAILURE),
        status => bail!("the daemon ended before the mount was ready ({status}); retry with --foreground"),
    }
}

pub fn open_log(directory: &Path) -> anyhow::Result<File> {
    let path = directory.join(LOG_NAME);
    durable::open_private_log(directory, LOG_NAME)
        .map_err(|error| anyhow!("cannot write the log {}: {error}; set goosefs.logs.dir", path.display()))
}

/// Tells systemd that the mount is ready, if it has asked for that.
pub fn notify_service_manager() -> io::Result<()> {
    let Some(socket) = env::var_os("NOTIFY_SOCKET") else { return Ok(()) };
    let address = match socket.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(&socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(b"READY=1\n", &address).map(drop)
}

/// Lets go of the caller's session and streams, and signals readiness so that the parent exits.
///
/// This must follow the mount. autofs lets only the automounter's process group reach a mount point that it serves.
pub fn detach(log: &File) -> io::Result<()> {
    setsid()?;
    dup2_stdin(File::open("/dev/null")?)?;
    // The parent may have been killed.
    io::stdout().write_all(READY.as_bytes()).ok();
    Ok(dup2_stdout(log).and_then(|()| dup2_stderr(log))?)
}
