//! Multipart uploads that another program drives, one request at a time and possibly through several processes.
//!
//! The caller keeps the upload's id. Nothing here aborts the upload, not even a failed completion; see
//! [`crate::UnderStore::abort_upload`].

mod chunked;
mod part_writer;

pub use part_writer::{ConfirmedPart, PartWriter};
pub(super) use part_writer::{LiveBody, PartEtags};

use super::multipart::{Multipart, Receipt, Target};
use super::provider::Protocol;
use super::write::ObjectWriter;
use super::{ObjectStore, bare_tag, copy, headers};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::store::{Condition, WriteOptions, Writer};
use crate::upload::UploadBuffers;
use crate::version::ObjectVersion;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// An open multipart upload in an object store. Dropping it leaves the upload open.
pub struct RelayedUpload(Arc<Target>);

impl ObjectStore {
    /// Creates a multipart upload with the mount's encryption, storage class and ACL, and returns its id.
    ///
    /// - `headers`: as in [`WriteOptions::headers`].
    /// - `tagging`: the object's tags as a URL-encoded query, or empty.
    pub async fn create_upload(
        &self,
        key: &Key,
        headers: &BTreeMap<String, String>,
        tagging: &str,
    ) -> Result<String, UfsError> {
        self.bucket.check_file_key(Verb::Write, key)?;
        if self.bucket.provider.protocol == Protocol::Blob {
            let words = "any other write to the blob would discard the parts of an open upload".to_owned();
            return Err(self.bucket.error(Verb::Write, key, Failure::Unsupported { words }));
        }
        let mut headers = self.content_request_headers(key, headers)?;
        headers.extend(self.tagging_header(key, tagging)?);
        headers.extend(self.bucket.options.new_object_headers());
        Ok(Multipart::begin(self, Verb::Write, key, headers, None).await?.into_id())
    }

    /// Returns the upload that [`ObjectStore::create_upload`] created. Sends no request.
    pub fn upload(&self, key: &Key, id: &str) -> RelayedUpload {
        RelayedUpload(Arc::new(Target::existing(self, key, id)))
    }

    /// Translates content headers and user metadata for a request.
    pub(super) fn content_request_headers(
        &self,
        key: &Key,
        headers: &BTreeMap<String, String>,
    ) -> Result<HeaderMap, UfsError> {
        let invalid = |words| self.bucket.error(Verb::Write, key, Failure::BadRequest { words });
        let mut translated = headers::to_request(headers, self.bucket.provider).map_err(invalid)?;
        if self.bucket.chooses_content_types() {
            // The gateway reports S3's default for such an object.
            translated.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static("binary/octet-stream"));
        }
        Ok(translated)
    }

    /// Returns the header that sets these URL-encoded tags, or no header if there are none.
    pub(super) fn tagging_header(&self, key: &Key, tagging: &str) -> Result<HeaderMap, UfsError> {
        if !tagging.is_empty() && !self.bucket.provider.has_tags {
            return Err(self.bucket.error(
                Verb::Write,
                key,
                Failure::Unsupported { words: super::tags::NO_TAGS.into() },
            ));
        }
        let value = HeaderValue::try_from(tagging).ok().filter(|_| tagging.is_ascii()).ok_or_else(|| {
            self.bucket.error(Verb::Write, key, Failure::BadRequest { words: "the tags are not URL-encoded".into() })
        })?;
        Ok((!tagging.is_empty()).then(|| (self.bucket.provider.header("tagging"), value)).into_iter().collect())
    }
}

impl RelayedUpload {
    /// Starts to send a part of exactly `length` bytes.
    pub fn write_part(&self, number: u32, length: u64, buffers: Option<Arc<dyn UploadBuffers>>) -> PartWriter {
        PartWriter::new(Arc::clone(&self.0), number.into(), length, buffers)
    }

    /// Has the store copy a non-empty `range` of `source` as a part, and returns the part's ETag.
    ///
    /// Errors: `Changed` if that version is gone, and `NotFound` if the upload is.
    pub async fn copy_part(&self, number: u32, source: &ObjectVersion, range: Range<u64>) -> Result<String, UfsError> {
        let copied = copy::copy_part(Arc::clone(&self.0), number.into(), source.clone(), range).await;
        if copied.is_ok() || copied.as_ref().is_err_and(UfsError::is_not_found) {
            // Some stores ignore the condition on the source, and status 404 does not say what is missing.
            copy::head_of_version(&self.0.store, source).await?;
        }
        Ok(bare_tag(&copied?.tag))
    }

    /// Returns a writer whose [`Writer::finish`] completes the upload with these part numbers and ETags.
    ///
    /// - `length`: the sum of the parts' lengths.
    /// - `is_repeated`: an earlier attempt may have completed the upload. The writer then also succeeds if the upload is
    ///   gone and the object has the expected ETag.
    pub fn completion(
        &self,
        parts: Vec<(u32, String)>,
        length: u64,
        condition: Condition,
        is_repeated: bool,
    ) -> Box<dyn Writer> {
        let receipt = |(number, tag): (u32, String)| Receipt {
            number: number.into(),
            tag: format!("\"{tag}\""),
            crc32c: None,
            was_resent: false,
        };
        let upload = Multipart::borrowed(Arc::clone(&self.0), parts.into_iter().map(receipt).collect());
        let options = WriteOptions { condition, ..WriteOptions::default() };
        Box::new(ObjectWriter::completing(&self.0.store, &self.0.key, options, upload, length, is_repeated))
    }
}
