//! Reads the metastore without making a connection's thread wait for a slow disk.

use crate::Shared;
use crate::error::Error;
use meta::{Read, StoreError};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use store::ColdRead;

/// How often one read waits for the disk on another thread. It starts over each time, so a longer one blocks instead.
const COLD_READS_MAX: usize = 32;
/// How long a read waits for another thread. A hanging under store may occupy all of them.
const COLD_READ_TIMEOUT: Duration = Duration::from_secs(1);

impl Shared {
    /// Like [`Shared::read_any`], but the thread serves its other connections while this waits for a slow disk.
    pub async fn read_yielding<R>(
        self: &Arc<Shared>,
        mut read: impl FnMut(&dyn Read) -> Result<R, StoreError>,
    ) -> Result<R, Error> {
        for _ in 0..COLD_READS_MAX {
            let cold = match self.state.read_resident(|view| read(view)) {
                Ok(result) => return result.map_err(Error::from),
                Err(cold) => cold,
            };
            if !self.warm(cold).await {
                break;
            }
        }
        self.read_any(read)
    }

    /// Reads from the metastore's disk on another thread. Returns whether that succeeded.
    fn warm(self: &Arc<Shared>, cold: ColdRead) -> Pin<Box<dyn Future<Output = bool> + Send>> {
        let shared = Arc::clone(self);
        Box::pin(async move {
            let Ok(runtime) = tokio::runtime::Handle::try_current() else { return false };
            let task = runtime.spawn_blocking(move || shared.state.warm(&cold).is_ok());
            matches!(tokio::time::timeout(COLD_READ_TIMEOUT, task).await, Ok(Ok(true)))
        })
    }
}
