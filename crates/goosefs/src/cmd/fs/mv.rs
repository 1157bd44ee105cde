//! `goosefs fs mv`

use super::{tree_progress, wildcard};
use crate::cmd::place::{self, Operands, Place};
use crate::cmd::{CommandResult, Context, PathArg};
use client::FileSystem;
use std::process::ExitCode;
use types::{GfsPath, Name};

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs fs mv /data/a /data/b\n  goosefs fs mv /data/a /archive        into the directory, if /archive is one"
)]
pub struct Args {
    #[arg(value_name = "SOURCE", value_parser = place::explicit)]
    from: Place,
    #[arg(value_name = "DESTINATION", value_parser = place::explicit)]
    to: Place,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let Operands { fs, paths, .. } = place::connect(&[args.from.clone(), args.to.clone()], context).await?;
    let [from, to] = &paths[..] else { unreachable!("each place has one path") };
    let mut sources = wildcard::existing(&fs, from).await?;
    sources.sort_by_key(|path| wildcard::is_published_last(path.file_name()));
    let to = PathArg { path: wildcard::destination(&fs, &to.path, sources.len()).await?, ..to.clone() };
    // The first failure ends the move, so that it never publishes a commit marker without the data.
    for source in &sources {
        Box::pin(rename(&fs, source, &to)).await?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn rename(fs: &FileSystem, from: &GfsPath, to: &PathArg) -> anyhow::Result<()> {
    let target_directory = fs.find(&to.path).await?.filter(|status| status.folder);
    let to = match target_directory {
        Some(directory) => directory.path.join(&Name::new(from.file_name())?)?,
        None if to.trailing_slash && !fs.status(from).await?.folder => anyhow::bail!(
            "cannot move {from} into {}: it is not a directory; create it with `goosefs fs mkdir`",
            to.path
        ),
        None => to.path.clone(),
    };
    tree_progress::with_progress(fs, std::slice::from_ref(from), fs.rename(from, &to)).await?;
    println!("Renamed {from} to {to}");
    Ok(())
}
