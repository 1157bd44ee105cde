//! Decides when lookups of unknown names are served by listing their directory instead of one request per name.
//!
//! Two lookups in quick succession load the first page. Each further page requires several single lookups that found
//! an object. That number doubles whenever a page serves none of the lookups waiting for it, so sparse reads and new
//! files do not load a huge directory.

use std::collections::BTreeMap;
use std::time::Duration;
use types::{InodeId, Monotonic};

/// Maximum number of directories tracked at once.
const MAX_DIRECTORIES: usize = 10_000;
/// Lookups at most this far apart belong to one burst.
const BURST_WINDOW: Duration = Duration::from_secs(10);
/// A directory's history is dropped after this long without a lookup.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// Bounds for the number of successful single lookups that a further page requires.
const THRESHOLD_MIN: u32 = 8;
const THRESHOLD_MAX: u32 = 1_024;

#[derive(Default)]
pub struct Neighbours {
    unknown: BTreeMap<InodeId, History>,
}

struct History {
    last_miss: Monotonic,
    /// Successful single lookups since the last page.
    hits: u32,
    /// The value of `hits` that allows the next page; 0 before the first page.
    threshold: u32,
}

impl Neighbours {
    /// Records a lookup of an unknown name, and returns whether to list a page for it.
    pub fn record_miss(&mut self, directory: InodeId, now: Monotonic, is_partly_listed: bool) -> bool {
        if self.unknown.len() >= MAX_DIRECTORIES {
            self.unknown.clear();
        }
        let Some(history) = self.unknown.get_mut(&directory).filter(|history| now - history.last_miss < IDLE_TIMEOUT)
        else {
            let threshold = if is_partly_listed { THRESHOLD_MIN } else { 0 };
            self.unknown.insert(directory, History { last_miss: now, hits: 0, threshold });
            return false;
        };
        let previous = std::mem::replace(&mut history.last_miss, now);
        now - previous < BURST_WINDOW && history.hits >= history.threshold
    }

    /// Records that a single lookup found an object.
    pub fn record_hit(&mut self, directory: InodeId) {
        if let Some(history) = self.unknown.get_mut(&directory) {
            history.hits = history.hits.saturating_add(1);
        }
    }

    /// Records a page that was not the last. `was_useful` is true if the page served a waiting lookup.
    pub fn record_page(&mut self, directory: InodeId, was_useful: bool) {
        if let Some(history) = self.unknown.get_mut(&directory) {
            let threshold = if was_useful { THRESHOLD_MIN } else { history.threshold * 2 };
            (history.hits, history.threshold) = (0, threshold.clamp(THRESHOLD_MIN, THRESHOLD_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the pages listed for 1,000 lookups that no page serves.
    fn useless_pages(objects_exist: bool) -> u32 {
        let (mut neighbours, directory, mut pages) = (Neighbours::default(), InodeId(1), 0);
        for _ in 0..1_000 {
            if neighbours.record_miss(directory, Monotonic::default(), pages > 0) {
                neighbours.record_page(directory, false);
                pages += 1;
            }
            if objects_exist {
                neighbours.record_hit(directory);
            }
        }
        pages
    }

    #[test]
    fn sparse_reads_and_new_files_do_not_load_a_huge_directory() {
        assert_eq!(useless_pages(true), 7);
        assert_eq!(useless_pages(false), 1);
    }
}
