//! Writes to a draft in the background.
//!
//! The kernel sends a file's writes one at a time. A task therefore checksums and sends the chunks, while the program
//! produces the next ones and the spool takes its copy. The task's failure is reported by a later call.

use super::commit::{Failure, Uploaded};
use crate::budget::{CHUNK_BYTES, Pool, Reservation, to_usize};
use client::files::Draft;
use fuser::Errno;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

/// Enough to keep the program writing while a worker syncs one block and opens the next.
const QUEUED_CHUNKS_MAX: usize = 16;

/// A draft, and the data on its way there. Dropping it aborts the draft. After an error or a cancelled call, it must be
/// dropped.
pub(super) struct Pipeline {
    /// The start of the next chunk.
    buffer: Vec<u8>,
    /// The draft, unless `sender` has it. The mutex is never locked; it only makes the draft `Sync`.
    draft: Mutex<Option<Box<Draft>>>,
    sender: Option<Sender>,
}

/// A task that writes queued chunks, and returns the draft when the queue closes.
struct Sender {
    queue: mpsc::Sender<(Vec<u8>, Reservation)>,
    task: AbortOnDropHandle<Uploaded<Box<Draft>>>,
}

impl Pipeline {
    pub fn new(draft: Draft) -> Pipeline {
        Pipeline { buffer: Vec::new(), draft: Mutex::new(Some(Box::new(draft))), sender: None }
    }

    /// Appends `data`. Queued chunks take their memory from `pool`; while it is empty, the caller sends them itself.
    pub async fn write(&mut self, mut data: &[u8], pool: &Pool) -> Uploaded<()> {
        let chunk_bytes = to_usize(CHUNK_BYTES);
        while let Some((head, tail)) = data.split_at_checked(chunk_bytes - self.buffer.len()) {
            self.buffer.extend_from_slice(head);
            let chunk = std::mem::take(&mut self.buffer);
            match pool.try_reserve(CHUNK_BYTES) {
                Some(memory) => self.enqueue(chunk, memory).await?,
                None => self.drain().await?.write(&chunk).await?,
            }
            self.buffer.reserve_exact(chunk_bytes);
            data = tail;
        }
        self.buffer.extend_from_slice(data);
        Ok(())
    }

    /// Waits until the queued chunks are sent.
    pub async fn drain(&mut self) -> Uploaded<&mut Draft> {
        if let Some(Sender { queue, task }) = self.sender.take() {
            drop(queue);
            let draft = task.await.map_err(|_| Errno::EIO)??;
            *self.draft.get_mut() = Some(draft);
        }
        self.draft.get_mut().as_deref_mut().ok_or(Failure::Final(Errno::EIO))
    }

    /// Returns the draft once it has all data.
    pub async fn finish(mut self) -> Uploaded<Box<Draft>> {
        let rest = std::mem::take(&mut self.buffer);
        self.drain().await?.write(&rest).await?;
        Ok(self.draft.into_inner().expect("a drained pipeline has its draft"))
    }

    async fn enqueue(&mut self, chunk: Vec<u8>, memory: Reservation) -> Uploaded<()> {
        if let Some(draft) = self.draft.get_mut().take() {
            self.sender = Some(Sender::start(draft));
        }
        let queued = self.sender.as_ref().ok_or(Errno::EIO)?.queue.send((chunk, memory)).await;
        // The task ends early only with an error.
        if queued.is_ok() { Ok(()) } else { self.drain().await.map(|_| ()) }
    }
}

impl Sender {
    fn start(mut draft: Box<Draft>) -> Sender {
        let (queue, mut chunks) = mpsc::channel::<(Vec<u8>, Reservation)>(QUEUED_CHUNKS_MAX);
        let task = tokio::spawn(async move {
            while let Some((chunk, _memory)) = chunks.recv().await {
                draft.write(&chunk).await?;
            }
            Ok::<_, Failure>(draft)
        });
        Sender { queue, task: AbortOnDropHandle::new(task) }
    }
}
