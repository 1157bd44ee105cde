//! A file being written. Closing its handle discards the data that has not been published.

use crate::error::{Exception, Result};
use crate::files::for_creation;
use crate::handles;
use crate::message::{Request, Response};
use crate::recheck::{Needs, recheck};
use crate::session::Session;
use client::files::{Begin, Condition, Lookup};
use client::guard::Action;
use client::resumable::{self, Flush, Spool, WriterConfig};
use client::{Freshness, WriteOptions};
use parking_lot::Mutex;
use settings::Settings;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use tokio::sync::Semaphore;
use types::{GfsPath, Mode, Right, WriteType};

const SPOOL_QUOTA: &str = "goosefs.user.file.spool.quota";
/// The memory of the chunks that wait to be sent, for all streams together.
const WRITE_BEHIND_BYTES: usize = 16 << 20;

pub struct Writer {
    path: GfsPath,
    /// A call takes the file and returns it only on success, so a failed or cancelled write can never be committed.
    file: Mutex<Option<Box<resumable::Writer>>>,
}

/// Reads the settings of a session's writers. Sessions with the same directory and quota share a spool.
pub fn config(settings: &Settings, temporary_directory: PathBuf) -> Result<WriterConfig> {
    static SPOOLS: Mutex<BTreeMap<(PathBuf, u64), Arc<Spool>>> = Mutex::new(BTreeMap::new());
    static WRITE_BEHIND: LazyLock<Arc<Semaphore>> = LazyLock::new(|| Arc::new(Semaphore::new(WRITE_BEHIND_BYTES)));
    let directory = settings.absolute_path_if_set("goosefs.user.file.spool.dir").unwrap_or(temporary_directory);
    let quota_bytes = settings.bytes(SPOOL_QUOTA);
    let key = (directory.clone(), quota_bytes);
    let spool = SPOOLS.lock().entry(key).or_insert_with(|| Spool::new(directory, quota_bytes, SPOOL_QUOTA)).clone();
    Ok(WriterConfig {
        spool,
        write_behind: WRITE_BEHIND.clone(),
        copy_bytes: settings.bytes("goosefs.user.file.spool.stream.limit"),
        commit_interval: settings.duration_or_off("goosefs.fuse.commit.interval"),
        retry_timeout: settings::client::client(settings)?.polling_timeout,
    })
}

pub async fn create(session: &Session, request: &mut Request) -> Result<()> {
    let fs = session.fs();
    let handle = handles::get(request.signed())?;
    let path = request.path()?;
    let condition = if request.flag() { Condition::Any } else { Condition::Absent };
    let mut write = WriteOptions {
        recursive: request.flag(),
        mode: Mode::new(request.number()),
        block_bytes: Some(request.number()),
        write_type: None,
    };
    let mut config = session.writers.clone();
    let is_transparent = request.flag();
    if is_transparent {
        // As with the store's own connector, the object appears at close.
        write.write_type = Some(WriteType::CacheThrough);
        config.commit_interval = None;
    }
    let files = for_creation(fs, request.number());
    if let Some(parent) = path.parent().filter(|_| !write.recursive) {
        recheck(fs, &parent, Needs::Type).await?;
    }
    recheck(fs, &path, Needs::Type).await?;
    let action = if condition == Condition::Absent { Action::Create } else { Action::Overwrite };
    session.guard.check(fs, &path, action, Freshness::KNOWN).await?;
    // As with the stores' own connectors, an overwrite does not keep the old object's headers.
    let options = Begin { write, condition, headers: Some(Default::default()) };
    let file = Box::pin(resumable::Writer::create(files, path.clone(), options, config)).await?;
    handle.fill(Writer::new(path, file));
    Ok(())
}

/// Opens a file for appending, and writes its length, mode and block size.
pub async fn append(session: &Session, request: &mut Request, response: &mut Response) -> Result<()> {
    let fs = session.fs();
    let handle = handles::get(request.signed())?;
    let path = request.path()?;
    recheck(fs, &path, Needs::Type).await?;
    let entry = fs.files().entry_with(&path, Lookup { access: Some(Right::WRITE), ..Lookup::default() }).await?;
    let status = &entry.status;
    if status.folder {
        return Err(client::Error::IsDirectory { verb: "append to", path: path.to_string() }.into());
    }
    if !status.completed {
        return Err(client::Error::Incomplete { verb: "append to", path: path.to_string() }.into());
    }
    response.number(status.length).number(status.mode.bits()).number(status.block_bytes);
    let options = Begin::default();
    handle.fill(Writer::new(path, resumable::Writer::append(fs.files(), &entry, options, session.writers.clone())));
    Ok(())
}

impl Writer {
    fn new(path: GfsPath, file: resumable::Writer) -> Writer {
        Writer { path, file: Mutex::new(Some(Box::new(file))) }
    }

    pub async fn write(&self, data: &[u8]) -> Result<()> {
        let mut file = self.take()?;
        file.write(data).await?;
        self.put_back(file);
        Ok(())
    }

    /// Writes whether the flush will publish the data, and when that is due.
    pub async fn flush(&self, request: &mut Request, response: &mut Response) -> Result<()> {
        let flush = if request.flag() { Flush::Always } else { Flush::UnlessReplacing };
        let mut file = self.take()?;
        let is_accepted = file.flush(flush).await;
        response.number(is_accepted).number(due_in_ms(&file));
        self.put_back(file);
        Ok(())
    }

    /// Writes the error that has postponed the commit, if any, and when the next one is due.
    pub async fn publish_flushed(&self, response: &mut Response) -> Result<()> {
        let mut file = self.take()?;
        let obstacle = file.publish_flushed().await?;
        response.bytes(obstacle.map(|error| error.to_string()).unwrap_or_default()).number(due_in_ms(&file));
        self.put_back(file);
        Ok(())
    }

    pub async fn publish(&self) -> Result<()> {
        let mut file = self.take()?;
        file.publish().await?;
        self.put_back(file);
        Ok(())
    }

    pub fn set_path(&self, path: GfsPath) {
        if let Some(file) = self.file.lock().as_mut() {
            file.set_path(path);
        }
    }

    fn take(&self) -> Result<Box<resumable::Writer>> {
        let broken = || Exception::from(client::Error::WriterBroken { path: self.path.to_string() });
        self.file.lock().take().ok_or_else(broken)
    }

    fn put_back(&self, file: Box<resumable::Writer>) {
        *self.file.lock() = Some(file);
    }
}

/// Returns -1 if no flushed data is waiting.
fn due_in_ms(file: &resumable::Writer) -> i128 {
    file.flush_due_in().map_or(-1, |delay| delay.as_millis().cast_signed())
}
