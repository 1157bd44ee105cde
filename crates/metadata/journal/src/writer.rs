//! The thread that writes batches to a [`JournalLog`].
//!
//! The thread appends one batch at a time, syncs it and reports the result through a callback. Between batches, it
//! purges old segments and preallocates ("prepares") the next one. A caller that is otherwise idle may write a batch on
//! its own thread, which is called an inline write. A failed sync is never retried.

use crate::{AppendBatch, BatchSeq, Error, JournalLog, LogReader};
use parking_lot::{Mutex, MutexGuard};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, TrySendError, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;
use types::{Clock, LogIndex, Timings};

/// Capacity of the command queue: the outstanding batch and a few purges.
const QUEUE_CAPACITY: usize = 4;
/// Number of consecutive commands after which a preallocation step runs even though the thread is not idle. Otherwise a
/// constantly busy log would discover a full disk only when a batch does not fit.
const MAX_COMMANDS_WITHOUT_PREPARE: u32 = 3;
/// A caller may write a batch inline if the previous flush took at most this long. The round trip to the writer thread
/// costs two wake-ups, about 0.1 ms when cores sleep. On a slower disk that is negligible, and the caller should not
/// block.
const MAX_INLINE_FLUSH_TIME: Duration = Duration::from_millis(1);

/// The writer's monotonic counters, for export as metrics.
#[derive(Debug, Default)]
pub struct WriterStats {
    /// Batches that are durable.
    pub batches: AtomicU64,
    /// Entries in those batches.
    pub entries: AtomicU64,
    /// Payload bytes in those batches.
    pub payload_bytes: AtomicU64,
    /// Syncs that were started, including failed ones.
    pub syncs: AtomicU64,
    /// Time from the start of each batch's write to the end of its sync.
    pub flushes: Timings,
    /// Failures to purge or to preallocate the next file. They are retried and do not stop the member.
    pub housekeeping_failures: AtomicU64,
}

impl WriterStats {
    fn record_flush(&self, batch: &AppendBatch, elapsed: Duration) {
        let payload_bytes: usize = batch.entries.iter().map(|entry| entry.payload.len()).sum();
        self.batches.fetch_add(1, Relaxed);
        self.entries.fetch_add(u64::try_from(batch.entries.len()).unwrap_or(u64::MAX), Relaxed);
        self.payload_bytes.fetch_add(u64::try_from(payload_bytes).unwrap_or(u64::MAX), Relaxed);
        self.flushes.record(elapsed);
    }
}

fn micros(elapsed: Duration) -> u64 {
    u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX)
}

enum Command {
    Append(AppendBatch),
    Purge(LogIndex),
    Prepare,
}

/// A handle to the writer thread. Dropping it waits for the thread to finish its queued commands.
pub struct LogWriter {
    queue: Option<SyncSender<Command>>,
    thread: Option<JoinHandle<()>>,
    state: Arc<WriterState>,
    reader: Arc<dyn LogReader>,
}

/// State shared by the writer thread and inline writers. Only one of them holds the log at a time.
struct WriterState {
    log: Mutex<Box<dyn JournalLog>>,
    clock: Arc<dyn Clock>,
    stats: Arc<WriterStats>,
    last_flush_us: AtomicU64,
    /// The last preallocation failed, so only the rest of the active segment is available.
    low_on_space: AtomicBool,
    /// A `Prepare` command is in the queue. Inline writers send no second one, to leave queue capacity for batches.
    prepare_requested: AtomicBool,
}

impl WriterState {
    fn append(&self, log: &mut dyn JournalLog, batch: &AppendBatch) -> Result<(), Error> {
        let start = self.clock.monotonic();
        let result = log.append(batch).and_then(|()| {
            self.stats.syncs.fetch_add(1, Relaxed);
            log.sync()
        });
        let elapsed = self.clock.monotonic() - start;
        self.last_flush_us.store(micros(elapsed), Relaxed);
        match &result {
            Ok(()) => self.stats.record_flush(batch, elapsed),
            Err(error) => {
                tracing::error!(%error, seq = batch.seq.0, "cannot write the journal; stopping this member")
            }
        }
        result
    }
}

