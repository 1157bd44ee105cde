//! Worker ids survive restarts and disk replacement.

use super::world::*;
use crate::*;
use types::{SessionEpoch, WorkerId};

fn register(worker: Option<u64>, identity: u128, host: &str, lost: bool) -> RegisterWorker {
    RegisterWorker {
        worker: worker.map(WorkerId),
        new_id: WorkerId(100 + u64::try_from(identity).expect("the identity fits in u64")),
        identity,
        host: host.to_owned(),
        rpc_port: 9203,
        web_port: 9204,
        session_lost: lost,
    }
}

#[track_caller]
fn assert_registers_as(world: &mut World, op: RegisterWorker, id: u64) -> SessionEpoch {
    match world.run(Op::RegisterWorker(op)).outcome {
        Ok(Done::Worker { id: assigned, epoch }) => {
            assert_eq!(assigned, WorkerId(id));
            assert_eq!(world.namespace.workers()[&assigned].epoch, epoch);
            epoch
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_worker_keeps_its_id_and_gets_a_new_epoch() {
    let mut world = World::with("");
    let first = assert_registers_as(&mut world, register(None, 1, "a", true), 101);
    let second = assert_registers_as(&mut world, register(Some(101), 1, "a", false), 101);
    assert!(second > first);
    assert_registers_as(&mut world, register(Some(101), 1, "moved", false), 101);
    assert_registers_as(&mut world, register(None, 1, "moved", false), 101); // The first response was lost.
    assert_eq!(workers(&world.store).expect("the in-memory store does not fail").len(), 1);
}

#[test]
fn blank_disk_takes_over_the_id_at_its_address_after_the_session_is_lost() {
    let mut world = World::with("");
    assert_registers_as(&mut world, register(None, 1, "a", true), 101);
    let alive = world.run(Op::RegisterWorker(register(None, 2, "a", false))).outcome;
    assert_eq!(alive, Err(Reject::WorkerTwice(WorkerId(101))));
    assert_registers_as(&mut world, register(None, 2, "a", true), 101);
    assert_registers_as(&mut world, register(None, 3, "b", true), 103);
}

#[test]
fn second_registration_of_a_live_id_is_rejected() {
    let mut world = World::with("");
    assert_registers_as(&mut world, register(None, 1, "a", true), 101);
    let copy = register(Some(101), 2, "b", false);
    assert_eq!(world.run(Op::RegisterWorker(copy)).outcome, Err(Reject::WorkerTwice(WorkerId(101))));
    assert_registers_as(&mut world, register(Some(55), 5, "c", true), 55);
    let clash = RegisterWorker { new_id: WorkerId(55), ..register(None, 6, "d", true) };
    assert_eq!(outcome_name(&world.run(Op::RegisterWorker(clash)).outcome), "Busy");
}
