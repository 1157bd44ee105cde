//! Describes an object of unknown length and version, and fetches its start, with one request.

use super::headers::from_response;
use super::network::buffer;
use super::{Bucket, ObjectStore, checksum, info, read};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::range_checksums::ObjectChecksum;
use crate::store::{ObjectInfo, UnderStore};
use crate::version::ObjectVersion;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::HeaderMap;
use std::collections::BTreeMap;
use types::Fingerprint;

/// One response about one version of an object.
pub struct Preview {
    pub info: ObjectInfo,
    /// The result of [`crate::UnderStore::headers`], unless the object has tags.
    pub headers: Option<BTreeMap<String, String>>,
    /// The start of the object. If that is all of it, it is verified like any other read.
    pub content: Option<Bytes>,
}

impl Preview {
    /// Returns whether a whole object that was joined from a preview and a read of the rest has the checksum that a
    /// single read would verify. `reported` comes from the second response.
    pub async fn is_intact(
        store: &dyn UnderStore,
        object: &Bytes,
        version: &Fingerprint,
        reported: Option<ObjectChecksum>,
    ) -> bool {
        match (reported, version) {
            (Some(reported), _) => crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Xz, object) == reported.crc64,
            (None, Fingerprint::Etag(tag)) if !store.splits_whole_read(version) => {
                checksum::md5(object.clone()).await.eq_ignore_ascii_case(tag)
            }
            (None, _) => true,
        }
    }
}

impl ObjectStore {
    /// Sends a GET for the first `bytes_max` bytes of an object, or a HEAD if that is 0. The GET may fail for an empty
    /// object. No retry, timeout or rate limit applies.
    pub fn preview<'a>(&'a self, key: &'a Key, bytes_max: u64) -> BoxFuture<'a, Result<Preview, UfsError>> {
        Box::pin(async move {
            let bucket = &self.bucket;
            bucket.check_file_key(Verb::Read, key)?;
            if bytes_max > 0 && !bucket.may_drop_dots(key) {
                return bucket.get_start(key, bytes_max).await;
            }
            let head = bucket.head(Verb::Stat, key).await?;
            let head = head.ok_or_else(|| bucket.error(Verb::Stat, key, Failure::NotFound))?;
            Ok(bucket.preview_of(key, &head.version, &head.headers))
        })
    }
}

impl Bucket {
    async fn get_start(&self, key: &Key, bytes_max: u64) -> Result<Preview, UfsError> {
        let response = buffer(read::get(self, key, &(0..bytes_max), None).await?).await;
        let (parts, body) = response.map_err(|failure| self.transport_error(Verb::Read, key, failure))?.into_parts();
        let headers = parts.headers;
        let no_length = || Failure::Unreachable { words: "the response lacks the object's length".into() };
        let length = read::object_length(&headers).ok_or_else(|| self.error(Verb::Read, key, no_length()))?;
        let version = self.version_in_response(key, length, &headers);
        // Azure omits the class from a GET, which must not erase the one that a listing reported.
        if headers.contains_key(self.provider.header("storage-class")) {
            self.record_class(&version, &headers);
        }
        Ok(Preview { content: Some(body), ..self.preview_of(key, &version, &headers) })
    }

    fn preview_of(&self, key: &Key, version: &ObjectVersion, headers: &HeaderMap) -> Preview {
        let headers = (!self.has_tags(headers)).then(|| from_response(headers, self.provider));
        Preview { info: info(key.clone(), version), headers, content: None }
    }
}
