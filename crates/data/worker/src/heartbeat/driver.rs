//! Runs the control loop: waits for events, passes them to the core and executes its actions.
//!
//! Actions run in their own tasks and report back as events. All decisions are made in the core.

use super::core::{Action, CHANGES_MAX, Commands, Event, Heartbeat, MasterIndex, Masters};
use super::readiness::Readiness;
use super::usage::{Receipt, UsageReporter, capacity_estimate};
use crate::activity::ActivityRecorder;
use crate::block_store::{BlockStore, Identity, RateLimit};
use crate::error::WorkerError;
use crate::hot::HotBlocks;
use crate::jobs::TaskRunner;
use crate::master_client::MasterLink;
use crate::master_client::rates::apply_table;
use crate::master_client::registration::{
    Registered, ResumePoint, WorkerInfo, block_to_wire, corrupt_block_to_wire, directory_to_wire,
};
use crate::master_client::report_waiters::ReportWaiters;
use crate::master_client::resolve::Resolver;
use crate::metrics::Metrics;
use crate::repair::Repairer;
use crate::under_store::mounts::Mounts;
use crate::under_store::persist::{Persister, Task};
use crate::under_store::probes::StoreProber;
use crate::write::completing::CompletingStreams;
use crate::write::open_streams::OpenStreams;
use parking_lot::Mutex;
use proto::admin::WorkerActivity;
use proto::internal::{HeartbeatRequest, HeartbeatResponse, ReportUploadsRequest};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tier::Class;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tracing::{debug, error, info, warn};
use types::{Attempt, Clock, ContainerId, ErrorKind, Monotonic, MountId, SessionEpoch, Term, UnixMs};

/// Maximum interval between two ticks of the core.
const TICK: Duration = Duration::from_millis(50);
/// Ticks between two rounds of block store maintenance, unless the store requests one earlier.
const MAINTENANCE_TICKS: u32 = 10;
/// Interval between two checks for masters that no link reaches.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);
/// How long a shutdown waits for the eviction order to be saved.
const LAST_SAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Capacity of the queue of results. Tasks wait when it is full.
const QUEUED_INPUTS_MAX: usize = 1024;

/// The components and settings that the loop uses.
pub struct Components {
    pub store: BlockStore,
    /// The link that follows the current leader.
    pub leader: Arc<MasterLink>,
    pub resolver: Arc<Resolver>,
    pub mounts: Arc<Mounts>,
    pub prober: Arc<StoreProber>,
    pub completing: Arc<CompletingStreams>,
    pub open_streams: Arc<OpenStreams>,
    pub persister: Arc<Persister>,
    pub repairer: Arc<Repairer>,
    pub jobs: Arc<TaskRunner>,
    pub hot_blocks: Arc<HotBlocks>,
    pub activity: Arc<ActivityRecorder>,
    pub metrics: Arc<Metrics>,
    pub clock: Arc<dyn Clock>,
    pub scrub_rate: Option<RateLimit>,
    pub host: String,
    pub rpc_port: u16,
    pub web_port: u16,
    pub security: rpc::security::Security,
    pub listen_addresses: [std::net::SocketAddr; 2],
    pub started: UnixMs,
    pub setting_warnings: Vec<String>,
    pub shown_settings: Vec<(String, String)>,
    pub readiness: Arc<Readiness>,
    pub report_waiters: Arc<ReportWaiters>,
}

/// The state of the control loop.
pub struct Driver {
    components: Arc<Components>,
    core: Masters,
    /// One link for each master. They carry registrations and heartbeats.
    links: Vec<Arc<MasterLink>>,
    /// The addresses of the members that no link reached at the last check.
    missing_members: Vec<String>,
    members_checked_at: Monotonic,
    tasks: JoinSet<()>,
    input_sender: mpsc::Sender<Input>,
    inputs: mpsc::Receiver<Input>,
    /// The cancellation signal of each running persist.
    persists: BTreeMap<(ContainerId, Attempt), watch::Sender<bool>>,
    /// One entry for each master.
    heartbeats: Vec<HeartbeatState>,
    usage: Arc<Mutex<UsageReporter>>,
    ticks_since_maintenance: u32,
    /// The previous tick started maintenance, so the next one does not.
    just_maintained: bool,
    seed: u64,
}

