//! Writes to a draft in the background.
//!
//! A task checksums and sends the chunks, while the program produces the next ones and the spool takes its copy. The
//! task's failure is reported by a later call. As long as that copy exists, the task also aborts a draft that would hold
//! up the drain or shutdown of a worker.

use crate::Error;
use crate::files::{Draft, FileError, Reason, Result};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use types::{ErrorKind, GfsPath};

pub(super) const CHUNK_BYTES: u32 = 1 << 20;
/// Enough to keep the program writing while a worker syncs one block and opens the next.
const QUEUED_CHUNKS_MAX: usize = 16;
/// How often the draft's workers are looked up in the client's cached worker list.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A draft, and the data on its way there. Dropping it aborts the draft. After an error or a cancelled call, it must be
/// dropped.
pub struct Pipeline {
    path: GfsPath,
    /// The start of the next chunk.
    buffer: Vec<u8>,
    /// The stream, unless `sender` has it. The mutex is never locked; it only makes the draft `Sync`.
    stream: Mutex<Option<Stream>>,
    sender: Option<Sender>,
}

struct Stream {
    draft: Box<Draft>,
    /// Whether the caller can send all data again.
    is_replaceable: bool,
    next_check: Instant,
}

/// A task that writes queued chunks, and returns the stream when the queue closes.
struct Sender {
    queue: mpsc::Sender<QueuedChunk>,
    task: AbortOnDropHandle<Result<Stream>>,
}

struct QueuedChunk {
    data: Vec<u8>,
    _memory: OwnedSemaphorePermit,
}

impl Pipeline {
    /// Wraps a draft. The caller keeps a copy of all data, until it calls [`Pipeline::make_irreplaceable`].
    pub fn new(draft: Draft) -> Pipeline {
        let path = draft.entry.status.path.clone();
        let stream =
            Stream { draft: Box::new(draft), is_replaceable: true, next_check: Instant::now() + CHECK_INTERVAL };
        Pipeline { path, buffer: Vec::new(), stream: Mutex::new(Some(stream)), sender: None }
    }

    /// Appends `data`. Queued chunks take a permit per byte from `memory`; without them, the caller sends the chunk.
    pub fn write<'a>(&'a mut self, mut data: &'a [u8], memory: &'a Arc<Semaphore>) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let chunk_bytes = crate::units::to_usize(CHUNK_BYTES.into());
            while let Some((head, tail)) = data.split_at_checked(chunk_bytes - self.buffer.len()) {
                self.buffer.extend_from_slice(head);
                let chunk = std::mem::take(&mut self.buffer);
                if let Ok(permit) = memory.clone().try_acquire_many_owned(CHUNK_BYTES) {
                    self.enqueue(QueuedChunk { data: chunk, _memory: permit }).await?;
                } else {
                    let mut stream = self.take_stream().await?;
                    stream.write(&chunk).await?;
                    self.sender = Some(Sender::start(stream));
                }
                self.buffer.reserve_exact(chunk_bytes);
                data = tail;
            }
            self.buffer.extend_from_slice(data);
            Ok(())
        })
    }

    /// Waits until the queued chunks are sent. If that succeeds, the caller may drop its copy of the data.
    pub async fn make_irreplaceable(&mut self) -> Result<()> {
        let mut stream = self.take_stream().await?;
        stream.check_holders().await?;
        *self.stream.get_mut() = Some(Stream { is_replaceable: false, ..stream });
        Ok(())
    }

    /// Returns the draft once it has all data.
    pub fn finish(mut self) -> BoxFuture<'static, Result<Box<Draft>>> {
        Box::pin(async move {
            let mut stream = self.take_stream().await?;
            stream.write(&self.buffer).await?;
            stream.check_holders().await?;
            Ok(stream.draft)
        })
    }

    /// Waits until the queued chunks are sent, and ends the task.
    async fn take_stream(&mut self) -> Result<Stream> {
        let stream = match self.sender.take() {
            Some(Sender { queue, task }) => {
                drop(queue);
                task.await.ok().transpose()?
            }
            None => self.stream.get_mut().take(),
        };
        stream.ok_or_else(|| Error::WriterBroken { path: self.path.to_string() }.into())
    }

    async fn enqueue(&mut self, chunk: QueuedChunk) -> Result<()> {
        if let Some(stream) = self.stream.get_mut().take() {
            self.sender = Some(Sender::start(stream));
        }
        if let Some(sender) = &self.sender
            && sender.queue.send(chunk).await.is_ok()
        {
            return Ok(());
        }
        // The task ends early only with an error.
        self.take_stream().await.map(drop)
    }
}

impl Sender {
    fn start(stream: Stream) -> Sender {
        let (queue, chunks) = mpsc::channel(QUEUED_CHUNKS_MAX);
        Sender { queue, task: AbortOnDropHandle::new(tokio::spawn(stream.run(chunks))) }
    }
}

impl Stream {
    async fn run(mut self, mut chunks: mpsc::Receiver<QueuedChunk>) -> Result<Stream> {
        loop {
            if self.next_check <= Instant::now() {
                if self.is_replaceable && self.draft.data.uses_departing_worker().await {
                    return Err(interrupted(&self.draft.entry.status.path, "its worker is leaving the cluster"));
                }
                self.next_check = Instant::now() + CHECK_INTERVAL;
            }
            match timeout_at(self.next_check, chunks.recv()).await {
                Ok(Some(chunk)) => self.write(&chunk.data).await?,
                Ok(None) => return Ok(self),
                Err(_) => {}
            }
        }
    }

    /// Fails if a finished block is lost and the caller can still send it again.
    async fn check_holders(&mut self) -> Result<()> {
        if self.is_replaceable && self.draft.data.has_lost_block().await {
            return Err(interrupted(&self.draft.entry.status.path, "a worker that holds a part of it has failed"));
        }
        Ok(())
    }

    async fn write(&mut self, data: &[u8]) -> Result<()> {
        match self.draft.write(data).await {
            // The credential of a connection has ended. The next draft finds out whether the client has a new one.
            Err(error) if self.is_replaceable && error.kind() == ErrorKind::Unauthenticated => {
                Err(interrupted(&self.draft.entry.status.path, &error.to_string()))
            }
            written => written,
        }
    }
}

fn interrupted(path: &GfsPath, why: &str) -> FileError {
    super::cannot_continue(path, Reason::Other, ErrorKind::Unavailable, why)
}
