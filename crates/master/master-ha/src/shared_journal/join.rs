//! Opens the shared journal at start-up, and brings the local metastore to a point from which it can follow.

use super::metastore::{LocalMetastore, Marker};
use super::{Failure, report_outage, with_timeout};
use master_shared::config::{JournalStore, MasterConfig, ZooKeeperMode};
use master_shared::error::Error;
use master_shared::storage::format_state;
use master_shared::storage::open_state;
use master_ufs::opener::Opener;
use rpc::ClusterKey;
use sharedlog::{Folder, Log, Reader};
use std::sync::Arc;
use std::time::Duration;
use types::{Clock, Entropy};

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// An open shared journal and the local metastore. `reader` is positioned after the metastore's last applied entry.
pub struct Joined {
    pub reader: Reader,
    pub state: Arc<dyn meta::Store>,
    pub(super) election: election::ZooKeeper,
    pub(super) folder: Folder,
    pub(super) log: Log,
    pub(super) marker: Marker,
    pub(super) local: LocalMetastore,
}

/// Opens the shared journal, or returns `None` outside ZooKeeper mode. A master that has used the journal before waits
/// for it during an outage.
pub async fn join(
    config: &MasterConfig,
    key: &ClusterKey,
    clock: &Arc<dyn Clock>,
    entropy: &Arc<dyn Entropy>,
) -> Result<Option<Joined>, Error> {
    let is_marked = || LocalMetastore::is_marked(&config.metastore_dir);
    let Some(mode) = &config.zookeeper else {
        if is_marked() {
            return Err(Error::Start(format!(
                "{} belongs to a shared journal; set goosefs.zookeeper.enabled=true, or run `goosefs migrateJournal` \
                 to completion",
                config.metastore_dir.display()
            )));
        }
        return Ok(None);
    };
    let folder = open_folder(&mode.journal, clock, entropy)?;
    let mut retry = 0u32;
    loop {
        match try_join(config, mode, &folder, key, &**entropy).await {
            Err(Failure::Journal(error)) if error.is_outage() && is_marked() => report_outage(&error, retry),
            outcome => return Ok(Some(outcome?)),
        }
        retry = retry.saturating_add(1);
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn try_join(
    config: &MasterConfig,
    mode: &ZooKeeperMode,
    folder: &Folder,
    key: &ClusterKey,
    entropy: &dyn Entropy,
) -> Result<Joined, Failure> {
    let log = open_log(config, folder, key).await?;
    log.check_unsealed()?;
    with_timeout(log.uri(), folder.probe(entropy.next_u64())).await?;
    let local = LocalMetastore::lock(&config.metastore_dir)?;
    let marker = local.bind(log.manifest().journal, entropy.next_u64())?;
    master_shared::storage::make_directories_private(config);
    let (state, reader) = seek(config, folder, &log, &local, key).await?;
    Ok(Joined { reader, state, election: mode.election.clone(), folder: folder.clone(), log, marker, local })
}

/// Opens the store as a namespace would, without sending a request.
pub fn open_folder(store: &JournalStore, clock: &Arc<dyn Clock>, entropy: &Arc<dyn Entropy>) -> Result<Folder, Error> {
    let opener = Opener { clock: clock.clone(), entropy: entropy.clone() };
    let opened = opener.open(&store.uri, &store.properties, &store.secrets);
    opened.map(Folder).map_err(|error| Error::Start(format!("the shared journal's settings are invalid: {error}")))
}

/// Opens the journal, and checks that it was formatted with this cluster key.
pub async fn open_log(config: &MasterConfig, folder: &Folder, key: &ClusterKey) -> Result<Log, Failure> {
    let log = with_timeout(folder.0.uri(), Log::open(Arc::new(folder.clone()))).await?;
    if log.manifest().key != key.group_id().to_string() {
        return Err(Failure::Other(Error::Start(format!(
            "{} was formatted with another cluster key than {}; copy goosefs.security.secret.key.file from another master",
            log.uri(),
            config.key_file.display()
        ))));
    }
    Ok(log)
}

/// Opens the metastore, and a reader that starts after its last applied entry. Replaces a missing or outdated metastore
/// with the latest checkpoint.
pub async fn seek(
    config: &MasterConfig,
    folder: &Folder,
    log: &Log,
    local: &LocalMetastore,
    key: &ClusterKey,
) -> Result<(Arc<dyn meta::Store>, Reader), Failure> {
    loop {
        if local.has_database() {
            let state = open_state(config, &config.metastore_dir, key.group_id())?;
            match with_timeout(log.uri(), Reader::seek(log.clone(), state.applied())).await {
                Err(error @ sharedlog::Error::Truncated { .. }) => tracing::info!(%error, "replacing the metastore"),
                reader => return Ok((state, reader?)),
            }
        }
        let staged = local.clear()?;
        match log.manifest().checkpoint {
            None => format_state(config, &staged, key.group_id())?,
            Some(checkpoint) => {
                tracing::info!(index = %checkpoint.index, "downloading a checkpoint from the shared journal");
                if let Err(error) = Box::pin(folder.download(&checkpoint, &staged)).await {
                    // The leader may have deleted it meanwhile.
                    if with_timeout(log.uri(), log.refresh()).await?.checkpoint == Some(checkpoint) {
                        return Err(error.into());
                    }
                    continue;
                }
            }
        }
        local.install()?;
    }
}
