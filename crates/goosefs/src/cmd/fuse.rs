//! `goosefs fuse`

pub(super) mod background;
pub(super) mod config;
mod mount;

use super::CommandResult;
use crate::output;
use crate::settings::Settings;
use ::fuse::{Daemon, Mounted};
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

const UMOUNT_TIMEOUT: &str = "goosefs.fuse.umount.timeout";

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
    /// List the mounts on this host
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

fn stat(json: bool) -> anyhow::Result<()> {
    let mut out = std::io::stdout().lock();
    let mut rows = vec![["pid", "mount_point", "goosefs_path", "state"].map(String::from).to_vec()];
    let mut losses = String::new();
    for mounted in ::fuse::mounts()? {
        let mount_point = mounted.mount_point.display().to_string();
        let (state, pid, path) = match mounted.daemon() {
            Daemon::Running { pid, path } => ("running", Some(pid), Some(path)),
            Daemon::Exited => ("stale", None, None),
            Daemon::Unknown => ("unknown", None, None),
        };
        let lost = pid.and_then(|_| mounted.lost_writes());
        if json {
            let supervisor = pid.and_then(|_| mounted.supervisor());
            let row = serde_json::json!({
                "pid": pid, "supervisorPid": supervisor, "mountPoint": mount_point, "path": path, "state": state,
                "lostWrites": lost.as_ref().map(|lost| lost.count),
                "lastLostWrite": lost.as_ref().and_then(|lost| lost.last.as_deref()),
            });
            writeln!(out, "{row}")?;
        } else {
            if let Some(lost) = lost.filter(|lost| lost.count > 0) {
                let last = lost.last.map(|last| format!(", the last to {}", last.escape_debug())).unwrap_or_default();
                losses += &format!("lost writes at {mount_point}: {}{last}; see the mount's log\n", lost.count);
            }
            let [pid, path] = [pid.map(|pid| pid.to_string()), path].map(|cell| cell.unwrap_or_else(|| "-".into()));
            rows.push(vec![pid, mount_point, path, state.into()]);
        }
    }
    if !json {
        write!(out, "{}{losses}", output::columns(&rows))?;
    }
    Ok(())
}
