//! `goosefs fsadmin`: one file per command.

mod backup;
pub(super) mod doctor;
mod journal;
mod locks;
mod metastore;
mod persist;
mod quarantine;
mod reload_worker;
mod report;
mod restored;
mod ui;
mod upgrade;
mod worker;

use super::{CommandResult, Context};

/// Administer the cluster
#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Back up the metadata of a running cluster
    Backup(backup::Args),
    /// Check the cluster for problems
    Doctor(doctor::Args),
    /// Manage the journal and the group of masters
    #[command(subcommand)]
    Journal(journal::Command),
    /// List the file locks that mounts hold
    Locks(locks::Args),
    /// Maintain the metadata database
    #[command(subcommand)]
    Metastore(metastore::Command),
    /// List, retry and resolve failed uploads
    #[command(subcommand)]
    Persist(persist::Command),
    /// List, export and drop the cached blocks of files that a restore or quorum recovery has lost
    #[command(subcommand)]
    Quarantine(quarantine::Command),
    /// Reload workers' site files to add, remove or resize cache directories without a restart
    #[command(name = "reloadWorker")]
    ReloadWorker(reload_worker::Args),
    /// Show cluster status and statistics
    Report(report::Args),
    /// List and confirm the rules that a restore has suspended
    #[command(subcommand)]
    Restored(restored::Command),
    /// Print a link that logs in to the web UI
    Ui(ui::Args),
    /// Finish an upgrade whose feature level is held
    #[command(subcommand)]
    Upgrade(upgrade::Command),
    /// Manage workers
    #[command(subcommand)]
    Worker(worker::Command),
}

impl Command {
    pub async fn run(self, context: &Context) -> CommandResult {
        match self {
            Command::Backup(args) => backup::run(&args, context).await,
            Command::Doctor(args) => doctor::run(&args, context).await,
            Command::Journal(command) => command.run(context).await,
            Command::Locks(args) => locks::run(&args, context).await,
            Command::Metastore(command) => command.run(context).await,
            Command::Persist(command) => command.run(context).await,
            Command::Quarantine(command) => command.run(context).await,
            Command::ReloadWorker(args) => reload_worker::run(&args, context).await,
            Command::Report(args) => report::run(&args, context).await,
            Command::Restored(command) => command.run(context).await,
            Command::Ui(args) => ui::run(&args, context).await,
            Command::Upgrade(command) => command.run(context).await,
            Command::Worker(command) => command.run(context).await,
        }
    }
}
