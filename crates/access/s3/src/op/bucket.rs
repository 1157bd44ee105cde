//! Operations on buckets.

use super::paging::PAGE_BYTES;
use crate::buckets::{directory, is_valid_name};
use crate::call::Call;
use crate::error::to_s3;
use crate::{BucketCreation, CREATED_BUCKET_XATTR, object};
use client::Remove;
use client::files::{List, Reason, XattrMode};
use futures::TryStreamExt;
use s3s::{S3Result, dto, s3_error};
use std::collections::BTreeMap;
use types::GfsPath;

const LISTED_BUCKETS_MAX: usize = 10_000;

pub(super) async fn list_buckets(call: &Call, input: dto::ListBucketsInput) -> S3Result<dto::ListBucketsOutput> {
    let Ok(limit @ 1..=LISTED_BUCKETS_MAX) = input.max_buckets.map_or(Ok(LISTED_BUCKETS_MAX), usize::try_from) else {
        return Err(s3_error!(InvalidArgument, "max-buckets must be between 1 and {LISTED_BUCKETS_MAX}"));
    };
    call.exchange.reserve(PAGE_BYTES).await?;
    let (prefix, after) = (input.prefix.clone().unwrap_or_default(), input.continuation_token);
    let options = List { prefix: prefix.clone(), after: after.clone(), ..List::default() };
    let (mut entries, mut found) = (call.entries(GfsPath::root(), options), BTreeMap::new());
    while found.len() <= limit
        && let Some(entry) = entries.try_next().await?
    {
        if entry.status.folder && is_valid_name(entry.status.path.file_name()) {
            found.insert(entry.status.path.file_name().to_owned(), entry.status.created);
        }
    }
    for store in &call.visible_table().await?.stores {
        if store.bucket.starts_with(&prefix) && Some(&store.bucket) > after.as_ref() {
            found.entry(store.bucket.clone()).or_insert(store.created);
        }
    }
    let region = &call.shared.config.region;
    if input.bucket_region.is_some_and(|wanted| wanted != *region) {
        found.clear();
    }
    let describe = |(name, created)| dto::Bucket {
        name: Some(name),
        creation_date: Some(object::timestamp(created)),
        bucket_region: Some(region.clone()),
    };
    Ok(dto::ListBucketsOutput {
        continuation_token: found.keys().nth(limit - 1).filter(|_| found.len() > limit).cloned(),
        buckets: Some(found.into_iter().take(limit).map(describe).collect()),
        owner: Some(object::owner(&call.user)),
        prefix: input.prefix,
    })
}

pub(super) async fn head_bucket(call: &Call, input: dto::HeadBucketInput) -> S3Result<dto::HeadBucketOutput> {
    call.check_bucket(&input.bucket).await?;
    Ok(dto::HeadBucketOutput { bucket_region: Some(call.shared.config.region.clone()), ..Default::default() })
}

pub(super) async fn get_bucket_location(
    call: &Call,
    input: dto::GetBucketLocationInput,
) -> S3Result<dto::GetBucketLocationOutput> {
    call.check_bucket(&input.bucket).await?;
    let region = &call.shared.config.region;
    Ok(dto::GetBucketLocationOutput { location_constraint: (region != "us-east-1").then(|| region.clone().into()) })
}

pub(super) async fn create_bucket(call: &Call, input: dto::CreateBucketInput) -> S3Result<dto::CreateBucketOutput> {
    let name = &input.bucket;
    // Clients create their bucket before an upload, and continue on this code. They may lack write access to `/`.
    if call.check_bucket(name).await.is_ok() {
        return Err(s3_error!(BucketAlreadyOwnedByYou, "the bucket {name} already exists"));
    }
    if !s3s::path::check_bucket_name(name) {
        return Err(s3_error!(InvalidBucketName, "use 3 to 63 lower-case letters, digits, dots and hyphens"));
    }
    let creation = call.shared.config.bucket_creation;
    if creation == BucketCreation::Refuse {
        return Err(s3_error!(
            AccessDenied,
            "{name} is not mounted, and goosefs.proxy.s3.bucket.creation is refuse; mount it with `goosefs ns create`"
        ));
    }
    let path = directory(name)?;
    match call.files.make_directory(&path, call.directory_options()).await {
        Ok(_) if creation == BucketCreation::Warn => warn_about(call, &path).await,
        Ok(_) => {}
        Err(error) if error.reason() == Reason::AlreadyExists => return Err(s3_error!(BucketAlreadyExists, "{error}")),
        Err(error) => return Err(to_s3(error)),
    }
    Ok(dto::CreateBucketOutput { location: Some(path.to_string()) })
}

async fn warn_about(call: &Call, directory: &GfsPath) {
    let bucket = directory.file_name();
    tracing::warn!(
        bucket,
        user = call.user,
        "CreateBucket made a directory in the root store; to use an object store's bucket, mount it with \
         `goosefs ns create`; see goosefs.proxy.s3.bucket.creation"
    );
    if let Err(error) = call.files.set_xattr(directory, CREATED_BUCKET_XATTR, bucket.as_bytes(), XattrMode::Any).await {
        tracing::warn!(bucket, %error, "cannot mark the new bucket, so `fsadmin doctor` will not report it");
    }
}

pub(super) async fn delete_bucket(call: &Call, input: dto::DeleteBucketInput) -> S3Result<dto::DeleteBucketOutput> {
    let (name, path) = (&input.bucket, directory(&input.bucket)?);
    if call.shared.buckets.table(name, "").await?.is_store(name)
        || call.bucket_entry(name, &path).await?.status.mount_point
    {
        return Err(s3_error!(AccessDenied, "{name} is a mounted store; unmount it with `goosefs ns delete`"));
    }
    match call.files.remove(&path, Remove::default()).await {
        Ok(()) => Ok(dto::DeleteBucketOutput {}),
        Err(error) if error.reason() == Reason::NotEmpty => Err(s3_error!(BucketNotEmpty, "{error}")),
        Err(error) => Err(to_s3(error)),
    }
}
