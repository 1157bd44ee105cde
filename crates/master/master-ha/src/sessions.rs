//! Session table for the ports that require the cluster key.
//!
//! Any caller can start a handshake, so pending and authenticated sessions have separate limits: a caller without the
//! key cannot evict a worker or a master that has authenticated.

use hashbrown::HashMap;
use std::collections::VecDeque;

/// Handshake states `P` and authenticated states `A`, by session id.
pub struct Sessions<P, A> {
    pending: Fifo<P>,
    authenticated: Fifo<A>,
}

impl<P, A> Sessions<P, A> {
    /// Keeps the newest `capacity` sessions of each kind.
    pub fn new(capacity: usize) -> Self {
        Sessions { pending: Fifo::new(capacity), authenticated: Fifo::new(capacity) }
    }

    pub fn begin(&mut self, id: &[u8], handshake: P) {
        self.pending.insert(id, handshake);
    }

    pub fn pending(&self, id: &[u8]) -> Option<&P> {
        self.pending.entries.get(id)
    }

    /// Records a successful proof. The handshake is kept, so that the proof can be retried.
    pub fn authenticate(&mut self, id: &[u8], session: A) {
        self.authenticated.insert(id, session);
    }

    pub fn authenticated(&self, id: &[u8]) -> Option<&A> {
        self.authenticated.entries.get(id)
    }
}

/// A bounded map that evicts its oldest entry.
struct Fifo<T> {
    capacity: usize,
    entries: HashMap<Vec<u8>, T>,
    order: VecDeque<Vec<u8>>,
}

impl<T> Fifo<T> {
    fn new(capacity: usize) -> Self {
        Fifo { capacity, entries: HashMap::new(), order: VecDeque::new() }
    }

    fn insert(&mut self, id: &[u8], value: T) {
        if self.entries.insert(id.to_vec(), value).is_none() {
            self.order.push_back(id.to_vec());
        }
        if self.order.len() > self.capacity
            && let Some(oldest) = self.order.pop_front()
        {
            self.entries.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_handshakes_evict_only_each_other() {
        let mut sessions = Sessions::new(2);
        sessions.begin(b"worker", ());
        sessions.authenticate(b"worker", 7);
        for id in 0..3 {
            sessions.begin(&[id], ());
            assert_eq!(sessions.authenticated(&[id]), None);
        }
        assert_eq!(sessions.authenticated(b"worker"), Some(&7));
        assert_eq!([0, 1, 2].map(|id| sessions.pending(&[id]).is_some()), [false, true, true]);
    }
}
