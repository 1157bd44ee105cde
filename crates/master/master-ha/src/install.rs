//! Replaces this member's state with a fetched snapshot, while the state is closed.
//!
//! Once the whole snapshot is durable in `incoming`, an `install` file in the journal directory records the progress of
//! each step. Startup resumes from that file, so a crash at any point is safe. IO goes through [`Files`]. Layout:
//! `design/formats/journal.md`.

use crate::record_file;
use journal::disk::{Disk, RealDisk};
use journal::{MemberId, ResetPoint, SegmentLog, SegmentOptions};
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use types::{ClusterId, LogIndex, Term};

const RECORD_FILE: &str = "install";
const MAGIC: &str = "goosefs-install-1";
/// The subdirectory of the metastore directory into which a snapshot is downloaded.
pub const INCOMING: &str = "incoming";
/// The subdirectory of the metastore directory that holds checkpoints for other members.
pub const SENT: &str = "sent";
/// The file without which a metastore cannot be opened. It is installed last.
const FORMAT_FILE: &str = "FORMAT";

/// The reason why a snapshot cannot be installed.
#[derive(thiserror::Error, Debug)]
pub enum InstallError {
    #[error("cannot {verb} {}: {source}; {}", path.display(), types::remedy(source))]
    Io { verb: &'static str, path: PathBuf, source: io::Error },
    #[error("{} is damaged, so the snapshot installation cannot resume; remove this master from the group, format it with \
         --join and add it again", path.display())]
    Damaged { path: PathBuf },
    #[error("snapshot file {name} is missing or has the wrong length; fetch the snapshot again")]
    Incomplete { name: String },
    #[error(transparent)]
    Journal(#[from] journal::Error),
}

/// A complete copy of the state as of one log entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Snapshot {
    pub index: LogIndex,
    pub term: Term,
    /// The name and length in bytes of every file.
    pub files: Vec<(String, u64)>,
}

/// The action that an installation takes on the local log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LogAction {
    /// The log contains the snapshot's last entry, so the entries after it are kept.
    Keep,
    Reset(ResetPoint),
}

/// The last completed step of an installation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Downloaded,
    Decided(LogAction),
    Cleared(LogAction),
}

/// The file operations of an installation, except those on the log. [`Dirs`] implements them on a real disk, and the
/// simulator on a disk that injects faults.
pub trait Files {
    type Disk: Disk;
    /// Returns the log's disk and directory.
    fn log(&self) -> (Self::Disk, &Path);
    /// Returns the contents of the `install` file, or None if it does not exist.
    fn record(&self) -> Result<Option<String>, InstallError>;
    /// Replaces the `install` file. The replacement is atomic, and durable on return.
    fn set_record(&self, text: &str) -> Result<(), InstallError>;
    /// Removes the `install` file durably. Succeeds if it does not exist.
    fn forget_record(&self) -> Result<(), InstallError>;
    /// Returns the length in bytes of a downloaded snapshot file, or None if it does not exist.
    fn arrived(&self, name: &str) -> Result<Option<u64>, InstallError>;
    /// Returns the length in bytes of a file in the metastore directory, or None if it does not exist.
    fn placed(&self, name: &str) -> Result<Option<u64>, InstallError>;
    /// Moves a downloaded file into the metastore directory. A missing file is assumed to have been moved already.
    fn move_up(&self, name: &str) -> Result<(), InstallError>;
    /// Makes the moves durable.
    fn settle(&self) -> Result<(), InstallError>;
    /// Durably removes the old state, and keeps the downloaded files.
    fn clear(&self) -> Result<(), InstallError>;
    /// Removes the downloaded files.
    fn drop_arrived(&self) -> Result<(), InstallError>;
    /// Removes the checkpoints that were created for other members.
    fn drop_sent(&self) -> Result<(), InstallError>;
}

/// A member's directories on a real disk.
pub struct Dirs<'a> {
    pub journal: &'a Path,
    pub metastore: &'a Path,
}

/// Installs snapshots into one member's journal and metastore.
pub struct Installer<F> {
    pub files: F,
    pub cluster: ClusterId,
    pub options: SegmentOptions,
}

