//! `goosefs local`: a master, a worker and an S3 gateway in one process.

mod secure;

use super::role::{self, DRAIN_TIMEOUT, StopSignals};
use super::{CommandResult, ServerArgs, format};
use crate::settings::{Settings, proxy, roles, tls, value, zookeeper};
use ::master::{Master, MasterConfig};
use ::worker::{Env, Worker, WorkerConfig};
use anyhow::{Context as _, bail};
use rpc::security::Role;
use rpc::{SystemClock, SystemEntropy};
use s3::{Gateway, GatewayConfig};
use secure::Secured;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the worker may take to register.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Lets every local user create files and directories in `/`. The sticky bit protects them from other users.
const ROOT_MODE: u16 = 0o1777;
/// The space that the cache leaves for the journal's next segments and for the metastore, which may share its disk.
const MASTER_RESERVE_BYTES: u64 = 64 << 20;
/// The settings that `--dir` overrides, each with its path relative to that directory.
const STATE_PATHS: [(&str, &str); 5] = [
    ("goosefs.master.journal.folder", "journal"),
    ("goosefs.master.metastore.dir", "metastore"),
    ("goosefs.worker.tieredstore.level0.dirs.path", "cache"),
    ("goosefs.security.secret.key.file", "secret.key"),
    ("goosefs.logs.dir", "logs"),
];

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs local --dir /tmp/goose\n  goosefs local --dir /tmp/goose --secure\n  goosefs local --dir /tmp/goose --root-ufs s3://bucket/ -Ds3a.accessKeyId=... -Ds3a.secretKey=...\n\nListens on 127.0.0.1 unless goosefs.master.bind.host, goosefs.worker.bind.host and goosefs.proxy.web.bind.host are set. If the S3 port (9211) is taken, the gateway uses a free one and prints it.\n\n--dir overrides the site file and the environment for the work directory, journal, metastore, level 0 cache, key file and logs. Use -D to place one of them elsewhere."
)]
pub struct Args {
    /// Directory for all state; created and formatted on first start
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Under store to mount at /, or `none` to allow files only inside namespaces (default: DIR/ufs)
    #[arg(long = "root-ufs", value_name = "URI")]
    root_ufs: Option<String>,
    /// Require TLS and authentication, now and at later starts; writes DIR/tls and DIR/admin-site.properties
    #[arg(long)]
    secure: bool,
    #[command(flatten)]
    server: ServerArgs,
}

pub fn run(args: Args, mut settings: Settings) -> CommandResult {
    let directory = apply_local_settings(&args.dir, args.root_ufs.as_deref(), &mut settings)?;
    if settings.switch(zookeeper::ENABLED) {
        let reason = "`goosefs local` runs a single master; set it to false, or run `goosefs master`";
        return Err(settings.unusable(zookeeper::ENABLED, reason).into());
    }
    let secured = Secured::configure(&directory, args.secure, &mut settings)?;
    let log_dir = args.server.log_dir.clone();
    role::run("local", log_dir.as_deref(), &settings, || {
        if let Some(secured) = &secured {
            // Invalid settings must not leave the cluster marked as secured.
            roles::master(&settings)?;
            secured.prepare(&settings)?;
        }
        let Servers { master, worker, env } = Servers::configure(&settings)?;
        prepare(&master, &settings, &directory)?;
        let gateway = proxy::config(&settings).map_err(Into::into);
        Ok(serve(master, worker, gateway, env, directory, secured))
    })
}

/// The configurations of a master and a worker that share a process.
pub(super) struct Servers {
    pub master: MasterConfig,
    pub worker: WorkerConfig,
    pub env: Env,
}

impl Servers {
    pub fn configure(settings: &Settings) -> anyhow::Result<Servers> {
        let mut master =
            MasterConfig { root_mode: ROOT_MODE, ready_with_worker: true, group: None, ..roles::master(settings)? };
        master.security = tls::start(settings, Role::Master)?;
        master.kerberos = ::settings::kerberos::acceptor(settings)?;
        master.oidc = crate::settings::issuers::trusted(settings)?;
        master.ui.doctor = Some(super::fsadmin::doctor::for_web_ui(&master));
        let mut worker = roles::worker(settings)?;
        worker.reserve_bytes_min = MASTER_RESERVE_BYTES;
        worker.security = tls::start(settings, Role::Worker)?;
        worker.setting_warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        let started = settings.clone();
        let reload = move || Ok(started.reload()?);
        let env = Env { settings: roles::settings_reloader(settings, reload), ..Env::system() };
        Ok(Servers { master, worker, env })
    }
}

