//! Has the store copy the parts of an upload, as many at once as it allows.

use super::form::COPY_PART_FACTOR;
use super::{head, streamed, with_source};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::layered::RequestCost;
use crate::object::multipart::{Multipart, PART_BYTES_MAX, Receipt, Target};
use crate::object::part::to_u64;
use crate::object::provider::Protocol;
use crate::object::{ObjectStore, xml};
use crate::store::COPIED_PREFIX_BYTES_MIN;
use crate::version::ObjectVersion;
use futures::stream::{FuturesUnordered, StreamExt};
use http::StatusCode;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use types::Quirk;

/// A copied prefix has at most this many parts, unless they would exceed the maximum size.
const PREFIX_PARTS_MAX: u64 = 500;
/// A copy that the store has throttled tries one more concurrent part after this many have succeeded.
const PARTS_PER_WIDENING: usize = 16;

struct PartCopy {
    number: u64,
    range: Range<u64>,
}

/// The reaction to a store that throttles a part.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnThrottle {
    /// Retry it like any other request.
    Retry,
    /// Give it back, so that it waits for other parts instead of competing with them.
    Return,
}

enum Outcome {
    Copied(Receipt),
    Throttled(PartCopy),
}

impl Multipart {
    /// Makes these ranges of `source` the first parts. Returns whether the store has throttled any.
    pub(in crate::object) async fn copy_parts(
        &mut self,
        source: &ObjectVersion,
        ranges: Vec<Range<u64>>,
    ) -> Result<bool, UfsError> {
        let target = Arc::clone(self.target());
        let mut waiting: VecDeque<_> = (1..).zip(ranges).map(|(number, range)| PartCopy { number, range }).collect();
        let mut running = FuturesUnordered::new();
        let mut receipts = Vec::new();
        let mut was_throttled = false;
        let width_max = self.fixed_width();
        let mut width = width_max;
        loop {
            while running.len() < width
                && let Some(part) = waiting.pop_front()
            {
                let on_throttle = if width > 1 { OnThrottle::Return } else { OnThrottle::Retry };
                running.push(part.send(&target, source, on_throttle));
            }
            match running.next().await.transpose()? {
                Some(Outcome::Copied(receipt)) => {
                    target.store.bucket.copy_progress.record_part(&target.key);
                    receipts.push(receipt);
                    if receipts.len().is_multiple_of(PARTS_PER_WIDENING) {
                        width = width_max.min(width + 1);
                    }
                }
                Some(Outcome::Throttled(part)) => {
                    // The store has accepted at most the other running parts.
                    width = running.len().max(1);
                    waiting.push_front(part);
                    was_throttled = true;
                }
                None => break,
            }
        }
        self.start_with(receipts);
        Ok(was_throttled)
    }
}

/// Copies one part of an upload that another program drives.
pub(in crate::object) async fn copy_part(
    target: Arc<Target>,
    number: u64,
    source: ObjectVersion,
    range: Range<u64>,
) -> Result<Receipt, UfsError> {
    match (PartCopy { number, range }).send(&target, &source, OnThrottle::Retry).await? {
        Outcome::Copied(receipt) => Ok(receipt),
        Outcome::Throttled(_) => unreachable!("a throttled part is retried"),
    }
}

impl PartCopy {
    async fn send(self, target: &Target, source: &ObjectVersion, on_throttle: OnThrottle) -> Result<Outcome, UfsError> {
        let ObjectStore { bucket, policy } = &target.store;
        if bucket.has(Quirk::NoPartCopy) {
            return Err(target.error(Failure::Unsupported { words: "it cannot copy a part".into() }));
        }
        if bucket.is_seaweedfs()
            && let Some(found) = Box::pin(head(&target.store, &Key::unchecked(&source.key))).await?
        {
            streamed::check_copyable(&target.store, &found).await?;
        }
        let Range { start, end } = self.range;
        let call = with_source(target.part_call(self.number), source);
        let call = call.vendor_header("copy-source-range", format!("bytes={start}-{}", end - 1));
        let send = || async {
            let response = call.open().await?;
            let is_unavailable = response.status() == StatusCode::SERVICE_UNAVAILABLE;
            let is_throttle = |error: &UfsError| is_unavailable || matches!(error.failure(), Failure::Busy { .. });
            let response = match call.receive(response).await {
                Err(error) if on_throttle == OnThrottle::Return && is_throttle(&error) => return Ok(None),
                response => response?,
            };
            Ok(Some(match bucket.provider.protocol {
                Protocol::S3 => call.parse::<xml::Stored>("CopyPartResult", &response)?.e_tag,
                Protocol::Blob => String::new(),
            }))
        };
        let tag = policy.run(Verb::Copy, &target.key, RequestCost::Copy(end - start), send).await;
        if tag.as_ref().is_err_and(UfsError::is_unsupported) {
            bucket.learn(Quirk::NoPartCopy);
        }
        Ok(match tag? {
            Some(tag) => Outcome::Copied(Receipt { number: self.number, tag, crc32c: None, was_resent: false }),
            None => Outcome::Throttled(self),
        })
    }
}

/// Splits the first `length` bytes of an object into parts of almost equal size. More parts follow them, so even
/// the last one must have the minimum size, and most part numbers must stay free.
pub(in crate::object) fn prefix_parts(upload_part_bytes: u64, length: u64) -> impl Iterator<Item = Range<u64>> {
    let preferred_bytes = (upload_part_bytes * COPY_PART_FACTOR).max(COPIED_PREFIX_BYTES_MIN);
    let count = (length / preferred_bytes).clamp(1, PREFIX_PARTS_MAX).max(length.div_ceil(PART_BYTES_MAX));
    let start = move |index: u64| index * (length / count) + index.min(length % count);
    (0..count).map(move |index| start(index)..start(index + 1))
}

/// Like [`prefix_parts`], with exactly equal sizes. Fewer bytes than there are parts remain after the last one.
pub(in crate::object) fn equal_prefix_parts(upload_part_bytes: u64, length: u64) -> impl Iterator<Item = Range<u64>> {
    let count = to_u64(prefix_parts(upload_part_bytes, length).count());
    let size = length / count;
    (0..count).map(move |index| index * size..(index + 1) * size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_a_prefix_cover_it_within_the_limits_of_the_store() {
        for length in [5 << 20, (64 << 20) + 1, (128 << 20) + 1, 1 << 30, (5 << 30) + 1, (5 << 40) - 1] {
            for upload_part_bytes in [5 << 20, 8 << 20, PART_BYTES_MAX] {
                let parts: Vec<Range<u64>> = prefix_parts(upload_part_bytes, length).collect();
                assert!(parts.len() <= 1024 && parts.windows(2).all(|pair| pair[0].end == pair[1].start));
                assert_eq!((parts[0].start, parts[parts.len() - 1].end), (0, length));
                let limits = COPIED_PREFIX_BYTES_MIN..=PART_BYTES_MAX;
                assert!(parts.iter().all(|part| limits.contains(&(part.end - part.start))), "{length}");
                let equal: Vec<Range<u64>> = equal_prefix_parts(upload_part_bytes, length).collect();
                assert!(limits.contains(&equal[0].end) && length - equal[equal.len() - 1].end < 1024, "{length}");
            }
        }
    }
}