fn io_error(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> InstallError {
    let path = path.to_owned();
    move |source| InstallError::Io { verb, path, source }
}

impl<F: Files> Installer<F> {
    /// Records that the snapshot in `incoming` is complete and synced. From this point on, it is this member's state.
    pub fn begin(&self, snapshot: &Snapshot) -> Result<(), InstallError> {
        // Without this file, the state that replaces the old one could not be opened.
        if !snapshot.files.iter().any(|(name, _)| name == FORMAT_FILE) {
            return Err(InstallError::Incomplete { name: FORMAT_FILE.to_owned() });
        }
        for (name, length) in &snapshot.files {
            check_length(name, self.files.arrived(name)?, *length)?;
        }
        self.write_record(snapshot, Stage::Downloaded)
    }

    /// Completes an installation that was begun, and returns the installed snapshot, if there was one.
    pub fn finish(&self) -> Result<Option<Snapshot>, InstallError> {
        let mut installed = None;
        while let Some((snapshot, stage)) = self.read_record()? {
            match stage {
                Stage::Downloaded => match self.choose_log_action(&snapshot)? {
                    Some(log) => self.write_record(&snapshot, Stage::Decided(log))?,
                    None => {
                        self.files.forget_record()?;
                        continue;
                    }
                },
                Stage::Decided(log) => {
                    self.files.clear()?;
                    self.write_record(&snapshot, Stage::Cleared(log))?;
                }
                Stage::Cleared(log) => {
                    self.move_into_place(&snapshot)?;
                    if let LogAction::Reset(start) = log {
                        let (disk, dir) = self.files.log();
                        SegmentLog::reset(&disk, dir, self.cluster, self.options, start)?;
                    }
                    self.files.forget_record()?;
                }
            }
            installed = Some(snapshot);
        }
        Ok(installed)
    }

    /// Removes files that belong to no installation: checkpoints for other members, and the remains of an interrupted
    /// download.
    pub fn sweep(&self) -> Result<(), InstallError> {
        self.files.drop_sent()?;
        self.files.drop_arrived()
    }

    /// Decides whether to keep or reset the log, which is opened here for the last time before it changes. Returns None
    /// if the log starts after the snapshot: the member has caught up from a peer's log in the meantime, so its state
    /// is newer.
    fn choose_log_action(&self, snapshot: &Snapshot) -> Result<Option<LogAction>, InstallError> {
        let (disk, dir) = self.files.log();
        let (log, recovered) = SegmentLog::open(disk, dir, Some(self.cluster), self.options)?;
        if recovered.first().0 > snapshot.index.0 + 1 {
            return Ok(None);
        }
        if recovered.last() >= snapshot.index && recovered.terms.term(snapshot.index) == Some(snapshot.term) {
            return Ok(Some(LogAction::Keep));
        }
        let (after, after_term) = (snapshot.index, snapshot.term);
        let (mut hard_state, generation) = (recovered.hard_state, log.next_generation());
        if hard_state.term < after_term {
            // The member cannot have voted in a term that it has not seen.
            hard_state = journal::HardState { term: after_term, vote: None, ..hard_state };
        }
        Ok(Some(LogAction::Reset(ResetPoint { after, after_term, hard_state, generation })))
    }

    /// Moves the snapshot's files into the metastore directory. The format file, which makes the state valid, is moved
    /// last.
    fn move_into_place(&self, snapshot: &Snapshot) -> Result<(), InstallError> {
        let is_format_file = |(name, _): &&(String, u64)| name == FORMAT_FILE;
        let (format, rest): (Vec<_>, Vec<_>) = snapshot.files.iter().partition(is_format_file);
        for (name, length) in rest.into_iter().chain(format) {
            self.files.move_up(name)?;
            check_length(name, self.files.placed(name)?, *length)?;
        }
        self.files.settle()?;
        self.files.drop_arrived()
    }

    fn write_record(&self, snapshot: &Snapshot, stage: Stage) -> Result<(), InstallError> {
        let mut text = format!("{MAGIC}\nsnapshot {} {}\n", snapshot.index.0, snapshot.term.0);
        let (word, log) = match stage {
            Stage::Downloaded => ("whole", None),
            Stage::Decided(log) => ("decided", Some(log)),
            Stage::Cleared(log) => ("cleared", Some(log)),
        };
        writeln!(text, "stage {word}").expect("writing to a String cannot fail");
        match log {
            None => {}
            Some(LogAction::Keep) => text.push_str("keep\n"),
            Some(LogAction::Reset(start)) => {
                let vote = start.hard_state.vote.map_or(0, |member| member.0);
                writeln!(text, "reset {} {vote} {}", start.hard_state.term.0, start.generation)
                    .expect("writing to a String cannot fail");
            }
        }
        for (name, length) in &snapshot.files {
            writeln!(text, "file {length} {name}").expect("writing to a String cannot fail");
        }
        self.files.set_record(&record_file::with_checksum(&text))
    }

    fn read_record(&self) -> Result<Option<(Snapshot, Stage)>, InstallError> {
        let Some(text) = self.files.record()? else { return Ok(None) };
        parse(&text).map(Some).ok_or_else(|| InstallError::Damaged { path: self.files.log().1.join(RECORD_FILE) })
    }
}

fn check_length(name: &str, actual: Option<u64>, length: u64) -> Result<(), InstallError> {
    if actual == Some(length) { Ok(()) } else { Err(InstallError::Incomplete { name: name.to_owned() }) }
}

impl Dirs<'_> {
    fn record_path(&self) -> PathBuf {
        self.journal.join(RECORD_FILE)
    }

    fn incoming(&self) -> PathBuf {
        self.metastore.join(INCOMING)
    }
}

