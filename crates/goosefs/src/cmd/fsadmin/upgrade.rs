//! `goosefs fsadmin upgrade`

use crate::cmd::{CommandResult, Context};
use std::process::ExitCode;

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Raise the feature level beyond goosefs.feature.level.hold
    #[command(after_help = "This cannot be undone: earlier releases then refuse the masters' data.\n\n\
                            Example:\n  goosefs fsadmin upgrade finalize")]
    Finalize,
}

impl Command {
    pub async fn run(self, context: &Context) -> CommandResult {
        let level = match self {
            Command::Finalize => context.connect().await?.finalize_upgrade().await?,
        };
        println!("The upgrade is final at feature level {level}");
        Ok(ExitCode::SUCCESS)
    }
}