struct Input {
    /// The master that the event concerns, or `None` for an event of the worker itself.
    master: Option<MasterIndex>,
    event: Event,
}

impl Input {
    fn local(event: Event) -> Input {
        Input { master: None, event }
    }
}

/// Heartbeat state for one master.
#[derive(Default)]
struct HeartbeatState {
    /// The unacknowledged heartbeat. A retry must be identical to it, including the counters.
    pending_request: Option<HeartbeatRequest>,
    /// Counters as of the last acknowledged heartbeat.
    acknowledged_counters: HashMap<&'static str, u64>,
    /// Counters as of the unacknowledged heartbeat.
    pending_counters: HashMap<&'static str, u64>,
    /// The usage in the unacknowledged heartbeat.
    receipt: Option<Receipt>,
    /// The version of the mount table that this master announced last.
    mounts_version: Arc<AtomicU64>,
    /// Whether this master responded to the last heartbeat as the leader.
    leads: Arc<AtomicBool>,
    /// The last activity that was sent to this master. It goes to the next leader if this one stops leading.
    sent_activity: Option<WorkerActivity>,
}

impl Driver {
    pub fn new(components: Components, seed: u64) -> Driver {
        let links = components.leader.links_from(0);
        let master_count = links.len();
        let (input_sender, inputs) = mpsc::channel(QUEUED_INPUTS_MAX);
        Driver {
            usage: Arc::new(Mutex::new(UsageReporter::new(components.clock.monotonic()))),
            members_checked_at: components.clock.monotonic(),
            components: Arc::new(components),
            links,
            missing_members: Vec::new(),
            core: Masters::new(master_count, seed),
            tasks: JoinSet::new(),
            input_sender,
            inputs,
            persists: BTreeMap::new(),
            heartbeats: (0..master_count).map(|_| HeartbeatState::default()).collect(),
            ticks_since_maintenance: 0,
            just_maintained: false,
            seed,
        }
    }

