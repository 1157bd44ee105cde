//! Streams object data from requests and files, and into new generations.

use crate::attributes::{Attributes, Tags, to_json};
use crate::buckets::Location;
use crate::call::Call;
use crate::checksum::Digests;
use crate::error::to_s3;
use crate::object::Receipt;
use bytes::Bytes;
use client::files::{Commit, Condition, Draft, Entry, FileError, Reason};
use client::read_ahead::{RangePolicy, RangeReader};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use s3s::dto::StreamingBlob;
use s3s::{S3Error, S3Result, StdError, s3_error};
use std::ops::Range;
use types::WriteType;
use ufs::FOLDER_SUFFIX;

/// S3's limit for one PutObject or UploadPart.
pub(crate) const BODY_BYTES_MAX: u64 = 5 << 30;
/// The memory of a streaming transfer: one chunk each that is arriving, waiting and leaving.
pub(crate) const STREAM_BYTES: u64 = 3 << 20;
const READ_AHEAD: RangePolicy = RangePolicy { tail_bytes_max: 1 << 20, inner_bytes_max: 8 << 20 };
/// The policy while memory is scarce. It streams the 8 MiB ranges of SDKs too, which then need a fifth of the memory.
const FRUGAL_READ_AHEAD: RangePolicy = RangePolicy { inner_bytes_max: 1 << 20, ..READ_AHEAD };
/// While memory is scarce, a cached range of an SDK is sent in reads of this size. 1 GiB then serves about 800 ranges.
const SLICE_BYTES: u64 = 256 << 10;
/// The memory of such a range: one slice each that is leaving and waiting, and two for the next read.
const SLICED_BYTES: u64 = 4 * SLICE_BYTES;
/// Maximum lookups of an object that keeps being replaced before its first byte is read.
pub(crate) const OPEN_ATTEMPTS: usize = 8;

pub(crate) type Content = BoxStream<'static, S3Result<Bytes>>;

impl Call {
    /// Returns the request body. The stream fails unless it has exactly the declared length.
    pub async fn receive(&self, body: Option<StreamingBlob>) -> S3Result<Content> {
        let length = self.declared_length()?;
        self.exchange.reserve(STREAM_BYTES.min(2 * length)).await?;
        let (exchange, received) = (self.exchange.clone(), self.shared.metrics.received_bytes.clone());
        let body = body.unwrap_or_else(|| s3s::Body::empty().into());
        let checked = stream::try_unfold((body, length), move |(mut body, left)| async move {
            let chunk = body.try_next().await.map_err(body_error)?;
            match chunk.map(|chunk| (left.checked_sub(chunk.len() as u64), chunk)) {
                Some((Some(left), chunk)) => Ok(Some((chunk, (body, left)))),
                None if left == 0 => Ok(None),
                _ => Err(s3_error!(IncompleteBody, "the body does not have the declared {length} bytes")),
            }
        });
        let counted = checked.inspect_ok(move |chunk| {
            exchange.take_buffered();
            received.inc_by(chunk.len() as u64);
        });
        Ok(counted.boxed())
    }

    pub fn declared_length(&self) -> S3Result<u64> {
        let is_chunked = self.header("x-amz-content-sha256").is_some_and(|kind| kind.starts_with("STREAMING-"))
            || self.headers.contains_key("x-amz-decoded-content-length");
        if is_chunked && self.trailers.is_none() {
            return Err(s3_error!(InvalidRequest, "an aws-chunked body needs x-amz-content-sha256: STREAMING-*"));
        }
        let name = if is_chunked { "x-amz-decoded-content-length" } else { "content-length" };
        match self.header(name).and_then(|text| text.parse().ok()) {
            Some(length @ ..=BODY_BYTES_MAX) => Ok(length),
            Some(_) => Err(s3_error!(EntityTooLarge, "the body exceeds 5 GiB; upload it in smaller parts")),
            None => Err(s3_error!(MissingContentLength, "the request needs the header {name}")),
        }
    }

    /// Opens a range of one generation, or returns `None` if it has been replaced. Reads the first chunk, so that most
    /// failures come before the response's status.
    pub async fn read(&self, entry: &Entry, range: Range<u64>) -> S3Result<Option<Content>> {
        let length = range.end - range.start;
        if length == 0 {
            return Ok(Some(stream::empty().boxed()));
        }
        let file = self.fs.with_read_retries().open_pinned(entry.status.clone()).map_err(to_s3)?;
        let is_scarce = self.exchange.is_memory_scarce();
        let policy = if is_scarce { &FRUGAL_READ_AHEAD } else { &READ_AHEAD };
        if policy.is_single_read(&range, entry.status.length) {
            self.exchange.reserve(2 * length).await?;
            let chunks = unless_replaced(file.into_chunks_at(range.start, length).await)?;
            return Ok(chunks.map(|chunks| stream::iter(chunks).map(Ok).boxed()));
        }
        let is_sliced = is_scarce && length <= READ_AHEAD.inner_bytes_max && entry.status.cached_percent == 100;
        let mut chunks = if is_sliced {
            self.exchange.reserve(SLICED_BYTES).await?;
            slices(file, range)
        } else {
            self.exchange.reserve(STREAM_BYTES).await?;
            chunks_of(RangeReader::new(file, range, policy))
        };
        let first = unless_replaced(chunks.try_next().await)?;
        Ok(first.map(|first| stream::iter(first.map(Ok)).chain(chunks.map_err(to_s3)).boxed()))
    }

