//! `goosefs validateConf` and `validateEnv`: the checks of a server's start, without starting or creating anything.

use super::CommandResult;
use super::checklist::Checklist;
use crate::settings::{Settings, network, roles, tls, value};
use ::master::MasterConfig;
use ::worker::WorkerConfig;
use anyhow::{Context as _, anyhow, ensure};
use nix::unistd::{AccessFlags, access};
use rpc::security::{Role, Security};
use rpc::{ClusterKey, WorkerToken};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::path::Path;
use std::time::Duration;

const STORE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Example:\n  goosefs validateConf\n\nNeeds no cluster. Exits with 1 if a master, worker or client would refuse the settings. `goosefs fsadmin report servers` compares the settings of running servers."
)]
pub struct ConfArgs {}

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs validateEnv\n  goosefs validateEnv worker\n\nRun it on each host, as the servers' account. It changes nothing, and exits with 1 if a check fails. `goosefs doctor` checks a running cluster."
)]
pub struct EnvArgs {
    /// The server to check this host for; local means both
    #[arg(value_enum, default_value = "local")]
    target: Target,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum, Debug)]
enum Target {
    Local,
    Master,
    Worker,
}

/// The configurations of the selected servers whose settings are valid.
#[derive(Default)]
struct Servers {
    master: Option<MasterConfig>,
    worker: Option<WorkerConfig>,
}

pub fn run_conf(settings: &Settings) -> CommandResult {
    let mut list = Checklist::default();
    check_settings(&mut list, settings, Target::Local);
    Ok(list.exit_code())
}

pub fn run_env(args: &EnvArgs, settings: &Settings) -> CommandResult {
    let mut list = Checklist::default();
    let servers = check_settings(&mut list, settings, args.target);
    if let Some(master) = &servers.master {
        check_master(&mut list, settings, master);
    }
    if let Some(worker) = &servers.worker {
        check_worker(&mut list, settings, worker);
    }
    Ok(list.exit_code())
}

fn check_settings(list: &mut Checklist, settings: &Settings, target: Target) -> Servers {
    let mut servers = Servers::default();
    let spelling = settings.check_for_server().and_then(|()| settings.check_new_paths());
    if list.record("names and values of the settings", spelling).is_none() {
        return servers;
    }
    settings.warnings().iter().for_each(|warning| list.warn(warning));
    settings.not_applied().iter().for_each(|(_, warning)| list.warn(warning));
    list.record("settings of a client", crate::settings::client::options(settings));
    if target == Target::Local && network::own_master_hostname(settings).is_none() {
        list.warn(format!("this host has no single entry in {}, so it was not checked as a master", network::GROUP));
    } else if target != Target::Worker {
        let config = tls::config(settings, Role::Master).and_then(|_| roles::master(settings));
        servers.master = list.record("settings of a master", config);
    }
    if target != Target::Master {
        let config = tls::config(settings, Role::Worker).and_then(|_| roles::worker(settings));
        servers.worker = list.record("settings of a worker", config);
    }
    servers
}

fn check_master(list: &mut Checklist, settings: &Settings, config: &MasterConfig) {
    for directory in [&config.journal_dir, &config.metastore_dir, &config.work_dir] {
        list.record(format!("master directory {}", directory.display()), writable(directory));
    }
    let raft = config.group.as_ref().map(|group| group.listen);
    let addresses = [config.rpc_addr, config.web_addr, config.internal_addr].into_iter().chain(raft);
    check_network(list, "master", &config.hostname, addresses);
    list.record("master TLS settings", load_security(settings, Role::Master));
    check_key(list, "master", ClusterKey::load(&config.key_file).map(drop));
    list.record("root store", reach_root_store(settings, config));
}

fn check_worker(list: &mut Checklist, settings: &Settings, config: &WorkerConfig) {
    for directory in config.directories.iter().map(|directory| &directory.path).chain([&config.work_dir]) {
        list.record(format!("worker directory {}", directory.display()), writable(directory));
    }
    check_network(list, "worker", &config.hostname, [config.rpc_addr, config.web_addr]);
    if let Some(security) = list.record("worker TLS settings", load_security(settings, Role::Worker)) {
        check_key(list, "worker", WorkerToken::for_plaintext(&config.key_file, &security).map(drop));
    }
}

fn check_network(list: &mut Checklist, role: &str, host: &str, addresses: impl IntoIterator<Item = SocketAddr>) {
    list.record(format!("{role} host name {host}"), (network::without_brackets(host), 0).to_socket_addrs());
    for address in addresses {
        let bound = TcpListener::bind(address).map_err(|error| match error.kind() {
            ErrorKind::AddrInUse => anyhow!("it is in use; if the {role} is already running, use `goosefs doctor`"),
            _ => error.into(),
        });
        list.record(format!("{role} port {address}"), bound);
    }
}

fn check_key(list: &mut Checklist, role: &str, loaded: Result<(), rpc::Error>) {
    match loaded {
        // This is normal before the first master is formatted.
        Err(missing @ rpc::Error::KeyMissing { .. }) => list.warn(format!("{role}: {missing}")),
        loaded => {
            list.record(format!("{role} key file"), loaded);
        }
    }
}

fn load_security(settings: &Settings, role: Role) -> anyhow::Result<Security> {
    Ok(Security::load(tls::config(settings, role)?)?)
}

fn reach_root_store(settings: &Settings, config: &MasterConfig) -> anyhow::Result<()> {
    // Formatting creates a root store inside the work directory.
    if Path::new(&config.root_ufs).starts_with(value::absolute_path(&settings.path("goosefs.work.dir"))?) {
        return writable(config.root_ufs.as_ref());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let check = async { ufs::open(&config.root_ufs, &config.root_properties, &config.root_secrets)?.check().await };
    let checked = runtime.block_on(async { tokio::time::timeout(STORE_TIMEOUT, check).await });
    // A call into a hung file system cannot be cancelled.
    runtime.shutdown_background();
    Ok(checked.with_context(|| format!("{} does not respond", config.root_ufs))??)
}

/// Fails unless this account can write in `directory`, or can create it.
fn writable(directory: &Path) -> anyhow::Result<()> {
    let directory = std::path::absolute(directory)?;
    let existing = directory.ancestors().find(|ancestor| ancestor.exists()).unwrap_or(&directory);
    ensure!(existing.is_dir(), "{} is not a directory", existing.display());
    access(existing, AccessFlags::W_OK | AccessFlags::X_OK).map_err(|errno| {
        let error = std::io::Error::from(errno);
        anyhow!("cannot write in {}: {error}; {}", existing.display(), types::remedy(&error))
    })
}
