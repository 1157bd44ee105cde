//! Migrates one stopped master from a shared journal to Raft.
//!
//! The first master to run seals the journal. Each master then replays it to the seal, so all of them found the Raft
//! group with the same metastore. Removing the metastore's marker is the last step: until then the master does not
//! start with Raft, and every step can be repeated.

use super::format::make_work_dir;
use journal::disk::RealDisk;
use journal::{HardState, ResetPoint, SegmentLog, SegmentOptions};
use master_ha::peers::{Founders, Group};
use master_ha::shared_journal::{LocalMetastore, open_folder, open_log, seek, with_timeout};
use master_shared::Shared;
use master_shared::config::{JournalStore, MasterConfig};
use master_shared::error::Error;
use master_shared::storage::create_dir;
use master_shared::storage::open_namespace;
use meta::{Entry, Namespace, Record as _};
use rpc::ClusterKey;
use sharedlog::{Batch, Position, TAKEOVER_DELAY};
use std::sync::Arc;
use types::{Clock, ClusterId, Entropy, LogIndex};

/// The outcome of [`migrate_to_raft`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Migration {
    /// The master holds every entry up to this index.
    Done(LogIndex),
    AlreadyDone,
}

/// Seals the shared journal at `from`, and turns this master into a founder of the Raft group that `config` describes.
pub async fn migrate_to_raft(
    config: &MasterConfig,
    from: &JournalStore,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
) -> Result<Migration, Error> {
    let group = config.group.as_ref().ok_or_else(|| {
        Error::Start(
            "the migration needs the Raft settings: set goosefs.zookeeper.enabled=false, \
             goosefs.master.journal.type=EMBEDDED and a local goosefs.master.journal.folder, and list all masters in \
             goosefs.master.embedded.journal.addresses"
                .to_owned(),
        )
    })?;
    let members = Founders::new(&group.members).map_err(Error::Start)?;
    let own_id =
        members.id(&group.own).ok_or_else(|| Error::Start(format!("{} is not in its own group", group.own)))?;
    let key = ClusterKey::load(&config.key_file).map_err(start_error)?;
    let folder = open_folder(from, &clock, &entropy)?;
    let log = open_log(config, &folder, &key).await?;
    let is_member = Group::open(&config.journal_dir).map_err(start_error)?.is_some();
    if is_member && log.manifest().sealed && !LocalMetastore::is_marked(&config.metastore_dir) {
        return Ok(Migration::AlreadyDone);
    }
    let local = LocalMetastore::lock(&config.metastore_dir)?;
    let mut marker = local.bind(log.manifest().journal, entropy.next_u64())?;
    if !marker.is_migrating {
        check_journal_is_empty(config)?;
    }

    let name = format!("migration {} {:016x}", group.own, entropy.next_u64());
    let fence = with_timeout(log.uri(), log.seal(&name)).await?;
    let last_lease_ends = clock.monotonic() + TAKEOVER_DELAY;
    let (state, mut reader) = Box::pin(seek(config, &folder, &log, &local, &key)).await?;
    let (shared, mut namespace) = open_namespace(config, state.clone(), clock.clone(), entropy.clone())?;
    loop {
        let batches = with_timeout(log.uri(), reader.read_to(fence)).await?;
        if batches.is_empty() {
            break;
        }
        batches.iter().try_for_each(|batch| apply(&shared, &mut namespace, batch))?;
    }
    state.flush()?;
    tokio::time::sleep(last_lease_ends - clock.monotonic()).await;

    marker.is_migrating = true;
    local.mark(marker)?;
    create_log(config, key.group_id(), reader.last())?;
    Group::create(&config.journal_dir, own_id, members, entropy.next_u128()).map_err(start_error)?;
    make_work_dir(config)?;
    local.unmark()?;
    Ok(Migration::Done(reader.last().index))
}

fn check_journal_is_empty(config: &MasterConfig) -> Result<(), Error> {
    let dir = &config.journal_dir;
    create_dir(dir)?;
    let unreadable = |error| Error::Start(format!("cannot list {}: {error}", dir.display()));
    if std::fs::read_dir(dir).map_err(unreadable)?.flatten().any(|entry| entry.file_name() != store::LOST_FOUND) {
        return Err(Error::Start(format!(
            "{} is not empty; set goosefs.master.journal.folder to an empty local directory for the Raft journal",
            dir.display()
        )));
    }
    Ok(())
}

fn apply(shared: &Shared, namespace: &mut Namespace, batch: &Batch) -> Result<(), Error> {
    let entries = batch.entries().filter(|(_, payload)| !payload.is_empty());
    let entries = entries.map(|(index, payload)| Entry::decode(payload).map(|entry| (index, entry)));
    let entries = entries.collect::<Result<Vec<_>, _>>()?;
    let (mut changes, _) = namespace.apply(&shared.state.latest(), &entries)?;
    changes.applied = batch.last().index;
    shared.state.publish(changes)?;
    Ok(())
}

/// Creates an empty Raft log that continues after `last`.
fn create_log(config: &MasterConfig, cluster: ClusterId, last: Position) -> Result<(), Error> {
    let (dir, options) = (&config.journal_dir, SegmentOptions { segment_bytes: config.segment_bytes });
    let hard_state = HardState { term: last.term, vote: None, commit: last.index };
    let new_start = ResetPoint { after: last.index, after_term: last.term, hard_state, generation: 1 };
    create_dir(dir)?;
    SegmentLog::reset(&RealDisk, dir, cluster, options, new_start).map_err(start_error)
}

fn start_error(error: impl std::error::Error) -> Error {
    Error::Start(types::sentence(&error))
}
