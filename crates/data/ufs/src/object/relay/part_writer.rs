//! Sends one part to the store while its bytes arrive.
//!
//! The *live* request starts before the part's checksum is known, so only its response can show that the part arrived
//! intact. Its last byte is held back until [`PartWriter::finish`], so an abandoned part never replaces an earlier one.
//! That response has the part's MD5 as its ETag, or repeats the CRC32C from the request's trailer.
//! If the live request fails or is not confirmed, the part is sent again from a buffer, with its MD5.

use super::chunked::{self, Encoder};
use crate::error::{Failure, UfsError, Verb};
use crate::flow::{Role, Watch};
use crate::layered::RequestCost;
use crate::object::bare_tag;
use crate::object::checksum::{Checksum, EtagTracker, md5_of_stream};
use crate::object::multipart::Target;
use crate::object::part::{Part, PartBuffer, to_u64};
use crate::object::request::Call;
use crate::object::transport::{crc32c_of, text};
use crate::upload::UploadBuffers;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use http::HeaderMap;
use http::header::{CONTENT_LENGTH, ETAG, SERVER};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use types::crc::{self, CrcAlgorithm};

/// A larger part is not buffered if the store is known to confirm live requests. After a failure, its sender repeats it.
const BUFFERED_BYTES_MAX: u64 = 128 << 20;
/// The MD5 of a smaller part costs too little to avoid.
const CRC_BYTES_MIN: u64 = 1 << 20;
/// The number of chunks that wait for the live request. More would only use memory outside the budget.
const QUEUED_CHUNKS: usize = 2;
/// How long the store may accept no data before the live request is abandoned.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the store may take to respond after the last byte. A proxy may have buffered the whole part.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether a bucket confirms live requests. It does not if its ETags are no MD5 sums, as with KMS encryption, or if it
/// demands a checksum in advance, as with Object Lock.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::object) enum PartEtags {
    #[default]
    Unknown,
    Confirm,
    /// The store also verifies a CRC32C in a trailer, so nothing else has to compute the MD5.
    ConfirmWithCrc,
    DoNotConfirm,
}

/// A request extension with the body of a live request. Only one attempt can send it.
#[derive(Clone)]
pub(in crate::object) struct LiveBody(Arc<Mutex<mpsc::Receiver<Vec<Bytes>>>>);

impl LiveBody {
    pub fn into_stream(self) -> BoxStream<'static, io::Result<Bytes>> {
        stream::poll_fn(move |context| self.0.lock().poll_recv(context)).flat_map(stream::iter).map(Ok).boxed()
    }
}

/// A part being written. Dropping it leaves the upload unchanged.
pub struct PartWriter {
    target: Arc<Target>,
    number: u64,
    length: u64,
    written_bytes: u64,
    live: Option<LiveRequest>,
    buffer: Option<PartBuffer>,
    /// Set if the live request has a trailer. It keeps computing the CRC after that request has failed.
    encoder: Option<Encoder>,
}

/// A part that the store has received intact.
#[non_exhaustive]
pub struct ConfirmedPart {
    /// The store's ETag, without quotes.
    pub etag: String,
    pub md5: [u8; 16],
}

struct Response {
    etag: String,
    headers: HeaderMap,
}

struct LiveRequest {
    chunks: mpsc::Sender<Vec<Bytes>>,
    /// The end of the body, from the part's last byte on.
    held_back: Vec<Bytes>,
    watch: Watch,
    /// The one task that sends the request.
    task: JoinSet<Result<Response, UfsError>>,
}

impl PartWriter {
    pub(super) fn new(
        target: Arc<Target>,
        number: u64,
        length: u64,
        buffers: Option<Arc<dyn UploadBuffers>>,
    ) -> PartWriter {
        let etags = *target.store.bucket.part_etags.lock();
        let is_live = length > 0 && etags != PartEtags::DoNotConfirm;
        let is_buffered = length <= BUFFERED_BYTES_MAX || matches!(etags, PartEtags::Unknown | PartEtags::DoNotConfirm);
        // If the store refuses the trailer, only a buffer can supply the MD5.
        let has_trailer = etags == PartEtags::ConfirmWithCrc && is_buffered && length >= CRC_BYTES_MIN;
        let encoder = has_trailer.then(|| Encoder::new(length));
        let live = is_live.then(|| LiveRequest::start(Arc::clone(&target), number, length, has_trailer));
        let buffer = is_buffered.then(|| PartBuffer::without_crcs(buffers));
        PartWriter { target, number, length, written_bytes: 0, live, buffer, encoder }
    }

