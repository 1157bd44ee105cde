//! A background task that follows the election, and keeps a master's node in it across ZooKeeper sessions.

use crate::session::{Node, Session};
use crate::{Error, Member, ZooKeeper};
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use types::{Backoff, ErrorKind};

const RECONNECT: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
/// Time limit for deleting the node. Afterwards the node is left to expire with its session.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of the election, which the background task publishes to its [`Participant`].
#[derive(Default)]
struct View {
    /// The last listing, oldest node first. It outlives the session.
    members: Vec<Member>,
    is_elected: bool,
    /// An error that retrying cannot fix. It is set only for a candidate, and the task has then ended.
    failure: Option<Error>,
}

/// A master or a worker in the election. Dropping it resigns in the background.
pub struct Participant {
    view: watch::Receiver<View>,
    stop: watch::Sender<bool>,
}

impl Participant {
    /// Enters `member` into the election. Must be called on a tokio runtime.
    pub fn candidate(config: ZooKeeper, member: Member) -> Participant {
        Participant::spawn(config, Some(member))
    }

    /// Follows the list of masters without taking part. Must be called on a tokio runtime.
    pub fn observer(config: ZooKeeper) -> Participant {
        Participant::spawn(config, None)
    }

    fn spawn(config: ZooKeeper, candidate: Option<Member>) -> Participant {
        let ((publish, view), (stop, stopped)) = (watch::channel(View::default()), watch::channel(false));
        tokio::spawn(Task { candidate, node: None, view: publish, failures: 0 }.run(config, stopped));
        Participant { view, stop }
    }

    /// Returns the masters as ZooKeeper last listed them, the elected one first.
    pub fn members(&self) -> Vec<Member> {
        self.view.borrow().members.clone()
    }

    pub fn is_elected(&self) -> bool {
        self.view.borrow().is_elected
    }

    /// Resolves when this candidate's node is the oldest. Cancel-safe.
    pub async fn elected(&self) {
        let has_ended = self.view.clone().wait_for(|view| view.is_elected).await.is_err();
        if has_ended {
            std::future::pending::<()>().await;
        }
    }

    /// Resolves if an error that retrying cannot fix, such as a wrong setting, keeps this candidate out of the
    /// election. Cancel-safe.
    pub async fn failed(&self) -> Error {
        let mut view = self.view.clone();
        let failure = view.wait_for(|view| view.failure.is_some()).await.ok().and_then(|view| view.failure.clone());
        match failure {
            Some(failure) => failure,
            None => std::future::pending().await,
        }
    }

    /// Deletes this candidate's node, so that a successor need not wait for the session timeout.
    pub async fn resign(&self) {
        self.stop.send_replace(true);
        let _ = timeout(RESIGN_TIMEOUT, self.stop.closed()).await;
    }
}

struct Task {
    candidate: Option<Member>,
    /// The name of the candidate's node in the current session.
    node: Option<String>,
    view: watch::Sender<View>,
    /// Failures since the last successful listing.
    failures: u32,
}

impl Task {
    async fn run(mut self, config: ZooKeeper, mut stopped: watch::Receiver<bool>) {
        let mut session = None;
        tokio::select! {
            failure = self.follow_with_retries(&config, &mut session) => self.view.send_modify(|view| view.failure = Some(failure)),
            _ = stopped.changed() => {}
        }
        self.view.send_modify(|view| view.is_elected = false);
        if let (Some(session), Some(node)) = (session, self.node) {
            let _ = timeout(RESIGN_TIMEOUT, session.delete(&node)).await;
        }
    }

    async fn follow_with_retries<'a>(&mut self, config: &'a ZooKeeper, session: &mut Option<Session<'a>>) -> Error {
        loop {
            let Err(error) = self.follow(config, session).await;
            if self.candidate.is_some() && error.kind() != ErrorKind::Unavailable {
                return error;
            }
            self.view.send_modify(|view| view.is_elected = false);
            self.failures = self.failures.saturating_add(1);
            if self.failures.is_power_of_two() {
                tracing::warn!(%error, attempts = self.failures, "cannot follow the election; retrying");
            }
            sleep(RECONNECT.delay(self.failures - 1)).await;
        }
    }

    async fn follow<'a>(&mut self, config: &'a ZooKeeper, slot: &mut Option<Session<'a>>) -> Result<Infallible, Error> {
        let session = match slot.take().filter(|session| !session.is_terminated()) {
            Some(session) => slot.insert(session),
            None => {
                self.node = None;
                slot.insert(Session::open(config).await?)
            }
        };
        loop {
            let (nodes, watcher) = session.watch_nodes().await?;
            if self.reconcile_node(config, session, &nodes).await? {
                continue;
            }
            self.failures = 0;
            let is_elected = nodes.first().is_some_and(|first| Some(&first.name) == self.node.as_ref());
            let members = nodes.into_iter().map(|node| node.member).collect();
            self.view.send_replace(View { members, is_elected, failure: None });
            watcher.changed().await;
        }
    }

    /// Takes one step towards exactly one node for the candidate. Returns whether `nodes` is now out of date.
    async fn reconcile_node(
        &mut self,
        config: &ZooKeeper,
        session: &Session<'_>,
        nodes: &[Node],
    ) -> Result<bool, Error> {
        let Some(candidate) = &self.candidate else { return Ok(false) };
        let position = nodes.iter().position(|node| Some(&node.name) == self.node.as_ref());
        // A stale node remains from an earlier process, session or lost response. It would block the election until its
        // session expires.
        let is_stale = |node: &&Node| node.member.is_same_master(candidate) && Some(&node.name) != self.node.as_ref();
        if let Some(stale) = nodes.iter().find(is_stale) {
            session.delete(&stale.name).await?;
            return Ok(true);
        }
        let mut older = nodes[..position.unwrap_or(nodes.len())].iter();
        if let Some(other) = older.find(|node| node.member.journal != candidate.journal) {
            return Err(Error::OtherJournal { other: other.member.rpc_address(), path: config.path.clone() });
        }
        if position.is_some() {
            return Ok(false);
        }
        if let Some(node) = self.node.take() {
            // The node was deleted from outside, or the listing cannot show it. Do not create nodes without bound.
            session.delete(&node).await?;
            let why = format!("it does not list this master's node {node}");
            return Err(Error::Unavailable { address: config.address.clone(), why });
        }
        let node = session.register(candidate).await?;
        tracing::info!(node, path = config.path, "joined the election in ZooKeeper");
        self.node = Some(node);
        Ok(true)
    }
}
