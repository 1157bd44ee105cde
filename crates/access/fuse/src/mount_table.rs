//! Finds and unmounts the GooseFS mounts of this host. The kernel's mount table is the only record of them.

use crate::Error;
use crate::origin::{ORIGIN_XATTR, Origin};
use crate::process::exits_within;
use crate::recovery::unsaved;
use crate::statistics::{STATE_XATTR, STATISTICS_XATTR, Statistics};
use crate::supervisor::control::{Watch, request_restart};
use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use prost::Message;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{fs, io, thread};
use types::{GfsPath, HostMount};

/// The part of the file-system type after `fuse.`. It is also the name of the program that mount(8) runs for that type.
pub(crate) const SUBTYPE: &str = "goosefs-fuse";
/// An attribute of the root with the daemon's process id and the mounted path. The kernel checks no permission in
/// this namespace, so reading it needs no master.
pub(crate) const DAEMON_XATTR: &str = "system.goosefs.daemon";
/// Likewise, with the supervisor's process id and the name of its control socket.
pub(crate) const SUPERVISOR_XATTR: &str = "system.goosefs.supervisor";
/// Likewise, with the number of lost writes and a description of the last one.
pub(crate) const LOST_WRITES_XATTR: &str = "system.goosefs.lost_writes";
/// A GooseFS path follows this prefix. Reading that attribute of any file makes the kernel forget the path's tree.
/// Setting one would lock the directory, whose names could then not be expired.
pub(crate) const FORGET_XATTR_PREFIX: &str = "system.goosefs.forget.";
pub(crate) const FORGET_TIMEOUT: Duration = Duration::from_secs(5);
const XATTR_NAME_BYTES_MAX: usize = 255;
const DAEMON_TIMEOUT: Duration = Duration::from_secs(3);
const BUSY_INTERVAL: Duration = Duration::from_millis(100);

/// A GooseFS entry in the mount table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mounted {
    pub mount_point: PathBuf,
    /// `major:minor`.
    device: String,
    /// The user who mounted.
    uid: Option<u32>,
}

/// The state of a mount's daemon.
#[derive(PartialEq, Eq, Debug)]
pub enum Daemon {
    Running {
        pid: i32,
        path: String,
    },
    Exited,
    /// The daemon does not respond, or the mount belongs to another user.
    Unknown,
}

/// The changes that a mount has accepted and then lost.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LostWrites {
    pub count: u64,
    /// The path and the error of the last loss, if the caller is root or the user who mounted.
    pub last: Option<String>,
}

impl LostWrites {
    pub(crate) fn parse(text: &str) -> Option<LostWrites> {
        let (count, last) = text.split_once(' ')?;
        Some(LostWrites { count: count.parse().ok()?, last: (!last.is_empty()).then(|| last.to_owned()) })
    }
}

/// Lists the GooseFS mounts in this mount namespace.
pub fn mounts() -> Result<Vec<Mounted>, Error> {
    let table = fs::read(HostMount::TABLE).map_err(|source| Error::System {
        verb: "read",
        path: HostMount::TABLE.into(),
        source,
    })?;
    Ok(goosefs_mounts(&table))
}

impl Mounted {
    /// Finds the mount at a path. Errors: [`Error::NotMounted`].
    pub fn at(mount_point: &Path) -> Result<Mounted, Error> {
        Mounted::at_resolved(resolve(mount_point))
    }

    /// Like [`Mounted::at`], but sends the mount no request.
    pub fn at_resolved(path: PathBuf) -> Result<Mounted, Error> {
        mounts()?.into_iter().rfind(|mounted| mounted.mount_point == path).ok_or(Error::NotMounted(path))
    }

    /// Finds the mount that an absolute path is on, without following links and without sending the mount a request.
    pub fn containing(path: &Path) -> Option<Mounted> {
        let table = HostMount::parse_table(&fs::read(HostMount::TABLE).ok()?);
        Mounted::from_entry(HostMount::containing(&table, path)?.clone())
    }

    /// Returns `None` for another type of file system.
    fn from_entry(mount: HostMount) -> Option<Mounted> {
        let uid = mount.options.split(',').find_map(|option| option.strip_prefix("user_id=")?.parse().ok());
        is_goosefs(&mount).then_some(Mounted { mount_point: mount.mount_point, device: mount.device, uid })
    }

