//! GetObject and HeadObject.

mod early_read;
mod opening;
mod paced;

use crate::attributes::{Attributes, CONTENT_HEADERS};
use crate::call::{Call, parameters};
use crate::content::{Content, OPEN_ATTEMPTS, keeps_changing};
use crate::layout::Layout;
use crate::object::{self, Receipt};
use crate::{conditions, error, storage};
use client::Freshness;
use client::files::{Entry, Lookup, Opening};
use futures::TryStreamExt;
use http::{HeaderValue, StatusCode};
use http_body_util::StreamBody;
use hyper::body::Frame;
use s3s::{S3Result, dto, s3_error};
use std::ops::Range;
use std::slice;
use std::time::Duration;
use tokio::time::Instant;
use ufs::PrefetchKind;

/// How often a download tells the stale-read guard that it is still running. All requests share the guard's lock.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

pub(super) async fn get_object(call: &Call, input: dto::GetObjectInput) -> S3Result<dto::GetObjectOutput> {
    let is_revalidation = opening::is_revalidation(call);
    let reads_start = !is_revalidation && call.header("range").is_none_or(|range| range.starts_with("bytes=0-"));
    for _ in 0..OPEN_ATTEMPTS {
        let opening = opening::of_get(call, input.range);
        let (mut entry, early) = if reads_start {
            (call.open_to_read(&input.bucket, &input.key, opening).await?, None)
        } else if is_revalidation || !PrefetchKind::EarlyRead.is_enabled() {
            (call.open(&input.bucket, &input.key, opening).await?, None)
        } else {
            early_read::look_up(call, &input, opening).await?
        };
        let refusal = opening::of_refusal(call, &entry, input.range, input.part_number);
        if let Some(opening) = refusal.or_else(|| opening::of_part(call, &entry, input.part_number)) {
            entry = Box::pin(call.open(&input.bucket, &input.key, Some(opening))).await?;
        }
        let selection = Selection::new(call, &entry, input.range, input.part_number)?;
        let content = match early.and_then(|early| early.into_content_of(&entry, &selection.range)) {
            Some(content) => Some(content),
            None => paced::read(call, &entry, selection.range.clone()).await?,
        };
        if let Some(content) = content {
            call.shared.guard.record_user_read(&call.user, &entry);
            selection.set_headers(call, &entry);
            return Ok(dto::GetObjectOutput { body: Some(response_body(call, entry, content)), ..Default::default() });
        }
    }
    Err(keeps_changing(&input.key))
}

pub(super) async fn head_object(call: &Call, input: dto::HeadObjectInput) -> S3Result<dto::HeadObjectOutput> {
    let mut entry = status(call, &input.bucket, &input.key, input.range, input.part_number).await?;
    // Clients poll for the end of a restore, which changes neither the ETag nor the listing.
    if storage::is_archived(&entry) {
        let lookup = Lookup { freshness: Some(Freshness::CURRENT), headers: true, access: None };
        entry = call.object_with(&input.bucket, &input.key, lookup).await?;
    }
    Selection::new(call, &entry, input.range, input.part_number)?.set_headers(call, &entry);
    Ok(dto::HeadObjectOutput::default())
}

/// Looks up an object for a request that returns no content.
pub(super) async fn status(
    call: &Call,
    bucket: &str,
    key: &str,
    range: Option<dto::Range>,
    part: Option<i32>,
) -> S3Result<Entry> {
    let entry = call.open(bucket, key, Some(Opening::Status)).await?;
    match opening::of_refusal(call, &entry, range, part) {
        Some(refusal) => Box::pin(call.open(bucket, key, Some(refusal))).await,
        None => Ok(entry),
    }
}

/// The bytes and header overrides that a request selects.
struct Selection {
    range: Range<u64>,
    is_partial: bool,
    /// The number of parts, if the request selects one part of a multipart object.
    part_count: Option<usize>,
    overrides: Vec<(String, String)>,
}

impl Selection {
    fn new(call: &Call, entry: &Entry, range: Option<dto::Range>, part: Option<i32>) -> S3Result<Selection> {
        let overrides = overrides(call)?;
        if !conditions::is_modified(call, conditions::READ, entry)? {
            set_validators(call, entry);
            return Err(s3_error!(NotModified));
        }
        let length = object::length(entry);
        let range = range.filter(|_| conditions::allows_range(call, entry));
        let is_whole = range.is_none() && part.is_none();
        let parts = part.and_then(|_| Layout::of(entry)).map(|layout| layout.ranges());
        let range = match (range, part) {
            (None, None) => 0..length,
            (Some(range), None) => range.check(length).map_err(|_| {
                call.exchange.set_header("content-range", &format!("bytes */{length}"));
                let error = s3_error!(InvalidRange, "the range is outside the object, which has {length} bytes");
                let fields =
                    vec![("RangeRequested", range.to_header_string()), ("ActualObjectSize", length.to_string())];
                error::with_fields(error, fields)
            })?,
            (Some(_), Some(_)) => return Err(s3_error!(InvalidRequest, "use either Range or partNumber")),
            (None, Some(number)) => part_range(parts.as_deref().unwrap_or(slice::from_ref(&(0..length))), number)?,
        };
        let is_partial = !is_whole && !range.is_empty();
        Ok(Selection { range, is_partial, part_count: parts.map(|parts| parts.len()), overrides })
    }

