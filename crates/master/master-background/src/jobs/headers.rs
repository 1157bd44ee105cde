//! Records the headers of loaded objects, so that the S3 gateway can serve them without the store.
//!
//! Workers report the headers that arrive with the data. Only the other files cost a request: those that are empty,
//! tagged or cached already.

use master_fs::FileSystem;
use master_shared::error::Error;
use meta::{Headers, LEVEL_LOADED_HEADERS, LoadedHeaders, NativeOp, Op, Status};
use parking_lot::Mutex;
use proto::internal::ObjectHeaders;
use tokio::sync::Semaphore;
use types::Principal;

/// Maximum files in one log entry. S3 allows each 8 KiB of headers.
const BATCH_FILES: usize = 128;
/// Maximum concurrent store requests of one job. The master's other connections remain for clients' lookups.
const REQUESTS_MAX: usize = 16;

/// The headers that a job has read but not yet journaled.
pub struct HeaderBatch<'a> {
    fs: &'a FileSystem,
    pending: Mutex<Vec<LoadedHeaders>>,
    requests: Semaphore,
}

impl<'a> HeaderBatch<'a> {
    pub fn new(fs: &'a FileSystem) -> HeaderBatch<'a> {
        HeaderBatch { fs, pending: Mutex::default(), requests: Semaphore::new(REQUESTS_MAX) }
    }

    /// Adds the headers of a file that lacks them. Reads them from the store unless a worker has `reported` them.
    pub async fn add(&self, status: &Status, reported: Option<ObjectHeaders>) -> Result<(), Error> {
        if !self.fs.lacks_headers(status) || self.fs.shared().feature_level() < LEVEL_LOADED_HEADERS {
            return Ok(());
        }
        let headers: Option<Headers> = match reported {
            Some(reported) => Some(reported.values.into_iter().collect()),
            None => self.read(status).await?,
        };
        if let Some(headers) = headers {
            let inode = &status.spot.inode;
            self.pending.lock().push(LoadedHeaders { container: inode.container, modified: inode.modified, headers });
        }
        Ok(())
    }

    async fn read(&self, status: &Status) -> Result<Option<Headers>, Error> {
        let _permit = self.requests.acquire().await;
        let store = self.fs.stores.get(status.spot.mount)?;
        self.fs.read_headers(&*store, status).await
    }

    pub fn is_full(&self) -> bool {
        self.pending.lock().len() >= BATCH_FILES
    }

    /// Journals the pending headers. They are lost if this fails or is cancelled.
    pub async fn flush(&self) -> Result<(), Error> {
        let pending = std::mem::take(&mut *self.pending.lock());
        for batch in pending.chunks(BATCH_FILES) {
            self.fs.submit(&Principal::system(), None, Op::Native(NativeOp::LoadHeaders(batch.to_vec()))).await?;
        }
        Ok(())
    }
}
