//! Looks up objects that may be encrypted with a customer key (SSE-C) that the namespace lacks.
//!
//! A store rejects a HEAD request for such an object, and the response has no body that could give the reason. The
//! object can still be listed and deleted, so a listing of its key describes it.

use super::request::{Head, is_addressable};
use super::scan::Depth;
use super::{Bucket, fail};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::version::ObjectVersion;

impl Bucket {
    /// Returns the object at `key` with its headers, or `None` as [`Bucket::head_exactly`] does.
    pub(super) async fn head(&self, verb: Verb, key: &Key) -> Result<Option<Head>, UfsError> {
        let error = match self.head_exactly(verb, key).await {
            Err(error) => error,
            found => return found,
        };
        Box::pin(self.listed_despite(error, key)).await?;
        Err(self.error(verb, key, fail::needs_customer_key("the store lists it, but rejects a request for it")))
    }

    /// Like [`Bucket::head`], for a caller that needs no headers, and thus no customer key.
    pub(super) async fn version(&self, verb: Verb, key: &Key) -> Result<Option<ObjectVersion>, UfsError> {
        match self.head_exactly(verb, key).await {
            Ok(head) => Ok(head.map(|head| head.version)),
            Err(error) => Box::pin(self.listed_despite(error, key)).await.map(Some),
        }
    }

    /// Lists the object whose HEAD request has failed with `error`. Returns that error if it has another cause.
    async fn listed_despite(&self, error: UfsError, key: &Key) -> Result<ObjectVersion, UfsError> {
        if !matches!(error.failure(), Failure::BadRequest { .. }) || !is_addressable(key.as_str()) {
            return Err(error);
        }
        // A key precedes all longer keys that begin with it.
        match self.scan(error.verb(), key, Depth::Level, None, 1).await {
            Ok(first) => first.objects.into_iter().find(|object| object.key == key.as_str()).ok_or(error),
            Err(listing_error) if listing_error.kind().is_transient() => Err(listing_error),
            Err(_) => Err(error),
        }
    }
}
