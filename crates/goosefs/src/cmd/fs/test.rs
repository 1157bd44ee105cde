//! `goosefs fs test`

use crate::cmd::CommandResult;
use crate::cmd::place::{self, Place};
use client::{FileStatus, FileSystem};
use futures::TryStreamExt;
use std::pin::pin;
use std::process::ExitCode;
use types::GfsPath;

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fs test -f /data/_SUCCESS && echo done")]
pub struct Args {
    #[arg(value_name = "PATH", value_parser = place::any_but_absolute)]
    pub(super) path: Place,
    #[command(flatten)]
    condition: Condition,
}

/// The condition to test. Exactly one flag must be given.
#[derive(clap::Args, Debug)]
#[group(required = true, multiple = false)]
struct Condition {
    /// The path exists
    #[arg(short = 'e')]
    exists: bool,
    /// The path is a directory
    #[arg(short = 'd')]
    directory: bool,
    /// The path is a file
    #[arg(short = 'f')]
    file: bool,
    /// The path is a non-empty file or directory
    #[arg(short = 's')]
    filled: bool,
    /// The path is an empty file
    #[arg(short = 'z')]
    empty: bool,
}

pub async fn run(args: &Args, fs: &FileSystem, path: &GfsPath) -> CommandResult {
    let is_true = match fs.find(path).await? {
        // A directory's length counts only the entries that have been loaded from the under store.
        Some(status) if status.folder && status.length == 0 && args.condition.filled => {
            pin!(fs.list(&status.path).await?).try_next().await?.is_some()
        }
        Some(status) => is_satisfied(&args.condition, &status),
        None => false,
    };
    Ok(if is_true { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn is_satisfied(condition: &Condition, status: &FileStatus) -> bool {
    condition.exists
        || (condition.directory && status.folder)
        || (condition.file && !status.folder)
        || (condition.filled && status.length > 0)
        || (condition.empty && !status.folder && status.length == 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cmd::fs::ls::tests::file;
    use clap::Parser;

    #[derive(Parser, Debug)]
    struct Test {
        #[command(flatten)]
        args: Args,
    }

    fn evaluate(flag: &str, status: &FileStatus) -> bool {
        is_satisfied(&Test::try_parse_from(["test", flag, "/x"]).expect("parses").args.condition, status)
    }

    #[test]
    fn conditions_are_evaluated() {
        let (full, empty) = (file("/x", 1), file("/x", 0));
        let directory = FileStatus { folder: true, length: 2, ..file("/x", 0) };
        assert!(
            evaluate("-e", &full)
                && evaluate("-f", &full)
                && evaluate("-s", &full)
                && !evaluate("-z", &full)
                && !evaluate("-d", &full)
        );
        assert!(evaluate("-z", &empty) && !evaluate("-s", &empty));
        assert!(
            evaluate("-d", &directory)
                && evaluate("-s", &directory)
                && !evaluate("-f", &directory)
                && !evaluate("-z", &directory)
        );
    }

    #[test]
    fn exactly_one_condition_is_required() {
        assert!(Test::try_parse_from(["test", "/x"]).is_err());
        assert!(Test::try_parse_from(["test", "-d", "-f", "/x"]).is_err());
    }
}
