//! Online metadata audits and repairs.
//!
//! One audit runs at a time. Each step reads a consistent view, and pauses between steps limit the load. Repairs are
//! log entries that every master validates. An audit stops when its client disconnects.

use master_driver::Handle;
use master_shared::error::Error;
use meta::{Audit, Fault, LEVEL_REPAIRS, Op, Repair};
use proto::admin::{AuditFinding, AuditMetadataResponse};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::mpsc;
use tonic::Status;
use types::{Monotonic, Principal};

/// Records checked in one view. If concurrent writes keep invalidating the view, the final retry blocks the writer, for
/// about a millisecond at this size.
const RECORDS_PER_STEP: usize = 32;
/// Chunks of the live-container bitmap compared in one step.
const BITMAP_CHUNKS_PER_STEP: usize = 4;
/// After each step, the audit pauses for this multiple of the step's duration.
const PAUSE_FACTOR: u32 = 3;
/// Capacity of the channel that carries reports to the client.
const REPORT_QUEUE_LEN: usize = 8;
/// Records between two progress reports when there are no findings.
const RECORDS_PER_REPORT: u64 = 10_000;
/// Maximum number of passes. The audit repeats while it repairs something, because a repair can expose further faults.
const MAX_PASSES: u32 = 8;

pub type Reports = mpsc::Receiver<Result<AuditMetadataResponse, Status>>;

/// Runs this master's audits, one at a time.
pub struct Audits {
    handle: Handle,
    running: Arc<tokio::sync::Mutex<()>>,
}

impl Audits {
    pub fn new(handle: Handle) -> Audits {
        Audits { handle, running: Arc::default() }
    }

    /// Starts an audit and returns its reports. Findings are streamed as they are found, and the last report has `done`
    /// set. Dropping the receiver cancels the audit.
    ///
    /// Fails immediately if another audit is running, or if `repair` is set and the feature level does not support
    /// repairs.
    pub fn begin(&self, repair: bool) -> Result<Reports, Error> {
        let level = self.handle.shared.counters().map_or(0, |counters| counters.rules);
        if repair && level < LEVEL_REPAIRS {
            return Err(Error::Refused(format!(
                "repairs require feature level {LEVEL_REPAIRS}, but the cluster is at {level}; upgrade and start every \
                 master, then try again"
            )));
        }
        let guard = Arc::clone(&self.running).try_lock_owned();
        let guard = guard.map_err(|_| Error::Refused("another audit is running; wait for it to finish".to_owned()))?;
        let (reports, receiver) = mpsc::channel(REPORT_QUEUE_LEN);
        let run = AuditRun { handle: self.handle.clone(), reports, repair, pass: 1, records: 0, reported: 0 };
        tokio::spawn(async move {
            run.run().await;
            drop(guard);
        });
        Ok(receiver)
    }
}

struct AuditRun {
    handle: Handle,
    reports: mpsc::Sender<Result<AuditMetadataResponse, Status>>,
    repair: bool,
    pass: u32,
    records: u64,
    /// The value of `records` when the last report was sent.
    reported: u64,
}

/// The client dropped the receiver of the reports.
struct Disconnected;

/// The reason an audit ends early.
enum StopReason {
    Disconnected,
    Failed(Error),
}

impl From<Disconnected> for StopReason {
    fn from(_: Disconnected) -> StopReason {
        StopReason::Disconnected
    }
}

impl From<Error> for StopReason {
    fn from(error: Error) -> StopReason {
        StopReason::Failed(error)
    }
}

impl AuditRun {
    async fn run(mut self) {
        match self.run_passes().await {
            Ok(()) => {}
            Err(StopReason::Disconnected) => tracing::info!(records = self.records, "audit cancelled"),
            Err(StopReason::Failed(error)) => {
                tracing::warn!(%error, "audit failed");
                let _ = self.reports.send(Err(error.into())).await;
            }
        }
    }

    async fn run_passes(&mut self) -> Result<(), StopReason> {
        loop {
            let (repaired, uncounted) = self.run_pass().await?;
            let is_last = repaired == 0 || self.pass == MAX_PASSES;
            let drift = self.handle.shared.metrics.location_drift.load(Ordering::Relaxed);
            let done = AuditMetadataResponse { done: is_last, uncounted, location_drift: drift, ..self.report() };
            self.send(done).await?;
            if is_last {
                return Ok(());
            }
            self.pass += 1;
        }
    }

    fn report(&self) -> AuditMetadataResponse {
        AuditMetadataResponse { pass: self.pass, records: self.records, ..AuditMetadataResponse::default() }
    }

