//! CopyObject and UploadPartCopy. An object store copies within itself; other data passes through the gateway.

use super::put;
use crate::attributes::{Attributes, Tags};
use crate::buckets::Location;
use crate::call::Call;
use crate::checksum::{Algorithm, with_checksum};
use crate::conditions;
use crate::content::{OPEN_ATTEMPTS, commit_options, keeps_changing, write_error};
use crate::copy_source::CopySource;
use crate::object::{self, Receipt};
use crate::part::StoreCopy;
use crate::upload::Upload;
use client::Freshness;
use client::files::{Begin, Condition, CopyDirectives, Entry, Lookup, Reason};
use s3s::{S3Result, dto, s3_error};
use std::ops::Range;
use types::{ErrorKind, FileId};
use ufs::FOLDER_SUFFIX;

/// Finds the store's current version of a source. A client that moves an object deletes the source next, so a copy of
/// an older, cached version would lose the current one.
const CURRENT: Lookup = Lookup { freshness: Some(Freshness::CURRENT), headers: false, access: None };

/// The parameters of a CopyObject.
struct ObjectCopy<'a> {
    call: &'a Call,
    target: Location,
    condition: Condition,
    new: Attributes,
    new_headers: bool,
    new_tags: bool,
}

pub(super) async fn copy_object(call: &Call, input: dto::CopyObjectInput) -> S3Result<dto::CopyObjectOutput> {
    let new_headers = replaces(call, "x-amz-metadata-directive")?;
    let new_tags = replaces(call, "x-amz-tagging-directive")?;
    let target = call.locate_target(&input.bucket, &input.key).await?;
    let condition = conditions::for_write(call, &target).await?;
    let copy = ObjectCopy { call, target, condition, new: Attributes::of_request(call)?, new_headers, new_tags };
    let source = CopySource::of_request(call).await?;
    let entry = copy.run(&source).await?;
    forget_read(call, &source).await;
    let (e_tag, last_modified) = validators(&entry);
    let result = dto::CopyObjectResult { e_tag, last_modified, ..Default::default() };
    let copy_object_result = Some(with_checksum!(Receipt::checksum_of(&entry), result));
    Ok(dto::CopyObjectOutput { copy_object_result, ..Default::default() })
}

impl ObjectCopy<'_> {
    async fn run(&self, source: &CopySource) -> S3Result<Entry> {
        let ObjectCopy { call, target, new_headers, new_tags, .. } = self;
        let CopySource { bucket, key } = source;
        for _ in 0..OPEN_ATTEMPTS {
            let source = find_source(call, bucket, key, Lookup { headers: true, ..CURRENT }, None).await?;
            let is_in_place = source.status.path == target.path;
            if is_in_place && !new_headers && !new_tags {
                return Err(s3_error!(
                    InvalidRequest,
                    "a copy of an object to itself must replace its metadata or tags"
                ));
            }
            let condition = match self.condition {
                // A change of metadata must not put cached content over a newer object.
                Condition::Any if is_in_place => Condition::Generation(source.status.file),
                condition => condition,
            };
            match Box::pin(self.copy_in_store(&source, condition)).await? {
                StoreCopy::Done(entry) => return Ok(*entry),
                StoreCopy::SourceChanged => continue,
                StoreCopy::Unsupported => {}
            }
            let Some(content) = call.read(&source, 0..object::length(&source)).await? else { continue };
            let attributes = self.attributes(&source, true).await?;
            return put::store(call, target, attributes, condition, content, self.algorithm(&source)?).await;
        }
        Err(keeps_changing(key))
    }

    /// Returns the attributes of the copy. Tags that it keeps are requested from the store only if it `reads_tags`.
    async fn attributes(&self, source: &Entry, reads_tags: bool) -> S3Result<Attributes> {
        let mut attributes = Attributes::of(source);
        attributes.rights = self.call.private_rights(source).await?;
        if self.new_headers {
            attributes.headers.clone_from(&self.new.headers);
        }
        if self.new_tags {
            attributes.tags.clone_from(&self.new.tags);
        } else if reads_tags {
            attributes.tags = self.call.tags_to_copy(source).await?;
        }
        Ok(attributes)
    }

    /// Returns the checksum algorithm of the copy: the request's, or else that of a source that was written whole.
    fn algorithm(&self, source: &Entry) -> S3Result<Option<Algorithm>> {
        let kept = whole_receipt(source).and_then(|receipt| receipt.checksum);
        Ok(Algorithm::of_request(self.call)?.or(kept.map(|checksum| checksum.algorithm)))
    }

    async fn copy_in_store(&self, source: &Entry, condition: Condition) -> S3Result<StoreCopy> {
        let ObjectCopy { call, target, new, .. } = self;
        let receipt = whole_receipt(source);
        let known = receipt.as_ref().and_then(|receipt| receipt.checksum.as_ref());
        let needs_data = self.algorithm(source)? != known.map(|checksum| checksum.algorithm);
        // An empty object may be a marker of another tool, which is no file. A copy in place would keep the cached tags.
        let clears_tags = self.new_tags && new.tags.0.is_empty() && source.status.path == target.path;
        let is_special = object::length(source) == 0 || (clears_tags && !Attributes::of(source).tags.0.is_empty());
        if needs_data || is_special || target.is_marker() || target.key.ends_with(FOLDER_SUFFIX) {
            return Ok(StoreCopy::Unsupported);
        }
        // The store copies the tags that it has, but the source may have more.
        let has_own_tags = source.status.xattr.contains_key(Tags::XATTR);
        let attributes = self.attributes(source, has_own_tags).await?;
        let options = Begin { write: attributes.write_options(), condition, headers: Some(attributes.write_headers()) };
        let tagging = (self.new_tags || has_own_tags).then(|| attributes.tags.to_query());
        let directives = CopyDirectives { replaces_headers: self.new_headers, tagging };
        let commit = commit_options(receipt, &attributes.tags);
        let mut rights = None;
        let copied = match call.files.begin_copy(&target.path, source, options, directives).await {
            Ok(Some(draft)) => {
                rights = call.close_target(&target.path, attributes.rights).await?;
                Box::pin(draft.commit(commit)).await
            }
            Ok(None) => return Ok(StoreCopy::Unsupported),
            Err(error) => Err(error),
        };
        let error = match copied {
            Ok(entry) => {
                call.finish_write(&entry, rights).await;
                return Ok(StoreCopy::Done(Box::new(entry)));
            }
            Err(error) => error,
        };
        match error.reason() {
            Reason::Stale | Reason::NotFound => Ok(StoreCopy::SourceChanged),
            // The store does not say which condition failed, but the client set none on the target.
            Reason::AlreadyExists | Reason::ConditionFailed if self.condition == Condition::Any => {
                Ok(StoreCopy::SourceChanged)
            }
            _ if error.kind() == ErrorKind::Unimplemented => Ok(StoreCopy::Unsupported),
            _ => Err(write_error(call, error)),
        }
    }
}

