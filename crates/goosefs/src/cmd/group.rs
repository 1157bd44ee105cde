//! `goosefs group`

use super::{CommandResult, Context};
use crate::output;
use anyhow::ensure;
use client::FileSystem;
use serde_json::json;
use std::io::Write;
use std::process::ExitCode;

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Add users to a group, and create the group if it does not exist
    #[command(after_help = "Example:\n  goosefs group add risk ann bob")]
    Add {
        /// Name of the group
        group: String,
        /// Users to add
        #[arg(value_name = "USER")]
        users: Vec<String>,
    },
    /// Remove users from a group, or the whole group
    #[command(after_help = "Example:\n  goosefs group remove risk bob")]
    Remove {
        /// Name of the group
        group: String,
        /// Users to remove (default: the group itself)
        #[arg(value_name = "USER")]
        users: Vec<String>,
    },
    /// List the cluster's groups and their members, without those of the operating system
    #[command(after_help = "Example:\n  goosefs group ls risk")]
    Ls {
        /// List only this group
        group: Option<String>,
        /// Print one JSON document per line
        #[arg(long)]
        json: bool,
    },
}

impl Command {
    pub async fn run(self, context: &Context) -> CommandResult {
        let fs = context.connect().await?;
        let text = match self {
            Command::Add { group, users } => {
                fs.add_to_group(&group, &users).await?;
                format_line!("Group {group}: added {} user(s)", users.len())
            }
            Command::Remove { group, users } if users.is_empty() => {
                fs.remove_group(&group).await?;
                format_line!("Group {group} removed")
            }
            Command::Remove { group, users } => {
                fs.remove_from_group(&group, &users).await?;
                format_line!("Group {group}: removed {} user(s)", users.len())
            }
            Command::Ls { group, json } => list(&fs, group.as_deref(), json).await?,
        };
        crate::streams::stdout().write_all(text.as_bytes())?;
        Ok(ExitCode::SUCCESS)
    }
}

async fn list(fs: &FileSystem, only: Option<&str>, json: bool) -> anyhow::Result<String> {
    let mut groups = fs.group_members().await?;
    if let Some(only) = only {
        groups.retain(|group, _| group == only);
        ensure!(!groups.is_empty(), "the cluster has no group {only}; create it with `goosefs group add`");
    }
    if json {
        return Ok(groups
            .iter()
            .map(|(group, users)| json!({ "group": group, "users": users }).to_string() + "\n")
            .collect());
    }
    let mut rows = vec![["group", "users"].map(str::to_owned).to_vec()];
    rows.extend(groups.into_iter().map(|(group, users)| vec![group, users.join(", ")]));
    Ok(output::columns(&rows))
}
