//! One round of the driver: feeds messages to the core, executes its actions, and decides which thread writes the log.

use super::{Handle, Message, PeerTransport, ROUND_MESSAGES_MAX, Reply, TICK, describe_write_failure};
use journal::{AppendBatch, LogWriter};
use master_core::{Action, Core, Event, Now, TaskId, Ticket, UfsTask};
use master_shared::disk_space::DiskSpace;
use master_ufs::stores::Stores;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use types::Monotonic;

/// The interval between attempts to preallocate the next log segment while the disk is full.
const PREALLOCATE_RETRY: Duration = Duration::from_secs(1);

pub struct Driver {
    pub core: Core,
    pub writer: Arc<LogWriter>,
    pub stores: Arc<Stores>,
    pub disk_space: Arc<DiskSpace>,
    pub handle: Handle,
    pub peers: Box<dyn PeerTransport>,
    /// Runs under-store tasks and metastore flushes.
    pub runtime: tokio::runtime::Handle,
    /// Receives the reason if this master fails.
    pub fatal: watch::Sender<Option<String>>,
    pub progress: Progress,
}

/// The state that the driver keeps between rounds.
#[derive(Default)]
pub struct Progress {
    replies: HashMap<Ticket, Reply>,
    last_tick: Monotonic,
    /// While the journal's disk is full, the time of the last attempt to preallocate a segment.
    preallocation_failed: Option<Monotonic>,
    pub(super) state: State,
}

/// Any thread may change the state from `Running`. The state thread then shuts the driver down.
#[derive(Default, PartialEq, Eq)]
pub(super) enum State {
    #[default]
    Running,
    Stopping,
    Failed(String),
}

/// The thread that runs a round.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Thread {
    /// A thread that serves clients or workers.
    Caller,
    Other,
}

/// Where a round's batch is written. Bypassing the log thread saves two wake-ups.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WriteMode {
    LogThread,
    /// On this thread, while it holds the driver.
    Locked,
}

impl Driver {
    pub(super) fn is_running(&self) -> bool {
        self.progress.state == State::Running
    }

    pub(super) fn now(&self) -> Now {
        let clock = &self.handle.shared.clock;
        Now { unix: clock.unix(), mono: clock.monotonic() }
    }

    /// Processes the peers' messages, `first` and the queued messages, in this order, and executes the resulting
    /// actions.
    pub(super) fn round(&mut self, first: Option<Message>, thread: Thread) {
        let mut messages: Vec<Message> = first.into_iter().collect();
        messages.extend(self.handle.queue.take(ROUND_MESSAGES_MAX));
        let peer_events = self.peers.take_events();
        let mode = self.write_mode(messages.len(), thread);
        // The clock is read after the peers' messages, because a lease promised to a peer must start after its request.
        let now = self.now();
        for event in peer_events {
            self.core.step(now, event);
        }
        for message in messages {
            self.deliver(now, message);
        }
        if now.mono - self.progress.last_tick >= TICK {
            self.tick(now);
        }
        if let Err(reason) = self.turn(now, mode) {
            self.progress.state = State::Failed(reason);
        }
        self.handle.queue.set_batching(self.core.is_batching() && self.is_running());
    }

    /// A follower, or a single master with one request, has nothing else to do until its batch is durable. In a group,
    /// a stalled disk must block neither the leader's driver, which hands over, nor a thread that redirects clients.
    fn write_mode(&self, message_count: usize, thread: Thread) -> WriteMode {
        let is_uncontended = message_count <= 1;
        match (self.core.is_single_master(), self.handle.shared.leads()) {
            (true, _) if is_uncontended => WriteMode::Locked,
            (false, false) if thread == Thread::Other => WriteMode::Locked,
            _ => WriteMode::LogThread,
        }
    }

    fn deliver(&mut self, now: Now, message: Message) {
        match message {
            Message::Event(event) => self.core.step(now, event),
            Message::Request(ticket, event, reply) => {
                self.progress.replies.insert(ticket, reply);
                self.core.step(now, event);
            }
            Message::Batch(replies, event) => {
                self.progress.replies.extend(replies);
                self.core.step(now, event);
            }
            Message::Failed(reason) => self.progress.state = State::Failed(reason),
            Message::Stop => self.progress.state = State::Stopping,
        }
    }

