//! Formats a new cluster's master from a backup.
//!
//! Records are staged in `restoring` under the metastore directory, so a master cannot start on a partial restore.
//! Under stores are never modified.
//!
//! The old cluster may have changed stores and workers after the backup. The restored cluster therefore starts a new
//! incarnation with much higher container ids and log indexes, and new inode numbers. It resumes no store operations,
//! persists or jobs that change a store, and suspends the rules that delete objects or grant access.

use super::archive::{Decoder, Header, Part, Record};
use super::inventory::{self, Section, TreeSize};
use super::open_files;
use crate::format::{format_log, make_work_dir};
use bytes::Bytes;
use journal::SegmentOptions;
use master_ha::install::{self, Dirs, INCOMING, Installer, Snapshot};
use master_ha::peers::{Founders, Group};
use master_shared::config::MasterConfig;
use master_shared::error::Error;
use master_shared::storage::format_state;
use master_shared::storage::open_state;
use master_ufs::opener::Opener;
use meta::{BeginIncarnation, Caller, Change, Changes, CloseIntent, Entry, Family, HoldPersist, Ids, IntentEnd, Mount};
use meta::{FreshnessOp, JobOp, Namespace, Op, RaiseRules, Record as _, Store, StoreError};
use rpc::ClusterKey;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use tokio::io::AsyncReadExt as _;
use tokio_stream::StreamExt as _;
use types::{Clock, ClusterId, Entropy, GfsPath, LogIndex};
use ufs::Key;

/// Maximum length of [`Restored::held_paths`].
const HELD_PATHS_MAX: usize = 20;
/// The staging directory for the restored records, below the metastore directory.
const RESTORING: &str = "restoring";
/// Log indexes that a restore skips: more than the old cluster could write in years. Worker sessions are numbered by
/// log index.
const INDEX_GAP: u64 = 1 << 32;
/// Bytes requested from a file or an under store at a time.
const CHUNK_BYTES: usize = 1 << 20;
/// Commits between two flushes. This bounds the unflushed data in memory.
const COMMITS_PER_FLUSH: u32 = 64;
/// Intents or persists handled in one batch of entries.
const BATCH_LEN: usize = 1_000;

/// The outcome of a restore.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Restored {
    /// The id that the log is bound to.
    pub cluster: ClusterId,
    /// The number of records in the backup.
    pub records: u64,
    pub written: types::UnixMs,
    /// Under-store operations that were in progress and are not resumed.
    pub intents: u64,
    /// TTL rules that delete objects, and access keys. They wait for the operator's confirmation.
    pub suspended: usize,
    /// Files whose persist was pending. They stay in the cache and are not uploaded.
    pub held: u64,
    /// The first of these.
    pub held_paths: Vec<GfsPath>,
    /// Names the cluster and the release that wrote the backup.
    pub origin: String,
    pub tree: TreeSize,
    /// The restored items that an operator should review.
    pub sections: Vec<Section>,
}

