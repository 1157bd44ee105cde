//! Gives a renamed object the content type that it lacks, in the request that copies it.

use super::{CopyJob, copy, copy_over};
use crate::error::UfsError;
use crate::key::Key;
use crate::object::ObjectStore;
use crate::object::provider::Protocol;
use crate::object::transport::text;
use crate::store::Condition;
use crate::version::ObjectVersion;
use futures::future::BoxFuture;
use http::HeaderValue;
use http::header::CONTENT_TYPE;

/// The types that stores report for an object that was written without one.
const DEFAULT_TYPES: [&str; 2] = ["binary/octet-stream", "application/octet-stream"];

impl ObjectStore {
    /// Like [`crate::UnderStore::replace_version`], or like [`crate::UnderStore::copy_if_absent`] without `replaced`.
    /// The copy gets `content_type` if the source has no type, and if that costs neither a request nor a property.
    pub fn copy_with_type<'a>(
        &'a self,
        source: &'a ObjectVersion,
        to: &'a str,
        replaced: Option<&'a ObjectVersion>,
        content_type: &'a str,
    ) -> BoxFuture<'a, Result<ObjectVersion, UfsError>> {
        Box::pin(async move {
            let to = &Key::unchecked(to);
            if replaced.is_some() || !self.bucket.enforces_conditions() {
                return copy_over(self, source, to, replaced, Some(content_type)).await;
            }
            let from = &Key::unchecked(&source.key);
            copy(self, from, |found| source.check(found), to, &Condition::Absent, Some(content_type)).await
        })
    }
}

impl CopyJob<'_> {
    /// Returns the type that the copy gets in place of the store's default.
    pub(super) fn added_type(&self) -> Option<HeaderValue> {
        let wanted = self.content_type.filter(|wanted| !DEFAULT_TYPES.contains(wanted))?;
        let bucket = &self.store.bucket;
        let has_type = text(&self.source.headers, &CONTENT_TYPE).is_some_and(|found| !DEFAULT_TYPES.contains(&found));
        // The copies of Azure and SeaweedFS always keep the content headers.
        let can_replace = bucket.provider.protocol == Protocol::S3 && !bucket.is_seaweedfs();
        // A copy that replaces the headers loses these on some stores.
        let has_more =
            self.reports_tags() || !bucket.vendor_headers(&self.source, &["meta-", "missing-meta"]).is_empty();
        HeaderValue::from_bytes(wanted.as_bytes()).ok().filter(|_| can_replace && !has_type && !has_more)
    }
}
