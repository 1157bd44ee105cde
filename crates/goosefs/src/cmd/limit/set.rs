//! `goosefs limit set`

use crate::cmd::{CommandResult, Context};
use crate::settings::value;
use clap::ArgGroup;
use proto::admin::{LimitChange, LimitScopeKind};
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(
    group = ArgGroup::new("scope").required(true),
    group = ArgGroup::new("limits").required(true).multiple(true),
    after_help = "Examples:\n  goosefs limit set --default-user --unevictable 100GB --jobs 16\n  \
        goosefs limit set --ns lake --bandwidth 500MB --unevictable none\n\n\
        The value `none` lifts a limit. Omitted limits are unchanged. See docs/reference/fair-shares.md."
)]
pub struct Args {
    /// Limit one user
    #[arg(long, value_name = "NAME", group = "scope")]
    user: Option<String>,
    /// Limit each user who has no such limit, except superusers
    #[arg(long, group = "scope")]
    default_user: bool,
    /// Limit a namespace, or the root store with /
    #[arg(long, value_name = "NAME", group = "scope")]
    ns: Option<String>,
    /// Limit the whole cluster
    #[arg(long, group = "scope")]
    cluster: bool,
    /// Bytes that workers cannot evict (user or namespace)
    #[arg(long, value_name = "SIZE", group = "limits", value_parser = parse_size)]
    unevictable: Option<Amount>,
    /// Queued and running jobs (user)
    #[arg(long, value_name = "N", group = "limits", value_parser = parse_count)]
    jobs: Option<Amount>,
    /// Clients' bytes per second (namespace or cluster)
    #[arg(long, value_name = "SIZE", group = "limits", value_parser = parse_bandwidth)]
    bandwidth: Option<Amount>,
    /// Clients' requests per second (namespace or cluster)
    #[arg(long, value_name = "N", group = "limits", value_parser = parse_count)]
    requests: Option<Amount>,
    /// Under-store bytes per second (namespace or cluster)
    #[arg(long, value_name = "SIZE", group = "limits", value_parser = parse_bandwidth)]
    store_bandwidth: Option<Amount>,
    /// Under-store requests per second (namespace or cluster)
    #[arg(long, value_name = "N", group = "limits", value_parser = parse_count)]
    store_requests: Option<Amount>,
}

/// `None` lifts the limit.
#[derive(Clone, Copy, Debug)]
struct Amount(Option<u64>);

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let scope = match (&args.user, &args.ns) {
        (Some(_), _) => LimitScopeKind::User,
        (_, Some(_)) => LimitScopeKind::Namespace,
        _ if args.default_user => LimitScopeKind::DefaultUser,
        _ if args.cluster => LimitScopeKind::Cluster,
        _ => LimitScopeKind::Unspecified,
    };
    let name = args.user.as_deref().or(args.ns.as_deref()).unwrap_or_default();
    let changes = [
        ("unevictable", args.unevictable),
        ("jobs", args.jobs),
        ("bandwidth", args.bandwidth),
        ("requests", args.requests),
        ("store-bandwidth", args.store_bandwidth),
        ("store-requests", args.store_requests),
    ];
    let changes = changes
        .into_iter()
        .filter_map(|(limit, amount)| Some(LimitChange { limit: limit.to_owned(), value: amount?.0 }));
    context.connect().await?.set_limits(scope, name, changes.collect()).await?;
    println!("Limits set");
    Ok(ExitCode::SUCCESS)
}

fn parse_size(text: &str) -> Result<Amount, String> {
    amount(text, value::bytes(text), "a size such as 10GB")
}

fn parse_bandwidth(text: &str) -> Result<Amount, String> {
    parse_size(text.strip_suffix("/s").unwrap_or(text))
}

fn parse_count(text: &str) -> Result<Amount, String> {
    amount(text, text.parse().ok(), "a whole number")
}

fn amount(text: &str, parsed: Option<u64>, expected: &str) -> Result<Amount, String> {
    if parsed.is_some() || text == "none" { Ok(Amount(parsed)) } else { Err(format!("expected {expected}, or none")) }
}
