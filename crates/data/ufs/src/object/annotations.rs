//! Finds out whether an object has annotations. Amazon S3 copies them with CopyObject, but not with parts.

use super::Bucket;
use super::copy::is_refusal;
use super::request::Head;
use super::transport::text;
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use http::Method;
use http::header::SERVER;
use types::Endpoint;

impl Bucket {
    /// Returns whether `object` is in Amazon S3. Many other stores ignore an unknown query, and send the object.
    pub(super) fn may_have_annotations(&self, object: &Head) -> bool {
        text(&object.headers, &SERVER) == Some("AmazonS3") || Endpoint::parse(&self.url).service() == Some("s3")
    }

    /// Returns false also if the store does not know the request.
    pub(super) async fn has_annotations(&self, verb: Verb, key: &Key) -> Result<bool, UfsError> {
        let call = self.call(verb, Method::GET, key).query("annotation", "").query("max-annotation-results", "1");
        let Some(response) = call.get_subresource().await? else { return Ok(false) };
        match call.check_status(response) {
            Ok(response) => Ok(String::from_utf8_lossy(response.body()).contains("<AnnotationName>")),
            Err(error) => match error.failure() {
                Failure::Unsupported { .. } | Failure::NotFound => Ok(false),
                Failure::BadRequest { .. } if is_refusal(&error) => Ok(false),
                _ => Err(error),
            },
        }
    }
}
