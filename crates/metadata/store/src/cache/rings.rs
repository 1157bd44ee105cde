//! Circular linked lists of slots, stored in one vector.

use super::segment::GROWTH_DIVISOR;

/// `N` circular lists of slots. A slot is in at most one list. All operations are O(1), and allocate only for a slot
/// number higher than any before.
pub(super) struct Rings<const N: usize> {
    /// The first `N` links are the rings' sentinels, whose `next` is the front and whose `previous` is the back. Slot
    /// `i` is at index `i + N`.
    links: Vec<Link>,
    lengths: [usize; N],
}

#[derive(Clone, Copy)]
struct Link {
    next: u32,
    previous: u32,
}

impl<const N: usize> Default for Rings<N> {
    fn default() -> Rings<N> {
        let sentinel = |ring| Link { next: to_u32(ring), previous: to_u32(ring) };
        Rings { links: (0..N).map(sentinel).collect(), lengths: [0; N] }
    }
}

impl<const N: usize> Rings<N> {
    pub(super) fn len(&self, ring: usize) -> usize {
        self.lengths[ring]
    }

    /// Inserts `slot` at the front of `ring`. The slot must not be in any ring.
    pub(super) fn push_front(&mut self, ring: usize, slot: u32) {
        let index = slot + to_u32(N);
        let needed = usize::try_from(index).expect("a u32 fits in usize") + 1;
        if self.links.len() < needed {
            if needed > self.links.capacity() {
                self.links.reserve_exact(needed - self.links.len() + needed / GROWTH_DIVISOR);
            }
            self.links.resize(needed, Link { next: 0, previous: 0 });
        }
        let sentinel = to_u32(ring);
        let front = self.link(sentinel).next;
        *self.link(index) = Link { next: front, previous: sentinel };
        self.link(front).previous = index;
        self.link(sentinel).next = index;
        self.lengths[ring] += 1;
    }

    /// Removes `slot`, which must be in `ring`.
    pub(super) fn remove(&mut self, ring: usize, slot: u32) {
        let Link { next, previous } = *self.link(slot + to_u32(N));
        self.link(previous).next = next;
        self.link(next).previous = previous;
        self.lengths[ring] -= 1;
    }

    /// Removes and returns the slot at the back of `ring`, if any.
    pub(super) fn pop_back(&mut self, ring: usize) -> Option<u32> {
        let slot = self.link(to_u32(ring)).previous.checked_sub(to_u32(N))?;
        self.remove(ring, slot);
        Some(slot)
    }

    fn link(&mut self, index: u32) -> &mut Link {
        &mut self.links[usize::try_from(index).expect("a u32 fits in usize")]
    }
}

fn to_u32(number: usize) -> u32 {
    u32::try_from(number).expect("a ring number fits in u32")
}
