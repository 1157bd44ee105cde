//! `goosefs doctor` and `goosefs fsadmin doctor`: one file per category.

mod buckets;
mod capabilities;
mod capacity;
mod damage;
mod keys;
mod leftovers;
mod metadata;
mod paths;
pub(super) mod persists;
mod problems;
mod quarantine;
pub(super) mod restored;
mod rights;
mod security;
mod servers;
mod settings;
mod speed;
mod storage;
mod stores;
mod sync;
mod unmounted;
mod upgrade;
mod writes;
mod zone;

use crate::cmd::local::connectable_address;
use crate::cmd::ns::StoreOptions;
use crate::cmd::place::{self, Place};
use crate::cmd::top::advice;
use crate::cmd::{CommandResult, Context};
use clap::ValueEnum;
use client::{ClientConfig, FileSystem};
use master::{Doctor, DoctorFinding};
use proto::admin::Server;
use serde_json::json;
use std::path::Path;
use std::process::ExitCode;
use tokio::sync::OnceCell;
use types::{Clock, GfsPath};

const STORE_HEADING: &str = "Options that check a store directly, even if it is mounted";

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Without a category, runs every check except metadata, which reads every record.\n\nExamples:\n  goosefs fsadmin doctor\n  goosefs fsadmin doctor storage --json\n  goosefs fsadmin doctor metadata\n  goosefs fsadmin doctor metadata --repair\n\nCtrl-C stops a metadata audit; completed repairs are kept.\n\nExits with 1 if it finds a problem. Warnings, such as a lost worker while others are live, do not change the exit code."
)]
pub struct Args {
    /// The check to run; by default all except metadata
    #[arg(value_enum)]
    category: Option<Category>,
    /// Repair inconsistencies where possible (metadata only)
    #[arg(long)]
    repair: bool,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs doctor\n  goosefs doctor /lake/sales/part-0\n  goosefs doctor ~/data             the cluster behind a mount\n  goosefs doctor s3://bucket/prefix  a store, before it is mounted\n\nExits with 1 if it finds a problem, and with 0 if it has only warnings, such as one lost worker. `goosefs fsadmin doctor` runs single checks."
)]
pub struct PathArgs {
    /// Also read this path, and check only its store from the workers. It may be a local path on a mount, or a store's URI
    #[arg(value_name = "PATH")]
    place: Option<Place>,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
    /// Also run the checks of runUfsTests, which write about 300 MB below a new directory of the store and delete it
    #[arg(long, help_heading = STORE_HEADING)]
    write: bool,
    #[command(flatten, next_help_heading = STORE_HEADING)]
    store: StoreOptions,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Debug)]
enum Category {
    /// Unavailable or lagging masters, lost workers, blocked drains and failing audit logs
    Servers,
    /// Workers that this host cannot reach, stores that a worker cannot reach, and local stores that are not shared
    Paths,
    /// Nearly full disks of masters, caches full of unevictable data, and cache disks that other files occupy
    Capacity,
    /// Storage directories that workers have taken out of service
    Storage,
    /// Objects of under stores that cannot be shown, because their key is not a valid path or is shadowed
    Keys,
    /// Files whose only copy is damaged, or that no worker has
    Damage,
    /// Cached blocks of files whose metadata was lost in a quorum recovery or a restore
    Quarantine,
    /// Files whose upload is parked or fails repeatedly
    Persists,
    /// Under stores that are unreachable or reject their credential
    Stores,
    /// Under stores that have refused a feature; they do not affect the exit code
    Capabilities,
    /// Buckets that S3 clients created in the root store; they do not affect the exit code
    Buckets,
    /// Objects that a rename or delete left in an under store
    Leftovers,
    /// Access keys, tokens and deleting TTL rules that a restore has suspended
    Restored,
    /// Directories that could not remember the rights of a private entry
    Rights,
    /// Sync points that fail or lag
    Sync,
    /// Expiring certificates, failed reloads, an unfinished move to TLS, and servers that accept anyone
    Security,
    /// Start-up warnings about settings; they do not affect the exit code
    Settings,
    /// An upgrade that is not final yet; it does not affect the exit code
    Upgrade,
    /// Causes of slow reads in the last five minutes; they do not affect the exit code
    Speed,
    /// Inconsistent metadata records; runs only on request
    Metadata,
}

