//! `goosefs user`

use super::{CommandResult, Context};
use crate::output;
use client::UserInfo;
use serde_json::{Value, json};
use std::io::Write;
use std::process::ExitCode;

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Suspend a user's credentials and deleting TTL rules, and end the user's jobs, sessions and locks
    #[command(
        after_help = "The user's files stay, and pending uploads continue.\n\nExample:\n  goosefs user disable bob"
    )]
    Disable {
        /// The user's name
        name: String,
    },
    /// Put a disabled user's credentials and TTL rules back in force
    #[command(
        after_help = "Start canceled jobs again with `goosefs job retry`.\n\nExample:\n  goosefs user enable bob"
    )]
    Enable {
        /// The user's name
        name: String,
    },
    /// Show a user's groups, tokens, access keys, jobs, TTL rules, sessions and locks
    #[command(after_help = "Example:\n  goosefs user show bob")]
    Show {
        /// The user's name
        name: String,
        /// Print a JSON document
        #[arg(long)]
        json: bool,
    },
}

impl Command {
    pub async fn run(self, context: &Context) -> CommandResult {
        let fs = context.connect().await?;
        let text = match self {
            Command::Disable { name } => {
                fs.disable_user(&name).await?;
                format_line!("User {name} disabled")
            }
            Command::Enable { name } => {
                fs.enable_user(&name).await?;
                format_line!("User {name} enabled")
            }
            Command::Show { name, json: true } => document(&name, &fs.user_info(&name).await?).to_string() + "\n",
            Command::Show { name, json: false } => describe(&name, fs.user_info(&name).await?),
        };
        crate::streams::stdout().write_all(text.as_bytes())?;
        Ok(ExitCode::SUCCESS)
    }
}

fn document(name: &str, user: &UserInfo) -> Value {
    let holdings: Vec<Value> =
        user.holdings.iter().map(|it| json!({ "kind": it.kind, "name": it.name, "detail": it.detail })).collect();
    json!({
        "user": name,
        "disabled": user.is_disabled,
        "superuser": user.is_superuser,
        "groups": user.groups,
        "holdings": holdings,
        "omittedHoldings": user.omitted_holdings,
    })
}

fn describe(name: &str, user: UserInfo) -> String {
    let mut text = output::columns(&[
        vec!["user".to_owned(), name.to_owned()],
        vec!["disabled".to_owned(), user.is_disabled.to_string()],
        vec!["superuser".to_owned(), user.is_superuser.to_string()],
        vec!["groups".to_owned(), user.groups.join(", ")],
    ]);
    let rows: Vec<_> = user.holdings.into_iter().map(|it| vec![it.kind, it.name, it.detail]).collect();
    if !rows.is_empty() {
        text += &format!("\n{}", output::columns(&rows));
    }
    if user.omitted_holdings > 0 {
        text += &format_line!("and {} more", user.omitted_holdings);
    }
    text
}
