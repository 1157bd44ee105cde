//! A tree that is being warmed: the allowance that its reader has earned, and the loads that spend it.

use super::Reader;
use super::window::StoreWindow;
use crate::jobs::load::is_cacheable;
use crate::jobs::pool::Pool;
use crate::jobs::runner::{Context, Outcome, is_persisted, length};
use crate::jobs::walk::Visit;
use meta::Status;
use parking_lot::Mutex;
use proto::WARMED_FILE_BYTES_MAX;
use proto::internal::{WarmOutcome, job_task::Action};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::coop::unconstrained;
use types::{BlockId, GfsPath, Monotonic, OperationId, Right, WorkerId};

/// Each byte that is read allows the job to load this many.
const BYTES_PER_BYTE: usize = 8;
/// Each file that is read allows the job to visit this many uncached entries. That bounds its listings.
const ENTRIES_PER_FILE: usize = 64;
/// The job ends when no read has been reported for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a tree that is still being read gets no new job after its job has ended or was canceled.
const RESTART_DELAY: Duration = Duration::from_secs(600);

pub struct Tree {
    pub(super) reader: Reader,
    pub(super) root: GfsPath,
    /// The submission token of the job.
    pub(super) token: OperationId,
    /// One permit for each byte that may still be loaded.
    bytes: Semaphore,
    /// One permit for each entry that may still be visited.
    entries: Semaphore,
    window: StoreWindow,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    read_at: Monotonic,
    stopped_at: Option<Monotonic>,
    /// The workers that ran out of spare space. They get no further tasks, even after an eviction.
    full: BTreeSet<WorkerId>,
}

/// Returns whether an entry is a small file that its namespace allows warming to load.
pub fn is_eligible(status: &Status) -> bool {
    let inode = &status.spot.inode;
    inode.file().is_some_and(|file| file.length <= WARMED_FILE_BYTES_MAX.min(file.block_bytes))
        && !inode.extension().hidden
        && is_persisted(status)
        && is_cacheable(status)
        && ufs::allows_warming(&status.mount.properties)
}

impl Tree {
    pub(super) fn new(reader: Reader, root: GfsPath, token: OperationId) -> Tree {
        Tree {
            reader,
            root,
            token,
            bytes: Semaphore::new(0),
            entries: Semaphore::new(0),
            window: StoreWindow::default(),
            state: Mutex::default(),
        }
    }

    /// Adds the allowance for the read of an eligible file.
    pub(super) fn credit(&self, bytes: u64, at: Monotonic) {
        self.state.lock().read_at = at;
        self.bytes.add_permits(usize::try_from(bytes).unwrap_or(0) * BYTES_PER_BYTE);
        self.entries.add_permits(ENTRIES_PER_FILE);
    }

    pub(super) fn stop(&self, now: Monotonic) {
        self.state.lock().stopped_at.get_or_insert(now);
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.state.lock().stopped_at.is_some()
    }

    pub(super) fn is_expired(&self, now: Monotonic) -> bool {
        let state = self.state.lock();
        // If the tree does not fit, another job would only load its beginning again.
        let may_restart = state.full.is_empty() && state.stopped_at.is_some_and(|at| now - at >= RESTART_DELAY);
        now - state.read_at >= IDLE_TIMEOUT || may_restart
    }

    /// Loads a file once the allowance covers it. A file that cannot be loaded is left to its reader.
    pub async fn load(&self, context: &Context<'_>, visit: &Visit) -> Outcome {
        let Ok(status) = &visit.status else { return Outcome::Uncounted };
        match self.try_load(context, status).await {
            Some(()) => Outcome::Done,
            None if status.spot.inode.is_directory() => Outcome::Uncounted,
            None => Outcome::Skipped,
        }
    }

    async fn try_load(&self, context: &Context<'_>, status: &Status) -> Option<()> {
        let shared = context.fs.shared();
        let resolved = &status.spot;
        let block = resolved.inode.container.block(0)?;
        let bytes = length(status);
        if is_eligible(status) && !self.pool(context).holders(shared, block, bytes).complete.is_empty() {
            return None;
        }
        // A cooperative yield would let later files overtake this one and spend its allowance.
        unconstrained(self.entries.acquire()).await.ok()?.forget();
        context.fs.caller(&context.principal).check(Right::READ, &resolved.inode, &resolved.path).ok()?;
        let permits = u32::try_from(bytes).ok().filter(|_| is_eligible(status))?;
        let allowance = unconstrained(self.bytes.acquire_many(permits)).await.ok()?;
        let _window = self.window.enter(shared, self.reader.mount, bytes).await?;
        let worker = self.choose_worker(context, block, bytes)?;
        // A task that fails or is withdrawn may have fetched its bytes.
        allowance.forget();
        let result = context.on_worker(worker, Action::Warm(block.to_wire().cast_unsigned()), bytes).await;
        let result = result.inspect_err(|it| tracing::debug!(%block, why = %it.reason, "cannot warm a block")).ok()?;
        match result.warm_outcome() {
            WarmOutcome::Loaded => {
                if result.headers.is_some() {
                    context.headers.add(status, result.headers).await.ok();
                }
                return Some(());
            }
            WarmOutcome::Full => self.record_full(context, worker),
            WarmOutcome::Skipped => {}
        }
        self.bytes.add_permits(permits as usize);
        None
    }

    /// Returns the worker that readers will ask for a block, unless it is full or the block is cached by now.
    fn choose_worker(&self, context: &Context<'_>, block: BlockId, bytes: u64) -> Option<WorkerId> {
        let pool = self.pool(context);
        let holders = pool.holders(context.fs.shared(), block, bytes);
        let worker = pool.place(block, &holders.partial, 1).pop()?;
        (holders.complete.is_empty() && !self.state.lock().full.contains(&worker)).then_some(worker)
    }

    /// Returns the workers that the reader uses.
    fn pool(&self, context: &Context<'_>) -> Arc<Pool> {
        context.dispatcher.pool_of(self.reader.zone.as_deref())
    }

    fn record_full(&self, context: &Context<'_>, worker: WorkerId) {
        let owners = self.pool(context).attainable(u32::MAX);
        let mut state = self.state.lock();
        state.full.insert(worker);
        if state.full.len() >= owners {
            state.stopped_at.get_or_insert(context.fs.shared().clock.monotonic());
        }
    }
}