    /// Returns whether the user of this process has made the mount.
    pub fn is_own(&self) -> bool {
        self.uid == Some(rustix::process::geteuid().as_raw())
    }

    /// Asks the daemon for the cluster and the path that the mount point shows.
    pub fn origin(&self) -> Result<Origin, Error> {
        let path = self.mount_point.clone();
        let origin = match self.read_attribute(ORIGIN_XATTR) {
            Ok(value) => Origin::decode(&value).ok_or_else(|| io::ErrorKind::InvalidData.into()),
            Err(rustix::io::Errno::NOTCONN | rustix::io::Errno::CONNABORTED) => return Err(Error::Stale(path)),
            Err(rustix::io::Errno::OPNOTSUPP) => {
                Err(io::Error::other("its daemon is of an older release; run `goosefs fuse restart` on it"))
            }
            Err(errno) => Err(errno.into()),
        };
        origin.map_err(|source| Error::System { verb: "find the cluster of", path, source })
    }

    /// Makes the kernel forget the names and attributes in these trees of the cluster. It gives up after 5 s.
    pub fn forget(&self, trees: &[GfsPath]) -> io::Result<()> {
        let deadline = Instant::now() + FORGET_TIMEOUT;
        for tree in trees {
            // An ancestor stands in for a path that is too long for the attribute's name.
            let ancestors = std::iter::successors(Some(tree.clone()), GfsPath::parent);
            let mut names = ancestors.map(|path| format!("{FORGET_XATTR_PREFIX}{path}"));
            let name = names.find(|name| name.len() <= XATTR_NAME_BYTES_MAX).expect("the root's path fits");
            match self.read_attribute_within(name, deadline.saturating_duration_since(Instant::now())) {
                Ok(_) => {}
                Err(rustix::io::Errno::OPNOTSUPP) => {
                    return Err(io::Error::other(
                        "its daemon is of an older release; run `goosefs fuse restart` on it",
                    ));
                }
                Err(rustix::io::Errno::TIMEDOUT) => return Err(io::Error::other("it has not dropped them within 5 s")),
                Err(errno) => return Err(errno.into()),
            }
        }
        Ok(())
    }

    /// Queries the daemon. If it hangs, a thread stays blocked.
    pub fn daemon(&self) -> Daemon {
        match self.query(DAEMON_XATTR) {
            Ok((pid, path)) => Daemon::Running { pid, path },
            Err(rustix::io::Errno::NOTCONN | rustix::io::Errno::CONNABORTED) => Daemon::Exited,
            Err(_) => Daemon::Unknown,
        }
    }

    /// Returns the process id of the supervisor, if the daemon responds and has one.
    pub fn supervisor(&self) -> Option<i32> {
        self.query(SUPERVISOR_XATTR).ok().map(|(pid, _)| pid)
    }

    /// Returns the losses since the mount was made, if the daemon responds and is of release 0.4.0 or later.
    ///
    /// For a mount that has died, they come from its record, and include the changes of the files that were open.
    pub fn lost_writes(&self) -> Option<LostWrites> {
        match self.read_attribute(LOST_WRITES_XATTR) {
            Ok(value) => LostWrites::parse(str::from_utf8(&value).ok()?),
            Err(rustix::io::Errno::NOTCONN | rustix::io::Errno::CONNABORTED) => {
                unsaved::read(&self.record_path()?, self.uid?)
            }
            Err(_) => None,
        }
    }

    /// Returns the place of the record of unsaved writes. Only the mount table is left to find that of a dead mount.
    pub(crate) fn record_path(&self) -> Option<PathBuf> {
        Some(format!("/dev/shm/goosefs-unsaved-{}-{}", self.uid?, self.device).into())
    }

    /// Asks the supervisor to report the end of the mount. Returns `None` if it cannot.
    pub fn watch(&self) -> Option<Watch> {
        let (_, control) = self.query(SUPERVISOR_XATTR).ok()?;
        Watch::open(&control)
    }

    /// Returns `running`, `no-workers`, `disconnected` if no leader responds, `stale` or `unknown`.
    pub fn state(&self) -> String {
        match self.read_attribute(STATE_XATTR) {
            Ok(state) => types::printable(&String::from_utf8_lossy(&state)),
            // A daemon before 0.5.0 does not probe its cluster.
            Err(rustix::io::Errno::OPNOTSUPP) => "running".to_owned(),
            Err(rustix::io::Errno::NOTCONN | rustix::io::Errno::CONNABORTED) => "stale".to_owned(),
            Err(_) => "unknown".to_owned(),
        }
    }