    /// Runs until `stop` becomes true.
    pub async fn run(mut self, mut stop: watch::Receiver<bool>) {
        let wake = self.components.store.wake();
        if let Some(scrub_rate) = self.components.scrub_rate {
            let (store, seed) = (self.components.store.clone(), self.seed);
            self.tasks.spawn(async move { store.scrub(scrub_rate, seed).await });
        }
        let store = self.components.store.clone();
        self.tasks.spawn(async move { store.keep_order_saved().await });
        let repairer = Arc::clone(&self.components.repairer);
        self.tasks.spawn(async move { repairer.run().await });
        self.tasks.spawn(Arc::clone(&self.components.jobs).run());
        self.tasks.spawn(Arc::clone(&self.components.hot_blocks).run(self.components.rpc_port));
        self.tasks.spawn(Arc::clone(&self.components.prober).run());
        if self.components.activity.is_enabled() {
            let metrics = Arc::clone(&self.components.metrics);
            self.tasks.spawn(Arc::clone(&self.components.activity).run(metrics, self.components.rpc_port));
        }
        let mut ticker = tokio::time::interval(TICK);
        ticker.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let input = tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => Input::local(Event::Stop),
                Some(input) = self.inputs.recv() => input,
                Some(result) = self.tasks.join_next() => {
                    if let Err(panic) = result {
                        error!(%panic, "a task of the worker's control loop panicked; this is a bug");
                    }
                    continue;
                }
                () = wake.notified() => {
                    self.ticks_since_maintenance = MAINTENANCE_TICKS;
                    Input::local(Event::Tick)
                }
                _ = ticker.tick() => Input::local(Event::Tick),
            };
            let is_stopping = input.event == Event::Stop;
            self.step(input);
            if is_stopping {
                break;
            }
        }
        // Cancel the persists and abort all tasks, including theirs. No results are needed any longer.
        for cancel in self.persists.values() {
            cancel.send_replace(true);
        }
        self.tasks.abort_all();
        while self.tasks.join_next().await.is_some() {}
        self.components.store.run_maintenance().await;
        // After a timeout, the next start uses the order that was saved before.
        let _ = tokio::time::timeout(LAST_SAVE_TIMEOUT, self.components.store.save_order()).await;
    }

    /// Passes the store's block changes and then `input` to the core, and executes the resulting actions.
    fn step(&mut self, input: Input) {
        if input.event == Event::Tick {
            self.maintain_if_due();
            self.add_members_if_due();
        }
        let now = self.components.clock.monotonic();
        let mut actions = self.pass_changes(now);
        self.clear_finished(&input);
        actions.extend(match input.master {
            Some(master) => self.core.on_response(now, master, input.event),
            None => self.core.step(now, &input.event),
        });
        if self.components.report_waiters.has_waiters() {
            actions.extend(self.pass_changes(now));
            actions.extend(self.core.step(now, &Event::ReportNow));
        }
        self.components.readiness.set_accepted(self.core.is_accepted());
        for (master, action) in actions {
            self.execute(master, action);
        }
        self.components.report_waiters.wake_if(|| self.core.is_reported() && !self.components.store.has_changes());
    }

    /// Opens links to the members of the group that no link reaches.
    fn add_members_if_due(&mut self) {
        let (leader, now) = (&self.components.leader, self.components.clock.monotonic());
        if now - self.members_checked_at < MEMBERS_INTERVAL {
            return;
        }
        self.members_checked_at = now;
        // The delay of one check lets a configured address that leads to such a member respond first.
        let (due, new): (Vec<String>, _) =
            leader.missing_members().into_iter().partition(|it| self.missing_members.contains(it));
        self.missing_members = new;
        for address in due {
            let leader = Arc::clone(leader);
            self.tasks.spawn(async move { leader.add_member(address, 2 * MEMBERS_INTERVAL).await });
        }
        // The only master's link is the leader link, which will move once there are others.
        let kept = if self.links.len() > 1 { self.links.len() } else { 0 };
        self.links.splice(kept.., leader.links_from(kept));
        while self.heartbeats.len() < self.links.len() {
            self.seed = self.seed.wrapping_add(1);
            self.core.add(self.seed);
            self.heartbeats.push(HeartbeatState::default());
        }
    }

    fn pass_changes(&mut self, now: Monotonic) -> Vec<(MasterIndex, Action)> {
        let capacity = self.core.change_capacity();
        if capacity == 0 || !self.components.store.has_changes() {
            return Vec::new();
        }
        self.core.step(now, &Event::Changes(self.components.store.take_changes(capacity)))
    }

    /// Drops the driver's state for the heartbeat or persist that `input` ends.
    fn clear_finished(&mut self, input: &Input) {
        let state = input.master.map(|master| &mut self.heartbeats[master.0]);
        match (&input.event, state) {
            (Event::HeartbeatAcknowledged { sequence, .. }, Some(state)) => {
                if state.pending_request.take_if(|request| request.sequence == *sequence).is_some() {
                    state.acknowledged_counters = std::mem::take(&mut state.pending_counters);
                }
            }
            (Event::Registered { .. }, Some(state)) => state.pending_request = None,
            (Event::PersistEnded { container, attempt }, _) => {
                self.persists.remove(&(*container, *attempt));
            }
            (Event::Tick | Event::Changes(_) | Event::ReportNow | Event::Stop, _)
            | (Event::RegistrationFailed(_) | Event::HeartbeatFailed { .. }, _)
            | (Event::HeartbeatAcknowledged { .. } | Event::Registered { .. }, None) => {}
        }
    }

    /// Counts a tick. When maintenance is due, starts the store's cleanup and migrations and refreshes stale mounts.
    fn maintain_if_due(&mut self) {
        self.ticks_since_maintenance += 1;
        if self.ticks_since_maintenance < MAINTENANCE_TICKS || self.just_maintained {
            self.just_maintained = false;
            return;
        }
        self.ticks_since_maintenance = 0;
        self.just_maintained = true;
        let (store, now) = (self.components.store.clone(), self.components.clock.monotonic());
        store.advance_time(now);
        store.prefetch_budget().advance_time(now);
        self.tasks.spawn(async move {
            store.run_maintenance().await;
            store.run_migrations().await;
        });
        if self.core.is_registered() {
            for mount in self.components.metrics.spaces.mounts_to_refresh(now) {
                self.tasks.spawn(refresh_mount(Arc::clone(&self.components), mount));
            }
        }
    }

    fn execute(&mut self, master: MasterIndex, action: Action) {
        let components = Arc::clone(&self.components);
        match action {
            Action::Register => {
                let resume_point = self.core.resume_point(master);
                let (link, is_group) = (Arc::clone(&self.links[master.0]), self.links.len() > 1);
                let action = async move { register(&components, &link, is_group, master, resume_point).await };
                self.spawn_action(Some(master), action);
            }
            Action::Heartbeat(heartbeat) => self.send_heartbeat(master, heartbeat),
            Action::Free(container) => {
                let freed = components.store.free(container);
                components.resolver.forget(container);
                components.metrics.freed_blocks.inc_by(u64::try_from(freed).unwrap_or(u64::MAX));
            }
            Action::MakeEvictable(container) => {
                // The cached metadata still says that the file is not in the under store.
                components.resolver.expire(container);
                self.set_class(container, Class::Evictable);
            }
            Action::Pin(container) => self.set_class(container, Class::Pinned),
            Action::ReportAll => components.store.report_all(),
            Action::Persist(task) => self.start_persist(task),
            Action::CancelPersist(container, attempt) => {
                if let Some(cancel) = self.persists.remove(&(container, attempt)) {
                    cancel.send_replace(true);
                }
            }
        }
    }

    /// Runs `action` in a task and feeds its result back into the loop.
    fn spawn_action(&mut self, master: Option<MasterIndex>, action: impl Future<Output = Event> + Send + 'static) {
        let sender = self.input_sender.clone();
        self.tasks.spawn(async move {
            let event = action.await;
            let _ = sender.send(Input { master, event }).await;
        });
    }

    fn set_class(&mut self, container: ContainerId, class: Class) {
        let store = self.components.store.clone();
        self.tasks.spawn(async move {
            if let Err(error) = store.set_class(container, class).await {
                warn!(%container, ?class, error = %error.sentence(), "cannot change the eviction class of the file's blocks");
            }
        });
    }

    fn start_persist(&mut self, task: Task) {
        let (cancel, cancelled) = watch::channel(false);
        let (container, attempt) = (task.container, task.attempt);
        self.persists.insert((container, attempt), cancel);
        let persister = Arc::clone(&self.components.persister);
        self.spawn_action(None, async move {
            persister.run(task, cancelled).await;
            Event::PersistEnded { container, attempt }
        });
    }

    fn send_heartbeat(&mut self, master: MasterIndex, heartbeat: Heartbeat) {
        let sequence = heartbeat.sequence;
        let request = self.heartbeat_request(master, heartbeat);
        let state = &self.heartbeats[master.0];
        let leads = Arc::clone(&state.leads);
        let (mounts_version, receipt) = (Arc::clone(&state.mounts_version), state.receipt.clone());
        let (components, usage) = (Arc::clone(&self.components), Arc::clone(&self.usage));
        let (link, worker) = (Arc::clone(&self.links[master.0]), request.worker);
        self.spawn_action(Some(master), async move {
            let started = components.clock.monotonic();
            let result = link.heartbeat(request).await;
            leads.store(result.as_ref().is_ok_and(|response| response.usage_recorded), Ordering::Relaxed);
            let response = match result {
                Ok(response) => response,
                Err(_) if link.has_left() => return Event::HeartbeatFailed { sequence, kind: ErrorKind::NotFound },
                Err(error) => {
                    components.metrics.heartbeat_failures.inc();
                    components.readiness.record_failure(&error);
                    warn!(error = %error.sentence(), "heartbeat failed");
                    return Event::HeartbeatFailed { sequence, kind: error.kind() };
                }
            };
            components.metrics.heartbeats.inc();
            components.metrics.heartbeat_seconds.record(components.clock.monotonic() - started);
            if let Some(receipt) = receipt.filter(|_| response.usage_recorded) {
                usage.lock().mark_recorded(receipt);
            }
            if let Some(table) = &response.rates {
                apply_table(&components.mounts.rates, table);
                components.metrics.rate_limits.set(i64::try_from(table.limits.len()).unwrap_or(i64::MAX));
            }
            if let Some(orders) = &response.store_orders {
                components.prober.set_orders(orders.clone());
            }
            if let Some(list) = &response.masters {
                link.update_members(list);
            }
            if response.usage_recorded {
                components.leader.follow(&link, Term(response.term));
            }
            // The commands name blocks by id. The master repeats them when the heartbeat is sent again.
            if response.leadership.is_some()
                && let Err(error) = components.resolver.accept_leadership(response.leadership).await
            {
                debug!(error = %error.sentence(), "cannot use the heartbeat's response yet");
                return Event::HeartbeatFailed { sequence, kind: ErrorKind::Unavailable };
            }
            if response.report_uploads
                && let Some(uploads) = components.completing.list()
                && let Err(error) =
                    link.report_uploads(ReportUploadsRequest { worker, term: response.term, uploads }).await
            {
                debug!(error = %error.sentence(), "the leader asks again with the next heartbeat");
            }
            if let Some(users) = response.users.clone() {
                components.resolver.groups().set_table(&Arc::new(proto::convert::user_table::from_wire(users)));
            }
            components.jobs.wake.notify_one();
            if mounts_version.load(Ordering::Acquire) != response.mounts_version {
                components.mounts.invalidate();
                mounts_version.store(response.mounts_version, Ordering::Release);
            }
            Event::HeartbeatAcknowledged { sequence, commands: commands_from_wire(response) }
        });
    }

    /// Builds the full request for a heartbeat. For a retry, returns the request that was sent before.
    fn heartbeat_request(&mut self, master: MasterIndex, heartbeat: Heartbeat) -> HeartbeatRequest {
        if let Some(pending) = &self.heartbeats[master.0].pending_request
            && pending.epoch == heartbeat.epoch.0
            && pending.sequence == heartbeat.sequence
        {
            return pending.clone();
        }
        let activity = self.activity_for(master);
        let state = &mut self.heartbeats[master.0];
        let components = &self.components;
        state.pending_counters = components.metrics.counters().into_iter().collect();
        let counter_deltas = state.pending_counters.iter().filter_map(|(name, value)| {
            let delta = value - state.acknowledged_counters.get(name).copied().unwrap_or(0);
            // The wire format uses doubles, which represent the counts of one interval exactly.
            (delta > 0).then(|| ((*name).to_owned(), u32::try_from(delta).map_or(f64::from(u32::MAX), f64::from)))
        });
        let (usage, receipt) =
            self.usage.lock().report(components.clock.monotonic(), &components.store, &components.metrics);
        let cross_zone_bytes = self.usage.lock().cross_zone_bytes(&receipt);
        state.receipt = Some(receipt);
        let gauge_to_wire = |value: i64| u32::try_from(value).unwrap_or(0);
        let request = HeartbeatRequest {
            worker: heartbeat.worker.0,
            epoch: heartbeat.epoch.0,
            sequence: heartbeat.sequence,
            added: heartbeat.added.iter().map(block_to_wire).collect(),
            removed: heartbeat.removed.iter().map(|block| block.to_wire().cast_unsigned()).collect(),
            directories: components.store.directories().iter().map(directory_to_wire).collect(),
            persist_used_bytes: components.store.non_evictable_bytes(),
            active_reads: gauge_to_wire(components.metrics.active_reads.get()),
            active_writes: gauge_to_wire(components.metrics.active_writes.get()),
            metrics: counter_deltas.collect(),
            damaged: components.store.corrupt_blocks().into_iter().map(corrupt_block_to_wire).collect(),
            mounts_version: Some(state.mounts_version.load(Ordering::Acquire)),
            users_version: Some(components.resolver.groups().table_version()),
            job_capacity_bytes: Some(components.store.evictable_capacity_bytes()),
            usage,
            cross_zone_bytes,
            capacity_estimate: components.store.try_hit_ratio_estimates().map(capacity_estimate),
            read_bytes: components.metrics.read_bytes.get().wrapping_add(components.metrics.lent_bytes.get()),
            written_bytes: components.metrics.write_bytes.get(),
            problems: components.store.problems(),
            hot_blocks: components.hot_blocks.latest(),
            activity,
            quirks: components.mounts.unrecorded_quirks(),
            store_probes: Some(components.prober.report()),
            open_writes: components.open_streams.containers(),
            security: Some(components.security.status().to_wire(&components.listen_addresses)),
        };
        state.pending_request = Some(request.clone());
        request
    }

    /// Returns the activity to report if `master` leads. A report that a former leader missed comes first.
    fn activity_for(&mut self, master: MasterIndex) -> Option<WorkerActivity> {
        let components = &self.components;
        if !components.activity.is_enabled() || !self.heartbeats[master.0].leads.load(Ordering::Relaxed) {
            return None;
        }
        let mut followers = self.heartbeats.iter_mut().filter(|state| !state.leads.load(Ordering::Relaxed));
        let missed = followers.find_map(|state| state.sent_activity.take());
        let report = missed.unwrap_or_else(|| components.activity.take_report(&components.mounts));
        self.heartbeats[master.0].sent_activity = Some(report.clone());
        Some(report)
    }
}

