//! Requests that exceed the master's capacity.

use super::*;

/// Submits a mkdir that waits for `wait_ms` before the core's next turn, and returns its reply.
fn delayed_mkdir(world: &mut World, n: u64, wait_ms: u64, deadline_ms: u64) -> Result<Done, Error> {
    let path = GfsPath::parse(&format!("/d{n}")).expect("a path");
    let op =
        Op::CreateDirectory(CreateDirectory { path, recursive: false, allow_exists: false, mode: Mode::new(0o755) });
    let (ticket, now) = (Ticket(1_000 + n), world.now());
    let deadline = now.mono + Duration::from_millis(deadline_ms);
    world.core.step(
        now,
        Event::Request(
            ticket,
            Request { who: Caller::system(), operation: None, op, came: now.mono, among: 1, deadline },
        ),
    );
    world.clock.0.fetch_add(wait_ms, Ordering::Relaxed);
    world.step(Event::Tick);
    world.settle();
    world.replies.remove(&ticket).expect("the request was answered")
}

fn exists(world: &World, n: u64) -> bool {
    let path = GfsPath::parse(&format!("/d{n}")).expect("a path");
    meta::status(&world.shared.state.latest(), &Caller::system(), &path).expect("readable").is_ok()
}

/// Returns whether a queue of this length admits every request, at one request per millisecond for four seconds.
fn admits_all(world: &World, queue_length: u32) -> bool {
    let from = world.now().mono;
    (0..4_000).all(|ms| world.shared.admission.admit(from + Duration::from_millis(ms), queue_length).is_ok())
}

#[test]
fn queueing_delay_feeds_admission_control() {
    let mut world = World::new(31);
    assert!(delayed_mkdir(&mut world, 0, 40, 60_000).is_ok());
    assert!(admits_all(&world, 4));
    assert!(!admits_all(&world, 40), "the expected delay is 1.6 s");
    assert!(delayed_mkdir(&mut world, 1, 0, 60_000).is_ok());
    assert!(admits_all(&world, 40));
}

#[test]
fn request_past_its_deadline_is_not_started() {
    let mut world = World::new(32);
    assert!(matches!(delayed_mkdir(&mut world, 0, 150, 100), Err(Error::Late(_))));
    assert!(!exists(&world, 0));
    assert!(delayed_mkdir(&mut world, 1, 150, 1_000).is_ok());
}
