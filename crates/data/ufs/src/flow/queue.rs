//! Decides which requests of a flow run, given its width.
//!
//! A reader that waits for its bytes is never queued. Loads and prefetch share the width in order of arrival, and a
//! part of it is reserved for loads.

use super::controller::Limit;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use tokio::sync::Notify;

/// Loads may always use 1/N of the width, and at least one request.
const LOAD_SHARE: usize = 4;

/// The urgency of a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum Priority {
    /// The bytes may be read later.
    Prefetch,
    /// The transfer has to happen, but no program waits for each of its bytes.
    Bulk,
    /// A program is waiting.
    Reader,
}

/// The priority of one request, which can change while it runs. Clones share it.
#[derive(Clone)]
pub struct PriorityCell(Arc<Shared>);

struct Shared {
    priority: AtomicU8,
    changed: Notify,
}

impl PriorityCell {
    pub fn new(priority: Priority) -> PriorityCell {
        PriorityCell(Arc::new(Shared { priority: AtomicU8::new(priority as u8), changed: Notify::new() }))
    }

    pub fn get(&self) -> Priority {
        [Priority::Prefetch, Priority::Bulk, Priority::Reader][usize::from(self.0.priority.load(Ordering::Relaxed))]
    }

    /// Sets the priority, unless it is higher already.
    pub fn raise(&self, priority: Priority) {
        if self.0.priority.fetch_max(priority as u8, Ordering::Relaxed) < priority as u8 {
            self.0.changed.notify_one();
        }
    }

    /// Sets the priority, unless it is lower already.
    pub fn lower(&self, priority: Priority) {
        self.0.priority.fetch_min(priority as u8, Ordering::Relaxed);
    }

    /// Waits until the priority was raised or the request was started.
    pub(super) async fn changed(&self) {
        self.0.changed.notified().await;
    }
}

#[derive(Default)]
pub(super) struct Queue {
    next_ticket: u64,
    /// A paused request keeps its ticket, so it resumes before later ones start.
    waiting: BTreeMap<u64, PriorityCell>,
    running: HashMap<u64, Running>,
    /// The number of running requests of each priority.
    counts: [usize; 3],
}

struct Running {
    cell: PriorityCell,
    counted_as: Priority,
    /// The request started because nothing else moved, so pausing it would make way for nothing.
    is_exempt: bool,
}

impl Queue {
    /// Adds a waiting request, and returns its ticket.
    pub fn push(&mut self, cell: PriorityCell) -> u64 {
        self.next_ticket += 1;
        self.waiting.insert(self.next_ticket, cell);
        self.next_ticket
    }

    pub fn remove(&mut self, ticket: u64) {
        self.stop(ticket);
        self.waiting.remove(&ticket);
    }

    pub fn is_running(&self, ticket: u64) -> bool {
        self.running.contains_key(&ticket)
    }

    pub fn is_empty(&self) -> bool {
        self.running.is_empty() && self.waiting.is_empty()
    }

    pub fn has_waiters(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns whether more requests than `width` are running, apart from those of readers.
    pub fn exceeds(&self, width: usize) -> bool {
        self.running.len() - self.count(Priority::Reader) > width
    }

    /// Starts the waiting requests that fit `limit`, oldest first.
    pub fn dispatch(&mut self, limit: Limit) {
        let mut from = 0;
        while let Some((&ticket, _)) = self.waiting.range(from..).find(|(_, cell)| self.admits(cell.get(), limit)) {
            self.start(ticket);
            from = ticket;
        }
    }

    /// Starts a request if it is waiting, whatever the limit, and lets it run to its end.
    pub fn force(&mut self, ticket: u64) {
        self.start(ticket);
        self.running.entry(ticket).and_modify(|running| running.is_exempt = true);
    }

    fn start(&mut self, ticket: u64) {
        let Some(cell) = self.waiting.remove(&ticket) else { return };
        cell.0.changed.notify_one();
        self.run(ticket, cell);
    }

    /// Applies the current priority of a running request, and pauses it if the link is too narrow for it. Returns
    /// whether it continues unchanged.
    pub fn review(&mut self, ticket: u64, limit: Limit) -> bool {
        let Some(running) = self.running.get(&ticket) else { return false };
        let priority = running.cell.get();
        if priority == running.counted_as && (priority == Priority::Reader || !limit.is_narrow || running.is_exempt) {
            return true;
        }
        let was_counted_as = running.counted_as;
        let cell = self.stop(ticket).expect("the request is running");
        if limit.is_narrow && !self.admits(priority, limit) {
            self.waiting.insert(ticket, cell);
            return false;
        }
        self.run(ticket, cell);
        priority == was_counted_as
    }

    fn admits(&self, priority: Priority, limit: Limit) -> bool {
        // Readers take from the width only on a link that has nothing to spare.
        let uncounted = if limit.is_narrow { 0 } else { self.count(Priority::Reader) };
        let fits = self.running.len() - uncounted < limit.width;
        match priority {
            Priority::Prefetch => fits,
            Priority::Bulk => fits || self.count(Priority::Bulk) < (limit.width / LOAD_SHARE).max(1),
            Priority::Reader => true,
        }
    }

    fn count(&self, priority: Priority) -> usize {
        self.counts[priority as usize]
    }

    fn run(&mut self, ticket: u64, cell: PriorityCell) {
        let counted_as = cell.get();
        self.counts[counted_as as usize] += 1;
        self.running.insert(ticket, Running { cell, counted_as, is_exempt: false });
    }

    fn stop(&mut self, ticket: u64) -> Option<PriorityCell> {
        let running = self.running.remove(&ticket)?;
        self.counts[running.counted_as as usize] -= 1;
        Some(running.cell)
    }
}