    /// Appends bytes. Waits while the store is behind. After an error or a cancelled call, drop the writer.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), UfsError> {
        self.written_bytes += to_u64(bytes.len());
        if self.written_bytes > self.length {
            return Err(self.length_error());
        }
        if self.live.is_some() && self.written_bytes == to_u64(bytes.len()) {
            // The live request is counted with its first bytes, where the wait is not taken for a stall.
            self.target.store.policy.throttle(types::RateKind::StoreRequests, 1).await;
        }
        self.target.store.policy.throttle(types::RateKind::StoreBandwidth, bytes.len()).await;
        self.target.store.policy.count_written(bytes.len());
        if bytes.is_empty() {
            return Ok(());
        }
        let mut chunk = bytes.clone();
        let last_byte = (self.written_bytes == self.length).then(|| chunk.split_off(chunk.len() - 1));
        let pieces = self.encode(chunk);
        let held_back = last_byte.map(|byte| self.encode(byte));
        if let Some(live) = &mut self.live {
            live.held_back = held_back.unwrap_or_default();
            if !live.send(pieces).await {
                let live = self.live.take().expect("it was just used");
                let cause = live.response(&self.target, Duration::from_secs(1)).await.err();
                self.abandon_live(cause.unwrap_or_else(|| self.length_error()))?;
            }
        }
        self.add_to_buffer(bytes).await.map_err(|failure| self.target.error(failure))
    }

    /// Gives up the buffer if it gets no space, unless there is no live request.
    async fn add_to_buffer(&mut self, mut bytes: Bytes) -> Result<(), Failure> {
        while let Some(buffer) = &mut self.buffer {
            buffer.fill_memory(&mut bytes);
            let spilled = if bytes.is_empty() { Ok(()) } else { buffer.try_spill(&mut bytes).await };
            if bytes.is_empty() {
                break;
            }
            if self.live.is_some() {
                self.buffer = None;
            } else {
                spilled?;
                buffer.wait_for_space().await;
            }
        }
        Ok(())
    }

    fn encode(&mut self, bytes: Bytes) -> Vec<Bytes> {
        match &mut self.encoder {
            Some(encoder) => encoder.encode(bytes),
            None => vec![bytes],
        }
    }

    /// Completes the part, whose content has this MD5, and returns the store's ETag for it.
    ///
    /// Errors: `NotFound` if the upload was completed or aborted.
    pub async fn finish(self, md5: [u8; 16]) -> Result<String, UfsError> {
        Ok(self.confirm(Some(md5)).await?.etag)
    }

    /// Returns whether the store verifies a CRC, so that the caller need not compute the MD5.
    pub fn may_omit_md5(&self) -> bool {
        self.encoder.is_some()
    }

    /// Like [`PartWriter::finish`], with an MD5 that is `None` if [`PartWriter::may_omit_md5`] allows that.
    pub async fn confirm(mut self, md5: Option<[u8; 16]>) -> Result<ConfirmedPart, UfsError> {
        if self.written_bytes != self.length {
            return Err(self.length_error());
        }
        if md5.is_none() && !self.may_omit_md5() {
            return Err(self.target.error(Failure::BadRequest { words: "this part needs its MD5".into() }));
        }
        if let Some(live) = self.live.take() {
            // If the request has ended, its response has the cause.
            live.send(live.held_back.clone()).await;
            let response = live.response(&self.target, RESPONSE_TIMEOUT).await;
            match response.and_then(|response| self.check_response(response, md5)) {
                Ok(confirmed) => return Ok(confirmed),
                Err(error) => self.abandon_live(error)?,
            }
        }
        let part = self.buffer.take().expect("a part without a live request is buffered").take();
        let md5 = match md5 {
            Some(md5) => md5,
            None => self.md5_of_buffered(&part).await?,
        };
        let call = part.attach_with_known_md5(self.target.part_call(self.number), md5);
        let Target { store, key, .. } = &*self.target;
        let _slot = store.policy.wait_for_turn(self.length).await;
        let response = store.policy.run(Verb::Write, key, RequestCost::Part(self.length), || send(&call)).await?;
        Ok(ConfirmedPart { etag: response.etag, md5 })
    }

    /// Fails unless the response to the live request proves that the part is intact, and its ETag is its MD5.
    fn check_response(&self, response: Response, md5: Option<[u8; 16]>) -> Result<ConfirmedPart, UfsError> {
        let Response { etag, headers } = response;
        let unconfirmed = |cause: &str| {
            let words = format!("the response to part {} {cause}; send it again", self.number);
            Err(self.target.error(Failure::Unreachable { words }))
        };
        if let Some(encoder) = &self.encoder
            && crc32c_of(&headers) != Some(chunked::crc_text(encoder.crc32c()).as_str())
        {
            self.record(PartEtags::Confirm);
            return unconfirmed("does not repeat its CRC32C");
        }
        let is_md5 = |stored: &[u8; 16]| match md5 {
            Some(md5) => md5 == *stored,
            // The bucket's default encryption can change at any time.
            None => matches!(EtagTracker::default().checksum_of(&headers), Some(Checksum::Md5(_))),
        };
        let Some(md5) = parse_md5(&etag).filter(is_md5) else {
            self.record(PartEtags::DoNotConfirm);
            return unconfirmed("has an ETag that is not its MD5");
        };
        // A store may take a checksum that the upload has not declared, and then refuse the completion. Nothing could
        // repair that, so only a store that is known to complete such uploads gets one.
        let takes_crcs = self.target.store.bucket.provider.accepts_crc32c && text(&headers, &SERVER) == Some("MinIO");
        let mut etags = self.target.store.bucket.part_etags.lock();
        if matches!(*etags, PartEtags::Unknown | PartEtags::DoNotConfirm) {
            *etags = if takes_crcs { PartEtags::ConfirmWithCrc } else { PartEtags::Confirm };
        }
        Ok(ConfirmedPart { etag, md5 })
    }

    /// Hashes the buffer, and checks that it still has the bytes that were written.
    async fn md5_of_buffered(&self, part: &Part) -> Result<[u8; 16], UfsError> {
        let mut crc32c = crc::digest(CrcAlgorithm::Crc32Iscsi);
        let content = part.clone().into_stream().inspect_ok(|bytes| crc32c.update(bytes));
        let md5 = md5_of_stream(content).await.as_deref().and_then(parse_md5);
        let is_intact = self.encoder.as_ref().is_some_and(|encoder| encoder.crc32c() == crc32c.finalize());
        md5.filter(|_| is_intact).ok_or_else(|| {
            let words = format!("the worker's local disk has damaged part {}; send it again", self.number);
            self.target.error(Failure::Internal { words })
        })
    }

    /// Continues with the buffer after the live request failed with `cause`. Returns `cause` if there is no buffer.
    fn abandon_live(&self, cause: UfsError) -> Result<(), UfsError> {
        if matches!(cause.failure(), Failure::BadRequest { words } if words.contains("Content-MD5")) {
            self.record(PartEtags::DoNotConfirm);
        } else if self.encoder.is_some() && !cause.kind().is_transient() && !cause.is_not_found() {
            // The store or a proxy may object to the trailer, and every part would then be sent twice.
            self.record(PartEtags::Confirm);
        }
        if self.buffer.is_none() {
            return Err(cause);
        }
        tracing::debug!(error = %cause, part = self.number, "sending a part again from its buffer");
        Ok(())
    }

    fn record(&self, etags: PartEtags) {
        *self.target.store.bucket.part_etags.lock() = etags;
    }

    fn length_error(&self) -> UfsError {
        let words = format!("part {} has {} bytes instead of {}", self.number, self.written_bytes, self.length);
        self.target.error(Failure::BadRequest { words })
    }
}

