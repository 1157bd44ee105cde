//! Starts, fills, lists and aborts multipart uploads.

use super::paging::Query;
use crate::attributes::Attributes;
use crate::call::Call;
use crate::checksum::{Algorithm, with_checksum};
use crate::object::{self, Receipt};
use crate::part::Part;
use crate::upload::{Manifest, Upload};
use client::files::Condition;
use futures::{StreamExt, TryStreamExt};
use s3s::{S3Result, dto, s3_error};
use std::collections::BTreeMap;

pub(super) async fn create_multipart_upload(
    call: &Call,
    input: dto::CreateMultipartUploadInput,
) -> S3Result<dto::CreateMultipartUploadOutput> {
    let (attributes, algorithm) = (Attributes::of_request(call)?, Algorithm::of_request(call)?);
    let composite = match (call.header("x-amz-checksum-type"), algorithm) {
        (None, None | Some(Algorithm::Crc64Nvme)) | (Some("FULL_OBJECT"), Some(_)) => false,
        (None | Some("COMPOSITE"), Some(_)) => true,
        _ => return Err(s3_error!(InvalidRequest, "a checksum type is COMPOSITE or FULL_OBJECT, with an algorithm")),
    };
    // A user who cannot write the key must not fill the cache or the store with parts. The draft is then dropped.
    let target = call.locate_target(&input.bucket, &input.key).await?;
    let mut sink = call.begin(&target, attributes.clone(), Condition::Any).await?;
    let manifest = Manifest { key: target.key, attributes, algorithm, composite };
    let upload_id = Upload::create(call, &input.bucket, &manifest, sink.draft()).await?;
    Ok(dto::CreateMultipartUploadOutput {
        upload_id: Some(upload_id),
        bucket: Some(input.bucket),
        key: Some(input.key),
        checksum_algorithm: input.checksum_algorithm,
        checksum_type: input.checksum_type,
        ..Default::default()
    })
}

pub(super) async fn upload_part(call: &Call, input: dto::UploadPartInput) -> S3Result<dto::UploadPartOutput> {
    let upload = Upload::open(call, &input.bucket, &input.key, &input.upload_id).await?;
    let content = call.receive(input.body).await?;
    let part = upload.write_part(call, input.part_number, content, call.declared_length()?).await?;
    let output = dto::UploadPartOutput { e_tag: Some(object::etag(&part)), ..Default::default() };
    Ok(with_checksum!(Receipt::checksum_of(&part), output))
}

pub(super) async fn abort_multipart_upload(
    call: &Call,
    input: dto::AbortMultipartUploadInput,
) -> S3Result<dto::AbortMultipartUploadOutput> {
    Upload::open(call, &input.bucket, &input.key, &input.upload_id).await?.abort(call).await?;
    Ok(dto::AbortMultipartUploadOutput::default())
}

pub(super) async fn list_parts(call: &Call, input: dto::ListPartsInput) -> S3Result<dto::ListPartsOutput> {
    let (limit, after) = (Query::new(call, input.max_parts).await?.limit, input.part_number_marker.unwrap_or(0));
    let upload = Upload::open(call, &input.bucket, &input.key, &input.upload_id).await?;
    let mut parts: Vec<_> = upload.parts(call, after).take(limit + 1).map_ok(describe_part).try_collect().await?;
    let is_truncated = parts.len() > limit && limit > 0;
    parts.truncate(limit);
    let dto::MultipartUpload { initiator, owner, storage_class, checksum_algorithm, upload_id, .. } = describe(&upload);
    Ok(dto::ListPartsOutput {
        bucket: Some(input.bucket),
        key: Some(input.key),
        max_parts: limit.try_into().ok(),
        part_number_marker: Some(after),
        next_part_number_marker: parts.last().and_then(|part| part.part_number),
        is_truncated: Some(is_truncated),
        parts: Some(parts),
        upload_id,
        initiator,
        owner,
        storage_class,
        checksum_algorithm,
        ..Default::default()
    })
}

pub(super) async fn list_multipart_uploads(
    call: &Call,
    input: dto::ListMultipartUploadsInput,
) -> S3Result<dto::ListMultipartUploadsOutput> {
    let query = Query::new(call, input.max_uploads).await?;
    call.check_bucket(&input.bucket).await?;
    let key_marker = input.key_marker.unwrap_or_default();
    let id_marker = input.upload_id_marker.filter(|id| !id.is_empty());
    // The first items by key and id. A common prefix has no id.
    let (mut page, mut is_truncated) = (BTreeMap::new(), false);
    let mut all = Upload::all(call, &input.bucket).await?;
    while let Some(upload) = all.try_next().await? {
        let (key, id) = match query.common_prefix(&upload.manifest.key) {
            Some(prefix) => (prefix.to_owned(), None),
            None => (upload.manifest.key.clone(), Some(upload.id.clone())),
        };
        let is_after_marker = key > key_marker || (key == key_marker && id_marker.is_some() && id > id_marker);
        if is_after_marker && key.starts_with(&query.prefix) {
            page.insert((key, id), describe(&upload));
        }
        if page.len() > query.limit {
            page.pop_last();
            is_truncated = true;
        }
    }
    let next = page.keys().next_back().filter(|_| is_truncated).cloned();
    let (mut uploads, mut prefixes) = (Vec::new(), Vec::new());
    for ((key, id), upload) in page {
        match id {
            Some(_) => uploads.push(dto::MultipartUpload { key: Some(query.encode(&key)), ..upload }),
            None => prefixes.push(query.describe_prefix(&key)),
        }
    }
    Ok(dto::ListMultipartUploadsOutput {
        bucket: Some(input.bucket),
        prefix: Some(query.encode(&query.prefix)),
        delimiter: query.encoded_delimiter(),
        encoding_type: input.encoding_type,
        key_marker: Some(query.encode(&key_marker)),
        upload_id_marker: id_marker,
        max_uploads: query.limit.try_into().ok(),
        is_truncated: Some(next.is_some()),
        next_key_marker: next.as_ref().map(|(key, _)| query.encode(key)),
        next_upload_id_marker: next.and_then(|(_, id)| id),
        uploads: Some(uploads),
        common_prefixes: Some(prefixes),
        request_charged: None,
    })
}

fn describe(upload: &Upload) -> dto::MultipartUpload {
    dto::MultipartUpload {
        upload_id: Some(upload.id.clone()),
        initiated: Some(object::timestamp(upload.initiated)),
        initiator: Some(dto::Initiator { display_name: Some(upload.owner.clone()), id: Some(upload.owner.clone()) }),
        owner: Some(object::owner(&upload.owner)),
        storage_class: Some(dto::StorageClass::from_static(dto::StorageClass::STANDARD)),
        checksum_algorithm: upload.manifest.algorithm.map(|it| dto::ChecksumAlgorithm::from_static(it.name())),
        ..Default::default()
    }
}

fn describe_part(part: Part) -> dto::Part {
    let (length, Part { number, entry, .. }) = (part.length(), part);
    let part = dto::Part {
        part_number: Some(number),
        e_tag: Some(object::etag(&entry)),
        size: length.try_into().ok(),
        last_modified: Some(object::last_modified(&entry)),
        ..Default::default()
    };
    with_checksum!(Receipt::checksum_of(&entry), part)
}