impl Files for Dirs<'_> {
    type Disk = RealDisk;

    fn log(&self) -> (RealDisk, &Path) {
        (RealDisk, self.journal)
    }

    fn record(&self) -> Result<Option<String>, InstallError> {
        let path = self.record_path();
        match fs::read_to_string(&path) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io_error("read", &path)(error)),
        }
    }

    fn set_record(&self, text: &str) -> Result<(), InstallError> {
        record_file::replace_checksummed(&self.record_path(), text).map_err(io_error("write", &self.record_path()))
    }

    fn forget_record(&self) -> Result<(), InstallError> {
        remove_record(self.journal)
    }

    fn arrived(&self, name: &str) -> Result<Option<u64>, InstallError> {
        file_length(&self.incoming().join(name))
    }

    fn placed(&self, name: &str) -> Result<Option<u64>, InstallError> {
        file_length(&self.metastore.join(name))
    }

    fn move_up(&self, name: &str) -> Result<(), InstallError> {
        let (from, to) = (self.incoming().join(name), self.metastore.join(name));
        if from.exists() { fs::rename(&from, &to).map_err(io_error("move", &from)) } else { Ok(()) }
    }

    fn settle(&self) -> Result<(), InstallError> {
        sync(self.metastore)
    }

    fn clear(&self) -> Result<(), InstallError> {
        let dir = self.metastore;
        for entry in fs::read_dir(dir).map_err(io_error("list", dir))? {
            let path = entry.map_err(io_error("list", dir))?.path();
            if path != self.incoming() && !path.ends_with(store::LOST_FOUND) {
                remove_all(&path)?;
            }
        }
        sync(dir)
    }

    fn drop_arrived(&self) -> Result<(), InstallError> {
        remove_all(&self.incoming())
    }

    fn drop_sent(&self) -> Result<(), InstallError> {
        remove_all(&self.metastore.join(SENT))
    }
}

/// Returns the length of a file in bytes, or None if it does not exist.
fn file_length(path: &Path) -> Result<Option<u64>, InstallError> {
    match fs::metadata(path) {
        Ok(metadata) => Ok(Some(metadata.len())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error("inspect", path)(error)),
    }
}

