//! Follows the membership of a Raft group in the background, so that a client outlives the masters it was started with.

use crate::ClientConfig;
use crate::cluster::link::{self, Link};
use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use proto::Unary;
use proto::admin::{ListMastersRequest, MasterList};
use rpc::{Login, MasterPort, Roster};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

/// Interval between two checks of the membership. Short-lived clients never make one.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum interval between two checks while the client has no leader.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// How long a master may take to send its list.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);

/// The known masters. A client shares them with the clients that it derives for other users.
pub(crate) struct Members {
    config: Arc<ClientConfig>,
    login: Login,
    roster: Mutex<Roster>,
    /// A connection that calls already use. While the membership stays the same, no other is opened.
    current: Mutex<Weak<Link>>,
    leader_lost: Arc<Notify>,
    task: Mutex<Option<JoinHandle<()>>>,
}

impl Members {
    pub(crate) fn new(config: Arc<ClientConfig>, login: Login) -> Arc<Members> {
        let roster = Mutex::new(configured(&config));
        let (current, leader_lost, task) = Default::default();
        Arc::new(Members { config, login, roster, current, leader_lost, task })
    }

    /// Returns the configured addresses, followed by the learned ones.
    pub(crate) fn addresses(&self) -> Vec<(String, u16)> {
        let learned = self.roster.lock().in_use().into_iter().skip(self.config.masters.len());
        self.config.masters.iter().cloned().chain(learned.filter_map(|(_, address)| split(&address))).collect()
    }

    /// Starts the background checks, which use `link` while it is open.
    pub(crate) fn connected(self: &Arc<Self>, link: &Arc<Link>) {
        *self.current.lock() = Arc::downgrade(link);
        self.start();
    }

    /// Requests a check now, because no known address may lead to the leader.
    pub(crate) fn leader_lost(self: &Arc<Self>) {
        self.leader_lost.notify_one();
        self.start();
    }

    /// Returns whether the master behind a new connection may be used. Once addresses have been learned, it must belong
    /// to the same cluster, because another cluster may have taken over the address of a former member.
    pub(crate) async fn admits(&self, link: &Link, until: Instant) -> Result<bool, Status> {
        if !self.roster.lock().has_learned() {
            return Ok(true);
        }
        match list_masters(link, until).await {
            Ok(Some(list)) => Ok(!self.roster.lock().is_foreign(&list)),
            Err(status) if status.code() != Code::Unimplemented => Err(status),
            // A single master or an earlier release, whose address is never published.
            Ok(None) | Err(_) => {
                Ok(self.config.masters.iter().any(|(host, port)| link::address(host, *port) == link.address()))
            }
        }
    }

    fn start(self: &Arc<Self>) {
        let mut task = self.task.lock();
        // The task ends with the runtime of the call that started it.
        if task.as_ref().is_none_or(JoinHandle::is_finished) {
            *task = Some(tokio::spawn(run(Arc::downgrade(self), self.leader_lost.clone())));
        }
    }

    /// Asks the current master for its list. Returns false if the others must be asked too.
    async fn refresh(&self) -> bool {
        let Some(link) = self.current.lock().upgrade().filter(|link| !link.is_closed()) else { return false };
        let list = match list_masters(&link, Instant::now() + LIST_TIMEOUT).await {
            Ok(Some(list)) => list,
            Ok(None) => return true,
            Err(status) => return status.code() == Code::Unimplemented,
        };
        let mut roster = self.roster.lock();
        if roster.is_foreign(&list) && !roster.has_learned() {
            // The configured masters were formatted again.
            *roster = configured(&self.config);
        }
        roster.update(&list);
        roster.missing().is_empty()
    }

    /// Asks every known address which master it reaches, and adds the members that none of them does.
    async fn survey(&self) {
        let until = Instant::now() + LIST_TIMEOUT;
        let ask = |address: String| async move {
            let (host, port) = split(&address)?;
            let link = Link::open(&host, port, self.login.clone(), &self.config, None, until).await.ok()?;
            list_masters(&link, until).await.ok()?
        };
        let (slots, addresses): (Vec<usize>, Vec<String>) = self.roster.lock().in_use().into_iter().unzip();
        let lists = join_all(addresses.into_iter().map(ask)).await;
        let mut roster = self.roster.lock();
        for (slot, list) in slots.into_iter().zip(lists) {
            match list {
                Some(list) => _ = roster.identify(slot, &list),
                None => roster.mark_unreachable(slot),
            }
        }
        for address in roster.missing() {
            roster.add(address);
        }
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        if let Some(task) = self.task.get_mut() {
            task.abort();
        }
    }
}

async fn run(members: Weak<Members>, leader_lost: Arc<Notify>) {
    loop {
        let _ = timeout(REFRESH_INTERVAL, leader_lost.notified()).await;
        let Some(members) = members.upgrade() else { return };
        if !members.refresh().await {
            members.survey().await;
        }
        drop(members);
        sleep(REFRESH_INTERVAL_MIN).await;
    }
}

fn configured(config: &ClientConfig) -> Roster {
    Roster::new(MasterPort::Clients, config.masters.iter().map(|(host, port)| link::address(host, *port)).collect())
}

/// Returns the master's list, or `None` if it is not in a Raft group.
async fn list_masters(link: &Link, until: Instant) -> Result<Option<MasterList>, Status> {
    let response = link.call_encoded(ListMastersRequest::PATH, Bytes::new(), until).await?;
    Ok(rpc::decode_response::<ListMastersRequest>(response)?.list)
}

fn split(address: &str) -> Option<(String, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']).to_owned(), port.parse().ok()?))
}
