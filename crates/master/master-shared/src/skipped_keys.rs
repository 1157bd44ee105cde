//! A bounded record of store keys that listings skipped. Each listing replaces the previous record of its directory.

use std::collections::BTreeMap;
use types::InodeId;
use ufs::{SKIPPED_SAMPLES, Skipped};

/// Maximum directories recorded. Beyond that the oldest is dropped, and its keys are only counted.
const MAX_DIRECTORIES: usize = 1_000;

/// The keys that listings skipped, by directory.
#[derive(Default)]
pub struct SkippedKeys {
    /// Inode ids increase over time, so the first entry is the oldest directory.
    directories: BTreeMap<InodeId, Skipped>,
    forgotten: u64,
}

impl SkippedKeys {
    /// Starts a new listing of `directory`, and discards the record of the previous one.
    pub fn begin(&mut self, directory: InodeId) {
        self.directories.remove(&directory);
    }

    /// Adds the keys that one page of the listing skipped.
    pub fn add(&mut self, directory: InodeId, page: &Skipped) {
        if self.directories.len() >= MAX_DIRECTORIES
            && !self.directories.contains_key(&directory)
            && let Some((_, oldest)) = self.directories.pop_first()
        {
            self.forgotten += oldest.count;
        }
        let recorded = self.directories.entry(directory).or_default();
        recorded.count += page.count;
        let free_slots = SKIPPED_SAMPLES - recorded.samples.len().min(SKIPPED_SAMPLES);
        recorded.samples.extend(page.samples.iter().take(free_slots).cloned());
    }

    pub fn count(&self, directory: InodeId) -> u64 {
        self.directories.get(&directory).map_or(0, |recorded| recorded.count)
    }

    /// Returns whether a page's keys are already recorded, judging by its samples.
    pub fn has_samples(&self, directory: InodeId, page: &Skipped) -> bool {
        let recorded = self.directories.get(&directory).map_or(&[][..], |recorded| &recorded.samples);
        recorded.len() >= SKIPPED_SAMPLES || page.samples.iter().all(|sample| recorded.contains(sample))
    }

    /// Returns all records, including those of directories that have since been deleted.
    pub fn all(&self) -> Vec<(InodeId, Skipped)> {
        self.directories.iter().map(|(directory, skipped)| (*directory, skipped.clone())).collect()
    }

    /// Returns the number of keys in dropped records. Later listings may have recorded some of them again.
    pub fn forgotten(&self) -> u64 {
        self.forgotten
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ufs::SkippedKey;

    fn page(keys: &[&str]) -> Skipped {
        let samples = keys.iter().map(|key| SkippedKey { key: (*key).to_owned(), why: "no name".to_owned() });
        Skipped { count: u64::try_from(keys.len()).expect("the key count fits in u64"), samples: samples.collect() }
    }

    #[test]
    fn new_listing_replaces_the_previous_one_and_its_pages_add_up() {
        let mut keys = SkippedKeys::default();
        for _ in 0..2 {
            keys.begin(InodeId(1));
            keys.add(InodeId(1), &page(&["a//", "b//", "c//"]));
            keys.add(InodeId(1), &page(&["d//", "e//"]));
        }
        let all = keys.all();
        assert_eq!((all.len(), all[0].1.count, all[0].1.samples.len()), (1, 5, SKIPPED_SAMPLES));
        keys.begin(InodeId(1));
        assert!(keys.all().is_empty(), "a listing without skipped keys clears the record");
    }

    #[test]
    fn directories_beyond_the_bound_are_only_counted() {
        let mut keys = SkippedKeys::default();
        let bound = u64::try_from(MAX_DIRECTORIES).expect("the limit fits in u64");
        for directory in 0..bound + 3 {
            keys.add(InodeId(directory), &page(&["x//"]));
        }
        keys.add(InodeId(3), &page(&["y//"]));
        let all = keys.all();
        assert_eq!((all.len(), keys.forgotten()), (MAX_DIRECTORIES, 3));
        assert_eq!((all[0].0, all[0].1.count), (InodeId(3), 2));
    }
}
