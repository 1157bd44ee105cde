//! Counts the holds of all sessions on each generation, and queues the retired generations that have none.

use hashbrown::{HashMap, HashSet};
use std::collections::VecDeque;
use types::ContainerId;

#[derive(Default)]
pub struct OpenGenerations {
    hold_counts: HashMap<ContainerId, u32>,
    /// Retired generations that wait for their last hold to be released.
    retired_and_held: HashSet<ContainerId>,
    /// Retired generations whose holds must be checked, oldest first.
    unchecked: VecDeque<ContainerId>,
}

impl OpenGenerations {
    pub fn acquire(&mut self, container: ContainerId) {
        *self.hold_counts.entry(container).or_default() += 1;
    }

    pub fn release(&mut self, container: ContainerId) {
        let count = self.hold_counts.get_mut(&container).expect("only an acquired hold is released");
        *count -= 1;
        if *count == 0 {
            self.hold_counts.remove(&container);
            if self.retired_and_held.remove(&container) {
                self.unchecked.push_back(container);
            }
        }
    }

    /// Replaces one sorted list of holds with another. Cost: linear, and a map lookup only for each difference.
    pub fn replace(&mut self, old: &[ContainerId], new: &[ContainerId]) {
        difference(new, old).for_each(|container| self.acquire(container));
        difference(old, new).for_each(|container| self.release(container));
    }

    pub fn is_held(&self, container: ContainerId) -> bool {
        self.hold_counts.contains_key(&container)
    }

    pub fn held_count(&self) -> usize {
        self.hold_counts.len()
    }

    pub fn add_retired(&mut self, container: ContainerId) {
        self.unchecked.push_back(container);
    }

    /// Checks up to `limit` retired generations, and returns those without holds.
    pub fn take_unheld(&mut self, limit: usize) -> Vec<ContainerId> {
        let checked = self.unchecked.drain(..limit.min(self.unchecked.len()));
        let (held, unheld): (Vec<_>, Vec<_>) = checked.partition(|container| self.hold_counts.contains_key(container));
        self.retired_and_held.extend(held);
        unheld
    }
}

/// Returns the items of one sorted list that another lacks.
fn difference(items: &[ContainerId], excluded: &[ContainerId]) -> impl Iterator<Item = ContainerId> {
    let mut excluded = excluded.iter().peekable();
    items.iter().copied().filter(move |item| {
        while excluded.next_if(|other| *other < item).is_some() {}
        excluded.peek() != Some(&item)
    })
}
