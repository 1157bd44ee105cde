//! Prints journal entries as JSON lines, without the values of secrets.
//!
//! The reader takes no lock and writes nothing, so it can run beside a master.

use journal::{Change, EntryKind, LogEntry, StoredBatch};
use master_shared::error::Error;
use meta::{Entry, Record};
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;
use std::ops::{ControlFlow, RangeInclusive};
use std::path::Path;

/// One line of output: an entry, or the Raft state that was written with a batch.
#[derive(Serialize, Debug)]
#[serde(untagged)]
pub enum JournalLine {
    Entry {
        index: u64,
        term: u64,
        #[serde(flatten)]
        content: Content,
    },
    Batch {
        batch: u64,
        term: u64,
        /// The member that this master voted for in `term`.
        vote: Option<u64>,
        commit: u64,
        synced: u64,
        entries: usize,
    },
}

/// The payload of an entry.
#[derive(Debug)]
pub enum Content {
    /// The empty entry with which a leader starts its term.
    TermOpened,
    /// A change of the group's membership.
    MembersChanged(Change),
    /// A metadata operation.
    Operation(Box<Entry>),
}

impl Serialize for Content {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Content::TermOpened => BTreeMap::from([("op", "TermOpened")]).serialize(serializer),
            Content::MembersChanged(change) => {
                let mut map = serializer.serialize_map(None)?;
                map.serialize_entry("op", "MembersChanged")?;
                match change {
                    Change::AddLearner { address, replaces } => {
                        map.serialize_entry("add", address)?;
                        map.serialize_entry("replaces", &replaces.map(|member| member.0))?;
                    }
                    Change::Promote(member) => map.serialize_entry("promote", &member.0)?,
                    Change::Remove(member) => map.serialize_entry("remove", &member.0)?,
                    Change::Reduce(member) => map.serialize_entry("reduce_to", &member.0)?,
                }
                map.end()
            }
            Content::Operation(entry) => entry.serialize(serializer),
        }
    }
}

/// Selects the lines to output.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JournalFilter {
    pub indexes: RangeInclusive<u64>,
    /// Whether to output a line for each batch too.
    pub batches: bool,
}

/// Passes the lines of the log in `dir` to `emit`, in the order they were written, until `emit` breaks. If an index
/// appears again, it supersedes the earlier entries from that index on.
///
/// Returns a message if the last batch is incomplete.
///
/// Fails if there is no journal, if it is from a newer release, or if it is damaged. The error names the file and
/// offset of the damage, and the lines before it have already been emitted.
pub fn read_journal(
    dir: &Path,
    filter: &JournalFilter,
    mut emit: impl FnMut(JournalLine) -> ControlFlow<()>,
) -> Result<Option<String>, Error> {
    let mut unreadable = None;
    let torn = journal::inspect(dir, |batch| {
        emit_batch(batch, filter, &mut emit).unwrap_or_else(|error| {
            unreadable = Some(error);
            ControlFlow::Break(())
        })
    });
    let torn = torn.map_err(|err| Error::Start(types::sentence(&err)))?;
    match unreadable {
        Some(error) => Err(error),
        None => Ok(torn.map(|batch| {
            format!(
                "the batch at byte {} of {} is incomplete: torn by a crash and never acknowledged, or being written \
                 now",
                batch.offset,
                batch.path.display()
            )
        })),
    }
}

fn emit_batch(
    batch: StoredBatch,
    filter: &JournalFilter,
    emit: &mut impl FnMut(JournalLine) -> ControlFlow<()>,
) -> Result<ControlFlow<()>, Error> {
    let last = batch.entries.last().map(|entry| entry.index.0);
    if filter.batches && last.is_none_or(|last| last >= *filter.indexes.start()) {
        let state = batch.hard_state;
        let batch_line = JournalLine::Batch {
            batch: batch.number,
            term: state.term.0,
            vote: state.vote.map(|member| member.0),
            commit: state.commit.0,
            synced: batch.synced.0,
            entries: batch.entries.len(),
        };
        if emit(batch_line).is_break() {
            return Ok(ControlFlow::Break(()));
        }
    }
    for entry in batch.entries.iter().filter(|entry| filter.indexes.contains(&entry.index.0)) {
        let location = format_args!("the batch at byte {} of {}", batch.offset, batch.path.display()).to_string();
        let content = decode_content(entry, &location)?;
        let entry_line = JournalLine::Entry { index: entry.index.0, term: entry.term.0, content };
        if emit(entry_line).is_break() {
            return Ok(ControlFlow::Break(()));
        }
    }
    Ok(ControlFlow::Continue(()))
}

fn decode_content(entry: &LogEntry, location: &str) -> Result<Content, Error> {
    let LogEntry { index, kind, payload, .. } = entry;
    let unreadable = |err: &dyn std::fmt::Display| {
        Error::Start(format!("{index} in {location}: {err}; it is damaged or from a newer release"))
    };
    if *kind == EntryKind::Change {
        return Change::decode(payload).map(Content::MembersChanged).map_err(|err| unreadable(&err));
    }
    if payload.is_empty() {
        return Ok(Content::TermOpened);
    }
    let mut entry = Entry::decode(payload).map_err(|err| unreadable(&err))?;
    entry.op.redact();
    Ok(Content::Operation(Box::new(entry)))
}
