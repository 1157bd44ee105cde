//! Delivers snapshots between masters.

use super::*;
use master::harness::Snapshot;
use proto::internal::{CheckpointFile, CheckpointResponse, FetchPiece};
use store::HeapDisk;
use types::Entropy;

/// Size of one piece of a snapshot file. It is small so that a transfer needs several.
const PIECE_BYTES: usize = 4 << 10;
/// Timeout of one request to the sender of a snapshot.
const FETCH_TIMEOUT_US: u64 = 2_000_000;
/// Maximum number of checkpoints that a master retains for others.
const CHECKPOINTS_MAX: usize = 2;
/// Minimum and maximum time that a process takes to restart itself for an installation.
const REOPEN_DELAY_US: (u64, u64) = (5_000, 50_000);

impl World {
    /// Starts to download the snapshot that a leader offered, unless a download is in progress.
    pub(super) fn start_snapshot_fetch(&mut self, master: usize, offer: SnapshotOffer) {
        let machine = &mut self.machines[master];
        let Some(process) = &mut machine.process else { return };
        if process.snapshot_fetch.is_none() {
            process.snapshot_fetch = Some(SnapshotFetch::begin(offer.from, &machine.dirs));
            self.log(format_args!("master {} fetches the snapshot {:?}", master + 1, offer.mark.index));
        }
    }

    /// Polls a master's snapshot download. Returns whether it made progress.
    pub(super) fn poll_snapshot_fetch(&mut self, master: usize) -> Result<bool, Failure> {
        let Some(process) = &mut self.machines[master].process else { return Ok(false) };
        let applied = process.harness.applied();
        let Some(fetch) = &mut process.snapshot_fetch else { return Ok(false) };
        let from = fetch.from;
        match fetch.step() {
            snapshot_fetch::FetchStep::Pending => return Ok(false),
            snapshot_fetch::FetchStep::Request { request_id, request } => {
                self.send_fetch_request(master, from, request_id, request)
            }
            snapshot_fetch::FetchStep::Finished(outcome) => {
                process.snapshot_fetch = None;
                match outcome {
                    Ok(snapshot) if snapshot.index > applied => self.install_snapshot(master, &snapshot),
                    Ok(_) => self.log(format_args!("master {} does not need the snapshot any more", master + 1)),
                    Err(reason) => self.log(format_args!("master {} abandons the snapshot: {reason}", master + 1)),
                }
            }
        }
        Ok(true)
    }

    /// Records a downloaded snapshot and ends the process. The next process installs the snapshot.
    fn install_snapshot(&mut self, master: usize, snapshot: &Snapshot) {
        let files = snapshot.files.len();
        self.log(format_args!("master {} has the snapshot {} in {files} files", master + 1, snapshot.index));
        self.statistics.snapshots += 1;
        if let Err(reason) = self.machines[master].begin_install(snapshot) {
            return self.stop_master(master, &reason);
        }
        self.machines[master].kill();
        self.disconnect_master(master);
        let delay_us = self.rng.between(REOPEN_DELAY_US.0, REOPEN_DELAY_US.1);
        self.enqueue(delay_us, SimEvent::Start { master });
    }

    fn send_fetch_request(&mut self, master: usize, from: MemberId, request_id: u64, request: FetchRequest) {
        let (delay_us, response) = match (&request, self.machine_of(from)) {
            (FetchRequest::Sleep(time), _) => {
                (u64::try_from(time.as_micros()).expect("the duration fits"), Ok(FetchResponse::Slept))
            }
            (FetchRequest::Checkpoint { .. } | FetchRequest::Piece { .. }, Some(sender))
                if !self.drops_peer_message(master, sender) =>
            {
                let delay_us = self.peer_latency_us(master, sender);
                let run_id = self.machines[master].run_id;
                let event = MasterEvent::FetchRequest { requester: master, run_id, to: from, request_id, request };
                self.enqueue(delay_us, SimEvent::Master { master: sender, run_id: None, event });
                (FETCH_TIMEOUT_US, Err("timed out".to_owned()))
            }
            (FetchRequest::Checkpoint { .. } | FetchRequest::Piece { .. }, _) => {
                (self.rng.between(20_000, 300_000), Err("the connection broke".to_owned()))
            }
        };
        self.enqueue_for_master(master, delay_us, MasterEvent::FetchResponse { request_id, response });
    }

