//! `goosefs migrateJournal`

use super::{CommandResult, role};
use crate::settings::{Settings, roles};
use ::master::{Migration, migrate_to_raft};
use rpc::{SystemClock, SystemEntropy};
use std::sync::Arc;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Stop all masters, give them their Raft settings, and run this on each. It seals the shared journal \
                  permanently, and can be repeated after an interruption. See docs/reference/zookeeper.md.\n\n\
                  Example:\n  goosefs migrateJournal --from hdfs://namenode:8020/goosefs/journal && goosefs master"
)]
pub struct Args {
    /// The shared journal: the previous value of goosefs.master.journal.folder
    #[arg(long, value_name = "URI")]
    from: String,
}

pub fn run(args: &Args, settings: &Settings) -> CommandResult {
    role::run("migrateJournal", None, settings, || {
        let (config, from) = (roles::master(settings)?, roles::journal_store(settings, args.from.clone()));
        Ok(async move {
            let journal = config.journal_dir.display();
            match Box::pin(migrate_to_raft(&config, &from, Arc::new(SystemClock), Arc::new(SystemEntropy))).await? {
                Migration::Done(index) => {
                    println!("Sealed {} at index {}, and created the Raft journal {journal}", from.uri, index.0);
                }
                Migration::AlreadyDone => println!("This master is already migrated to {journal}"),
            }
            Ok(())
        })
    })
}
