//! Serves the start of a fetch from the master's preview, so that the store sends only the rest.

use super::{FetchPlan, ResponseBody, handle_store_error, request};
use crate::error::WorkerError;
use crate::master_client::resolve::HeldPreview;
use crate::under_store::fetch::Inner;
use crate::under_store::fetch::shared::SharedFetch;
use bytes::Bytes;
use futures::{StreamExt, stream};
use std::ops::Range;
use ufs::{Layered, Preview};

/// A whole object is verified before it is delivered, and so is held in memory. Beside a larger one, a preview is small
/// enough to be dropped.
const JOINED_BYTES_MAX: u64 = 2 << 20;

/// Returns the content of `range`, or `None` if the store must send all of it.
pub(super) async fn open_body(
    inner: &Inner,
    store: &Layered,
    fetch: &SharedFetch,
    plan: &FetchPlan,
    range: Range<u64>,
) -> Result<Option<ResponseBody>, WorkerError> {
    let Some(HeldPreview { content, file_length }) = inner.resolver.take_preview(plan.block.container(), range.start)
    else {
        return Ok(None);
    };
    let held_end = range.end.min(content.len() as u64);
    let to_index = |offset| usize::try_from(offset).expect("an offset within the preview");
    let start = content.slice(to_index(range.start)..to_index(held_end));
    if held_end == range.end {
        return Ok(Some(buffered(start)));
    }
    let is_whole = range == (0..file_length);
    let Some(version) = plan.origin.fingerprint.as_ref().filter(|_| !is_whole || file_length <= JOINED_BYTES_MAX)
    else {
        return Ok(None);
    };
    let mut rest = request(inner, store, fetch, plan, held_end..range.end).await?;
    if !is_whole {
        let check = rest.checksum.and_then(|checksum| inner.checks.join(plan.block, checksum, range.start));
        return Ok(Some(ResponseBody { stream: rest.body, leftover: start, check }));
    }
    let mut object = start.to_vec();
    while let Some(part) = rest.body.next().await {
        match part {
            Ok(part) => object.extend_from_slice(&part),
            Err(error) => return Err(handle_store_error(inner, plan, error).await),
        }
    }
    let object = Bytes::from(object);
    Ok(Preview::is_intact(store, &object, version, rest.checksum).await.then(|| buffered(object)))
}

fn buffered(content: Bytes) -> ResponseBody {
    ResponseBody { stream: stream::empty().boxed(), leftover: content, check: None }
}
