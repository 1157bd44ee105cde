//! GetObjectTagging, PutObjectTagging and DeleteObjectTagging.

use crate::attributes::Tags;
use crate::call::Call;
use crate::checksum;
use s3s::{S3Result, dto};

pub(super) async fn get_object_tagging(
    call: &Call,
    input: dto::GetObjectTaggingInput,
) -> S3Result<dto::GetObjectTaggingOutput> {
    let Tags(tags) = match call.is_ancestor(&input.bucket, &input.key).await? {
        true => Tags::default(),
        false => call.tags(&call.object(&input.bucket, &input.key).await?).await?,
    };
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
    // A directory above a mounted prefix is an object, but not one that can be changed.
    call.scope(bucket, key).await?;
    call.set_tags(&call.object(bucket, key).await?, tags).await
}
