//! Object tags, which are kept in an extended attribute.

use crate::attributes::{Attributes, Tags};
use crate::call::Call;
use crate::checksum;
use crate::error::to_s3;
use client::files::{Reason, XattrMode};
use s3s::{S3Result, dto};

pub(super) async fn get_object_tagging(
    call: &Call,
    input: dto::GetObjectTaggingInput,
) -> S3Result<dto::GetObjectTaggingOutput> {
    let Tags(tags) = Attributes::of(&call.object(&input.bucket, &input.key).await?).tags;
    let tag_set = tags.into_iter().map(|(key, value)| dto::Tag { key: Some(key), value: Some(value) }).collect();
    Ok(dto::GetObjectTaggingOutput { tag_set, version_id: None })
}

pub(super) async fn put_object_tagging(
    call: &Call,
    input: dto::PutObjectTaggingInput,
) -> S3Result<dto::PutObjectTaggingOutput> {
    checksum::verify_xml(call)?;
    let pair = |tag: dto::Tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default());
    let tags = Tags::new(input.tagging.tag_set.into_iter().map(pair))?;
    replace(call, &input.bucket, &input.key, tags).await.map(|()| Default::default())
}

pub(super) async fn delete_object_tagging(
    call: &Call,
    input: dto::DeleteObjectTaggingInput,
) -> S3Result<dto::DeleteObjectTaggingOutput> {
    replace(call, &input.bucket, &input.key, Tags::default()).await.map(|()| Default::default())
}

async fn replace(call: &Call, bucket: &str, key: &str, tags: Tags) -> S3Result<()> {
    let path = call.object(bucket, key).await?.status.path;
    let changed = match tags.encode() {
        Some(value) => call.files.set_xattr(&path, Tags::XATTR, &value, XattrMode::Any).await,
        None => call.files.remove_xattr(&path, Tags::XATTR).await,
    };
    changed.or_else(|error| if error.reason() == Reason::NoAttribute { Ok(()) } else { Err(to_s3(error)) })
}
