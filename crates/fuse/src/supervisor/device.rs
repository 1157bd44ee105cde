//! The kernel's side of a mount: mounting, the protocol handshake, and unmounting.

use crate::channel::Protocol;
use crate::kernel::negotiate;
use crate::mount_table::{SUBTYPE, resolve};
use crate::{Config, Daemon, Error, Mounted, Options};
use fuser::{Filesystem, KernelConfig, MountOption, Request, Session};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const BUSY_INTERVAL: Duration = Duration::from_millis(100);

/// A mount's connection to the kernel. Dropping it unmounts.
pub(super) struct Device {
    pub protocol: Protocol,
    session: Session<Handshake>,
    mounted: Mounted,
}

/// Answers the kernel's first request. Daemons answer all others.
struct Handshake {
    options: Options,
    protocol: Arc<OnceLock<Protocol>>,
}

impl Filesystem for Handshake {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let offered = Protocol { minor_version: config.kernel_abi().1, capabilities: config.capabilities().bits() };
        self.protocol.get_or_init(|| offered);
        negotiate(&self.options, config)
    }
}

impl Device {
    pub fn mount(config: &Config, path: PathBuf) -> Result<Device, Error> {
        // fuser passes `MountOption::Subtype` only to fusermount3.
        let names = [MountOption::FSName(config.source.clone()), MountOption::CUSTOM(format!("subtype={SUBTYPE}"))];
        let mut settings = fuser::Config::default();
        settings.mount_options = config.options.for_kernel().chain(names).collect();
        settings.acl = config.options.acl;
        let protocol = Arc::new(OnceLock::new());
        let handshake = Handshake { options: config.options.clone(), protocol: protocol.clone() };
        let session = Session::new(handshake, &path, &settings);
        let session = session.map_err(|error| Error::of_fusermount("mount", path.clone(), error))?;
        let mounted = Mounted::at_resolved(path)?;
        mounted.set_readahead(config.options.max_readahead);
        Ok(Device { protocol: *protocol.get().expect("the handshake has succeeded"), session, mounted })
    }

    /// Returns false once the file system has been unmounted everywhere, or its connection was aborted.
    pub fn is_connected(&self) -> bool {
        let mut device = [PollFd::new(self.as_fd(), PollFlags::empty())];
        !matches!(poll(&mut device, PollTimeout::ZERO), Ok(1))
    }

    pub fn unmount_when_idle(&self) -> impl Future<Output = ()> + use<> {
        let mounted = Arc::new(self.mounted.clone());
        async move {
            loop {
                // This may wait for the daemon, so the supervisor must stay free to restart it.
                let mounted = mounted.clone();
                match tokio::task::spawn_blocking(move || mounted.unmount_if_idle()).await {
                    Ok(Err(Error::Busy(_))) => tokio::time::sleep(BUSY_INTERVAL).await,
                    Ok(Err(error)) => return tracing::error!("{error}"),
                    Ok(Ok(())) | Err(_) => return,
                }
            }
        }
    }

    pub fn detach(&mut self) -> Result<(), Error> {
        self.session.unmount().map_err(|error| Error::of_fusermount("unmount", self.mounted.mount_point.clone(), error))
    }
}

impl AsFd for Device {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.session.as_fd()
    }
}

/// Returns the absolute mount point, if it and the FUSE device are usable.
pub(super) fn check_host(mount_point: &Path) -> Result<PathBuf, Error> {
    File::options().read(true).write(true).open("/dev/fuse").map_err(Error::Device)?;
    let path = resolve(mount_point);
    if let Ok(mounted) = Mounted::at(&path) {
        return Err(if mounted.daemon() == Daemon::Exited { Error::Stale(path) } else { Error::AlreadyMounted(path) });
    }
    match fs::read_dir(&path) {
        Ok(_) => Ok(path),
        Err(source) => Err(Error::MountPoint { path, source }),
    }
}
