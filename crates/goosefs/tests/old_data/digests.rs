//! Pins the records that each fixture has after its journal is replayed, so that no edit changes an old rule unnoticed.
//!
//! No server runs, so the records do not depend on what a new leader adds. The digest covers the stored bytes. A field
//! of a later feature level does not change it, because no old entry sets that field.

use super::{fixtures, tar};
use journal::EntryKind;
use md5::{Digest as _, Md5};
use meta::{Change, Entry, Family, MemoryStore, Namespace, Record as _, StateKey, Store, StoreError};
use sharedlog::{Folder, Log, Reader};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use store::{DirDisk, HeapStore, RocksConfig, RocksStore};
use types::LogIndex;

/// Has one line for each archive with a metastore. Existing lines never change.
const PINNED: &str = "digests.txt";

/// The payload of each entry that a journal still holds. It is empty unless the entry has an operation.
type Journal = BTreeMap<LogIndex, Vec<u8>>;

fn find(dir: &Path, pattern: &str) -> Vec<PathBuf> {
    let dir = glob::Pattern::escape(dir.to_str().expect("the path is UTF-8"));
    glob::glob(&format!("{dir}/{pattern}")).expect("a valid pattern").map(|path| path.expect("readable")).collect()
}

fn open_metastore(dir: &Path) -> Result<Box<dyn Store>, StoreError> {
    if !find(dir, "heap-*").is_empty() {
        let disk = DirDisk::open(dir).expect("the directory opens");
        let cluster = HeapStore::cluster_of(&disk)?;
        return Ok(Box::new(HeapStore::open(Arc::new(disk), cluster)?));
    }
    Ok(Box::new(RocksStore::open(dir, &RocksConfig::default(), RocksStore::cluster_of(dir)?)?))
}

fn read_raft_journal(dir: &Path) -> Journal {
    let mut journal = Journal::new();
    let read = journal::inspect(dir, |batch| {
        for entry in batch.entries {
            // A later leader's entry replaces all entries from its index on.
            journal.split_off(&entry.index);
            let payload = if entry.kind == EntryKind::Normal { entry.payload.to_vec() } else { Vec::new() };
            journal.insert(entry.index, payload);
        }
        ControlFlow::Continue(())
    });
    read.expect("the journal is readable");
    journal
}

async fn read_shared_journal(dir: &Path) -> Result<Journal, sharedlog::Error> {
    let store = ufs::open(&dir.to_string_lossy(), &BTreeMap::new(), &BTreeMap::new())?;
    let log = Log::open(Arc::new(Folder(store))).await?;
    let start = log.manifest().boundary();
    let mut reader = Reader::seek(log, start).await?;
    let mut journal = Journal::new();
    loop {
        let batches = reader.read().await?;
        if batches.is_empty() {
            return Ok(journal);
        }
        let entries = batches.iter().flat_map(sharedlog::Batch::entries);
        journal.extend(entries.map(|(index, payload)| (index, payload.to_vec())));
    }
}

/// Returns the records that the state machine has written. The metastore and the group add some of their own.
fn namespace_records(metastore: &dyn Store) -> Result<MemoryStore, StoreError> {
    let mut records = MemoryStore::default();
    for family in Family::ALL {
        meta::for_each_between(metastore, family, (&[], meta::KEYS_END), |key, value| {
            let is_member_list = family == Family::State && key == StateKey::Members.bytes();
            if !is_member_list && !store::is_internal_record(family, key) {
                records.change(Change { family, key: meta::Key::new(key), value: Some(value.clone()) });
            }
            Ok::<_, StoreError>(())
        })?;
    }
    Ok(records)
}

/// Applies the entries that `records` lack.
fn replay(mut records: MemoryStore, journal: &Journal) -> Result<Vec<Change>, StoreError> {
    let mut namespace = Namespace::open(&records)?;
    for (index, payload) in journal {
        if *index > namespace.applied() && !payload.is_empty() {
            let (changes, _) = namespace.apply(&records, &[(*index, Entry::decode(payload)?)])?;
            records.apply(&changes);
        }
    }
    Ok(records.into_changes())
}

/// Returns the line of [`PINNED`] for an archive, or `None` if it has a backup in place of a metastore.
async fn pinned_line(archive: &Path) -> Option<String> {
    let name = archive.strip_prefix(fixtures()).expect("the archive is a fixture").display();
    let dir = tempfile::tempdir().expect("a directory");
    tar(&["--no-same-owner", "-xzf"], archive, dir.path());
    let metastores = find(dir.path(), "**/metastore");
    let mut digest = Md5::new();
    for metastore in &metastores {
        let raft_journal = metastore.with_file_name("journal");
        let journal = if raft_journal.exists() {
            read_raft_journal(&raft_journal)
        } else {
            read_shared_journal(&dir.path().join("shared")).await.expect("the shared journal is readable")
        };
        let stored = namespace_records(&*open_metastore(metastore).expect("the metastore opens")).expect("readable");
        let records = replay(stored, &journal).expect("the journal's tail applies");
        // The release itself has applied the entries before its checkpoint. Today's code must get the same result.
        if journal.contains_key(&LogIndex(1)) {
            let from_start = replay(MemoryStore::default(), &journal).expect("the whole journal applies");
            let difference = from_start.iter().zip(&records).find(|(replayed, stored)| replayed != stored);
            assert!(from_start == records, "{name}: a replay from the start differs at {difference:?}");
        }
        for record in records {
            let value = record.value.unwrap_or_default();
            for part in [record.family.name().as_bytes(), &record.key, &value] {
                digest.update((part.len() as u64).to_be_bytes());
                digest.update(part);
            }
        }
    }
    let digest = u128::from_be_bytes(digest.finalize().into());
    (!metastores.is_empty()).then(|| format!("{name} {digest:032x}"))
}

#[tokio::test]
async fn every_released_journal_replays_to_its_pinned_state() {
    let mut found = BTreeSet::new();
    for archive in find(&fixtures(), "*/*.tar.gz") {
        found.extend(pinned_line(&archive).await);
    }
    let pinned = std::fs::read_to_string(fixtures().join(PINNED)).expect("the digests are readable");
    let pinned: BTreeSet<String> = pinned.lines().map(str::to_owned).collect();
    let changed = &pinned - &found;
    assert!(changed.is_empty(), "these fixtures are gone, or a rule of a released level has changed: {changed:#?}");
    let added = Vec::from_iter(&found - &pinned).join("\n");
    assert!(added.is_empty(), "add the lines of the new fixtures to {PINNED}:\n{added}");
}
