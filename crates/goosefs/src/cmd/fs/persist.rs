//! `goosefs fs persist`

use super::operands;
use super::walk;
use crate::cmd::place::{self, Operands, Place};
use crate::cmd::{CommandResult, Context, PathArg};
use crate::progress;
use crate::settings::value::duration;
use client::{FileStatus, FileSystem};
use futures::StreamExt;
use indicatif::ProgressFinish;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use types::{ErrorKind, GfsPath, PersistenceState};

/// The interval between checks of a file's persistence state.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The master retries about once a second while no worker has a block. This outlasts a failover.
const MISSING_BLOCK_FAILURES: u32 = 10;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "A file that cannot be persisted, such as one that is still open, does not stop the others. It is reported at the end, and the exit code is 1.\n\nExample:\n  goosefs fs persist -t 5min /data/results"
)]
pub struct Args {
    #[arg(required = true, value_name = "PATH", value_parser = place::explicit)]
    paths: Vec<Place>,
    /// How long to wait for one file while no upload advances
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
    let Operands { fs, paths, .. } = operands::existing(&args.paths, context).await?;
    let mut failures = Failures::default();
    let outcome = persist_all(&fs, &paths, args, &mut failures).await;
    for failure in &failures.0 {
        eprintln!("goosefs: {}", types::sentence(failure.as_ref()));
    }
    outcome?;
    Ok(if failures.0.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The errors of single paths, which are reported after all other files have been uploaded.
#[derive(Default)]
struct Failures(Vec<anyhow::Error>);

impl Failures {
    /// Records an error. Returns it instead if a server is unreachable, because further calls would each time out.
    fn record(&mut self, error: anyhow::Error) -> anyhow::Result<()> {
        let kind = error.downcast_ref::<client::Error>().map(client::Error::kind);
        if matches!(kind, Some(ErrorKind::Unavailable | ErrorKind::Timeout)) {
            return Err(error);
        }
        self.0.push(error);
        Ok(())
    }
}

async fn persist_all(fs: &FileSystem, paths: &[PathArg], args: &Args, failures: &mut Failures) -> anyhow::Result<()> {
    let mut scheduled = Vec::new();
    for path in paths {
        for file in unpersisted_files(fs, &path.path, failures).await? {
            match fs.schedule_persist(&file.path, args.wait).await {
                Ok(()) => scheduled.push(file),
                Err(error) => failures.record(error.into())?,
            }
        }
    }
    let bar = progress::bytes(scheduled.iter().map(|file| file.length).sum(), "persist")
        .with_finish(ProgressFinish::AndClear);
    // Only progress restarts the timeout, so a store outage costs one timeout instead of one per file.
    let mut last_progress = Instant::now();
    for FileStatus { path, length, .. } in &scheduled {
        match await_persisted_since(fs, path, last_progress, args.timeout + args.wait).await {
            Ok(None) => {
                bar.suspend(|| println!("persisted file {path} with size {length}"));
                last_progress = Instant::now();
            }
            Ok(Some(reason)) => failures.record(anyhow::anyhow!("cannot persist {path}: {reason}"))?,
            Err(error) => failures.record(error)?,
        }
        bar.inc(*length);
    }
    Ok(())
}

/// Lists the unpersisted files at or below `root`. Records the listings that fail.
async fn unpersisted_files(
    fs: &FileSystem,
    root: &GfsPath,
    failures: &mut Failures,
) -> anyhow::Result<Vec<FileStatus>> {
    let (mut files, mut links) = (Vec::new(), Vec::new());
    let mut entries = pin!(walk::below(fs, root.clone(), walk::OnVanished::Fail));
    while let Some(entry) = entries.next().await {
        match entry {
            Ok(status) if status.folder || status.persistence == PersistenceState::Persisted => {}
            Ok(status) if status.symlink.is_some() => links.push(status.path),
            Ok(status) => files.push(status),
            Err(error) => failures.record(error.into())?,
        }
    }
    match &links[..] {
        [] => {}
        [link] => eprintln!("skipped {link}: symbolic links exist only in GooseFS"),
        [link, ..] => eprintln!("skipped {} symbolic links, such as {link}: they exist only in GooseFS", links.len()),
    }
    Ok(files)
}

/// Waits until the file is persisted or parked, which means that the master has stopped retrying its upload. Returns
/// the reason if it is parked.
pub async fn await_persisted(fs: &FileSystem, path: &GfsPath, timeout: Duration) -> anyhow::Result<Option<String>> {
    await_persisted_since(fs, path, Instant::now(), timeout).await
}

async fn await_persisted_since(
    fs: &FileSystem,
    path: &GfsPath,
    start: Instant,
    timeout: Duration,
) -> anyhow::Result<Option<String>> {
    let mut deadline = start + timeout;
    loop {
        let status = fs.status(path).await?;
        match status.persistence {
            PersistenceState::Persisted => return Ok(None),
            PersistenceState::Lost => anyhow::bail!("cannot persist {path}: its cached blocks are lost"),
            PersistenceState::NotPersisted | PersistenceState::ToBePersisted => {}
        }
        let failure = match fs.persist_failure(path).await {
            Ok(Some(failure)) if failure.parked => return Ok(Some(failure.error)),
            Err(error) if error.kind() == ErrorKind::Unimplemented => None,
            result => result?,
        };
        let has_missing_block = status.blocks.iter().any(|block| block.locations.is_empty());
        if let Some(failure) = failure.as_ref().filter(|it| has_missing_block && it.failures >= MISSING_BLOCK_FAILURES)
        {
            anyhow::bail!("cannot persist {path}: {}; it stays scheduled in case its worker returns", failure.error);
        }
        // Other files' uploads count too, because this one may be queued behind them.
        if Instant::now() >= deadline
            && failure.is_none()
            && let Some(silence) = Box::pin(fs.upload_silence(&status)).await
        {
            deadline = Instant::now() + timeout.saturating_sub(silence);
        }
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
