//! Invariant checkers for a simulation run.

use crate::active_sync;
use crate::clients::MetadataWorkload;
use crate::data_clients::is_data_key;
use crate::history::Verdict;
use crate::machine::Machine;
use crate::outside_writer;
use crate::under_store::{RemovedVersion, SimUnderStore};
use meta::Audit;
use std::collections::BTreeMap;
use std::fmt;
use types::{LogIndex, Term};
use ufs::Verb;

/// Number of records that an audit checks in one step.
const AUDIT_STEP_RECORDS: usize = 16;

/// The guarantee that a run violated. Shrinking preserves the kind.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Kind {
    /// No order of the calls explains the responses that clients received.
    NotLinearisable,
    /// The search for a valid order exceeded its limit.
    Undecided,
    /// Two members have different states at the same log index.
    Diverged,
    TwoLeaders,
    TwoLeases,
    /// A master's applied index decreased without a restart.
    Backwards,
    /// A full check of a master's records found an inconsistency.
    Recount,
    /// An online audit reported a problem or failed.
    Audit,
    /// An object was removed without a request, or survived a requested removal.
    Store,
    /// A rename or delete changed the store after it had returned.
    OutsideWriter,
    /// A worker returned data that differs from the written data.
    Content,
    /// A master has a location without a block, or a worker has a block without a location or a file.
    Places,
    /// The cluster did not recover in time after the faults.
    NotHealed,
    /// Calls did not complete, although enough servers were healthy.
    NoProgress,
    /// A server refused to start on its own files.
    Start,
    /// A client received a response that a correct cluster never sends.
    Answer,
    Panic,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    pub kind: Kind,
    /// A description of the violation.
    pub what: String,
}

impl Failure {
    pub fn new(kind: Kind, message: String) -> Failure {
        Failure { kind, what: message }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.kind, self.what)
    }
}

pub struct Checker {
    /// For each log index that ended a commit, the state digest and the master that reported it first.
    digests: BTreeMap<LogIndex, (u64, u64)>,
    leaders: BTreeMap<u64, u64>,
    /// The highest index that any master has applied, and its term.
    applied: (LogIndex, Term),
    removals: Vec<RemovedVersion>,
}

impl Checker {
    pub fn new() -> Checker {
        let applied = (LogIndex(0), Term(0));
        Checker { digests: BTreeMap::new(), leaders: BTreeMap::new(), applied, removals: Vec::new() }
    }

    /// Returns the number of terms that had a leader.
    pub fn leaders(&self) -> usize {
        self.leaders.len()
    }

    /// Returns the highest index that any master has applied, and its term.
    pub fn applied(&self) -> (LogIndex, Term) {
        self.applied
    }

    pub fn record_removals(&mut self, removals: Vec<RemovedVersion>) {
        self.removals.extend(removals);
    }

    /// Checks a master after a turn: its state matches the other masters' at the same index, its applied index has not
    /// decreased, and its term has only one leader.
    pub fn check_master(&mut self, machine: &mut Machine) -> Result<(), Failure> {
        let id = machine.id.0;
        let Some(process) = &mut machine.process else { return Ok(()) };
        for (index, digest) in process.metastore.take_digests() {
            let (expected, first) = *self.digests.entry(index).or_insert((digest, id));
            if expected != digest {
                let message = format!("at index {index}, master {id} diverges from master {first}");
                return Err(Failure::new(Kind::Diverged, message));
            }
        }
        let applied = process.harness.applied();
        if applied < process.applied {
            let message = format!("the applied index of master {id} went back from {} to {applied}", process.applied);
            return Err(Failure::new(Kind::Backwards, message));
        }
        process.applied = applied;
        if let Some(term) = process.harness.term_at(applied).filter(|_| applied > self.applied.0) {
            self.applied = (applied, term);
        }
        if process.harness.leads() {
            let term = process.harness.term().0;
            let expected = *self.leaders.entry(term).or_insert(id);
            if expected != id {
                let message = format!("masters {expected} and {id} both led term {term}");
                return Err(Failure::new(Kind::TwoLeaders, message));
            }
        }
        Ok(())
    }

