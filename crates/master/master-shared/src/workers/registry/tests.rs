use super::*;
use crate::workers::locations::Locations;

fn record(epoch: u64) -> meta::WorkerRecord {
    meta::WorkerRecord {
        id: WorkerId(7),
        host: "w".into(),
        rpc_port: 9203,
        web_port: 9204,
        epoch: SessionEpoch(epoch),
        identity: 1,
    }
}

fn at(ms: u64) -> Monotonic {
    Monotonic(Duration::from_millis(ms))
}

#[test]
fn repeated_heartbeat_gets_the_same_commands_and_a_gap_forces_registration() {
    let (mut registry, location_session) = (Registry::default(), Locations::default().open(WorkerId(7)));
    registry.begin_registration(&record(1), location_session, 0, at(0));
    assert!(
        matches!(registry.check_heartbeat(WorkerId(7), SessionEpoch(1), 1, at(1)), HeartbeatAction::Register),
        "the registration is not finished"
    );
    assert!(registry.finish_registration(WorkerId(7), SessionEpoch(1), at(1)));
    registry.queue_free(WorkerId(7), ContainerId(3), 1);
    assert!(matches!(registry.check_heartbeat(WorkerId(7), SessionEpoch(1), 1, at(2)), HeartbeatAction::Apply));
    assert_eq!(registry.take_commands(WorkerId(7), SessionEpoch(1)).free, [ContainerId(3)]);
    let HeartbeatAction::Repeat(repeated) = registry.check_heartbeat(WorkerId(7), SessionEpoch(1), 1, at(3)) else {
        panic!("expected a repeated heartbeat")
    };
    assert_eq!(repeated.free, [ContainerId(3)]);
    assert!(matches!(registry.check_heartbeat(WorkerId(7), SessionEpoch(1), 3, at(4)), HeartbeatAction::Register));
    assert!(matches!(registry.check_heartbeat(WorkerId(7), SessionEpoch(0), 2, at(4)), HeartbeatAction::Register));
}

#[test]
fn silent_worker_is_lost_once_and_keeps_its_pending_frees() {
    let (mut registry, table) = (Registry::default(), Locations::default());
    let sessions = [table.open(WorkerId(7)), table.open(WorkerId(7))];
    assert_eq!(registry.begin_registration(&record(1), sessions[0], 0, at(0)), None);
    registry.finish_registration(WorkerId(7), SessionEpoch(1), at(0));
    assert!(registry.expire(at(500), Duration::from_secs(1)).is_empty());
    assert_eq!(registry.expire(at(5000), Duration::from_secs(1)), [(WorkerId(7), Some(sessions[0]))]);
    assert!(registry.expire(at(6000), Duration::from_secs(1)).is_empty());
    registry.queue_free(WorkerId(7), ContainerId(9), 1);
    assert_eq!(
        registry.begin_registration(&record(2), sessions[1], 0, at(7000)),
        None,
        "the session ended when the worker was lost"
    );
    registry.finish_registration(WorkerId(7), SessionEpoch(2), at(7000));
    assert_eq!(registry.take_commands(WorkerId(7), SessionEpoch(2)).free, [ContainerId(9)]);
}

#[test]
fn worker_known_only_from_the_log_is_lost_unless_it_starts_to_register() {
    let (mut registry, timeout) = (Registry::default(), Duration::from_secs(1));
    registry.add_expected(&record(1), at(9000));
    assert!(registry.expire(at(9500), timeout).is_empty());
    assert_eq!(registry.expire(at(10_500), timeout), [(WorkerId(7), None)]);
    registry.begin_registration(&record(2), Locations::default().open(WorkerId(7)), 0, at(11_000));
    assert!(registry.expire(at(20_000), timeout).is_empty());
}

#[test]
fn standby_keeps_commands_until_the_worker_drops_the_last_block() {
    let (worker, epoch) = (WorkerId(7), SessionEpoch(1));
    let (deleted, pinned) = (ContainerId(3), ContainerId(4));
    // Returns the commands that this master would send as the leader, after the worker has dropped the given blocks
    // of each container's three.
    let commands_after = |dropped: &[u64]| {
        let (mut registry, table) = (Registry::default(), Locations::default());
        let location_session = table.open(worker);
        registry.begin_registration(&record(1), location_session, 0, at(0));
        registry.finish_registration(worker, epoch, at(0));
        for (container, block) in [deleted, pinned].into_iter().flat_map(|c| (0..3).map(move |block| (c, block))) {
            table.add(location_session, container.block(block).expect("a valid block index"), 1);
        }
        for (worker, blocks) in table.remove_container(deleted) {
            registry.queue_free(worker, deleted, blocks);
        }
        registry.queue_evictable(worker, pinned);
        for (container, block) in [deleted, pinned].into_iter().flat_map(|c| dropped.iter().map(move |b| (c, *b))) {
            let is_last = table.remove(location_session, container.block(block).expect("a valid block index"));
            registry.block_dropped(worker, container, is_last);
        }
        let commands = registry.take_commands(worker, epoch);
        (commands.free, commands.evictable)
    };
    assert_eq!(commands_after(&[0, 2]), (vec![deleted], vec![pinned]));
    assert_eq!(commands_after(&[0, 2, 1]), (vec![], vec![]));
}

#[test]
fn address_table_follows_a_worker_and_is_not_copied_for_heartbeats() {
    let id = WorkerId(7);
    let mut registry = Registry::default();
    let addresses = registry.addresses.clone();
    let register = |registry: &mut Registry| {
        registry.begin_registration(&record(1), Locations::default().open(id), 0, at(0));
        assert!(addresses.load().get(id).is_some());
        assert_eq!(addresses.live_count(), 0);
        registry.finish_registration(id, SessionEpoch(1), at(0));
        assert_eq!(addresses.live_count(), 1);
    };
    register(&mut registry);
    let table = addresses.load();
    for now in [at(1), at(2)] {
        registry.check_heartbeat(id, SessionEpoch(1), 1, now);
        assert_eq!(table.get(id).map(|endpoint| endpoint.last_contact()), Some(now));
    }
    registry.expire(at(5_000), Duration::from_secs(1));
    assert!(addresses.load().get(id).is_none());
    register(&mut registry);
    registry.remove(id);
    assert!(addresses.load().get(id).is_none());
    register(&mut registry);
    let stopped = meta::Orders { shutdown: Some(meta::Shutdown::Stopped), ..meta::Orders::default() };
    registry.set_orders(id, stopped, at(0));
    assert!(addresses.load().get(id).is_none());
}