/// Fetches the description of a mount that has cached blocks, and applies its cache share.
async fn refresh_mount(components: Arc<Components>, mount: MountId) {
    let namespaces = &components.metrics.spaces;
    match components.leader.mount(mount).await {
        Ok(info) => namespaces.describe(mount, &info),
        Err(error) if error.kind() == ErrorKind::NotFound => namespaces.mark_deleted(mount),
        Err(error) => {
            debug!(%mount, error = %error.sentence(), "cannot refresh the mount; keeping its previous description")
        }
    }
    components.store.apply_shares();
}

/// Registers with one master, logs the result and returns it as an event.
async fn register(
    components: &Components,
    link: &MasterLink,
    is_group: bool,
    master: MasterIndex,
    resume_point: ResumePoint,
) -> Event {
    if link.is_vacant() {
        return Event::RegistrationFailed(ErrorKind::Unavailable);
    }
    // The block list that is taken next includes all changes so far. In a group, the other masters still need them.
    while !is_group && !components.store.take_changes(CHANGES_MAX).is_empty() {}
    match send_registration(components, link, resume_point).await {
        Ok(response) => {
            components.metrics.registrations.inc();
            info!(worker = %response.worker, epoch = response.epoch, cluster = %response.cluster, "registered");
            let epoch = SessionEpoch(response.epoch);
            Event::Registered { worker: response.worker, epoch, interval: response.heartbeat_interval }
        }
        Err(error) => {
            components.readiness.record_failure(&error);
            if error.kind().is_transient() && is_group {
                // This is normal for a standby that does not know the session yet, or while one master is down.
                debug!(master = master.0, error = %error.sentence(), "not yet registered with this master");
            } else if error.kind().is_transient() {
                warn!(error = %error.sentence(), "registration failed; retrying");
            } else {
                error!(error = %error.sentence(), "the master rejected this worker's registration");
            }
            Event::RegistrationFailed(error.kind())
        }
    }
}

