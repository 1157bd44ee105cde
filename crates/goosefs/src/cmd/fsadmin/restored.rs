//! `goosefs fsadmin restored`: lists and confirms the rules that a restore has suspended.

use super::doctor::restored::finding;
use crate::cmd::{CommandResult, Context};
use std::process::ExitCode;

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// List the access keys, tokens and deleting TTL rules that a restore has suspended
    #[command(after_help = "Example:\n  goosefs fsadmin restored ls")]
    Ls {
        /// Print one JSON document
        #[arg(long)]
        json: bool,
    },
    /// Put all of them back in force
    #[command(after_help = "First remove the unwanted ones with `goosefs s3key revoke`, `goosefs token revoke` and \
                            `goosefs fs unsetTtl`.\n\nExample:\n  goosefs fsadmin restored confirm")]
    Confirm,
}

impl Command {
    pub async fn run(self, context: &Context) -> CommandResult {
        let fs = context.connect().await?;
        let suspended = fs.suspended_rules().await?;
        let (ttls, keys, tokens) = (suspended.ttls.len(), suspended.access_keys.len(), suspended.token_count);
        if matches!(self, Command::Confirm) {
            // Without TLS, suspended logins are not listed, but they would take effect with it.
            fs.resume_rules().await?;
        }
        match self {
            Command::Ls { json: true } => println!("{}", finding(suspended).document),
            Command::Ls { json: false } | Command::Confirm if ttls + keys == 0 && tokens == 0 && !suspended.logins => {
                println!("No rule is suspended")
            }
            Command::Ls { json: false } => print!("{}", finding(suspended).text),
            Command::Confirm => {
                println!("{ttls} TTL rule(s) and {keys} access key(s) are in force again");
                if suspended.logins {
                    println!("All enabled users can log in again");
                }
                if tokens > 0 {
                    println!("{tokens} token(s) are in force again");
                }
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}
