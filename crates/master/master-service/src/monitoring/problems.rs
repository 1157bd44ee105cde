//! Derives each server's problems from the state that the metrics and `/readyz` also read.

use crate::background::Services;
use master_shared::workers::registry::{State, Worker};
use proto::admin::{ProblemKind, ServerProblem, WorkerPhase};
use std::sync::atomic::Ordering::Relaxed;

pub const CATCHING_UP: &str = "this master has not caught up with the leader yet";
/// A reachable standby is reported when it lacks this many committed entries.
const LAG_ENTRIES: u64 = 100_000;

/// Returns the problems of this master. Low disk space is in `MasterInfo`, which covers the whole group.
pub fn of_master(services: &Services) -> Vec<ServerProblem> {
    let shared = services.shared();
    let mut problems = impairments(services);
    let group = shared.group();
    if services.is_catching_up() {
        problems.push(problem(ProblemKind::MasterLag, CATCHING_UP.to_owned()));
    }
    for follower in group.followers.iter().filter(|follower| follower.active) {
        let lag = group.committed.0.saturating_sub(follower.acknowledged.0);
        let member = group.members.as_ref().and_then(|members| members.member(follower.id));
        if let Some(member) = member.filter(|_| lag >= LAG_ENTRIES) {
            let text = format!("the standby {} is {lag} journal entries behind", member.address);
            problems.push(problem(ProblemKind::MasterLag, text));
        }
    }
    if services.audit_log.is_failing() {
        let text = "the audit log cannot be written, so records will be lost; check its disk";
        problems.push(problem(ProblemKind::AuditLog, text.to_owned()));
    }
    if shared.metrics.location_drift.load(Relaxed) > 0 {
        let text = "block locations disagreed with the metadata and were corrected; report this as a bug";
        problems.push(problem(ProblemKind::LocationDrift, text.to_owned()));
    }
    if shared.leads() && shared.fitness.lock().delays_ttls {
        let text = "TTL deletions are delayed, because the clock has jumped or the cluster was down; check the clock";
        problems.push(problem(ProblemKind::Unknown, text.to_owned()));
    }
    // The kinds are part of the client's API, which cannot gain variants.
    problems.extend(shared.metrics.refused_connections.problem().map(impaired));
    problems.extend(ufs::clock_problem().map(|text| problem(ProblemKind::Unknown, text)));
    problems
}

/// Returns the faults that make a running master unfit to lead. The leader reports the clocks of all members.
pub fn impairments(services: &Services) -> Vec<ServerProblem> {
    let shared = services.shared();
    let now = shared.clock.monotonic();
    let fitness = shared.fitness.lock().clone();
    let mut problems = Vec::new();
    let stalled =
        |disk: &str| problem(ProblemKind::MasterDisk, format!("its {disk} disk is stalled or slow; check it"));
    if fitness.is_journal_stalled(now) {
        problems.push(stalled("journal"));
    }
    if fitness.is_metastore_stalled(now) {
        problems.push(stalled("metastore"));
    }
    if fitness.cut_off_from.is_some() {
        let text = "it cannot reach an under store that another master reached; its log names the store";
        problems.push(impaired(text.to_owned()));
    }
    let members = shared.group().members;
    for member in fitness.wrong_clocks.iter().filter_map(|id| members.as_ref()?.member(*id)) {
        let text =
            format!("the clock of {} is over a minute from those of the other masters; correct it", member.address);
        problems.push(problem(ProblemKind::Unknown, text));
    }
    problems
}

/// Returns the problems of a live worker. Without `may_name_files`, a drain's obstacle is not described.
pub fn of_worker(worker: &Worker, may_name_files: bool) -> Vec<ServerProblem> {
    let mut problems = if worker.state == State::Live { worker.problems.clone() } else { Vec::new() };
    problems.extend(worker.unreachable_namespaces().map(|path| {
        let text = format!("it is cut off from the under store of {path}, which other workers reach; see its log");
        impaired(text)
    }));
    if worker.has_slow_disk() {
        problems.push(impaired("a cache disk is stalled, or far slower than other workers'; see its log".to_owned()));
    }
    problems.extend(drain_obstacle(worker).map(|obstacle| {
        let obstacle = if may_name_files { obstacle } else { "only a superuser may see the cause" };
        problem(ProblemKind::BlockedDrain, format!("its drain is blocked: {obstacle}"))
    }));
    problems
}

pub fn drain_obstacle(worker: &Worker) -> Option<&str> {
    let departure = worker.departure.as_ref().filter(|_| worker.phase() == WorkerPhase::Draining)?;
    Some(departure.progress.obstacle.as_str()).filter(|obstacle| !obstacle.is_empty())
}

pub(super) fn problem(kind: ProblemKind, text: String) -> ServerProblem {
    ServerProblem { kind: kind.into(), text }
}

fn impaired(text: String) -> ServerProblem {
    ServerProblem { kind: proto::IMPAIRED_PROBLEM_KIND, text }
}
