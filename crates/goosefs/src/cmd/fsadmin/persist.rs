//! `goosefs fsadmin persist`: lists, retries and resolves failed uploads.

use super::doctor::persists::finding;
use crate::cmd::fs::persist::await_persisted;
use crate::cmd::place::{self, Operand, Place};
use crate::cmd::{CommandResult, Context};
use client::files::{Begin, Commit};
use client::{FileSystem, Remove, WriteOptions};
use std::process::ExitCode;
use std::time::Duration;
use types::{GfsPath, WriteType};

const UPLOAD_TIMEOUT: Duration = Duration::from_secs(20 * 60);

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// List the files whose upload is parked or fails repeatedly
    #[command(after_help = "Example:\n  goosefs fsadmin persist ls")]
    Ls {
        /// Print one JSON document
        #[arg(long)]
        json: bool,
    },
    /// Retry all of these uploads now
    #[command(after_help = "Use `goosefs fs persist` for a single file.\n\nExample:\n  goosefs fsadmin persist retry")]
    Retry,
    /// Resolve a parked upload, whose key another program has written
    #[command(after_help = "Example:\n  goosefs fsadmin persist resolve --keep both /lake/result")]
    Resolve {
        #[arg(value_name = "PATH", value_parser = place::explicit)]
        path: Place,
        /// The version to keep
        #[arg(long, value_enum)]
        keep: Keep,
    },
}

#[derive(Clone, Copy, clap::ValueEnum, Debug)]
pub enum Keep {
    /// Overwrite the object with the cached file
    Cache,
    /// Discard the cached file
    Store,
    /// Upload the cached file as PATH.conflict-ID
    Both,
}

impl Command {
    pub async fn run(self, context: &Context) -> CommandResult {
        match self {
            Command::Ls { json } => match finding(context.connect().await?.failed_persists().await?) {
                report if json => println!("{}", report.document),
                report if report.text.is_empty() => println!("No upload is parked or failing."),
                report => print!("{}", report.text),
            },
            Command::Retry => match context.connect().await?.retry_failed_persists().await? {
                true => println!("Retrying the failed uploads. `goosefs fsadmin persist ls` shows those that remain."),
                false => println!("There is no failed upload to retry."),
            },
            Command::Resolve { path, keep } => {
                let Operand { fs, path } = path.connect(context).await?;
                Box::pin(resolve(&fs, &path.path, keep)).await?
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

async fn resolve(fs: &FileSystem, path: &GfsPath, keep: Keep) -> anyhow::Result<()> {
    let is_parked = fs.persist_failure(path).await?.is_some_and(|failure| failure.parked);
    anyhow::ensure!(is_parked, "the upload of {path} is not parked; `goosefs fsadmin persist ls` lists those that are");
    // If the other object is gone by now, the cached file is the only version.
    if upload(fs, path).await?.is_none() {
        println!("The conflict no longer exists: {path} is persisted.");
        return Ok(());
    }
    match keep {
        Keep::Cache => {
            overwrite(fs, path).await?;
            println!("Replaced the object in the under store with the cached {path}.");
        }
        Keep::Store => {
            fs.remove(path, Remove { goosefs_only: true, ..Remove::default() }).await?;
            println!("Discarded the cached {path}; the path now shows the object in the under store.");
        }
        Keep::Both => {
            let copy = GfsPath::parse(&format!("{path}.conflict-{}", fs.status(path).await?.file.to_wire()))?;
            fs.rename(path, &copy).await?;
            if let Some(reason) = upload(fs, &copy).await? {
                anyhow::bail!("renamed the cached file to {copy}, but cannot persist it: {reason}");
            }
            // Looking up the old path loads the other program's object into its directory.
            fs.status(path).await?;
            println!("Persisted the cached file as {copy}; {path} now shows the object in the under store.");
        }
    }
    Ok(())
}

/// Schedules an immediate upload and waits for it. Returns the reason if the upload is parked.
async fn upload(fs: &FileSystem, path: &GfsPath) -> anyhow::Result<Option<String>> {
    fs.schedule_persist(path, Duration::ZERO).await?;
    await_persisted(fs, path, UPLOAD_TIMEOUT).await
}

/// Writes the file through as a new generation, so that the object is replaced atomically or not at all.
async fn overwrite(fs: &FileSystem, path: &GfsPath) -> anyhow::Result<()> {
    let write = WriteOptions { write_type: Some(WriteType::CacheThrough), ..WriteOptions::default() };
    let generation = fs.status(path).await?.file;
    let mut reader = fs.open(path).await?;
    let mut draft = fs.files().begin(path, Begin { write, ..Begin::default() }).await?;
    while let Some(chunk) = reader.next_chunk().await? {
        draft.write(&chunk).await?;
    }
    // A generation condition would also apply in the store, and refuse to replace the other object.
    anyhow::ensure!(fs.status(path).await?.file == generation, "{path} was rewritten meanwhile; nothing was changed");
    draft.commit(Commit::default()).await?;
    Ok(())
}