/// Returns the ETag and checksum that a copy shares with its source. Those of a multipart upload depend on its parts.
fn whole_receipt(source: &Entry) -> Option<Receipt> {
    let etag = Some(object::etag(source).into_value()).filter(|etag| !etag.contains('-'))?;
    Some(Receipt { etag, checksum: Receipt::checksum_of(source), upload: None, layout: None })
}

pub(super) async fn upload_part_copy(
    call: &Call,
    input: dto::UploadPartCopyInput,
) -> S3Result<dto::UploadPartCopyOutput> {
    let source = CopySource::of_request(call).await?;
    let part = copy_part(call, &source, &input).await?;
    forget_read(call, &source).await;
    let (e_tag, last_modified) = validators(&part);
    let result = dto::CopyPartResult { e_tag, last_modified, ..Default::default() };
    let copy_part_result = Some(with_checksum!(Receipt::checksum_of(&part), result));
    Ok(dto::UploadPartCopyOutput { copy_part_result, ..Default::default() })
}

async fn copy_part(call: &Call, source: &CopySource, input: &dto::UploadPartCopyInput) -> S3Result<Entry> {
    let upload = Upload::open(call, &input.bucket, &input.key, &input.upload_id).await?;
    let CopySource { bucket, key } = source;
    let header = input.copy_source_range.as_deref();
    // A client derives its ranges from the length that it was given, so they may not cover another version.
    let known = if header.is_some() { Some(call.object(bucket, key).await?.status.file) } else { None };
    for _ in 0..OPEN_ATTEMPTS {
        let source = find_source(call, bucket, key, CURRENT, known).await?;
        let range = source_range(header, object::length(&source))?;
        if let Some(rights) = call.private_rights(&source).await? {
            Box::pin(upload.restrict(call, rights)).await?;
        }
        match Box::pin(upload.copy_part(call, input.part_number, &source, range.clone())).await? {
            StoreCopy::Done(part) => return Ok(*part),
            StoreCopy::SourceChanged => continue,
            StoreCopy::Unsupported => {}
        }
        if let Some(content) = call.read(&source, range.clone()).await? {
            return upload.write_part(call, input.part_number, content, range.end - range.start).await;
        }
    }
    Err(keeps_changing(key))
}

/// Lets the user delete a source whose current version has been copied, whatever was read before.
async fn forget_read(call: &Call, source: &CopySource) {
    if let Ok(location) = call.locate(&source.bucket, &source.key).await {
        call.shared.guard.forget_user_read(&call.user, &location.path);
    }
}

/// Finds the source, which must meet the request's conditions, and be `known` if that is set.
async fn find_source(call: &Call, bucket: &str, key: &str, lookup: Lookup, known: Option<FileId>) -> S3Result<Entry> {
    let entry = call.object_with(bucket, key, lookup).await?;
    if known.is_some_and(|known| known != entry.status.file) {
        return Err(s3_error!(PreconditionFailed, "the source {key:?} was replaced; start the copy again"));
    }
    if conditions::is_modified(call, conditions::COPY_SOURCE, &entry)? { Ok(entry) } else { Err(conditions::failed()) }
}

fn source_range(header: Option<&str>, length: u64) -> S3Result<Range<u64>> {
    match header.map(dto::Range::parse) {
        None => Ok(0..length),
        Some(Ok(dto::Range::Int { first, last: Some(last) })) if last < length => Ok(first..last + 1),
        Some(_) => Err(s3_error!(InvalidArgument, "the source range must be bytes=FIRST-LAST, within {length} bytes")),
    }
}

fn replaces(call: &Call, directive: &str) -> S3Result<bool> {
    match call.header(directive) {
        None | Some("COPY") => Ok(false),
        Some("REPLACE") => Ok(true),
        Some(_) => Err(s3_error!(InvalidArgument, "{directive} must be COPY or REPLACE")),
    }
}

fn validators(entry: &Entry) -> (Option<dto::ETag>, Option<dto::Timestamp>) {
    (Some(object::etag(entry)), Some(object::last_modified(entry)))
}
