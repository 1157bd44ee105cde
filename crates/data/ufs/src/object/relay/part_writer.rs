//! Sends one part to the store while its bytes arrive.
//!
//! The *live* request starts before the part's checksum is known, so only its response can show that the part arrived
//! intact. Its last byte is held back until [`PartWriter::finish`], so an abandoned part never replaces an earlier one.
//! If the live request fails or is not confirmed, the part is sent again from a buffer, with its MD5.

use crate::error::{Failure, UfsError, Verb};
use crate::flow::{Role, Watch};
use crate::layered::RequestCost;
use crate::object::bare_tag;
use crate::object::multipart::Target;
use crate::object::part::{PartBuffer, to_u64};
use crate::object::request::Call;
use crate::object::transport::text;
use crate::upload::UploadBuffers;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use http::header::{CONTENT_LENGTH, ETAG};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// A larger part is not buffered if the store is known to confirm live requests. After a failure, its sender repeats it.
const BUFFERED_BYTES_MAX: u64 = 128 << 20;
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
    DoNotConfirm,
}

/// A request extension with the body of a live request. Only one attempt can send it.
#[derive(Clone)]
pub(in crate::object) struct LiveBody(Arc<Mutex<mpsc::Receiver<Bytes>>>);

impl LiveBody {
    pub fn into_stream(self) -> BoxStream<'static, io::Result<Bytes>> {
        stream::poll_fn(move |context| self.0.lock().poll_recv(context)).map(Ok).boxed()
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
}

struct LiveRequest {
    chunks: mpsc::Sender<Bytes>,
    last_byte: Bytes,
    watch: Watch,
    /// The one task that sends the request, and returns the ETag.
    task: JoinSet<Result<String, UfsError>>,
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
        let is_buffered = length <= BUFFERED_BYTES_MAX || etags != PartEtags::Confirm;
        let live = is_live.then(|| LiveRequest::start(Arc::clone(&target), number, length));
        let buffer = is_buffered.then(|| PartBuffer::without_crcs(buffers));
        PartWriter { target, number, length, written_bytes: 0, live, buffer }
    }

    /// Appends bytes. Waits while the store is behind. After an error or a cancelled call, drop the writer.
    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), UfsError> {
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
        if let Some(live) = self.live.as_mut().filter(|_| !bytes.is_empty()) {
            let mut chunk = bytes.clone();
            if self.written_bytes == self.length {
                live.last_byte = chunk.split_off(chunk.len() - 1);
            }
            if !live.send(chunk).await {
                let live = self.live.take().expect("it was just used");
                let cause = live.response(&self.target, Duration::from_secs(1)).await.err();
                self.abandon_live(cause.unwrap_or_else(|| self.length_error()))?;
            }
        }
        let Some(buffer) = &mut self.buffer else { return Ok(()) };
        buffer.fill_memory(&mut bytes);
        if !bytes.is_empty()
            && let Err(error) = buffer.spill(bytes).await
        {
            self.buffer = None;
            if self.live.is_none() {
                let words = format!("buffering a part on the worker's local disk failed: {error}");
                return Err(self.target.error(Failure::Full { words }));
            }
        }
        Ok(())
    }

    /// Completes the part, whose content has this MD5, and returns the store's ETag for it.
    ///
    /// Errors: `NotFound` if the upload was completed or aborted.
    pub async fn finish(mut self, md5: [u8; 16]) -> Result<String, UfsError> {
        if self.written_bytes != self.length {
            return Err(self.length_error());
        }
        if let Some(live) = self.live.take() {
            // If the request has ended, its response has the cause.
            live.send(live.last_byte.clone()).await;
            match live.response(&self.target, RESPONSE_TIMEOUT).await {
                Ok(tag) if u128::from_str_radix(&tag, 16) == Ok(u128::from_be_bytes(md5)) => {
                    self.record(PartEtags::Confirm);
                    return Ok(tag);
                }
                Ok(_) => {
                    self.record(PartEtags::DoNotConfirm);
                    let words = format!("the ETag of part {} is not its MD5; send it again", self.number);
                    self.abandon_live(self.target.error(Failure::Unreachable { words }))?;
                }
                Err(error) => self.abandon_live(error)?,
            }
        }
        let part = self.buffer.take().expect("a part without a live request is buffered").take();
        let call = part.attach_with_known_md5(self.target.part_call(self.number), md5);
        let Target { store, key, .. } = &*self.target;
        let _slot = store.policy.wait_for_turn(self.length).await;
        store.policy.run(Verb::Write, key, RequestCost::Part(self.length), || send(&call)).await
    }

    /// Continues with the buffer after the live request failed with `cause`. Returns `cause` if there is no buffer.
    fn abandon_live(&self, cause: UfsError) -> Result<(), UfsError> {
        if matches!(cause.failure(), Failure::BadRequest { words } if words.contains("Content-MD5")) {
            self.record(PartEtags::DoNotConfirm);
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
    fn start(target: Arc<Target>, number: u64, length: u64) -> LiveRequest {
        let (chunks, body) = mpsc::channel(QUEUED_CHUNKS);
        let mut task = JoinSet::new();
        // Its sender sets the pace, so the request says nothing about the link.
        let watch = Watch::new(target.store.policy.uploads().cloned().map_or(Role::None, Role::Progress));
        task.spawn(watch.scope(async move {
            let mut call = target.part_call(number).header(CONTENT_LENGTH, length.to_string());
            call.extensions.insert(LiveBody(Arc::new(Mutex::new(body))));
            send(&call).await
        }));
        LiveRequest { chunks, last_byte: Bytes::new(), watch, task }
    }

    /// Queues a chunk. Returns false if the request has ended or stalled.
    async fn send(&self, chunk: Bytes) -> bool {
        tokio::select! {
            biased;
            sent = self.chunks.send(chunk) => sent.is_ok(),
            () = self.watch.silent_for(STALL_TIMEOUT) => false,
        }
    }

    async fn response(mut self, target: &Target, limit: Duration) -> Result<String, UfsError> {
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

async fn send(call: &Call<'_>) -> Result<String, UfsError> {
    text(call.send().await?.headers(), &ETAG).map(bare_tag).ok_or_else(|| call.malformed("it has no ETag"))
}
