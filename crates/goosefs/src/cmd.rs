//! Command-line definition and dispatch.

mod account_names;
mod cache_disks;
mod cert;
mod checklist;
mod collect_info;
mod completions;
mod csi;
mod docs;
pub mod equivalents;
mod format;
mod fs;
mod fsadmin;
mod fsck;
mod fuse;
mod get_conf;
mod group;
mod job;
mod kubernetes;
mod limit;
mod local;
mod master;
mod migrate_journal;
mod mount;
mod ns;
mod place;
mod proxy;
mod read_journal;
mod relay;
mod role;
mod run_tests;
mod s3key;
mod store_flags;
mod table;
mod target;
mod token;
mod top;
mod ufs_tests;
mod umount;
mod user;
mod validate;
mod version;
mod which_worker;
mod worker;

use crate::logging;
use crate::settings::{Inputs, Settings};
use anyhow::Context as _;
use clap::{Parser, Subcommand};
use client::FileSystem;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use tokio::sync::OnceCell;
use types::GfsPath;

/// The result of a command: its exit code, or an error to print as a single sentence.
pub type CommandResult = anyhow::Result<ExitCode>;

/// GooseFS: a distributed cache and file system for object stores.
#[derive(Parser, Debug)]
#[command(name = "goosefs", version, after_help = ROOT_EXAMPLES)]
pub struct Cli {
    /// Override a setting; may be repeated and placed anywhere
    #[arg(short = 'D', value_name = "KEY=VALUE", value_parser = parse_key_value)]
    define: Vec<(String, String)>,
    /// Use the cluster behind the mount at this local directory, such as that of a mounted bucket
    #[arg(long, value_name = "DIR")]
    mount: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

const ROOT_EXAMPLES: &str = "Examples:
  goosefs mount s3://bucket ~/data                      show a bucket as a cached directory
  goosefs local --dir /tmp/goose                        start a single-machine cluster
  goosefs ns create data s3://bucket/ --wPolicy 3       mount a bucket at /data
  goosefs fs ls /data
  goosefs getConf --source

Settings come from -D, GOOSEFS_* variables and goosefs-site.properties, see docs/reference/settings.md.";

#[derive(Subcommand, Debug)]
enum Command {
    /// Mount a bucket or a cluster as a cached local directory
    Mount(mount::Args),
    /// Unmount a directory, and wait until its processes have ended
    #[command(alias = "unmount")]
    Umount(umount::Args),
    /// Run a master in the foreground
    Master(master::Args),
    /// Run a worker in the foreground
    Worker(worker::Args),
    /// Run an S3 gateway in the foreground
    Proxy(proxy::Args),
    /// Connect official clients on this host to a secured cluster
    Relay(relay::Args),
    /// Run the Kubernetes CSI driver
    Csi(csi::Args),
    /// Run a step of the Helm chart
    #[command(hide = true)]
    Kubernetes(kubernetes::Args),
    /// Run a master, a worker and an S3 gateway in one process
    Local(local::Args),
    /// Format the master and worker directories for a new cluster
    Format(format::Args),
    /// Format the master's directories for a new cluster
    #[command(name = "formatMaster")]
    FormatMaster(format::MasterArgs),
    /// Format the worker's directories for a new cluster
    #[command(name = "formatWorker")]
    FormatWorker(format::RoleArgs),
    /// Migrate a stopped master from ZooKeeper mode to Raft
    #[command(name = "migrateJournal")]
    MigrateJournal(migrate_journal::Args),
    /// Read, write and manage files
    #[command(subcommand)]
    Fs(fs::Command),
    /// Mount GooseFS as a local file system
    #[command(subcommand)]
    Fuse(fuse::Command),
    /// Manage namespaces (mounted under stores)
    #[command(subcommand)]
    Ns(ns::Command),
    /// Follow and control background jobs
    #[command(subcommand)]
    Job(job::Command),
    /// Load Hive, Iceberg and Delta tables by name
    #[command(subcommand)]
    Table(table::Command),
    /// Limit users and namespaces, and show their usage
    #[command(subcommand)]
    Limit(limit::Command),
    /// Show the busiest directories and users, or the traffic of one mount
    Top(top::Args),
    /// Check the cluster, and the path from this host to each store
    Doctor(fsadmin::doctor::PathArgs),
    /// Administer the cluster
    #[command(subcommand)]
    Fsadmin(fsadmin::Command),
    /// Manage the access keys of the S3 gateway
    #[command(subcommand)]
    S3key(s3key::Command),
    /// Manage the certificate authority and its certificates
    Cert(cert::Args),
    /// Manage the tokens with which users authenticate
    Token(token::Args),
    /// Disable, enable and inspect users
    #[command(subcommand)]
    User(user::Command),
    /// Manage groups that need no Unix accounts
    #[command(subcommand)]
    Group(group::Command),
    /// Check and repair the journal and metastore of a stopped master
    Fsck(fsck::Args),
    /// Print a master's journal, one entry per line
    #[command(name = "readJournal")]
    ReadJournal(read_journal::Args),
    /// Test an under store's behaviour and report its capabilities
    #[command(name = "runUfsTests")]
    RunUfsTests(ufs_tests::Args),
    /// Write, read and delete test files in a running cluster
    #[command(name = "runTests")]
    RunTests(run_tests::Args),
    /// Check the settings without starting a server
    #[command(name = "validateConf")]
    ValidateConf(validate::ConfArgs),
    /// Check this host's directories, ports and keys before starting a server
    #[command(name = "validateEnv")]
    ValidateEnv(validate::EnvArgs),
    /// Collect reports, settings and logs for a bug report, without secrets
    #[command(name = "collectInfo")]
    CollectInfo(collect_info::Args),
    /// Show the effective settings and their sources
    #[command(name = "getConf")]
    GetConf(get_conf::Args),
    /// Print a shell completion script
    Completions(completions::Args),
    /// Show the version and the commit
    Version(version::Args),
    /// Print a generated reference page
    #[command(hide = true)]
    Docs(docs::Args),
}

impl Cli {
    /// Runs the selected command to completion.
    pub fn run(self) -> CommandResult {
        // These commands describe the program itself, so they do not load the settings.
        match self.command {
            Command::Completions(args) => return completions::run(&args),
            Command::Version(args) => return version::run(&args),
            Command::Docs(args) => return docs::run(&args),
            // SAFETY: no thread has been started yet.
            Command::Mount(_) | Command::Fuse(fuse::Command::Mount(_)) => unsafe { mount::home::correct_variable() },
            _ => {}
        }
        let mut settings = Settings::load(&Inputs::of_process(self.define))?;
        let mut mount_point = None;
        if let Some(directory) = &self.mount {
            let mount = place::mount_at(directory, &settings)?;
            place::advise_through(&mount.mount_point);
            settings = mount.settings;
            mount_point = Some(mount.mount_point);
        }
        let on_mount = |context| Context { mount_point, ..context };
        match self.command {
            Command::GetConf(args) => get_conf::run(&args, &settings),
            Command::ReadJournal(args) => read_journal::run(&args, &settings),
            Command::Fsck(args) => fsck::run(&args, &settings),
            Command::RunUfsTests(args) => with_client(settings, async |_| Box::pin(ufs_tests::run(args)).await),
            Command::ValidateConf(_) => validate::run_conf(&settings),
            Command::ValidateEnv(args) => validate::run_env(&args, &settings),
            Command::RunTests(args) => {
                with_client(settings, async |context| run_tests::run(&args, &on_mount(context)).await)
            }
            Command::CollectInfo(args) => {
                with_client(settings, async |context| collect_info::run(&args, &context).await)
            }
            Command::Doctor(args) => {
                with_client(settings, async |context| Box::pin(fsadmin::doctor::run_at(args, &on_mount(context))).await)
            }
            Command::Master(args) => master::run(args, settings),
            Command::Worker(args) => worker::run(args, settings),
            Command::Proxy(args) => proxy::run(&args, &settings),
            Command::S3key(command) => with_client(settings, async |context| command.run(&context).await),
            Command::User(command) => with_client(settings, async |context| command.run(&context).await),
            Command::Group(command) => with_client(settings, async |context| command.run(&context).await),
            Command::Relay(args) => relay::run(args, settings),
            Command::Csi(args) => csi::run(args, settings),
            Command::Kubernetes(args) => kubernetes::run(args, settings),
            Command::Cert(args) => cert::run(args, settings),
            Command::Top(args) => top::run(&args, settings),
            Command::Token(args) => token::run(args, settings),
            Command::Local(args) => local::run(args, settings),
            Command::Format(args) => format::run(&args, &settings),
            Command::FormatMaster(args) => format::run_master(&args, &settings),
            Command::FormatWorker(args) => format::run_worker(&args, &settings),
            Command::MigrateJournal(args) => migrate_journal::run(&args, &settings),
            Command::Mount(args) => mount::run(&args, settings),
            Command::Umount(args) => umount::run(&args, &settings),
            Command::Fuse(command) => command.run(settings),
            Command::Fs(command) => with_client(settings, async |context| command.run(&on_mount(context)).await),
            Command::Ns(command) => with_client(settings, async |context| command.run(&context).await),
            Command::Limit(command) => with_client(settings, async |context| command.run(&context).await),
            Command::Job(command) => with_client(settings, async |context| command.run(&on_mount(context)).await),
            Command::Table(command) => with_client(settings, async |context| command.run(&on_mount(context)).await),
            Command::Fsadmin(command) => with_client(settings, async |context| command.run(&on_mount(context)).await),
            Command::Completions(_) | Command::Version(_) | Command::Docs(_) => {
                unreachable!("these commands are handled before the settings are loaded")
            }
        }
    }
}

/// Runs a client command on a new runtime, after printing any warnings about the settings.
fn with_client(settings: Settings, command: impl AsyncFnOnce(Context) -> CommandResult) -> CommandResult {
    logging::start("warn", None, "client")?;
    for warning in settings.warnings() {
        eprintln!("goosefs: {warning}");
    }
    // A shared site file can hold dozens of ignored keys, and every command prints them, so they share one line.
    let keys = settings.not_applied().into_iter().map(|(key, _)| key);
    let keys = keys.filter(|key| key.starts_with("goosefs.user.")).collect::<Vec<_>>().join(", ");
    if !keys.is_empty() {
        eprintln!("goosefs: these settings are ignored or adjusted (`goosefs getConf` explains why): {keys}");
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().context("cannot start threads")?;
    let context = Context::new(settings);
    let result = runtime.block_on(command(context.clone()));
    // A command that has failed may still have changed some files.
    context.changes.forget();
    if let Some(fs) = context.connection.get() {
        runtime.block_on(fs.report_fallback_reads());
    }
    result
}

/// The settings and the lazily opened cluster connection of a client command.
#[derive(Clone)]
pub struct Context {
    pub settings: Settings,
    /// The mount whose cluster the settings describe.
    pub mount_point: Option<PathBuf>,
    connection: Arc<OnceCell<FileSystem>>,
    /// Shared by all contexts of a command.
    changes: Arc<place::Changes>,
}

impl Context {
    pub fn new(settings: Settings) -> Context {
        Context { settings, mount_point: None, connection: Arc::default(), changes: Arc::default() }
    }

    /// Returns the context in which this command reaches the cluster of a mount.
    fn through(&self, mount: &place::OnMount) -> Context {
        let mount_point = Some(mount.mount_point.clone());
        Context { mount_point, changes: self.changes.clone(), ..Context::new(mount.settings.clone()) }
    }

    /// Connects to the configured masters.
    pub async fn connect(&self) -> anyhow::Result<FileSystem> {
        self.connect_at(&[]).await
    }

    /// Connects to the cluster that `paths` name, or else to the configured one. Later calls share the connection.
    ///
    /// Errors: the paths of this or an earlier call belong to different clusters.
    pub async fn connect_at(&self, paths: &[&PathArg]) -> anyhow::Result<FileSystem> {
        let connect = async || {
            let security = crate::settings::tls::start(&self.settings, rpc::security::Role::User)?;
            Box::pin(target::connect(&self.settings, &security, paths)).await
        };
        let fs = self.connection.get_or_try_init(connect).await?;
        Box::pin(target::check(fs, paths)).await?;
        Ok(fs.clone())
    }
}

/// A path inside GooseFS: `/a/b`, or `gfs://host:9200/a/b`.
#[derive(Clone, Debug)]
pub struct PathArg {
    pub masters: Vec<(String, u16)>,
    pub path: GfsPath,
    /// Restricts wildcard matches to directories.
    pub trailing_slash: bool,
}

impl From<GfsPath> for PathArg {
    fn from(path: GfsPath) -> PathArg {
        PathArg { masters: Vec::new(), path, trailing_slash: false }
    }
}

impl std::str::FromStr for PathArg {
    type Err = String;
    fn from_str(text: &str) -> Result<PathArg, String> {
        let rest = ["gfs://", "goosefs://"].iter().find_map(|scheme| text.strip_prefix(scheme));
        if rest.is_none() && !text.starts_with('/') && text.contains("://") {
            return Err("expected a GooseFS path, not a store's URI; `goosefs ns ls` shows each store's path".into());
        }
        let (authority, path) = match rest {
            Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
            None => ("", text),
        };
        let path = if rest.is_some() && path.is_empty() { "/" } else { path };
        let masters = authority
            .split(',')
            .filter(|address| !address.is_empty())
            .map(|address| crate::settings::value::address(address).ok_or(address))
            .collect::<Result<_, _>>()
            .map_err(|address| format!("{address:?} is not a master's address such as host:9200"))?;
        Ok(PathArg {
            masters,
            path: GfsPath::parse(path).map_err(|e| e.to_string())?,
            trailing_slash: path.ends_with('/'),
        })
    }
}

fn parse_key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok((key.trim().to_owned(), value.trim().to_owned())),
        Some(_) | None => Err("expected key=value".into()),
    }
}

