//! Applies changed settings of the root store, such as a rotated credential, through the log.
//!
//! A master compares its configuration with the log once per start, when it first leads. It proposes different
//! settings only after the store has accepted them, so a revoked key in an old site file never replaces a working one.

use crate::FileSystem;
use master_driver::Handle;
use master_shared::config::MasterConfig;
use master_shared::error::Error;
use master_ufs::opener::{probe_store, settings_error, split_secrets};
use master_ufs::stores::Stores;
use meta::{LEVEL_UFS_SAFETY, Mount, Op, UpdateRootMount};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use types::{Principal, Secret};
use ufs::StoreTarget;

/// Interval between checks for leadership and the feature level.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Delay after a temporary failure of the store.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Returns the configured properties and secrets of the root store.
pub fn configured(config: &MasterConfig) -> (BTreeMap<String, String>, BTreeMap<String, Secret>) {
    let (properties, mut secrets) = split_secrets(config.root_properties.clone().into_iter().collect());
    secrets.extend(config.root_secrets.clone());
    (properties, secrets)
}

/// Returns the root mount. Fails with `NotYet` while some master of the group cannot apply an update of it.
pub async fn updatable_root(handle: &Handle) -> Result<Arc<Mount>, Error> {
    let root = handle.read(|read| meta::mount(read, meta::ROOT_MOUNT)).await?;
    let level = handle.shared.counters().map_or(0, |counters| counters.rules);
    if level < LEVEL_UFS_SAFETY {
        return Err(Error::NotYet(format!(
            "updating the root store requires feature level {LEVEL_UFS_SAFETY}, but the cluster is at {level}; \
             upgrade the other masters first"
        )));
    }
    root.ok_or(Error::Starting("the root store is not mounted yet"))
}

/// Runs until the log holds the configured settings or the store has rejected them. Cancel-safe.
pub async fn reconcile(fs: FileSystem, stores: Arc<Stores>) {
    loop {
        let delay = match apply(&fs, &stores).await {
            Ok(()) => return,
            Err(error) if error.is_master_failure() => POLL_INTERVAL,
            Err(error) if error.is_final() => {
                tracing::error!(%error, "the root store rejects the configured settings; keeping the previous ones");
                return;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot verify the changed settings of the root store; retrying");
                RETRY_DELAY
            }
        };
        tokio::time::sleep(delay).await;
    }
}

async fn apply(fs: &FileSystem, stores: &Stores) -> Result<(), Error> {
    let shared = &fs.handle.shared;
    let (properties, secrets) = configured(&shared.config);
    if properties.is_empty() && secrets.is_empty() {
        return Ok(());
    }
    shared.must_lead()?;
    let root = updatable_root(&fs.handle).await?;
    let properties = ufs::keep_address(&root.uri, &root.properties, &properties).map_err(settings_error)?;
    if root.properties == properties && stores.unseal(&root).is_ok_and(|current| current == secrets) {
        return Ok(());
    }
    if ufs::names_profile(&properties) {
        shared.check_feature(meta::Feature::STORE_PROFILES)?;
    }
    probe_store(&StoreTarget::existing(&root.uri, &properties, &secrets).map_err(settings_error)?).await?;
    let op = UpdateRootMount { properties, secrets: fs.seal(&secrets) };
    fs.handle.submit(&Principal::system(), None, Op::UpdateRootMount(op)).await?;
    shared.registry.lock().announce_mounts(shared.applied());
    tracing::info!(uri = root.uri, "applied the changed settings of the root store");
    Ok(())
}
