//! The kernel's side of a mount: mounting, the protocol handshake, and unmounting.

use crate::channel::Protocol;
use crate::kernel::negotiate;
use crate::mount_table::{SUBTYPE, resolve};
use crate::{Config, Daemon, Error, Mounted, Options};
use fuser::{Filesystem, KernelConfig, MountOption, Request, Session};
use nix::mount::MsFlags;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const BUSY_INTERVAL: Duration = Duration::from_millis(100);

/// A mount's connection to the kernel. Dropping it unmounts, unless a keeper has mounted or
/// [`Device::leave_mounted`] was called.
pub(super) struct Device {
    pub protocol: Protocol,
    descriptor: OwnedFd,
    session: Option<Session<Handshake>>,
    mounted: Option<Mounted>,
}

/// Answers the kernel's first request. Daemons answer all others.
struct Handshake {
    options: Options,
    protocol: Arc<OnceLock<Protocol>>,
}

impl Filesystem for Handshake {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let capabilities = config.capabilities().bits() | Protocol::ACLS;
        let offered = Protocol { minor_version: config.kernel_abi().1, capabilities };
        self.protocol.get_or_init(|| offered);
        negotiate(&self.options, config)
    }
}

impl Device {
    pub fn mount(config: &Config, path: PathBuf) -> Result<Device, Error> {
        let names = [MountOption::FSName(config.source.clone()), MountOption::Subtype(SUBTYPE.into())];
        let mut settings = fuser::Config::default();
        settings.mount_options = config.options.for_kernel().chain(names).collect();
        settings.acl = config.options.acl;
        let protocol = Arc::new(OnceLock::new());
        let handshake = Handshake { options: config.options.clone(), protocol: protocol.clone() };
        if let Ok(stale) = Mounted::at_resolved(path.clone())
            && config.replaces_stale_mount
            && stale.daemon() == Daemon::Exited
        {
            stale.force_unmount()?;
        }
        let session = Session::new(handshake, &path, &settings);
        let session = session.map_err(|error| Error::of_fusermount("mount", path.clone(), error))?;
        let descriptor = session.as_fd().try_clone_to_owned().map_err(Error::Device)?;
        let mounted = Mounted::at_resolved(path)?;
        mounted.set_readahead(config.options.max_readahead);
        Ok(Device {
            protocol: *protocol.get().expect("the handshake has succeeded"),
            descriptor,
            session: Some(session),
            mounted: Some(mounted),
        })
    }

    /// Wraps the descriptor of a mount that a keeper has made.
    pub fn received(descriptor: OwnedFd, protocol: Protocol) -> Device {
        Device { protocol, descriptor, session: None, mounted: None }
    }

    pub fn unmount_when_idle(&self) -> impl Future<Output = ()> + use<> {
        let mounted = self.mounted.clone();
        async move {
            while let Some(mounted) = mounted.clone() {
                // This may wait for the daemon, so the supervisor must stay free to restart it.
                match tokio::task::spawn_blocking(move || mounted.unmount_if_idle()).await {
                    Ok(Err(Error::Busy(_))) => tokio::time::sleep(BUSY_INTERVAL).await,
                    Ok(Err(error)) => return tracing::error!("{error}"),
                    Ok(Ok(())) | Err(_) => return,
                }
            }
        }
    }

    /// Makes the mount fail with `ENOTCONN` when this process exits, instead of showing the empty directory below it.
    pub fn leave_mounted(&mut self) {
        std::mem::forget(self.session.take());
    }

    pub fn detach(&mut self) -> Result<(), Error> {
        let (Some(session), Some(mounted)) = (&mut self.session, &self.mounted) else { return Ok(()) };
        session.unmount().map_err(|error| Error::of_fusermount("unmount", mounted.mount_point.clone(), error))
    }
}

impl AsFd for Device {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.descriptor.as_fd()
    }
}

/// Mounts as root for all users. Unlike a `fuser` session, the returned descriptor does not unmount when it is closed.
pub(crate) fn mount_directly(path: &Path, options: &Options) -> Result<(OwnedFd, Protocol), Error> {
    let system = |source| Error::System { verb: "mount", path: path.into(), source };
    let device = OwnedFd::from(open_device()?);
    let mut flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOATIME;
    let mut data = format!("fd={},rootmode=40000,user_id=0,group_id=0,allow_other", device.as_raw_fd());
    for option in options.for_kernel() {
        match option {
            MountOption::RO => flags |= MsFlags::MS_RDONLY,
            MountOption::NoExec => flags |= MsFlags::MS_NOEXEC,
            MountOption::Sync => flags |= MsFlags::MS_SYNCHRONOUS,
            MountOption::DefaultPermissions => data += ",default_permissions",
            MountOption::CUSTOM(option) => data += &format!(",{option}"),
            _ => {}
        }
    }
    nix::mount::mount(Some(SUBTYPE), path, Some(format!("fuse.{SUBTYPE}").as_str()), flags, Some(data.as_str()))
        .map_err(|errno| system(errno.into()))?;
    let protocol = Arc::new(OnceLock::new());
    let handshake = Handshake { options: options.clone(), protocol: protocol.clone() };
    let copy = device.try_clone().map_err(system)?;
    Session::from_fd(handshake, copy, options.acl, fuser::Config::default()).map_err(system)?;
    Mounted::at_resolved(path.into())?.set_readahead(options.max_readahead);
    Ok((device, *protocol.get().expect("the handshake has succeeded")))
}

/// Returns false once the file system has been unmounted everywhere, or its connection was aborted.
pub(crate) fn is_connected(device: BorrowedFd<'_>) -> bool {
    !matches!(poll(&mut [PollFd::new(device, PollFlags::empty())], PollTimeout::ZERO), Ok(1))
}

fn open_device() -> Result<File, Error> {
    File::options().read(true).write(true).open("/dev/fuse").map_err(Error::Device)
}

/// Returns the absolute mount point, if it and the FUSE device are usable.
pub(super) fn check_host(config: &Config) -> Result<PathBuf, Error> {
    open_device()?;
    let path = resolve(&config.mount_point);
    if let Ok(mounted) = Mounted::at(&path) {
        return match mounted.daemon() {
            Daemon::Exited if config.replaces_stale_mount => Ok(path),
            Daemon::Exited => Err(Error::Stale(path)),
            Daemon::Running { .. } | Daemon::Unknown => Err(Error::AlreadyMounted(path)),
        };
    }
    match fs::read_dir(&path) {
        Ok(_) => Ok(path),
        Err(source) => Err(Error::MountPoint { path, source }),
    }
}
