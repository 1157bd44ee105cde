//! The latest renames, by which a listing learns whether an entry has moved behind its position.

use std::collections::VecDeque;
use types::{GfsPath, LogIndex};

const RENAMES_MAX: usize = 10_000;

#[derive(Default)]
pub struct RecentRenames {
    oldest_first: VecDeque<Renamed>,
    /// Renames up to this index may have been forgotten.
    forgotten: LogIndex,
}

struct Renamed {
    index: LogIndex,
    from: GfsPath,
    to: GfsPath,
}

impl RecentRenames {
    pub fn record(&mut self, index: LogIndex, from: GfsPath, to: GfsPath) {
        if self.oldest_first.len() == RENAMES_MAX
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.forgotten = oldest.index;
        }
        self.oldest_first.push_back(Renamed { index, from, to });
    }

    /// Returns whether a rename after `seen` may satisfy `matters`, which receives the old and the new path.
    pub fn any_after(&self, seen: LogIndex, matters: impl Fn(&GfsPath, &GfsPath) -> bool) -> bool {
        let mut newer = self.oldest_first.iter().rev().take_while(|renamed| renamed.index > seen);
        seen < self.forgotten || newer.any(|renamed| matters(&renamed.from, &renamed.to))
    }
}
