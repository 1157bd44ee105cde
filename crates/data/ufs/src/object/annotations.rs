//! Finds out whether an object has annotations. Amazon S3 copies them with CopyObject, but not with parts.

use super::Bucket;
use super::copy::is_refusal;
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use http::Method;
use types::{Quirk, Quirks};

impl Bucket {
    /// Warns once that copies in parts may drop annotations. The quirk makes `doctor` show that too.
    pub(super) fn report_unreadable_annotations(&self) {
        let quirk = Quirk::UnreadableAnnotations;
        if !self.has(quirk) {
            self.learned.add(Quirks::NONE.with(quirk));
            tracing::warn!(uri = %self.uri, "{}", quirk.weaker_guarantee().unwrap_or_default());
        }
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
