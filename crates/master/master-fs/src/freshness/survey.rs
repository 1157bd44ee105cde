//! Predicts from the namespace what one recursive page of the store would renew. Sends no request.

use super::bound::Bound;
use super::compare::PAGE_KEYS;
use super::load::is_loaded;
use super::recheck::{is_backed_by_store, position_of};
use crate::FileSystem;
use master_shared::error::Error;
use master_shared::level::{KeyedEntry, Level, Order};
use master_shared::timers::yield_now;
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::{ResolvedInode, Status};

/// Maximum entries that a survey visits. A deep tree has several directories for each file.
const VISITS_MAX: usize = 8 * PAGE_KEYS;

/// Describes a span. Positions are relative to the root of its tree.
#[derive(Default)]
pub(super) struct Survey {
    /// The last position, or `None` for the end of the tree.
    pub until: Option<String>,
    /// The number of files that no listing within the bound covers.
    pub due_files: u32,
    /// The position after which the first of them follows.
    pub due_after: String,
}

impl FileSystem {
    /// Walks one page of known files after a position. It ends before a directory that is not loaded, because the store
    /// may have any number of keys there.
    pub(super) async fn survey(&self, root: &Status, after: &str, bound: Bound) -> Result<Survey, Error> {
        let mut levels = vec![Level::open(root.clone(), Order::Keys, "", after)];
        let mut survey = Survey { due_after: after.to_owned(), ..Survey::default() };
        let mut reached = after.to_owned();
        let mut files = 0;
        for visits in 1..=VISITS_MAX {
            if visits.is_multiple_of(ENTRIES_PER_STEP) {
                yield_now().await;
            }
            let Some(level) = levels.last_mut() else { return Ok(survey) };
            let Some(KeyedEntry { key, status }) = level.next(self.shared()).await? else {
                levels.pop();
                continue;
            };
            let directory = level.directory().spot.key.strip_prefix(&*root.spot.key).unwrap_or_default();
            let position = format!("{directory}{key}");
            let is_in_mount = status.spot.mount == root.spot.mount;
            if is_in_mount && (status.spot.inode.extension().hidden || !is_backed_by_store(&status.spot)) {
                reached = reached.max(position);
                continue;
            }
            if !status.spot.inode.is_directory() {
                files += 1;
                survey.due_files += u32::from(!self.is_listed_within(&status.spot, bound));
                reached = position;
            } else if is_in_mount && is_loaded(&status) {
                let rest = after.strip_prefix(&position).unwrap_or_default();
                levels.push(Level::open(status, Order::Keys, "", rest));
                reached = reached.max(position);
                continue;
            } else if files == 0 {
                reached = format!("{position}{}", char::MAX);
            } else {
                break;
            }
            if survey.due_files == 0 {
                survey.due_after.clone_from(&reached);
            }
            if files == PAGE_KEYS {
                break;
            }
        }
        Ok(Survey { until: Some(reached), ..survey })
    }

    pub(super) fn is_listed_within(&self, file: &ResolvedInode, bound: Bound) -> bool {
        let listed_at = self.checks.ranges(file.parent, |ranges| Some(ranges.containing(position_of(file))?.1.at));
        listed_at.is_some_and(|at| bound.accepts(at) && Some(at) >= self.entry_due(&file.path))
    }
}