/// Adjusts the settings to keep all state below `path` and to run all roles on this machine. Returns the directory as
/// an absolute path.
pub(super) fn apply_local_settings(
    path: &Path,
    root_ufs: Option<&str>,
    settings: &mut Settings,
) -> anyhow::Result<PathBuf> {
    let directory = value::absolute_path(path).with_context(|| format!("cannot use {}", path.display()))?;
    let text = path_as_setting(&directory)?;
    settings.set_by_option("--dir", "goosefs.work.dir", text)?;
    for (key, relative_path) in STATE_PATHS {
        settings.set_by_option("--dir", key, format!("{text}/{relative_path}"))?;
    }
    match root_ufs {
        Some(uri) => settings.set_by_option("--root-ufs", "goosefs.master.mount.table.root.ufs", uri)?,
        None => settings.set_default("goosefs.master.mount.table.root.ufs", format!("{text}/ufs"))?,
    }
    for key in [
        "master.hostname",
        "master.bind.host",
        "master.web.bind.host",
        "worker.hostname",
        "worker.bind.host",
        "worker.web.bind.host",
        "proxy.web.bind.host",
    ] {
        settings.set_default(&format!("goosefs.{key}"), "127.0.0.1")?;
    }
    settings.share_host();
    // Keep segments small, because the first start fills a segment with zeros and every start scans one. The largest
    // entry is 4 MiB.
    settings.set_default("goosefs.master.journal.log.size.bytes.max", "8MB")?;
    Ok(directory)
}

pub(super) fn path_as_setting(path: &Path) -> anyhow::Result<&str> {
    let text = path.to_str().with_context(|| format!("cannot use {}: the name is not UTF-8", path.display()))?;
    if text.contains(',') || text.contains("${") {
        bail!("cannot use {text}: a comma and ${{ have a special meaning in settings; choose a path without them");
    }
    Ok(text)
}

/// Creates the directories and formats the master on the first start. Later starts reuse them.
fn prepare(master: &MasterConfig, settings: &Settings, directory: &std::path::Path) -> anyhow::Result<()> {
    format::create_directory(directory)?;
    if master.root_ufs == format!("{}/ufs", directory.display()) {
        format::create_directory(master.root_ufs.as_ref())?;
    }
    if format::is_empty(&master.journal_dir)? && format::is_empty(&master.metastore_dir)? {
        format::create_root_store(master, settings)?;
        ::master::format(master, &SystemEntropy, false)?;
        tracing::info!(directory = %directory.display(), "formatted a new cluster");
    }
    Ok(())
}

async fn serve(
    config: MasterConfig,
    worker: WorkerConfig,
    gateway: anyhow::Result<GatewayConfig>,
    env: Env,
    directory: PathBuf,
    secured: Option<Secured>,
) -> anyhow::Result<()> {
    let mut stop = StopSignals::listen()?;
    let (root_ufs, superuser) = (config.root_ufs.clone(), config.superuser.clone());
    let scheme = if config.security.dials_tls() { "https" } else { "http" };
    let master = Master::start(config, Arc::new(SystemClock), Arc::new(SystemEntropy)).await?;
    let rpc = connectable_address(master.rpc_addr());
    // The site file is written before the worker starts, so it exists once /readyz succeeds.
    let first_steps = match secured {
        Some(secured) => secured.write_admin_site(rpc),
        None => Ok(format!("Try: goosefs -Dgoosefs.master.rpc.addresses={rpc} fs ls /")),
    };
    let worker = WorkerConfig { masters: vec![connectable_address(master.internal_addr()).to_string()], ..worker };
    let worker = match Worker::start(worker, env).await {
        Ok(worker) => worker,
        Err(error) => {
            master.stop(Duration::ZERO).await?;
            return Err(error.into());
        }
    };
    // A gateway failure is not fatal, because the master and the worker are useful without it.
    let gateway = start_gateway(gateway, rpc, superuser).await;
    let s3 = match &gateway {
        Ok(gateway) => gateway.url().to_owned(),
        Err(error) => format!("not started: {}", types::sentence(error.as_ref())),
    };
    let served = match wait_for_registration(&master, &worker).await.and(first_steps) {
        Ok(first_steps) => {
            let welcome = welcome_message(&master, &worker, scheme, &s3, &root_ufs, &directory);
            print!("{welcome}\n{first_steps}\nStop with Ctrl-C.\n");
            stop.wait(master.failed()).await
        }
        Err(error) => Err(error),
    };
    let stopping = async {
        if let Ok(gateway) = gateway {
            gateway.stop(DRAIN_TIMEOUT).await;
        }
        // Stop the worker first, because it still reports its finished work to the master.
        worker.stop(DRAIN_TIMEOUT).await;
        master.stop(DRAIN_TIMEOUT).await?;
        anyhow::Ok(())
    };
    let stopped = stop.while_stopping(stopping).await;
    served?;
    stopped
}

