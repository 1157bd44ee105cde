//! `goosefs fs setTtl`, `unsetTtl` and `getTtl`

use crate::cmd::place::{self, Operand, Place};
use crate::cmd::{CommandResult, Context};
use crate::output;
use crate::settings::value::duration;
use client::{FileSystem, TtlAction, TtlRule};
use serde_json::json;
use std::process::ExitCode;
use std::time::Duration;
use types::GfsPath;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "On a directory, the TTL applies to each file below it. Files that are already older expire at the \
                        next check (goosefs.master.ttl.checker.interval).\n\n\
                        Examples:\n  goosefs fs setTtl /lake/events 7d\n  goosefs fs setTtl --action delete /lake/tmp 12h"
)]
pub struct SetArgs {
    #[arg(value_name = "PATH", value_parser = place::explicit)]
    pub(super) path: Place,
    #[command(flatten)]
    rule: Rule,
}

#[derive(clap::Args, Debug)]
pub struct Rule {
    /// Time from a file's last modification to its expiry, such as 12h or 7d; milliseconds without a unit
    #[arg(value_name = "TIME", value_parser = parse_lifetime, allow_negative_numbers = true)]
    lifetime: Lifetime,
    /// What happens to an expired file
    #[arg(long, value_enum, default_value = "free", ignore_case = true)]
    action: Action,
}

#[derive(Clone, Copy, Debug)]
struct Lifetime {
    time: Duration,
    /// Whether the time is under an hour although the user may have meant days by `7` or a month by `1M`.
    is_ambiguous: bool,
}

#[derive(Clone, Copy, clap::ValueEnum, Debug)]
#[value(rename_all = "snake_case")]
enum Action {
    /// Evict it from the cache, if it is persisted
    Free,
    /// Evict it and drop its metadata, if it is persisted
    DeleteOnlyGoosefs,
    /// Delete it, in the under store too
    Delete,
}

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fs unsetTtl /lake/events")]
pub struct UnsetArgs {
    #[arg(value_name = "PATH", value_parser = place::explicit)]
    pub(super) path: Place,
}

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:\n  goosefs fs getTtl /lake/events/part-0\n  goosefs fs getTtl")]
pub struct GetArgs {
    /// Omit to list all TTLs
    #[arg(value_name = "PATH")]
    path: Option<Place>,
    /// Print one JSON document per line
    #[arg(long)]
    json: bool,
}

fn parse_lifetime(text: &str) -> Result<Lifetime, &'static str> {
    // Zero often means "never" elsewhere, but here it would expire everything.
    let lifetime = duration(text).flatten().filter(|lifetime| lifetime.as_millis() > 0);
    let time = lifetime.ok_or("expected a positive duration such as 12h or 7d; use unsetTtl to remove a TTL")?;
    let has_vague_unit = text.trim().ends_with(|last: char| !last.is_ascii_alphabetic() || matches!(last, 'm' | 'M'));
    Ok(Lifetime { time, is_ambiguous: has_vague_unit && time < Duration::from_secs(3600) })
}

/// Formats a TTL in the largest unit that divides it.
fn format_ttl(ms: u128) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1000, "s")];
    let (size, unit) = units.into_iter().find(|(size, _)| ms.is_multiple_of(*size)).unwrap_or((1, "ms"));
    format!("{}{unit}", ms / size)
}

impl Rule {
    pub async fn set(&self, fs: &FileSystem, path: &GfsPath) -> CommandResult {
        let (action, effect) = match self.action {
            Action::Free => (TtlAction::Free, "evicted from the cache"),
            Action::DeleteOnlyGoosefs => {
                (TtlAction::DeleteOnlyGoosefs, "removed from GooseFS but kept in the under store")
            }
            Action::Delete => (TtlAction::Delete, "DELETED, in the under store too"),
        };
        let ttl_text = format_ttl(self.lifetime.time.as_millis());
        if action == TtlAction::Delete && self.lifetime.is_ambiguous {
            anyhow::bail!(
                "this would delete all files older than {ttl_text} in {path}; write the unit, as in {ttl_text} or 7d"
            );
        }
        fs.set_ttl(path, Some((self.lifetime.time, action))).await?;
        println!("TTL of '{path}' set: files older than {ttl_text} will be {effect}.");
        Ok(ExitCode::SUCCESS)
    }
}

pub async fn run_set(args: &SetArgs, fs: &FileSystem, path: &GfsPath) -> CommandResult {
    args.rule.set(fs, path).await
}

pub async fn run_unset(_: &UnsetArgs, fs: &FileSystem, path: &GfsPath) -> CommandResult {
    unset(fs, path).await
}

pub async fn unset(fs: &FileSystem, path: &GfsPath) -> CommandResult {
    fs.set_ttl(path, None).await?;
    match fs.ttl(path).await? {
        Some(inherited) => {
            println!("'{path}' has no TTL of its own now, but that of '{}' still applies.", inherited.path)
        }
        None => println!("TTL of '{path}' removed."),
    }
    Ok(ExitCode::SUCCESS)
}

pub async fn run_get(args: &GetArgs, context: &Context) -> CommandResult {
    let rules = match &args.path {
        Some(place) => {
            let Operand { fs, path } = place.connect(context).await?;
            Vec::from_iter(fs.ttl(&path.path).await?)
        }
        None => context.connect().await?.ttls().await?,
    };
    if args.json {
        for rule in &rules {
            println!(
                "{}",
                json!({ "path": rule.path, "ttl": rule.ttl_ms, "ttlAction": action_name(rule), "user": rule.user })
            );
        }
    } else if rules.is_empty() {
        println!("No TTL is set.");
    } else {
        let mut rows = vec![["path", "TTL", "ttlAction", "user"].map(str::to_owned).to_vec()];
        rows.extend(rules.iter().map(|rule| {
            vec![rule.path.clone(), format_ttl(rule.ttl_ms.into()), action_name(rule).into(), rule.user.clone()]
        }));
        print!("{}", output::columns(&rows));
    }
    Ok(ExitCode::SUCCESS)
}

pub fn action_name(rule: &TtlRule) -> &'static str {
    rule.action().as_str_name().trim_start_matches("TTL_ACTION_")
}