    fn tick(&mut self, now: Now) {
        self.progress.last_tick = now.mono;
        self.check_journal_space(now);
        self.core.forget_callers(|ticket| self.progress.replies.get(&ticket).is_none_or(Reply::is_closed));
        self.core.step(now, Event::Tick);
    }

    /// Notifies the core when the journal's disk fills up or recovers, and retries the preallocation while it is full.
    fn check_journal_space(&mut self, now: Now) {
        let is_full = self.writer.is_low_on_space();
        self.disk_space.set_journal_low(is_full);
        if is_full != self.progress.preallocation_failed.is_some() {
            self.core.step(now, Event::ShortOfRoom(is_full));
        }
        match self.progress.preallocation_failed {
            _ if !is_full => self.progress.preallocation_failed = None,
            Some(attempted) if now.mono - attempted < PREALLOCATE_RETRY => {}
            Some(_) => {
                self.writer.prepare();
                self.progress.preallocation_failed = Some(now.mono);
            }
            None => self.progress.preallocation_failed = Some(now.mono),
        }
    }

    /// Turns the core and writes its batch. Errors are fatal.
    fn turn(&mut self, now: Now, mode: WriteMode) -> Result<(), String> {
        let Some(batch) = self.execute_actions(now)? else { return Ok(()) };
        let writer = self.writer.clone();
        let inline = match mode {
            WriteMode::Locked if batch.entries.len() <= 1 || !self.core.is_single_master() => writer.try_inline(),
            WriteMode::Locked | WriteMode::LogThread => None,
        };
        let Some(inline) = inline else { return self.send_to_log_thread(batch) };
        inline.append(&batch).map_err(|error| describe_write_failure(&error))?;
        let now = self.now();
        self.core.step(now, Event::Persisted(batch.seq));
        // No caller waits for a follow-up batch, so it need not be written inline.
        if let Some(next) = self.execute_actions(now)? {
            self.send_to_log_thread(next)?;
        }
        Ok(())
    }

    fn send_to_log_thread(&self, batch: AppendBatch) -> Result<(), String> {
        self.writer.append(batch).map_err(|error| types::sentence(&error))
    }

    /// Turns the core and executes all of its actions except the log append, which it returns. A turn has at most one.
    fn execute_actions(&mut self, now: Now) -> Result<Option<AppendBatch>, String> {
        let mut batch = None;
        for action in self.core.turn(now)? {
            match action {
                Action::Append(append) => batch = Some(append),
                Action::Send(message, replicated_index) => {
                    let to = message.to;
                    if !self.peers.send(message, replicated_index) {
                        self.core.step(self.now(), Event::Unreachable(to));
                    }
                }
                Action::Reply(ticket, result) => {
                    if let Some(reply) = self.progress.replies.remove(&ticket) {
                        // The operation stays in effect even if its caller has disconnected.
                        let _ = reply.send(result);
                    }
                }
                Action::Job(id, task) => self.spawn_task(id, task),
                Action::Flush => self.spawn_flush(),
                Action::Purge(index) => self.writer.purge_below(index).map_err(|error| types::sentence(&error))?,
                Action::MountsChanged => self.stores.forget(),
                Action::Members(members) => self.peers.set_members(&members),
                Action::Fetch(offer) => self.peers.fetch(offer),
            }
        }
        Ok(batch)
    }

    // Both kinds of background work release the metastore before they report their result. The report may complete a
    // shutdown, after which the same process may reopen the metastore at once.

    fn spawn_task(&self, id: TaskId, task: UfsTask) {
        let stores = self.stores.clone();
        let queue = self.handle.queue.clone();
        self.runtime.spawn(async move {
            let result = stores.execute_while_leading(task).await;
            drop(stores);
            queue.push_unbounded(Message::Event(Event::JobDone(id, result)));
        });
    }

    fn spawn_flush(&self) {
        let shared = self.handle.shared.clone();
        let queue = self.handle.queue.clone();
        self.runtime.spawn_blocking(move || {
            let message = match shared.state.store().flush() {
                Ok(index) => Message::Event(Event::Flushed(index)),
                Err(error) => Message::Failed(error.to_string()),
            };
            drop(shared);
            queue.push_unbounded(message);
        });
    }
}