impl LiveRequest {
    /// The request takes no write permit, because a slow sender could hold it for minutes.
    fn start(target: Arc<Target>, number: u64, length: u64, has_trailer: bool) -> LiveRequest {
        let (chunks, body) = mpsc::channel(QUEUED_CHUNKS);
        let mut task = JoinSet::new();
        // Its sender sets the pace, so the request says nothing about the link.
        let watch = Watch::new(target.store.policy.uploads().cloned().map_or(Role::None, Role::Progress));
        task.spawn(watch.scope(async move {
            let mut call = match has_trailer {
                true => chunked::declare(target.part_call(number), length),
                false => target.part_call(number).header(CONTENT_LENGTH, length.to_string()),
            };
            call.extensions.insert(LiveBody(Arc::new(Mutex::new(body))));
            send(&call).await
        }));
        LiveRequest { chunks, held_back: Vec::new(), watch, task }
    }

    /// Queues a chunk. Returns false if the request has ended or stalled.
    async fn send(&self, chunk: Vec<Bytes>) -> bool {
        tokio::select! {
            biased;
            sent = self.chunks.send(chunk) => sent.is_ok(),
            () = self.watch.silent_for(STALL_TIMEOUT) => false,
        }
    }

    async fn response(mut self, target: &Target, limit: Duration) -> Result<Response, UfsError> {
        drop(self.chunks);
        tokio::select! {
            biased;
            ended = self.task.join_next() => match ended {
                Some(Ok(response)) => response,
                _ => Err(target.error(Failure::Internal { words: "the upload of a part was interrupted".into() })),
            },
            () = self.watch.silent_for(limit) => Err(target.error(crate::layered::timed_out(limit.max(STALL_TIMEOUT)))),
        }
    }
}

async fn send(call: &Call<'_>) -> Result<Response, UfsError> {
    let headers = call.send().await?.into_parts().0.headers;
    let etag = text(&headers, &ETAG).map(bare_tag).ok_or_else(|| call.malformed("it has no ETag"))?;
    Ok(Response { etag, headers })
}

fn parse_md5(hex: &str) -> Option<[u8; 16]> {
    u128::from_str_radix(hex, 16).ok().map(u128::to_be_bytes)
}