/// Sends the worker's description and block list, and stores the identity that the master assigns.
async fn send_registration(
    components: &Components,
    link: &MasterLink,
    resume_point: ResumePoint,
) -> Result<Registered, WorkerError> {
    // A master must not take the blocks of another history for copies of its own files. A new session needs the leader
    // anyway, whereas a standby accepts an existing one during an election.
    if resume_point.epoch == 0 {
        components.resolver.judge_history().await?;
    }
    let info = WorkerInfo {
        host: components.host.clone(),
        rpc_port: components.rpc_port,
        web_port: components.web_port,
        started_unix_ms: components.started.0,
        directories: components.store.directories(),
        non_evictable_bytes: components.store.non_evictable_bytes(),
        setting_warnings: components.setting_warnings.clone(),
        shown_settings: components.shown_settings.clone(),
    };
    let response = link.register(info, components.store.reports(), resume_point).await?;
    let previous = components.leader.identity();
    let assigned = Identity {
        worker: Some(response.worker),
        cluster: Some(response.cluster),
        incarnation: response.incarnation,
        ..previous
    };
    if assigned != previous {
        components.store.save_identity(assigned).await?;
        components.leader.set_identity(assigned);
    }
    Ok(response)
}

fn commands_from_wire(response: HeartbeatResponse) -> Commands {
    let containers = |raw: Vec<u64>| raw.into_iter().map(ContainerId).collect();
    Commands {
        register: response.register,
        term: Term(response.term),
        free: containers(response.free),
        evictable: containers(response.evictable),
        pin: containers(response.pin),
        report: response.report,
        persist: response.persist.into_iter().map(Task::from_wire).collect(),
        cancel_persist: containers(response.cancel_persist),
    }
}
