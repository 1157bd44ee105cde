//! The trees whose passes the leader follows. They outlive their warming jobs, but not the leader.

use super::passes::Passes;
use super::window::StoreWindow;
use master_shared::timers::yield_now;
use master_shared::yielding::ENTRIES_PER_STEP;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use types::{ContainerId, GfsPath, Monotonic, Principal};

const TREES_MAX: usize = 64;
/// The limit for the passes of all trees.
const MEMORY_BYTES_MAX: u64 = 64 << 20;
/// A tree is forgotten after this long without a read. A checkpoint takes less.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// A tree rolls for at most this long after its last read, so that a reader who has stopped causes no fetches.
pub const ROLL_TIMEOUT: Duration = Duration::from_secs(2);
/// A tree does not roll for this long after its reader has changed. One user's spent files may be the other's next.
const SHARED_PAUSE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct FollowedTrees {
    /// Deepest first, because a read belongs to the deepest tree that contains it.
    trees: Mutex<Vec<Arc<Followed>>>,
    /// Notified after reads of any tree.
    pub changed: Notify,
}

pub struct Followed {
    pub root: GfsPath,
    /// The zone that serves the reads, if each zone caches for itself.
    pub zone: Option<String>,
    pub state: Mutex<State>,
    pub window: StoreWindow,
    /// Notified after hits.
    pub has_spent: Notify,
}

pub struct State {
    pub passes: Passes,
    /// The user who read last.
    pub reader: Principal,
    read_at: Monotonic,
    paused_until: Monotonic,
}

impl State {
    pub fn may_roll(&self, now: Monotonic) -> bool {
        now < self.read_at + ROLL_TIMEOUT && now >= self.paused_until && self.passes.may_roll()
    }

    /// Notes who is reading, and returns the passes to which the reads are added.
    pub fn read_by(&mut self, reader: &Principal, now: Monotonic) -> &mut Passes {
        if reader.user != self.reader.user {
            self.paused_until = now + SHARED_PAUSE;
        }
        self.reader.clone_from(reader);
        self.read_at = self.read_at.max(now);
        &mut self.passes
    }
}

impl Followed {
    pub async fn record_hits(&self, reader: &Principal, containers: &[u64], now: Monotonic) {
        for batch in containers.chunks(ENTRIES_PER_STEP) {
            {
                let mut state = self.state.lock();
                let passes = state.read_by(reader, now);
                batch.iter().for_each(|container| passes.record_hit(ContainerId(*container), now));
            }
            yield_now().await;
        }
        self.has_spent.notify_one();
    }
}

impl FollowedTrees {
    pub fn all(&self) -> Vec<Arc<Followed>> {
        self.trees.lock().clone()
    }

    pub fn clear(&self) {
        self.trees.lock().clear();
    }

    /// Returns the roots of a zone's trees, deepest first.
    pub fn roots(&self, zone: Option<&str>) -> Vec<GfsPath> {
        self.trees.lock().iter().filter(|tree| tree.zone.as_deref() == zone).map(|tree| tree.root.clone()).collect()
    }

    pub fn at(&self, root: &str, zone: Option<&str>) -> Option<Arc<Followed>> {
        self.trees.lock().iter().find(|tree| tree.root.as_str() == root && tree.zone.as_deref() == zone).cloned()
    }

    pub fn above(&self, path: &GfsPath, zone: Option<&str>) -> Option<Arc<Followed>> {
        self.trees.lock().iter().find(|tree| path.is_within(&tree.root) && tree.zone.as_deref() == zone).cloned()
    }

    /// Starts to follow a tree, if necessary in place of the one that has been idle longest. Trees that were read only
    /// once go first, so that a scan of many directories does not erase a paused training.
    pub fn add(&self, root: GfsPath, zone: Option<String>, reader: &Principal, now: Monotonic) -> Arc<Followed> {
        let state = State { passes: Passes::default(), reader: reader.clone(), read_at: now, paused_until: now };
        let state = Mutex::new(state);
        let tree = Arc::new(Followed { root, zone, state, window: StoreWindow::default(), has_spent: Notify::new() });
        let mut trees = self.trees.lock();
        trees.sort_by_cached_key(|tree| {
            let state = tree.state.lock();
            Reverse((state.passes.has_whole_pass(), state.read_at))
        });
        trees.truncate(TREES_MAX - 1);
        trees.push(Arc::clone(&tree));
        trees.sort_by_key(|tree| Reverse(tree.root.depth()));
        tree
    }