    fn set_headers(self, call: &Call, entry: &Entry) {
        let set = |name: &str, value: &str| call.exchange.set_header(name, value);
        let (Range { start, end }, Attributes { headers, tags, .. }) = (self.range, Attributes::of(entry));
        set_validators(call, entry);
        set("accept-ranges", "bytes");
        set("content-length", &(end - start).to_string());
        set("content-type", if entry.status.folder { "application/x-directory" } else { "binary/octet-stream" });
        headers.into_iter().chain(self.overrides).for_each(|(name, value)| set(&name, &value));
        if !tags.0.is_empty() {
            set("x-amz-tagging-count", &tags.0.len().to_string());
        }
        entry.storage.iter().for_each(|(name, value)| set(name, value));
        if let Some(count) = self.part_count {
            set("x-amz-mp-parts-count", &count.to_string());
        }
        if self.is_partial {
            set("content-range", &format!("bytes {start}-{}/{}", end - 1, entry.status.length));
        } else if self.part_count.is_none()
            && call.header("x-amz-checksum-mode").is_some_and(|mode| mode.eq_ignore_ascii_case("ENABLED"))
            && let Some(checksum) = Receipt::checksum_of(entry)
        {
            set(&checksum.algorithm.header(), &checksum.value);
            set("x-amz-checksum-type", checksum.kind());
        }
    }
}

fn part_range(parts: &[Range<u64>], number: i32) -> S3Result<Range<u64>> {
    let index = usize::try_from(number).ok().and_then(|number| number.checked_sub(1));
    index.and_then(|index| parts.get(index)).cloned().ok_or_else(|| {
        let message = format!("the part number must be between 1 and {}", parts.len());
        let error = error::custom("InvalidPartNumber", StatusCode::RANGE_NOT_SATISFIABLE, message);
        let fields = vec![("PartNumberRequested", number.to_string()), ("ActualPartCount", parts.len().to_string())];
        error::with_fields(error, fields)
    })
}

/// Returns the headers given as `response-*` parameters.
fn overrides(call: &Call) -> S3Result<Vec<(String, String)>> {
    let mut overrides = Vec::new();
    for (parameter, value) in parameters(&call.uri) {
        let Some(name) = parameter.strip_prefix("response-").filter(|name| CONTENT_HEADERS.contains(name)) else {
            continue;
        };
        if call.is_anonymous || HeaderValue::from_bytes(value.as_bytes()).is_err() {
            return Err(s3_error!(InvalidRequest, "{parameter} needs a signed request and a valid header value"));
        }
        overrides.push((name.to_owned(), value.into_owned()));
    }
    Ok(overrides)
}

fn set_validators(call: &Call, entry: &Entry) {
    call.exchange.set_header("etag", &format!("\"{}\"", object::etag(entry).value()));
    let mut date = Vec::new();
    if object::last_modified(entry).format(dto::TimestampFormat::HttpDate, &mut date).is_ok() {
        call.exchange.set_header("last-modified", &String::from_utf8_lossy(&date));
    }
}

/// An error in `content` closes the connection, so the client sees a short body.
fn response_body(call: &Call, entry: Entry, content: Content) -> dto::StreamingBlob {
    let (exchange, sent) = (call.exchange.clone(), call.shared.metrics.sent_bytes.clone());
    let content = content.inspect_err(|error| tracing::warn!(error = ?error.message(), "an S3 download failed"));
    let shared = call.shared.clone();
    let user = call.user.clone();
    let mut recorded_at = Instant::now();
    let frames = content.map_ok(move |chunk| {
        if recorded_at.elapsed() >= PROGRESS_INTERVAL {
            recorded_at = Instant::now();
            shared.guard.record_user_progress(&user, &entry.status.path);
        }
        sent.inc_by(chunk.len() as u64);
        Frame::data(exchange.attach(chunk))
    });
    s3s::Body::http_body_unsync(StreamBody::new(frames)).into()
}
