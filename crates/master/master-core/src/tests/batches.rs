//! Each item of a batch is answered independently.

use super::*;
use meta::{Batch, BatchItem, BatchOp};

fn create(name: &str) -> BatchOp {
    BatchOp::CreateFile(CreateFile {
        path: in_root(name),
        block_bytes: 1,
        recursive: false,
        mode: Mode::new(0o644),
        write_type: Some(WriteType::MustCache),
    })
}

fn remove(name: &str) -> BatchOp {
    BatchOp::Remove(Remove { path: in_root(name), recursive: false, goosefs_only: false })
}

impl World {
    /// Submits a batch, and returns the ticket of each item.
    pub(super) fn batch(&mut self, operation: u128, ops: Vec<BatchOp>) -> Vec<Ticket> {
        let tickets: Vec<Ticket> = ops.iter().zip(self.next_ticket..).map(|(_, ticket)| Ticket(ticket)).collect();
        self.next_ticket += u64::try_from(ops.len()).expect("the batch size fits in u64");
        let items = ops.into_iter().zip(0..).map(|(op, number)| BatchItem { number, op }).collect();
        let arrived_at = self.clock.monotonic();
        let deadline = arrived_at + Duration::from_secs(5);
        let (operation, op) = (Some(OperationId(operation)), Op::Batch(Batch { items }));
        let request = Request { who: Caller::system(), operation, op, came: arrived_at, among: 1, deadline };
        self.step(Event::Batch(tickets.clone(), request));
        tickets
    }

    fn is_done(&self, ticket: Ticket) -> bool {
        matches!(self.replies.get(&ticket), Some(Ok(_)))
    }

    /// Loads a file that exists in the under store.
    pub(super) fn load_stored_file(&mut self, name: &str) {
        // The delay keeps consecutive lookups from triggering a listing.
        self.clock.0.fetch_add(11_000, Ordering::Relaxed);
        self.look_up(in_root(name));
        self.complete_task(TaskOutput::Chain(vec![found(name, false)]));
    }
}

#[test]
fn batch_takes_one_entry_and_one_sync_and_answers_each_item() {
    let mut world = World::new(1);
    let before = world.shared.applied();
    let tickets = world.batch(1, vec![create("a"), create("b"), create("a"), remove("none")]);
    assert_eq!(world.appends.len(), 1);
    assert_eq!(world.appends[0].entries.len(), 1);
    assert!(tickets.iter().all(|ticket| !world.replies.contains_key(ticket)), "nothing is on disk yet");
    world.sync();
    assert_eq!(world.shared.applied().0, before.0 + 1);
    let succeeded: Vec<bool> = tickets.iter().map(|ticket| world.is_done(*ticket)).collect();
    assert_eq!(succeeded, [true, true, false, false]);
    assert_eq!(world.core.batched_items, 0);
}

#[test]
fn item_that_waits_for_the_store_does_not_delay_the_others() {
    let mut world = World::new(2);
    world.load_stored_file("old");
    world.load_stored_file("older");
    let tickets = world.batch(1, vec![remove("old"), create("new"), create("old"), remove("older")]);
    world.sync();
    let done = |world: &World| tickets.iter().map(|ticket| world.is_done(*ticket)).collect::<Vec<_>>();
    assert_eq!(
        done(&world),
        [false, true, false, false],
        "two deletes wait for the store, and one create waits for a deleted name"
    );
    world.settle();
    assert_eq!(done(&world), [true; 4]);
    let old = meta::status(&world.shared.state.latest(), &Caller::system(), &in_root("old")).expect("readable");
    assert!(
        old.is_ok_and(|status| status.spot.inode.file().is_some_and(|file| !file.complete)),
        "the name belongs to the new file"
    );
}

#[test]
fn batch_retried_after_a_crash_runs_once() {
    let mut world = World::new(3);
    let ops = || vec![create("a"), create("b"), remove("a")];
    world.batch(9, ops());
    world.sync();
    world.crash();
    world.settle();
    let tickets = world.batch(9, ops());
    world.settle();
    assert!(tickets.iter().all(|ticket| world.is_done(*ticket)));
    let names = meta::children(&world.shared.state.latest(), meta::ROOT, None, 10).expect("readable");
    assert_eq!(names.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["b"]);
}

#[test]
fn batches_beyond_the_item_limit_are_rejected() {
    let mut world = World::new(4);
    let mut tickets = Vec::new();
    // Nothing is synced in the meantime, so all batches stay in the core.
    for operation in 0..70 {
        tickets.push(world.batch(operation << 32, vec![remove("none"); meta::MAX_BATCH_ITEMS]));
    }
    let busy = |ticket: &Ticket| matches!(world.replies.get(ticket), Some(Err(Error::Overloaded(_))));
    assert_eq!(tickets.iter().filter(|batch| batch.iter().all(busy)).count(), 6, "64 batches are admitted");
    world.settle();
    assert_eq!(world.core.batched_items, 0);
    assert!(tickets.iter().flatten().all(|ticket| world.replies.contains_key(ticket)));
}

#[test]
fn leader_that_steps_down_answers_every_item() {
    let mut world = World::new(5);
    let tickets = world.batch(1, vec![create("a"), create("b")]);
    world.core.stop_leader_work();
    world.step(Event::Tick);
    world.sync();
    assert!(tickets.iter().all(|ticket| world.replies.contains_key(ticket)));
    assert_eq!(world.core.batched_items, 0);
}