    /// Returns the traffic since the daemon started.
    pub fn statistics(&self) -> Result<Statistics, Error> {
        let path = self.mount_point.clone();
        let statistics = match self.read_attribute(STATISTICS_XATTR) {
            Ok(value) => Statistics::decode(&value[..]).map_err(io::Error::other),
            Err(rustix::io::Errno::NOTCONN | rustix::io::Errno::CONNABORTED) => return Err(Error::Stale(path)),
            Err(rustix::io::Errno::ACCESS) => Err(io::Error::other("only root and the user who mounted may see them")),
            Err(rustix::io::Errno::OPNOTSUPP) => {
                Err(io::Error::other("its daemon is too old; run `goosefs fuse restart`"))
            }
            Err(errno) => Err(errno.into()),
        };
        statistics.map_err(|source| Error::System { verb: "read the statistics of", path, source })
    }

    /// Replaces the daemon by one that runs `program`, and waits up to `timeout` until that one serves.
    pub fn restart(&self, program: &Path, timeout: Duration) -> Result<(), Error> {
        let path = self.mount_point.clone();
        let Ok((_, control)) = self.query(SUPERVISOR_XATTR) else {
            return Err(if self.daemon() == Daemon::Exited { Error::Stale(path) } else { Error::NoSupervisor(path) });
        };
        request_restart(&control, program, timeout).map_err(|source| match source.kind() {
            io::ErrorKind::WouldBlock => Error::RestartPending(path),
            io::ErrorKind::ConnectionRefused => Error::NoSupervisor(path),
            _ => Error::System { verb: "restart", path, source },
        })
    }

    /// Waits up to `timeout` for open files to be closed, unmounts, and waits briefly for the processes to exit.
    pub fn unmount(&self, timeout: Duration) -> Result<(), Error> {
        let pid = match self.daemon() {
            Daemon::Exited => return self.force_unmount(),
            Daemon::Running { pid, .. } => Some(self.supervisor().unwrap_or(pid)),
            Daemon::Unknown => None,
        };
        let started = Instant::now();
        loop {
            match self.try_unmount(MntFlags::empty(), "-u") {
                Err(Error::Busy(_)) if started.elapsed() < timeout => thread::sleep(BUSY_INTERVAL),
                outcome => break outcome?,
            }
        }
        if let Some(pid) = pid {
            // Best effort: the daemon stays while the mount has a copy elsewhere, such as in a container.
            exits_within(pid, DAEMON_TIMEOUT);
        }
        Ok(())
    }

