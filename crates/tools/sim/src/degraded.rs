//! Schedules in which servers stay alive, but are slow or wrong for the whole fault phase.
//!
//! A majority of the masters and all workers but one stay healthy, or else all masters are equally slow. Calls must
//! therefore complete while the faults last.

use crate::rng::Rng;
use crate::{Fault, Plan, Planned, Schedule, WorkerFault};

/// The faults start once the first master has had time to become the leader.
const START_MS: u64 = 1_500;
const YEAR_MS: i64 = 365 * 86_400_000;

/// Successive seeds cycle through the faults of masters, first at the leader and then at a standby.
pub fn schedule(plan: &Plan) -> Schedule {
    let rng = Rng::new(plan.seed, "degraded servers");
    let lasting = |fault| Planned { at_ms: START_MS, for_ms: plan.faults_ms.saturating_sub(START_MS), fault };
    let master = usize::from(plan.seed / 8 % 2 == 1);
    let others = (0..plan.masters).filter(|other| *other != master);
    let ms = rng.between(300, 900);
    let faults: Vec<Fault> = match plan.seed % 8 {
        0 => vec![Fault::StalledDisk { master }],
        1 => vec![Fault::SlowDisk { master, ms }],
        2 => vec![Fault::StoreCut { master }],
        3 => vec![Fault::ClockJump { master, by_ms: YEAR_MS }],
        4 => vec![Fault::ClockJump { master, by_ms: -YEAR_MS }],
        5 => others.map(|to| Fault::Cut { from: master, to }).collect(),
        6 => others.map(|from| Fault::Cut { from, to: master }).collect(),
        _ => (0..plan.masters).map(|master| Fault::SlowDisk { master, ms }).collect(),
    };
    let mut planned = vec![Planned { at_ms: 0, for_ms: 1, fault: Fault::HandOver { to: 0 } }];
    planned.extend(faults.into_iter().map(lasting));
    if plan.workers > 1 {
        let worker = rng.index(plan.workers);
        planned.push(match plan.seed % 3 {
            0 => lasting(Fault::Worker(WorkerFault::StoreCut { worker })),
            1 => lasting(Fault::Worker(WorkerFault::SlowDisk { worker, ms: rng.between(50, 200) })),
            _ => lasting(Fault::Worker(WorkerFault::StalledDisk { worker })),
        });
    }
    Schedule(planned)
}
