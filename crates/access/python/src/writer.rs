//! A file being written. Only `commit` publishes it; dropping it discards the data.

use crate::runtime::{ProcessLocal, wait};
use crate::session::State;
use client::files::{Begin, Condition, Lookup, Result};
use client::guard::Action;
use client::recheck::{Needs, recheck};
use client::resumable::{self, Spool, WriterConfig};
use client::{Error, Freshness, WriteOptions};
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use settings::{Settings, Source};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard, Semaphore};
use types::{GfsPath, Mode, Right};

const SPOOL_QUOTA: &str = "goosefs.user.file.spool.quota";
/// The memory of the chunks that wait to be sent, for all files of a session.
const WRITE_BEHIND_BYTES: usize = 16 << 20;

#[pyclass(frozen, module = "goosefs_io._native")]
pub struct Writer {
    path: String,
    start_offset: u64,
    file: ProcessLocal<Mutex<File>>,
}

struct File {
    writer: resumable::Writer,
    /// See [`replacement_spool`].
    replacement_spool: Arc<Spool>,
    /// Stays set after a call that has failed or was interrupted. Only the spool may be used then.
    is_broken: bool,
}

pub type Headers = BTreeMap<String, String>;

pub fn config(settings: &Settings, retry_timeout: Duration) -> WriterConfig {
    WriterConfig {
        spool: Spool::new(spool_directory(settings), settings.bytes(SPOOL_QUOTA), SPOOL_QUOTA),
        write_behind: Arc::new(Semaphore::new(WRITE_BEHIND_BYTES)),
        copy_bytes: settings.bytes("goosefs.user.file.spool.stream.limit"),
        commit_interval: None,
        retry_timeout,
    }
}

/// Returns the spool for replacements that may never be closed. Their data is lost without a copy, so only a quota that
/// the user has set applies to them.
pub fn replacement_spool(settings: &Settings, writers: &WriterConfig) -> Arc<Spool> {
    if settings.source(SPOOL_QUOTA) == Source::Default {
        Spool::up_to_reserve(spool_directory(settings))
    } else {
        writers.spool.clone()
    }
}

fn spool_directory(settings: &Settings) -> PathBuf {
    settings.absolute_path_if_set("goosefs.user.file.spool.dir").unwrap_or_else(std::env::temp_dir)
}

/// Returns the options for a new content. The headers of a replaced object are dropped, because they describe the old one.
pub fn options(mode: u16, condition: Condition, headers: Headers) -> Begin {
    let write = WriteOptions { mode: Mode::new(mode), ..WriteOptions::default() };
    Begin { write, condition, headers: Some(headers) }
}

/// Checks that the session may write `path`, according to the store's current state.
pub async fn check_target(session: &State, path: &GfsPath, condition: Condition) -> Result<()> {
    let action = if condition == Condition::Absent { Action::Create } else { Action::Overwrite };
    recheck(&session.fs, path, Needs::Type).await?;
    session.guard.check(&session.fs, path, action, Freshness::KNOWN).await
}

pub async fn create(session: &State, path: &str, umask: u16, options: Begin) -> Result<Writer> {
    let parsed = GfsPath::parse(path)?;
    check_target(session, &parsed, options.condition).await?;
    let files = session.fs.files().with_umask(umask);
    let file = Box::pin(resumable::Writer::create(files, parsed, options, session.writers.clone())).await?;
    Ok(Writer::new(session, path, 0, file))
}

/// Continues a file, and adds `headers` to those that it has.
pub async fn append(session: &State, path: &str, freshness: Option<Freshness>, headers: Headers) -> Result<Writer> {
    let files = session.fs.files();
    let lookup = Lookup { freshness, access: Some(Right::WRITE), headers: false };
    let entry = files.entry_with(&GfsPath::parse(path)?, lookup).await?;
    if entry.status.folder {
        return Err(Error::IsDirectory { verb: "append to", path: path.to_owned() }.into());
    }
    let options = Begin { headers: Some(headers), ..Begin::default() };
    let file = resumable::Writer::append(files, &entry, options, session.writers.clone());
    Ok(Writer::new(session, path, entry.status.length, file))
}

impl Writer {
    fn new(session: &State, path: &str, start_offset: u64, writer: resumable::Writer) -> Writer {
        let replacement_spool = session.replacement_spool.clone();
        let file = ProcessLocal::new(Mutex::new(File { writer, replacement_spool, is_broken: false }));
        Writer { path: path.to_owned(), start_offset, file }
    }

    /// Returns the file, marked as broken until the caller has succeeded.
    async fn begin_call(&self) -> Result<MutexGuard<'_, File>> {
        let mut file = self.file.lock().await;
        if std::mem::replace(&mut file.is_broken, true) {
            return Err(Error::WriterBroken { path: self.path.clone() }.into());
        }
        Ok(file)
    }
}

#[pymethods]
impl Writer {
    fn start(&self) -> u64 {
        self.start_offset
    }

    /// Returns why the spool has no copy of the data, or `None` if it has one.
    fn write(&self, py: Python<'_>, data: &[u8]) -> PyResult<Option<String>> {
        wait(py, async {
            let mut file = self.begin_call().await?;
            file.writer.write(data).await?;
            file.is_broken = false;
            Ok(file.writer.why_no_copy().map(str::to_owned))
        })
    }

    fn commit(&self, py: Python<'_>) -> PyResult<()> {
        wait(py, async { self.begin_call().await?.writer.publish().await })
    }

    fn keep_copy(&self, py: Python<'_>) -> PyResult<()> {
        wait(py, async {
            let mut file = self.file.lock().await;
            let spool = file.replacement_spool.clone();
            file.writer.keep_copy_in(spool);
            Ok(())
        })
    }

    /// Returns a range of the written bytes, or `None` if the spool has no copy of it.
    fn spooled<'py>(&self, py: Python<'py>, start: u64, end: u64) -> PyResult<Option<Bound<'py, PyBytes>>> {
        let data = wait(py, async {
            let file = self.file.lock().await;
            let copy = file.writer.spooled().filter(|copy| copy.range().start <= start && end <= copy.range().end);
            Ok(copy.map(|copy| copy.read(start..end)))
        })?;
        Ok(data.transpose()?.map(|data| PyBytes::new(py, &data)))
    }
}
