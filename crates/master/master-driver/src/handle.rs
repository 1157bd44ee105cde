//! The interface through which request handlers and background services call the core.

use super::queue::Queue;
use super::slot::{self, DriverSlot};
use super::{Message, Reply};
use journal::{Change, MemberId};
use master_core::{Event, LoadRequest, Request, Ticket};
use master_shared::Shared;
use master_shared::error::Error;
use meta::{Batch, BatchItem, BatchOp, Done, Op, Read, StoreError};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;
use types::{Monotonic, OperationId, Principal};

/// How long one call waits for a rename or delete. Official clients time out after 300 s.
pub const LONG_CALL: Duration = Duration::from_secs(280);
/// A caller waits this long past its deadline, so that it normally receives the core's own, more specific error.
const REPLY_GRACE: Duration = Duration::from_secs(1);

/// A handle to the core. Cheap to clone.
#[derive(Clone)]
pub struct Handle {
    pub(super) queue: Arc<Queue>,
    pub(super) slot: Arc<DriverSlot>,
    pub shared: Arc<Shared>,
}

impl Handle {
    /// Commits and applies `op`, after the under store has done its part. Dropping the future abandons only the reply:
    /// the operation may still take effect.
    pub async fn submit(&self, caller: &Principal, operation: Option<OperationId>, op: Op) -> Result<Done, Error> {
        let request = self.request(caller, operation, op);
        self.call_with_request(request, Event::Request).await
    }

    /// Fails `op` with `refusal`, which a preliminary check produced. If an earlier attempt of the same operation is in
    /// progress or has taken effect, returns that attempt's result instead.
    pub async fn refuse(
        &self,
        caller: &Principal,
        operation: Option<OperationId>,
        op: Op,
        refusal: Error,
    ) -> Result<Done, Error> {
        if operation.is_none() || !refusal.is_final() {
            return Err(refusal);
        }
        let request = self.request(caller, operation, op);
        self.call_with_request(request, |ticket, request| Event::Refused(ticket, request, refusal)).await
    }

    /// Submits independent operations in one log entry, and returns their results in order. Each item's operation id is
    /// derived from `operation` and the item's number.
    ///
    /// Fails with `NotYet`, before any change, if the feature level does not allow batches. Any other failure of the
    /// whole batch is reported for each item.
    pub async fn submit_batch(
        &self,
        caller: &Principal,
        operation: OperationId,
        items: Vec<BatchItem>,
    ) -> Result<Vec<Result<Done, Error>>, Error> {
        if items.is_empty() {
            return Ok(Vec::new());
        }
        let (replies, responses): (Vec<Reply>, Vec<_>) = items.iter().map(|_| oneshot::channel()).unzip();
        let count = u64::try_from(items.len()).expect("the size of a batch is limited");
        let first = self.slot.reserve_tickets(count);
        let tickets: Vec<Ticket> = (first..first + count).map(Ticket).collect();
        let request = self.request(caller, Some(operation), Op::Batch(Batch { items }));
        let (deadline, timeout_error) = self.time_limit(&request);
        let waiters = tickets.iter().copied().zip(replies).collect();
        let _pending = self.slot.begin_call();
        // A batch takes milliseconds to apply, so it never runs on this thread, which serves other connections too.
        self.queue.push(Message::Batch(waiters, Event::Batch(tickets, request)))?;
        let until = tokio::time::Instant::now() + self.wait_limit(deadline);
        let mut results = Vec::with_capacity(responses.len());
        for response in responses {
            results.push(match tokio::time::timeout_at(until, response).await {
                Ok(Ok(Err(error @ Error::NotYet(_)))) => return Err(error),
                Ok(Ok(result)) => result,
                Ok(Err(_)) => Err(Error::Stopping),
                Err(_) => Err(timeout_error.clone()),
            });
        }
        Ok(results)
    }

    /// Rejects a change while the master is overloaded. Call this before doing any work for the change.
    pub fn admit_change(&self) -> Result<(), Error> {
        let admitted = self.shared.admission.admit(self.shared.clock.monotonic(), self.queue_length());
        if admitted.is_err() {
            self.shared.metrics.refused.fetch_add(1, Ordering::Relaxed);
        }
        admitted
    }

