//! Locates the operands of a command, and expands their wildcards.

use super::{typos, wildcard};
use crate::cmd::place::{self, Operand, Operands, Place};
use crate::cmd::{CommandResult, Context, PathArg};
use client::FileSystem;
use std::process::ExitCode;
use types::GfsPath;

/// Runs a command once for each path that `place` matches, and succeeds if all runs do.
pub async fn run_each<A>(
    run: impl AsyncFn(&A, &FileSystem, &GfsPath) -> CommandResult,
    args: &A,
    place: &Place,
    context: &Context,
) -> CommandResult {
    let Operand { fs, path } = Box::pin(place.connect(context)).await?;
    let mut code = ExitCode::SUCCESS;
    for path in Box::pin(wildcard::existing(&fs, &path)).await? {
        if crate::exit_code(Box::pin(run(args, &fs, &path)).await) != ExitCode::SUCCESS {
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}

/// Returns the existing paths that `places` match.
pub async fn existing(places: &[Place], context: &Context) -> anyhow::Result<Operands> {
    let mut operands = Box::pin(place::connect(places, context)).await?;
    for path in std::mem::take(&mut operands.paths) {
        let matches = wildcard::existing(&operands.fs, &path).await?;
        operands.paths.extend(matches.into_iter().map(PathArg::from));
    }
    Ok(operands)
}

/// Returns the paths to create. Only the names of their directories may be patterns.
pub async fn to_create(places: &[Place], context: &Context) -> anyhow::Result<Operands> {
    let mut operands = Box::pin(place::connect(places, context)).await?;
    for path in std::mem::take(&mut operands.paths) {
        let matches = wildcard::to_create(&operands.fs, &path.path).await?;
        operands.paths.extend(matches.into_iter().map(|matched| PathArg { path: matched, ..path.clone() }));
    }
    typos::warn(&operands.fs, operands.paths.iter().map(|path| &path.path)).await;
    Ok(operands)
}
