//! `goosefs limit`: the limits of users, namespaces and the cluster.

mod ls;
mod set;

use crate::cmd::{CommandResult, Context};

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Set or lift limits
    Set(set::Args),
    /// List the limits and their usage
    Ls(ls::Args),
}

impl Command {
    pub async fn run(self, context: &Context) -> CommandResult {
        match self {
            Command::Set(args) => set::run(&args, context).await,
            Command::Ls(args) => ls::run(&args, context).await,
        }
    }
}
