//! Reads a range of an object.

use super::checksum::CHECKSUM_MISMATCH;
use super::fail::is_range_not_satisfiable;
use super::headers::from_response;
use super::transport::capture_headers;
use super::{Bucket, fingerprint, header_tag, raw_path};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::store::ReadStream;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream;
use opendal::options::ReadOptions;
use opendal::raw::{OpRead, OpReader, oio};
use opendal::{BytesRange, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use types::Fingerprint;

struct RangeReader {
    bucket: Arc<Bucket>,
    key: Key,
    stream: Box<dyn oio::ReadStreamDyn>,
    buffer: opendal::Buffer,
    expected_bytes: u64,
    got_bytes: u64,
}

pub(super) async fn open(
    bucket: &Arc<Bucket>,
    key: &Key,
    range: Range<u64>,
    condition: Option<&Fingerprint>,
) -> Result<ReadStream, UfsError> {
    if range.is_empty() {
        return Ok(ReadStream { fingerprint: None, headers: None, body: stream::empty().boxed() });
    }
    let expected_bytes = range.end - range.start;
    let if_match = condition.and_then(header_tag);
    let options = ReadOptions { if_match, ..Default::default() };
    let (_, args, _): (BytesRange, OpRead, OpReader) = options.into();
    let (opened, raw_headers) = match bucket.service.read_dyn(&bucket.context, raw_path(key), args) {
        Ok(reader) => capture_headers(reader.open_dyn(BytesRange::new(range.start, Some(expected_bytes)))).await,
        Err(error) => (Err(error), None),
    };
    let (response, stream) = match opened {
        Ok(opened) => opened,
        Err(error) => return Err(open_error(bucket, key, expected_bytes, condition, &error).await),
    };
    // The condition cannot always be sent, so verify the version in the response itself.
    let metadata = response.metadata();
    let found = metadata.and_then(|metadata| fingerprint(metadata, metadata.content_length()));
    if let Some(condition) = condition.filter(|condition| found.as_ref() != Some(condition)) {
        return Err(bucket.changed_error(Verb::Read, key, condition, found.as_ref()));
    }
    // A response gives only the number of tags.
    let headers = raw_headers.filter(|raw| !bucket.has_tags(raw)).map(|raw| from_response(&raw, bucket.provider));
    let range_reader = RangeReader {
        bucket: bucket.clone(),
        key: key.clone(),
        stream,
        buffer: opendal::Buffer::new(),
        expected_bytes,
        got_bytes: 0,
    };
    Ok(ReadStream { fingerprint: found, headers, body: stream::try_unfold(range_reader, RangeReader::next).boxed() })
}

/// Converts the error of a read that failed to open.
async fn open_error(
    bucket: &Bucket,
    key: &Key,
    expected_bytes: u64,
    condition: Option<&Fingerprint>,
    error: &opendal::Error,
) -> UfsError {
    match condition {
        Some(condition) if error.kind() == ErrorKind::ConditionNotMatch => {
            return bucket.changed_error(Verb::Read, key, condition, None);
        }
        Some(condition) if is_range_not_satisfiable(error) => {
            // Some stores check the range before the condition.
            if let Err(changed) = bucket.head_expecting(Verb::Read, key, Some(condition)).await {
                return changed;
            }
        }
        Some(_) | None => {}
    }
    match is_range_not_satisfiable(error) {
        true => bucket.error(Verb::Read, key, Failure::Short { expected_bytes, got_bytes: 0 }),
        false => bucket.opendal_error(Verb::Read, key, error),
    }
}

impl RangeReader {
    async fn next(mut self) -> Result<Option<(Bytes, RangeReader)>, UfsError> {
        loop {
            if let Some(bytes) = Iterator::next(&mut self.buffer) {
                self.got_bytes += u64::try_from(bytes.len()).expect("a usize fits in u64");
                if self.got_bytes > self.expected_bytes {
                    return Err(self.fail(Failure::Contradiction {
                        words: format!("it sent more than the {} bytes requested", self.expected_bytes),
                    }));
                }
                return Ok(Some((bytes, self)));
            }
            if self.got_bytes == self.expected_bytes {
                return Ok(None);
            }
            match self.stream.read_dyn().await {
                Ok(buffer) if buffer.is_empty() => return Err(self.short_read_error()),
                Ok(buffer) => self.buffer = buffer,
                Err(error) if error.message().contains("too little data") => return Err(self.short_read_error()),
                Err(error) if error.message() == CHECKSUM_MISMATCH => return Err(self.fail(Failure::Damaged)),
                Err(error) => return Err(self.bucket.opendal_error(Verb::Read, &self.key, &error)),
            }
        }
    }

    fn short_read_error(&self) -> UfsError {
        self.fail(Failure::Short { expected_bytes: self.expected_bytes, got_bytes: self.got_bytes })
    }

    fn fail(&self, failure: Failure) -> UfsError {
        self.bucket.error(Verb::Read, &self.key, failure)
    }
}