fn parse(text: &str) -> Option<(Snapshot, Stage)> {
    let mut lines = record_file::verify(text)?.lines();
    if lines.next() != Some(MAGIC) {
        return None;
    }
    let (mut mark, mut stage, mut log, mut files) = (None, None, None, Vec::new());
    for line in lines {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        let numbers = || rest.split(' ').map(|number| number.parse::<u64>().ok()).collect::<Option<Vec<u64>>>();
        match word {
            "snapshot" => mark = <[u64; 2]>::try_from(numbers()?).ok(),
            "stage" => stage = Some(rest.to_owned()),
            "keep" => log = Some(None),
            "reset" => log = Some(Some(<[u64; 3]>::try_from(numbers()?).ok()?)),
            "file" => {
                let (length, name) = rest.split_once(' ')?;
                files.push((name.to_owned(), length.parse().ok()?));
            }
            _ => return None,
        }
    }
    let [index, term] = mark?;
    let snapshot = Snapshot { index: LogIndex(index), term: Term(term), files };
    let log = log.map(|reset| match reset {
        None => LogAction::Keep,
        Some([term, vote, generation]) => LogAction::Reset(ResetPoint {
            after: snapshot.index,
            after_term: snapshot.term,
            hard_state: journal::HardState {
                term: Term(term),
                vote: Some(MemberId(vote)).filter(|member| member.0 != 0),
                commit: snapshot.index,
            },
            generation,
        }),
    });
    let stage = match (stage?.as_str(), log) {
        ("whole", None) => Stage::Downloaded,
        ("decided", Some(log)) => Stage::Decided(log),
        ("cleared", Some(log)) => Stage::Cleared(log),
        _ => return None,
    };
    Some((snapshot, stage))
}

/// Removes the `install` file, which abandons any installation in progress.
pub fn remove_record(journal: &Path) -> Result<(), InstallError> {
    let file = journal.join(RECORD_FILE);
    record_file::remove(&file).map_err(io_error("remove", &file))
}

/// Removes a file, or a directory with its contents. Succeeds if the path does not exist.
pub fn remove_all(path: &Path) -> Result<(), InstallError> {
    let removed = match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) => Err(error),
    };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other.map_err(io_error("remove", path)),
    }
}