    /// Follows the commit of an object. `rights` is the result of [`Call::close_target`].
    pub async fn finish_write(&self, object: &Entry, rights: Option<meta::Access>) {
        self.shared.guard.forget_user_read(&self.user, &object.status.path);
        if let Some(rights) = rights
            && let Err(error) = Box::pin(self.give_rights(object, rights)).await
        {
            tracing::debug!(path = %object.status.path, %error, "a private copy stays closed to all but its owner");
        }
    }

    /// Starts to replace an object.
    pub async fn begin(&self, target: &Location, attributes: Attributes, condition: Condition) -> S3Result<Sink> {
        self.begin_as(None, target, attributes, condition).await
    }

    /// Like [`Call::begin`], but `write_type` overrides the write policy.
    pub async fn begin_as(
        &self,
        write_type: Option<WriteType>,
        target: &Location,
        attributes: Attributes,
        condition: Condition,
    ) -> S3Result<Sink> {
        if target.is_marker() {
            return Err(marker_with_content(target));
        }
        if target.key.ends_with(FOLDER_SUFFIX) {
            return Err(s3_error!(
                InvalidArgument,
                "keys ending in {FOLDER_SUFFIX} are reserved for directory markers"
            ));
        }
        let begun = self.begin_tagged(&target.path, &attributes, condition, write_type).await;
        let draft = begun.map_err(|error| write_error(self, error))?;
        Ok(Sink { rights: attributes.rights, ..Sink::new(draft, attributes.tags) })
    }
}

/// Returns the result of a generation's first read, or `None` if the generation has been replaced.
fn unless_replaced<T>(read: client::Result<T>) -> S3Result<Option<T>> {
    match read.map_err(FileError::from) {
        Err(error) if matches!(error.reason(), Reason::Stale | Reason::NotFound) => Ok(None),
        read => read.map(Some).map_err(to_s3),
    }
}

fn chunks_of(reader: RangeReader) -> BoxStream<'static, client::Result<Bytes>> {
    let next =
        |mut reader: Box<RangeReader>| async move { Ok(reader.next_chunk().await?.map(|chunk| (chunk, reader))) };
    stream::try_unfold(Box::new(reader), next).boxed()
}

/// Reads `range` with one positioned read of [`SLICE_BYTES`] at a time.
fn slices(file: client::Reader, range: Range<u64>) -> BoxStream<'static, client::Result<Bytes>> {
    let end = range.end;
    let next = move |(file, offset): (Box<client::Reader>, u64)| async move {
        if offset >= end {
            return Ok(None);
        }
        let slice = file.read_at(offset, SLICE_BYTES.min(end - offset)).await?;
        Ok(Some((slice, (file, offset + SLICE_BYTES))))
    };
    stream::try_unfold((Box::new(file), range.start), next).boxed()
}

/// A new generation of an object or part. Dropping it leaves the old one intact.
pub(crate) struct Sink {
    draft: Box<Draft>,
    tags: Tags,
    /// As [`Attributes::rights`].
    rights: Option<meta::Access>,
}

impl Sink {
    pub fn new(draft: Draft, tags: Tags) -> Sink {
        Sink { draft: Box::new(draft), tags, rights: None }
    }

    pub fn draft(&mut self) -> &mut Draft {
        &mut self.draft
    }

    /// Writes `content`, verifies it against the request's checksums, and commits.
    pub async fn store(mut self, call: &Call, content: Content, mut digests: Digests) -> S3Result<Entry> {
        self.append(content, |chunk| digests.update(chunk)).await?;
        self.commit(call, digests.finish(call)?).await
    }

    pub async fn append(&mut self, mut content: Content, mut observe: impl FnMut(&[u8])) -> S3Result<()> {
        while let Some(chunk) = content.try_next().await? {
            observe(&chunk);
            Box::pin(self.draft.write(&chunk)).await.map_err(to_s3)?;
        }
        Ok(())
    }

    pub async fn commit(self, call: &Call, receipt: Receipt) -> S3Result<Entry> {
        let options = commit_options(Some(receipt), &self.tags);
        let rights = call.close_target(&self.draft.entry().status.path, self.rights).await?;
        let entry = Box::pin(self.draft.commit(options)).await.map_err(|error| write_error(call, error))?;
        call.finish_write(&entry, rights).await;
        Ok(entry)
    }
}

/// Returns the attributes of a new generation. Without a receipt, its ETag is the under store's.
pub(crate) fn commit_options(receipt: Option<Receipt>, tags: &Tags) -> Commit {
    let encoded = receipt.as_ref().filter(|it| it.checksum.is_some() || it.upload.is_some()).map(to_json);
    let xattrs = [(Receipt::XATTR.to_owned(), encoded), (Tags::XATTR.to_owned(), tags.encode())].into();
    Commit { etag: receipt.map(|receipt| receipt.etag), xattrs, ..Commit::default() }
}

/// Asks for a retry if a condition fails that the client did not set: the source of a copy onto itself has changed, or
/// the target of a cache-only write has reached the store.
pub(crate) fn write_error(call: &Call, error: FileError) -> S3Error {
    if error.reason() == Reason::ConditionFailed && call.header("if-match").is_none() {
        return s3_error!(SlowDown, "the object changed during the write; retry");
    }
    to_s3(error)
}

fn body_error(error: StdError) -> S3Error {
    s3_error!(IncompleteBody, "the body is truncated or malformed: {error}")
}

pub(crate) fn marker_with_content(target: &Location) -> S3Error {
    s3_error!(InvalidArgument, "the key {:?} ends in a slash, so it is a directory and cannot have content", target.key)
}

pub(crate) fn keeps_changing(key: &str) -> S3Error {
    s3_error!(ServiceUnavailable, "the content of {key:?} was replaced or is unavailable; retry")
}
