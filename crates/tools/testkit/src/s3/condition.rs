//! Evaluates S3 request preconditions.

use super::index::Object;
use s3s::dto::{ETag, ETagCondition, Timestamp};
use s3s::{S3Result, s3_error};
use std::time::{Duration, SystemTime};

/// The four conditions of a read.
#[derive(Default)]
pub(super) struct Conditions {
    pub(super) if_match: Option<ETagCondition>,
    pub(super) if_none_match: Option<ETagCondition>,
    pub(super) if_modified_since: Option<Timestamp>,
    pub(super) if_unmodified_since: Option<Timestamp>,
}

impl Conditions {
    /// Checks a GET or HEAD. Fails with 412 if the object is not the expected one, and with 304 if the caller already
    /// has it.
    pub(super) fn check_read(&self, object: &Object) -> S3Result<()> {
        self.check_match(object)?;
        if self.is_unchanged(object) { Err(s3_error!(NotModified)) } else { Ok(()) }
    }

    /// Checks the source of a copy. Any unmet condition fails with 412.
    pub(super) fn check_copy(&self, object: &Object) -> S3Result<()> {
        self.check_match(object)?;
        if self.is_unchanged(object) { Err(s3_error!(PreconditionFailed)) } else { Ok(()) }
    }

    fn check_match(&self, object: &Object) -> S3Result<()> {
        // A date condition applies only if the corresponding ETag condition is absent.
        let is_match = match (&self.if_match, &self.if_unmodified_since) {
            (Some(tag), _) => etag_matches(tag, object),
            (None, Some(since)) => modified(object) <= *since,
            (None, None) => true,
        };
        if is_match { Ok(()) } else { Err(s3_error!(PreconditionFailed)) }
    }

    fn is_unchanged(&self, object: &Object) -> bool {
        match (&self.if_none_match, &self.if_modified_since) {
            (Some(tag), _) => etag_matches(tag, object),
            (None, Some(since)) => modified(object) <= *since,
            (None, None) => false,
        }
    }
}

/// Checks the conditions of a write or delete against `current`, the object that is now at the key.
pub(super) fn check_write(
    current: Option<&Object>,
    if_match: Option<&ETagCondition>,
    if_none_match: Option<&ETagCondition>,
) -> S3Result<()> {
    match (if_match, current) {
        (Some(_), None) => return Err(s3_error!(NoSuchKey)),
        (Some(tag), Some(object)) if !etag_matches(tag, object) => return Err(s3_error!(PreconditionFailed)),
        (Some(_) | None, _) => {}
    }
    match (if_none_match, current) {
        (Some(tag), Some(object)) if etag_matches(tag, object) => Err(s3_error!(PreconditionFailed)),
        (Some(_) | None, _) => Ok(()),
    }
}

/// Returns the modification time in whole seconds, which is the resolution of HTTP dates.
pub(super) fn modified(object: &Object) -> Timestamp {
    Timestamp::from(SystemTime::UNIX_EPOCH + Duration::from_secs(object.modified_ms() / 1000))
}

pub(super) fn etag(object: &Object) -> ETag {
    ETag::Strong(object.etag().to_owned())
}

fn etag_matches(condition: &ETagCondition, object: &Object) -> bool {
    match condition {
        ETagCondition::Any => true,
        ETagCondition::ETag(tag) => tag.value() == object.etag(),
    }
}