fn sync(path: &Path) -> Result<(), InstallError> {
    File::open(path).and_then(|file| file.sync_all()).map_err(io_error("sync", path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use journal::{AppendBatch, BatchSeq, EntryKind, HardState, JournalLog, LogEntry};
    use master_shared::config::Metastore;
    use meta::{Change, Changes, Family, Store};
    use std::sync::Arc;
    use store::{DirDisk, HeapStore, RocksConfig, RocksStore};

    const CLUSTER: ClusterId = ClusterId(7);
    const OPTIONS: SegmentOptions = SegmentOptions { segment_bytes: 64 << 10 };

    struct TestMember {
        dir: tempfile::TempDir,
        kind: Metastore,
    }

    impl TestMember {
        fn installer<'a>(&self, journal: &'a Path, metastore: &'a Path) -> Installer<Dirs<'a>> {
            Installer { files: Dirs { journal, metastore }, cluster: CLUSTER, options: OPTIONS }
        }
        fn paths(&self) -> (PathBuf, PathBuf) {
            (self.dir.path().join("journal"), self.dir.path().join("metastore"))
        }
        fn store(&self, dir: &Path) -> Arc<dyn Store> {
            match self.kind {
                Metastore::Rocks => {
                    Arc::new(RocksStore::open(dir, &RocksConfig::default(), CLUSTER).expect("a complete database"))
                }
                Metastore::Heap => {
                    let disk = Arc::new(DirDisk::open(dir).expect("a directory"));
                    Arc::new(HeapStore::open(disk, CLUSTER).expect("a complete database"))
                }
            }
        }
        fn format(&self, dir: &Path) {
            match self.kind {
                Metastore::Rocks => RocksStore::format(dir, CLUSTER).expect("the directory is empty"),
                Metastore::Heap => HeapStore::format(&DirDisk::open(dir).expect("the directory opens"), CLUSTER)
                    .expect("the directory is empty"),
            }
        }
    }

    fn put(store: &dyn Store, index: u64, value: &'static str) {
        let (key, value) = (b"who"[..].into(), Some(Bytes::from_static(value.as_bytes())));
        let changes = vec![Change { family: Family::Mounts, key, value }];
        store.commit(&Changes { changes, applied: LogIndex(index) }).expect("committed");
        store.flush().expect("flushed");
    }

    /// Creates a member that has applied entry 5 of a log with the given entry terms, and a peer's snapshot at entry 9
    /// of term 3.
    fn member_with_snapshot(kind: Metastore, terms: &[u64]) -> (TestMember, Snapshot) {
        let member = TestMember { dir: tempfile::tempdir().expect("a directory"), kind };
        let (journal, metastore) = member.paths();
        SegmentLog::format(&RealDisk, &journal, CLUSTER, OPTIONS, false).expect("the directory is empty");
        let (mut log, _) = SegmentLog::open(RealDisk, &journal, Some(CLUSTER), OPTIONS).expect("formatted");
        let entry = |(index, term): (u64, &u64)| LogEntry {
            index: LogIndex(index),
            term: Term(*term),
            kind: EntryKind::Normal,
            payload: Bytes::from_static(b"x"),
        };
        let batch = AppendBatch {
            seq: BatchSeq(1),
            truncate_from: None,
            entries: (1..).zip(terms).map(entry).collect(),
            hard_state: HardState { term: Term(4), vote: Some(MemberId(3)), commit: LogIndex(5) },
        };
        log.append(&batch).and_then(|()| log.sync()).expect("written");
        fs::create_dir_all(&metastore).expect("the directory is created");
        member.format(&metastore);
        put(&*member.store(&metastore), 5, "old");
        let other = member.dir.path().join("other");
        fs::create_dir_all(&other).expect("the directory is created");
        member.format(&other);
        let source = member.store(&other);
        put(&*source, 9, "new");
        source.flush().expect("flushed");
        assert_eq!(source.checkpoint(&metastore.join(INCOMING)).expect("a checkpoint"), LogIndex(9));
        let files = fs::read_dir(metastore.join(INCOMING)).expect("listed").map(|entry| {
            let entry = entry.expect("listed");
            (
                entry.file_name().into_string().expect("the name is valid UTF-8"),
                entry.metadata().expect("the file exists").len(),
            )
        });
        let snapshot = Snapshot { index: LogIndex(9), term: Term(3), files: files.collect() };
        (member, snapshot)
    }

    fn assert_installed(member: &TestMember) {
        let (journal, metastore) = member.paths();
        let store = member.store(&metastore);
        assert_eq!(store.applied(), LogIndex(9));
        assert_eq!(store.get(Family::Mounts, b"who").expect("readable").as_deref(), Some(&b"new"[..]));
        assert!(!metastore.join(INCOMING).exists() && !journal.join(RECORD_FILE).exists());
    }

    const KINDS: [Metastore; 2] = [Metastore::Rocks, Metastore::Heap];

    #[test]
    fn install_replaces_the_state_and_resets_a_log_that_lacks_the_snapshot() {
        for kind in KINDS {
            let (member, snapshot) = member_with_snapshot(kind, &[2; 7]);
            let (journal, metastore) = member.paths();
            let installer = member.installer(&journal, &metastore);
            assert_eq!(installer.finish().expect("nothing to do"), None);
            installer.begin(&snapshot).expect("the snapshot is complete");
            assert_eq!(installer.finish().expect("installed"), Some(snapshot));
            assert_installed(&member);
            let (_, recovered) = SegmentLog::open(RealDisk, &journal, Some(CLUSTER), OPTIONS).expect("a log");
            assert_eq!((recovered.first(), recovered.last()), (LogIndex(10), LogIndex(9)));
            assert_eq!(recovered.terms.term(LogIndex(9)), Some(Term(3)));
            let HardState { term, vote, .. } = recovered.hard_state;
            assert_eq!((term, vote), (Term(4), Some(MemberId(3))), "the vote is preserved");
        }
    }

    #[test]
    fn install_keeps_a_log_that_contains_the_snapshot() {
        let (member, snapshot) = member_with_snapshot(Metastore::Heap, &[2, 2, 2, 2, 2, 3, 3, 3, 3, 3, 3]);
        let (journal, metastore) = member.paths();
        let installer = member.installer(&journal, &metastore);
        installer.begin(&snapshot).expect("the snapshot is complete");
        installer.finish().expect("installed");
        assert_installed(&member);
        let (_, recovered) = SegmentLog::open(RealDisk, &journal, Some(CLUSTER), OPTIONS).expect("a log");
        assert_eq!((recovered.first(), recovered.last()), (LogIndex(1), LogIndex(11)));
    }

    #[test]
    fn install_resumes_after_a_crash_at_any_step() {
        for kind in KINDS {
            for stop in 0..6 {
                let (member, snapshot) = member_with_snapshot(kind, &[2; 7]);
                let (journal, metastore) = member.paths();
                let installer = member.installer(&journal, &metastore);
                installer.begin(&snapshot).expect("the snapshot is complete");
                let log = installer.choose_log_action(&snapshot).expect("a log").expect("the snapshot is newer");
                if stop >= 1 {
                    installer.write_record(&snapshot, Stage::Decided(log)).expect("written");
                }
                if stop == 2 {
                    // Part of the old state has been removed.
                    let first = fs::read_dir(&metastore).expect("listed").map(|entry| entry.expect("listed").path());
                    let first = first.into_iter().find(|path| path.is_file()).expect("a file");
                    fs::remove_file(first).expect("removed");
                }
                if stop >= 3 {
                    installer.files.clear().expect("cleared");
                    installer.write_record(&snapshot, Stage::Cleared(log)).expect("written");
                }
                if stop == 4 {
                    // Part of the new state has been moved into place.
                    let (name, _) = snapshot.files.iter().find(|(name, _)| name != FORMAT_FILE).expect("a file");
                    fs::rename(metastore.join(INCOMING).join(name), metastore.join(name)).expect("moved");
                }
                if stop >= 5 {
                    installer.move_into_place(&snapshot).expect("the files are moved");
                    let LogAction::Reset(start) = log else { panic!("the log lacks the snapshot") };
                    SegmentLog::reset(&RealDisk, &journal, CLUSTER, OPTIONS, start).expect("the log is reset");
                }
                assert!(installer.finish().expect("the installation resumes").is_some(), "stopped after {stop}");
                assert_installed(&member);
            }
        }
    }

    #[test]
    fn incomplete_snapshot_is_rejected() {
        let (member, snapshot) = member_with_snapshot(Metastore::Rocks, &[2; 7]);
        let (journal, metastore) = member.paths();
        let installer = member.installer(&journal, &metastore);
        for (name, _) in &snapshot.files {
            let (path, moved_path) = (metastore.join(INCOMING).join(name), member.dir.path().join("away"));
            fs::rename(&path, &moved_path).expect("moved");
            let error = installer.begin(&snapshot).expect_err("a file is missing");
            assert!(matches!(error, InstallError::Incomplete { .. }), "{error}");
            fs::rename(&moved_path, &path).expect("moved");
        }
        let mut without_format = snapshot.clone();
        without_format.files.retain(|(name, _)| name != FORMAT_FILE);
        assert!(installer.begin(&without_format).is_err(), "the state cannot be opened without the format file");
        let mut longer = snapshot.clone();
        longer.files[0].1 += 1;
        assert!(installer.begin(&longer).is_err());
        assert_eq!(installer.finish().expect("nothing was begun"), None);
        assert_eq!(member.store(&metastore).applied(), LogIndex(5), "the old state is unchanged");
    }

    #[test]
    fn snapshot_older_than_the_log_is_discarded() {
        let (member, snapshot) = member_with_snapshot(Metastore::Heap, &[2; 7]);
        let (journal, metastore) = member.paths();
        let installer = member.installer(&journal, &metastore);
        installer.begin(&snapshot).expect("the snapshot is complete");
        // In the meantime, the member has caught up from a peer's log and truncated its own.
        let hard_state = HardState { term: Term(4), vote: None, commit: LogIndex(20) };
        let start = ResetPoint { after: LogIndex(20), after_term: Term(4), hard_state, generation: 9 };
        SegmentLog::reset(&RealDisk, &journal, CLUSTER, OPTIONS, start).expect("a healthy disk");
        assert_eq!(installer.finish().expect("nothing is left to do"), None);
        assert_eq!(member.store(&metastore).applied(), LogIndex(5), "the state was not touched");
    }

    #[test]
    fn any_corruption_of_the_install_file_is_detected() {
        let (member, snapshot) = member_with_snapshot(Metastore::Heap, &[2; 7]);
        let (journal, metastore) = member.paths();
        let installer = member.installer(&journal, &metastore);
        installer.begin(&snapshot).expect("the snapshot is complete");
        let text = fs::read(journal.join(RECORD_FILE)).expect("written");
        for offset in 0..text.len() - 1 {
            let mut corrupt = text.clone();
            corrupt[offset] ^= 1;
            fs::write(journal.join(RECORD_FILE), &corrupt).expect("written");
            assert!(installer.finish().is_err(), "byte {offset}");
        }
    }
}
