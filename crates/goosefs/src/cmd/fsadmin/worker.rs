//! `goosefs fsadmin worker`: one file per command.

mod activate;
mod drain;
mod forget;
mod ls;

use crate::cmd::{CommandResult, Context};

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// List the workers with their state, version and capacity
    Ls(ls::Args),
    /// Move work off a worker, so that it can stop without a failed call or a lost file
    Drain(drain::Args),
    /// Return a draining or drained worker to service
    Activate(activate::Args),
    /// Remove a stopped or lost worker from the reports and alerts
    Forget(forget::Args),
}

impl Command {
    pub async fn run(self, context: &Context) -> CommandResult {
        match self {
            Command::Ls(args) => ls::run(&args, context).await,
            Command::Drain(args) => drain::run(&args, context).await,
            Command::Activate(args) => activate::run(&args, context).await,
            Command::Forget(args) => forget::run(&args, context).await,
        }
    }
}