    /// Forgets the trees that are idle or fit into the cache, and the largest ones while memory is short.
    pub fn expire(&self, now: Monotonic) {
        let mut trees = self.trees.lock();
        trees.retain(|tree| {
            let state = tree.state.lock();
            now < state.read_at + IDLE_TIMEOUT && !state.passes.fits()
        });
        let mut sizes: Vec<u64> = trees.iter().map(|tree| tree.state.lock().passes.memory_bytes()).collect();
        while sizes.iter().sum::<u64>() > MEMORY_BYTES_MAX
            && let Some(largest) = (0..sizes.len()).max_by_key(|index| sizes[*index])
        {
            sizes.remove(largest);
            trees.remove(largest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::Proof;

    fn user(name: &str) -> Principal {
        Principal { user: name.to_owned(), groups: Vec::new(), proof: Proof::Claimed }
    }

    fn path(text: &str) -> GfsPath {
        GfsPath::parse(text).expect("a path")
    }

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    /// Returns a tree that `ann` has read twice, and is reading again at second 10.
    fn rolling_tree(trees: &FollowedTrees) -> Arc<Followed> {
        let tree = trees.add(path("/n/t"), None, &user("ann"), at(0));
        for (seconds, files) in [(0, 500), (5, 500), (10, 100)] {
            let mut state = tree.state.lock();
            let passes = state.read_by(&user("ann"), at(seconds));
            (0..files).for_each(|file| passes.record_miss(ContainerId(file), 1, at(seconds)));
        }
        tree
    }

    #[test]
    fn an_idle_reader_stops_the_rolling_but_keeps_its_passes_through_a_checkpoint() {
        let trees = FollowedTrees::default();
        let tree = rolling_tree(&trees);
        assert!(tree.state.lock().may_roll(at(11)));
        assert!(!tree.state.lock().may_roll(at(12)));
        trees.expire(at(1_800));
        assert_eq!(trees.roots(None), [path("/n/t")]);
        tree.state.lock().read_by(&user("ann"), at(1_800));
        assert!(tree.state.lock().may_roll(at(1_800)));
        trees.expire(at(3_600));
        assert_eq!(trees.roots(None), []);
    }

    #[test]
    fn a_second_user_pauses_the_rolling_for_a_minute() {
        let tree = rolling_tree(&FollowedTrees::default());
        let mut state = tree.state.lock();
        for (name, seconds, may_roll) in [("bob", 10, false), ("ann", 11, false), ("ann", 70, false), ("ann", 71, true)]
        {
            state.read_by(&user(name), at(seconds));
            assert_eq!(state.may_roll(at(seconds)), may_roll, "{name} at {seconds}");
        }
    }

    #[test]
    fn a_read_belongs_to_the_deepest_tree_of_its_zone() {
        let trees = FollowedTrees::default();
        for (root, zone) in [("/n", None), ("/n/t/a", Some("b")), ("/n/t", None)] {
            trees.add(path(root), zone.map(str::to_owned), &user("ann"), at(0));
        }
        assert_eq!(trees.roots(None), [path("/n/t"), path("/n")]);
        assert_eq!(trees.above(&path("/n/t/a/file"), None).map(|tree| tree.root.clone()), Some(path("/n/t")));
    }

    #[test]
    fn the_number_of_trees_and_their_memory_are_bounded() {
        let trees = FollowedTrees::default();
        rolling_tree(&trees);
        for number in 20..100 {
            trees.add(path(&format!("/n/{number}")), None, &user("ann"), at(number));
        }
        assert_eq!(trees.all().len(), TREES_MAX);
        assert!(trees.at("/n/20", None).is_none());
        assert!(trees.at("/n/t", None).is_some(), "a scan spares a paused training");
        let large = trees.at("/n/99", None).expect("the latest tree");
        for file in 0..100_000 {
            large.state.lock().passes.record_hit(ContainerId(file << 32), at(100));
        }
        trees.expire(at(100));
        assert_eq!(trees.all().len(), TREES_MAX - 1);
        assert!(trees.at("/n/99", None).is_none());
    }
}
