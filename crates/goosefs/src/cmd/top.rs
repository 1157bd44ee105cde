//! `goosefs top`

pub(super) mod advice;
mod cluster;
mod mount;
mod screen;

use super::{CommandResult, place, with_client};
use crate::settings::{Settings, value};
use screen::Screen;
use std::path::PathBuf;
use std::time::Duration;

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:\n  goosefs top\n  goosefs top --json --period 5min\n  goosefs top /mnt/data\n\n\
        In a terminal, the view refreshes until Ctrl-C. Only superusers see the reads of other users.\n\
        docs/operate/slow-jobs.md explains the columns.")]
pub struct Args {
    /// Show the rates and latencies of the mount that contains this local directory
    #[arg(value_name = "MOUNTPOINT")]
    mount_point: Option<PathBuf>,
    /// Show the cluster behind the mount instead
    #[arg(long, requires = "mount_point")]
    cluster: bool,
    /// The time to cover, up to 5min [default: 10s live, otherwise 1min; 2s for a mount]
    #[arg(long, value_name = "DURATION", value_parser = parse_period)]
    period: Option<Duration>,
    /// Print the view once; the default if the output is not a terminal
    #[arg(long)]
    once: bool,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

enum Output {
    Live(Screen),
    Text,
    Json,
}

pub fn run(args: &Args, settings: Settings) -> CommandResult {
    let output = match Screen::open() {
        _ if args.json => Output::Json,
        Some(screen) if !args.once => Output::Live(screen),
        Some(_) | None => Output::Text,
    };
    let (settings, mount_point) = match &args.mount_point {
        Some(path) if args.cluster => {
            let mount = place::mount_at(path, &settings)?;
            (mount.settings, Some(mount.mount_point))
        }
        Some(path) => return mount::show(path, args.period.unwrap_or(REFRESH_INTERVAL), &output),
        None => (settings, None),
    };
    with_client(settings, async |context| cluster::show(&context, mount_point.as_deref(), args.period, &output).await)
}

fn parse_period(text: &str) -> Result<Duration, String> {
    let period = value::duration(text).flatten().filter(|period| (1_000..=300_000).contains(&period.as_millis()));
    period.ok_or_else(|| "expected a duration from 1s to 5min".to_owned())
}