/// Exclusive access to the log, for writing on the caller's thread. See [`LogWriter::try_inline`].
pub struct InlineWriter<'a> {
    writer: &'a LogWriter,
    log: MutexGuard<'a, Box<dyn JournalLog>>,
}

impl InlineWriter<'_> {
    /// Writes and syncs a batch, blocking for one fdatasync. The batch is durable on return, and `on_done` is not
    /// called. An error is final: the member must stop.
    pub fn append(mut self, batch: &AppendBatch) -> Result<(), Error> {
        self.writer.state.append(self.log.as_mut(), batch)?;
        let requested = &self.writer.state.prepare_requested;
        if self.log.wants_preparing() && !requested.swap(true, Relaxed) && self.writer.send(Command::Prepare).is_err() {
            // The queue is full, so the thread is running and will preallocate before it next blocks.
            requested.store(false, Relaxed);
        }
        Ok(())
    }
}

impl LogWriter {
    /// Starts the `journal` thread. The thread calls `on_done` after each batch, in order, and `on_done` must not
    /// block. `Ok` means that the batch is durable. After an error no further batch succeeds, and the member must stop.
    pub fn start<L: JournalLog + 'static>(
        log: L,
        clock: Arc<dyn Clock>,
        on_done: impl Fn(BatchSeq, Result<(), Error>) + Send + 'static,
    ) -> io::Result<LogWriter> {
        let (queue, commands) = sync_channel(QUEUE_CAPACITY);
        let reader = log.reader();
        let (log, stats) = (Mutex::new(Box::new(log) as Box<dyn JournalLog>), Arc::default());
        let state = Arc::new(WriterState {
            log,
            clock,
            stats,
            last_flush_us: AtomicU64::new(0),
            low_on_space: AtomicBool::default(),
            prepare_requested: AtomicBool::default(),
        });
        let worker = WriterThread { state: state.clone(), on_done };
        let thread = std::thread::Builder::new().name("journal".to_owned()).spawn(move || worker.run(&commands))?;
        Ok(LogWriter { queue: Some(queue), thread: Some(thread), state, reader })
    }

    /// Queues a batch without blocking. Errors: `WriterStopped`; `WriterBusy` if the queue is full, which cannot happen
    /// with one outstanding batch and a few purges.
    pub fn append(&self, batch: AppendBatch) -> Result<(), Error> {
        self.send(Command::Append(batch))
    }

    /// Locks the log for a caller that would otherwise only wait for its batch, which saves the round trip to the
    /// writer thread. Returns `None` if the log is in use or remote, or if the last flush was slow. The caller must
    /// then use [`LogWriter::append`].
    pub fn try_inline(&self) -> Option<InlineWriter<'_>> {
        if self.state.last_flush_us.load(Relaxed) > micros(MAX_INLINE_FLUSH_TIME) {
            return None;
        }
        let log = self.state.log.try_lock().filter(|log| !log.is_remote())?;
        Some(InlineWriter { writer: self, log })
    }

    /// Queues a purge of the entries below `index`. A failure is logged and counted, and the next purge retries it.
    pub fn purge_below(&self, index: LogIndex) -> Result<(), Error> {
        self.send(Command::Purge(index))
    }

    /// Returns whether preallocation of the next file failed, because the disk is full or faulty. About half of the
    /// active segment is still free when this first happens, and a member of a group should stop leading. Preallocation
    /// is retried after each batch and by [`LogWriter::prepare`].
    pub fn is_low_on_space(&self) -> bool {
        self.state.low_on_space.load(Relaxed)
    }

    /// Wakes the thread to preallocate the next file, if one is needed.
    pub fn prepare(&self) {
        // Errors can be ignored. If the queue is full, the thread will preallocate before it next blocks. A stopped
        // thread has nothing to prepare.
        let _ = self.send(Command::Prepare);
    }

    pub fn stats(&self) -> Arc<WriterStats> {
        self.state.stats.clone()
    }

    /// Returns a reader of the appended entries.
    pub fn reader(&self) -> Arc<dyn LogReader> {
        self.reader.clone()
    }

    fn send(&self, command: Command) -> Result<(), Error> {
        let queue = self.queue.as_ref().ok_or(Error::WriterStopped)?;
        queue.try_send(command).map_err(|error| match error {
            TrySendError::Full(_) => Error::WriterBusy,
            TrySendError::Disconnected(_) => Error::WriterStopped,
        })
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        self.queue = None;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the journal thread panicked");
        }
    }
}

