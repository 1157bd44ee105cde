//! Network namespaces with a private loopback interface, on which the standard ports are always free.

mod lan;

pub use lan::Lan;

use std::ffi::c_short;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;

/// Returns whether this process may create a network namespace, which needs CAP_SYS_ADMIN. Spawns a short-lived thread.
pub fn available() -> bool {
    isolated(|| ()).is_ok()
}

/// Runs `body` on a new thread, in a new network namespace whose loopback interface is up.
///
/// Sockets, threads, and processes started through [`crate::process`] inherit the namespace. An async runtime must be
/// built within `body`. A panic in `body` propagates to the caller.
///
/// Fails without running `body` if the process lacks the privilege to create a namespace.
pub fn isolated<T: Send>(body: impl FnOnce() -> T + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            enter_new()?;
            Ok(body())
        });
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Moves the calling thread into a new network namespace and brings its loopback up.
fn enter_new() -> io::Result<()> {
    // SAFETY: unshare takes flags only; CLONE_NEWNET changes this thread's view of the network and nothing else.
    check(unsafe { libc::unshare(libc::CLONE_NEWNET) })?;
    loopback_up()
}

fn loopback_up() -> io::Result<()> {
    let socket = std::net::UdpSocket::bind((std::net::Ipv4Addr::UNSPECIFIED, 0))?;
    // SAFETY: ifreq is plain data for which zero bytes are a valid value.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(b"lo") {
        *to = from.cast_signed();
    }
    request.ifr_ifru.ifru_flags = c_short::try_from(libc::IFF_UP).expect("the flag is 1");
    // SAFETY: the descriptor is open, and SIOCSIFFLAGS reads one ifreq, which outlives the call.
    check(unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS, &raw const request) })
}

/// Opens the network namespace of the calling thread.
pub(crate) fn current() -> io::Result<File> {
    // `/proc/self` would refer to the main thread.
    File::open("/proc/thread-self/ns/net")
}

/// Returns whether two handles from [`current`] refer to the same namespace.
pub(crate) fn same(a: &File, b: &File) -> io::Result<bool> {
    Ok(a.metadata()?.ino() == b.metadata()?.ino())
}

/// Moves the calling thread into `namespace`. Async-signal-safe: one system call.
pub(crate) fn enter(namespace: &File) -> io::Result<()> {
    // SAFETY: the descriptor is open for the length of the call; setns changes this thread's namespace only.
    check(unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNET) })
}

fn check(return_code: libc::c_int) -> io::Result<()> {
    if return_code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    #[test]
    fn the_same_port_is_free_in_each_namespace() {
        if !available() {
            return crate::skip("network namespaces need CAP_SYS_ADMIN");
        }
        let outside = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let addr = outside.local_addr().unwrap();
        isolated(|| {
            let inside = TcpListener::bind(addr).expect("the port is free in the new namespace");
            TcpStream::connect(addr).expect("the loopback is up");
            inside.accept().expect("the inner listener receives the connection");
        })
        .unwrap();
        outside.set_nonblocking(true).unwrap();
        assert_eq!(
            outside.accept().expect_err("the outer listener receives no connection").kind(),
            io::ErrorKind::WouldBlock
        );
    }
}
