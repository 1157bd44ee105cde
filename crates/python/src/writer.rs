//! A file being written. Only `commit` publishes it; dropping it discards the data.

use crate::runtime::{ProcessLocal, wait};
use crate::session::State;
use client::files::{Begin, Condition, Lookup, Result};
use client::guard::Action;
use client::recheck::{Needs, recheck};
use client::resumable::{self, Spool, WriterConfig};
use client::{Error, Freshness, WriteOptions};
use pyo3::prelude::*;
use settings::Settings;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use types::{GfsPath, Mode, Right};

const SPOOL_QUOTA: &str = "goosefs.user.file.spool.quota";
/// The memory of the chunks that wait to be sent, for all files of a session.
const WRITE_BEHIND_BYTES: usize = 16 << 20;

#[pyclass(frozen, module = "goosefs_io._native")]
pub struct Writer {
    path: String,
    start_offset: u64,
    /// Stays empty after a call that has failed or was interrupted.
    file: ProcessLocal<Mutex<Option<resumable::Writer>>>,
}

pub fn config(settings: &Settings, retry_timeout: Duration) -> WriterConfig {
    let directory = settings.absolute_path_if_set("goosefs.user.file.spool.dir").unwrap_or_else(std::env::temp_dir);
    WriterConfig {
        spool: Spool::new(directory, settings.bytes(SPOOL_QUOTA), SPOOL_QUOTA),
        write_behind: Arc::new(Semaphore::new(WRITE_BEHIND_BYTES)),
        copy_bytes: settings.bytes("goosefs.user.file.spool.stream.limit"),
        commit_interval: None,
        retry_timeout,
    }
}

pub async fn create(session: &State, path: &str, umask: u16, condition: Condition) -> Result<Writer> {
    let parsed = GfsPath::parse(path)?;
    let action = if condition == Condition::Absent { Action::Create } else { Action::Overwrite };
    recheck(&session.fs, &parsed, Needs::Type).await?;
    session.guard.check(&session.fs, &parsed, action, Freshness::KNOWN).await?;
    let write = WriteOptions { mode: Mode::new(0o666), ..WriteOptions::default() };
    let options = Begin { write, condition, ..without_headers() };
    let files = session.fs.files().with_umask(umask);
    let file = Box::pin(resumable::Writer::create(files, parsed, options, session.writers.clone())).await?;
    Ok(Writer::new(path, 0, file))
}

pub async fn append(session: &State, path: &str) -> Result<Writer> {
    let files = session.fs.files();
    let lookup = Lookup { freshness: Some(Freshness::CURRENT), access: Some(Right::WRITE), ..Lookup::default() };
    let entry = files.entry_with(&GfsPath::parse(path)?, lookup).await?;
    if entry.status.folder {
        return Err(Error::IsDirectory { verb: "append to", path: path.to_owned() }.into());
    }
    let file = resumable::Writer::append(files, &entry, without_headers(), session.writers.clone());
    Ok(Writer::new(path, entry.status.length, file))
}

/// The headers of a replaced object describe its old content.
fn without_headers() -> Begin {
    Begin { headers: Some(Default::default()), ..Begin::default() }
}

impl Writer {
    fn new(path: &str, start_offset: u64, file: resumable::Writer) -> Writer {
        Writer { path: path.to_owned(), start_offset, file: ProcessLocal::new(Mutex::new(Some(file))) }
    }

    async fn take(&self) -> Result<resumable::Writer> {
        self.file.lock().await.take().ok_or_else(|| Error::WriterBroken { path: self.path.clone() }.into())
    }
}

#[pymethods]
impl Writer {
    fn start(&self) -> u64 {
        self.start_offset
    }

    fn write(&self, py: Python<'_>, data: &[u8]) -> PyResult<()> {
        wait(py, async {
            let mut file = self.take().await?;
            file.write(data).await?;
            *self.file.lock().await = Some(file);
            Ok(())
        })
    }

    fn commit(&self, py: Python<'_>) -> PyResult<()> {
        wait(py, async {
            let mut file = self.take().await?;
            file.publish().await
        })
    }
}
