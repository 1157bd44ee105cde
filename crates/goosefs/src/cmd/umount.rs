//! `goosefs umount`: unmounts, and waits until the mount's uploads and processes have ended.

use super::CommandResult;
use super::fuse::UMOUNT_TIMEOUT;
use crate::settings::{Settings, Source};
use ::fuse::{LostWrites, Mounted, Watch, exits_within};
use anyhow::{anyhow, ensure};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// Allows for programs that are just exiting. Usually, a mount is busy because the user's shell is in it.
const BUSY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the command waits for the processes before it says so.
const SILENT_WAIT: Duration = Duration::from_secs(3);

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Example:\n  goosefs umount ~/data\n\nFails if the directory is in use; -Dgoosefs.fuse.umount.timeout=10min waits instead. The cache is kept.\n\nExits with 1 after the unmount if the mount has lost writes."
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
    let supervisor = mounted.supervisor();
    let watch = supervisor.and_then(|_| mounted.watch());
    let earlier_losses = mounted.lost_writes();
    let unmounted = if args.force {
        mounted.force_unmount()
    } else {
        mounted.unmount(if settings.source(UMOUNT_TIMEOUT) == Source::Default { BUSY_TIMEOUT } else { timeout })
    };
    let ended = unmounted.map_err(anyhow::Error::from).and_then(|()| {
        let Some(supervisor) = supervisor else { return Ok(None) };
        wait_for_end(&mounted, supervisor, watch, (!args.force).then_some(timeout))
    });
    let final_losses = ended.as_ref().ok().and_then(Option::clone);
    let lost = final_losses.or(earlier_losses);
    let losses = lost.map(|lost| super::fuse::describe_losses(&mounted, lost)).unwrap_or_default();
    eprint!("{losses}");
    ended?;
    Ok(if losses.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Waits for the processes of an unmounted mount, and returns its final losses if they are known.
///
/// `timeout` limits the wait for other users of the mount. Without one, the wait is brief and may end early.
fn wait_for_end(
    mounted: &Mounted,
    supervisor: i32,
    watch: Option<Watch>,
    timeout: Option<Duration>,
) -> anyhow::Result<Option<LostWrites>> {
    let directory = mounted.mount_point.display();
    if !exits_within(supervisor, SILENT_WAIT) {
        eprintln!(
            "goosefs: {directory} is unmounted; its processes end after its last upload, open file and bind mount"
        );
        let Some(timeout) = timeout else { return Ok(None) };
        if !exits_within(supervisor, timeout) {
            ensure!(
                watch.as_ref().is_some_and(|watch| !watch.is_in_use()),
                "the processes of {directory} still run after {timeout:?}; stop the containers that use it, or see its log"
            );
            // The daemon itself gives up an upload that does not advance.
            exits_within(supervisor, Duration::MAX);
        }
    }
    let Some(watch) = watch else { return Ok(None) };
    watch.lost_writes().map_err(|_| {
        anyhow!("{directory} is unmounted, but its processes have failed, so its last writes may be lost; see its log")
    })
}
