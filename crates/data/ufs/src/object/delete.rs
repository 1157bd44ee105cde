//! Bulk deletion of recorded object versions.

use super::condition::Mutation;
use super::network::SMALL_BODY_BYTES_MAX;
use super::part::to_u64;
use super::provider::{BulkDelete, Protocol};
use super::request::is_addressable;
use super::{Bucket, azure, fail, header_tag, xml};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::store::{Condition, Removal};
use crate::version::{ObjectVersion, VERSION_BATCH_MAX};
use futures::future::join_all;
use futures::{StreamExt, stream};
use http::Method;
use quick_xml::escape::escape;
use std::collections::{HashMap, HashSet};
use types::Quirk;

/// Concurrent requests for objects that must be deleted one by one.
const SINGLES_IN_FLIGHT: usize = 32;
/// The size of a bulk request's list of objects. With its envelope, the request still gets the delivery timeout.
const ELEMENTS_BYTES_MAX: u64 = SMALL_BODY_BYTES_MAX - 64;

pub(super) async fn versions(
    bucket: &Bucket,
    objects: &[ObjectVersion],
) -> Result<Vec<Result<Removal, UfsError>>, UfsError> {
    let mut results = Vec::with_capacity(objects.len());
    for batch in objects.chunks(VERSION_BATCH_MAX) {
        let failures = match bulk(bucket, batch).await {
            // Some S3-compatible stores lack DeleteObjects, or reject its ETag element.
            Err(error) if matches!(error.failure(), Failure::Unsupported { .. } | Failure::BadRequest { .. }) => None,
            failures => Some(failures?),
        };
        let deletes = stream::iter(0..batch.len()).map(|index| finish_delete(bucket, &batch[index], failures.as_ref()));
        results.extend(deletes.buffered(SINGLES_IN_FLIGHT).collect::<Vec<_>>().await);
    }
    Ok(results)
}

/// Deletes the objects that [`fits_bulk`] accepts, and returns the failures by key.
async fn bulk(bucket: &Bucket, objects: &[ObjectVersion]) -> Result<HashMap<String, Failure>, UfsError> {
    if bucket.provider.protocol == Protocol::Blob {
        return azure::batch::delete(bucket, objects).await;
    }
    let mut requests = Vec::new();
    let mut elements = String::new();
    let mut start = 0;
    for (index, object) in objects.iter().enumerate().filter(|(_, object)| fits_bulk(bucket, object)) {
        let tag = object.fingerprint.as_ref().and_then(header_tag).filter(|_| !bucket.has(Quirk::NoDeleteIfMatch));
        let tag = tag.map(|tag| format!("<ETag>{}</ETag>", escape(&tag))).unwrap_or_default();
        let element = format!("<Object><Key>{}{}</Key>{tag}</Object>", escape(&bucket.prefix), escape(&object.key));
        if !elements.is_empty() && to_u64(elements.len() + element.len()) > ELEMENTS_BYTES_MAX {
            requests.push(send_bulk(bucket, &objects[start..index], std::mem::take(&mut elements)));
            start = index;
        }
        elements += &element;
    }
    if !elements.is_empty() {
        requests.push(send_bulk(bucket, &objects[start..], elements));
    }
    let mut failures = HashMap::new();
    for response in join_all(requests).await {
        failures.extend(response?);
    }
    Ok(failures)
}

/// Sends one DeleteObjects request, whose `elements` name `objects`.
async fn send_bulk(
    bucket: &Bucket,
    objects: &[ObjectVersion],
    elements: String,
) -> Result<HashMap<String, Failure>, UfsError> {
    let first = Key::unchecked(&objects[0].key);
    let call = bucket.bucket_call(Verb::Delete, Method::POST, &first).query("delete", "");
    let is_quiet = bucket.provider.bulk_delete == BulkDelete::ListsFailures;
    let call = call.xml(format!("<Delete><Quiet>{is_quiet}</Quiet>{elements}</Delete>"));
    let result: xml::Deleted = call.document("DeleteResult").await?;
    if !is_quiet {
        // The remaining objects are deleted one by one, which gives the reason.
        let deleted: HashSet<&str> =
            result.deleted.iter().filter_map(|entry| entry.key.strip_prefix(&bucket.prefix)).collect();
        let remaining = objects.iter().filter(|object| !deleted.contains(object.key.as_str()));
        return Ok(remaining
            .map(|object| (object.key.clone(), Failure::Unsupported { words: String::new() }))
            .collect());
    }
    let failure = |refusal: &xml::Refusal| {
        let key =
            refusal.key.strip_prefix(&bucket.prefix).filter(|key| objects.iter().any(|object| object.key == *key));
        let key = key.ok_or_else(|| call.malformed(&format!("{} for unknown key {:?}", refusal.code, refusal.key)))?;
        // An entry has no status of its own, so an unknown code counts as a final refusal.
        Ok((key.to_owned(), fail::classify_response(400, refusal, &bucket.redactor)))
    };
    result.errors.iter().map(failure).collect()
}

/// Returns whether a bulk request can safely name the object. XML cannot carry control characters, and some servers
/// trim element text, which would delete another key.
pub(super) fn fits_bulk(bucket: &Bucket, object: &ObjectVersion) -> bool {
    let key = format!("{}{}", bucket.prefix, object.key);
    bucket.provider.bulk_delete != BulkDelete::Unsupported
        && !object.key.is_empty()
        && !bucket.is_real_directory(&object.key)
        && !key.contains(char::is_control)
        && (key.trim() == key || !is_addressable(&key))
}

/// Returns the result for one object, deleting it now if the bulk request did not cover it.
async fn finish_delete(
    bucket: &Bucket,
    object: &ObjectVersion,
    bulk_failures: Option<&HashMap<String, Failure>>,
) -> Result<Removal, UfsError> {
    let key = Key::unchecked(&object.key);
    let call = bucket.call(Verb::Delete, Method::DELETE, &key);
    if key.is_root() {
        return Err(call.error(Failure::BadRequest { words: "the store's root cannot be deleted".into() }));
    }
    if bucket.is_missing_directory(&key).await? {
        return Ok(Removal::Missing);
    }
    let outcome = match bulk_failures.filter(|_| fits_bulk(bucket, object)).map(|all| all.get(&object.key)) {
        Some(None) => Ok(()),
        None | Some(Some(Failure::Unsupported { .. })) => call
            .send_if(Mutation::Delete, &object.fingerprint.clone().map_or(Condition::Any, Condition::Is))
            .await
            .map(drop),
        Some(Some(failure)) => Err(call.error(failure.clone())),
    };
    match outcome {
        Err(error) if error.is_not_found() => Ok(Removal::Missing),
        other => other.map(|()| Removal::Deleted),
    }
}
