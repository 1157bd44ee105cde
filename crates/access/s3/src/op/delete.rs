//! DeleteObject and DeleteObjects. The master deletes the keys, and the directories that existed only for them.

mod legacy;

use crate::buckets::Location;
use crate::call::Call;
use crate::error::to_s3;
use crate::{checksum, unsupported};
use client::files::Reason;
use futures::{StreamExt, stream};
use s3s::{S3Error, S3Result, dto, s3_error};
use std::collections::BTreeMap;
use types::{ErrorKind, FreshnessPolicy};

const KEYS_MAX: usize = 1000;
const CONCURRENT_CHECKS: usize = 32;

pub(super) async fn delete_object(call: &Call, input: dto::DeleteObjectInput) -> S3Result<dto::DeleteObjectOutput> {
    if input.if_match.is_some() {
        return Err(conditional());
    }
    if let Some(location) = locate(call, &input.bucket, &input.key).await? {
        call.bucket_entry(&input.bucket, &location.root).await?;
        delete_all(call, vec![location]).await?.into_iter().collect::<S3Result<()>>()?;
    } else {
        call.check_bucket(&input.bucket).await?;
    }
    Ok(dto::DeleteObjectOutput::default())
}

pub(super) async fn delete_objects(call: &Call, input: dto::DeleteObjectsInput) -> S3Result<dto::DeleteObjectsOutput> {
    checksum::verify_xml(call)?;
    let (bucket, dto::Delete { objects, quiet }) = (input.bucket.as_str(), input.delete);
    if !(1..=KEYS_MAX).contains(&objects.len()) {
        return Err(s3_error!(MalformedXML, "a request must delete between 1 and {KEYS_MAX} keys"));
    }
    call.check_bucket(bucket).await?;
    let (mut outcomes, mut numbers, mut locations) = (Vec::new(), Vec::new(), Vec::new());
    for (number, object) in objects.iter().enumerate() {
        outcomes.push(locate_listed(call, bucket, object).await.map(|location| {
            numbers.extend(location.is_some().then_some(number));
            locations.extend(location);
        }));
    }
    for (number, outcome) in numbers.into_iter().zip(delete_all(call, locations).await?) {
        outcomes[number] = outcome;
    }
    let (mut deleted, mut errors) = (Vec::new(), Vec::new());
    for (outcome, dto::ObjectIdentifier { key, version_id, .. }) in outcomes.into_iter().zip(objects) {
        match outcome {
            Ok(()) => deleted.push(dto::DeletedObject { key: Some(key), version_id, ..Default::default() }),
            Err(error) => {
                let (code, message) = (Some(error.code().as_str().to_owned()), error.message().map(str::to_owned));
                errors.push(dto::Error { key: Some(key), version_id, code, message });
            }
        }
    }
    let deleted = (quiet != Some(true)).then_some(deleted);
    Ok(dto::DeleteObjectsOutput { deleted, errors: Some(errors), ..Default::default() })
}

async fn locate_listed(call: &Call, bucket: &str, object: &dto::ObjectIdentifier) -> S3Result<Option<Location>> {
    unsupported::check_version(object.version_id.as_deref())?;
    if object.e_tag.is_some() || object.size.is_some() || object.last_modified_time.is_some() {
        return Err(conditional());
    }
    locate(call, bucket, &object.key).await
}

/// Returns `None` for the marker of a mounted prefix or of a directory above one. Those directories always exist.
async fn locate(call: &Call, bucket: &str, key: &str) -> S3Result<Option<Location>> {
    if call.is_ancestor(bucket, key).await? {
        return Ok(None);
    }
    Ok(Some(call.locate(bucket, key).await?).filter(|location| location.path != location.root))
}

/// Deletes the keys that the guard allows, and returns the outcome of every key.
async fn delete_all(call: &Call, locations: Vec<Location>) -> S3Result<Vec<S3Result<()>>> {
    let guard = &call.shared.guard;
    let mut policies = BTreeMap::new();
    if locations.iter().any(|location| guard.user_read_age(&call.user, &location.path).is_some()) {
        policies = Box::pin(call.fs.freshness_policies()).await.or_else(|error| match error.kind() {
            ErrorKind::Unimplemented => Ok(BTreeMap::new()),
            _ => Err(to_s3(error)),
        })?;
    }
    let checks: Vec<_> = locations.iter().map(|location| check_guard(call, location, &policies)).collect();
    let mut outcomes: Vec<_> = stream::iter(checks).buffered(CONCURRENT_CHECKS).collect().await;
    let allowed: Vec<_> = locations
        .into_iter()
        .zip(&outcomes)
        .filter_map(|(location, check)| check.is_ok().then_some(location))
        .collect();
    let deleted = delete_unguarded(call, &allowed).await?;
    let pending = outcomes.iter_mut().filter(|outcome| outcome.is_ok());
    for ((outcome, result), location) in pending.zip(deleted).zip(&allowed) {
        if result.is_ok() && !location.is_marker() {
            guard.forget_user_read(&call.user, &location.path);
        }
        *outcome = result;
    }
    Ok(outcomes)
}

/// Refuses to delete an object if the user was served an outdated version of it within one freshness period.
async fn check_guard(call: &Call, location: &Location, policies: &BTreeMap<String, FreshnessPolicy>) -> S3Result<()> {
    let guard = &call.shared.guard;
    let Some(age) = guard.user_read_age(&call.user, &location.path) else { return Ok(()) };
    let policy = policies.get(location.root.as_str()).or(policies.get("/")).copied().unwrap_or_default();
    if location.is_marker() || policy.max_age().is_some_and(|period| age >= period) {
        return Ok(());
    }
    Box::pin(guard.check_user_delete(&call.fs, &call.user, &location.path)).await.map_err(|error| {
        match error.reason() {
            // SDKs do not repeat the request after this code.
            Reason::Stale => s3_error!(PreconditionFailed, "{error}"),
            _ => to_s3(error),
        }
    })
}

async fn delete_unguarded(call: &Call, locations: &[Location]) -> S3Result<Vec<S3Result<()>>> {
    let keys: Vec<_> = locations.iter().map(Location::object_key).collect();
    match Box::pin(call.files.delete_objects(&keys, call.directory_mode())).await {
        Ok(outcomes) => Ok(outcomes.into_iter().map(|outcome| outcome.map_err(to_s3)).collect()),
        Err(error) if error.kind() == ErrorKind::Unimplemented => Ok(legacy::delete_all(call, locations).await),
        Err(error) => Err(to_s3(error)),
    }
}

fn conditional() -> S3Error {
    unsupported::refusal("conditional deletes")
}
