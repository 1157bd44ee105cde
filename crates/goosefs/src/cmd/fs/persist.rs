//! `goosefs fs persist`

use super::walk;
use crate::cmd::{CommandResult, Context, PathArg};
use crate::progress;
use crate::settings::value::duration;
use client::{FileStatus, FileSystem};
use futures::TryStreamExt;
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use types::{ErrorKind, GfsPath, PersistenceState};

/// The interval between checks of a file's persistence state.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fs persist -t 5min /data/results")]
pub struct Args {
    #[arg(required = true, value_name = "PATH")]
    pub(super) paths: Vec<PathArg>,
    /// How long to wait for one file
    #[arg(short = 't', long, value_name = "TIME", default_value = "20min", value_parser = parse_time)]
    timeout: Duration,
    /// Delay before the upload starts
    #[arg(short = 'w', long, value_name = "TIME", default_value = "0", value_parser = parse_time)]
    wait: Duration,
}

fn parse_time(text: &str) -> Result<Duration, String> {
    duration(text).flatten().ok_or_else(|| "expected a duration such as 30s or 5min".into())
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let fs = context.connect_at(&args.paths.iter().collect::<Vec<_>>()).await?;
    let mut exit = ExitCode::SUCCESS;
    for path in &args.paths {
        let is_unpersisted =
            |s: &FileStatus| std::future::ready(!s.folder && s.persistence != PersistenceState::Persisted);
        let unpersisted: Vec<FileStatus> =
            walk::below(&fs, path.path.clone()).try_filter(is_unpersisted).try_collect().await?;
        let (links, files): (Vec<_>, Vec<_>) = unpersisted.into_iter().partition(|status| status.symlink.is_some());
        match &links[..] {
            [] => {}
            [link] => eprintln!("skipped {}: symbolic links exist only in GooseFS", link.path),
            [link, ..] => {
                eprintln!("skipped {} symbolic links, such as {}: they exist only in GooseFS", links.len(), link.path)
            }
        }
        for file in &files {
            fs.schedule_persist(&file.path, args.wait).await?;
        }
        let bar = progress::bytes(files.iter().map(|file| file.length).sum(), "persist");
        for file in &files {
            let parked = await_persisted(&fs, &file.path, args.timeout + args.wait).await?;
            bar.inc(file.length);
            if let Some(reason) = parked {
                bar.suspend(|| eprintln!("cannot persist {}: {reason}", file.path));
                exit = ExitCode::FAILURE;
            } else {
                bar.suspend(|| println!("persisted file {} with size {}", file.path, file.length));
            }
        }
        bar.finish_and_clear();
    }
    Ok(exit)
}

/// Waits until the file is persisted or parked, which means that the master has stopped retrying its upload. Returns
/// the reason if it is parked.
pub async fn await_persisted(fs: &FileSystem, path: &GfsPath, timeout: Duration) -> anyhow::Result<Option<String>> {
    let deadline = Instant::now() + timeout;
    loop {
        match fs.status(path).await?.persistence {
            PersistenceState::Persisted => return Ok(None),
            PersistenceState::Lost => anyhow::bail!("cannot persist {path}: its cached blocks are lost"),
            PersistenceState::NotPersisted | PersistenceState::ToBePersisted => {}
        }
        let failure = match fs.persist_failure(path).await {
            Ok(Some(failure)) if failure.parked => return Ok(Some(failure.error)),
            Err(error) if error.kind() == ErrorKind::Unimplemented => None,
            result => result?,
        };
        if Instant::now() >= deadline {
            let seconds = timeout.as_secs();
            let cause = failure.map(|failure| format!(" (last error: {})", failure.error)).unwrap_or_default();
            anyhow::bail!(
                "{path} is not persisted after {seconds} s{cause}; it stays scheduled, check it with fs stat"
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}