/// Writes a log and a metastore that continue from the backup `from`, which is a local path or a URI in the root under
/// store. A master that is configured for a group becomes its only member, and the other masters are added later. The
/// backup is read twice if `force` would erase a journal: that happens only after it has been verified.
///
/// `progress` is called with the number of bytes read so far.
///
/// Fails for the same reasons as [`crate::format`]. Also fails if the backup is damaged, truncated or from a
/// newer release, or contains secrets that this cluster's key cannot decrypt.
pub async fn format_from_backup(
    config: &MasterConfig,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    force: bool,
    from: &str,
    mut progress: impl FnMut(u64),
) -> Result<Restored, Error> {
    let refuse = |reason: &dyn std::fmt::Display| Error::Start(format!("cannot restore from {from}: {reason}"));
    let opener = || Opener { clock: clock.clone(), entropy: entropy.clone() };
    let mut source = Source::open(config, opener(), from).await?;
    let mut decoder = Decoder::default();
    let header = loop {
        match decoder.next_part().map_err(|reason| refuse(&reason))? {
            Some(Part::Header(header)) => break header,
            Some(Part::Records(_)) => unreachable!("the header is the first part"),
            None => match source.read().await? {
                Some(chunk) => decoder.feed(&chunk),
                None => return Err(refuse(&decoder.finish().expect_err("the backup has no header"))),
            },
        }
    };
    if header.feature_level > meta::MAX_FEATURE_LEVEL {
        let reason = format!(
            "the backup requires feature level {}, but this release supports up to {}",
            header.feature_level,
            meta::MAX_FEATURE_LEVEL
        );
        return Err(refuse(&format!("{reason}; use release {} or a later one", header.release)));
    }
    let key = match config.key_file.exists() {
        true => ClusterKey::load(&config.key_file),
        false => ClusterKey::create(&config.key_file),
    };
    let key = key.map_err(start_error("read the cluster key"))?.group_id();
    let cluster = if config.has_peers() { key } else { header.cluster };
    let check_key = |sealed: &[GfsPath]| {
        let Some(mount) = sealed.first().filter(|_| header.key != key) else { return Ok(()) };
        let (count, file) = (sealed.len(), config.key_file.display());
        let reason =
            format!("{count} of its stores ({mount} …) have secrets that were sealed with another key than {file}");
        Err(refuse(&format!("{reason}; copy the original cluster's key file to that path and try again")))
    };
    if force && fs::read_dir(&config.journal_dir).is_ok_and(|mut entries| entries.next().is_some()) {
        check_key(&verify(Source::open(config, opener(), from).await?, refuse).await?)?;
    }
    format_log(config, cluster, force)?;

    let restoring = config.metastore_dir.join(RESTORING);
    remove(&restoring)?;
    let mut staging = StagingStore::create(config, &restoring, cluster, &header)?;
    let records = loop {
        while let Some(part) = decoder.next_part().map_err(|reason| refuse(&reason))? {
            if let Part::Records(records) = part {
                staging.append(records)?;
            }
        }
        progress(source.bytes);
        match source.read().await? {
            Some(chunk) => decoder.feed(&chunk),
            None => break decoder.finish().map_err(|reason| refuse(&reason))?,
        }
    };
    check_key(&staging.mounts_with_secrets)?;
    let Header { incarnation, release, written, .. } = &header;
    let origin = format!(
        "{}, incarnation {}, journal index {}, release {release}",
        header.cluster, incarnation.0, header.index.0
    );
    let mut restored = Restored { cluster, records, written: *written, origin, ..Restored::default() };
    let index =
        make_safe(&*staging.store, clock.unix(), config.level_hold, &mut restored).map_err(|reason| refuse(&reason))?;
    let incoming = config.metastore_dir.join(INCOMING);
    remove(&incoming)?;
    staging.store.flush()?;
    staging.store.checkpoint(&incoming)?;
    drop(staging);
    let dirs = Dirs { journal: &config.journal_dir, metastore: &config.metastore_dir };
    let options = SegmentOptions { segment_bytes: config.segment_bytes };
    let installer = Installer { files: dirs, cluster, options };
    installer
        .begin(&Snapshot { index, term: header.term, files: sync_files(&incoming)? })
        .map_err(start_error("restore"))?;
    installer.finish().map_err(start_error("restore"))?;
    if let Some(group) = &config.group {
        // Only this master has the restored state. Other members receive it when they join.
        let members = Founders::new(std::slice::from_ref(&group.own)).map_err(Error::Start)?;
        let own_id = members.id(&group.own).expect("this master is the only member");
        Group::create(&config.journal_dir, own_id, members, entropy.next_u128())
            .map_err(start_error("format the journal"))?;
    }
    make_work_dir(config)?;
    Ok(restored)
}

fn remove(dir: &Path) -> Result<(), Error> {
    install::remove_all(dir).map_err(|reason| Error::Start(types::sentence(&reason)))
}

/// Syncs every file of a checkpoint, and returns their names and lengths.
fn sync_files(dir: &Path) -> Result<Vec<(String, u64)>, Error> {
    let list = || -> io::Result<Vec<(String, u64)>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            fs::File::open(entry.path())?.sync_all()?;
            files.push((entry.file_name().to_string_lossy().into_owned(), entry.metadata()?.len()));
        }
        Ok(files)
    };
    list().map_err(start_error(&format!("read {}", dir.display())))
}

/// The metastore that is being filled from the backup.
struct StagingStore {
    store: Arc<dyn Store>,
    index: LogIndex,
    commits: u32,
    /// The paths of the mounts that have encrypted secrets.
    mounts_with_secrets: Vec<GfsPath>,
}

impl StagingStore {
    fn create(config: &MasterConfig, dir: &Path, cluster: ClusterId, header: &Header) -> Result<StagingStore, Error> {
        format_state(config, dir, cluster)?;
        let store = open_state(config, dir, cluster)?;
        Ok(StagingStore { store, index: header.index, commits: 0, mounts_with_secrets: Vec::new() })
    }

