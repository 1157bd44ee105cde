//! Compares an object with the bytes that a writer sent, after the response to the write was lost.
//!
//! An ETag cannot always decide that: with KMS encryption it is no MD5, and providers derive the ETag of a multipart
//! object in different ways.

use super::{ObjectStore, read};
use crate::error::{UfsError, Verb};
use crate::key::Key;
use crate::layered::RequestCost;
use crate::version::ObjectVersion;
use crc_fast::{CrcAlgorithm, checksum_combine};
use futures::TryStreamExt;

/// The size of one request, and thus of one retry.
const RANGE_BYTES: u64 = 64 << 20;

/// The checksum of an object from `start` to its end.
#[derive(Clone, Copy)]
pub(super) struct SentBytes {
    pub start: u64,
    pub algorithm: CrcAlgorithm,
    pub checksum: u64,
}

impl SentBytes {
    pub async fn are_in(self, store: &ObjectStore, key: &Key, version: &ObjectVersion) -> Result<bool, UfsError> {
        let mut checksum = 0;
        let mut start = self.start;
        while start < version.length {
            let length = RANGE_BYTES.min(version.length - start);
            let hash = move || async move {
                let mut stream =
                    read::open(&store.bucket, key, start..start + length, version.fingerprint.as_ref()).await?;
                let mut digest = types::crc::digest(self.algorithm);
                while let Some(bytes) = stream.body.try_next().await? {
                    digest.update(&bytes);
                }
                Ok(digest.finalize())
            };
            let next = store.policy.run(Verb::Read, key, RequestCost::Download, hash).await?;
            checksum =
                if start == self.start { next } else { checksum_combine(self.algorithm, checksum, next, length) };
            start += length;
        }
        Ok(checksum == self.checksum)
    }
}
