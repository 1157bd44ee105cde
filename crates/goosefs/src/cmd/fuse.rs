//! `goosefs fuse`

pub(super) mod background;
pub(super) mod config;
pub(super) mod mount;

use super::CommandResult;
use crate::output;
use crate::settings::Settings;
use ::fuse::{Daemon, LostWrites, Mounted, Statistics};
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

pub(super) const UMOUNT_TIMEOUT: &str = "goosefs.fuse.umount.timeout";

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Mount a GooseFS directory, and return when it is ready
    Mount(mount::Args),
    /// Unmount, waiting up to goosefs.fuse.umount.timeout for open files to be closed
    #[command(visible_alias = "unmount", after_help = "Example:\n  goosefs fuse umount /mnt/data")]
    Umount {
        /// Unmount at once; open files may lose their uncommitted changes
        #[arg(short, long)]
        force: bool,
        /// Wait for open files (the default)
        #[arg(short = 's', conflicts_with = "force")]
        wait: bool,
        /// The mounted local directory
        #[arg(value_name = "MOUNTPOINT")]
        mount_point: PathBuf,
    },
    /// Replace a mount's daemon by one that runs this binary; applications see no error
    #[command(after_help = "Example:\n  goosefs fuse restart /mnt/data")]
    Restart {
        /// The mounted local directory
        #[arg(value_name = "MOUNTPOINT")]
        mount_point: PathBuf,
    },
    /// List the mounts on this host, with their state, cache hits and waiting time
    #[command(after_help = "Example:\n  goosefs fuse stat")]
    Stat {
        /// Print one JSON object per mount
        #[arg(long)]
        json: bool,
    },
}

impl Command {
    pub fn run(self, settings: Settings) -> CommandResult {
        match self {
            Command::Mount(args) => return mount::run(args, settings),
            Command::Umount { force: true, mount_point, .. } => Mounted::at(&mount_point)?.force_unmount()?,
            Command::Umount { mount_point, .. } => {
                Mounted::at(&mount_point)?.unmount(settings.duration(UMOUNT_TIMEOUT)?)?
            }
            Command::Restart { mount_point } => {
                Mounted::at(&mount_point)?.restart(&background::program()?, settings.duration(UMOUNT_TIMEOUT)?)?
            }
            Command::Stat { json } => stat(json)?,
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Returns a line about the writes that a mount has lost, or nothing if there are none.
pub(super) fn describe_losses(mounted: &Mounted, lost: LostWrites) -> String {
    if lost.count == 0 {
        return String::new();
    }
    let last = lost.last.map(|last| format!(", the last to {}", types::printable(&last))).unwrap_or_default();
    format_line!("lost writes at {}: {}{last}; see the mount's log", mounted.mount_point.display(), lost.count)
}

fn stat(json: bool) -> anyhow::Result<()> {
    let mut out = crate::streams::stdout();
    let mut rows =
        vec![["pid", "mount_point", "goosefs_path", "state", "read", "hits", "waited"].map(String::from).to_vec()];
    let mut losses = String::new();
    for mounted in ::fuse::mounts()? {
        let mount_point = mounted.mount_point.display().to_string();
        let (state, pid, path) = match mounted.daemon() {
            Daemon::Running { pid, path } => (mounted.state(), Some(pid), Some(path)),
            Daemon::Exited => ("stale".to_owned(), None, None),
            Daemon::Unknown => ("unknown".to_owned(), None, None),
        };
        let lost = pid.and_then(|_| mounted.lost_writes());
        let statistics = pid.and_then(|_| mounted.statistics().ok());
        let read_bytes = statistics.as_ref().map(|statistics| statistics.read_bytes);
        let hit_ratio = statistics.as_ref().and_then(Statistics::hit_ratio);
        let wait_us = statistics.as_ref().map(Statistics::wait_us);
        if json {
            let supervisor = pid.and_then(|_| mounted.supervisor());
            let row = serde_json::json!({
                "pid": pid, "supervisorPid": supervisor, "mountPoint": mount_point, "path": path, "state": state,
                "readBytes": read_bytes, "hitRatio": hit_ratio, "waitUs": wait_us,
                "lostWrites": lost.as_ref().map(|lost| lost.count),
                "lastLostWrite": lost.as_ref().and_then(|lost| lost.last.as_deref()),
            });
            writeln!(out, "{row}")?;
        } else {
            losses.extend(lost.map(|lost| describe_losses(&mounted, lost)));
            let cell = |text: Option<String>| text.map_or_else(|| "-".to_owned(), |text| types::printable(&text));
            rows.push(vec![
                cell(pid.map(|pid| pid.to_string())),
                types::printable(&mount_point),
                cell(path),
                state,
                cell(read_bytes.map(output::size)),
                output::ratio(hit_ratio),
                cell(wait_us.map(output::micros)),
            ]);
        }
    }
    if !json {
        write!(out, "{}{losses}", output::columns(&rows))?;
    }
    Ok(())
}