/// Long options that Tencent's GooseFS spells with a single dash.
const SINGLE_DASH_OPTIONS: [&str; 8] =
    ["-address", "-all", "-apply", "-dryrun", "-ignoreCap", "-live", "-lost", "-set"];

/// Rewrites the arguments for clap: moves all `-D` settings to the front, adds a second dash to single-dash long
/// options, and turns the mount options that stand for flags into those.
pub fn normalize_arguments(mut args: impl Iterator<Item = OsString>) -> impl Iterator<Item = OsString> {
    let program: Vec<OsString> = args.next().into_iter().collect();
    let (mut definitions, mut rest) = (Vec::new(), Vec::new());
    while let Some(argument) = args.next() {
        match argument.to_str() {
            Some("--") => {
                rest.push(argument);
                rest.extend(args.by_ref());
            }
            Some("-D") => definitions.extend([argument].into_iter().chain(args.next())),
            Some(text) if text.starts_with("-D") => definitions.push(argument),
            Some(text) if SINGLE_DASH_OPTIONS.contains(&text) => rest.push(format!("-{text}").into()),
            Some(_) | None => rest.push(argument),
        }
    }
    if rest.first().is_some_and(|command| command == "mount") {
        rest = mount::flags::from_options(rest);
    }
    program.into_iter().chain(definitions).chain(rest)
}

