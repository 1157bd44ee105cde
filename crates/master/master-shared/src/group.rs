//! The core publishes this master's role, its lease and its view of the group here, for request handlers to read.

use super::Shared;
use crate::error::Error;
use journal::{Follower, MemberId, Membership};
use parking_lot::Mutex;
use proto::admin::{MasterAddress, MasterList};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;
use tokio::sync::Notify;
use types::{LogIndex, Monotonic, Term};

/// The number of term changes that are remembered. Few suffice, because a checkpoint's term is looked up moments after
/// the checkpoint is made.
const TERMS_MAX: usize = 64;
/// How often work that is waiting for the lease checks whether it has been renewed.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Whether this master leads, and until when it may serve reads without contacting the group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leadership {
    pub leads: bool,
    pub lease_until: Monotonic,
}

/// The status that a master announces when another master connects to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PeerStatus {
    /// The highest feature level that the master supports.
    pub rules: u32,
    /// The master's `goosefs.feature.level.hold`.
    pub level_hold: Option<u32>,
    /// Among the masters that have caught up, the one with the highest priority leads.
    pub priority: u32,
    /// The port of the master's web UI, or 0 if it is unknown.
    pub web_port: u16,
    /// The master's ports for clients and for workers, or 0 if they are unknown.
    pub rpc_port: u16,
    pub internal_port: u16,
}

/// The group, as this master sees it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GroupView {
    pub leader: Option<MemberId>,
    pub term: Term,
    pub committed: LogIndex,
    /// Whether this master has yet to apply entries that were committed before it started.
    pub is_catching_up: bool,
    /// Empty unless this master leads.
    pub followers: Vec<Follower>,
    /// The best candidate for a transfer of leadership. `None` unless this master leads.
    pub successor: Option<MemberId>,
    /// This master's id.
    pub own_id: Option<MemberId>,
    /// `None` for a single master.
    pub members: Option<Arc<Membership>>,
    /// The latest status that each other master has announced.
    pub peers: Arc<BTreeMap<MemberId, PeerStatus>>,
}

#[derive(Default)]
pub(super) struct GroupStatus {
    leads: AtomicBool,
    deposed: Notify,
    lease_until_ns: AtomicU64,
    view: Mutex<GroupView>,
    /// The first applied index of each recent term, oldest first.
    term_starts: Mutex<Vec<(LogIndex, Term)>>,
    /// In ZooKeeper mode, the highest feature level that all registered masters support.
    level_limit: Mutex<Option<u32>>,
    /// The lowest feature level hold of the other masters.
    peer_hold: Mutex<Option<u32>>,
}

impl Shared {
    pub fn set_leadership(&self, leadership: Leadership) {
        self.group.lease_until_ns.store(nanos(leadership.lease_until), Ordering::Release);
        let has_led = self.group.leads.swap(leadership.leads, Ordering::AcqRel);
        if has_led && !leadership.leads {
            self.group.deposed.notify_waiters();
        }
    }

    pub fn leads(&self) -> bool {
        self.group.leads.load(Ordering::Acquire)
    }

    /// Fails with `NotLeader` unless this master leads.
    pub fn must_lead(&self) -> Result<(), Error> {
        if self.leads() { Ok(()) } else { Err(Error::NotLeader) }
    }

    /// Waits until this master stops leading, even if it is elected again at once. Cancel-safe.
    pub async fn deposed(&self) {
        let deposed = self.group.deposed.notified();
        if self.leads() {
            deposed.await;
        }
    }

