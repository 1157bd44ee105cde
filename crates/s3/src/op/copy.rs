//! CopyObject and UploadPartCopy. The data passes through the gateway.

use super::put;
use crate::attributes::Attributes;
use crate::call::Call;
use crate::checksum::with_checksum;
use crate::content::{Content, OPEN_ATTEMPTS, keeps_changing};
use crate::object::{self, Receipt};
use crate::upload::Upload;
use crate::{conditions, unsupported};
use client::Freshness;
use client::files::{Condition, Entry};
use s3s::{S3Result, dto, s3_error};
use std::ops::Range;

pub(super) async fn copy_object(call: &Call, input: dto::CopyObjectInput) -> S3Result<dto::CopyObjectOutput> {
    let new_headers = replaces(call, "x-amz-metadata-directive")?;
    let new_tags = replaces(call, "x-amz-tagging-directive")?;
    let target = call.locate_target(&input.bucket, &input.key).await?;
    let mut condition = conditions::for_write(call, &target).await?;
    let (source, content) = open_source(call, &input.copy_source, None).await?;
    if source.status.path == target.path && !new_headers && !new_tags {
        return Err(s3_error!(InvalidRequest, "a copy of an object to itself must replace its metadata or tags"));
    }
    if source.status.path == target.path && condition == Condition::Any {
        // A change of metadata must not put cached content over a newer object.
        condition = Condition::Generation(source.status.file);
    }
    let (old, new) = (Attributes::of(&source), Attributes::of_request(call)?);
    let attributes = Attributes {
        headers: if new_headers { new.headers } else { old.headers },
        tags: if new_tags { new.tags } else { call.tags_to_copy(&source).await? },
    };
    let entry = put::store(call, &target, attributes, condition, content).await?;
    let (e_tag, last_modified) = validators(&entry);
    let result = dto::CopyObjectResult { e_tag, last_modified, ..Default::default() };
    let copy_object_result = Some(with_checksum!(Receipt::checksum_of(&entry), result));
    Ok(dto::CopyObjectOutput { copy_object_result, ..Default::default() })
}

pub(super) async fn upload_part_copy(
    call: &Call,
    input: dto::UploadPartCopyInput,
) -> S3Result<dto::UploadPartCopyOutput> {
    let upload = Upload::open(call, &input.bucket, &input.key, &input.upload_id).await?;
    let (_, content) = open_source(call, &input.copy_source, input.copy_source_range.as_deref()).await?;
    let part = upload.write_part(call, input.part_number, content).await?;
    let (e_tag, last_modified) = validators(&part);
    let result = dto::CopyPartResult { e_tag, last_modified, ..Default::default() };
    let copy_part_result = Some(with_checksum!(Receipt::checksum_of(&part), result));
    Ok(dto::UploadPartCopyOutput { copy_part_result, ..Default::default() })
}

/// Opens the store's current version of the source. A client that moves an object deletes the source next, so a copy of
/// an older, cached version would lose the current one.
async fn open_source(call: &Call, source: &dto::CopySource, range: Option<&str>) -> S3Result<(Entry, Content)> {
    let dto::CopySource::Bucket { bucket, key, version_id } = source else {
        return Err(unsupported::refusal("an ARN as the source of a copy"));
    };
    unsupported::check_version(version_id.as_deref())?;
    // A client derives its ranges from the length that it was given, so they may not cover another version.
    let known = if range.is_some() { Some(call.object(bucket, key).await?.status) } else { None };
    for _ in 0..OPEN_ATTEMPTS {
        let entry = call.object_with(bucket, key, Some(Freshness::CURRENT)).await?;
        if known.as_ref().is_some_and(|known| known.file != entry.status.file) {
            return Err(s3_error!(PreconditionFailed, "the source {key:?} was replaced; start the copy again"));
        }
        if !conditions::is_modified(call, conditions::COPY_SOURCE, &entry)? {
            return Err(conditions::failed());
        }
        if let Some(content) = call.read(&entry, source_range(range, object::length(&entry))?).await? {
            return Ok((entry, content));
        }
    }
    Err(keeps_changing(key))
}

fn source_range(header: Option<&str>, length: u64) -> S3Result<Range<u64>> {
    match header.map(dto::Range::parse) {
        None => Ok(0..length),
        Some(Ok(dto::Range::Int { first, last: Some(last) })) if last < length => Ok(first..last + 1),
        Some(_) => Err(s3_error!(InvalidArgument, "the source range must be bytes=FIRST-LAST, within {length} bytes")),
    }
}

fn replaces(call: &Call, directive: &str) -> S3Result<bool> {
    match call.header(directive) {
        None | Some("COPY") => Ok(false),
        Some("REPLACE") => Ok(true),
        Some(_) => Err(s3_error!(InvalidArgument, "{directive} must be COPY or REPLACE")),
    }
}

fn validators(entry: &Entry) -> (Option<dto::ETag>, Option<dto::Timestamp>) {
    (Some(object::etag(entry)), Some(object::timestamp(entry.status.modified)))
}
