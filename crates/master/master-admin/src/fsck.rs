//! Checks and repairs the metastore of a stopped master (design/namespace.md).
//!
//! The check holds the metastore's lock and only reads the journal. Each repair is reported before it is committed. A
//! member of a group is never repaired offline, because its state would diverge from the other members'.

use master_ha::install::{Dirs, Files as _};
use master_ha::peers::Group;
use master_shared::config::{MasterConfig, Metastore};
use master_shared::error::Error;
use master_shared::storage::open_state;
use meta::{Audit, Change, Changes, Entry, Family, Fault, Namespace, Record as _, Store};
use serde::Serialize;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use store::{DirDisk, HeapStore, RocksStore};
use types::{ClusterId, ContainerId, ErrorKind, InodeId, LogIndex};

/// Records checked between two progress reports.
const RECORDS_PER_STEP: usize = 1_000;
/// Maximum number of repair passes. A repair can expose faults that only the next pass finds.
const MAX_PASSES: u32 = 8;

/// One problem that the check found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    /// A one-word identifier for the kind of problem.
    pub kind: &'static str,
    /// A description of the problem, as a sentence without a final full stop.
    pub what: String,
    /// The effect of a repair, or the manual remedy if there is no repair.
    pub advice: String,
    pub is_repairable: bool,
}

impl From<&Fault> for Finding {
    fn from(fault: &Fault) -> Finding {
        Finding {
            kind: fault.kind(),
            what: fault.to_string(),
            advice: fault.advice().to_owned(),
            is_repairable: fault.is_repairable(),
        }
    }
}

/// The changes of one commit of repairs.
#[derive(Serialize, Debug)]
pub struct Altered {
    /// The kind and description of each repaired fault.
    pub faults: Vec<(&'static str, String)>,
    pub changes: Vec<AlteredRecord>,
}

/// One changed record, in hexadecimal. `was` is the old value and `is` the new one; `None` means that the record is
/// absent.
#[derive(Serialize, Debug)]
pub struct AlteredRecord {
    pub family: &'static str,
    pub key: String,
    pub was: Option<String>,
    pub is: Option<String>,
}

/// The opened directories of a stopped master.
pub struct Fsck {
    store: Arc<dyn Store>,
    cluster: ClusterId,
    is_member: bool,
    is_shared: bool,
    journal: JournalCheck,
}

/// The result of checking the journal, and of comparing it with the metastore.
#[derive(Default)]
struct JournalCheck {
    findings: Vec<Finding>,
    notes: Vec<String>,
    /// The highest ids that any entry allocated.
    highest_ids: (InodeId, ContainerId),
    is_readable: bool,
}

impl Fsck {
    /// Locks the metastore and reads the journal once.
    ///
    /// Fails with a one-sentence error if the directories are missing, unformatted, in use by a master, from a newer
    /// release or too damaged to open, or if a snapshot is waiting to be installed.
    pub fn open(config: &MasterConfig) -> Result<Fsck, Error> {
        let files = Dirs { journal: &config.journal_dir, metastore: &config.metastore_dir };
        if files.record().map_err(start_error)?.is_some() {
            return Err(Error::Start(format!(
                "a snapshot in {} is waiting to be installed; start the master to install it, then stop it again",
                config.metastore_dir.display()
            )));
        }
        let cluster = cluster_of(config)?;
        let store = open_state(config, &config.metastore_dir, cluster)?;
        let is_member = Group::open(&config.journal_dir).map_err(start_error)?.is_some();
        let is_shared = config.zookeeper.is_some();
        let journal = match is_shared {
            true => {
                JournalCheck { notes: vec!["the shared journal is not checked".to_owned()], ..JournalCheck::default() }
            }
            false => JournalCheck::read(&config.journal_dir, cluster, store.applied()),
        };
        Ok(Fsck { store, cluster, is_member, is_shared, journal })
    }

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the index of the last entry in the metastore.
    pub fn applied(&self) -> LogIndex {
        self.store.applied()
    }

    /// Returns informational notes, which are not problems.
    pub fn notes(&self) -> &[String] {
        &self.journal.notes
    }

    /// Checks every record without changing anything, and returns the number of records checked. Calls `on_finding` for
    /// each problem as it is found, and `progress` with the number of records checked so far.
    ///
    /// Each record costs a few lookups, and memory use is constant. Fails if the metastore cannot be read.
    pub fn check(&self, mut on_finding: impl FnMut(&Finding), mut progress: impl FnMut(u64)) -> Result<u64, Error> {
        self.journal.findings.iter().for_each(&mut on_finding);
        let mut audit = Audit::default();
        while !audit.is_done() {
            let faults = audit.step(&*self.store, RECORDS_PER_STEP)?;
            faults.iter().map(Finding::from).for_each(|finding| on_finding(&finding));
            progress(audit.records_checked());
        }
        self.check_live_bitmap()?.iter().for_each(on_finding);
        Ok(audit.records_checked())
    }

