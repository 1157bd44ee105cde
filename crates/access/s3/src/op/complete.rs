//! CompleteMultipartUpload: makes the chosen parts one new generation. The under store joins the parts of a relayed
//! upload, and the gateway streams those of any other.
//!
//! The parts stay until that generation is committed, so a failed completion can be repeated at any gateway.

use super::paging::url_encode;
use crate::buckets::Location;
use crate::call::Call;
use crate::checksum::{Algorithm, Checksum, Hasher, choose_algorithm, md5_hex, with_checksum};
use crate::content::{STREAM_BYTES, Sink};
use crate::error::to_s3;
use crate::layout::Layout;
use crate::object::{self, Receipt};
use crate::part::Part;
use crate::upload::{PARTS_MAX, Upload, map_missing_upload};
use crate::{conditions, full_checksum};
use base64::prelude::{BASE64_STANDARD, Engine};
use client::files::{Entry, Lookup};
use futures::TryStreamExt;
use s3s::{S3Error, S3ErrorCode, S3Result, dto, s3_error};
use types::WriteType;

const PART_BYTES_MIN: u64 = 5 << 20;
/// The memory for one part's metadata.
const ENTRY_BYTES: u64 = 2 << 10;

pub(super) async fn complete_multipart_upload(
    call: &Call,
    input: dto::CompleteMultipartUploadInput,
) -> S3Result<dto::CompleteMultipartUploadOutput> {
    let listed = input.multipart_upload.and_then(|upload| upload.parts).unwrap_or_default();
    check_order(&listed)?;
    let target = call.locate_target(&input.bucket, &input.key).await?;
    let entry = match Box::pin(complete(call, &target, &input.upload_id, &listed)).await {
        Ok(entry) => entry,
        Err(error) => earlier_result(call, &target, &input.upload_id, &listed).await.ok_or(error)?,
    };
    let checksum = Receipt::checksum_of(&entry);
    let output = dto::CompleteMultipartUploadOutput {
        location: Some(format!("/{}/{}", input.bucket, url_encode(&input.key))),
        bucket: Some(input.bucket),
        key: Some(input.key),
        e_tag: Some(object::etag(&entry)),
        checksum_type: checksum.as_ref().map(|checksum| dto::ChecksumType::from_static(checksum.kind())),
        ..Default::default()
    };
    Ok(with_checksum!(checksum, output))
}

fn check_order(listed: &[dto::CompletedPart]) -> S3Result<()> {
    let is_counted = matches!(i32::try_from(listed.len()), Ok(1..=PARTS_MAX));
    if !is_counted || listed.iter().any(|part| part.part_number.is_none()) {
        return Err(s3_error!(MalformedXML, "list between 1 and {PARTS_MAX} parts, each with its number"));
    }
    if !listed.is_sorted_by(|a, b| a.part_number < b.part_number) {
        return Err(s3_error!(InvalidPartOrder, "list the parts in ascending order, each once"));
    }
    Ok(())
}

async fn complete(call: &Call, target: &Location, id: &str, listed: &[dto::CompletedPart]) -> S3Result<Entry> {
    call.exchange.reserve(STREAM_BYTES + listed.len() as u64 * ENTRY_BYTES).await?;
    let upload = Upload::open(call, &target.bucket, &target.key, id).await?;
    let parts = select_parts(call, &upload, listed).await?;
    check_sizes(call, &parts)?;
    let (algorithm, composite) = (choose_algorithm(call, upload.manifest.algorithm)?, upload.manifest.composite);
    let condition = conditions::for_write(call, target).await?;
    // The store has the parts of a relayed upload, even if a new write of the key would now stay in the cache. The
    // object is cached only if its parts were.
    let write_type = upload.is_relayed.then_some(WriteType::CacheThrough);
    let mut sink = call.begin_as(write_type, target, upload.manifest.attributes.clone(), condition).await?;
    let full_algorithm = algorithm.filter(|_| !composite);
    let full = if upload.is_relayed {
        combine_checksums(full_algorithm, &parts)?
    } else {
        stream_parts(call, &parts, full_algorithm, &mut sink).await?
    };
    let checksum = if composite { composite_checksum(algorithm, &parts) } else { full };
    checksum.iter().try_for_each(|checksum| checksum.verify(call))?;
    let layout = layout_of(&parts, composite);
    let receipt = Receipt { etag: multipart_etag(listed), checksum, upload: Some(id.to_owned()), layout };
    if upload.is_relayed {
        return match join_in_store(call, upload, &parts, sink, receipt).await {
            Err(error) => Err(Box::pin(distinguish_conflict(call, target, error)).await),
            joined => joined,
        };
    }
    let entry = sink.commit(call, receipt).await?;
    upload.remove_completed(call, None).await;
    Ok(entry)
}

/// Writes the parts to `sink`, and returns their checksum.
async fn stream_parts(
    call: &Call,
    parts: &[Part],
    algorithm: Option<Algorithm>,
    sink: &mut Sink,
) -> S3Result<Option<Checksum>> {
    let mut hasher = Hasher::new(algorithm);
    for part in parts {
        let content = call.read(&part.entry, 0..part.length()).await?.ok_or_else(|| invalid_part(part.number))?;
        sink.append(content, |chunk| hasher.update(chunk)).await?;
    }
    Ok(hasher.finish())
}

