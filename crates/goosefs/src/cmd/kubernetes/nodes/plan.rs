//! Decides which workers to drain, activate and forget.

use proto::admin::{Server, WorkerDetails, WorkerPhase};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The nodes by name.
pub type Nodes = BTreeMap<String, Node>;
/// The records by worker id. A worker that was never seen on a node has none, and is left alone.
pub type Records = BTreeMap<u64, Record>;

pub struct Node {
    pub uid: String,
    pub is_leaving: bool,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    pub node: String,
    /// Tells the node from a replacement with the same name.
    uid: String,
    /// Whether the worker's drain was started here, and not by an operator.
    owns_drain: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    Drain,
    Activate,
    Forget,
}

/// Returns the records of the current workers. A worker that is down stays with the node on which it last ran.
pub fn locate(stored: &Records, workers: &[WorkerDetails], servers: &[Server], nodes: &Nodes) -> Records {
    let mut records = Records::new();
    for worker in workers {
        let mut record = stored.get(&worker.id).cloned();
        if let Some(name) = reported_node(worker, servers)
            && let Some(node) = nodes.get(name)
            && record.as_ref().is_none_or(|record| record.node != *name || is_responding(worker))
        {
            let owns_drain = record.is_some_and(|record| record.owns_drain);
            record = Some(Record { node: name.clone(), uid: node.uid.clone(), owns_drain });
        }
        records.extend(record.map(|record| (worker.id, record)));
    }
    records
}

/// Returns the actions by worker id, and notes their drains in `records`.
pub fn decide(records: &mut Records, workers: &[WorkerDetails], nodes: &Nodes) -> BTreeMap<u64, Action> {
    let node_of = |record: &Record| nodes.get(&record.node).filter(|node| node.uid == record.uid);
    let stays = |record: &Record| node_of(record).is_some_and(|node| !node.is_leaving);
    let has_successor =
        workers.iter().any(|worker| worker.phase() == WorkerPhase::Active && records.get(&worker.id).is_none_or(stays));
    let mut actions = BTreeMap::new();
    for worker in workers {
        let Some(record) = records.get_mut(&worker.id) else { continue };
        record.owns_drain &= worker.drain_requested;
        let action = if stays(record) {
            record.owns_drain.then_some(Action::Activate)
        } else if is_down(worker) {
            node_of(record).is_none().then_some(Action::Forget)
        } else {
            (has_successor && !worker.drain_requested).then_some(Action::Drain)
        };
        record.owns_drain |= action == Some(Action::Drain);
        actions.extend(action.map(|action| (worker.id, action)));
    }
    actions
}

/// Returns the node in a worker's settings, unless several workers have had its address and are in its state.
fn reported_node<'a>(worker: &WorkerDetails, servers: &'a [Server]) -> Option<&'a String> {
    let address = format!("{}:{}", worker.host, worker.rpc_port);
    let state = worker.phase().as_str_name().trim_start_matches("WORKER_PHASE_");
    let mut matches = servers.iter().filter(|it| it.address == address && it.state.eq_ignore_ascii_case(state));
    matches.next().filter(|_| matches.next().is_none())?.settings.get(crate::settings::client::NODE_NAME)
}

fn is_down(worker: &WorkerDetails) -> bool {
    matches!(worker.phase(), WorkerPhase::Stopped | WorkerPhase::Lost)
}

/// A node can be replaced before its worker counts as lost.
fn is_responding(worker: &WorkerDetails) -> bool {
    const SILENCE_MS_MAX: u64 = 5000;
    !is_down(worker) && worker.last_contact_ms <= SILENCE_MS_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use WorkerPhase::{Active, Drained, Lost, Registering, Stopping};

    /// Runs one round with worker 1 on the node `a`, and worker 2 outside Kubernetes.
    fn round(records: &mut Records, node: Option<Node>, phases: [WorkerPhase; 2]) -> Option<Action> {
        let worker = |id: u64, phase: WorkerPhase| WorkerDetails {
            id,
            host: id.to_string(),
            phase: phase.into(),
            drain_requested: phase == Drained,
            ..WorkerDetails::default()
        };
        let workers = [worker(1, phases[0]), worker(2, phases[1])];
        // As after a master's restart, only an active worker has settings.
        let settings = [("goosefs.node.name".to_owned(), "a".to_owned())].into();
        let servers = [Server { address: "1:0".into(), state: "active".into(), settings, ..Server::default() }];
        let nodes: Nodes = node.into_iter().map(|node| ("a".to_owned(), node)).collect();
        *records = locate(records, &workers, &servers, &nodes);
        let mut actions = decide(records, &workers, &nodes);
        assert!(!actions.contains_key(&2));
        actions.remove(&1)
    }

    fn staying(uid: &str) -> Option<Node> {
        Some(Node { uid: uid.to_owned(), is_leaving: false })
    }

    fn leaving(uid: &str) -> Option<Node> {
        Some(Node { uid: uid.to_owned(), is_leaving: true })
    }

    #[test]
    fn a_cancelled_scale_down_ends_only_its_own_drain() {
        let records = &mut Records::new();
        assert_eq!(round(records, leaving("u"), [Active, Lost]), None, "no worker could take over");
        assert_eq!(round(records, leaving("u"), [Stopping, Active]), Some(Action::Drain));
        assert_eq!(round(records, leaving("u"), [Drained, Active]), None);
        assert_eq!(round(records, staying("u"), [Drained, Active]), Some(Action::Activate));
        assert_eq!(round(records, staying("u"), [Active, Active]), None);
        assert_eq!(round(records, leaving("u"), [Drained, Active]), None);
        assert_eq!(round(records, staying("u"), [Drained, Active]), None, "an operator has drained it");
    }

    #[test]
    fn a_worker_is_forgotten_only_when_it_is_down_and_its_node_is_gone() {
        let records = &mut Records::new();
        assert_eq!(round(records, staying("u"), [Active, Lost]), None);
        assert_eq!(round(records, staying("u"), [Lost, Lost]), None);
        assert_eq!(round(records, leaving("u"), [Lost, Lost]), None);
        assert_eq!(round(records, None, [Registering, Lost]), None);
        assert_eq!(round(records, None, [Lost, Lost]), Some(Action::Forget));
        assert_eq!(round(records, staying("replacement"), [Lost, Lost]), Some(Action::Forget));
    }
}
