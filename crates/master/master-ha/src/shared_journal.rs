//! ZooKeeper mode: `election` chooses the leader, and `sharedlog` stores the journal and fences former leaders.
//!
//! A process starts as a standby, may become the leader once, and restarts if it loses that role. Its metastore is only
//! a cache of the journal. See `design/journal.md`.

mod checkpoints;
mod join;
mod log;
mod metastore;
mod supervisor;

pub use checkpoints::Status;
pub use join::{Joined, join, open_folder, open_log, seek};
pub use log::NoReader;
pub use metastore::LocalMetastore;
pub use supervisor::Supervisor;

use master_shared::error::Error;
use std::time::Duration;
use types::Backoff;

pub const NO_OFFLINE_REPAIR: &str = "in ZooKeeper mode an offline repair would make this master diverge from the \
    journal. Run `goosefs fsadmin doctor metadata --repair` while the masters run; or, if only this metastore is damaged, \
    clear it with `goosefs formatMaster --force` and start the master, which rebuilds it";

/// How long the store may keep failing before a leader steps down in favour of a master that may still reach it.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
const STORE_RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));

/// Distinguishes failures of the shared journal, some of which are retried, from all other failures.
#[derive(thiserror::Error, Debug)]
pub enum Failure {
    #[error(transparent)]
    Journal(#[from] sharedlog::Error),
    #[error(transparent)]
    Other(#[from] Error),
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        match failure {
            Failure::Journal(error) => error.into(),
            Failure::Other(error) => error,
        }
    }
}

/// Limits one call to the journal at `uri` to [`STORE_TIMEOUT`].
pub async fn with_timeout<T>(
    uri: &str,
    call: impl Future<Output = Result<T, sharedlog::Error>>,
) -> Result<T, sharedlog::Error> {
    let timeout_error = |_| sharedlog::Error::Timeout { uri: uri.to_owned(), seconds: STORE_TIMEOUT.as_secs() };
    tokio::time::timeout(STORE_TIMEOUT, call).await.map_err(timeout_error)?
}

/// Repeats a call while the store is unavailable, for at most [`STORE_TIMEOUT`] in total.
async fn with_retries<T, F>(uri: &str, call: impl Fn() -> F) -> Result<T, sharedlog::Error>
where
    F: Future<Output = Result<T, sharedlog::Error>>,
{
    let attempts = async {
        let mut retry = 0;
        loop {
            match call().await {
                Err(error) if error.is_outage() => report_outage(&error, retry),
                outcome => return outcome,
            }
            tokio::time::sleep(STORE_RETRY_BACKOFF.delay(retry)).await;
            retry += 1;
        }
    };
    with_timeout(uri, attempts).await
}

/// Logs consecutive failures at a decreasing rate. `retry` counts from 0.
fn report_outage(error: &sharedlog::Error, retry: u32) {
    if retry.saturating_add(1).is_power_of_two() {
        tracing::warn!(error = types::sentence(error), retry, "cannot reach the shared journal; retrying");
    }
}
