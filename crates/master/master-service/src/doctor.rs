//! Collects the findings of `fsadmin doctor` about persists, under stores and settings.

use futures::future::join_all;
use master_driver::Handle;
use master_shared::Shared;
use master_shared::error::Error;
use master_shared::workers::registry::State;
use master_shared::yielding::ENTRIES_PER_STEP;
use master_ufs::stores::Stores;
use meta::{Mount, Persist};
use proto::admin::{FailedPersist, FailedPersistsResponse, SettingWarning, StoreFailure, StoreQuirksEntry};
use std::collections::BTreeMap;
use std::time::Duration;
use types::{GfsPath, MountId};

/// A persist is reported after this many failures. Fewer are normal during a failover.
const REPEATED_FAILURES: u32 = 3;
/// Maximum files listed, which bounds the size of the response.
const LISTED_FILES: usize = 1_000;
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Lists the files whose persist is parked or fails repeatedly. Cost: a scan of the pending persists.
pub async fn failed_persists(handle: &Handle) -> Result<FailedPersistsResponse, Error> {
    let (mut response, mut after) = (FailedPersistsResponse::default(), None);
    loop {
        let page = handle.read(|read| meta::persists(read, after, ENTRIES_PER_STEP)).await?;
        after = page.get(ENTRIES_PER_STEP - 1).map(|(container, _)| *container);
        for (container, persist) in page {
            if !has_failed(&persist) {
                continue;
            }
            if response.files.len() == LISTED_FILES {
                response.not_listed += 1;
            } else if let Some(file) = handle.read(|read| meta::by_container(read, container)).await? {
                response.files.push(failed_persist(&file.spot.path, persist));
            }
        }
        if after.is_none() {
            return Ok(response);
        }
        handle.shared.yield_queue.yield_step().await;
    }
}

pub fn has_failed(persist: &Persist) -> bool {
    persist.is_parked() || persist.failures >= REPEATED_FAILURES
}

pub fn failed_persist(path: &GfsPath, persist: Persist) -> FailedPersist {
    let parked = persist.is_parked();
    FailedPersist { path: path.to_string(), error: persist.last_error, failures: persist.failures, parked }
}

/// Sends one listing request to each store, concurrently, and returns the failures.
pub async fn check_stores(stores: &Stores, mounts: Vec<Mount>) -> Vec<StoreFailure> {
    let check = |mount: Mount| async move {
        let error = check_store(stores, &mount).await.err()?;
        Some(StoreFailure { path: mount.path.to_string(), ufs_uri: mount.uri, error })
    };
    join_all(mounts.into_iter().map(check)).await.into_iter().flatten().collect()
}

async fn check_store(stores: &Stores, mount: &Mount) -> Result<(), String> {
    let store = stores.get(mount.id).map_err(|error| error.message)?;
    let checked = tokio::time::timeout(CHECK_TIMEOUT, store.check()).await;
    checked.map_err(|_| format!("no successful response within {CHECK_TIMEOUT:?}"))?.map_err(|error| error.to_string())
}

/// Adds the stores whose metadata is served stale, with one entry per store. A store can be listable and still be slow
/// or refuse some paths.
pub fn add_stale_stores(failures: &mut Vec<StoreFailure>, mounts: Vec<Mount>, causes: &BTreeMap<MountId, String>) {
    const NOTE: &str = "serving stale metadata";
    for mount in mounts {
        let Some(cause) = causes.get(&mount.id) else { continue };
        let path = mount.path.to_string();
        match failures.iter_mut().find(|failure| failure.path == path) {
            Some(failure) => failure.error = format!("{}; {NOTE}", failure.error),
            None => failures.push(StoreFailure { path, ufs_uri: mount.uri, error: format!("{cause}; {NOTE}") }),
        }
    }
}

pub fn store_quirks(mounts: Vec<Mount>) -> Vec<StoreQuirksEntry> {
    let entry = |mount: Mount| {
        let quirks = mount.store_capabilities().quirks.bits();
        StoreQuirksEntry { path: mount.path.to_string(), ufs_uri: mount.uri, quirks }
    };
    mounts.into_iter().map(entry).filter(|entry| entry.quirks != 0).collect()
}

/// Returns the start-up warnings of this master and of the live workers.
pub fn setting_warnings(shared: &Shared) -> Vec<SettingWarning> {
    let (config, registry) = (&shared.config, shared.registry.lock());
    let master = (format!("master {}:{}", config.hostname, config.rpc_addr.port()), &config.setting_warnings);
    let live = registry.list().filter(|worker| worker.state == State::Live);
    let workers = live.map(|worker| (format!("worker {}:{}", worker.host, worker.rpc_port), &worker.setting_warnings));
    let mut warnings = Vec::new();
    for (server, texts) in std::iter::once(master).chain(workers) {
        warnings.extend(texts.iter().map(|text| SettingWarning { server: server.clone(), text: text.clone() }));
    }
    warnings
}