/// Completes the store's upload as the content of `sink`.
async fn join_in_store(
    call: &Call,
    upload: Upload,
    parts: &[Part],
    mut sink: Sink,
    receipt: Receipt,
) -> S3Result<Entry> {
    let stored = parts.iter().map(|part| part.stored.clone().ok_or_else(|| invalid_part(part.number)));
    let stored = stored.collect::<S3Result<Vec<_>>>()?;
    let is_first_attempt = upload.record_attempt(call).await?;
    let assembly = sink.draft().complete_upload(&upload.directory, &stored, is_first_attempt).await;
    let assembly = assembly.map_err(|error| map_missing_upload(to_s3(error)))?;
    // The store may have lost the upload to a lifecycle rule.
    let committed = sink.commit(call, receipt).await.map_err(map_missing_upload);
    match &committed {
        Ok(_) => upload.remove_completed(call, Some(assembly)).await,
        Err(error) if *error.code() == S3ErrorCode::NoSuchUpload => upload.forget_attempt(call).await,
        Err(_) => {}
    }
    committed
}

/// Reports a failed precondition as a conflict if the condition still holds. A client that is wrongly told that the
/// object exists would never send it again.
async fn distinguish_conflict(call: &Call, target: &Location, error: S3Error) -> S3Error {
    if *error.code() == S3ErrorCode::PreconditionFailed && conditions::for_write(call, target).await.is_ok() {
        return s3_error!(ConditionalRequestConflict, "a concurrent request voided the upload; start a new one");
    }
    error
}

fn combine_checksums(algorithm: Option<Algorithm>, parts: &[Part]) -> S3Result<Option<Checksum>> {
    let Some(algorithm) = algorithm else { return Ok(None) };
    let checksum = full_checksum::of_parts(algorithm, parts).ok_or_else(|| {
        s3_error!(InvalidRequest, "a {} checksum must be requested when the upload is created", algorithm.name())
    })?;
    Ok(Some(checksum))
}

/// Returns the object if this completion has succeeded before, and the client only missed the response.
async fn earlier_result(call: &Call, target: &Location, id: &str, listed: &[dto::CompletedPart]) -> Option<Entry> {
    let entry = call.find(target, Lookup::default()).await.ok()??;
    let receipt = Receipt::of(&entry)?;
    (receipt.upload? == id && receipt.etag == multipart_etag(listed)).then_some(entry)
}

/// Finds the stored part for each listed one. Both are in ascending order.
async fn select_parts(call: &Call, upload: &Upload, listed: &[dto::CompletedPart]) -> S3Result<Vec<Part>> {
    let (mut stored, mut selected) = (upload.parts(call, 0), Vec::with_capacity(listed.len()));
    while let Some(wanted) = listed.get(selected.len()) {
        let wanted_number = wanted.part_number.unwrap_or_default();
        match stored.try_next().await? {
            Some(part) if part.number < wanted_number => {}
            Some(part) if part.number == wanted_number && matches(wanted, &part.entry) => selected.push(part),
            _ => return Err(invalid_part(wanted_number)),
        }
    }
    Ok(selected)
}

fn matches(listed: &dto::CompletedPart, stored: &Entry) -> bool {
    let dto::CompletedPart {
        checksum_crc32, checksum_crc32c, checksum_crc64nvme, checksum_sha1, checksum_sha256, ..
    } = listed;
    let claimed = [checksum_crc32, checksum_crc32c, checksum_crc64nvme, checksum_sha1, checksum_sha256];
    let actual = Checksum::fields(Receipt::checksum_of(stored).as_ref());
    listed.e_tag == Some(object::etag(stored))
        && claimed.into_iter().zip(&actual).all(|(claimed, actual)| claimed.is_none() || claimed == actual)
}

fn check_sizes(call: &Call, parts: &[Part]) -> S3Result<()> {
    if let Some(Part { number, .. }) = parts.iter().rev().skip(1).find(|part| part.length() < PART_BYTES_MIN) {
        return Err(s3_error!(EntityTooSmall, "part {number} is below 5 MiB, which only the last part may be"));
    }
    let total: u64 = parts.iter().map(Part::length).sum();
    if call.header("x-amz-mp-object-size").is_some_and(|expected| expected.parse() != Ok(total)) {
        return Err(s3_error!(InvalidRequest, "the parts have {total} bytes, which differs from x-amz-mp-object-size"));
    }
    Ok(())
}

/// Returns the MD5 of the parts' MD5s and their number, as S3 does.
fn multipart_etag(listed: &[dto::CompletedPart]) -> String {
    let digests = listed.iter().filter_map(|part| hex::decode(part.e_tag.as_ref()?.value()).ok());
    format!("{}-{}", md5_hex(&digests.flatten().collect::<Vec<u8>>()), listed.len())
}

fn composite_checksum(algorithm: Option<Algorithm>, parts: &[Part]) -> Option<Checksum> {
    let mut hasher = Hasher::new(algorithm);
    for part in parts {
        hasher.update(&BASE64_STANDARD.decode(Receipt::checksum_of(&part.entry)?.value).ok()?);
    }
    hasher.finish().map(|checksum| Checksum { value: format!("{}-{}", checksum.value, parts.len()), ..checksum })
}

/// Keeps the parts' checksums only if a client needs them to verify the object's.
fn layout_of(parts: &[Part], is_composite: bool) -> Option<Layout> {
    let lengths: Vec<u64> = parts.iter().map(Part::length).collect();
    let checksum = |part: &Part| Some(Receipt::checksum_of(&part.entry).filter(|_| is_composite)?.value);
    let checksums: Option<Vec<String>> = parts.iter().map(checksum).collect();
    Layout::new(&lengths, checksums.unwrap_or_default())
}

fn invalid_part(number: i32) -> S3Error {
    s3_error!(InvalidPart, "part {number} is missing, or has another ETag or checksum; upload it again")
}
