//! A file being written. It replaces the old content at commit; closing its handle earlier aborts it.

use crate::error::{Exception, Result};
use crate::files::for_creation;
use crate::handles;
use crate::message::Request;
use crate::recheck::{Needs, recheck};
use bytes::Bytes;
use client::files::{Begin, Commit, Condition, Draft};
use client::guard::{Action, Guard};
use client::{FileSystem, Freshness, WriteOptions};
use parking_lot::Mutex;
use types::{GfsPath, Mode, WriteType};

pub struct Writer {
    path: GfsPath,
    /// A call takes the draft and returns it only on success, so a failed or cancelled write can never be committed.
    draft: Mutex<Option<Draft>>,
}

pub async fn create(fs: &FileSystem, guard: &Guard, request: &mut Request) -> Result<()> {
    let (handle, path) = (handles::get(request.signed())?, request.path()?);
    let condition = if request.flag() { Condition::Any } else { Condition::Absent };
    let write = WriteOptions {
        recursive: request.flag(),
        mode: Mode::new(request.number()),
        block_bytes: Some(request.number()),
        write_type: request.flag().then_some(WriteType::CacheThrough),
    };
    let files = for_creation(fs, request.number());
    if let Some(parent) = path.parent().filter(|_| !write.recursive) {
        recheck(fs, &parent, Needs::Type).await?;
    }
    recheck(fs, &path, Needs::Type).await?;
    let action = if condition == Condition::Absent { Action::Create } else { Action::Overwrite };
    guard.check(fs, &path, action, Freshness::KNOWN).await?;
    // As with the stores' own connectors, an overwrite does not keep the old object's headers.
    let draft = files.begin(&path, Begin { write, condition, headers: Some(Default::default()) }).await?;
    handle.fill(Writer { path, draft: Mutex::new(Some(draft)) });
    Ok(())
}

impl Writer {
    pub async fn write(&self, data: Bytes) -> Result<()> {
        let mut draft = self.take()?;
        draft.write(&data).await?;
        *self.draft.lock() = Some(draft);
        Ok(())
    }

    pub async fn flush(&self) -> Result<()> {
        let mut draft = self.take()?;
        draft.flush().await?;
        *self.draft.lock() = Some(draft);
        Ok(())
    }

    pub async fn commit(&self) -> Result<()> {
        self.take()?.commit(Commit::default()).await?;
        Ok(())
    }

    fn take(&self) -> Result<Draft> {
        let broken = || Exception::from(client::Error::WriterBroken { path: self.path.to_string() });
        self.draft.lock().take().ok_or_else(broken)
    }
}
