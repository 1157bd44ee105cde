//! Counts the under-store requests for lookups of many names in a directory of several pages.

use super::*;

#[test]
fn concurrent_lookups_in_a_large_directory_cost_few_store_requests() {
    const READERS: usize = 32;
    let names: Vec<String> = (0..3_000).map(|n| format!("f{n:04}")).collect();
    let (mut world, mut requests) = (World::new(1), 0);
    for round in names.chunks(READERS) {
        let tickets: Vec<Ticket> = round.iter().map(|name| world.look_up(in_root(name))).collect();
        while !world.appends.is_empty() || !world.tasks.is_empty() {
            world.sync();
            for (id, task) in std::mem::take(&mut world.tasks) {
                requests += 1;
                world.step(Event::JobDone(id, Ok(respond(&names, &task))));
            }
        }
        assert!(tickets.iter().all(|ticket| matches!(world.replies.get(ticket), Some(Ok(_)))));
    }
    assert!(world.core.is_loaded(meta::ROOT));
    assert!(requests <= names.len() / 20, "{requests} requests");
}

fn respond(names: &[String], task: &UfsTask) -> TaskOutput {
    let (after, limit) = match task {
        UfsTask::Chain { key, .. } => return TaskOutput::Chain(vec![found(key, false)]),
        UfsTask::List { from: ListFrom::Start, limit, .. } => ("", *limit),
        UfsTask::List { from: ListFrom::Entry { name, .. }, limit, .. } => (name.as_str(), *limit),
        other => panic!("unexpected {other:?}"),
    };
    let rest: Vec<&str> = names.iter().map(String::as_str).filter(|name| *name > after).collect();
    page(&rest[..limit.min(rest.len())], (rest.len() > limit).then_some("more"))
}
