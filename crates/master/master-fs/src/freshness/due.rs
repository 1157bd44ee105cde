//! Makes older knowledge due when the store reveals another program's change, so that no reader mixes the two.
//!
//! A change concerns its own directory. A commit marker concerns the tree that it completes, and an entry of a table's
//! log concerns the table. The times are recorded before the change becomes visible.

use super::reconcile::Reconciler;
use hashbrown::HashMap;
use master_shared::conventions::{is_commit_marker, table_of};
use master_shared::error::Error;
use meta::{Difference, Inode, Observation, UfsEntry};
use std::time::Duration;
use types::{Fingerprint, GfsPath, Monotonic};

/// Maximum number of directories on record. At this limit, the older half is merged into the record of `/`.
const DIRECTORIES_MAX: usize = 100_000;
/// How far the store's clock may be behind the master's.
const CLOCK_SKEW: Duration = Duration::from_secs(5);

/// How the master learned of a change.
#[derive(Clone, Copy)]
pub enum Evidence {
    /// A client's lookup, whose request was sent at this time.
    Lookup(Monotonic),
    /// A page of a listing, whose request was sent at this time.
    Page(Monotonic),
    /// A notification, or a check that no reader has asked for.
    Background,
}

/// The times before which the store's answers about a directory are no longer trusted.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Due {
    /// Applies to the status of its entries.
    pub entries: Option<Monotonic>,
    /// Applies to its listing, and to the absence of names.
    pub listing: Option<Monotonic>,
    /// A listing from before this time contradicts a lookup or a commit marker. It is never served.
    pub contradicted: Option<Monotonic>,
}

impl Due {
    fn and(self, other: Due) -> Due {
        Due {
            entries: self.entries.max(other.entries),
            listing: self.listing.max(other.listing),
            contradicted: self.contradicted.max(other.contradicted),
        }
    }
}

#[derive(Default)]
pub struct DueTimes(HashMap<String, Record>);

#[derive(Default)]
struct Record {
    directory: Due,
    tree: Due,
}

impl DueTimes {
    /// Returns what is due in a directory. Cost: one hash for each level of the path.
    pub fn of(&self, directory: &str) -> Due {
        let own = self.0.get(directory).map(|record| record.directory.and(record.tree));
        let ancestors = directory.match_indices('/').filter_map(|(slash, _)| self.0.get(&directory[..slash.max(1)]));
        ancestors.fold(own.unwrap_or_default(), |due, record| due.and(record.tree))
    }

    /// Records what follows from the name of a new or changed file, apart from the effect on its own directory.
    pub fn add_commit(&mut self, path: &GfsPath, due: Due) {
        if let Some(table) = table_of(path) {
            // A table never rewrites a data file, and its readers do not depend on listings of them.
            self.add_tree(table, Due { listing: due.listing, ..Due::default() });
        } else if is_commit_marker(path.as_str()) {
            self.add_tree(directory_of(path), due);
        }
    }

    pub fn add_directory(&mut self, directory: &str, due: Due) {
        let record = self.record(directory);
        record.directory = record.directory.and(due);
    }

    pub fn add_tree(&mut self, directory: &str, due: Due) {
        let record = self.record(directory);
        record.tree = record.tree.and(due);
    }

    fn record(&mut self, directory: &str) -> &mut Record {
        if self.0.len() >= DIRECTORIES_MAX {
            self.merge_older_half();
        }
        self.0.entry_ref(directory).or_default()
    }

    fn merge_older_half(&mut self) {
        let due = |record: &Record| record.directory.and(record.tree);
        let mut times: Vec<_> = self.0.values().map(|record| due(record).listing).collect();
        let middle = times.len() / 2;
        let median = *times.select_nth_unstable(middle).1;
        let older = self.0.extract_if(|_, record| due(record).listing <= median);
        let merged = older.fold(Due::default(), |merged, (_, record)| merged.and(due(&record)));
        self.add_tree("/", Due { contradicted: None, ..merged });
    }
}