    /// Performs a linearizable read, which sees every change acknowledged before the call. Without a valid lease, it
    /// waits for one round of heartbeats, which all waiting readers share. While it waits for a slow disk, the thread
    /// serves its other connections.
    pub async fn read<R>(&self, mut read: impl FnMut(&dyn Read) -> Result<R, StoreError>) -> Result<R, Error> {
        slot::count_read();
        let mut is_confirmed = false;
        loop {
            // The leadership may change while the read waits for the disk, so each attempt checks it.
            let attempt = |view: &dyn Read| (is_confirmed || self.shared.leads()).then(|| read(view)).transpose();
            // The lease must still hold after the read. Otherwise a new leader could have acknowledged a change that
            // the read has missed.
            if let Some(result) = self.shared.read_yielding(attempt).await?
                && (is_confirmed || self.shared.has_lease())
            {
                return Ok(result);
            }
            self.call(self.deadline(), Event::Confirm).await?;
            // The confirmation began after this call, so the next attempt needs no lease.
            is_confirmed = true;
        }
    }

    /// Returns whether the operation has taken effect and is still remembered, as of this call or later.
    pub async fn has_run(&self, operation: OperationId) -> Result<bool, Error> {
        self.read(|_| Ok(())).await?;
        match self.call(self.deadline(), |ticket| Event::HasRun(ticket, operation)).await {
            Ok(_) => Ok(true),
            Err(Error::NotFound(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Loads metadata from an under store. On return, the namespace reflects the store's response.
    pub async fn load(&self, request: LoadRequest) -> Result<(), Error> {
        self.load_listing(request).await.map(drop)
    }

    /// Loads a directory's listing. Returns false if more pages are still being loaded; call again to wait for them.
    pub async fn load_listing(&self, request: LoadRequest) -> Result<bool, Error> {
        let deadline = self.deadline();
        let done = self.call(deadline, |ticket| Event::Want(ticket, request, deadline)).await?;
        Ok(!matches!(done, Done::Load(_)))
    }

    /// Sleeps on the core's clock. Fails if this master does not lead.
    pub async fn pause(&self, duration: Duration) -> Result<(), Error> {
        let until = self.shared.clock.monotonic() + duration;
        self.call(until + self.shared.config.request_timeout, |ticket| Event::Sleep(ticket, until)).await.map(drop)
    }

    /// Transfers leadership to another member of the group.
    pub async fn transfer_leadership(&self, to: MemberId) -> Result<(), Error> {
        self.call(self.deadline(), |ticket| Event::HandOver(ticket, to)).await.map(drop)
    }

    /// Changes the group's membership, and waits until the change is committed.
    pub async fn change_members(&self, change: Change) -> Result<(), Error> {
        self.call(self.deadline(), |ticket| Event::Change(ticket, change)).await.map(drop)
    }

    /// Flushes the metastore and truncates the log.
    pub async fn checkpoint(&self) -> Result<(), Error> {
        self.call(self.deadline(), Event::Checkpoint).await.map(drop)
    }

    /// Flushes all applied entries, so that the next start replays nothing.
    pub async fn drain(&self, timeout: Duration) -> Result<(), Error> {
        self.call(self.shared.clock.monotonic() + timeout, Event::Drain).await.map(drop)
    }

    /// Queues an event that needs no reply. Fails if the queue is full.
    pub fn send(&self, event: Event) -> Result<(), Error> {
        self.queue.push(Message::Event(event))
    }

    /// Like [`Handle::send`], but ignores the queue's limit. The caller must bound its own events.
    pub fn notify(&self, event: Event) {
        self.queue.push_unbounded(Message::Event(event));
    }

    pub fn stop(&self) {
        self.queue.push_unbounded(Message::Stop);
    }

    fn request(&self, caller: &Principal, operation: Option<OperationId>, op: Op) -> Request {
        let now = self.shared.clock.monotonic();
        let deadline = now + self.shared.config.request_timeout;
        Request {
            who: self.shared.authority.caller(caller),
            operation,
            op,
            came: now,
            among: self.queue_length(),
            deadline,
        }
    }

    async fn call_with_request(
        &self,
        request: Request,
        event: impl FnOnce(Ticket, Request) -> Event,
    ) -> Result<Done, Error> {
        let (deadline, timeout_error) = self.time_limit(&request);
        let result = self.call(deadline, |ticket| event(ticket, request)).await;
        result.map_err(|error| if matches!(error, Error::Timeout(_)) { timeout_error } else { error })
    }

    /// Sends an event with a new ticket, and waits for the core's reply.
    async fn call(&self, deadline: Monotonic, event: impl FnOnce(Ticket) -> Event) -> Result<Done, Error> {
        let ticket = Ticket(self.slot.reserve_tickets(1));
        let (reply, response) = oneshot::channel();
        let _pending = self.slot.begin_call();
        if let Some(message) = self.try_run_inline(Message::Request(ticket, event(ticket), reply)) {
            self.queue.push(message)?;
        }
        match tokio::time::timeout(self.wait_limit(deadline), response).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(Error::Stopping),
            Err(_) => Err(Error::Timeout(self.shared.config.request_timeout)),
        }
    }

    /// Returns how long the caller of `request` waits, and the error that it receives after that.
    fn time_limit(&self, request: &Request) -> (Monotonic, Error) {
        let removes = |item: &BatchItem| matches!(item.op, BatchOp::Remove(_) | BatchOp::RemoveListed(_));
        // The duration of these operations grows with the number of objects in the tree.
        let is_long = matches!(request.op, Op::Rename(_) | Op::Remove(_) | Op::RemoveListed(_))
            || matches!(&request.op, Op::Batch(batch) if batch.items.iter().any(removes));
        match is_long {
            true => (request.came + LONG_CALL, Error::InProgress),
            false => (request.deadline, Error::Timeout(self.shared.config.request_timeout)),
        }
    }

    /// Returns the deadline of a call that starts now.
    fn deadline(&self) -> Monotonic {
        self.shared.clock.monotonic() + self.shared.config.request_timeout
    }

    fn wait_limit(&self, deadline: Monotonic) -> Duration {
        deadline - self.shared.clock.monotonic() + REPLY_GRACE
    }

    /// Returns the number of calls that wait for the core, including the one that is about to start.
    fn queue_length(&self) -> u32 {
        u32::try_from(self.slot.pending_calls()).map_or(u32::MAX, |pending| pending.saturating_add(1))
    }
}

#[cfg(test)]
mod tests {
    use crate::channel;
    use master_shared::config::MasterConfig;
    use master_shared::error::Error;
    use master_shared::storage::open_namespace;
    use master_shared::{Leadership, Shared};
    use meta::{Caller, Change, Changes, Family, Key, Read, Store};
    use rpc::{SystemClock, SystemEntropy};
    use std::pin::pin;
    use std::sync::Arc;
    use std::task::{Context, Poll, Waker};
    use std::time::Duration;
    use store::{HeapStore, MemoryDisk, RocksConfig, RocksStore};
    use types::{ClusterId, GfsPath, Monotonic};

    fn empty_master() -> Arc<Shared> {
        let disk = Arc::new(MemoryDisk::new("/db"));
        HeapStore::format(&*disk, ClusterId(1)).expect("an empty disk");
        let state = Arc::new(HeapStore::open(disk, ClusterId(1)).expect("formatted"));
        let opened = open_namespace(&MasterConfig::for_tests(), state, Arc::new(SystemClock), Arc::new(SystemEntropy));
        opened.expect("an empty metastore opens").0
    }

    #[test]
    fn a_cold_read_leaves_its_thread_to_other_calls() {
        const KEY: &[u8] = b"a key in no directory";
        let dir = tempfile::tempdir().expect("a directory");
        RocksStore::format(dir.path(), ClusterId(1)).expect("an empty directory");
        let store = Arc::new(RocksStore::open(dir.path(), &RocksConfig::default(), ClusterId(1)).expect("formatted"));
        let config = MasterConfig::for_tests();
        let opened = open_namespace(&config, store.clone(), Arc::new(SystemClock), Arc::new(SystemEntropy));
        let (handle, _inbox) = channel(opened.expect("an empty metastore opens").0);
        handle.shared.set_leadership(Leadership { leads: true, lease_until: Monotonic(Duration::MAX) });
        let mut changes = Changes::default();
        for family in [Family::Edges, Family::Containers] {
            changes.changes.push(Change { family, key: Key::new(KEY), value: Some("value".into()) });
        }
        store.commit(&changes).expect("a commit");
        store.flush().expect("a flush");

        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().max_blocking_threads(1).build();
        let runtime = runtime.expect("a runtime");
        let _context = runtime.enter();
        let mut context = Context::from_waker(Waker::noop());
        let (disk, disk_wait) = std::sync::mpsc::channel::<()>();
        runtime.spawn_blocking(move || disk_wait.recv());
        let get = |view: &dyn Read| view.get(Family::Edges, KEY);
        let scan = |view: &dyn Read| view.scan(Family::Containers, b"a", b"b", 10);
        let mut cold_get = pin!(handle.read(get));
        let mut cold_scan = pin!(handle.read(scan));
        assert!(cold_get.as_mut().poll(&mut context).is_pending());
        assert!(cold_scan.as_mut().poll(&mut context).is_pending());
        drop(disk);
        assert_eq!(runtime.block_on(cold_get).expect("a read"), Some("value".into()));
        assert_eq!(runtime.block_on(cold_scan).expect("a read").len(), 1);
        assert!(pin!(handle.read(get)).poll(&mut context).is_ready());
        assert!(pin!(handle.read(scan)).poll(&mut context).is_ready());
    }

    #[tokio::test]
    async fn a_brief_loss_of_leadership_ends_the_wait_for_it() {
        let shared = empty_master();
        let set_leads = |leads| shared.set_leadership(Leadership { leads, lease_until: Monotonic::default() });
        let mut context = Context::from_waker(Waker::noop());
        assert!(pin!(shared.deposed()).poll(&mut context).is_ready());
        let mut deposed = pin!(shared.deposed());
        for _ in 0..2 {
            set_leads(true);
            assert!(deposed.as_mut().poll(&mut context).is_pending());
        }
        set_leads(false);
        set_leads(true);
        assert!(deposed.poll(&mut context).is_ready());
    }

    #[test]
    fn a_change_whose_handshake_outlasts_the_lease_is_not_sent() {
        let shared = empty_master();
        let mut context = Context::from_waker(Waker::noop());
        let is_sent = std::cell::Cell::new(false);
        let mut change = pin!(shared.while_leading(async {
            master_shared::timers::yield_now().await;
            is_sent.set(true);
        }));
        shared.set_leadership(Leadership { leads: true, lease_until: Monotonic(Duration::MAX) });
        assert!(change.as_mut().poll(&mut context).is_pending());
        shared.set_leadership(Leadership { leads: true, lease_until: Monotonic::default() });
        assert!(change.as_mut().poll(&mut context).is_pending());
        shared.set_leadership(Leadership { leads: false, lease_until: Monotonic::default() });
        assert!(matches!(change.poll(&mut context), Poll::Ready(Err(Error::NotLeader))));
        assert!(!is_sent.get());
    }

    #[tokio::test]
    async fn leader_serves_reads_locally_while_its_lease_holds() {
        let shared = empty_master();
        let (handle, inbox) = channel(shared.clone());
        let status = |view: &dyn Read| Ok(meta::status(view, &Caller::system(), &GfsPath::root()).is_ok());
        let is_read_immediate = || pin!(handle.read(status)).poll(&mut Context::from_waker(Waker::noop())).is_ready();

        shared.set_leadership(Leadership { leads: true, lease_until: Monotonic(Duration::MAX) });
        assert!(is_read_immediate());
        assert!(inbox.take().is_empty(), "the read did not involve the core");

        shared.set_leadership(Leadership { leads: true, lease_until: shared.clock.monotonic() });
        assert!(!is_read_immediate(), "the lease has expired");
        assert_eq!(inbox.take().len(), 1, "the read asks the group to confirm the leadership");
    }
}
