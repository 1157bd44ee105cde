//! The destination of a file's bytes during a persist.

use crate::error::WorkerError;
use bytes::Bytes;
use futures::StreamExt;
use ufs::{ReadStream, Writer};

pub enum Sink<'a> {
    Upload(&'a mut dyn Writer),
    /// Compares the bytes with an existing object. `buffered` was received from `content` but not yet compared.
    Compare {
        content: ReadStream,
        buffered: Bytes,
    },
}

impl Sink<'_> {
    /// Consumes the next bytes of the file at `key`. Fails if the store does, or with `PersistConflict` at the first
    /// difference.
    pub async fn put(&mut self, key: &str, mut data: Bytes) -> Result<(), WorkerError> {
        let failed = |source| WorkerError::StoreWrite { key: key.to_owned(), source };
        match self {
            Sink::Upload(writer) => writer.write(data).await.map_err(failed),
            Sink::Compare { content, buffered } => {
                while !data.is_empty() {
                    if buffered.is_empty() {
                        *buffered = content.body.next().await.ok_or(WorkerError::PersistConflict)?.map_err(failed)?;
                    }
                    let common = data.len().min(buffered.len());
                    if data.split_to(common) != buffered.split_to(common) {
                        return Err(WorkerError::PersistConflict);
                    }
                }
                Ok(())
            }
        }
    }
}