/// The result of one category's check.
pub struct Finding {
    /// A description of the healthy state, shown if no category reports anything.
    healthy_summary: &'static str,
    /// Whether no problem remains, possibly after a repair.
    pub is_healthy: bool,
    /// The problems found, with advice or the repairs made. Empty if there is nothing to report.
    pub text: String,
    pub document: serde_json::Value,
}

impl Finding {
    fn new(healthy_summary: &'static str, text: String, document: serde_json::Value) -> Finding {
        Finding { healthy_summary, is_healthy: text.is_empty(), text, document }
    }
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    if args.repair && args.category != Some(Category::Metadata) {
        anyhow::bail!("--repair applies only to the category metadata");
    }
    let fs = context.connect().await?;
    let findings = match args.category {
        Some(category) => vec![check(&fs, &OnceCell::new(), category, args.repair).await?],
        None => callers_checks(&fs, None).await?,
    };
    Ok(print(&findings, args.json))
}

pub async fn run_at(args: PathArgs, context: &Context) -> CommandResult {
    let has_store_options = args.write || !args.store.is_empty();
    let store_uri = args.place.as_ref().and_then(Place::store_uri);
    let located = match (&args.place, store_uri) {
        (_, Some(uri)) => {
            let served = if has_store_options { None } else { Box::pin(place::find_store(uri, context)).await? };
            if served.is_none() {
                return Box::pin(unmounted::run(&uri.to_string(), args.store, args.write, args.json)).await;
            }
            if !args.json {
                eprintln!(
                    "Checking the servers that cache {uri}. With --endpoint-url or --region, it is checked directly."
                );
            }
            served
        }
        _ if has_store_options => anyhow::bail!("--write and the options of a store need its URI, such as s3://bucket"),
        (Some(place), None) => Some(place.locate(context).await?),
        (None, None) => None,
    };
    let context = located.as_ref().map_or(context, |located| &located.context);
    let path = located.as_ref().map(|located| &located.path);
    let fs = context.connect_at(path.as_slice()).await?;
    let mut findings = callers_checks(&fs, path.map(|path| &path.path)).await?;
    findings.extend(zone::check(&fs, &context.settings).await.map(|finding| ("zone", finding)));
    if let Some(mount_point) = &context.mount_point {
        Box::pin(adapt_to_mount(&mut findings, &fs, mount_point, context)).await;
    }
    Ok(print(&findings, args.json))
}

/// Adds the findings of a mount, and makes the advised commands reach its cluster.
async fn adapt_to_mount(findings: &mut Vec<(&str, Finding)>, fs: &FileSystem, mount_point: &Path, context: &Context) {
    for (name, finding) in findings.iter_mut().filter(|(_, finding)| finding.text.contains("goosefs ")) {
        if *name != "speed" {
            let directory = types::shell_word(mount_point);
            finding.text += &format!("For this mount, begin a command with: goosefs --mount {directory}\n");
        } else if let Ok(mut report) = fs.activity(None).await {
            advice::adapt_to_mount(&mut report.diagnoses, mount_point, &context.settings);
            *finding = speed::finding(report);
        }
    }
    findings.extend(writes::check(mount_point.to_owned()).map(|finding| ("writes", finding)));
}

