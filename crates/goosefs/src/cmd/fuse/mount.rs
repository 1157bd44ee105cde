//! `goosefs fuse mount`

use super::{background, config};
use crate::cmd::role::{self, StopSignals};
use crate::cmd::{CommandResult, PathArg, place, target};
use crate::logging;
use crate::settings::{Settings, Source, tls};
use ::fuse::{Config, Launch, Mount, Options};
use anyhow::Context;
use rpc::security::Role;
use std::ffi::OsString;
use std::fs::File;
use std::path::PathBuf;
use std::process::ExitCode;

const HELP: &str = "Mount options:
  ro                        read-only
  allow_other, allow_root   admit other users, each with their own permissions
  any_user                  admit all users, with the permissions of the mount's user
  attr_timeout=SECONDS      how long attributes are cached (default 1)
  entry_timeout=SECONDS     how long names are cached (default 1)
  hard                      wait out an outage instead of failing with EIO
  nocto                     let read-only opens use cached attributes
  direct_io                 bypass the kernel's page cache
  passthrough               with ro: the kernel reads the local worker's files
  local_lock                keep flock and fcntl locks on this mount only
  uid=ID, gid=ID            show all files as this user's or group's
  file_mode=MODE, dir_mode=MODE, umask=MASK
                            show all files, or all directories, with this octal mode
  max_readahead=BYTES, max_read=BYTES, fsname=NAME, kernel_cache, noexec, sync,
  default_permissions, auto_unmount
  goosefs.KEY=VALUE         any setting

Examples:
  goosefs fuse mount /mnt/data /data
  goosefs fuse mount -o ro,allow_other /mnt/train gfs://m1:9200/data/train";

#[derive(clap::Args, Debug)]
#[command(after_help = HELP)]
pub struct Args {
    /// Mount options, separated by commas; may be repeated
    #[arg(short = 'o', value_name = "OPTIONS")]
    options: Vec<String>,
    /// Serve in the foreground and log to standard error
    #[arg(short, long)]
    foreground: bool,
    /// An existing local directory
    #[arg(value_name = "MOUNTPOINT")]
    mount_point: PathBuf,
    /// The GooseFS directory; masters named in a gfs:// path override the settings
    #[arg(default_value = "/")]
    path: PathArg,
}

pub fn run(args: Args, settings: Settings) -> CommandResult {
    mount(args, settings).inspect_err(|error| {
        if ::fuse::is_supervised() {
            ::fuse::report_failure(types::sentence(error.as_ref()));
        }
    })
}

fn mount(args: Args, mut settings: Settings) -> CommandResult {
    let config = configure(args.options.join(",").parse()?, args.mount_point, args.path, &mut settings)?;
    prepare_process(&settings)?;
    if ::fuse::is_supervised() {
        let security = tls::start(&settings, Role::Mount)?;
        return role::run_logged(&settings, || Ok(async { Ok(Box::pin(::fuse::serve(config, security)).await?) }));
    }
    if !args.foreground && !background::is_this_process() {
        return background::spawn();
    }
    run_supervisor(&config, settings, std::env::args_os().skip(1).collect(), || ())
}

/// Applies the settings among the mount options, and builds the mount's configuration.
pub fn configure(
    options: Options,
    mount_point: PathBuf,
    path: PathArg,
    settings: &mut Settings,
) -> anyhow::Result<Config> {
    for (key, value) in &options.settings {
        settings.set_by_option("-o", key, value)?;
    }
    anyhow::ensure!(
        settings.word_if_set(tls::TOKEN).is_none()
            || !matches!(settings.source(tls::TOKEN), Source::Flag | Source::Option(_)),
        "every user could read {} on the mount's command line; set {} instead",
        tls::TOKEN,
        tls::TOKEN_FILE
    );
    let mut config = config::build(settings, mount_point, path.path, options)?;
    config.spool_dir = std::path::absolute(&config.spool_dir)?;
    target::use_masters(&mut config.cluster, &path.masters);
    config.cluster_settings = place::describe_cluster(settings, &config.cluster);
    Ok(config)
}

pub fn prepare_process(settings: &Settings) -> anyhow::Result<()> {
    disable_huge_pages();
    // fuser warns about each optional request that it declines for us.
    let is_debug = settings.switch("goosefs.fuse.debug.enabled");
    logging::start(if is_debug { "info,fuse=debug,fuser=debug" } else { "info,fuser=error" }, None, "fuse")
}

/// Huge pages would round the heap of each thread up to several MiB, outside the memory budget.
pub fn disable_huge_pages() {
    if let Err(error) = nix::sys::prctl::set_thp_disable(true) {
        tracing::debug!(%error, "cannot disable transparent huge pages");
    }
}

/// Makes this process a supervisor, whose daemons run with `arguments`.
pub fn run_supervisor(
    config: &Config,
    mut settings: Settings,
    arguments: Vec<OsString>,
    on_mounted: impl FnOnce(),
) -> CommandResult {
    settings.set_default("goosefs.logs.dir", "${goosefs.home}/logs")?;
    let is_detached = background::is_this_process();
    let log = is_detached.then(|| background::open_log(&settings.path("goosefs.logs.dir"))).transpose()?;
    let launch = launch(arguments, log.as_ref())?;
    let on_mounted = || {
        if is_detached && let Err(error) = std::env::set_current_dir("/") {
            tracing::warn!(%error, "cannot leave the working directory");
        }
        on_mounted();
    };
    // The supervisor keeps a descriptor of each file in the spool.
    role::raise_open_file_limit();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(Box::pin(supervise(config, launch, log.as_ref(), on_mounted)));
    runtime.shutdown_background();
    outcome
}

pub fn launch(arguments: Vec<OsString>, log: Option<&File>) -> anyhow::Result<Launch> {
    let launch = Launch::new(background::program()?, arguments, log.map(File::try_clone).transpose()?);
    Ok(if log.is_some() { launch.detached() } else { launch })
}

/// Mounts, and supervises until the unmount. With a `log`, the process detaches after it has called `on_mounted`.
pub async fn supervise(
    config: &Config,
    launch: Launch,
    log: Option<&File>,
    on_mounted: impl FnOnce(),
) -> CommandResult {
    let path = &config.root;
    let mount_point = config.mount_point.display();
    crate::streams::make_output_optional();
    let mut stop = StopSignals::listen()?;
    // Listening ignores the signal, which tools that rotate logs send.
    let _hangup = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup())?;
    let mut mount = match stop.run_until_signal(Mount::start(config, launch)).await {
        None => return Ok(ExitCode::SUCCESS),
        Some(Err(::fuse::Error::DaemonFailed)) => return Ok(ExitCode::FAILURE),
        Some(started) => started?,
    };
    on_mounted();
    log.map(background::detach).transpose().context("cannot detach from the terminal")?;
    tracing::info!(%path, %mount_point, "mounted");
    if let Err(error) = background::notify_service_manager() {
        tracing::warn!(%error, "cannot tell the service manager that the mount is ready");
    }
    let ended = match stop.run_until_signal(mount.ended()).await {
        Some(ended) => Some(ended),
        None => {
            tracing::info!(%mount_point, "waiting for open files; send a second signal to exit immediately");
            mount.unmount_when_idle();
            stop.run_until_signal(mount.ended()).await
        }
    };
    if ended.transpose()?.is_none() {
        mount.detach()?;
        anyhow::bail!("files in {mount_point} were still open; uncommitted changes are lost");
    }
    tracing::info!(%mount_point, "unmounted");
    Ok(ExitCode::SUCCESS)
}
