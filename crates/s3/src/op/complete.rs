//! CompleteMultipartUpload: streams the chosen parts into one new generation.
//!
//! The parts stay until that generation is committed, so a failed completion can be repeated at any gateway.

use super::paging::url_encode;
use crate::buckets::Location;
use crate::call::Call;
use crate::checksum::{Algorithm, Checksum, Hasher, choose_algorithm, md5_hex, with_checksum};
use crate::conditions;
use crate::content::STREAM_BYTES;
use crate::object::{self, Receipt};
use crate::upload::{PARTS_MAX, Upload};
use base64::prelude::{BASE64_STANDARD, Engine};
use client::files::{Entry, Lookup};
use futures::TryStreamExt;
use s3s::{S3Error, S3Result, dto, s3_error};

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
    let mut hasher = Hasher::new(algorithm.filter(|_| !composite));
    let condition = conditions::for_write(call, target).await?;
    let mut sink = call.begin(target, upload.manifest.attributes.clone(), condition).await?;
    for (number, part) in &parts {
        let content = call.read(part, 0..part.status.length).await?.ok_or_else(|| invalid_part(*number))?;
        sink.append(content, |chunk| hasher.update(chunk)).await?;
    }
    let checksum = if composite { composite_checksum(algorithm, &parts) } else { hasher.finish() };
    checksum.iter().try_for_each(|checksum| checksum.verify(call))?;
    let entry =
        sink.commit(call, Receipt { etag: multipart_etag(listed), checksum, upload: Some(id.to_owned()) }).await?;
    if let Err(error) = upload.remove(call).await {
        tracing::warn!(id, error = ?error.message(), "cannot remove the parts of a completed upload; they will expire");
    }
    Ok(entry)
}

/// Returns the object if this completion has succeeded before, and the client only missed the response.
async fn earlier_result(call: &Call, target: &Location, id: &str, listed: &[dto::CompletedPart]) -> Option<Entry> {
    let entry = call.find(target, Lookup::default()).await.ok()??;
    let receipt = Receipt::of(&entry)?;
    (receipt.upload? == id && receipt.etag == multipart_etag(listed)).then_some(entry)
}

/// Finds the stored part for each listed one. Both are in ascending order.
async fn select_parts(call: &Call, upload: &Upload, listed: &[dto::CompletedPart]) -> S3Result<Vec<(i32, Entry)>> {
    let (mut stored, mut selected) = (upload.parts(call, 0), Vec::with_capacity(listed.len()));
    while let Some(wanted) = listed.get(selected.len()) {
        let wanted_number = wanted.part_number.unwrap_or_default();
        match stored.try_next().await? {
            Some((number, _)) if number < wanted_number => {}
            Some((number, part)) if number == wanted_number && matches(wanted, &part) => selected.push((number, part)),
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

fn check_sizes(call: &Call, parts: &[(i32, Entry)]) -> S3Result<()> {
    if let Some((number, _)) = parts.iter().rev().skip(1).find(|(_, part)| part.status.length < PART_BYTES_MIN) {
        return Err(s3_error!(EntityTooSmall, "part {number} is below 5 MiB, which only the last part may be"));
    }
    let total: u64 = parts.iter().map(|(_, part)| part.status.length).sum();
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

fn composite_checksum(algorithm: Option<Algorithm>, parts: &[(i32, Entry)]) -> Option<Checksum> {
    let mut hasher = Hasher::new(algorithm);
    for (_, part) in parts {
        hasher.update(&BASE64_STANDARD.decode(Receipt::checksum_of(part)?.value).ok()?);
    }
    hasher.finish().map(|checksum| Checksum { value: format!("{}-{}", checksum.value, parts.len()), ..checksum })
}

fn invalid_part(number: i32) -> S3Error {
    s3_error!(InvalidPart, "part {number} is missing, or has another ETag or checksum; upload it again")
}
