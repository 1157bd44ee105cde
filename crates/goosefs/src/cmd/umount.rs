//! `goosefs umount`: unmounts, and waits until the mount's uploads and processes have ended.

use super::CommandResult;
use super::fuse::UMOUNT_TIMEOUT;
use crate::settings::{Settings, Source};
use ::fuse::Mounted;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// Allows for programs that are just exiting. Usually, a mount is busy because the user's shell is in it.
const BUSY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the command waits for the processes before it says so.
const SILENT_WAIT: Duration = Duration::from_secs(3);

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Example:\n  goosefs umount ~/data\n\nFails if the directory is in use; -Dgoosefs.fuse.umount.timeout=10min waits instead. The cache is kept."
)]
pub struct Args {
    /// The mounted local directory
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Unmount at once; open files may lose their uncommitted changes
    #[arg(short, long)]
    force: bool,
}

pub fn run(args: &Args, settings: &Settings) -> CommandResult {
    let timeout = settings.duration(UMOUNT_TIMEOUT)?;
    let mounted = Mounted::at(&args.directory)?;
    let directory = mounted.mount_point.display();
    let pid = mounted.supervisor().and_then(Pid::from_raw);
    let supervisor = pid.and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok());
    if let Some(lost) = pid.and_then(|_| mounted.lost_writes()) {
        eprint!("{}", super::fuse::describe_losses(&mounted, lost));
    }
    if args.force {
        mounted.force_unmount()?;
    } else {
        mounted.unmount(if settings.source(UMOUNT_TIMEOUT) == Source::Default { BUSY_TIMEOUT } else { timeout })?;
    }
    let Some(supervisor) = supervisor.filter(|process| !exits_within(process, SILENT_WAIT)) else {
        return Ok(ExitCode::SUCCESS);
    };
    eprintln!("goosefs: {directory} is unmounted; its processes end after its last upload, open file and bind mount");
    anyhow::ensure!(
        args.force || exits_within(&supervisor, timeout),
        "the processes of {directory} still run after {timeout:?}; stop the containers that use it, or see its log"
    );
    Ok(ExitCode::SUCCESS)
}

fn exits_within(process: &OwnedFd, timeout: Duration) -> bool {
    let timeout = PollTimeout::try_from(timeout).unwrap_or(PollTimeout::MAX);
    poll(&mut [PollFd::new(process.as_fd(), PollFlags::POLLIN)], timeout) == Ok(1)
}
