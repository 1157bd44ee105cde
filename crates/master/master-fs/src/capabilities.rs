//! Records the capabilities of stores with their mounts, so that every server and the next leader know them.

use crate::FileSystem;
use master_shared::error::Error;
use meta::{LEVEL_STORE_IDENTITY, LEVEL_STORES, NativeOp, Op, RecordCapabilities, StoreCapabilities};
use std::time::Duration;
use types::{MountId, Principal, Quirks};
use ufs::StoreUri;

/// The interval between checks for new quirks. A check reads only memory.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs for as long as this master leads.
pub async fn run(fs: &FileSystem) {
    let mut has_all_records = false;
    loop {
        if !has_all_records && fs.shared().feature_level() >= LEVEL_STORES {
            has_all_records = record_missing(fs).await.is_ok();
        }
        for mount in fs.stores.open_mounts() {
            if let Err(error) = record_changes(fs, mount).await {
                tracing::debug!(%mount, %error, "cannot record the capabilities of a store; retrying");
            }
            if let Err(error) = record_directory(fs, mount).await {
                tracing::debug!(%mount, %error, "cannot record the directory of a store; retrying");
            }
        }
        fs.shared().sleep(INTERVAL).await;
    }
}

/// Gives a record to each mount that has none, if the feature level allows it. Opens no store.
pub(crate) async fn record_missing(fs: &FileSystem) -> Result<(), Error> {
    if fs.shared().feature_level() < LEVEL_STORES {
        return Ok(());
    }
    for mount in fs.mounts().await? {
        if mount.capabilities.is_none()
            && let Ok(uri) = StoreUri::parse(&mount.uri)
        {
            let capabilities = StoreCapabilities {
                has_modes: uri.scheme.has_modes(),
                is_remote: uri.scheme.is_remote(),
                quirks: Quirks::NONE,
                revision: 0,
            };
            record(fs, mount.id, capabilities).await?;
        }
    }
    Ok(())
}

async fn record_changes(fs: &FileSystem, id: MountId) -> Result<(), Error> {
    let shared = fs.shared();
    let Some(mount) = shared.read_any(|read| meta::mount(read, id))? else { return Ok(()) };
    let recorded = mount.store_capabilities();
    // Another leader may have recorded quirks since this master opened the store.
    fs.stores.add_quirks(id, recorded.revision, recorded.quirks);
    if shared.feature_level() >= LEVEL_STORES
        && let Some(found) = fs.stores.capabilities(id)
        && mount.capabilities != Some(found)
    {
        record(fs, id, found).await?;
        shared.registry.lock().announce_mounts(shared.applied());
    }
    Ok(())
}

/// Records which directory this leader uses for a local store, so that the next one can compare its own.
async fn record_directory(fs: &FileSystem, mount: MountId) -> Result<(), Error> {
    if fs.shared().feature_level() >= LEVEL_STORE_IDENTITY
        && let Some(identity) = fs.stores.unrecorded_directory(mount)?
    {
        fs.handle
            .submit(&Principal::system(), None, Op::Native(NativeOp::RecordStoreDirectory(mount, identity)))
            .await?;
        tracing::info!(%mount, "recorded the directory of a local store");
    }
    Ok(())
}

async fn record(fs: &FileSystem, mount: MountId, capabilities: StoreCapabilities) -> Result<(), Error> {
    let op = Op::RecordCapabilities(RecordCapabilities { mount, capabilities });
    fs.handle.submit(&Principal::system(), None, op).await?;
    Ok(())
}
