//! Multipart uploads whose parts go to an object store as they arrive.
//!
//! A directory directly below [`Files::staging_directory`] owns the store's upload, so any client of its owner can
//! continue it. Each part is sent through the draft of a file in that directory. The caller commits that draft without
//! content, and may record the part in its attributes. All parts go through one worker, which caches them if it can.

use super::{Draft, FileError, Files, Result};
use crate::FileStatus;
use crate::units::to_usize;
use crate::write::Transfer;
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use proto::admin::open_transfer::Kind;
use proto::admin::{
    AbortStoreUploadRequest, BeginStoreUploadRequest, CompleteUpload, CopyPart, OpenTransfer, UploadedPart, WritePart,
};
use std::ops::Range;
use types::{ContainerId, ErrorKind, FileId, GfsPath};

const CHUNK_BYTES: usize = 256 << 10;

/// A part that the store has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredPart {
    /// From 1 to 10,000.
    pub number: u32,
    /// The staged generation through which the part was sent.
    pub file: FileId,
    /// The length in bytes.
    pub length: u64,
    /// The store's ETag, without quotes.
    pub etag: String,
    /// The CRC32C of the content, unless the store copied it.
    pub crc32c: Option<u32>,
}

/// A stored part whose MD5 the sender has not computed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HashedPart {
    /// The part, as for a completion.
    pub stored: StoredPart,
    /// The MD5 of its content.
    pub md5: Bytes,
}

/// A part being sent. Dropping it leaves the upload unchanged.
pub struct PartWriter {
    transfer: Transfer,
    part: StoredPart,
    buffer: BytesMut,
    crc32c: u32,
}

impl Files {
    /// Aborts the upload that [`Draft::begin_store_upload`] gave to `directory`, which the caller then removes.
    pub async fn abort_store_upload(&self, directory: &GfsPath) -> Result<()> {
        let request = AbortStoreUploadRequest { directory: directory.to_string() };
        self.request_done("abort the upload of", directory.as_str(), request).await
    }
}

impl Draft {
    /// Creates a multipart upload in the under store, with this draft's key and headers, and gives it to `directory`.
    /// The draft is not needed afterwards. The master aborts the upload if the directory expires.
    ///
    /// - `tagging`: the object's tags as a URL-encoded query.
    ///
    /// Returns false unless the draft is written through to an object store, and the servers support such uploads.
    pub fn begin_store_upload<'a>(
        &'a mut self,
        directory: &'a GfsPath,
        tagging: &'a str,
    ) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            if !self.may_transfer() || unless_unimplemented(self.open_for_upload(directory, None).await)?.is_none() {
                return Ok(false);
            }
            let (verb, path) = ("begin an upload to", self.entry.status.path.as_str());
            let (file, directory, tagging) = (self.file().to_wire(), directory.to_string(), tagging.to_owned());
            let request = BeginStoreUploadRequest { file, directory, tagging };
            let response = self.files.fs.shared.master.call(verb, path, request).await?;
            FileError::check(verb, path, response.failure)?;
            Ok(response.begun)
        })
    }

    /// Starts to send a part of exactly `length` bytes to the upload of `directory`.
    ///
    /// Errors: `NotFound`, also from the writer, if the upload has ended.
    pub fn write_part<'a>(
        &'a mut self,
        directory: &'a GfsPath,
        number: u32,
        length: u64,
    ) -> BoxFuture<'a, Result<PartWriter>> {
        Box::pin(async move {
            let transfer = self.open_for_upload(directory, Some(Kind::WritePart(WritePart { number, length }))).await?;
            let part = StoredPart { number, file: self.file(), length, etag: String::new(), crc32c: None };
            Ok(PartWriter { transfer, part, buffer: BytesMut::new(), crc32c: 0 })
        })
    }

    /// Has the store copy `range` of `source` as a part of the upload of `directory`. Returns `None` if it cannot.
    ///
    /// Errors: `Stale` if the store no longer has that version of the source, and `NotFound` if the upload has ended.
    pub fn copy_part<'a>(
        &'a mut self,
        directory: &'a GfsPath,
        number: u32,
        source: &'a FileStatus,
        range: Range<u64>,
    ) -> BoxFuture<'a, Result<Option<StoredPart>>> {
        Box::pin(async move {
            if range.is_empty() || !super::store_copy::is_object(source) {
                return Ok(None);
            }
            let length = range.end - range.start;
            let part = CopyPart { number, source: source.file.to_wire(), offset: range.start, length };
            let opened = self.open_for_upload(directory, Some(Kind::CopyPart(part))).await;
            let Some(transfer) = unless_unimplemented(opened)? else { return Ok(None) };
            let etag = transfer.finish(Bytes::new()).await?.etag;
            Ok(Some(StoredPart { number, file: self.file(), length, etag, crc32c: None }))
        })
    }

    /// Makes these parts of the upload of `directory` the content of this write-through draft, whose path must be the
    /// upload's. Write nothing else. [`Draft::commit`] then completes the upload, which stays open if that fails.
    ///
    /// - `is_first_attempt`: unless it is set, the commit also succeeds if the upload is gone and the object has its
    ///   content, because an earlier attempt may have completed it.
    ///
    /// Returns a future that resolves once the worker has cached the object from its parts, or the draft has failed.
    /// Removing the staged files earlier leaves the object uncached.
    pub fn complete_upload<'a>(
        &'a mut self,
        directory: &'a GfsPath,
        parts: &'a [StoredPart],
        is_first_attempt: bool,
    ) -> BoxFuture<'a, Result<BoxFuture<'static, ()>>> {
        Box::pin(async move {
            let to_wire = |part: &StoredPart| UploadedPart {
                number: part.number,
                etag: part.etag.clone(),
                length: part.length,
                file: part.file.to_wire(),
            };
            let combine =
                |crc, part: &StoredPart| Some(crc32c::crc32c_combine(crc, part.crc32c?, to_usize(part.length)));
            let crc32c = parts.iter().try_fold(0, combine);
            let kind =
                Kind::Complete(CompleteUpload { parts: parts.iter().map(to_wire).collect(), is_first_attempt, crc32c });
            let mut transfer = self.open_for_upload(directory, Some(kind)).await?;
            let ended = transfer.watch_end();
            self.data.adopt(transfer, parts.iter().map(|part| part.length).sum(), crc32c);
            Ok(Box::pin(async move { _ = ended.await }) as BoxFuture<'static, ()>)
        })
    }

    /// Opens a transfer at the worker that the name of `directory` selects, so that all clients choose the same one.
    fn open_for_upload(&self, directory: &GfsPath, kind: Option<Kind>) -> BoxFuture<'static, Result<Transfer>> {
        let hash = ContainerId(u64::from(rpc::crc32c(directory.as_str().as_bytes())) + 1);
        let affinity = hash.block(0).expect("every container has a first block");
        let open = OpenTransfer {
            file: self.file().to_wire(),
            upload: directory.to_string(),
            kind,
            ..OpenTransfer::default()
        };
        let (fs, path) = (self.files.fs.clone(), self.entry.status.path.clone());
        Box::pin(async move { Ok(Transfer::open(&fs, path.as_str(), affinity, open).await?) })
    }
}

