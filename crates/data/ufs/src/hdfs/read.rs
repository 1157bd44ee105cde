//! Reads a range of one version of an HDFS file.

use super::Hdfs;
use super::fail::failure_of;
use crate::error::{Failure, UfsError, Verb};
use crate::hierarchy::check_file;
use crate::key::Key;
use crate::store::ReadStream;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use std::ops::Range;
use std::sync::Arc;
use types::Fingerprint;

struct RangeReader {
    hdfs: Arc<Hdfs>,
    key: Key,
    packets: BoxStream<'static, hdfs_native::Result<Bytes>>,
    expected_bytes: u64,
    got_bytes: u64,
}

pub(super) async fn open(
    hdfs: &Arc<Hdfs>,
    key: &Key,
    range: Range<u64>,
    condition: Option<&Fingerprint>,
) -> Result<ReadStream, Failure> {
    if range.is_empty() {
        return Ok(ReadStream { fingerprint: None, headers: None, checksum: None, body: stream::empty().boxed() });
    }
    if key.is_dir() {
        return Err(Failure::IsDirectory);
    }
    let version = match condition {
        Some(version) => Some(version.clone()),
        None => hdfs.find(key).await?.ok_or(Failure::NotFound)?.fingerprint,
    };
    // Block locations carry no version. They belong to `version` if the file has it both before and after the request.
    let opened = hdfs.namenode.open(&hdfs.path(key)?).await;
    if let Err(failure) = &opened
        && !matches!(failure, Failure::NotFound | Failure::NotDirectory)
    {
        return Err(failure.clone());
    }
    let current = hdfs.find(key).await?.ok_or(Failure::NotFound)?;
    check_file(&current, version.as_ref())?;
    let reader = opened?;

    let expected_bytes = range.end - range.start;
    if range.end > current.length {
        return Err(Failure::Short { expected_bytes, got_bytes: current.length.saturating_sub(range.start) });
    }
    let [start, end] =
        [range.start, range.end].map(|offset| usize::try_from(offset).expect("the offset is within the file"));
    if end > reader.file_length() {
        let message = "the file is open for writing in HDFS; read it again after its writer has closed it".to_owned();
        return Err(Failure::Unsupported { words: message });
    }
    let packets = reader.read_range_stream(start, end - start).boxed();
    let reading = RangeReader { hdfs: hdfs.clone(), key: key.clone(), packets, expected_bytes, got_bytes: 0 };
    Ok(ReadStream {
        fingerprint: version,
        headers: None,
        checksum: None,
        body: stream::try_unfold(reading, RangeReader::next).boxed(),
    })
}

impl RangeReader {
    /// Ends at the first error. The library's stream would continue with the next block.
    async fn next(mut self) -> Result<Option<(Bytes, RangeReader)>, UfsError> {
        let failure = match self.packets.next().await {
            Some(Ok(bytes)) => {
                self.got_bytes += u64::try_from(bytes.len()).expect("a usize fits in u64");
                return Ok(Some((bytes, self)));
            }
            Some(Err(error)) => failure_of(error),
            None if self.got_bytes == self.expected_bytes => return Ok(None),
            None => Failure::Short { expected_bytes: self.expected_bytes, got_bytes: self.got_bytes },
        };
        Err(self.hdfs.error(Verb::Read, &self.key, failure))
    }
}
