//! Tells the master which requests may open an object, so that it checks their version. See `design/freshness.md`.

use super::part_range;
use crate::call::{Call, parameter};
use crate::layout::Layout;
use crate::{conditions, object};
use client::files::{Entry, Opening};
use s3s::dto;

/// Classifies a GET by its conditions and its range.
pub(super) fn of_get(call: &Call, range: Option<dto::Range>) -> Option<Opening> {
    // Browsers revalidate public and presigned URLs all the time, and cannot delete anything.
    let is_presigned = || ["X-Amz-Signature", "Signature"].iter().any(|name| parameter(&call.uri, name).is_some());
    if is_revalidation(call) && !call.is_anonymous && !is_presigned() {
        return Some(Opening::Revalidation);
    }
    of_range(call, range)
}

/// Returns whether a request asks for the object only if it has changed.
pub(super) fn is_revalidation(call: &Call) -> bool {
    call.header("if-none-match").is_some() || call.header("if-modified-since").is_some()
}

/// Classifies a range. Only the master knows yet whether a range reaches the end of the object.
fn of_range(call: &Call, range: Option<dto::Range>) -> Option<Opening> {
    // Such a client cannot mix versions.
    if call.header("if-match").is_some_and(|etags| etags != "*") {
        return None;
    }
    Some(match range? {
        dto::Range::Int { first, last } => Opening::Range(first..last.map_or(u64::MAX, |last| last.saturating_add(1))),
        dto::Range::Suffix { .. } => Opening::Suffix,
    })
}

/// Classifies a GET of one part, whose range depends on the known version.
pub(super) fn of_part(call: &Call, entry: &Entry, part: Option<i32>) -> Option<Opening> {
    let number = part?;
    let range = part_range(&Layout::of(entry)?.ranges(), number).ok()?;
    of_range(call, Some(dto::Range::Int { first: range.start, last: range.end.checked_sub(1) }))
}

/// Returns [`Opening::Refusal`] if the response for `entry` would have the status 412 or 416.
pub(super) fn of_refusal(call: &Call, entry: &Entry, range: Option<dto::Range>, part: Option<i32>) -> Option<Opening> {
    let fails_condition = conditions::is_modified(call, conditions::READ, entry).is_err();
    let lacks_range = range.is_some_and(|range| range.check(object::length(entry)).is_err());
    let part_count = || Layout::of(entry).map_or(1, |layout| layout.ranges().len());
    let lacks_part = part.is_some_and(|number| usize::try_from(number).is_ok_and(|number| number > part_count()));
    (fails_condition || lacks_range || lacks_part).then_some(Opening::Refusal)
}