/// Starts the gateway on its configured port, or else on a free one.
async fn start_gateway(
    config: anyhow::Result<GatewayConfig>,
    master: SocketAddr,
    superuser: String,
) -> anyhow::Result<Gateway> {
    let mut config = config?;
    config.cluster.client.masters = vec![(master.ip().to_string(), master.port())];
    config.cluster.client.user = superuser;
    match Gateway::start(config.clone()).await {
        Err(s3::Error::Listen { address, source }) => {
            tracing::info!(%address, cause = %source, "the S3 port is not available; using a free one");
            config.listen.set_port(0);
            Ok(Gateway::start(config).await?)
        }
        started => Ok(started?),
    }
}

pub(super) async fn wait_for_registration(master: &Master, worker: &Worker) -> anyhow::Result<()> {
    let deadline = Instant::now() + REGISTRATION_TIMEOUT;
    while master.live_workers() == 0 {
        if let Some(reason) = worker.refusal().await {
            bail!("the master rejected the worker: {reason}");
        }
        if Instant::now() >= deadline {
            bail!("the worker did not register within {} s; see the log for the cause", REGISTRATION_TIMEOUT.as_secs());
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Converts a listening address to an address that clients can connect to, by replacing a wildcard with loopback.
pub(super) fn connectable_address(address: SocketAddr) -> SocketAddr {
    match address.ip() {
        ip if !ip.is_unspecified() => address,
        std::net::IpAddr::V4(_) => SocketAddr::from(([127, 0, 0, 1], address.port())),
        std::net::IpAddr::V6(_) => SocketAddr::from((std::net::Ipv6Addr::LOCALHOST, address.port())),
    }
}

fn welcome_message(
    master: &Master,
    worker: &Worker,
    scheme: &str,
    s3: &str,
    root_ufs: &str,
    directory: &std::path::Path,
) -> String {
    let (rpc, web) = (connectable_address(master.rpc_addr()), connectable_address(master.web_addr()));
    format!(
        "GooseFS is ready.
  clients     gfs://{rpc}/        GOOSEFS_MASTER_ADDR={rpc}
  web UI      {scheme}://{web}/        log in with: goosefs fsadmin ui
  worker      {}
  health      http://{web}/readyz  http://{}/readyz
  S3          {s3}
  root store  {root_ufs}
  state       {}",
        connectable_address(worker.rpc_addr()),
        connectable_address(worker.web_addr()),
        directory.display(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Inputs;

    fn local_configs(flags: &[(&str, &str)], root_ufs: Option<&str>) -> (MasterConfig, WorkerConfig) {
        let flags = flags.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect();
        let mut settings = Settings::load(&Inputs { flags, ..Inputs::default() }).expect("valid settings");
        apply_local_settings(Path::new("/d"), root_ufs, &mut settings).expect("the local settings apply");
        (roles::master(&settings).expect("a master"), roles::worker(&settings).expect("a worker"))
    }

    #[test]
    fn state_is_below_the_directory_and_roles_use_loopback() {
        let (master, worker) = local_configs(&[], None);
        for path in [&master.journal_dir, &master.metastore_dir, &master.work_dir, &master.key_file, &worker.work_dir] {
            assert!(path.starts_with("/d"), "{}", path.display());
        }
        assert!(worker.directories.iter().all(|directory| directory.path.starts_with("/d")));
        assert_eq!(master.root_ufs, "/d/ufs");
        assert_eq!(master.rpc_addr, SocketAddr::from(([127, 0, 0, 1], 9200)));
        assert_eq!(worker.hostname, "127.0.0.1");
    }

    #[test]
    fn explicit_settings_override_local_defaults() {
        let flags = [
            ("goosefs.master.bind.host", "0.0.0.0"),
            ("goosefs.master.rpc.port", "0"),
            ("goosefs.worker.hostname", "w"),
        ];
        let (master, worker) = local_configs(&flags, Some("s3://b/"));
        assert_eq!(master.rpc_addr, SocketAddr::from(([0, 0, 0, 0], 0)));
        assert_eq!((worker.hostname.as_str(), master.root_ufs.as_str()), ("w", "s3://b/"));
        let (master, _) = local_configs(&[("goosefs.master.mount.table.root.ufs", "/elsewhere")], None);
        assert_eq!(master.root_ufs, "/elsewhere");
    }

    #[test]
    fn journal_segments_are_small_unless_a_size_is_set() {
        assert_eq!(local_configs(&[], None).0.segment_bytes, 8 << 20);
        let (master, _) = local_configs(&[("goosefs.master.journal.log.size.bytes.max", "64MB")], None);
        assert_eq!(master.segment_bytes, 64 << 20);
    }

    #[test]
    fn wildcard_address_maps_to_loopback() {
        assert_eq!(connectable_address(SocketAddr::from(([0, 0, 0, 0], 7))), SocketAddr::from(([127, 0, 0, 1], 7)));
        assert_eq!(connectable_address(SocketAddr::from(([10, 0, 0, 1], 7))), SocketAddr::from(([10, 0, 0, 1], 7)));
    }
}
