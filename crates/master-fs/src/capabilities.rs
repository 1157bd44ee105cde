//! Records the capabilities of stores with their mounts, so that every server and the next leader know them.

use crate::FileSystem;
use master_shared::error::Error;
use meta::{LEVEL_STORES, Op, RecordCapabilities};
use std::time::Duration;
use types::{MountId, Principal};

/// The interval between checks for new quirks. A check reads only memory.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs for as long as this master leads.
pub async fn run(fs: &FileSystem) {
    loop {
        for mount in fs.stores.open_mounts() {
            if let Err(error) = record_changes(fs, mount).await {
                tracing::debug!(%mount, %error, "cannot record the capabilities of a store; retrying");
            }
        }
        fs.shared().sleep(INTERVAL).await;
    }
}

async fn record_changes(fs: &FileSystem, id: MountId) -> Result<(), Error> {
    let shared = fs.shared();
    let Some(mount) = shared.read_any(|read| meta::mount(read, id))? else { return Ok(()) };
    let recorded = mount.store_capabilities();
    // Another leader may have recorded quirks since this master opened the store.
    fs.stores.add_quirks(id, recorded.revision, recorded.quirks);
    if shared.feature_level() >= LEVEL_STORES && fs.stores.capabilities(id).is_some_and(|found| found != recorded) {
        record(fs, id).await?;
        shared.registry.lock().announce_mounts(shared.applied());
    }
    Ok(())
}

/// Records the capabilities of a mount's store, if the feature level allows it.
pub(crate) async fn record(fs: &FileSystem, mount: MountId) -> Result<(), Error> {
    if fs.shared().feature_level() >= LEVEL_STORES
        && let Some(capabilities) = fs.stores.capabilities(mount)
    {
        let op = Op::RecordCapabilities(RecordCapabilities { mount, capabilities });
        fs.handle.submit(&Principal::system(), None, op).await?;
    }
    Ok(())
}