struct WriterThread<F> {
    state: Arc<WriterState>,
    on_done: F,
}

impl<F: Fn(BatchSeq, Result<(), Error>)> WriterThread<F> {
    fn run(self, commands: &Receiver<Command>) {
        let mut commands_since_prepare = 0;
        while let Some(command) = self.next_command(commands, &mut commands_since_prepare) {
            match command {
                Command::Append(batch) => {
                    let result = self.state.append(self.state.log.lock().as_mut(), &batch);
                    (self.on_done)(batch.seq, result);
                }
                Command::Purge(index) => {
                    let purged = self.state.log.lock().purge_below(index);
                    self.report_housekeeping("purge", purged);
                }
                Command::Prepare => self.state.prepare_requested.store(false, Relaxed),
            }
        }
    }

    /// Returns the next command. Preallocates in small steps while the queue is empty, and runs an occasional step if
    /// it never is.
    fn next_command(&self, commands: &Receiver<Command>, commands_since_prepare: &mut u32) -> Option<Command> {
        loop {
            match commands.try_recv() {
                Ok(command) => {
                    *commands_since_prepare += 1;
                    if *commands_since_prepare > MAX_COMMANDS_WITHOUT_PREPARE {
                        self.prepare(commands_since_prepare);
                    }
                    return Some(command);
                }
                Err(TryRecvError::Disconnected) => return None,
                Err(TryRecvError::Empty) => {}
            }
            if !self.prepare(commands_since_prepare) {
                return commands.recv().ok();
            }
        }
    }

    /// Runs one preallocation step. Returns whether more steps remain.
    fn prepare(&self, commands_since_prepare: &mut u32) -> bool {
        *commands_since_prepare = 0;
        let prepared = self.state.log.lock().prepare();
        let more = *prepared.as_ref().unwrap_or(&false);
        self.state.low_on_space.store(prepared.is_err(), Relaxed);
        self.report_housekeeping("prepare the next segment", prepared.map(drop));
        more
    }

