//! A bounded table of hierarchical heavy hitters, by user and directory.
//!
//! A full table adds each quiet directory to its parent instead of dropping it. No count is lost, and a data set of a
//! million small directories appears as the one tree that contains them.

use super::Activity;
use crate::GfsPath;
use std::collections::{BTreeMap, HashMap};

/// The table is summarised when it exceeds this many rows.
const ROWS_MAX: usize = 1_024;
/// A summary keeps at most this many rows, so that the next one is not due soon.
const SUMMARY_ROWS_MAX: usize = 768;

type Directories = HashMap<GfsPath, Activity>;

/// The activity of one user in a directory, and in those of its subdirectories that were too quiet for their own row.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ActivityRow {
    /// Empty for the sum of the users that did not fit.
    pub user: String,
    pub directory: GfsPath,
    pub activity: Activity,
}

#[derive(Clone, Default, Debug)]
pub struct ActivityTable {
    users: BTreeMap<String, Directories>,
    row_count: usize,
}

impl ActivityTable {
    /// In a full table, a directory keeps its row if it has 1/N of the bytes, the reads or the waits.
    pub const RESOLUTION: usize = 128;

    pub fn add(&mut self, user: &str, directory: &GfsPath, activity: Activity) {
        let directories = match self.users.get_mut(user) {
            Some(directories) => directories,
            None => self.users.entry(user.to_owned()).or_default(),
        };
        if let Some(row) = directories.get_mut(directory) {
            *row += activity;
            return;
        }
        directories.insert(directory.clone(), activity);
        self.row_count += 1;
        if self.row_count > ROWS_MAX {
            self.summarize(ActivityTable::RESOLUTION);
        }
    }

    /// Adds the rows of `other` whose user is selected.
    pub fn merge(&mut self, other: &ActivityTable, selects: impl Fn(&str) -> bool) {
        for (user, directories) in other.users.iter().filter(|(user, _)| selects(user)) {
            for (directory, activity) in directories {
                self.add(user, directory, *activity);
            }
        }
    }

    pub fn total(&self) -> Activity {
        self.users.values().flat_map(HashMap::values).copied().sum()
    }

    /// Returns the rows, busiest first.
    pub fn rows(&self) -> Vec<ActivityRow> {
        let total = self.total();
        let mut rows = Vec::with_capacity(self.row_count);
        for (user, directories) in &self.users {
            for (directory, activity) in directories {
                rows.push(ActivityRow { user: user.clone(), directory: directory.clone(), activity: *activity });
            }
        }
        rows.sort_by(|a, b| {
            let by_share = b.activity.share_of(&total).total_cmp(&a.activity.share_of(&total));
            by_share.then_with(|| a.directory.cmp(&b.directory))
        });
        rows
    }

    /// Adds each directory with a share below 1/`resolution` to its parent, if there are more rows than `resolution`.
    pub fn summarize(&mut self, resolution: usize) {
        if self.row_count <= resolution {
            return;
        }
        let total = self.total();
        for directories in self.users.values_mut() {
            fold_into_parents(directories, |activity| activity.share_of(&total) * (resolution as f64) < 1.0);
        }
        self.row_count = self.users.values().map(HashMap::len).sum();
        if self.row_count > SUMMARY_ROWS_MAX {
            let mut rows = std::mem::take(self).rows();
            let others = rows.drain(SUMMARY_ROWS_MAX - 1..).map(|row| row.activity).sum();
            self.add("", &GfsPath::root(), others);
            rows.iter().for_each(|row| self.add(&row.user, &row.directory, row.activity));
        }
    }
}

/// Works from the deepest directories upwards. Top-level directories stay, because they may be namespaces.
fn fold_into_parents(directories: &mut Directories, is_quiet: impl Fn(&Activity) -> bool) {
    let mut levels = BTreeMap::<usize, Vec<GfsPath>>::new();
    for directory in directories.keys() {
        levels.entry(directory.depth()).or_default().push(directory.clone());
    }
    while let Some((depth @ 2.., level)) = levels.pop_last() {
        for directory in level {
            let activity = directories.remove(&directory).expect("each row is listed once");
            let Some(parent) = directory.parent().filter(|_| is_quiet(&activity)) else {
                directories.insert(directory, activity);
                continue;
            };
            *directories.entry(parent).or_insert_with_key(|parent| {
                levels.entry(depth - 1).or_default().push(parent.clone());
                Activity::default()
            }) += activity;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(table: &mut ActivityTable, user: &str, directory: &str) {
        let directory = GfsPath::parse(directory).expect("a valid path");
        table.add(user, &directory, Activity { reads: 1, cache_bytes: 10, ..Activity::default() });
        assert!(table.row_count <= ROWS_MAX);
    }

    #[test]
    fn many_small_directories_appear_as_their_tree_beside_a_busy_one() {
        let mut table = ActivityTable::default();
        for number in 0..10_000 {
            read(&mut table, "ann", &format!("/lake/images/{number}/raw"));
            if number % 10 == 0 {
                read(&mut table, "ann", "/lake/images/index");
            }
        }
        table.summarize(20);
        let rows = table.rows();
        let reads: Vec<_> = rows.iter().map(|row| (row.directory.as_str(), row.activity.reads)).collect();
        assert_eq!(reads, [("/lake/images", 10_000), ("/lake/images/index", 1_000)]);
    }

    #[test]
    fn users_that_do_not_fit_are_summed_and_never_charged_to_another() {
        let mut table = ActivityTable::default();
        for number in 0..3_000 {
            read(&mut table, &format!("user{number}"), "/lake/a");
            read(&mut table, "busy", "/lake/b");
        }
        assert_eq!(table.total().reads, 6_000);
        for row in table.rows().iter().filter(|row| !row.user.is_empty()) {
            assert_eq!(row.activity.reads, if row.user == "busy" { 3_000 } else { 1 });
        }
    }
}
