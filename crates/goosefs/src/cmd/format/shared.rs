//! `formatMaster` in ZooKeeper mode. It creates the shared journal once, and never deletes one.

use super::{FormatOptions, InitialState, create_root_store, is_empty};
use crate::progress;
use crate::settings::Settings;
use ::master::{JournalStore, MasterConfig, SharedFormat};
use anyhow::{Context as _, bail};
use rpc::{SystemClock, SystemEntropy};
use std::sync::Arc;

pub(super) fn format(
    options: &FormatOptions,
    initial_state: InitialState<'_>,
    config: &MasterConfig,
    store: &JournalStore,
    settings: &Settings,
) -> anyhow::Result<()> {
    if matches!(initial_state, InitialState::Joining) {
        bail!("--join applies only to Raft; in ZooKeeper mode, copy the cluster key and start the new master");
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().context("cannot start threads")?;
    let _entered = runtime.enter();
    let journal = SharedFormat::new(config, store, Arc::new(SystemClock), Arc::new(SystemEntropy))?;
    let (uri, metastore) = (journal.uri(), config.metastore_dir.display());
    if runtime.block_on(journal.exists())? {
        if options.skip {
            println!("{uri} is already formatted");
        } else if options.force && matches!(initial_state, InitialState::Empty) {
            journal.clear_metastore()?;
            println!("Cleared {metastore}; the master rebuilds it from {uri}, which is unchanged");
        } else {
            bail!(
                "cannot format the master: {uri} (goosefs.master.journal.folder) already holds a shared journal. A \
                 master joins it without a format; for a new cluster, choose an empty folder"
            );
        }
        return Ok(());
    }
    if !is_empty(&config.metastore_dir)? {
        if options.skip || !options.confirm_removal(&format!("the metadata {metastore}"))? {
            bail!(
                "cannot format the master: {uri} holds no journal, but {metastore} (goosefs.master.metastore.dir) is \
                 not empty; check that the journal's store is mounted, or delete the metadata with --force"
            );
        }
        journal.clear_metastore()?;
    }
    create_root_store(config, settings)?;
    if let InitialState::FromBackup(file) = initial_state {
        let bar = progress::byte_counter("restore");
        let restored = runtime.block_on(Box::pin(journal.restore(file, |bytes| bar.set_position(bytes))));
        bar.finish_and_clear();
        super::restored::print(&restored?, file);
    } else {
        runtime.block_on(journal.create())?;
    }
    println!("Formatted the shared journal {uri}");
    Ok(())
}