impl PartWriter {
    /// Appends `data`. After an error, drop the writer.
    pub async fn write(&mut self, mut data: &[u8]) -> Result<()> {
        while !data.is_empty() {
            self.buffer.reserve(CHUNK_BYTES - self.buffer.len());
            let (head, tail) = data.split_at(data.len().min(CHUNK_BYTES - self.buffer.len()));
            self.buffer.extend_from_slice(head);
            data = tail;
            if self.buffer.len() == CHUNK_BYTES {
                self.send_buffer().await?;
            }
        }
        Ok(())
    }

    /// Completes the part, which replaces an earlier one with its number. The store verifies that it has this MD5.
    pub fn finish(self, md5: [u8; 16]) -> BoxFuture<'static, Result<StoredPart>> {
        Box::pin(async move { Ok(self.complete(Bytes::copy_from_slice(&md5)).await?.stored) })
    }

    /// Returns whether the store verifies a CRC and computes the MD5, which allows [`PartWriter::finish_without_md5`].
    pub fn may_omit_md5(&self) -> bool {
        self.transfer.may_omit_md5
    }

    /// Like [`PartWriter::finish`], but returns the MD5. Fails unless [`PartWriter::may_omit_md5`] is true.
    pub fn finish_without_md5(self) -> BoxFuture<'static, Result<HashedPart>> {
        self.complete(Bytes::new())
    }

    fn complete(mut self, md5: Bytes) -> BoxFuture<'static, Result<HashedPart>> {
        Box::pin(async move {
            if !self.buffer.is_empty() {
                self.send_buffer().await?;
            }
            let response = self.transfer.finish(md5).await?;
            let stored = StoredPart { etag: response.etag, crc32c: Some(self.crc32c), ..self.part };
            Ok(HashedPart { stored, md5: response.md5 })
        })
    }

    fn send_buffer(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.crc32c = self.transfer.send(std::mem::take(&mut self.buffer).freeze(), self.crc32c).await?;
            Ok(())
        })
    }
}

/// Turns the error of a store or a worker that cannot do a transfer into `None`.
pub(super) fn unless_unimplemented<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::Unimplemented => Ok(None),
        result => result.map(Some),
    }
}