    async fn send(&mut self, report: AuditMetadataResponse) -> Result<(), Disconnected> {
        self.reported = report.records;
        self.reports.send(Ok(report)).await.map_err(|_| Disconnected)
    }

    /// Runs one full pass. Returns the number of repaired findings, and the number of directories that changed too fast
    /// to be counted.
    async fn run_pass(&mut self) -> Result<(u64, u64), StopReason> {
        let (mut audit, mut repaired, before) = (Audit::default(), 0, self.records);
        while !audit.is_done() {
            let faults = self.step(&mut audit).await?;
            self.records = before + audit.records_checked();
            repaired += self.process_faults(&faults).await?;
        }
        repaired += self.check_live_bitmap().await?;
        Ok((repaired, audit.uncounted_directories()))
    }

    async fn step(&self, audit: &mut Audit) -> Result<Vec<Fault>, StopReason> {
        let shared = self.handle.shared.clone();
        shared.must_lead()?;
        let now = shared.clock.monotonic();
        let before = audit.clone();
        let task = tokio::task::spawn_blocking(move || {
            shared.read_any(|view| {
                let mut audit = before.clone();
                let faults = audit.step(view, RECORDS_PER_STEP)?;
                Ok((audit, faults))
            })
        });
        let (after, faults) = task.await.map_err(|_| Error::Stopping)??;
        *audit = after;
        self.throttle(now).await?;
        Ok(faults)
    }

    /// Pauses in proportion to the step that started at `started`, to limit the load on the master.
    async fn throttle(&self, started: Monotonic) -> Result<(), Disconnected> {
        let elapsed = self.handle.shared.clock.monotonic() - started;
        tokio::select! {
            () = tokio::time::sleep(elapsed * PAUSE_FACTOR) => Ok(()),
            () = self.reports.closed() => Err(Disconnected),
        }
    }

    /// Reports `faults`, after repairing the repairable ones if repair was requested. Returns the number repaired.
    async fn process_faults(&mut self, faults: &[Fault]) -> Result<u64, StopReason> {
        let mut findings = Vec::with_capacity(faults.len());
        let mut repaired = 0;
        for fault in faults {
            let mut finding = AuditFinding {
                kind: fault.kind().to_owned(),
                what: fault.to_string(),
                advice: fault.advice().to_owned(),
                repairable: fault.is_repairable(),
                ..AuditFinding::default()
            };
            if self.repair && fault.is_repairable() {
                let op = Op::Repair(Repair { fault: fault.clone() });
                match self.handle.submit(&Principal::system(), None, op).await {
                    Ok(_) => {
                        tracing::warn!(kind = fault.kind(), what = %fault, "repaired");
                        finding.repaired = true;
                        repaired += 1;
                    }
                    Err(Error::Rejected(reject)) => finding.refusal = reject.to_string(),
                    Err(error) => return Err(error.into()),
                }
            }
            findings.push(finding);
        }
        if !findings.is_empty() || self.records - self.reported >= RECORDS_PER_REPORT {
            let report = AuditMetadataResponse { findings, ..self.report() };
            self.send(report).await?;
        }
        Ok(repaired)
    }

    /// Compares the live-container bitmap with the records, and returns the number of differences repaired. The bitmap
    /// is local to this master and not journaled, so a repair rebuilds the wrong chunks in place from the records.
    async fn check_live_bitmap(&mut self) -> Result<u64, StopReason> {
        let (mut from, mut repaired) = (Some(0), 0);
        while let Some(chunk) = from {
            let (shared, repair) = (self.handle.shared.clone(), self.repair);
            shared.must_lead()?;
            let now = shared.clock.monotonic();
            let task =
                tokio::task::spawn_blocking(move || shared.state.compare_live(chunk, BITMAP_CHUNKS_PER_STEP, repair));
            let (drift, next) = task.await.map_err(|_| Error::Stopping)?.map_err(Error::from)?;
            from = next;
            if !drift.is_empty() {
                repaired += if repair { u64::try_from(drift.len()).unwrap_or(u64::MAX) } else { 0 };
                let finding = |description| AuditFinding {
                    kind: "live-drift".to_owned(),
                    what: description,
                    advice: "a repair rebuilds this part of the bitmap from the containers".to_owned(),
                    repairable: true,
                    repaired: repair,
                    refusal: String::new(),
                };
                let report =
                    AuditMetadataResponse { findings: drift.into_iter().map(finding).collect(), ..self.report() };
                self.send(report).await?;
            }
            self.throttle(now).await?;
        }
        Ok(repaired)
    }
}