fn print(findings: &[(&str, Finding)], json: bool) -> ExitCode {
    let is_healthy = findings.iter().all(|(_, finding)| finding.is_healthy);
    if json {
        println!("{}", to_json(findings, is_healthy));
    } else {
        print!("{}", format_text(findings));
    }
    if is_healthy { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the routine checks that the caller is allowed to, names the others, and proves the data path.
async fn callers_checks(fs: &FileSystem, path: Option<&GfsPath>) -> anyhow::Result<Vec<(&'static str, Finding)>> {
    let is_denied = |error: &client::Error| error.kind() == types::ErrorKind::Denied;
    let servers = OnceCell::new();
    let mut findings = Vec::new();
    let mut skipped = Vec::new();
    for category in routine_categories() {
        match Box::pin(check(fs, &servers, category, false)).await {
            Err(error) if error.downcast_ref().is_some_and(is_denied) => {
                skipped.extend(category.to_possible_value().map(|value| value.get_name().to_owned()));
            }
            finding => findings.push(finding?),
        }
    }
    findings.push(("paths", Box::pin(paths::check(fs, path)).await?));
    if !skipped.is_empty() {
        let text = format!(
            "These checks need a superuser, and were skipped: {}.\nTo include them, run doctor as the masters' \
             account, or as a user in goosefs.security.superusers.\n",
            skipped.join(", ")
        );
        findings.push(("skipped", Finding { healthy_summary: "", is_healthy: true, text, document: skipped.into() }));
    }
    Ok(findings)
}

/// Returns the categories that are cheap enough for monitoring. The metadata audit reads every record, and the proof
/// of the paths costs a request for each pair of a worker and a store.
fn routine_categories() -> Vec<Category> {
    let all = Category::value_variants().iter().copied();
    all.filter(|category| !matches!(category, Category::Metadata | Category::Paths)).collect()
}

/// Returns the checks for the web UI's overview, which runs them as a client of its own master.
pub fn for_web_ui(config: &::master::MasterConfig) -> Doctor {
    let (superuser, security) = (config.superuser.clone(), config.security.clone());
    Doctor::new(move |master| {
        let master = connectable_address(master);
        let masters = vec![(master.ip().to_string(), master.port())];
        let config = ClientConfig { masters, user: superuser.clone(), ..ClientConfig::default() };
        let fs = FileSystem::lazy_secured(config, None, &security);
        Box::pin(async move {
            let findings = routine_checks(&fs).await.map_err(|error| types::sentence(error.as_ref()))?;
            let convert = |(category, Finding { healthy_summary, is_healthy, text, .. })| DoctorFinding {
                category,
                verified: healthy_summary,
                is_problem: !is_healthy,
                text,
            };
            Ok(findings.into_iter().map(convert).collect())
        })
    })
}

/// Runs the checks that `fsadmin report`, the web UI and the leader's `/metrics/doctor` show.
pub(super) async fn routine_checks(fs: &FileSystem) -> anyhow::Result<Vec<(&'static str, Finding)>> {
    let (mut findings, servers) = (Vec::new(), OnceCell::new());
    for category in routine_categories() {
        findings.push(check(fs, &servers, category, false).await?);
    }
    Ok(findings)
}

/// Returns no servers if the leader is of an earlier release.
async fn list_servers(fs: &FileSystem) -> client::Result<Vec<Server>> {
    match fs.list_servers(false).await {
        Err(error) if error.kind() == types::ErrorKind::Unimplemented => Ok(Vec::new()),
        response => Ok(response?.servers),
    }
}

/// Checks one category. `listed` keeps the list of servers for the next one.
async fn check(
    fs: &FileSystem,
    listed: &OnceCell<Vec<Server>>,
    category: Category,
    repair: bool,
) -> anyhow::Result<(&'static str, Finding)> {
    let servers = || listed.get_or_try_init(|| list_servers(fs));
    Ok(match category {
        Category::Servers => ("servers", servers::finding(&fs.master_info().await?, servers().await?)),
        Category::Paths => ("paths", Box::pin(paths::check(fs, None)).await?),
        Category::Capacity => ("capacity", capacity::finding(&fs.master_info().await?, servers().await?)),
        Category::Storage => ("storage", storage::check(fs).await?),
        Category::Keys => ("keys", keys::check(fs).await?),
        Category::Damage => ("damage", damage::check(fs).await?),
        Category::Quarantine => ("quarantine", quarantine::check(fs).await?),
        Category::Persists => ("persists", if_supported(fs.failed_persists().await, persists::finding)?),
        Category::Stores => ("stores", if_supported(fs.check_stores().await, stores::finding)?),
        Category::Buckets => ("buckets", Box::pin(buckets::check(fs)).await?),
        Category::Capabilities => ("capabilities", if_supported(fs.store_quirks().await, capabilities::finding)?),
        Category::Leftovers => ("leftovers", if_supported(fs.leftovers().await, leftovers::finding)?),
        Category::Restored => ("restored", if_supported(fs.suspended_rules().await, restored::finding)?),
        Category::Rights => ("rights", if_supported(fs.remembered_rights().await, rights::finding)?),
        Category::Sync => ("sync", if_supported(fs.sync_points().await, sync::finding)?),
        Category::Security => ("security", security::finding(servers().await?, rpc::SystemClock.unix())),
        Category::Settings => ("settings", if_supported(fs.setting_warnings().await, settings::finding)?),
        Category::Upgrade => ("upgrade", if_supported(fs.upgrade_status().await, upgrade::finding)?),
        Category::Speed => ("speed", if_supported(fs.activity(None).await, speed::finding)?),
        Category::Metadata => ("metadata", metadata::check(fs, repair).await?),
    })
}

/// Turns a response into a finding. A master of an earlier release may lack the check.
fn if_supported<T>(response: client::Result<T>, finding: fn(T) -> Finding) -> client::Result<Finding> {
    match response {
        Err(error) if error.kind() == types::ErrorKind::Unimplemented => {
            Ok(Finding::new("a check that needs a newer master was skipped", String::new(), serde_json::Value::Null))
        }
        response => response.map(finding),
    }
}

/// Formats the reported problems or, if there are none, one line for each check that passed.
fn format_text(findings: &[(&str, Finding)]) -> String {
    let problems: Vec<&str> = findings.iter().map(|(_, f)| f.text.as_str()).filter(|text| !text.is_empty()).collect();
    if !problems.is_empty() {
        return problems.join("\n");
    }
    if let [(_, finding)] = findings {
        return format!("Nothing is wrong: {}.\n", finding.healthy_summary);
    }
    let width = findings.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
    let lines: Vec<String> =
        findings.iter().map(|(name, finding)| format!("  {name:width$}  {}\n", finding.healthy_summary)).collect();
    format!("Nothing is wrong:\n{}", lines.concat())
}

fn to_json(findings: &[(&str, Finding)], is_healthy: bool) -> serde_json::Value {
    let mut out = json!({ "healthy": is_healthy });
    for (name, finding) in findings {
        out[*name] = finding.document.clone();
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(healthy_summary: &'static str, text: &str) -> Finding {
        Finding::new(healthy_summary, text.to_owned(), json!([]))
    }

    #[test]
    fn report_shows_only_problems_or_one_line_per_check_if_healthy() {
        let healthy = [("storage", finding("all work", "")), ("keys", finding("all are shown", ""))];
        assert_eq!(format_text(&healthy), "Nothing is wrong:\n  storage  all work\n  keys     all are shown\n");
        assert_eq!(format_text(&healthy[..1]), "Nothing is wrong: all work.\n");
        assert_eq!(to_json(&healthy, true).to_string(), "{\"healthy\":true,\"keys\":[],\"storage\":[]}");
        let unhealthy = [("storage", finding("all work", "one is lost\n")), ("keys", finding("all are shown", ""))];
        assert_eq!(format_text(&unhealthy), "one is lost\n");
    }
}