    fn report_housekeeping(&self, what: &str, result: Result<(), Error>) {
        let Err(error) = result else { return };
        let failures = self.state.stats.housekeeping_failures.fetch_add(1, Relaxed) + 1;
        // A full disk fails once per batch, so log at exponentially growing intervals.
        if failures.is_power_of_two() {
            tracing::warn!(%error, what, failures, "journal housekeeping failed; will retry");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{DiskOp, SimDisk};
    use crate::log::conformance::batch;
    use crate::{MemLog, SegmentLog, SegmentOptions};
    use std::path::Path;
    use std::sync::mpsc::{Receiver, channel};
    use types::{ClusterId, Monotonic, UnixMs};

    /// A clock that advances by one millisecond each time it is read.
    struct SteppingClock(AtomicU64);
    impl Clock for SteppingClock {
        fn unix(&self) -> UnixMs {
            UnixMs(0)
        }
        fn monotonic(&self) -> Monotonic {
            Monotonic(Duration::from_millis(self.0.fetch_add(1, Relaxed)))
        }
    }

    const TIMEOUT: Duration = Duration::from_secs(10);

    type Completions = Receiver<(BatchSeq, Result<(), Error>)>;

    fn start<L: JournalLog + 'static>(log: L) -> (LogWriter, Completions) {
        let (done, completions) = channel();
        let clock = Arc::new(SteppingClock(AtomicU64::new(0)));
        let on_done = move |seq, result| done.send((seq, result)).expect("the receiver is alive");
        (LogWriter::start(log, clock, on_done).expect("the thread starts"), completions)
    }

    #[test]
    fn each_batch_is_synced_once_acknowledged_and_counted() {
        let (writer, completions) = start(MemLog::new(ClusterId(1)));
        for seq in 1..=3 {
            writer.append(batch(seq, None, &[(seq, 1, b"12345")], 0)).expect("the writer is idle");
            let (completed_seq, result) = completions.recv_timeout(TIMEOUT).expect("a response arrives");
            assert!(result.is_ok() && completed_seq == BatchSeq(seq));
        }
        let stats = writer.stats();
        let read = |counter: &AtomicU64| counter.load(Relaxed);
        assert_eq!([read(&stats.batches), read(&stats.entries), read(&stats.syncs)], [3, 3, 3]);
        assert_eq!((read(&stats.payload_bytes), stats.flushes.sum()), (15, Duration::from_millis(3)));
        assert_eq!(writer.reader().read(LogIndex(1), LogIndex(4), 100).expect("the entries are retained").len(), 3);
    }

    #[test]
    fn inline_and_queued_appends_can_alternate() {
        let (writer, completions) = start(MemLog::new(ClusterId(1)));
        for seq in 1..=4 {
            let next = batch(seq, None, &[(seq, 1, b"12345")], 0);
            if seq % 2 == 0 {
                writer.append(next).expect("the writer is idle");
                let (completed_seq, result) = completions.recv_timeout(TIMEOUT).expect("a response arrives");
                assert!(result.is_ok() && completed_seq == BatchSeq(seq));
            } else {
                // The thread may still hold the log briefly, to check whether it must preallocate.
                let inline = testkit::eventually(TIMEOUT, || writer.try_inline());
                inline.append(&next).expect("the batch is durable");
            }
        }
        assert!(completions.try_recv().is_err(), "an inline append does not call on_done");
        let stats = writer.stats();
        assert_eq!([stats.batches.load(Relaxed), stats.syncs.load(Relaxed)], [4, 4]);
        assert_eq!(writer.reader().read(LogIndex(1), LogIndex(5), 100).expect("the entries are retained").len(), 4);
    }

    #[test]
    fn inline_append_is_disabled_after_a_slow_sync() {
        let (writer, completions) = start(MemLog::new(ClusterId(1)));
        writer.state.last_flush_us.store(micros(MAX_INLINE_FLUSH_TIME) + 1, Relaxed);
        assert!(writer.try_inline().is_none(), "the last flush was slow");
        writer.append(batch(1, None, &[(1, 1, b"x")], 0)).expect("the writer is idle");
        completions.recv_timeout(TIMEOUT).expect("a response arrives").1.expect("the batch is durable");
        testkit::eventually(TIMEOUT, || writer.try_inline().map(drop));
    }

    #[test]
    fn inline_appends_trigger_preallocation() {
        let (disk, dir) = (SimDisk::new(), Path::new("/j"));
        let options = SegmentOptions { segment_bytes: 8192 };
        SegmentLog::format(&disk, dir, ClusterId(1), options, false).expect("formatting succeeds");
        let (log, _) = SegmentLog::open(disk.clone(), dir, None, options).expect("a new log opens");
        let (writer, _completions) = start(log);
        for seq in 1..=9 {
            let inline = testkit::eventually(TIMEOUT, || writer.try_inline());
            inline.append(&batch(seq, None, &[(seq, 1, b"x")], 0)).expect("the batch is durable");
        }
        testkit::eventually(TIMEOUT, || {
            use crate::disk::Disk;
            disk.list(dir).expect("listed").iter().any(|name| name.starts_with("spare-"))
        });
    }

    #[test]
    fn low_space_is_reported_before_the_segment_fills_and_clears_again() {
        let (disk, dir) = (SimDisk::new(), Path::new("/j"));
        let options = SegmentOptions { segment_bytes: 8192 };
        SegmentLog::format(&disk, dir, ClusterId(1), options, false).expect("formatting succeeds");
        let (log, _) = SegmentLog::open(disk.clone(), dir, None, options).expect("a new log opens");
        let (writer, completions) = start(log);
        let mut seq = 0;
        let mut append = || {
            seq += 1;
            writer.append(batch(seq, None, &[(seq, 1, b"x")], 0)).expect("the writer is idle");
            completions.recv_timeout(TIMEOUT).expect("a response arrives").1
        };
        append().expect("the batch is durable");
        assert!(!writer.is_low_on_space());
        disk.set_capacity(8192);
        while !writer.is_low_on_space() {
            append().expect("the active segment has free space");
        }
        append().expect("half of the segment is still free");
        disk.set_capacity(usize::MAX);
        testkit::eventually(TIMEOUT, || {
            writer.prepare();
            !writer.is_low_on_space()
        });
        for _ in 0..20 {
            append().expect("appends continue in new segments");
        }
    }

    #[test]
    fn inline_appends_do_not_fill_the_command_queue() {
        let (disk, dir) = (SimDisk::new(), Path::new("/j"));
        let options = SegmentOptions { segment_bytes: 8192 };
        SegmentLog::format(&disk, dir, ClusterId(1), options, false).expect("formatting succeeds");
        let (log, _) = SegmentLog::open(disk, dir, None, options).expect("a new log opens");
        let (resume_sender, resume_receiver) = channel::<()>();
        let (completion_sender, completions) = channel();
        // The thread blocks in its first callback until the test releases it.
        let on_done = move |seq, _| {
            completion_sender.send(seq).expect("the receiver is alive");
            let _ = resume_receiver.recv();
        };
        let writer =
            LogWriter::start(log, Arc::new(SteppingClock(AtomicU64::new(0))), on_done).expect("the thread starts");
        writer.append(batch(1, None, &[(1, 1, b"x")], 0)).expect("the writer is idle");
        completions.recv_timeout(TIMEOUT).expect("a response arrives");
        for seq in 2..=13 {
            let inline = writer.try_inline().expect("the blocked thread does not hold the log");
            inline.append(&batch(seq, None, &[(seq, 1, b"x")], 0)).expect("the batch is durable");
        }
        writer.append(batch(14, None, &[(14, 1, b"x")], 0)).expect("one outstanding batch always fits");
        drop(resume_sender);
        assert_eq!(completions.recv_timeout(TIMEOUT).expect("a response arrives"), BatchSeq(14));
    }

    #[test]
    fn no_batch_is_acknowledged_after_a_failed_sync() {
        let (disk, dir) = (SimDisk::new(), Path::new("/j"));
        let options = SegmentOptions { segment_bytes: 8192 };
        SegmentLog::format(&disk, dir, ClusterId(1), options, false).expect("formatting succeeds");
        let (log, _) = SegmentLog::open(disk.clone(), dir, None, options).expect("a new log opens");
        let (writer, completions) = start(log);
        disk.fail_next(DiskOp::Sync, io::ErrorKind::Other);
        for seq in 1..=2 {
            writer.append(batch(seq, None, &[(seq, 1, b"x")], 0)).expect("the thread is still running");
            let (_, result) = completions.recv_timeout(TIMEOUT).expect("a response arrives");
            let error = result.expect_err("the batch must fail");
            assert!(error.is_fatal(), "{error}");
            assert_eq!(matches!(error, Error::Poisoned), seq == 2, "{error}");
        }
    }

    #[test]
    fn drop_finishes_queued_commands() {
        let (writer, completions) = start(MemLog::new(ClusterId(1)));
        writer.append(batch(1, None, &[(1, 1, b"x")], 0)).expect("the writer is idle");
        writer.purge_below(LogIndex(1)).expect("the command queue is not full");
        drop(writer);
        assert_eq!(completions.iter().filter(|(_, result)| result.is_ok()).count(), 1);
    }
}