    /// Returns a finding if the live-container bitmap does not match the records.
    fn check_live_bitmap(&self) -> Result<Option<Finding>, Error> {
        let advice = "a repair drops the bitmap, and the next start rebuilds it from the containers".to_owned();
        let description = match store::live_drift(&*self.store) {
            Ok(drift) => match &drift[..] {
                [] => return Ok(None),
                [first, rest @ ..] => {
                    format!("the bitmap of live containers is wrong: {first}, and {} more", rest.len())
                }
            },
            Err(err) if err.kind == ErrorKind::Corrupt => err.what,
            Err(err) => return Err(err.into()),
        };
        Ok(Some(Finding { kind: "live-drift", what: description, advice, is_repairable: true }))
    }

    /// Returns the reason that an offline repair is not allowed, or `None` if it is allowed.
    pub fn repair_refusal(&self) -> Option<String> {
        if self.is_shared {
            return Some(master_ha::shared_journal::NO_OFFLINE_REPAIR.to_owned());
        }
        if self.is_member {
            return Some(
                "this is one of several masters, and an offline repair would make it diverge from the others. Repair \
                 all of them with `goosefs fsadmin doctor metadata --repair` while they run; or, if only this one is \
                 damaged, format it with `goosefs formatMaster --force --join`, start it, and run `goosefs fsadmin \
                 journal quorum replace` with its address"
                    .to_owned(),
            );
        }
        (!self.journal.is_readable).then(|| {
            "the journal cannot be read to its end, so the allocated ids are unknown; restore a backup".to_owned()
        })
    }

    /// Repairs all repairable faults, in as many passes as needed. Returns the number of findings repaired.
    ///
    /// `record` is called with the changes of each commit before it is made. If `record` fails, that commit is not
    /// made.
    ///
    /// Fails if [`Fsck::repair_refusal`] returns a reason, if `record` fails, or on a metastore error. Earlier commits
    /// are not rolled back.
    pub fn repair(
        &self,
        mut record: impl FnMut(&Altered) -> io::Result<()>,
        mut progress: impl FnMut(u64),
    ) -> Result<u64, Error> {
        if let Some(reason) = self.repair_refusal() {
            return Err(Error::Refused(reason));
        }
        let mut repaired = 0;
        if let Some(finding) = self.check_live_bitmap()? {
            self.commit(vec![(finding.kind, finding.what)], Vec::new(), &mut record)?;
            repaired += 1;
        }
        let mut namespace = Namespace::open(&*self.store)?;
        for _ in 0..MAX_PASSES {
            let (mut audit, before) = (Audit::default(), repaired);
            while !audit.is_done() {
                let mut faults = audit.step(&*self.store, RECORDS_PER_STEP)?;
                faults.retain(Fault::is_repairable);
                if !faults.is_empty() {
                    repaired += self.repair_faults(&mut namespace, &faults, &mut record)?;
                }
                progress(audit.records_checked());
            }
            if repaired == before {
                break;
            }
        }
        self.store.flush()?;
        Ok(repaired)
    }