    /// Unmounts unless the mount is in use, or is no longer the one at its path. Errors: [`Error::Busy`].
    pub(crate) fn unmount_if_idle(&self) -> Result<(), Error> {
        match Mounted::at_resolved(self.mount_point.clone()) {
            Ok(mounted) if mounted == *self => self.try_unmount(MntFlags::empty(), "-u"),
            Ok(_) | Err(Error::NotMounted(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Unmounts at once. For root, this also fails all requests on open files.
    pub fn force_unmount(&self) -> Result<(), Error> {
        self.try_unmount(MntFlags::MNT_FORCE | MntFlags::MNT_DETACH, "-uz")?;
        // A daemon that has died cannot remove it.
        if let Some(record) = self.record_path() {
            fs::remove_file(record).ok();
        }
        Ok(())
    }

    /// Sets the kernel's readahead for this mount, if the process is privileged.
    pub(crate) fn set_readahead(&self, bytes: u32) {
        let setting = format!("/sys/class/bdi/{}/read_ahead_kb", self.device);
        if let Err(error) = fs::write(setting, (bytes >> 10).to_string()) {
            tracing::debug!(%error, "cannot raise the kernel's readahead");
        }
    }

    fn read_attribute(&self, name: &str) -> rustix::io::Result<Vec<u8>> {
        self.read_attribute_within(name.to_owned(), DAEMON_TIMEOUT)
    }

    fn read_attribute_within(&self, name: String, timeout: Duration) -> rustix::io::Result<Vec<u8>> {
        let (path, (sender, receiver)) = (self.mount_point.clone(), mpsc::sync_channel(1));
        thread::spawn(move || {
            let mut value = [0; 2 * types::MAX_PATH_BYTES];
            sender.send(rustix::fs::getxattr(&path, name, &mut value[..]).map(|length| value[..length].to_vec()))
        });
        receiver.recv_timeout(timeout).map_err(|_| rustix::io::Errno::TIMEDOUT)?
    }

    /// Reads an attribute of the root that holds a process id and a text.
    fn query(&self, name: &'static str) -> rustix::io::Result<(i32, String)> {
        let value = self.read_attribute(name)?;
        let parse = || {
            let (pid, text) = str::from_utf8(&value).ok()?.split_once(' ')?;
            Some((pid.parse().ok().filter(|pid| *pid > 0)?, text.to_owned()))
        };
        parse().ok_or(rustix::io::Errno::INVAL)
    }

    fn try_unmount(&self, flags: MntFlags, fusermount_flags: &str) -> Result<(), Error> {
        let path = self.mount_point.clone();
        let outcome = match umount2(&path, flags) {
            Err(Errno::EPERM) => fusermount(fusermount_flags, &path),
            outcome => outcome.map_err(io::Error::from),
        };
        outcome.map_err(|error| match error.kind() {
            io::ErrorKind::ResourceBusy => Error::Busy(path),
            _ => Error::of_fusermount("unmount", path, error),
        })
    }
}

/// Makes a mount point absolute, even if it is stale.
pub(crate) fn resolve(mount_point: &Path) -> PathBuf {
    let path: PathBuf = std::path::absolute(mount_point).as_deref().unwrap_or(mount_point).components().collect();
    let through_parent = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
    path.canonicalize().ok().or_else(through_parent).unwrap_or(path)
}

fn fusermount(flags: &str, mount_point: &Path) -> io::Result<()> {
    let output = Command::new("fusermount3").env("LC_ALL", "C").args([flags, "--"]).arg(mount_point).output()?;
    match String::from_utf8_lossy(&output.stderr).trim() {
        _ if output.status.success() => Ok(()),
        message if message.ends_with("busy") => Err(io::ErrorKind::ResourceBusy.into()),
        message => Err(io::Error::other(message)),
    }
}

pub(crate) fn is_goosefs(mount: &HostMount) -> bool {
    mount.fs_type.strip_prefix("fuse.") == Some(SUBTYPE)
}

fn goosefs_mounts(table: &[u8]) -> Vec<Mounted> {
    HostMount::parse_table(table).into_iter().filter_map(Mounted::from_entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::ffi::OsStringExt;

    const LINE: &[u8] = br"36 25 0:52 / /mnt/a\040b\134 rw,nosuid shared:7 - fuse.goosefs-fuse /data rw,user_id=0";

    fn parse_line(line: &[u8]) -> Option<Mounted> {
        goosefs_mounts(line).pop()
    }

    #[test]
    fn only_goosefs_mounts_are_listed() {
        assert_eq!(
            parse_line(LINE),
            Some(Mounted { mount_point: r"/mnt/a b\".into(), device: "0:52".into(), uid: Some(0) })
        );
        assert_eq!(parse_line(b"36 25 0:52 / /mnt rw - fuse.rclone fuse.goosefs-fuse rw"), None);
    }

    /// Formats a line as the kernel does, which escapes four characters in a path.
    fn line_for(mount_point: &[u8], fs_type: &str) -> Vec<u8> {
        let mut line = b"36 25 0:52 / ".to_vec();
        for &byte in mount_point {
            match byte {
                b' ' | b'\t' | b'\n' | b'\\' => line.extend(format!("\\{byte:03o}").bytes()),
                _ => line.push(byte),
            }
        }
        line.extend(format!(" rw shared:7 - {fs_type} /data rw").bytes());
        line
    }

    /// Uses each input as a line, and as the mount point in a valid line.
    #[test]
    fn fuzz_mount_table() {
        testkit::fuzz::fuzz("mount_table", &[LINE.to_vec(), b"/mnt/a\tb\n\xff".to_vec()], |input| {
            if parse_line(input).is_some() {
                let line = format!("{} ", String::from_utf8_lossy(input));
                assert!(line.contains(" - fuse.goosefs-fuse "), "another file system was listed");
            }
            let mounted = parse_line(&line_for(input, "fuse.goosefs-fuse")).expect("a GooseFS mount");
            assert_eq!(mounted.mount_point.into_os_string().into_vec(), input);
            assert_eq!(mounted.device, "0:52");
            assert_eq!(parse_line(&line_for(input, "ext4")), None);
        });
    }
}
