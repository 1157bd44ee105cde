//! Moves a master through its roles in ZooKeeper mode: it follows the journal, takes over when elected, and then leads.
//!
//! A leader ignores ZooKeeper. It leads until the store reports a successor or stops responding.

use super::log::SharedLog;
use super::{Failure, Joined, LocalMetastore, Status, checkpoints, report_outage, with_retries, with_timeout};
use crate::{Ended, REDIRECT_PERIOD};
use election::{Member, Participant, ZooKeeper};
use journal::{EntryKind, LogEntry};
use master_core::Event;
use master_driver::Handle;
use master_shared::error::Error;
use sharedlog::{Batch, Fence, Folder, LEASE, Log, Reader, Successor, Writer};
use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use types::{ErrorKind, Monotonic};

/// Interval at which a standby that has reached the end of the journal polls for new batches.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(200);
const RENEWALS_PER_LEASE: u32 = 4;
const APPLIED_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Maximum number and size of the entries that are passed to the core at once. They must fit into the node's cache.
const FEED_ENTRIES: usize = 16 << 10;
const FEED_BYTES: usize = 4 << 20;

/// Owns the supervising task. Dropping it aborts the task.
pub struct Supervisor {
    context: Arc<Context>,
    task: JoinSet<()>,
}

pub(super) struct Context {
    pub handle: Handle,
    pub status: Arc<Status>,
    pub folder: Folder,
    pub log: Log,
    /// Set when this master has taken over.
    pub writer: OnceLock<Writer>,
    /// Number of batches that this process has seen since the last checkpoint.
    pub batches: AtomicU64,
    /// Set when this master has caught up.
    participant: OnceLock<Participant>,
    end: watch::Sender<Option<Ended>>,
    _local: LocalMetastore,
}

impl Supervisor {
    pub fn status(&self) -> Arc<Status> {
        self.context.status.clone()
    }

    /// Starts to follow the journal, and returns the log for the journal thread. The ports are advertised in ZooKeeper.
    pub fn start(joined: Joined, handle: Handle, rpc_port: u16, internal_port: u16) -> (Supervisor, SharedLog) {
        let Joined { reader, election, folder, log, marker, local, .. } = joined;
        let member = Member {
            host: handle.shared.config.hostname.clone(),
            rpc_port,
            internal_port,
            web_port: handle.shared.config.web_addr.port(),
            feature_level: meta::MAX_FEATURE_LEVEL,
            level_hold: handle.shared.config.level_hold,
            journal: marker.journal,
            instance: marker.instance,
        };
        let context = Arc::new(Context {
            handle,
            status: Arc::default(),
            folder,
            log,
            writer: OnceLock::new(),
            batches: AtomicU64::new(0),
            participant: OnceLock::new(),
            end: watch::Sender::new(None),
            _local: local,
        });
        let (mut task, running) = (JoinSet::new(), context.clone());
        task.spawn(async move {
            let Err(failure) = Box::pin(running.run(reader, election, member)).await;
            running.halt(failure);
        });
        let log = SharedLog { context: context.clone(), runtime: tokio::runtime::Handle::current() };
        (Supervisor { context, task }, log)
    }

    /// Resolves when this master has lost its role or `failed` has resolved. The master has then stopped its core and
    /// left the election.
    pub async fn ended(&self, failed: impl Future<Output = String>) -> Ended {
        let context = &self.context;
        let end = tokio::select! {
            why = failed => Ended::Failed(why),
            end = context.halted() => end,
        };
        context.end.send_replace(Some(end.clone()));
        context.handle.stop();
        context.resign().await;
        if end == Ended::Reopen {
            context.flush().await;
            sleep(REDIRECT_PERIOD).await;
        }
        end
    }

    /// Leaves the election, so that a standby takes over at once.
    pub async fn stop(mut self) {
        self.task.shutdown().await;
        self.context.end.send_replace(Some(Ended::Reopen));
        self.context.resign().await;
    }
}

impl Context {
    async fn run(&self, mut reader: Reader, election: ZooKeeper, member: Member) -> Result<Infallible, Failure> {
        // A master that is far behind would delay a failover, so it does not stand for election yet.
        while !self.follow(&mut reader).await? {}
        let name = format!("{} {:016x}", member.rpc_address(), self.handle.shared.entropy.next_u64());
        let participant = self.participant.get_or_init(|| Participant::candidate(election, member));
        let roles = async {
            self.stand_by(&mut reader, participant).await?;
            self.publish_members(participant);
            let writer = self.take_over(reader, &name).await?;
            let Err(error) = tokio::select! {
                ended = self.renew(writer, participant) => ended,
                ended = checkpoints::run(self, writer) => ended,
            };
            Err::<Infallible, Failure>(error.into())
        };
        tokio::select! {
            failure = roles => failure,
            error = participant.failed() => Err(Error::Start(error.to_string()).into()),
        }
    }

    /// Follows the journal until this master is elected.
    async fn stand_by(&self, reader: &mut Reader, participant: &Participant) -> Result<(), Failure> {
        let mut checkpoint = self.log.manifest().checkpoint;
        while !participant.is_elected() {
            self.publish_members(participant);
            if self.follow(reader).await? {
                let _ = tokio::time::timeout(FOLLOW_INTERVAL, participant.elected()).await;
            }
            let current = self.log.manifest().checkpoint;
            if current != checkpoint {
                // Flushing keeps the local metastore ahead of the truncation boundary, so that a restart needs no
                // download.
                checkpoint = current;
                self.batches.store(0, Ordering::Relaxed);
                self.flush().await;
            }
        }
        Ok(())
    }

