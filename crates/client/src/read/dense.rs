//! Prefetch for a large file that is read densely but out of order, such as a mapped model.
//!
//! Such a reader waits for one small miss after another, and no offset predicts the next. Each worker sees only its own
//! blocks, so the client detects the pattern (`coverage`) and asks the workers to cache the rest (`prefetch`). For a
//! safetensors model, a bounded part of that starts before the pattern is evident (`early`).
//!
//! Processes that map the same file share the kernel's cache, so each of them causes only some of the reads. The open
//! handles of a file therefore share one state. The prefetch ends when the last of them is closed.

mod coverage;
mod early;
mod prefetch;

use super::{Generation, Reader};
use coverage::{Coverage, Visits};
use early::{Allowances, EarlyStart};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use types::{FileId, PersistenceState};
use ufs::PrefetchKind;

/// Smaller files are mostly read by the time that the pattern is evident.
const FILE_BYTES_MIN: u64 = 64 << 20;

/// The files of a client whose reads are tracked.
#[derive(Default)]
pub(crate) struct DenseFiles {
    open: Mutex<BTreeMap<FileId, Weak<OpenFile>>>,
    allowances: Allowances,
}

/// Tracks the reads of one handle.
pub(crate) struct DenseDetector {
    file: Arc<OpenFile>,
    visits: Visits,
}

/// Owns a file's prefetch task on behalf of its handles.
struct OpenFile {
    state: Arc<FileState>,
    /// Whether the first read was at the end of the file. Such a reader picks its ranges from an index in the footer.
    starts_with_footer: OnceLock<bool>,
    task: OnceLock<JoinSet<()>>,
}

/// The state that the handles share with the prefetch task.
struct FileState {
    generation: Generation,
    coverage: Mutex<Coverage>,
    coverage_changed: Notify,
    /// The reads have been dense at some time.
    is_dense: AtomicBool,
    is_prefetching: AtomicBool,
}

impl DenseDetector {
    /// Returns `None` if the file is small, is cached already, or may not be cached.
    pub(crate) fn new(reader: &Reader) -> Option<DenseDetector> {
        let Generation { fs, status, .. } = reader.current();
        let is_cold =
            fs.seen_from_zone(status).cached_percent < 100 && status.persistence == PersistenceState::Persisted;
        if status.length < FILE_BYTES_MIN || !is_cold || !reader.current().populates_cache() {
            return None;
        }
        let mut files = fs.shared.dense_files.open.lock();
        let file = match files.get(&status.file).and_then(Weak::upgrade) {
            Some(file) => file,
            None => Arc::new(OpenFile::new(fs.open_generation(status.as_ref().clone()).ok()?)),
        };
        files.insert(status.file, Arc::downgrade(&file));
        Some(DenseDetector { file, visits: Visits::default() })
    }

    /// Records a read, and starts the prefetch once the reads are dense or a model may start early. Returns at once.
    pub(crate) fn record(&mut self, read: &Range<u64>) {
        let OpenFile { state, starts_with_footer, task } = &*self.file;
        let file_bytes = state.generation.status.length;
        if *starts_with_footer.get_or_init(|| read.end == file_bytes) {
            return;
        }
        let mut coverage = state.coverage.lock();
        coverage.record(read, &mut self.visits);
        let is_dense = coverage.is_dense(&self.visits, file_bytes);
        if is_dense && !state.is_dense.swap(true, Ordering::Relaxed) {
            state.allowances().restore(state.generation.status.file);
        }
        if (is_dense || EarlyStart::is_possible(&state.generation, &coverage)) && PrefetchKind::Dense.is_enabled() {
            task.get_or_init(|| JoinSet::from_iter([prefetch::run(Arc::clone(state))]));
        }
        state.coverage_changed.notify_one();
    }

    /// Returns whether the workers are caching the file for this reader, or have done so. An early start does not count,
    /// because it covers only a part of the file.
    pub(crate) fn is_prefetching(&self) -> bool {
        self.file.state.is_dense() && self.file.state.is_prefetching.load(Ordering::Relaxed)
    }
}

impl FileState {
    fn is_dense(&self) -> bool {
        self.is_dense.load(Ordering::Relaxed)
    }

    fn allowances(&self) -> &Allowances {
        &self.generation.fs.shared.dense_files.allowances
    }
}

impl OpenFile {
    fn new(generation: Generation) -> OpenFile {
        let state = FileState {
            coverage: Mutex::new(Coverage::new(generation.status.path.file_name())),
            generation,
            coverage_changed: Notify::new(),
            is_dense: AtomicBool::new(false),
            is_prefetching: AtomicBool::new(false),
        };
        OpenFile { state: Arc::new(state), starts_with_footer: OnceLock::new(), task: OnceLock::new() }
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        let Generation { fs, status, .. } = &self.state.generation;
        let mut files = fs.shared.dense_files.open.lock();
        // The file may have been opened again in the meantime.
        if files.get(&status.file).is_some_and(|file| file.strong_count() == 0) {
            files.remove(&status.file);
        }
    }
}
