//! Derives the root mount, the snapshot directories and the core's configuration from the master's configuration.

use super::start_error;
use journal::SegmentOptions;
use master_core::CoreConfig;
use master_fs::root_settings;
use master_ha::install::{Dirs, Installer};
use master_shared::config::MasterConfig;
use master_shared::error::Error;
use master_ufs::opener::{Opener, probe_store, settings_error};
use meta::{Format, MountSpec};
use rpc::ClusterKey;
use std::time::Duration;
use types::{ClusterId, LogIndex, Mode};

/// Timeout of the core's internal proposals.
const TASK_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the snapshot installer for this master's directories.
pub(super) fn installer<'a>(config: &'a MasterConfig, key: &ClusterKey) -> Installer<Dirs<'a>> {
    Installer {
        files: Dirs { journal: &config.journal_dir, metastore: &config.metastore_dir },
        cluster: key.group_id(),
        options: SegmentOptions { segment_bytes: config.segment_bytes },
    }
}

/// Returns the root mount's specification. A new namespace checks that the store is reachable, and an existing one that
/// its URI is unchanged.
pub(super) async fn root_mount(
    config: &MasterConfig,
    state: &dyn meta::Store,
    log_end: LogIndex,
    key: &ClusterKey,
    opener: &Opener,
) -> Result<MountSpec, Error> {
    let recorded = meta::mounts(state)?.into_iter().find(|mount| mount.path.is_root());
    let (properties, secrets) = root_settings::configured(config);
    let target = match &recorded {
        Some(root) => {
            // This fails only for invalid properties or a changed URI, which the next steps report.
            let kept = ufs::keep_address(&root.uri, &root.properties, &properties).unwrap_or(properties);
            ufs::StoreTarget::existing(&config.root_ufs, &kept, &secrets)
        }
        None => ufs::StoreTarget::resolve(&config.root_ufs, &properties, &secrets),
    };
    let target = target.map_err(settings_error)?;
    let uri = match &recorded {
        // After a crash the root mount may be only in the log, with a newer credential than the configured one.
        None if log_end == LogIndex(0) => probe_store(&target).await?.uri,
        Some(_) | None => opener
            .open(&config.root_ufs, &target.properties, &secrets)
            .map(|store| store.uri().to_owned())
            .map_err(start_error)?,
    };
    if let Some(recorded) = recorded.filter(|recorded| recorded.uri != uri) {
        return Err(Error::Start(format!(
            "the root of this namespace is {}, but goosefs.master.mount.table.root.ufs is {uri}; restore the setting, \
             or format a new cluster",
            recorded.uri
        )));
    }
    let seal = |secret: &types::Secret| key.seal(secret.expose(), master_ufs::stores::SECRET_CONTEXT.as_bytes());
    Ok(MountSpec {
        read_only: uri == ufs::StoreUri::NONE,
        uri,
        shared: false,
        properties: target.properties,
        secrets: secrets.iter().map(|(name, secret)| (name.clone(), seal(secret))).collect(),
        write_policy: None,
        read_policy: None,
    })
}

pub(crate) fn core_config(
    config: &MasterConfig,
    cluster: ClusterId,
    root: MountSpec,
    intent_rest: Duration,
) -> CoreConfig {
    CoreConfig {
        checkpoint_entries: config.checkpoint_entries,
        intent_wait: config.intent_wait,
        operation_retention: config.operation_retention,
        incomplete_expiry: config.incomplete_expiry,
        walk: config.walk,
        expiry: config.expiry,
        persist_concurrency: config.persist_concurrency,
        worker_timeout: config.worker_timeout,
        task_timeout: TASK_TIMEOUT,
        intent_rest,
        recover: false,
        format: Format {
            cluster,
            owner: config.security.config().superusers.first().unwrap_or(&config.superuser).clone(),
            group: config.supergroup.clone(),
            mode: Mode::new(config.root_mode),
            root,
        },
    }
}
