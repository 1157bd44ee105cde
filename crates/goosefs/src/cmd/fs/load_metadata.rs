//! `goosefs fs loadMetadata`

use super::unreadable::Unreadable;
use super::walk;
use crate::cmd::place::{self, Match, Place};
use crate::cmd::{CommandResult, Context};
use crate::progress;
use client::{FileSystem, Freshness};
use futures::TryStreamExt;
use std::process::ExitCode;
use std::time::Instant;
use types::{ErrorKind, GfsPath, LoadMetadata};

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs fs loadMetadata /data\n  goosefs fs loadMetadata -R -F /data    refresh a whole tree"
)]
pub struct Args {
    #[arg(value_name = "PATH", help = place::HELP)]
    path: Place,
    /// Load subdirectories recursively
    #[arg(short = 'R', long, short_alias = 'r')]
    recursive: bool,
    /// Also refresh entries that are already loaded
    #[arg(short = 'F', long)]
    force: bool,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let mut code = ExitCode::SUCCESS;
    for Match { fs, path } in place::expand(std::slice::from_ref(&args.path), context).await? {
        if crate::exit_code(load_tree(args, &fs, &path).await) != ExitCode::SUCCESS {
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}

async fn load_tree(args: &Args, fs: &FileSystem, root: &GfsPath) -> CommandResult {
    let start = Instant::now();
    let freshness =
        || if args.force { walk::since(start) } else { Freshness { load: LoadMetadata::Once, sync_interval: None } };
    let bar = progress::counter("directories loaded");
    let mut pending: Vec<GfsPath> = vec![root.clone()];
    let unreadable = Unreadable::default();
    while let Some(directory) = pending.pop() {
        let subdirectories = match load(fs, &directory, freshness(), args.recursive).await {
            Err(error) if error.kind() == ErrorKind::NotFound && directory != *root => None,
            result => unreadable.tolerate(result)?,
        };
        if let Some(subdirectories) = subdirectories {
            bar.inc(1);
            // The master prefetches listings in key order, so the first subdirectory must be visited next.
            pending.extend(subdirectories.into_iter().rev());
        }
    }
    let loaded = bar.position();
    bar.finish_and_clear();
    let noun = match loaded {
        1 if fs.status_with(root, Freshness::KNOWN).await?.folder => "directory",
        1 => "file",
        _ => "directories",
    };
    println!("{root} is loaded: {loaded} {noun}");
    Ok(unreadable.exit_code())
}

/// Loads one directory, and returns the subdirectories to visit.
async fn load(
    fs: &FileSystem,
    directory: &GfsPath,
    freshness: Freshness,
    recursive: bool,
) -> client::Result<Vec<GfsPath>> {
    fs.load_listing(directory, freshness).await?;
    if !recursive {
        return Ok(Vec::new());
    }
    let entries = fs.list_with(directory, Freshness::KNOWN).await?;
    entries.try_filter(|entry| std::future::ready(entry.folder)).map_ok(|entry| entry.path).try_collect().await
}
