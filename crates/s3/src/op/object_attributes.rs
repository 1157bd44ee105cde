//! GetObjectAttributes.

use crate::call::Call;
use crate::checksum::{Checksum, with_checksum};
use crate::conditions;
use crate::object::{self, Receipt};
use s3s::{S3Result, dto, s3_error};

/// `ObjectParts` is accepted and left out, because reads see every object as one part.
const NAMES: [&str; 5] = ["Checksum", "ETag", "ObjectParts", "ObjectSize", "StorageClass"];

pub(super) async fn get_object_attributes(
    call: &Call,
    input: dto::GetObjectAttributesInput,
) -> S3Result<dto::GetObjectAttributesOutput> {
    let lists = input.object_attributes.iter();
    let wanted: Vec<_> = lists.flat_map(|list| list.as_str().split(',')).map(str::trim).collect();
    if let Some(name) = wanted.iter().find(|name| !NAMES.contains(name)) {
        return Err(s3_error!(InvalidArgument, "{name:?} is not an object attribute; use {}", NAMES.join(", ")));
    }
    let entry = call.object(&input.bucket, &input.key).await?;
    if !conditions::is_modified(call, conditions::READ, &entry)? {
        return Err(s3_error!(NotModified));
    }
    let wants = |name| wanted.contains(&name);
    Ok(dto::GetObjectAttributesOutput {
        checksum: Receipt::checksum_of(&entry).filter(|_| wants("Checksum")).map(describe),
        e_tag: wants("ETag").then(|| object::etag(&entry)),
        last_modified: Some(object::timestamp(entry.status.modified)),
        object_size: object::length(&entry).try_into().ok().filter(|_| wants("ObjectSize")),
        storage_class: wants("StorageClass").then(|| dto::StorageClass::from_static(dto::StorageClass::STANDARD)),
        ..Default::default()
    })
}

/// Unlike the header of a read, this field does not end in the number of parts.
fn describe(mut checksum: Checksum) -> dto::Checksum {
    let checksum_type = Some(dto::ChecksumType::from_static(checksum.kind()));
    checksum.value.truncate(checksum.value.find('-').unwrap_or(checksum.value.len()));
    with_checksum!(Some(checksum), dto::Checksum { checksum_type, ..Default::default() })
}
