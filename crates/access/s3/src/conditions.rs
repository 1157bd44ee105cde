//! Evaluates conditional headers, in the order of RFC 9110, section 13.2.2.

use crate::buckets::Location;
use crate::call::Call;
use crate::{error, object, unsupported};
use client::Freshness;
use client::files::{Condition, Entry, Lookup};
use s3s::dto::{Timestamp, TimestampFormat};
use s3s::{S3Error, S3Result, s3_error};

/// The names of If-Match, If-Unmodified-Since, If-None-Match and If-Modified-Since.
type Headers = [&'static str; 4];

pub(crate) const READ: Headers = ["if-match", "if-unmodified-since", "if-none-match", "if-modified-since"];
pub(crate) const COPY_SOURCE: Headers = [
    "x-amz-copy-source-if-match",
    "x-amz-copy-source-if-unmodified-since",
    "x-amz-copy-source-if-none-match",
    "x-amz-copy-source-if-modified-since",
];

/// Returns false if the client already has this version. Errors: `PreconditionFailed`.
pub(crate) fn is_modified(call: &Call, headers: Headers, entry: &Entry) -> S3Result<bool> {
    let [if_match, unmodified_since, if_none_match, modified_since] = headers.map(|name| call.header(name));
    let is_newer = |date: &str| Some(object::last_modified(entry) > parse_date(date)?);
    let differs = |etags: &str| !matches(etags, entry);
    if if_match.map(differs).or_else(|| is_newer(unmodified_since?)) == Some(true) {
        return Err(failed_on(headers[usize::from(if_match.is_none())]));
    }
    let differs_weakly = |etags: &str| !matches_weakly(etags, entry);
    Ok(if_none_match.map(differs_weakly).or_else(|| is_newer(modified_since?)).unwrap_or(true))
}

/// Returns false if If-Range names another version, in which case the whole object is sent.
pub(crate) fn allows_range(call: &Call, entry: &Entry) -> bool {
    call.header("if-range").is_none_or(|validator| {
        matches(validator, entry) || parse_date(validator) == Some(object::last_modified(entry))
    })
}

/// Translates the conditions of a write into one that the master checks atomically at commit.
pub(crate) async fn for_write(call: &Call, target: &Location) -> S3Result<Condition> {
    // The client may have read or changed the object directly in the store.
    let current = call.find(target, Lookup { freshness: Some(Freshness::CURRENT), ..Lookup::default() });
    match (call.header("if-match"), call.header("if-none-match")) {
        (None, None) => Ok(Condition::Any),
        (None, Some(etags)) => match current.await? {
            None => Ok(Condition::Absent),
            Some(current) if matches_weakly(etags, &current) => Err(failed_on("if-none-match")),
            Some(current) => Ok(Condition::Generation(current.status.file)),
        },
        (Some(etags), None) => {
            let current = current.await?.ok_or_else(|| object::no_such_key(&target.bucket, &target.key))?;
            if matches(etags, &current) {
                Ok(Condition::Generation(current.status.file))
            } else {
                Err(failed_on("if-match"))
            }
        }
        (Some(_), Some(_)) => Err(unsupported::refusal("both If-Match and If-None-Match on a write")),
    }
}

pub(crate) fn failed() -> S3Error {
    s3_error!(PreconditionFailed, "the object does not meet a condition of the request")
}

/// Names the header in S3's spelling, such as `x-amz-copy-source-If-Match`.
fn failed_on(header: &str) -> S3Error {
    let words = ["If", "None", "Match", "Unmodified", "Since"];
    let spell = |word| words.into_iter().find(|it| it.eq_ignore_ascii_case(word)).unwrap_or(word);
    error::with_fields(failed(), vec![("Condition", header.split('-').map(spell).collect::<Vec<_>>().join("-"))])
}

/// Also accepts the store's ETag, which differs after a multipart upload.
fn matches(etags: &str, entry: &Entry) -> bool {
    let current = [Some(object::etag(entry).into_value()), object::store_etag(entry)];
    let is_current = |etag: &str| current.iter().flatten().any(|own| own == etag.trim().trim_matches('"'));
    etags == "*" || etags.split(',').any(is_current)
}

fn matches_weakly(etags: &str, entry: &Entry) -> bool {
    matches(&etags.replace("W/\"", "\""), entry)
}

fn parse_date(text: &str) -> Option<Timestamp> {
    Timestamp::parse(TimestampFormat::HttpDate, text).ok()
}
