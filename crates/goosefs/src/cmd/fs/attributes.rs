//! `goosefs fs chmod`, `chown` and `chgrp`

use crate::cmd::place::{self, Place};
use crate::cmd::{CommandResult, account_names};
use client::files::Change;
use client::{FileSystem, SetAttributes};
use std::process::ExitCode;
use types::{GfsPath, Mode};

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fs chmod -R 750 /data")]
pub struct ChmodArgs {
    /// Octal mode, such as 644, 1777 (sticky) or 2770 (setgid)
    #[arg(value_parser = parse_mode)]
    mode: Mode,
    #[arg(value_name = "PATH", value_parser = place::explicit)]
    pub(super) path: Place,
    /// Apply recursively
    #[arg(short = 'R', long)]
    recursive: bool,
}

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:\n  goosefs fs chown alice /data\n  goosefs fs chown -R alice:team /data")]
pub struct ChownArgs {
    /// A user, or user:group. Write a colon within a name as `\:`
    #[arg(value_name = "OWNER[:GROUP]", value_parser = parse_owner)]
    owner: (String, Option<String>),
    #[arg(value_name = "PATH", value_parser = place::explicit)]
    pub(super) path: Place,
    /// Apply recursively
    #[arg(short = 'R', long)]
    recursive: bool,
}

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fs chgrp -R team /data")]
pub struct ChgrpArgs {
    group: String,
    #[arg(value_name = "PATH", value_parser = place::explicit)]
    pub(super) path: Place,
    /// Apply recursively
    #[arg(short = 'R', long)]
    recursive: bool,
}

fn parse_mode(text: &str) -> Result<Mode, String> {
    let bits = u16::from_str_radix(text, 8).ok().filter(|bits| *bits <= 0o7777);
    bits.map(Mode::new).ok_or_else(|| "expected an octal mode from 000 to 7777, such as 644".into())
}

/// Splits `OWNER[:GROUP]`. Names from an OIDC issuer may contain colons, so a second separator is ambiguous.
pub(super) fn parse_owner(text: &str) -> Result<(String, Option<String>), String> {
    let names = account_names::split(text);
    match names.as_slice() {
        _ if names.iter().any(String::is_empty) && names.len() <= 2 => Err("expected owner or owner:group".into()),
        [owner] => Ok((owner.clone(), None)),
        [owner, group] => Ok((owner.clone(), Some(group.clone()))),
        _ => Err(format!(r"write each colon within a name as \:, as in '{}'", account_names::escape(&names.join(":")))),
    }
}

impl ChmodArgs {
    pub async fn run(&self, fs: &FileSystem, path: &GfsPath) -> CommandResult {
        let mode = Some(self.mode);
        // Every release serves the official request, but it carries only the nine permission bits.
        if self.mode.bits() <= 0o777 {
            fs.set_attributes(path, SetAttributes { mode, recursive: self.recursive, ..SetAttributes::default() })
                .await?;
        } else if self.recursive {
            fs.files().change_mode_recursively(path, self.mode).await?;
        } else {
            fs.files().change(path, Change { mode, ..Change::default() }).await?;
        }
        println!("Changed permission of {path} to {:o}", self.mode.bits());
        Ok(ExitCode::SUCCESS)
    }
}

impl ChownArgs {
    pub async fn run(&self, fs: &FileSystem, path: &GfsPath) -> CommandResult {
        let (owner, group) = self.owner.clone();
        let mut message = format!("Changed owner of {path} to {owner}");
        if let Some(group) = &group {
            message = format!("Changed owner:group of {path} to {owner}:{group}");
        }
        let change = SetAttributes { owner: Some(owner), group, recursive: self.recursive, ..SetAttributes::default() };
        set(fs, path, change, message).await
    }
}

impl ChgrpArgs {
    pub async fn run(&self, fs: &FileSystem, path: &GfsPath) -> CommandResult {
        let group = account_names::unescape(&self.group);
        let message = format!("Changed group of {path} to {group}");
        let change = SetAttributes { group: Some(group), recursive: self.recursive, ..SetAttributes::default() };
        set(fs, path, change, message).await
    }
}

async fn set(fs: &FileSystem, path: &GfsPath, change: SetAttributes, message: String) -> CommandResult {
    fs.set_attributes(path, change).await?;
    println!("{message}");
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_and_owners_are_parsed() {
        assert_eq!(parse_mode("0640").map(Mode::bits), Ok(0o640));
        assert_eq!(parse_mode("1777").map(Mode::bits), Ok(0o1777));
        assert!(parse_mode("888").is_err() && parse_mode("17777").is_err() && parse_mode("rwx").is_err());
        assert_eq!(parse_owner("a:b"), Ok(("a".into(), Some("b".into()))));
        assert_eq!(parse_owner("a"), Ok(("a".into(), None)));
        assert!(parse_owner(":b").is_err() && parse_owner("a:").is_err());
    }
}
