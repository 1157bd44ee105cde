//! The versioning operations, answered as for a bucket that never had versioning: each key has the one version `null`.

use super::list;
use crate::call::Call;
use crate::{error, unsupported};
use http::StatusCode;
use s3s::{S3Result, dto, s3_error};

const VERSION: &str = "null";

pub(super) async fn get_bucket_versioning(
    call: &Call,
    input: dto::GetBucketVersioningInput,
) -> S3Result<dto::GetBucketVersioningOutput> {
    call.check_bucket(&input.bucket).await?;
    Ok(dto::GetBucketVersioningOutput::default())
}

/// Object lock requires versioning. Clean-up code asks for it before it deletes versions.
pub(super) async fn get_object_lock_configuration(
    call: &Call,
    input: dto::GetObjectLockConfigurationInput,
) -> S3Result<dto::GetObjectLockConfigurationOutput> {
    call.check_bucket(&input.bucket).await?;
    let message = "GooseFS buckets have no object lock".to_owned();
    Err(error::custom("ObjectLockConfigurationNotFoundError", StatusCode::NOT_FOUND, message))
}

pub(super) async fn list_object_versions(
    call: &Call,
    input: dto::ListObjectVersionsInput,
) -> S3Result<dto::ListObjectVersionsOutput> {
    let version_marker = input.version_id_marker.filter(|marker| !marker.is_empty());
    unsupported::check_version(version_marker.as_deref())?;
    if version_marker.is_some() && input.key_marker.as_deref().is_none_or(str::is_empty) {
        return Err(s3_error!(InvalidArgument, "version-id-marker needs a key-marker"));
    }
    let objects = dto::ListObjectsInput {
        bucket: input.bucket,
        delimiter: input.delimiter,
        encoding_type: input.encoding_type,
        marker: input.key_marker,
        max_keys: input.max_keys,
        prefix: input.prefix,
        ..Default::default()
    };
    let page = list::list_objects(call, objects).await?;
    Ok(dto::ListObjectVersionsOutput {
        name: page.name,
        prefix: page.prefix,
        delimiter: page.delimiter,
        encoding_type: page.encoding_type,
        max_keys: page.max_keys,
        key_marker: page.marker,
        version_id_marker: Some(version_marker.unwrap_or_default()),
        is_truncated: page.is_truncated,
        next_version_id_marker: page.next_marker.is_some().then(|| VERSION.to_owned()),
        next_key_marker: page.next_marker,
        versions: page.contents.map(|objects| objects.into_iter().map(only_version).collect()),
        common_prefixes: page.common_prefixes,
        ..Default::default()
    })
}

fn only_version(object: dto::Object) -> dto::ObjectVersion {
    dto::ObjectVersion {
        key: object.key,
        version_id: Some(VERSION.to_owned()),
        is_latest: Some(true),
        e_tag: object.e_tag,
        size: object.size,
        last_modified: object.last_modified,
        owner: object.owner,
        storage_class: object.storage_class.map(|class| class.as_str().to_owned().into()),
        ..Default::default()
    }
}