    /// Applies the next batches, and returns whether they were the last. Waits out an outage of the store, unless this
    /// master is elected meanwhile and must step aside.
    async fn follow(&self, reader: &mut Reader) -> Result<bool, Failure> {
        let mut retry = 0u32;
        let batches = loop {
            match with_timeout(self.log.uri(), reader.read()).await {
                Err(error) if error.is_outage() && !self.participant.get().is_some_and(Participant::is_elected) => {
                    report_outage(&error, retry);
                }
                batches => break batches?,
            }
            retry = retry.saturating_add(1);
            sleep(FOLLOW_INTERVAL).await;
        };
        self.log.check_unsealed()?;
        if batches.is_empty() && !self.handle.shared.is_ready() {
            self.handle.notify(Event::Follow(Vec::new()));
        }
        self.apply(&batches).await;
        Ok(!reader.is_far_behind())
    }

    async fn take_over(&self, reader: Reader, name: &str) -> Result<&Writer, Failure> {
        tracing::info!("elected; taking over the shared journal");
        let writer = sharedlog::take_over(&mut Elected { context: self, name }, reader).await?;
        let writer = self.writer.get_or_init(|| writer);
        self.handle.notify(Event::Lead);
        tracing::info!(term = %writer.term(), "this master is the leader");
        Ok(writer)
    }

    async fn renew(&self, writer: &Writer, participant: &Participant) -> Result<Infallible, sharedlog::Error> {
        let clock = &self.handle.shared.clock;
        loop {
            let confirm = || async {
                let began = clock.monotonic();
                writer.confirm().await.map(|()| began)
            };
            let since = with_retries(self.log.uri(), confirm).await?;
            self.handle.notify(Event::Confirmed(since));
            self.publish_members(participant);
            sleep(since + LEASE / RENEWALS_PER_LEASE - clock.monotonic()).await;
        }
    }

    fn publish_members(&self, participant: &Participant) {
        let members = participant.members();
        // A master that is down has no node, so its hold must outlast it until this master restarts.
        let holds = members.iter().filter_map(|member| member.level_hold);
        self.handle.shared.set_peer_hold(holds.chain(self.handle.shared.level_hold()).min());
        self.handle.shared.set_level_limit(members.iter().map(|member| member.feature_level).min().unwrap_or(0));
        *self.status.members.lock() = Some(members);
    }

    /// Passes the entries to the core in bounded parts, and waits until it has applied them.
    async fn apply(&self, batches: &[Batch]) {
        let (mut part, mut bytes) = (Vec::new(), 0);
        for batch in batches {
            for (index, payload) in batch.entries() {
                bytes += payload.len();
                part.push(LogEntry { index, term: batch.term, kind: EntryKind::Normal, payload: payload.clone() });
                if bytes >= FEED_BYTES || part.len() >= FEED_ENTRIES {
                    self.feed(std::mem::take(&mut part)).await;
                    bytes = 0;
                }
            }
        }
        self.feed(part).await;
        self.batches.fetch_add(batches.len() as u64, Ordering::Relaxed);
    }

    async fn feed(&self, entries: Vec<LogEntry>) {
        let Some(last) = entries.last().map(|entry| entry.index) else { return };
        self.handle.notify(Event::Follow(entries));
        while self.handle.shared.applied() < last {
            sleep(APPLIED_POLL_INTERVAL).await;
        }
    }

    async fn flush(&self) {
        let shared = self.handle.shared.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || shared.state.store().flush()).await {
            tracing::warn!(%error, "cannot flush the metastore; the next start replays more of the journal");
        }
    }

    async fn resign(&self) {
        if let Some(participant) = self.participant.get() {
            participant.resign().await;
        }
    }

    /// Ends this master's role. It restarts as a standby unless the failure needs an operator.
    pub fn halt(&self, failure: Failure) {
        let why = types::sentence(&failure);
        let may_rejoin =
            matches!(&failure, Failure::Journal(error) if error.is_outage() || error.kind() == ErrorKind::Unavailable);
        self.end.send_if_modified(|end| {
            if end.is_some() {
                return false;
            }
            if may_rejoin {
                tracing::warn!(why, "restarting as a standby");
            }
            *end = Some(if may_rejoin { Ended::Reopen } else { Ended::Failed(why) });
            true
        });
    }

    pub async fn halted(&self) -> Ended {
        let mut end = self.end.subscribe();
        let end = end.wait_for(Option::is_some).await.ok().and_then(|end| end.clone());
        end.expect("the sender lives as long as the context")
    }
}

/// This master during its takeover.
struct Elected<'a> {
    context: &'a Context,
    /// Identifies this process in the manifest.
    name: &'a str,
}

impl Successor for Elected<'_> {
    fn now(&self) -> Monotonic {
        self.context.handle.shared.clock.monotonic()
    }

    async fn sleep_until(&mut self, deadline: Monotonic) {
        sleep(deadline - self.now()).await;
    }

    async fn fence(&mut self) -> Result<Fence, sharedlog::Error> {
        let (log, name) = (&self.context.log, self.name);
        with_retries(log.uri(), || log.fence(name)).await
    }

    async fn read_to(&mut self, reader: &mut Reader, fence: Fence) -> Result<Vec<Batch>, sharedlog::Error> {
        with_timeout(self.context.log.uri(), reader.read_to(fence)).await
    }

    async fn apply(&mut self, batches: &[Batch]) {
        self.context.apply(batches).await;
    }
}