    fn repair_faults(
        &self,
        namespace: &mut Namespace,
        faults: &[Fault],
        record: &mut impl FnMut(&Altered) -> io::Result<()>,
    ) -> Result<u64, Error> {
        let (changes, outcomes) = namespace.repair(&*self.store, faults, self.journal.highest_ids)?;
        let repaired: Vec<(&'static str, String)> = faults
            .iter()
            .zip(outcomes)
            .filter(|(_, outcome)| outcome.is_ok())
            .map(|(fault, _)| (fault.kind(), fault.to_string()))
            .collect();
        let count = u64::try_from(repaired.len()).expect("usize is at most 64 bits");
        if count > 0 {
            self.commit(repaired, changes.changes, record)?;
        }
        Ok(count)
    }

    fn commit(
        &self,
        faults: Vec<(&'static str, String)>,
        mut changes: Vec<Change>,
        record: &mut impl FnMut(&Altered) -> io::Result<()>,
    ) -> Result<(), Error> {
        // Drop the stored bitmap. A repair keeps the applied index, so the bitmap would look current without reflecting
        // these changes.
        changes.push(store::invalidate_live_bitmap());
        let mut records = Vec::with_capacity(changes.len());
        for change in &changes {
            let was = self.store.get(change.family, &change.key)?;
            if was != change.value {
                let (key, was, is) = (hex(&change.key), was.as_ref().map(hex), change.value.as_ref().map(hex));
                records.push(AlteredRecord { family: Family::name(change.family), key, was, is });
            }
        }
        record(&Altered { faults, changes: records })
            .map_err(|err| Error::Start(format!("cannot write the record of repairs: {err}")))?;
        Ok(self.store.commit(&Changes { changes, applied: self.store.applied() })?)
    }
}

fn hex(bytes: impl AsRef<[u8]>) -> String {
    use std::fmt::Write as _;
    let bytes = bytes.as_ref();
    bytes.iter().fold(String::with_capacity(bytes.len() * 2), |mut text, byte| {
        write!(text, "{byte:02x}").expect("writing to a string cannot fail");
        text
    })
}

fn start_error(err: impl std::error::Error) -> Error {
    Error::Start(types::sentence(&err))
}

/// Returns the cluster id that is recorded in the metastore.
pub fn cluster_of(config: &MasterConfig) -> Result<ClusterId, Error> {
    let dir = &config.metastore_dir;
    Ok(match config.metastore {
        Metastore::Rocks => RocksStore::cluster_of(dir)?,
        Metastore::Heap => {
            let disk =
                DirDisk::open(dir).map_err(|err| Error::Start(format!("cannot open {}: {err}", dir.display())))?;
            HeapStore::cluster_of(&disk)?
        }
    })
}

impl JournalCheck {
    fn read(dir: &Path, cluster: ClusterId, applied: LogIndex) -> JournalCheck {
        let mut journal = JournalCheck { is_readable: true, ..JournalCheck::default() };
        let head = match journal::head(dir) {
            Ok(head) => head,
            Err(err) => {
                journal.add_unreadable(types::sentence(&err));
                return journal;
            }
        };
        if head.cluster != cluster {
            let description =
                format!("the journal belongs to {}, but the metastore belongs to {cluster}", head.cluster);
            journal.add_finding(
                "journal-foreign",
                description,
                "correct goosefs.master.journal.folder or goosefs.master.metastore.dir",
            );
        }
        let mut last = LogIndex(head.first.0.saturating_sub(1));
        let mut decode_error = None;
        let scanned = journal::inspect(dir, |batch| {
            for entry in batch.entries {
                last = entry.index;
                if entry.kind != journal::EntryKind::Normal || entry.payload.is_empty() {
                    continue;
                }
                match Entry::decode(&entry.payload) {
                    Ok(decoded) => journal.record_ids(&decoded),
                    Err(err) => {
                        decode_error = Some(format!("{} of the journal: {}", entry.index, err.what));
                        return ControlFlow::Break(());
                    }
                }
            }
            ControlFlow::Continue(())
        });
        match (scanned, decode_error) {
            (_, Some(description)) => journal.add_unreadable(description),
            (Err(err), None) => journal.add_unreadable(types::sentence(&err)),
            (Ok(torn), None) => journal.notes.extend(torn.map(|torn| {
                let (file, offset) = (torn.path.display(), torn.offset);
                format!(
                    "the batch at byte {offset} of {file} is incomplete and was never acknowledged; the next start \
                     truncates it"
                )
            })),
        }
        if head.first.0 > applied.0 + 1 {
            let description = format!("the journal begins with {}, but the metastore ends at {applied}", head.first);
            journal.add_finding(
                "journal-gap",
                description,
                "the entries in between are lost: restore a backup, or replace this master",
            );
        }
        if journal.is_readable && applied > last {
            let description = format!("the journal ends with {last}, but the metastore has applied {applied}");
            journal.add_finding(
                "journal-behind",
                description,
                "the journal was replaced or truncated: put the original back, or restore a backup",
            );
        }
        journal
    }

    fn add_finding(&mut self, kind: &'static str, description: String, advice: &str) {
        self.findings.push(Finding { kind, what: description, advice: advice.to_owned(), is_repairable: false });
    }

    fn add_unreadable(&mut self, description: String) {
        self.is_readable = false;
        self.add_finding(
            "journal-unreadable",
            description,
            "restore a backup, or replace this master if it is one of several",
        );
    }

    fn record_ids(&mut self, entry: &Entry) {
        let ids = entry.ids;
        if ids.count > 0 {
            let more = u64::from(ids.count - 1);
            let (inode, container) = self.highest_ids;
            self.highest_ids = (
                inode.max(InodeId(ids.inode.0.saturating_add(more))),
                container.max(ContainerId(ids.container.0.saturating_add(more))),
            );
        }
    }
}

#[cfg(feature = "test-support")]
impl Fsck {
    /// Returns an `Fsck` for a metastore that is already open, without checking the journal.
    pub fn of_store(store: &Arc<dyn Store>) -> Fsck {
        let journal = JournalCheck { is_readable: true, ..JournalCheck::default() };
        Fsck { store: store.clone(), cluster: ClusterId(0), is_member: false, is_shared: false, journal }
    }
}
