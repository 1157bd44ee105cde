//! The write path: sends a new file to workers, and through one of them to the under store.
//!
//! [`DataWriter`] moves the data. [`Writer`], in this file, and [`crate::files::Draft`] each wrap one, and add the
//! calls to the master that create and publish the file. `many` creates files in batches.

mod block;
mod checksum;
mod data;
mod link;
mod many;
mod transfer;
mod upload;
mod worker_stream;

pub(crate) use data::DataWriter;
pub(crate) use link::link_blocks;
pub(crate) use transfer::Transfer;

use crate::op::mutation_options;
use crate::transport::Destination;
use crate::units::{signed, signed_ms};
use crate::{Error, FileStatus, FileSystem, Result};
use futures::future::BoxFuture;
use proto::convert;
use proto::grpc::file::{
    CompleteFilePOptions, CompleteFilePRequest, CreateFilePOptions, CreateFilePRequest,
    ScheduleAsyncPersistencePOptions,
};
use types::{ErrorKind, FileId, GfsPath, Mode, OperationId, WriteType};

/// Options for [`FileSystem::create`]. `None` uses the client's configuration.
#[derive(Clone, Copy, Debug)]
pub struct WriteOptions {
    /// Whether data goes to the cache, the under store or both.
    pub write_type: Option<WriteType>,
    /// The block size.
    pub block_bytes: Option<u64>,
    /// Permission bits of the new file.
    pub mode: Mode,
    /// Create missing parents.
    pub recursive: bool,
}

impl Default for WriteOptions {
    fn default() -> WriteOptions {
        WriteOptions { write_type: None, block_bytes: None, mode: Mode::new(0o644), recursive: true }
    }
}

/// A file being written. Readers see it when [`Writer::close`] has returned.
///
/// Dropping it without `close` resets its streams, and nothing becomes readable. [`Writer::cancel`] also removes the
/// name.
pub struct Writer {
    fs: FileSystem,
    data: DataWriter,
}

impl FileSystem {
    /// Creates a file and opens it for writing. Workers are contacted at the first write.
    ///
    /// Errors: AlreadyExists, NotFound for a missing parent, Denied.
    pub async fn create(&self, path: &GfsPath, options: WriteOptions) -> Result<Writer> {
        self.create_as(path, options, self.operation_id()).await
    }

    fn create_as<'a>(
        &'a self,
        path: &'a GfsPath,
        options: WriteOptions,
        operation: OperationId,
    ) -> BoxFuture<'a, Result<Writer>> {
        Box::pin(async move {
            let write_type = self.effective_write_type(path, &options).await?;
            let config = self.config();
            let persist_wait_ms = config.persist_wait.map_or(-1, signed_ms);
            let request = CreateFilePRequest {
                path: Some(path.to_string()),
                options: Some(CreateFilePOptions {
                    block_size_bytes: Some(signed(options.block_bytes.unwrap_or(config.block_bytes))),
                    recursive: Some(options.recursive),
                    mode: Some(convert::mode::to_wire(options.mode)),
                    write_type: Some(convert::write_type::to_wire(Some(write_type))),
                    common_options: mutation_options(operation),
                    persistence_wait_time: (write_type == WriteType::AsyncThrough).then_some(persist_wait_ms),
                    ..CreateFilePOptions::default()
                }),
            };
            let response = self.shared.master.call("create", path.as_str(), request).await?;
            self.open_created(FileStatus::from_response("create", path, response.file_info)?, write_type).await
        })
    }

    /// Opens a writer for a new file. Discards the file if its write type needs an under store and it has none.
    async fn open_created(&self, status: FileStatus, write_type: WriteType) -> Result<Writer> {
        let lacks_store = write_type.is_through() && status.ufs_path.is_empty();
        let destination = Destination::Object(status.ufs_path.clone());
        let writer = Writer { fs: self.clone(), data: DataWriter::new(self.clone(), status, write_type, destination) };
        if lacks_store {
            let error = Error::NoStore { path: writer.path().to_string(), write_type: write_type.name() };
            writer.roll_back_after(&error).await;
            return Err(error);
        }
        Ok(writer)
    }

    /// Returns the write type from the options, the configuration or the nearest existing directory, in that order.
    /// The default is CACHE_THROUGH.
    async fn effective_write_type(&self, path: &GfsPath, options: &WriteOptions) -> Result<WriteType> {
        if let Some(write_type) = options.write_type.or(self.config().write_type) {
            return Ok(write_type);
        }
        let mut directory = path.parent();
        while let Some(path) = directory {
            if let Some(status) = self.find(&path).await? {
                return Ok(status.inner_write_type().unwrap_or(WriteType::CacheThrough));
            }
            directory = path.parent();
        }
        Ok(WriteType::CacheThrough)
    }

    async fn complete(&self, path: &GfsPath, request: CompleteFilePRequest) -> Result<()> {
        self.shared.master.call("complete", path.as_str(), request).await.map(drop)
    }
}

