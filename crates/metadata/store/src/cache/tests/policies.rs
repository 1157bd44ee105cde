//! Compares each policy with a simple reference model.

use super::super::*;
use proptest::prelude::*;
use std::collections::VecDeque;
use types::SeededRng;

const SLOTS: u32 = 24;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Accesses the slot or, if it is empty, fills it with one of a few hashes.
    Use(u32, u8),
    Remove(u32),
    Evict,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        5 => (0..SLOTS, 0u8..40).prop_map(|(slot, hash)| Step::Use(slot, hash)),
        1 => (0..SLOTS).prop_map(Step::Remove),
        2 => Just(Step::Evict),
    ];
    proptest::collection::vec(step, 1..400)
}

/// Expands a small number into a hash that varies in the bits that the policies use.
fn hash(hash: u8) -> u64 {
    (u64::from(hash) << 32) | (u64::from(hash) * 5)
}

trait Model {
    fn contains(&self, slot: u32) -> bool;
    fn inserted(&mut self, slot: u32, hash: u64);
    fn touched(&mut self, slot: u32);
    fn removed(&mut self, slot: u32);
    fn evict(&mut self) -> Option<u32>;
}

fn check_against_model(mut policy: impl Policy, mut model: impl Model, steps: &[Step]) -> Result<(), TestCaseError> {
    for step in steps {
        match *step {
            Step::Use(slot, _) if model.contains(slot) => {
                model.touched(slot);
                policy.touched(slot);
            }
            Step::Use(slot, number) => {
                model.inserted(slot, hash(number));
                policy.inserted(slot, hash(number));
            }
            Step::Remove(slot) if model.contains(slot) => {
                model.removed(slot);
                policy.removed(slot);
            }
            Step::Remove(_) => {}
            Step::Evict => prop_assert_eq!(policy.evict(), model.evict()),
        }
    }
    loop {
        let victim = model.evict();
        prop_assert_eq!(policy.evict(), victim);
        if victim.is_none() {
            return Ok(());
        }
    }
}

/// The LRU model: a list with the most recently used slot first.
#[derive(Default)]
struct LruModel(Vec<u32>);

impl Model for LruModel {
    fn contains(&self, slot: u32) -> bool {
        self.0.contains(&slot)
    }
    fn inserted(&mut self, slot: u32, _: u64) {
        self.0.insert(0, slot);
    }
    fn touched(&mut self, slot: u32) {
        self.removed(slot);
        self.0.insert(0, slot);
    }
    fn removed(&mut self, slot: u32) {
        self.0.retain(|entry| *entry != slot);
    }
    fn evict(&mut self) -> Option<u32> {
        self.0.pop()
    }
}

/// The RANDOM model from the design note. Buckets hold chains, newest first, and double above 75% load. An eviction
/// removes the nth entry of a walk.
struct RandomModel {
    buckets: Vec<Vec<(u32, u64)>>,
    rng: SeededRng,
}

impl RandomModel {
    fn slots(&self) -> Vec<u32> {
        self.buckets.iter().flatten().map(|(slot, _)| *slot).collect()
    }
    fn push(&mut self, slot: u32, hash: u64) {
        let bucket = usize::try_from(hash % u64::try_from(self.buckets.len()).unwrap()).unwrap();
        self.buckets[bucket].insert(0, (slot, hash));
    }
}

impl Model for RandomModel {
    fn contains(&self, slot: u32) -> bool {
        self.slots().contains(&slot)
    }
    fn inserted(&mut self, slot: u32, hash: u64) {
        self.push(slot, hash);
        if self.slots().len() * 4 > self.buckets.len() * 3 {
            let doubled = vec![Vec::new(); self.buckets.len() * 2];
            let old = std::mem::replace(&mut self.buckets, doubled);
            old.into_iter().flatten().for_each(|(slot, hash)| self.push(slot, hash));
        }
    }
    fn touched(&mut self, _: u32) {}
    fn removed(&mut self, slot: u32) {
        self.buckets.iter_mut().for_each(|chain| chain.retain(|entry| entry.0 != slot));
    }
    fn evict(&mut self) -> Option<u32> {
        let slots = self.slots();
        if slots.is_empty() {
            return None;
        }
        let victim = slots[self.rng.index(slots.len())];
        self.removed(victim);
        Some(victim)
    }
}