/// Options common to all servers.
#[derive(clap::Args, Debug)]
pub struct ServerArgs {
    /// Also write the log to a file in this directory
    #[arg(long, value_name = "DIR")]
    pub log_dir: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn command_tree_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_has_help_with_an_example() {
        fn check(command: &clap::Command) {
            for sub in command.get_subcommands().filter(|sub| !sub.is_hide_set()) {
                assert!(sub.get_about().is_some(), "{} has no description", sub.get_name());
                if !sub.has_subcommands() {
                    let example = sub.get_after_help().map(ToString::to_string).unwrap_or_default();
                    assert!(example.contains("Example"), "{} has no example", sub.get_name());
                }
                check(sub);
            }
        }
        check(&Cli::command());
    }

    #[test]
    fn paths_may_name_masters() {
        let parse = |text: &str| text.parse::<PathArg>().map(|p| (p.masters.len(), p.path.to_string()));
        assert_eq!(parse("/a//b/"), Ok((0, "/a/b".into())));
        assert_eq!(parse("gfs://h1:9200,h2:9200/a"), Ok((2, "/a".into())));
        assert_eq!(parse("goosefs://h1:9200"), Ok((1, "/".into())));
        assert_eq!(parse("gfs:///a"), Ok((0, "/a".into())));
        assert_eq!(parse("gfs://h1/a"), Err("\"h1\" is not a master's address such as host:9200".into()));
        assert!(parse("a/b").is_err_and(|error| error.contains("is not absolute")));
        assert!(parse(&format!("/{}", "x/".repeat(1000))).is_err_and(|error| error.contains("levels")));
    }

    #[test]
    fn settings_are_accepted_anywhere_and_single_dash_options_parse() {
        let parse = |args: &[&str]| Cli::try_parse_from(normalize_arguments(args.iter().map(OsString::from)));
        let cli = parse(&["goosefs", "-Da=1", "fs", "ls", "-Dgoosefs.x=y=z", "/", "-D", "b=2"]).expect("parses");
        assert_eq!(cli.define, [("a", "1"), ("goosefs.x", "y=z"), ("b", "2")].map(|(k, v)| (k.into(), v.into())));
        parse(&["goosefs", "fsadmin", "report", "capacity", "-live"]).expect("parses");
        assert!(parse(&["goosefs", "-Dx", "version"]).is_err());
    }

    #[test]
    fn fuzz_path_argument() {
        let samples = ["/a/b", "gfs://host:9200/a", "goosefs://h:1,[::1]:2/x", "gfs://"];
        testkit::fuzz::fuzz("path_argument", &samples.map(|text| text.as_bytes().to_vec()), |bytes| {
            let Ok(argument) = String::from_utf8_lossy(bytes).parse::<PathArg>() else { return };
            assert!(argument.path.as_str().starts_with('/'));
        });
    }
}
