//! The recent misses of one reader, and the choice of the tree that holds them.

use std::collections::BTreeMap;
use std::time::Duration;
use types::{ContainerId, GfsPath, Monotonic, Name};

/// Warming starts when this many different files of a tree were missed within [`WINDOW`].
const MISSES_MIN: usize = 128;
const WINDOW: Duration = Duration::from_secs(60);
const MISSES_MAX: usize = 1_024;

pub struct Miss {
    pub container: ContainerId,
    pub directory: GfsPath,
    pub bytes: u64,
    pub at: Monotonic,
    /// Whether the worker had space for a warming job.
    pub has_space: bool,
}

/// The misses, oldest first.
#[derive(Default)]
pub struct Misses(Vec<Miss>);

impl Misses {
    pub fn add(&mut self, miss: Miss) {
        self.0.retain(|earlier| earlier.container != miss.container);
        if self.0.len() == MISSES_MAX {
            self.0.remove(0);
        }
        self.0.push(miss);
    }

    /// Drops the old misses, and returns whether any remain.
    pub fn expire(&mut self, now: Monotonic) -> bool {
        self.0.retain(|miss| now - miss.at < WINDOW);
        !self.0.is_empty()
    }

    /// Returns the deepest directory that holds enough misses.
    ///
    /// A directory is passed over while one subdirectory has half of its misses. Otherwise a stray miss elsewhere would
    /// widen the tree just before that subdirectory qualifies.
    pub fn find_tree(&self) -> Option<GfsPath> {
        let mut tree = GfsPath::root();
        let mut within: Vec<&Miss> = self.0.iter().collect();
        while within.len() >= MISSES_MIN {
            let depth = tree.depth();
            let mut children: BTreeMap<&str, Vec<&Miss>> = BTreeMap::new();
            for &miss in &within {
                if let Some(name) = miss.directory.names().nth(depth) {
                    children.entry(name).or_default().push(miss);
                }
            }
            let (name, most) = children.into_iter().max_by_key(|(_, misses)| misses.len()).unwrap_or_default();
            if most.len() < MISSES_MIN && most.len() * 2 < within.len() {
                return Some(tree);
            }
            tree = tree.child(&Name::new(name).ok()?);
            within = most;
        }
        None
    }

    /// Removes and returns the misses in `tree`.
    pub fn take(&mut self, tree: &GfsPath) -> Vec<Miss> {
        self.0.extract_if(.., |miss| miss.directory.is_within(tree)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn miss(container: u64, directory: &str) -> Miss {
        let directory = GfsPath::parse(directory).expect("a path");
        Miss { container: ContainerId(container), directory, bytes: 1, at: Monotonic::default(), has_space: true }
    }

    /// Returns the trees that `count` misses start, if the miss with each number is in `directory(number)`.
    fn trees(count: u64, directory: impl Fn(u64) -> String) -> Vec<String> {
        let mut misses = Misses::default();
        let mut trees = Vec::new();
        for number in 0..count {
            misses.add(miss(number, &directory(number)));
            if let Some(tree) = misses.find_tree() {
                misses.take(&tree);
                trees.push(tree.to_string());
            }
        }
        trees
    }

    #[test]
    fn the_tree_is_the_deepest_directory_that_holds_the_misses() {
        assert!(trees(127, |_| "/n/t/a".to_owned()).is_empty());
        assert_eq!(trees(128, |_| "/n/t/a".to_owned()), ["/n/t/a"]);
        assert_eq!(trees(128, |number| format!("/n/t/{}", number % 10)), ["/n/t"]);
        assert_eq!(trees(201, |number| format!("/n/t/{}", number / 100)), ["/n/t"]);
    }

    #[test]
    fn neither_stray_misses_nor_a_second_data_set_widen_the_tree() {
        assert_eq!(trees(200, |number| if number < 40 { "/n/x" } else { "/n/t/a" }.to_owned()), ["/n/t/a"]);
        assert_eq!(trees(256, |number| format!("/n/{}", number % 2)), ["/n/0", "/n/1"]);
    }

    #[test]
    fn repeated_and_old_misses_do_not_count() {
        let mut misses = Misses::default();
        (0..1_000).for_each(|number| misses.add(miss(number % 50, "/n")));
        assert_eq!(misses.find_tree(), None);
        assert!(misses.expire(Monotonic(WINDOW / 2)));
        assert!(!misses.expire(Monotonic(WINDOW)));
    }
}