/// The S3-FIFO model from the paper, with linearly searched queues.
#[derive(Default)]
struct S3FifoModel {
    /// Entries are `(slot, hash, uses)`, with the newest at the front.
    small: VecDeque<(u32, u64, u8)>,
    main: VecDeque<(u32, u64, u8)>,
    /// Hashes evicted from the small queue, oldest first, each with a flag for whether it is still valid.
    ghosts: VecDeque<(u64, bool)>,
}

impl S3FifoModel {
    fn evict_small(&mut self) -> Option<u32> {
        while let Some((slot, hash, uses)) = self.small.pop_back() {
            if uses > 1 {
                self.main.push_front((slot, hash, 0));
                continue;
            }
            self.ghosts.iter_mut().filter(|ghost| ghost.0 == hash).for_each(|ghost| ghost.1 = false);
            self.ghosts.push_back((hash, true));
            while self.ghosts.len() > self.main.len() {
                self.ghosts.pop_front();
            }
            return Some(slot);
        }
        None
    }
    fn evict_main(&mut self) -> Option<u32> {
        while let Some((slot, hash, uses)) = self.main.pop_back() {
            if uses == 0 {
                return Some(slot);
            }
            self.main.push_front((slot, hash, uses - 1));
        }
        None
    }
}

impl Model for S3FifoModel {
    fn contains(&self, slot: u32) -> bool {
        self.small.iter().chain(&self.main).any(|entry| entry.0 == slot)
    }
    fn inserted(&mut self, slot: u32, hash: u64) {
        match self.ghosts.iter_mut().find(|ghost| **ghost == (hash, true)) {
            Some(ghost) => {
                ghost.1 = false;
                self.main.push_front((slot, hash, 0));
            }
            None => self.small.push_front((slot, hash, 0)),
        }
    }
    fn touched(&mut self, slot: u32) {
        let mut all = self.small.iter_mut().chain(&mut self.main);
        let entry = all.find(|entry| entry.0 == slot).expect("the slot is occupied");
        entry.2 = 3.min(entry.2 + 1);
    }
    fn removed(&mut self, slot: u32) {
        self.small.retain(|entry| entry.0 != slot);
        self.main.retain(|entry| entry.0 != slot);
    }
    fn evict(&mut self) -> Option<u32> {
        let all = self.small.len() + self.main.len();
        let first = if self.small.len() * 10 > all { self.evict_small() } else { None };
        first.or_else(|| self.evict_main()).or_else(|| self.evict_small())
    }
}

proptest! {
    #[test]
    fn lru_matches_its_model(steps in steps()) {
        check_against_model(Lru::default(), LruModel::default(), &steps)?;
    }

    #[test]
    fn random_matches_its_model(steps in steps(), seed in any::<u64>()) {
        check_against_model(Random::new(seed), RandomModel { buckets: vec![Vec::new(); 16], rng: SeededRng::new(seed) }, &steps)?;
    }

    #[test]
    fn s3fifo_matches_its_model(steps in steps()) {
        check_against_model(S3Fifo::default(), S3FifoModel::default(), &steps)?;
    }
}

#[test]
fn random_eviction_is_uniform() {
    let mut random = Random::new(3);
    (0..100).for_each(|slot| random.inserted(slot, crate::mix::mix(u64::from(slot))));
    let mut evictions = [0; 100];
    for _ in 0..100_000 {
        let slot = random.evict().expect("the policy has entries");
        evictions[usize::try_from(slot).unwrap()] += 1;
        random.inserted(slot, crate::mix::mix(u64::from(slot)));
    }
    assert!(evictions.iter().all(|count| (850..1150).contains(count)), "{evictions:?}");
}

#[test]
fn s3fifo_inserts_ghost_hits_into_the_main_queue() {
    let mut fifo = S3Fifo::default();
    // Five entries are used often enough for promotion, and five are not.
    (0..10).for_each(|slot| fifo.inserted(slot, hash(u8::try_from(slot).unwrap())));
    (0..5).for_each(|slot| (0..2).for_each(|_| fifo.touched(slot)));
    assert_eq!(fifo.evict(), Some(5));
    // The evicted entry is reinserted into the main queue, so the next four are evicted before it.
    fifo.inserted(5, hash(5));
    let victims: Vec<_> = (0..4).map_while(|_| fifo.evict()).collect();
    assert_eq!(victims, [6, 7, 8, 9]);
}
