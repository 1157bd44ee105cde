//! `goosefs csi`, which connects the CSI driver to FUSE mounts.

mod controller;
mod health;
mod mounts;
mod plugin;

use super::CommandResult;
use super::role::{self, StopSignals};
use crate::logging;
use crate::settings::Settings;
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand, Debug)]
enum Command {
    /// Mount and unmount volumes for the kubelet; needs root
    Plugin(plugin::Args),
    /// Run the daemons of this node's volumes; needs the plugin's group
    Mounts(mounts::Args),
    /// Create and delete the directories of claims; needs a superuser
    Controller(controller::Args),
}

pub fn run(args: Args, settings: Settings) -> CommandResult {
    logging::start("info,fuser=error", None, "csi")?;
    // Both processes of a node keep a descriptor of each file in the spools.
    role::raise_open_file_limit();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(async {
        let mut signals = StopSignals::listen()?;
        let stop = async {
            signals.run_until_signal(std::future::pending::<()>()).await;
        };
        match args.command {
            Command::Plugin(args) => Box::pin(plugin::run(args, stop)).await,
            Command::Mounts(args) => Box::pin(mounts::run(args, &settings, stop)).await,
            Command::Controller(args) => Box::pin(controller::run(args, &settings, stop)).await,
        }
    });
    runtime.shutdown_background();
    outcome.map(|()| ExitCode::SUCCESS)
}

fn mount_error(error: ::fuse::Error) -> ::csi::Error {
    match error {
        ::fuse::Error::Option { .. } => ::csi::Error::Invalid(error.to_string()),
        ::fuse::Error::RootMissing(_) | ::fuse::Error::NotMounted(_) => ::csi::Error::NotFound(error.to_string()),
        error => ::csi::Error::Mount(error.into()),
    }
}
