//! `goosefs fs mv`

use super::tree_progress;
use crate::cmd::{CommandResult, Context, PathArg, place};
use std::process::ExitCode;
use types::Name;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs fs mv /data/a /data/b\n  goosefs fs mv /data/a /archive        into the directory, if /archive is one"
)]
pub struct Args {
    #[arg(value_name = "SOURCE", value_parser = place::explicit)]
    pub(super) from: PathArg,
    #[arg(value_name = "DESTINATION", value_parser = place::explicit)]
    pub(super) to: PathArg,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let fs = context.connect_at(&[&args.from, &args.to]).await?;
    let target_directory = fs.find(&args.to.path).await?.filter(|status| status.folder);
    let to = match target_directory {
        Some(directory) => directory.path.join(&Name::new(args.from.path.file_name())?)?,
        None if args.to.trailing_slash && !fs.status(&args.from.path).await?.folder => anyhow::bail!(
            "cannot move {} into {}: it is not a directory; create it with `goosefs fs mkdir`",
            args.from.path,
            args.to.path
        ),
        None => args.to.path.clone(),
    };
    tree_progress::with_progress(&fs, std::slice::from_ref(&args.from.path), fs.rename(&args.from.path, &to)).await?;
    println!("Renamed {} to {to}", args.from.path);
    Ok(ExitCode::SUCCESS)
}
