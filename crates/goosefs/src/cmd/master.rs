//! `goosefs master`

use super::role::{self, DRAIN_TIMEOUT, StopSignals};
use super::{CommandResult, ServerArgs};
use crate::settings::{Settings, roles, tls};
use ::master::{Ended, Master};
use rpc::security::Role;
use rpc::{ClusterKey, SystemClock, SystemEntropy};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::sync::Arc;

/// The binary of this process, which stays executable after its file was removed.
const RUNNING_BINARY: &str = "/proc/self/exe";

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs formatMaster && goosefs master --log-dir /var/log/goosefs")]
pub struct Args {
    #[command(flatten)]
    server: ServerArgs,
    /// Continue as the only master after a majority of the group is permanently lost. Read
    /// docs/operate/losing-a-master.md first: changes that only the lost masters had are gone, and those masters must never restart
    #[arg(long = "recover-from-quorum-loss")]
    recover_from_quorum_loss: bool,
}

pub fn run(args: Args, settings: Settings) -> CommandResult {
    role::run("master", args.server.log_dir.as_deref(), &settings, || {
        let mut config = roles::master(&settings)?;
        config.security = tls::start(&settings, Role::Master)?;
        config.kerberos = ::settings::kerberos::acceptor(&settings)?;
        config.oidc = crate::settings::issuers::trusted(&settings)?;
        config.ui.doctor = Some(super::fsadmin::doctor::for_web_ui(&config));
        match &mut config.group {
            Some(group) => group.recover = args.recover_from_quorum_loss,
            None if args.recover_from_quorum_loss => {
                anyhow::bail!(
                    "--recover-from-quorum-loss applies only to a group of masters; start a single master without it"
                )
            }
            None => {}
        }
        let has_shared_journal = config.zookeeper.is_some();
        // The master itself reports a key that cannot be read.
        if config.group.is_some()
            && let Ok(key) = ClusterKey::load(&config.key_file)
        {
            tracing::info!("starting a master of {}", super::format::group_name(key.group_id()));
        }
        // Resolve the path now: once an upgrade has replaced the file, the kernel appends " (deleted)" to it.
        let program = std::env::current_exe().unwrap_or_else(|_| RUNNING_BINARY.into());
        Ok(async move {
            let mut stop = StopSignals::listen()?;
            let starting = Master::start(config, Arc::new(SystemClock), Arc::new(SystemEntropy));
            // A master that is waiting to be added to a group must still respond to stop signals.
            let Some(master) = stop.run_until_signal(starting).await else { return Ok(()) };
            let master = master?;
            let (rpc, web, internal) = (master.rpc_addr(), master.web_addr(), master.internal_addr());
            tracing::info!(%rpc, %web, %internal, "master ready");
            let failed = async {
                match master.ended().await {
                    Ended::Failed(reason) => reason,
                    Ended::Reopen => restart_process(&program, has_shared_journal),
                }
            };
            let served = stop.wait(failed).await;
            let stopped = stop.while_stopping(master.stop(DRAIN_TIMEOUT)).await;
            served?;
            Ok(stopped?)
        })
    })
}

/// Replaces this process with a new run of `program`, with the same arguments. No old state stays open, and the new
/// start installs the snapshot or rejoins the shared journal. Returns only on failure, with the error message.
fn restart_process(program: &Path, has_shared_journal: bool) -> String {
    if !has_shared_journal {
        tracing::info!("restarting to install the snapshot");
    }
    let execute = |file: &Path| {
        let arguments = std::env::args_os().skip(1).filter(|arg| arg != "--recover-from-quorum-loss");
        std::process::Command::new(file).arg0(program).args(arguments).exec()
    };
    let error = execute(program);
    tracing::warn!(program = %program.display(), %error, "cannot execute the program; restarting the running binary");
    let error = execute(Path::new(RUNNING_BINARY));
    format!("cannot execute {RUNNING_BINARY} for a restart: {error}; restart the master")
}
