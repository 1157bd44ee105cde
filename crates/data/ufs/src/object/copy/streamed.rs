//! Copies the objects that the store's own copy would damage or refuse, by reading and writing them.
//!
//! SeaweedFS compresses objects with a textual content type. Its copy holds the plain bytes but is marked as compressed,
//! which makes it unreadable if those bytes are a gzip file. OSS copies only a symbolic link, whose target may be about
//! to be renamed too. COS does not copy appendable objects.

use super::CopyJob;
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::layered::RequestCost;
use crate::object::request::Head;
use crate::object::transport::text;
use crate::object::write::ObjectWriter;
use crate::object::{ObjectStore, cos, oss, read};
use crate::store::{WriteOptions, Writer};
use crate::version::ObjectVersion;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use std::ops::Range;

const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];
/// The size of one read, and thus of one retry.
const RANGE_BYTES: u64 = 8 << 20;

/// Fails with `Unsupported` if the store would damage or refuse a copy of `source`.
pub(super) async fn check_copyable(store: &ObjectStore, source: &Head) -> Result<(), UfsError> {
    let refuse = |reason: &str| {
        let failure = Failure::Unsupported { words: reason.to_owned() };
        Err(store.bucket.error(Verb::Copy, &Key::unchecked(&source.version.key), failure))
    };
    if oss::is_link(source) {
        return refuse("it copies a symbolic link instead of its content");
    }
    if cos::is_appendable(source) {
        return refuse("it does not copy an appendable object");
    }
    let content_type = text(&source.headers, &CONTENT_TYPE).unwrap_or_default();
    let may_be_compressed = ["text", "xml", "script", "wav"].into_iter().any(|word| content_type.contains(word));
    if !store.bucket.is_seaweedfs() || !may_be_compressed || source.version.length < 2 {
        return Ok(());
    }
    if !Box::pin(read_range(store, &source.version, 0..2)).await?.starts_with(GZIP_MAGIC) {
        return Ok(());
    }
    refuse("it damages the copy of a gzip file with a textual content type")
}

async fn read_range(store: &ObjectStore, source: &ObjectVersion, range: Range<u64>) -> Result<Bytes, UfsError> {
    let key = Key::unchecked(&source.key);
    let fetch =
        || async { read::open(&store.bucket, &key, range.clone(), source.fingerprint.as_ref()).await?.collect().await };
    store.policy.run(Verb::Read, &key, RequestCost::Download, fetch).await
}

impl CopyJob<'_> {
    pub(super) async fn streamed(&self) -> Result<ObjectVersion, UfsError> {
        let source = &self.source.version;
        let mut headers = self.storage_headers();
        headers.extend(self.content_headers().await?);
        let options = WriteOptions {
            condition: self.condition.clone(),
            length_hint: Some(source.length),
            log: self.store.policy.copy_log(),
            ..WriteOptions::default()
        };
        let mut writer = ObjectWriter::with_headers(self.store, self.to, options, headers);
        for index in 0..source.length.div_ceil(RANGE_BYTES) {
            let range = index * RANGE_BYTES..source.length.min((index + 1) * RANGE_BYTES);
            let bytes = read_range(self.store, source, range).await?;
            writer.write(bytes).await?;
            self.store.bucket.copy_progress.record_part(self.to);
        }
        let fingerprint = writer.finish().await?.fingerprint;
        let key = self.to.to_string();
        self.with_time(ObjectVersion { key, length: source.length, mtime_ns: None, fingerprint, version_id: None })
            .await
    }
}