impl Reconciler {
    /// Records the differences that are about to be journaled.
    pub(super) async fn make_due(&self, differences: &[(Observation, Difference)]) -> Result<(), Error> {
        for (Observation { path, found, .. }, difference) in differences {
            if self.status(path).await?.is_some_and(|known| is_detail(&known.spot.inode, found.as_ref(), *difference)) {
                continue;
            }
            let unlisted = found.as_ref().filter(|_| *difference == Difference::NotLoaded);
            let due = self.due_for(unlisted);
            let in_directory = match self.evidence {
                Evidence::Lookup(_) => Due { entries: due.entries.filter(|_| unlisted.is_none()), ..due },
                Evidence::Page(_) | Evidence::Background => Due { listing: due.listing, ..Due::default() },
            };
            let mut times = self.fs.checks.due.write();
            times.add_directory(directory_of(path), in_directory);
            times.add_commit(path, due);
            self.fs.shared().note_change();
        }
        Ok(())
    }

    /// Returns all that a change can make due. An `unlisted` entry lies in a range that was never listed. It may be
    /// old, and contradicts only the listings from before its own time.
    pub(super) fn due_for(&self, unlisted: Option<&UfsEntry>) -> Due {
        let shared = self.fs.shared();
        let now = self.fs.checks.now(shared);
        let requested_at = match self.evidence {
            Evidence::Lookup(at) | Evidence::Page(at) => at,
            Evidence::Background => now,
        };
        // A page must not make itself due.
        let listing = if matches!(self.evidence, Evidence::Page(_)) { requested_at } else { now };
        let age_ms = unlisted.and_then(|it| it.modified).map_or(0, |it| shared.clock.unix().0.saturating_sub(it.0));
        let age = Duration::from_millis(u64::try_from(age_ms).unwrap_or(0)).saturating_sub(CLOCK_SKEW);
        let written_at = now.0.checked_sub(age).map(Monotonic);
        Due { entries: Some(requested_at), listing: Some(listing), contradicted: written_at.min(Some(listing)) }
    }
}

/// Returns whether a difference says nothing about other entries. That holds for the attributes of a directory, the
/// exact time of our own write, and the growth of a file that is still open.
fn is_detail(known: &Inode, found: Option<&UfsEntry>, difference: Difference) -> bool {
    difference == Difference::NotLoaded
        || found.is_some_and(|found| {
            (known.is_directory() && found.directory)
                || found.fingerprint.as_ref().is_some_and(Fingerprint::is_provisional)
        })
}

/// Returns the path of the directory that holds `path`.
pub(super) fn directory_of(path: &GfsPath) -> &str {
    &path.as_str()[..path.as_str().rfind('/').unwrap_or(0).max(1)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Monotonic {
        Monotonic(Duration::from_secs(second))
    }

    #[test]
    fn a_marker_concerns_its_tree_and_a_log_entry_its_table() {
        let mut times = DueTimes::default();
        let listing = Some(at(2));
        let due = Due { entries: Some(at(1)), listing, contradicted: listing };
        for path in ["/out/_SUCCESS", "/table/_delta_log/1.json", "/plain/file"] {
            times.add_commit(&GfsPath::parse(path).expect("a path"), due);
        }
        assert_eq!(times.of("/out/day=1"), due);
        assert_eq!(times.of("/table/day=1"), Due { listing, ..Due::default() });
        for unrelated in ["/", "/output", "/plain/day=1"] {
            assert_eq!(times.of(unrelated), Due::default(), "{unrelated}");
        }
    }

    #[test]
    fn a_directory_stays_due_when_the_table_overflows() {
        let mut times = DueTimes::default();
        for number in 0..=DIRECTORIES_MAX as u64 {
            times.add_directory(&format!("/{number}"), Due { listing: Some(at(number)), ..Due::default() });
        }
        assert!(times.0.len() < DIRECTORIES_MAX);
        assert!(times.of("/7").listing >= Some(at(7)));
    }
}
