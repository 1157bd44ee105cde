//! Runs an `fs` command on the paths that its wildcards match.

use super::{Command, typos, wildcard};
use crate::cmd::{CommandResult, Context, PathArg, place};
use std::process::ExitCode;
use types::GfsPath;

/// The path arguments of a command, classified by how their wildcards are expanded.
enum Operands<'a> {
    /// One existing path. The command runs once per match.
    One(&'a mut PathArg),
    /// A source and a destination. The command runs once per matching source.
    Move(&'a mut PathArg, &'a mut PathArg),
    Existing(&'a mut Vec<PathArg>),
    ToCreate(&'a mut Vec<PathArg>),
    /// The command takes these paths as they are, or expands them itself.
    Unchanged(Vec<&'a mut PathArg>),
}

impl<'a> Operands<'a> {
    fn into_paths(self) -> Vec<&'a mut PathArg> {
        match self {
            Operands::One(path) => vec![path],
            Operands::Move(from, to) => vec![from, to],
            Operands::Existing(paths) | Operands::ToCreate(paths) => paths.iter_mut().collect(),
            Operands::Unchanged(paths) => paths,
        }
    }
}

impl Command {
    pub async fn run(mut self, context: &Context) -> CommandResult {
        let context = &place::translate(self.operands().into_paths(), context).await?;
        match self.operands() {
            Operands::One(path) => {
                let matches = wildcard::existing(&context.connect_at(&[path]).await?, path).await?;
                return self.run_each(matches, context).await;
            }
            Operands::Move(from, to) => {
                let fs = context.connect_at(&[from, to]).await?;
                let mut matches = wildcard::existing(&fs, from).await?;
                matches.sort_by_key(|path| wildcard::is_published_last(path.file_name()));
                to.path = wildcard::destination(&fs, &to.path, matches.len()).await?;
                return self.run_each(matches, context).await;
            }
            // The command may have another source of paths, which then selects the cluster.
            Operands::Existing(paths) if paths.is_empty() => {}
            Operands::Existing(paths) => {
                let fs = context.connect_at(&paths.iter().collect::<Vec<_>>()).await?;
                for path in std::mem::take(paths) {
                    paths.extend(wildcard::existing(&fs, &path).await?.into_iter().map(PathArg::from));
                }
            }
            Operands::ToCreate(paths) => {
                let fs = context.connect_at(&paths.iter().collect::<Vec<_>>()).await?;
                for path in std::mem::take(paths) {
                    let matches = wildcard::to_create(&fs, &path.path).await?;
                    paths.extend(matches.into_iter().map(|matched| PathArg { path: matched, ..path.clone() }));
                }
                typos::warn(&fs, paths.iter().map(|path| &path.path)).await;
            }
            Operands::Unchanged(_) => {}
        }
        Box::pin(self.run_once(context)).await
    }

    /// Runs the command on every match and succeeds if all runs do. Only a move stops at its first failure, so that it
    /// never publishes a commit marker without the data.
    async fn run_each(&mut self, matches: Vec<GfsPath>, context: &Context) -> CommandResult {
        let mut code = ExitCode::SUCCESS;
        for path in matches {
            if let Operands::One(operand) | Operands::Move(operand, _) = self.operands() {
                operand.path = path;
            }
            if crate::exit_code(Box::pin(self.run_once(context)).await) != ExitCode::SUCCESS {
                code = ExitCode::FAILURE;
                if matches!(self, Command::Mv(_)) {
                    break;
                }
            }
        }
        Ok(code)
    }

    fn operands(&mut self) -> Operands<'_> {
        match self {
            Command::Checksum(args) => Operands::One(&mut args.path),
            Command::Chgrp(args) => Operands::One(&mut args.path),
            Command::Chmod(args) => Operands::One(&mut args.path),
            Command::Chown(args) => Operands::One(&mut args.path),
            Command::Head(args) => Operands::One(&mut args.path),
            Command::Location(args) => Operands::One(&mut args.path),
            Command::SetReplication(args) => Operands::One(&mut args.path),
            Command::Stat(args) => Operands::One(&mut args.path),
            Command::Tail(args) => Operands::One(&mut args.path),
            Command::Test(args) => Operands::One(&mut args.path),
            Command::CheckConsistency(args) => Operands::One(&mut args.path),
            Command::SetTtl(args) => Operands::One(&mut args.path),
            Command::StartSync(args) => Operands::One(&mut args.path),
            Command::UnsetTtl(args) => Operands::One(&mut args.path),
            Command::Cat(args) => Operands::Existing(&mut args.paths),
            Command::DistributedLoad(args) => Operands::Existing(&mut args.paths),
            Command::Getfacl(args) => Operands::Existing(&mut args.paths),
            Command::Persist(args) => Operands::Existing(&mut args.paths),
            Command::Rm(args) => Operands::Existing(&mut args.paths),
            Command::Setfacl(args) => Operands::Existing(&mut args.paths),
            Command::Mkdir(args) => Operands::ToCreate(&mut args.paths),
            Command::Touch(args) => Operands::ToCreate(&mut args.paths),
            Command::Mv(args) => Operands::Move(&mut args.from, &mut args.to),
            // These commands expand wildcards themselves, to give one result for all matches.
            Command::Count(args) => Operands::Unchanged(vec![&mut args.path]),
            Command::Ls(args) => Operands::Unchanged(vec![&mut args.path]),
            Command::Verify(args) => Operands::Unchanged(vec![&mut args.path]),
            // These commands find the cluster of each path themselves.
            Command::CopyFromLocal(_)
            | Command::CopyToLocal(_)
            | Command::Cp(_)
            | Command::Du(_)
            | Command::Free(_)
            | Command::Load(_)
            | Command::LoadMetadata(_)
            | Command::Pin(_)
            | Command::Unpin(_) => Operands::Unchanged(Vec::new()),
            // One job has one source.
            Command::DistributedCp(args) | Command::DistributedMv(args) => {
                Operands::Unchanged(vec![&mut args.from, &mut args.to])
            }
            // These commands take their path literally: a sync point may outlive its directory.
            Command::GetTtl(args) => Operands::Unchanged(args.path.iter_mut().collect()),
            Command::StopSync(args) => Operands::Unchanged(vec![&mut args.path]),
            // A grant creates its directory, and replaces too much to be applied to a pattern.
            Command::Grant(args) => Operands::Unchanged(vec![&mut args.path]),
            // These commands take no path.
            Command::FreeWorker(_)
            | Command::GetSyncPathList(_)
            | Command::GetCapacityBytes(_)
            | Command::Leader(_)
            | Command::MasterInfo(_)
            | Command::GetUsedBytes(_) => Operands::Unchanged(Vec::new()),
        }
    }
}
