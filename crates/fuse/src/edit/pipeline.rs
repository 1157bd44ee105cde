//! The client's pipeline to a draft, with the mount's memory budget and errors.

use super::commit::Uploaded;
use crate::budget::Pool;
use client::files::Draft;

pub(super) struct Pipeline(client::resumable::Pipeline);

impl Pipeline {
    pub fn new(draft: Draft) -> Pipeline {
        Pipeline(client::resumable::Pipeline::new(draft))
    }

    pub async fn write(&mut self, data: &[u8], pool: &Pool) -> Uploaded<()> {
        Ok(self.0.write(data, &pool.semaphore()).await?)
    }

    /// Waits until the queued chunks are sent. Call it before giving up the copy in the spool, and only then.
    pub async fn drain(&mut self) -> Uploaded<()> {
        Ok(self.0.make_irreplaceable().await?)
    }

    pub async fn finish(self) -> Uploaded<Box<Draft>> {
        Ok(self.0.finish().await?)
    }
}
