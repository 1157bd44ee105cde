//! GetObjectAttributes.

use crate::call::Call;
use crate::checksum::{Checksum, with_checksum};
use crate::layout::Layout;
use crate::object::{self, Receipt};
use crate::{conditions, storage};
use client::files::Entry;
use s3s::{S3Result, dto, s3_error};

const PAGE_PARTS_MAX: i32 = 1000;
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
    if input.max_parts.into_iter().chain(input.part_number_marker).any(i32::is_negative) {
        return Err(s3_error!(InvalidArgument, "x-amz-max-parts and x-amz-part-number-marker cannot be negative"));
    }
    let entry = super::get::status(call, &input.bucket, &input.key, None, None).await?;
    if !conditions::is_modified(call, conditions::READ, &entry)? {
        return Err(s3_error!(NotModified));
    }
    let wants = |name| wanted.contains(&name);
    Ok(dto::GetObjectAttributesOutput {
        checksum: Receipt::checksum_of(&entry).filter(|_| wants("Checksum")).map(describe),
        e_tag: wants("ETag").then(|| object::etag(&entry)),
        last_modified: Some(object::last_modified(&entry)),
        object_parts: Layout::of(&entry).filter(|_| wants("ObjectParts")).map(|it| page_of_parts(&entry, &it, &input)),
        object_size: object::length(&entry).try_into().ok().filter(|_| wants("ObjectSize")),
        storage_class: wants("StorageClass").then(|| storage::class_of(&entry).to_owned().into()),
        ..Default::default()
    })
}

fn page_of_parts(
    entry: &Entry,
    layout: &Layout,
    input: &dto::GetObjectAttributesInput,
) -> dto::GetObjectAttributesParts {
    let limit = input.max_parts.unwrap_or(PAGE_PARTS_MAX).min(PAGE_PARTS_MAX);
    let after = input.part_number_marker.unwrap_or(0);
    let last = after.saturating_add(limit);
    let algorithm = Receipt::checksum_of(entry).map(|checksum| checksum.algorithm);
    let ranges = layout.ranges();
    let mut parts = Vec::new();
    for (index, (number, range)) in (1..=last).zip(&ranges).enumerate().filter(|(_, (number, _))| *number > after) {
        let value = layout.checksums.get(index).cloned();
        let checksum = algorithm.zip(value).map(|(algorithm, value)| Checksum { algorithm, value });
        let size = (range.end - range.start).try_into().ok();
        parts.push(with_checksum!(checksum, dto::ObjectPart { part_number: Some(number), size, ..Default::default() }));
    }
    let total = i32::try_from(ranges.len()).unwrap_or(i32::MAX);
    dto::GetObjectAttributesParts {
        is_truncated: Some(limit > 0 && last < total),
        max_parts: Some(limit),
        next_part_number_marker: parts.last().and_then(|part| part.part_number),
        part_number_marker: Some(after),
        parts: Some(parts),
        total_parts_count: Some(total),
    }
}

/// Unlike the header of a read, this field does not end in the number of parts.
fn describe(mut checksum: Checksum) -> dto::Checksum {
    let checksum_type = Some(dto::ChecksumType::from_static(checksum.kind()));
    checksum.value.truncate(checksum.value.find('-').unwrap_or(checksum.value.len()));
    with_checksum!(Some(checksum), dto::Checksum { checksum_type, ..Default::default() })
}
