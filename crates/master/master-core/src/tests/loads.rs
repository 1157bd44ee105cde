//! Directory loads: store request counts, concurrent operations and crash recovery.

use super::*;
use meta::ROOT;
use types::MountId;

pub(super) fn root(compare: bool) -> LoadRequest {
    LoadRequest::Directory { inode: ROOT, mount: MountId(1), key: String::new(), compare }
}

/// Serves listings of a directory with `files` names in pages of `page`, and calls `inspect` after each page. Returns
/// the number of listing requests.
pub(super) fn serve(world: &mut World, files: usize, page: usize, inspect: impl FnMut(&mut World)) -> usize {
    serve_some(world, files, page, 200, inspect)
}

/// Like [`serve`], but stops after `max_listings` requests.
fn serve_some(
    world: &mut World,
    files: usize,
    page: usize,
    max_listings: usize,
    mut inspect: impl FnMut(&mut World),
) -> usize {
    let mut listings = 0;
    let mut position = 0;
    for _ in 0..max_listings * 2 {
        world.sync();
        for (id, task) in std::mem::take(&mut world.tasks) {
            let UfsTask::List { from, limit, .. } = &task else { panic!("{task:?}") };
            match from {
                ListFrom::Start => position = 0,
                ListFrom::Page(_) => {}
                ListFrom::Entry { name, .. } => position = name.as_str()[1..].parse::<usize>().expect("a number") + 1,
            }
            listings += 1;
            let items: Vec<UfsEntry> =
                (position..files).take(page.min(*limit)).map(|n| found(&format!("f{n:06}"), false)).collect();
            position += items.len();
            let next = (position < files).then(|| ufs::PageToken::of("more"));
            world.step(Event::JobDone(id, Ok(TaskOutput::Page { items, next, skipped: ufs::Skipped::default() })));
            inspect(world);
            if listings == max_listings {
                world.sync();
                return listings;
            }
        }
        world.clock.0.fetch_add(20, Ordering::Relaxed);
        world.step(Event::Tick);
        if world.tasks.is_empty() && world.appends.is_empty() {
            return listings;
        }
    }
    panic!("the load does not end");
}

fn entries(world: &World) -> usize {
    meta::children(&world.shared.state.latest(), ROOT, None, 1_000_000).expect("readable").len()
}

#[test]
fn concurrent_and_late_requests_share_one_listing() {
    let mut world = World::new(1);
    let mut tickets: Vec<Ticket> = (0..16).map(|_| world.request_load(root(false))).collect();
    let mut in_flight = 0;
    let listings = serve(&mut world, 2_500, 1_000, |world| {
        tickets.push(world.request_load(root(false)));
        assert_eq!(world.tasks.len(), 0, "the next page is requested only after this one is applied");
        in_flight = in_flight.max(world.core.queue.len() + world.core.proposals.len());
    });
    assert_eq!(listings, 3);
    assert!(in_flight <= 2, "{in_flight} entries of a load at once");
    // This caller saw the directory unloaded, but its request arrives after the load.
    tickets.push(world.request_load(root(false)));
    assert_eq!(world.tasks.len(), 0);
    for ticket in tickets {
        assert!(matches!(world.replies.get(&ticket), Some(Ok(_))), "{ticket:?}: {:?}", world.replies.get(&ticket));
    }
    assert_eq!(entries(&world), 2_500);
}

#[test]
fn compare_request_gets_its_own_load_after_a_plain_one() {
    let mut world = World::new(2);
    let plain = world.request_load(root(false));
    let compare: Vec<Ticket> = (0..3).map(|_| world.request_load(root(true))).collect();
    let listings = serve(&mut world, 1_500, 1_000, |_| {});
    assert_eq!(listings, 4, "one load, and one more that compares");
    for ticket in compare.into_iter().chain([plain]) {
        assert!(matches!(world.replies.get(&ticket), Some(Ok(_))), "{:?}", world.replies.get(&ticket));
    }
}

/// The way in which a load of ten pages is interrupted after four.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Interruption {
    Crash,
    /// The store fails.
    Failure,
    /// The last caller's deadline passes.
    Abandoned,
}

fn interrupted_load(seed: u64, interruption: Interruption) -> World {
    let mut world = World::new(seed);
    let ticket = world.request_load(root(false));
    assert_eq!(serve_some(&mut world, 10_000, 1_000, 4, |_| {}), 4);
    assert_eq!(entries(&world), 4_000);
    match interruption {
        Interruption::Crash => {
            world.crash();
            world.settle();
        }
        Interruption::Failure => {
            let (id, _) = world.tasks.pop().expect("the fifth listing");
            let unavailable = TaskError {
                kind: types::ErrorKind::Unavailable,
                reason: types::Reason::Other,
                message: "the store is away".into(),
            };
            world.step(Event::JobDone(id, Err(unavailable)));
            assert!(matches!(world.replies.get(&ticket), Some(Err(_))), "an error is not an empty directory");
        }
        Interruption::Abandoned => {
            world.clock.0.fetch_add(6_000, Ordering::Relaxed);
            world.step(Event::Tick);
            let reply = world.replies.get(&ticket);
            assert!(
                matches!(reply, Some(Ok(Done::Load(_)))),
                "the load is progressing, so the caller may ask again: {reply:?}"
            );
            let (id, _) = world.tasks.pop().expect("the fifth listing");
            let items = (4_000..5_000).map(|n| found(&format!("f{n:06}"), false)).collect();
            let next = Some(ufs::PageToken::of("more"));
            world.step(Event::JobDone(id, Ok(TaskOutput::Page { items, next, skipped: ufs::Skipped::default() })));
            world.sync();
            assert_eq!(
                (entries(&world), world.tasks.len()),
                (5_000, 0),
                "the requested page is applied, and no further page is requested"
            );
        }
    }
    world
}

