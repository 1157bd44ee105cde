//! `goosefs ns setCacheShare` and `unsetCacheShare`

use crate::cmd::{CommandResult, Context};
use std::process::ExitCode;
use types::{CachePolicy, CacheShare};

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs ns setCacheShare --min 20 --max 50 --policy EpochAnnotator training\n\n\
        Percentages refer to each worker's capacity for evictable blocks. Omitted options take their\n\
        defaults: no guarantee, no limit, and the worker's eviction policy.")]
pub struct SetArgs {
    #[arg(value_name = "NAMESPACE")]
    name: String,
    /// Guaranteed percentage of the cache
    #[arg(long, value_name = "PERCENT", default_value = "0", value_parser = clap::value_parser!(u8).range(0..=100))]
    min: u8,
    /// Maximum percentage of the cache
    #[arg(long, value_name = "PERCENT", default_value = "100", value_parser = clap::value_parser!(u8).range(1..=100))]
    max: u8,
    /// Eviction policy; see goosefs.worker.block.annotator.class
    #[arg(long, value_name = "CLASS", value_parser = parse_policy)]
    policy: Option<CachePolicy>,
}

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs ns unsetCacheShare training")]
pub struct UnsetArgs {
    #[arg(value_name = "NAMESPACE")]
    name: String,
}

fn parse_policy(text: &str) -> Result<CachePolicy, String> {
    let names = CachePolicy::ALL.map(CachePolicy::name).join(", ");
    let error_message = || {
        format!(
            "expected one of the policies {names}; omit --policy for the workers' own, which is adaptive by default"
        )
    };
    CachePolicy::from_name(text).ok_or_else(error_message)
}

pub async fn run_set(args: &SetArgs, context: &Context) -> CommandResult {
    let name = args.name.trim_matches('/');
    let share = CacheShare { guaranteed_percent: args.min, most_percent: args.max, policy: args.policy };
    context.connect().await?.set_cache_share(name, Some(share)).await?;
    println!("Cache share of namespace {name} set");
    Ok(ExitCode::SUCCESS)
}

pub async fn run_unset(args: &UnsetArgs, context: &Context) -> CommandResult {
    let name = args.name.trim_matches('/');
    context.connect().await?.set_cache_share(name, None).await?;
    println!("Cache share of namespace {name} unset");
    Ok(ExitCode::SUCCESS)
}