    fn append(&mut self, records: Vec<Record>) -> Result<(), Error> {
        self.mounts_with_secrets.extend(mounts_with_secrets(&records)?);
        let change = |(family, key, value): Record| Change { family, key: key.into(), value: Some(value) };
        let changes = records.into_iter().map(change).collect();
        self.store.commit(&Changes { changes, applied: self.index })?;
        self.commits += 1;
        if self.commits.is_multiple_of(COMMITS_PER_FLUSH) {
            self.store.flush()?;
        }
        Ok(())
    }
}

/// Reads a whole backup without storing it, and returns the paths of the mounts that have secrets.
async fn verify(mut source: Source, refuse: impl Fn(&dyn std::fmt::Display) -> Error) -> Result<Vec<GfsPath>, Error> {
    let (mut decoder, mut sealed) = (Decoder::default(), Vec::new());
    while let Some(chunk) = source.read().await? {
        decoder.feed(&chunk);
        while let Some(part) = decoder.next_part().map_err(|reason| refuse(&reason))? {
            if let Part::Records(records) = part {
                sealed.extend(mounts_with_secrets(&records)?);
            }
        }
    }
    decoder.finish().map(|_| sealed).map_err(|reason| refuse(&reason))
}

fn mounts_with_secrets(records: &[Record]) -> Result<Vec<GfsPath>, StoreError> {
    let mounts =
        records.iter().filter(|(family, ..)| *family == Family::Mounts).map(|(.., value)| Mount::decode(value));
    let mounts = mounts.collect::<Result<Vec<Mount>, _>>()?;
    Ok(mounts.into_iter().filter(|mount| !mount.secrets.is_empty()).map(|mount| mount.path).collect())
}

/// Ends all unfinished work, and lists the backup's contents in `restored`. Returns the index of the last entry.
fn make_safe(
    store: &dyn Store,
    now: types::UnixMs,
    level_hold: Option<u32>,
    restored: &mut Restored,
) -> Result<LogIndex, StoreError> {
    let mut sections = vec![
        inventory::namespaces(store),
        inventory::cache_only_files(store, &mut restored.tree),
        inventory::pending_uploads(store),
        inventory::store_operations(store),
        inventory::jobs(store),
    ];
    close_pending_operations(store, now, level_hold, restored)?;
    let (index, open_files) = open_files::quarantine(store, now)?;
    sections.extend([
        open_files,
        inventory::sync_points(store),
        inventory::ttl_rules(store),
        inventory::access_keys(store),
        inventory::tokens(store),
        inventory::revoked_certificates(store),
        inventory::disabled_users(store),
        inventory::workers(store),
    ]);
    restored.sections = sections;
    Ok(index)
}

/// Applies entries after the backup that end the operations in progress and start a new incarnation. Returns the index
/// of the last entry.
pub fn close_pending_operations(
    store: &dyn Store,
    now: types::UnixMs,
    level_hold: Option<u32>,
    restored: &mut Restored,
) -> Result<LogIndex, StoreError> {
    let mut log = Replay::after(store, INDEX_GAP, now)?;
    let close = |intent: &meta::Intent| {
        let reason = "the outcome is unknown because the cluster was restored from a backup".to_owned();
        Op::CloseIntent(CloseIntent {
            intent: intent.id,
            attempt: intent.attempt,
            end: IntentEnd::Refused { why: reason },
        })
    };
    loop {
        let ops: Vec<Op> = log.namespace.intents().take(BATCH_LEN).map(close).collect();
        if ops.is_empty() {
            break;
        }
        restored.intents += log.apply(ops)?;
    }
    let mut after = None;
    loop {
        let page = meta::persists(store, after, BATCH_LEN)?;
        let Some((last, _)) = page.last() else { break };
        after = Some(*last);
        for (container, _) in page.iter().take(HELD_PATHS_MAX.saturating_sub(restored.held_paths.len())) {
            restored.held_paths.extend(meta::by_container(store, *container)?.map(|status| status.spot.path));
        }
        // The entry is rejected for a file whose removed directory is awaiting garbage collection. That file is
        // collected with its directory.
        let hold = |(container, _)| Op::HoldPersist(HoldPersist { container });
        restored.held += log.apply(page.into_iter().map(hold).collect())?;
    }
    let mut cancellations = Vec::new();
    for row in meta::job_table(store)?.active {
        if !meta::job(store, row.id)?.is_none_or(|job| inventory::only_caches(&job.spec.work)) {
            cancellations.push(Op::Job(Box::new(JobOp::Cancel(row.id))));
        }
    }
    log.apply(cancellations)?;
    // The restored master is the only member, so it can raise the feature level immediately.
    let version = level_hold.unwrap_or(u32::MAX).clamp(log.namespace.counters().rules, meta::MAX_FEATURE_LEVEL);
    let raise = Op::RaiseRules(RaiseRules { version });
    let begin = Op::BeginIncarnation(BeginIncarnation { after: log.namespace.counters().incarnation });
    log.apply(vec![raise, begin, Op::Freshness(FreshnessOp::SuspendRules)])?;
    restored.suspended = meta::count_suspended(store, usize::MAX)?;
    store.flush()?;
    Ok(log.last)
}