impl Writer {
    /// Returns the path of the file.
    pub fn path(&self) -> &GfsPath {
        &self.data.status().path
    }

    /// Returns the id of the file generation being written.
    pub fn file(&self) -> FileId {
        self.data.status().file
    }

    /// Returns the number of bytes sent to workers so far.
    pub fn written(&self) -> u64 {
        self.data.sent_bytes()
    }

    /// Returns the effective write type, from the options, the configuration or the parent directory.
    pub fn write_type(&self) -> WriteType {
        self.data.write_type()
    }

    /// Appends `data`. Buffers a bounded amount, and waits when workers fall behind.
    ///
    /// After an error, the writer can only be cancelled.
    pub async fn write(&mut self, data: &[u8]) -> Result<()> {
        self.data.write(data).await
    }

    /// Sends buffered bytes and waits until the workers have received them, so that a rejection is reported now.
    ///
    /// This is not a durability point for any write type. Until [`Writer::close`] returns, the file is unreadable and
    /// absent from the under store, and a worker restart can fail the write.
    pub async fn flush(&mut self) -> Result<()> {
        self.data.flush().await
    }

    /// Completes the file: commits to the under store, then the last block, then the master. On success the file is as
    /// durable as its write type promises.
    ///
    /// On error the file is discarded if it is still incomplete and the master is reachable; after a timeout it is left
    /// as it is. If the upload had finished, its object stays in the under store and is loaded like any other. Not
    /// cancel-safe: a dropped `close` may have completed the file.
    pub async fn close(mut self) -> Result<()> {
        let Err(error) = self.publish().await else { return Ok(()) };
        self.roll_back_after(&error).await;
        Err(error)
    }

    /// Aborts the write: resets its streams, frees its blocks and removes the file, even if it was renamed. Never
    /// touches another file or object that has taken the path.
    pub async fn cancel(mut self) -> Result<()> {
        self.data.reset_streams();
        // The upload may still complete. A delete waits for it and removes its object, whereas a discard may leave that.
        if self.data.is_upload_in_doubt() {
            Box::pin(self.fs.remove_if_incomplete(self.data.status(), false)).await?;
        }
        Box::pin(self.fs.discard_incomplete(self.data.status())).await
    }

    fn publish(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.data.send_remaining().await?;
            self.data.commit_streams().await?;
            let complete = || self.fs.complete(self.path(), self.completion(self.fs.operation_id()));
            match complete().await {
                // A finished upload justifies a second wait for a master. Completing a file id twice is harmless.
                Err(error)
                    if self.data.uploads() && matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Busy) =>
                {
                    tracing::warn!(path = %self.path(), %error, "the file was uploaded but not completed; retrying");
                    complete().await
                }
                outcome => outcome,
            }
        })
    }

    fn completion(&self, operation: OperationId) -> CompleteFilePRequest {
        let summary = self.data.summary();
        CompleteFilePRequest {
            path: Some(self.path().to_string()),
            inode_id: Some(self.file().to_wire()),
            options: Some(CompleteFilePOptions {
                ufs_length: Some(signed(self.written())),
                async_persist_options: summary.persist_wait_ms.map(|wait_ms| ScheduleAsyncPersistencePOptions {
                    common_options: None,
                    persistence_wait_time: Some(wait_ms),
                }),
                common_options: mutation_options(operation),
                crc_type: Some(convert::checksum::to_wire(summary.checksum_kind)),
                crc_value: Some(i64::from(summary.checksum)),
                locations: summary.locations,
                force_persisted: summary.fell_back_to_store.then_some(true),
            }),
        }
    }

    /// Discards the file after `error`, except after a timeout, when the request may still succeed.
    fn roll_back_after(self, error: &Error) -> BoxFuture<'static, ()> {
        let is_timeout = error.kind() == ErrorKind::Timeout;
        Box::pin(async move {
            let path = self.path().clone();
            if !is_timeout && let Err(error) = self.cancel().await {
                tracing::warn!(%path, %error, "cannot roll back a failed write");
            }
        })
    }
}
