//! `goosefs fs loadMetadata`

use super::unreadable::Unreadable;
use super::walk;
use crate::cmd::{CommandResult, Context, PathArg};
use crate::progress;
use client::Freshness;
use futures::TryStreamExt;
use std::time::Instant;
use types::{GfsPath, LoadMetadata};

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs fs loadMetadata /data\n  goosefs fs loadMetadata -R -F /data    refresh a whole tree"
)]
pub struct Args {
    #[arg(value_name = "PATH")]
    pub(super) path: PathArg,
    /// Load subdirectories recursively
    #[arg(short = 'R', long, short_alias = 'r')]
    recursive: bool,
    /// Also refresh entries that are already loaded
    #[arg(short = 'F', long)]
    force: bool,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let fs = context.connect_at(&[&args.path]).await?;
    let (start, cached_only) = (Instant::now(), Freshness { load: LoadMetadata::Never, sync_interval: None });
    let freshness =
        || if args.force { walk::since(start) } else { Freshness { load: LoadMetadata::Once, ..cached_only } };
    let bar = progress::counter("directories loaded");
    let mut pending: Vec<GfsPath> = vec![args.path.path.clone()];
    let unreadable = Unreadable::default();
    while let Some(directory) = pending.pop() {
        if unreadable.tolerate(fs.load_listing(&directory, freshness()).await)?.is_none() {
            continue;
        }
        bar.inc(1);
        if args.recursive {
            let entries =
                fs.list_with(&directory, cached_only).await?.try_filter(|entry| std::future::ready(entry.folder));
            let subdirectories: Vec<GfsPath> = entries.map_ok(|entry| entry.path).try_collect().await?;
            // The master prefetches listings in key order, so the first subdirectory must be visited next.
            pending.extend(subdirectories.into_iter().rev());
        }
    }
    let loaded = bar.position();
    bar.finish_and_clear();
    println!("{} is loaded: {loaded} {}", args.path.path, if loaded == 1 { "directory" } else { "directories" });
    Ok(unreadable.exit_code())
}
