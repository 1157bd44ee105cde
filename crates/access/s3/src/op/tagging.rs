//! GetObjectTagging, PutObjectTagging and DeleteObjectTagging.

use crate::attributes::{Tags, tag_pairs};
use crate::call::Call;
use crate::checksum;
use s3s::{S3Result, dto};

pub(super) async fn get_object_tagging(
    call: &Call,
    input: dto::GetObjectTaggingInput,
) -> S3Result<dto::GetObjectTaggingOutput> {
    let tags = match call.is_ancestor(&input.bucket, &input.key).await? {
        true => Tags::default(),
        false => call.tags(&call.object(&input.bucket, &input.key).await?).await?,
    };
    Ok(dto::GetObjectTaggingOutput { tag_set: tags.into_tag_set(), version_id: None })
}

pub(super) async fn put_object_tagging(
    call: &Call,
    input: dto::PutObjectTaggingInput,
) -> S3Result<dto::PutObjectTaggingOutput> {
    checksum::verify_xml(call)?;
    let tags = Tags::new(tag_pairs(input.tagging))?;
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