#[test]
fn interrupted_load_resumes_at_its_last_page() {
    for (seed, interruption) in [(31, Interruption::Crash), (32, Interruption::Failure), (33, Interruption::Abandoned)]
    {
        let mut world = interrupted_load(seed, interruption);
        let loaded = entries(&world);
        let ticket = world.request_load(root(false));
        let listings = serve(&mut world, 10_000, 1_000, |_| {});
        assert_eq!(listings, 10 - loaded / 1_000, "{interruption:?}");
        assert!(matches!(world.replies.get(&ticket), Some(Ok(Done::Nothing))), "{:?}", world.replies.get(&ticket));
        assert_eq!(entries(&world), 10_000, "{interruption:?}");
        assert!(world.core.is_loaded(ROOT) && world.core.namespace().loads().next().is_none());
    }
}

#[test]
fn file_deleted_during_an_interrupted_load_does_not_reappear() {
    let mut world = interrupted_load(34, Interruption::Crash);
    // One of the files was already listed, and the other was not.
    world.look_up(in_root("f007777"));
    world.complete_task(TaskOutput::Chain(vec![found("f007777", false)]));
    for name in ["f000003", "f007777"] {
        world.request(Op::Remove(Remove { path: in_root(name), recursive: false, goosefs_only: false }));
    }
    world.settle();
    world.request_load(root(false));
    // The store still lists both files, as it would in a delayed response.
    serve(&mut world, 10_000, 1_000, |_| {});
    assert_eq!(entries(&world), 9_998);
    assert!(world.core.is_loaded(ROOT));
}

#[test]
fn load_interrupted_long_ago_starts_over() {
    let mut world = interrupted_load(35, Interruption::Crash);
    assert_eq!(world.core.namespace().loads().count(), 1);
    world.clock.0.fetch_add(121_000, Ordering::Relaxed);
    world.settle();
    assert_eq!(world.core.namespace().loads().count(), 0, "the session and its recorded removals are released");
    world.request_load(root(false));
    assert_eq!(serve(&mut world, 10_000, 1_000, |_| {}), 10);
    assert!(world.core.is_loaded(ROOT));
}

#[test]
fn compare_request_does_not_resume_an_interrupted_load() {
    let mut world = interrupted_load(36, Interruption::Crash);
    let ticket = world.request_load(root(true));
    assert_eq!(serve(&mut world, 10_000, 1_000, |_| {}), 10);
    assert!(matches!(world.replies.get(&ticket), Some(Ok(_))), "{:?}", world.replies.get(&ticket));
    assert!(world.core.is_loaded(ROOT));
}

#[test]
fn few_lookups_leave_an_interrupted_load_resumable() {
    let mut world = interrupted_load(37, Interruption::Crash);
    for name in ["f009001", "f009002", "f009003"] {
        world.look_up(in_root(name));
        world.complete_task(TaskOutput::Chain(vec![found(name, false)]));
    }
    world.request_load(root(false));
    assert_eq!(serve(&mut world, 10_000, 1_000, |_| {}), 6);
    assert_eq!(entries(&world), 10_000);
}

#[test]
fn failed_listing_fails_its_callers_and_can_be_retried() {
    let mut world = World::new(4);
    let first = world.request_load(root(false));
    world.sync();
    let (id, _) = world.tasks.pop().expect("a listing");
    let unavailable = TaskError {
        kind: types::ErrorKind::Unavailable,
        reason: types::Reason::Other,
        message: "the store is away".into(),
    };
    world.step(Event::JobDone(id, Err(unavailable)));
    assert!(matches!(world.replies.get(&first), Some(Err(_))), "an error is not an empty directory");
    let second = world.request_load(root(false));
    serve(&mut world, 3, 1_000, |_| {});
    assert!(matches!(world.replies.get(&second), Some(Ok(_))), "{:?}", world.replies.get(&second));
    assert_eq!(entries(&world), 3);
}

#[test]
fn audit_drops_and_counts_a_location_of_a_deleted_container() {
    let mut world = World::new(5);
    let path = GfsPath::parse("/f").expect("a path");
    let op = CreateFile {
        path: path.clone(),
        block_bytes: 1,
        recursive: true,
        mode: Mode::new(0o644),
        write_type: Some(WriteType::MustCache),
    };
    world.request(Op::CreateFile(op));
    world.settle();
    let status = meta::status(&world.shared.state.latest(), &Caller::system(), &path)
        .expect("readable")
        .expect("the file exists");
    let container = status.spot.inode.container;
    let worker = world.shared.locations.open(WorkerId(1));
    world.shared.locations.add(worker, container.block(0).expect("small"), 1);
    let rounds = |world: &mut World| {
        for _ in 0..3 {
            world.clock.0.fetch_add(21_000, Ordering::Relaxed);
            world.step(Event::Tick);
        }
    };
    rounds(&mut world);
    let drift = |world: &World| world.shared.metrics.location_drift.load(Ordering::Relaxed);
    assert_eq!((world.shared.locations.count(), drift(&world)), (1, 0));
    world.request(Op::Remove(Remove { path, recursive: false, goosefs_only: false }));
    world.settle();
    assert_eq!((world.shared.locations.count(), drift(&world)), (0, 0));
    world.shared.locations.add(worker, container.block(0).expect("small"), 1);
    rounds(&mut world);
    assert_eq!((world.shared.locations.count(), drift(&world)), (0, 1));
}