    /// Checks that at most one master holds a lease, which allows it to serve reads locally.
    pub fn check_leases(&self, machines: &[Machine]) -> Result<(), Failure> {
        let holds = |machine: &&Machine| {
            !machine.is_paused && machine.process.as_ref().is_some_and(|process| process.harness.has_lease())
        };
        let holders: Vec<u64> = machines.iter().filter(holds).map(|machine| machine.id.0).collect();
        if holders.len() > 1 {
            return Err(Failure::new(Kind::TwoLeases, format!("masters {holders:?} hold a lease at once")));
        }
        Ok(())
    }

    pub fn check_records(&self, machine: &Machine) -> Result<(), Failure> {
        let Some(process) = &machine.process else { return Ok(()) };
        let violations = match process.harness.recount() {
            Ok(violations) => violations,
            Err(err) => vec![err.to_string()],
        };
        if violations.is_empty() {
            return Ok(());
        }
        let message = format!("the records of master {} are inconsistent: {}", machine.id.0, violations.join("; "));
        Err(Failure::new(Kind::Recount, message))
    }

    /// Runs one step of an online audit, as an operator would while the records change. Any finding is a failure.
    /// Returns whether the audit has finished.
    pub fn audit_step(&self, machine: &mut Machine) -> Result<bool, Failure> {
        let Some(process) = &mut machine.process else { return Ok(true) };
        let before = std::mem::take(&mut process.audit);
        let result = process.harness.read_local(|read| {
            let mut audit = before.clone();
            let faults = audit.step(read, AUDIT_STEP_RECORDS)?;
            Ok((audit, faults))
        });
        let findings = match result {
            Ok((audit, faults)) if faults.is_empty() => {
                let is_done = audit.is_done();
                process.audit = if is_done { Audit::default() } else { audit };
                return Ok(is_done);
            }
            Ok((_, faults)) => faults.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "),
            Err(err) => err.to_string(),
        };
        Err(Failure::new(Kind::Audit, format!("the audit of master {} failed: {findings}", machine.id.0)))
    }

    pub fn check_histories(&self, workload: &MetadataWorkload) -> Result<(), Failure> {
        for (test_dir, history) in workload.histories() {
            match history.check() {
                Verdict::Linearisable => {}
                Verdict::Violation(reason) => {
                    return Err(Failure::new(Kind::NotLinearisable, format!("room {test_dir}: {reason}")));
                }
                Verdict::Undecided => {
                    let message =
                        format!("test directory {test_dir}: {} calls, too many to linearise", history.records.len());
                    return Err(Failure::new(Kind::Undecided, message));
                }
            }
        }
        Ok(())
    }

    /// Checks that every removed object version was covered by a call that had not returned when the version was
    /// created, and that the final listings showed every remaining object.
    pub fn check_store(&self, workload: &MetadataWorkload, under_store: &SimUnderStore) -> Result<(), Failure> {
        for removal in self.removals.iter().filter(|removal| {
            !is_data_key(&removal.key)
                && !removal.key.starts_with(active_sync::DIRECTORY)
                && !removal.key.starts_with(crate::jobs::PREFIX)
        }) {
            let (created_us, created_by) = under_store.creation_of(&removal.version);
            // A tree may be moved after the response, and an interrupted attempt is repeated over the copies that it
            // left.
            let replaces_earlier_copy = removal.verb == Verb::Copy && created_by == Some(Verb::Copy);
            let pending_since_us = if replaces_earlier_copy { 0 } else { created_us };
            if !workload.requested_removal(&removal.key, removal.at_us, pending_since_us) {
                let message = format!(
                    "{:?} removed {} of {} at {} ms (created at {} ms) without a request",
                    removal.verb,
                    removal.version,
                    removal.key,
                    removal.at_us / 1000,
                    created_us / 1000
                );
                return Err(Failure::new(Kind::Store, message));
            }
        }
        let unlisted: Vec<String> = under_store
            .keys()
            .into_iter()
            .filter(|key| {
                !key.ends_with('/')
                    && !is_data_key(key)
                    && !key.starts_with(outside_writer::DIRECTORY)
                    && !key.starts_with(active_sync::DIRECTORY)
                    && !key.starts_with(crate::jobs::PREFIX)
                    && !workload.was_listed(key)
            })
            .collect();
        if !unlisted.is_empty() {
            let message = format!("the store has objects missing from listings: {}", unlisted.join(", "));
            return Err(Failure::new(Kind::Store, message));
        }
        Ok(())
    }
}
