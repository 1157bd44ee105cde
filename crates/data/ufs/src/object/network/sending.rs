//! Reports how far the body of a request has been sent.
//!
//! The HTTP client drops each piece of a body when it has passed the piece to the kernel. That alone would be no
//! progress, because a socket buffers megabytes. Our sockets take only [`UNSENT_BYTES_MAX`] beyond what is on the wire,
//! so the kernel takes a piece only when the store's host has acknowledged an earlier one.

use crate::flow::Watch;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use std::io;
use std::sync::{Arc, Weak};

/// The value of `TCP_NOTSENT_LOWAT`. It does not limit the bytes in flight, and so does not slow a long or fast path.
pub(super) const UNSENT_BYTES_MAX: u32 = 128 << 10;
const PIECE_BYTES: usize = 64 << 10;

/// Dropping this ends the reports, because the client also drops the pieces of a request that it has given up.
pub(super) struct Sending(Arc<Watch>);

struct Piece {
    bytes: Bytes,
    watch: Weak<Watch>,
}

impl Sending {
    pub fn new(watch: Watch) -> Sending {
        Sending(Arc::new(watch))
    }

    /// Cuts `body` into pieces that report when they have been sent.
    pub fn track(&self, body: BoxStream<'static, io::Result<Bytes>>) -> BoxStream<'static, io::Result<Bytes>> {
        let watch = Arc::downgrade(&self.0);
        let cut = move |chunk: io::Result<Bytes>| {
            let pieces = match chunk {
                Ok(chunk) => {
                    let piece = |bytes| Piece { bytes: chunk.slice_ref(bytes), watch: watch.clone() };
                    chunk.chunks(PIECE_BYTES).map(|bytes| Ok(Bytes::from_owner(piece(bytes)))).collect()
                }
                Err(error) => vec![Err(error)],
            };
            stream::iter(pieces)
        };
        body.flat_map(cut).boxed()
    }
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        if let Some(watch) = self.watch.upgrade() {
            watch.record_sent(self.bytes.len() as u64);
        }
    }
}
