//! PutObject.

use crate::attributes::Attributes;
use crate::buckets::Location;
use crate::call::Call;
use crate::checksum::{Algorithm, Digests, with_checksum};
use crate::conditions;
use crate::content::{Content, marker_with_content};
use crate::error::{key_conflict, to_s3};
use crate::object::{self, Receipt};
use client::MakeDirectory;
use client::files::{Condition, Entry, Reason};
use futures::TryStreamExt;
use s3s::{S3Result, dto, s3_error};

pub(super) async fn put_object(call: &Call, input: dto::PutObjectInput) -> S3Result<dto::PutObjectOutput> {
    let attributes = Attributes::of_request(call)?;
    if call.is_ancestor(&input.bucket, &input.key).await? && !attributes.has_metadata_or_tags() {
        return put_ancestor(call, input).await;
    }
    let target = call.locate_target(&input.bucket, &input.key).await?;
    let condition = conditions::for_write(call, &target).await?;
    let entry = store(call, &target, attributes, condition, call.receive(input.body).await?, None).await?;
    let output = dto::PutObjectOutput { e_tag: Some(object::etag(&entry)), ..Default::default() };
    Ok(with_checksum!(Receipt::checksum_of(&entry), output))
}

/// Accepts the marker of a directory above mounted prefixes, which exists already. Nothing reaches the store.
async fn put_ancestor(call: &Call, input: dto::PutObjectInput) -> S3Result<dto::PutObjectOutput> {
    let directory = call.object(&input.bucket, &input.key).await?;
    if call.receive(input.body).await?.try_next().await?.is_some() {
        return Err(s3_error!(AccessDenied, "{:?} is above the mounted prefixes, and cannot have content", input.key));
    }
    if !conditions::is_modified(call, conditions::READ, &directory)? {
        return Err(conditions::failed());
    }
    Ok(dto::PutObjectOutput { e_tag: Some(object::etag(&directory)), ..Default::default() })
}

/// Writes a file, or a directory marker if the key ends in a slash. A file gets a checksum of `algorithm`, or else
/// of the request's.
pub(super) async fn store(
    call: &Call,
    target: &Location,
    attributes: Attributes,
    condition: Condition,
    mut content: Content,
    algorithm: Option<Algorithm>,
) -> S3Result<Entry> {
    let digests = Digests::new(call, algorithm)?;
    if !target.is_marker() {
        return call.begin(target, attributes, condition).await?.store(call, content, digests).await;
    }
    if content.try_next().await?.is_some() {
        return Err(marker_with_content(target));
    }
    digests.finish(call)?;
    let allow_exists = condition != Condition::Absent;
    let options = MakeDirectory { recursive: true, allow_exists, ..call.directory_options() };
    call.files.put_marker(&target.path, options, attributes.write_headers()).await.map_err(|error| {
        match error.reason() {
            Reason::AlreadyExists if allow_exists => key_conflict(&error.to_string()),
            _ => to_s3(error),
        }
    })
}