/// Applies entries directly to a restored metastore.
pub(super) struct Replay<'a> {
    store: &'a dyn Store,
    namespace: Namespace,
    /// The index of the last entry.
    pub last: LogIndex,
    now: types::UnixMs,
}

impl Replay<'_> {
    /// Continues the store's log after skipping `gap` indexes.
    pub fn after(store: &dyn Store, gap: u64, now: types::UnixMs) -> Result<Replay<'_>, StoreError> {
        let namespace = Namespace::open(store)?;
        Ok(Replay { store, last: LogIndex(namespace.applied().0 + gap), namespace, now })
    }

    /// Applies `ops` and returns how many were accepted.
    pub fn apply(&mut self, ops: Vec<Op>) -> Result<u64, StoreError> {
        // The backup's last entries may be Raft's own, so a commit without entries would move the applied index back.
        if ops.is_empty() {
            return Ok(0);
        }
        let (wall, age) = (self.now, self.namespace.counters().age);
        let mut batch = Vec::with_capacity(ops.len());
        for op in ops {
            self.last = LogIndex(self.last.0 + 1);
            let caller = Caller::system();
            batch.push((self.last, Entry { wall, age, who: caller, operation: None, ids: Ids::default(), op }));
        }
        let (changes, outcomes) = self.namespace.apply(self.store, &batch)?;
        self.store.commit(&changes)?;
        let accepted = outcomes.iter().filter(|applied| applied.outcome.is_ok()).count();
        Ok(u64::try_from(accepted).expect("usize is at most 64 bits"))
    }
}

/// A reader for a backup file or object.
struct Source {
    input: Input,
    bytes: u64,
}

enum Input {
    File(tokio::fs::File),
    Store(ufs::ReadStream),
}

impl Source {
    async fn open(config: &MasterConfig, opener: Opener, from: &str) -> Result<Source, Error> {
        let action = format!("read the backup {from}");
        if !from.contains("://") {
            let file = tokio::fs::File::open(from).await.map_err(start_error(&action))?;
            return Ok(Source { input: Input::File(file), bytes: 0 });
        }
        let store = opener
            .open(&config.root_ufs, &config.root_properties, &config.root_secrets)
            .map_err(start_error("open the root under store"))?;
        let root = store.uri().trim_end_matches('/');
        let key = from.strip_prefix(root).and_then(|rest| rest.strip_prefix('/')).ok_or_else(|| {
            Error::Start(format!(
                "{from} is outside the root under store {root} (goosefs.master.mount.table.root.ufs); copy the backup \
                 to this machine and pass its local path"
            ))
        })?;
        let key = Key::parse(key).map_err(start_error(&format!("parse {from}")))?;
        let object = store.stat(&key).await.map_err(start_error(&action))?;
        let Some(length) =
            object.filter(|object| !key.is_dir() && object.kind == ufs::ObjectKind::File).map(|object| object.length)
        else {
            return Err(Error::Start(format!(
                "there is no backup {from}; use the location that `goosefs fsadmin backup` printed"
            )));
        };
        let stream = store.read(&key, 0..length, None).await.map_err(start_error(&action))?;
        Ok(Source { input: Input::Store(stream), bytes: 0 })
    }

    /// Returns the next chunk, or `None` at the end of the backup.
    async fn read(&mut self) -> Result<Option<Bytes>, Error> {
        let chunk = match &mut self.input {
            Input::File(file) => {
                let mut chunk = bytes::BytesMut::with_capacity(CHUNK_BYTES);
                let read = file.read_buf(&mut chunk).await.map_err(start_error("read the backup"))?;
                (read > 0).then(|| chunk.freeze())
            }
            Input::Store(stream) => stream.body.next().await.transpose().map_err(start_error("read the backup"))?,
        };
        self.bytes += chunk.as_ref().map_or(0, |chunk| u64::try_from(chunk.len()).expect("usize is at most 64 bits"));
        Ok(chunk)
    }
}

/// Returns a function that converts an error and all its causes into a "cannot `action`" start error.
fn start_error<E: std::error::Error>(action: &str) -> impl Fn(E) -> Error {
    let action = format!("cannot {action}");
    move |error| Error::Start(format!("{action}: {}", types::sentence(&error)))
}
