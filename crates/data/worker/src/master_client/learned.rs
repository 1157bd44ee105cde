//! Stores the learned addresses of masters, so that a worker can restart after all configured ones have been replaced.

use super::MasterLink;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
struct Record {
    /// The record is ignored once the operator configures other masters.
    configured: Vec<String>,
    learned: Vec<String>,
}

impl MasterLink {
    /// Offers the addresses in the file at `path` to the roster, and then keeps that file current. Never returns.
    pub async fn store_addresses(self: Arc<Self>, path: PathBuf, configured: Vec<String>) {
        // Without a cluster id, the worker would join whichever cluster has taken over an address.
        let is_usable = |record: &Record| record.configured == configured && self.identity().cluster.is_some();
        let mut stored = load(&path).await.filter(is_usable).map(|record| record.learned).unwrap_or_default();
        self.roster.lock().remember(stored.clone());
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let learned = self.roster.lock().learned();
            let Some(learned) = learned.filter(|learned| *learned != stored) else { continue };
            let record = Record { configured: configured.clone(), learned };
            match save(path.clone(), &record).await {
                Ok(()) => stored = record.learned,
                Err(error) => {
                    tracing::warn!(path = %path.display(), %error, "cannot store the addresses of the masters");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }
}

/// The file is only a hint, so a damaged one counts as missing.
async fn load(path: &Path) -> Option<Record> {
    serde_json::from_slice(&tokio::fs::read(path).await.ok()?).ok()
}

async fn save(path: PathBuf, record: &Record) -> io::Result<()> {
    let json = serde_json::to_vec(record)?;
    spawn_blocking(move || durable::write(&path, &[json.as_slice()])).await?
}
