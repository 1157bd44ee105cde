//! PutObject.

use crate::attributes::Attributes;
use crate::buckets::Location;
use crate::call::Call;
use crate::checksum::{Digests, with_checksum};
use crate::conditions;
use crate::content::{Content, marker_with_content};
use crate::error::{key_conflict, to_s3};
use crate::object::{self, Receipt};
use client::MakeDirectory;
use client::files::{Condition, Entry, Reason};
use futures::TryStreamExt;
use s3s::{S3Result, dto};

pub(super) async fn put_object(call: &Call, input: dto::PutObjectInput) -> S3Result<dto::PutObjectOutput> {
    let attributes = Attributes::of_request(call)?;
    let target = call.locate_target(&input.bucket, &input.key).await?;
    let condition = conditions::for_write(call, &target).await?;
    let entry = store(call, &target, attributes, condition, call.receive(input.body).await?).await?;
    let output = dto::PutObjectOutput { e_tag: Some(object::etag(&entry)), ..Default::default() };
    Ok(with_checksum!(Receipt::checksum_of(&entry), output))
}

/// Writes a file, or makes a directory if the key ends in a slash.
pub(super) async fn store(
    call: &Call,
    target: &Location,
    attributes: Attributes,
    condition: Condition,
    mut content: Content,
) -> S3Result<Entry> {
    let digests = Digests::new(call, None)?;
    if !target.is_marker() {
        return call.begin(target, attributes, condition).await?.store(call, content, digests).await;
    }
    if content.try_next().await?.is_some() {
        return Err(marker_with_content(target));
    }
    digests.finish(call)?;
    let allow_exists = condition != Condition::Absent;
    let options = MakeDirectory { recursive: true, allow_exists, mode: call.directory_mode() };
    call.files.make_directory(&target.path, options).await.map_err(|error| match error.reason() {
        Reason::AlreadyExists if allow_exists => key_conflict(&error.to_string()),
        _ => to_s3(error),
    })
}
