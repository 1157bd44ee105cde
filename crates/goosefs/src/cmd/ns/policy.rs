//! `goosefs ns setPolicy` and `unsetPolicy`

use super::{freshness, parse_read, parse_write};
use crate::cmd::{CommandResult, Context, place};
use std::process::ExitCode;
use types::{ErrorKind, FreshnessPolicy, ReadPolicy, WriteType};

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs ns setPolicy --wPolicy 5 --rPolicy CACHE_PROMOTE lake\n  goosefs ns setPolicy --freshness 1h training"
)]
pub struct SetArgs {
    #[arg(value_name = "NAMESPACE")]
    name: String,
    #[command(flatten)]
    policies: Policies,
}

/// The policies to set. At least one is required.
#[derive(clap::Args, Debug)]
#[group(required = true, multiple = true)]
struct Policies {
    /// Write policy, 1 to 6 or by name
    #[arg(long = "wPolicy", value_name = "POLICY", value_parser = parse_write)]
    write: Option<WriteType>,
    /// Read policy, 1 to 5 or by name
    #[arg(long = "rPolicy", value_name = "POLICY", value_parser = parse_read)]
    read: Option<ReadPolicy>,
    #[arg(long, value_name = "FRESHNESS", value_parser = ::settings::freshness::parse, help = freshness::HELP, allow_hyphen_values = true)]
    freshness: Option<FreshnessPolicy>,
}

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs ns unsetPolicy lake")]
pub struct UnsetArgs {
    #[arg(value_name = "NAMESPACE")]
    name: String,
}

pub async fn run_set(args: &SetArgs, context: &Context) -> CommandResult {
    let name = args.name.trim_matches('/');
    place::check_write_type(args.policies.write, &context.settings)?;
    let (fs, Policies { write, read, freshness }) = (context.connect().await?, &args.policies);
    if write.is_some() || read.is_some() {
        fs.set_policy(name, write.map(Some), read.map(Some)).await?;
    }
    if let Some(policy) = freshness {
        freshness::set(&fs, name, *policy).await?;
    }
    println!("Policy of namespace {name} set");
    Ok(ExitCode::SUCCESS)
}

pub async fn run_unset(args: &UnsetArgs, context: &Context) -> CommandResult {
    let name = args.name.trim_matches('/');
    let fs = context.connect().await?;
    fs.set_policy(name, Some(None), Some(None)).await?;
    match fs.set_freshness(name, FreshnessPolicy::Unset).await {
        // A master of an earlier release has no such policy.
        Err(error) if error.kind() == ErrorKind::Unimplemented => {}
        unset => unset?,
    }
    println!("Policy of namespace {name} unset");
    Ok(ExitCode::SUCCESS)
}
