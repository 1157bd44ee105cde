//! GetBucketTagging, PutBucketTagging and DeleteBucketTagging. The tags are an extended attribute of the bucket's
//! directory, and never reach the store.

use crate::attributes::{Tags, tag_pairs};
use crate::call::Call;
use crate::checksum;
use crate::error::{self, to_s3};
use client::files::{Lookup, Reason, XattrMode};
use http::StatusCode;
use s3s::{S3Result, dto};
use types::{GfsPath, Right};

const XATTR: &str = "s3.bucket-tags";
const TAGS_MAX: usize = 50;

pub(super) async fn get_bucket_tagging(
    call: &Call,
    input: dto::GetBucketTaggingInput,
) -> S3Result<dto::GetBucketTaggingOutput> {
    let path = directory(call, &input.bucket).await?;
    let lookup = Lookup { access: Some(Right::READ), ..Lookup::default() };
    let entry = call.files.entry_with(&path, lookup).await.map_err(to_s3)?;
    match entry.status.xattr.get(XATTR).and_then(|json| serde_json::from_slice::<Tags>(json).ok()) {
        Some(tags) => Ok(dto::GetBucketTaggingOutput { tag_set: tags.into_tag_set() }),
        None => Err(error::custom("NoSuchTagSet", StatusCode::NOT_FOUND, format!("{} has no tags", input.bucket))),
    }
}

pub(super) async fn put_bucket_tagging(
    call: &Call,
    input: dto::PutBucketTaggingInput,
) -> S3Result<dto::PutBucketTaggingOutput> {
    checksum::verify_xml(call)?;
    let tags = Tags::at_most(TAGS_MAX, tag_pairs(input.tagging))?;
    replace(call, &input.bucket, tags).await.map(|()| Default::default())
}

pub(super) async fn delete_bucket_tagging(
    call: &Call,
    input: dto::DeleteBucketTaggingInput,
) -> S3Result<dto::DeleteBucketTaggingOutput> {
    replace(call, &input.bucket, Tags::default()).await.map(|()| Default::default())
}

async fn replace(call: &Call, bucket: &str, tags: Tags) -> S3Result<()> {
    let path = directory(call, bucket).await?;
    let changed = match tags.encode() {
        Some(value) => call.files.set_xattr(&path, XATTR, &value, XattrMode::Any).await,
        None => call.files.remove_xattr(&path, XATTR).await,
    };
    changed.or_else(|error| if error.reason() == Reason::NoAttribute { Ok(()) } else { Err(to_s3(error)) })
}

/// Errors: `AccessDenied` for a store's bucket of which only a prefix is mounted.
async fn directory(call: &Call, bucket: &str) -> S3Result<GfsPath> {
    Ok(call.locate_target(bucket, "").await?.root)
}