    /// Runs `work`, which may change a store. It advances only while this master holds its lease, and is cancelled if
    /// the master stops leading.
    ///
    /// A check before the work is not enough. A request may first wait for a retry, a queue or a slow handshake, and
    /// would then reach the store after the next leader has taken over.
    pub async fn while_leading<T>(&self, work: impl Future<Output = T>) -> Result<T, Error> {
        let mut work = Box::pin(work);
        let leased =
            async {
                loop {
                    let until_lease_ends = poll_fn(|context| {
                        if self.has_lease() { work.as_mut().poll(context).map(Some) } else { Poll::Ready(None) }
                    });
                    match until_lease_ends.await {
                        Some(output) => return output,
                        None => self.sleep(LEASE_POLL_INTERVAL).await,
                    }
                }
            };
        tokio::select! {
            biased;
            output = leased => Ok(output),
            () = self.deposed() => Err(Error::NotLeader),
        }
    }

    /// Returns whether the lease is valid now. A reader must call this after it has read the state.
    pub fn has_lease(&self) -> bool {
        let now = nanos(self.clock.monotonic());
        self.leads() && now < self.group.lease_until_ns.load(Ordering::Acquire)
    }

    /// Returns whether this master leads or follows a leader, so that clients can be served.
    pub fn is_ready(&self) -> bool {
        self.leads() || self.group.view.lock().leader.is_some()
    }

    pub fn group(&self) -> GroupView {
        self.group.view.lock().clone()
    }

    /// Returns the addresses of the group's members, for workers and clients to follow. `None` outside a Raft group.
    pub fn master_list(&self) -> Option<MasterList> {
        // The index is read first, so that the members are at least as new.
        let (index, counters) = (self.applied().0, self.counters()?);
        let view = self.group.view.lock();
        let (own_id, members) = (view.own_id?, view.members.as_ref()?);
        let masters = members.iter().filter_map(|(id, member)| {
            let (rpc_port, internal_port) = match id == own_id {
                true => (self.config.rpc_addr.port(), self.config.internal_addr.port()),
                false => view.peers.get(&id).map_or((0, 0), |peer| (peer.rpc_port, peer.internal_port)),
            };
            let host = member.address.rsplit_once(':')?.0.to_owned();
            Some(MasterAddress { member: id.0, host, rpc_port: rpc_port.into(), internal_port: internal_port.into() })
        });
        Some(MasterList {
            cluster: counters.cluster?.0.to_be_bytes().to_vec().into(),
            incarnation: counters.incarnation.0,
            index,
            sender: own_id.0,
            masters: masters.collect(),
        })
    }

    pub fn set_group(&self, view: GroupView) {
        *self.group.view.lock() = view;
    }

    pub fn term(&self) -> Term {
        self.group.view.lock().term
    }

    /// Records the term of an entry that is about to be applied, or that was the last one applied before this start.
    pub fn record_term(&self, index: LogIndex, term: Term) {
        let mut starts = self.group.term_starts.lock();
        if starts.last().is_some_and(|(_, last)| *last == term) {
            return;
        }
        starts.push((index, term));
        if starts.len() > TERMS_MAX {
            starts.remove(0);
        }
    }

    /// Returns the term of a recently applied entry.
    pub fn term_of(&self, index: LogIndex) -> Option<Term> {
        let starts = self.group.term_starts.lock();
        starts.iter().rev().find(|(from, _)| *from <= index).map(|(_, term)| *term)
    }

    /// Returns the highest feature level that masters outside the Raft membership allow. Only ZooKeeper mode has any.
    pub fn level_limit(&self) -> u32 {
        self.group.level_limit.lock().unwrap_or(u32::MAX)
    }

    /// Returns the lowest feature level hold of all masters. Only the leader knows those of the others.
    pub fn level_hold(&self) -> Option<u32> {
        let peer_hold = *self.group.peer_hold.lock();
        self.config.level_hold.into_iter().chain(peer_hold).min()
    }

    pub fn set_peer_hold(&self, level: Option<u32>) {
        *self.group.peer_hold.lock() = level;
    }

    pub fn set_level_limit(&self, level: u32) {
        *self.group.level_limit.lock() = Some(level);
    }
}

pub(crate) fn nanos(time: Monotonic) -> u64 {
    u64::try_from(time.0.as_nanos()).unwrap_or(u64::MAX)
}