    /// Responds to a request from a master that is downloading a snapshot from `sender`.
    pub(super) fn serve_fetch_request(
        &mut self,
        sender: usize,
        requester: usize,
        run_id: u64,
        request_id: u64,
        request: &FetchRequest,
    ) {
        let mut response = self.fetch_response(sender, request);
        let mut delay_us = self.peer_latency_us(sender, requester);
        if matches!(request, FetchRequest::Checkpoint { .. }) {
            delay_us += self.rng.between(1_000, 30_000) + 1000 * self.machines[sender].fsync_ms;
        }
        if self.drops_peer_message(sender, requester) {
            response = Err("the connection broke".to_owned());
        }
        // An unreliable network also corrupts pieces, because no transport checksum protects them.
        if let Ok(FetchResponse::Piece(piece)) = &mut response
            && self.network.fault_rates.2 > 0
            && self.rng.one_in(5)
        {
            let offset = self.rng.index(piece.data.len());
            let mut data = piece.data.to_vec();
            data[offset] ^= 0x10;
            piece.data = data.into();
        }
        self.enqueue(
            delay_us,
            SimEvent::Master {
                master: requester,
                run_id: Some(run_id),
                event: MasterEvent::FetchResponse { request_id, response },
            },
        );
    }

    fn fetch_response(&mut self, sender: usize, request: &FetchRequest) -> snapshot_fetch::FetchResult {
        let machine = &mut self.machines[sender];
        let Some(process) = &mut machine.process else { return Err("connection refused".to_owned()) };
        match request {
            FetchRequest::Sleep(_) => unreachable!("unexpected snapshot request"),
            FetchRequest::Checkpoint { have } => {
                if let Some(checkpoint) = process.checkpoints.iter().find(|checkpoint| checkpoint.id == *have) {
                    return Ok(FetchResponse::Checkpoint(checkpoint.clone()));
                }
                let id = format!("{:016x}", self.rng.next_u64());
                let path = machine.dirs.checkpoint_dir(&id);
                let (index, term) = process.harness.checkpoint(&path).map_err(|err| err.to_string())?;
                let dir = machine.dirs.metastore.open_dir(&path).expect("the directory was just created");
                let mut names = dir.list().map_err(|err| err.to_string())?;
                names.sort();
                let length = |name: &String| dir.read(name).map_or(0, |bytes| bytes.len());
                let length = |name: &String| u64::try_from(length(name)).expect("the length fits");
                let files = names.iter().map(|name| CheckpointFile { name: name.clone(), length: length(name) });
                let (files, store) = (files.collect(), snapshot_fetch::METASTORE_TYPE.to_owned());
                let created = CheckpointResponse { id, index: index.0, term: term.0, store, files };
                process.checkpoints.push(created.clone());
                if process.checkpoints.len() > CHECKPOINTS_MAX {
                    process.checkpoints.remove(0);
                }
                Ok(FetchResponse::Checkpoint(created))
            }
            FetchRequest::Piece { id, name, offset } => {
                let is_retained = process.checkpoints.iter().any(|checkpoint| checkpoint.id == *id);
                let dir = machine.dirs.metastore.open_dir(&machine.dirs.checkpoint_dir(id)).filter(|_| is_retained);
                let dir = dir.ok_or_else(|| format!("checkpoint {id} is no longer retained"))?;
                let bytes = dir.read(name).map_err(|err| err.to_string())?;
                let offset = usize::try_from(*offset).expect("the length fits").min(bytes.len());
                let data = bytes[offset..].iter().take(PIECE_BYTES).copied().collect::<Vec<u8>>();
                if data.is_empty() {
                    return Err(format!("{name} ended at byte {offset}"));
                }
                Ok(FetchResponse::Piece(FetchPiece { crc32c: crc32c::crc32c(&data), data: data.into() }))
            }
        }
    }
}
