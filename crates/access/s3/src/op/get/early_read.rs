//! Reads a range while its lookup waits for the object's headers. See `design/prefetching.md`.
//!
//! A listing has no headers, so the first GET of a listed object needs a HEAD too. Only the lookup decides which version
//! is served.

use super::paced;
use crate::call::Call;
use crate::content::Content;
use client::Freshness;
use client::files::{Entry, Lookup, Opening};
use futures::FutureExt;
use s3s::{S3Result, dto};
use std::ops::Range;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::sleep;
use types::FileId;

/// A lookup that takes longer is probably waiting for the store.
const DELAY: Duration = Duration::from_millis(1);
/// Bounds the second lookups in flight, because the master may only be busy.
static LOOKUP_SLOTS: Semaphore = Semaphore::const_new(16);

/// An opened range of the version that the master knew before the lookup.
pub(super) struct EarlyRead {
    file: FileId,
    range: Range<u64>,
    content: Content,
}

impl EarlyRead {
    /// Returns the content if it is `range` of `entry`.
    pub fn into_content_of(self, entry: &Entry, range: &Range<u64>) -> Option<Content> {
        (self.file == entry.status.file && self.range == *range).then_some(self.content)
    }
}

/// Like [`Call::open`], but also opens the requested range if the headers have to be loaded.
pub(super) async fn look_up(
    call: &Call,
    input: &dto::GetObjectInput,
    opening: Option<Opening>,
) -> S3Result<(Entry, Option<EarlyRead>)> {
    let mut lookup = call.open(&input.bucket, &input.key, opening).boxed();
    tokio::select! {
        biased;
        entry = &mut lookup => Ok((entry?, None)),
        Some(known) = known_without_headers(call, input) => {
            tokio::try_join!(lookup, open(call, &known, input.range).map(Ok).boxed())
        }
    }
}

async fn known_without_headers(call: &Call, input: &dto::GetObjectInput) -> Option<Entry> {
    sleep(DELAY).await;
    let _slot = LOOKUP_SLOTS.try_acquire().ok()?;
    let lookup = Lookup { freshness: Some(Freshness::KNOWN), ..Lookup::default() };
    let entry = call.object_with(&input.bucket, &input.key, lookup).boxed().await.ok()?;
    (entry.headers.is_none() && !entry.status.folder).then_some(entry)
}

/// Ignores errors, because the caller then repeats the read and reports them.
async fn open(call: &Call, entry: &Entry, range: Option<dto::Range>) -> Option<EarlyRead> {
    let range = range?.check(entry.status.length).ok()?;
    let content = paced::read(call, entry, range.clone()).await.ok()??;
    Some(EarlyRead { file: entry.status.file, range, content })
}
