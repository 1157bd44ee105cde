//! `goosefs fs distributedCp` and `distributedMv`

use crate::cmd::job::submit::Options;
use crate::cmd::place::{self, Operands, Place};
use crate::cmd::{CommandResult, Context};
use client::jobs::{JobKind, NewJob};
use types::Name;

#[derive(clap::Args, Debug)]
#[command(after_help = "The contents of a source directory go directly into DST, so repeating a command resumes it. \
                        Copies are written to the under store. SRC takes no wildcards.\n\n\
                        Examples:\n  goosefs fs distributedCp /data/sales /backup/sales\n  \
                        goosefs fs distributedMv /data/2024 /archive/2024")]
pub struct Args {
    #[arg(value_name = "SRC", value_parser = place::explicit)]
    from: Place,
    #[arg(value_name = "DST", value_parser = place::explicit)]
    to: Place,
    /// Replace destination files whose content differs
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    options: Options,
}

pub async fn run(args: &Args, kind: JobKind, context: &Context) -> CommandResult {
    let Operands { fs, paths, .. } = place::connect(&[args.from.clone(), args.to.clone()], context).await?;
    let [from, to] = &paths[..] else { unreachable!("each place has one path") };
    super::typos::warn(&fs, [&to.path]).await;
    let (source, mut target) = (&from.path, to.path.clone());
    if !fs.status(source).await?.folder
        && (to.trailing_slash || fs.status(&target).await.is_ok_and(|target| target.folder))
    {
        target = target.join(&Name::new(source.file_name())?)?;
    }
    let (paths, target) = (vec![source.to_string()], target.to_string());
    let job = NewJob { kind: kind.into(), paths, target, force: args.overwrite, ..NewJob::default() };
    args.options.submit(&fs, job).await
}
